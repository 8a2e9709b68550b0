//! Producers as a durable point keeps them. A `.snapshot` won't do: it has one batch of each, and
//! after a kill a client sends up to five again.
//!
//! ```text
//! producer  id i64, epoch i16, coordinator epoch i32, timestamp i64, last offset i64,
//!           first offset of its transaction i64 or -1, batches u8 | batch batch ...
//! batch     base and last sequence i32, base and last offset i64, timestamp i64
//! ```
//!
//! Big-endian; producers in the order in which they came, batches oldest first.

use bytes::{Buf, BufMut};

use super::{Batch, Batches, Producer, Producers};
use crate::units::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

const PRODUCER_BYTES: usize = 8 + 2 + 4 + 3 * 8 + 1;
const BATCH_BYTES: usize = 2 * 4 + 3 * 8;

impl Producers {
    /// All that the log's batches have left in it.
    pub fn save(&self) -> Vec<u8> {
        let mut all = Vec::from_iter(&self.producers);
        let mut out = Vec::new();
        all.sort_by_key(|(_, producer)| producer.arrival);
        for (id, producer) in all {
            out.put_i64(id.0);
            out.put_i16(producer.epoch.0);
            out.put_i32(producer.coordinator_epoch);
            out.put_i64(producer.timestamp.0);
            out.put_i64(producer.last_offset.to_wire());
            out.put_i64(producer.transaction.map_or(-1, Offset::to_wire));
            out.put_u8(u8::try_from(producer.batches.len).expect("five at most"));
            for batch in producer.batches.as_slice() {
                out.put_i32(batch.base_sequence.0);
                out.put_i32(batch.last_sequence.0);
                out.put_i64(batch.base_offset.to_wire());
                out.put_i64(batch.last_offset.to_wire());
                out.put_i64(batch.timestamp.0);
            }
        }
        out
    }

    /// What [`Producers::save`] gave, as if their batches had been replayed `now`.
    pub fn restore(mut saved: &[u8], now: Timestamp) -> Option<Producers> {
        let mut all = Producers::default();
        while !saved.is_empty() {
            let mut it = saved.split_off(..PRODUCER_BYTES)?;
            let id = ProducerId(it.get_i64());
            let producer = Producer {
                epoch: ProducerEpoch(it.get_i16()),
                coordinator_epoch: it.get_i32(),
                timestamp: Timestamp(it.get_i64()),
                last_offset: Offset::from_wire(it.get_i64())?,
                transaction: Offset::from_wire(it.get_i64()),
                batches: batches(saved.split_off(..usize::from(it.get_u8()) * BATCH_BYTES)?)?,
                last_seen: now,
                is_unlisted: false,
                arrival: all.arrivals,
            };
            all.arrivals += 1;
            if let Some(first) = producer.transaction {
                all.transactions.begin(id, first, now);
            }
            all.producers.insert(id, producer);
        }
        (all.listed, all.listed_max) = (all.len(), all.len());
        Some(all)
    }
}

fn batches(saved: &[u8]) -> Option<Batches> {
    let mut batches = Batches::EMPTY;
    for mut it in saved.chunks(BATCH_BYTES) {
        let base_sequence = Sequence(it.get_i32());
        let last_sequence = Sequence(it.get_i32());
        let base_offset = Offset::from_wire(it.get_i64())?;
        let last_offset = Offset::from_wire(it.get_i64()).filter(|last| base_offset <= *last)?;
        let timestamp = Timestamp(it.get_i64());
        batches.push(Batch { base_sequence, last_sequence, base_offset, last_offset, timestamp });
    }
    Some(batches)
}
