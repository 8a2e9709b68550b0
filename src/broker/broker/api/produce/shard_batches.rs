//! A request's batches for other shards. Each shard gets its batches in one call, and returns all
//! responses together.
//!
//! The partitions' shard enforces the request's time limits, so a partition that is late makes only
//! its own batch time out.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::append::PartitionAppend;
use super::pending::{self, Due, Pending, Pendings, WaitLimit};
use super::responses::timed_out;
use crate::broker::state::BrokerShard;
use crate::broker::state::peers::Asked;
use crate::internals::Clocks;
use crate::shard::runtime;
use crate::wire::produce::PartitionResponse;

/// One request's batches for other shards, grouped by shard.
#[derive(Default)]
pub struct BatchesByShard {
    shards: Vec<ShardBatches>,
}

/// The batches for one shard.
struct ShardBatches {
    shard: usize,
    /// The index of each batch in the request.
    request_indexes: SmallVec<[usize; 1]>,
    unsent: Vec<PartitionAppend>,
    /// The call to the shard, while it is in flight.
    call: Option<Asked<ShardResponse>>,
    /// See [`ShardResponse::released`].
    released: Option<oneshot::Receiver<()>>,
}

struct ShardResponse {
    responses: SmallVec<[PartitionResponse; 1]>,
    /// After a timeout, this signals when the batches take no more memory. It is `None` if all
    /// batches were due in time.
    released: Option<oneshot::Receiver<()>>,
}

impl BatchesByShard {
    /// Adds the batch with this index in a request that has `batch_count` batches.
    pub fn add(
        &mut self,
        broker: &BrokerShard,
        append: PartitionAppend,
        request_index: usize,
        batch_count: usize,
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
            let capacity = (2 * batch_count).div_ceil(broker.shared.shards);
            self.shards.push(ShardBatches {
                shard,
                request_indexes: SmallVec::with_capacity(capacity),
                unsent: Vec::with_capacity(capacity),
                call: None,
                released: None,
            });
        }
        let batches = &mut self.shards[index];
        batches.request_indexes.push(request_index);
        batches.unsent.push(append);
        Pending { response, due: Due::Elsewhere }
    }

    /// Sends each shard its batches. They arrive after those of earlier requests.
    pub fn send(&mut self, broker: &BrokerShard, wait_limit: Option<WaitLimit>) {
        for batches in &mut self.shards {
            let appends = std::mem::take(&mut batches.unsent);
            let call = move |peer| append_all(peer, appends, wait_limit);
            batches.call = Some(broker.peers.ask(batches.shard, call));
        }
    }

    /// Polls until the responses of all other shards are in `pendings`.
    pub fn poll_responses(
        &mut self,
        pendings: &mut [Pending],
        context: &mut Context<'_>,
    ) -> Poll<()> {
        for batches in &mut self.shards {
            let Some(call) = &mut batches.call else { continue };
            let outcome = ready!(Pin::new(call).poll(context));
            batches.call = None;
            // The batches of an unresponsive shard keep their initial response, which is a timeout.
            let Ok(ShardResponse { responses, released }) = outcome else { continue };
            batches.released = released;
            for (request_index, response) in batches.request_indexes.iter().zip(responses) {
                pendings[*request_index] = response.into();
            }
        }
        Poll::Ready(())
    }

    /// Whether a shard still holds batches that have timed out.
    pub fn has_timed_out(&self) -> bool {
        self.shards.iter().any(|batches| batches.released.is_some())
    }

    /// Waits until the batches that have timed out take no more memory, or until their shards are
    /// unresponsive.
    pub async fn wait_until_released(self, broker: &BrokerShard) {
        for ShardBatches { shard, released, .. } in self.shards {
            if let Some(released) = released {
                // Waiting through a call makes the wait end if the shard becomes unresponsive.
                let _ = broker.peers.ask(shard, |_| released).await;
            }
        }
    }
}

/// Appends one shard's batches on that shard. The appends happen at once, and the returned future
/// only waits for them.
fn append_all(
    broker: Rc<BrokerShard>,
    appends: Vec<PartitionAppend>,
    wait_limit: Option<WaitLimit>,
) -> impl Future<Output = ShardResponse> {
    let now = Clocks::read();
    let mut pendings = Pendings::with_capacity(appends.len());
    let mut appends = appends.into_iter();
    while let Some(append) = appends.next() {
        broker.prefetch(appends.as_slice().iter().map(|upcoming| {
            let bytes = upcoming.batch.as_ref().map_or(0, |batch| batch.as_bytes().len());
            (upcoming.location.id(), bytes)
        }));
        pendings.push(append.append(&broker, now));
    }

    async move {
        let are_all_due = pending::wait(&broker, &mut pendings, wait_limit).await;
        let responses = pendings.iter().map(Pending::response).collect();
        if are_all_due {
            return ShardResponse { responses, released: None };
        }

        let (sender, receiver) = oneshot::channel();
        runtime::spawn(async move {
            pending::wait_until_released(&broker, pendings).await;
            // The request's shard may have stopped waiting for this shard.
            let _ = sender.send(());
        });
        ShardResponse { responses, released: Some(receiver) }
    }
}
