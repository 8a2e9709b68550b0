//! Groups a request's batches for other shards, and sends each shard its part.

use std::rc::Rc;

use smallvec::SmallVec;

use super::append::{CheckedBatch, PartitionAppend};
use super::pending::{Due, Pending, WaitLimit};
use super::responses::timed_out;
use super::sent_parts::{RequestIndexes, RequestParts, SentParts};
use super::transfer::{PartHeader, SentBatch, Transfer, Transfers};
use crate::broker::state::BrokerShard;

/// A request's only batch is copied into the transfer if it has at most this size. The connection's
/// shard can then reuse the frame's memory at once, instead of allocating a frame that the other
/// shard frees.
const COPIED_BYTES_MAX: usize = 2 << 10;

/// One request's batches for other shards, grouped by shard.
pub struct BatchesByShard {
    /// The number of all batches in the request.
    batch_count: usize,
    shards: SmallVec<ShardBatches, 1>,
}

/// The batches for one shard.
struct ShardBatches {
    shard: usize,
    request_indexes: RequestIndexes,
    appends: SmallVec<PartitionAppend, 1>,
}

impl BatchesByShard {
    /// Begins with a request that has `batch_count` batches.
    pub fn new(batch_count: usize) -> BatchesByShard {
        BatchesByShard { batch_count, shards: SmallVec::new() }
    }

    /// Adds the batch with this index in the request.
    pub fn add(
        &mut self,
        broker: &BrokerShard,
        append: PartitionAppend,
        request_index: usize,
    ) -> Pending {
        let shard = append.location.shard;
        let response = timed_out(append.index);
        if broker.peers.is_unresponsive(shard) {
            return response.into();
        }

        let existing = self.shards.iter().position(|batches| batches.shard == shard);
        let index = existing.unwrap_or(self.shards.len());
        if existing.is_none() {
            // The capacity is twice the average number of batches for a shard.
            let capacity = (2 * self.batch_count).div_ceil(broker.shared.shards);
            self.shards.push(ShardBatches {
                shard,
                request_indexes: SmallVec::with_capacity(capacity),
                appends: SmallVec::with_capacity(capacity),
            });
        }
        let batches = &mut self.shards[index];
        batches.request_indexes.push(request_index);
        batches.appends.push(append);
        Pending { response, due: Due::Elsewhere }
    }

    /// Sends each shard its batches. They arrive after those of earlier requests.
    pub fn send(
        &mut self,
        transfers: &Transfers,
        sent: &Rc<SentParts>,
        wait_limit: Option<WaitLimit>,
    ) -> RequestParts {
        let copied_bytes_max = if self.batch_count == 1 { COPIED_BYTES_MAX } else { 0 };
        let mut parts = RequestParts::default();
        for ShardBatches { shard, request_indexes, appends } in self.shards.drain(..) {
            let id = parts.add(sent, shard, request_indexes);
            transfers.send(shard, |transfer| {
                let Transfer { parts, batches, bytes, .. } = transfer;
                parts.push(PartHeader { id, batch_count: appends.len(), wait_limit });
                batches.extend(
                    appends.into_iter().map(|append| {
                        append.map_batch(|batch| pack(batch, copied_bytes_max, bytes))
                    }),
                );
            });
        }
        parts
    }
}

/// Copies a valid batch of at most `copied_bytes_max` to the end of `bytes`.
fn pack(batch: CheckedBatch, copied_bytes_max: usize, bytes: &mut Vec<u8>) -> SentBatch {
    match batch {
        Ok(batch) if batch.as_bytes().len() <= copied_bytes_max => {
            let start = bytes.len();
            bytes.extend_from_slice(batch.as_bytes());
            SentBatch::Copied(start..bytes.len())
        }
        other => SentBatch::InFrame(other),
    }
}
