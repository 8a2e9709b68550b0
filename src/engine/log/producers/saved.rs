//! Encodes the producers for a *durable point*, the saved state from which a start can resume.
//!
//! The format of a `.snapshot` is not enough. It has one batch of each producer, but after the
//! server is killed a client sends up to five batches again.
//!
//! ```text
//! producer  id i64, epoch i16, coordinator epoch i32, timestamp i64, last offset i64,
//!           first offset of its transaction i64 or -1, batches u8 | batch batch ...
//! batch     base and last sequence i32, base and last offset i64, timestamp i64
//! ```
//!
//! Numbers are big-endian. Producers are in order of arrival, and their batches oldest first.

use bytes::{Buf, BufMut};

use super::{Batch, Batches, Producer, Producers};
use crate::units::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

const PRODUCER_BYTES: usize = 8 + 2 + 4 + 3 * 8 + 1;
const BATCH_BYTES: usize = 2 * 4 + 3 * 8;

impl Producers {
    /// Encodes all state that the log's batches have left in this table.
    pub fn save(&self) -> Vec<u8> {
        let mut by_arrival: Vec<_> = self.producers.iter().collect();
        by_arrival.sort_by_key(|(_, producer)| producer.arrival);

        let mut out = Vec::new();
        for (id, producer) in by_arrival {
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

    /// Decodes the result of [`Producers::save`], as if the producers' batches had been replayed at
    /// `now`. Returns `None` if the bytes are invalid.
    pub fn restore(mut saved: &[u8], now: Timestamp) -> Option<Producers> {
        let mut table = Producers::default();
        while !saved.is_empty() {
            let mut fields = saved.split_off(..PRODUCER_BYTES)?;
            let id = ProducerId(fields.get_i64());
            let epoch = ProducerEpoch(fields.get_i16());
            let coordinator_epoch = fields.get_i32();
            let timestamp = Timestamp(fields.get_i64());
            let last_offset = Offset::from_wire(fields.get_i64())?;
            let transaction = Offset::from_wire(fields.get_i64());
            let batch_count = usize::from(fields.get_u8());
            let batch_bytes = saved.split_off(..batch_count * BATCH_BYTES)?;

            let producer = Producer {
                epoch,
                coordinator_epoch,
                timestamp,
                last_offset,
                transaction,
                batches: decode_batches(batch_bytes)?,
                last_seen: now,
                is_unlisted: false,
                arrival: table.arrivals,
            };
            table.arrivals += 1;
            if let Some(first_offset) = producer.transaction {
                table.transactions.begin(id, first_offset, now);
            }
            table.producers.insert(id, producer);
        }
        table.listed = table.len();
        table.listed_max = table.len();
        Some(table)
    }
}

fn decode_batches(saved: &[u8]) -> Option<Batches> {
    let mut batches = Batches::EMPTY;
    for mut fields in saved.chunks(BATCH_BYTES) {
        let base_sequence = Sequence(fields.get_i32());
        let last_sequence = Sequence(fields.get_i32());
        let base_offset = Offset::from_wire(fields.get_i64())?;
        let last_offset = Offset::from_wire(fields.get_i64())?;
        if last_offset < base_offset {
            return None;
        }
        let timestamp = Timestamp(fields.get_i64());
        batches.push(Batch { base_sequence, last_sequence, base_offset, last_offset, timestamp });
    }
    Some(batches)
}
