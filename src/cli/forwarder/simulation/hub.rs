//! A model of one topic of Apache Kafka 4.3, with its rules for idempotent producers.

use std::collections::BTreeMap;

use super::log::{Log, number, records, refusal, unpacked};
use crate::client::{ProduceOutcome, Produced};
use crate::format::batch::BatchHeader;
use crate::units::{ProducerId, Timestamp, TopicId};
use crate::wire::error::ErrorCode;

pub const BATCH_BYTES_MAX: usize = 700;

/// A partition remembers so many batches of a producer.
const REMEMBERED_MAX: usize = 5;

/// All that the hub has on its disks.
#[derive(Clone)]
pub struct Cluster {
    pub id: u64,
    pub topic_id: TopicId,
    pub logs: Vec<Log>,
    /// The index of the broker that leads all partitions.
    pub leader: usize,
    pub producer_ids: i64,
    /// The last batches of each producer in each partition.
    producers: BTreeMap<(usize, ProducerId), Vec<BatchHeader>>,
}

/// The reason why a batch is not stored, and the record that is named.
type Refusal = (ErrorCode, Option<i32>);

impl Cluster {
    pub fn new(id: u64, topic_id: TopicId, partitions: usize) -> Cluster {
        let logs = vec![Log::new(); partitions];
        Cluster { id, topic_id, logs, leader: 0, producer_ids: 0, producers: BTreeMap::new() }
    }

    /// The numbers of the records, partition by partition.
    pub fn numbers(&self) -> Vec<u32> {
        self.logs.iter().flat_map(Log::records).map(|record| number(&record)).collect()
    }

    /// Begins a leader epoch after the loss of so many batches in each partition. A snapshot has
    /// only each producer's last batch.
    pub fn restart(&mut self, lost_batches: usize) {
        self.logs.iter_mut().for_each(|log| log.lose_end(lost_batches));
        if 0 < lost_batches {
            self.producers.clear();
            for (partition, log) in self.logs.iter().enumerate() {
                let headers = log.batches.iter().map(|batch| *batch.header());
                self.producers
                    .extend(headers.map(|last| ((partition, last.producer_id), vec![last])));
            }
        }
        for batches in self.producers.values_mut() {
            batches.drain(..batches.len() - 1);
        }
    }

    /// Kafka does this when the producers' last records are a day old.
    pub fn forget_producers(&mut self) {
        self.producers.clear();
    }

    /// `names_records` says whether a refusal names the record, as it does from Kafka 2.4 on.
    pub fn produce(
        &mut self,
        partition: usize,
        bytes: &[u8],
        names_records: bool,
    ) -> ProduceOutcome {
        let stored = self.store(partition, bytes, names_records);
        let produced = |base_offset| Produced { base_offset, ..Produced::UNKNOWN };
        ProduceOutcome {
            result: stored.map(produced).map_err(|(code, _)| refusal(code)),
            first_invalid: stored.err().and_then(|(_, index)| index),
            throttle_ms: 0,
        }
    }

    fn store(
        &mut self,
        partition: usize,
        bytes: &[u8],
        names_records: bool,
    ) -> Result<i64, Refusal> {
        let log = self.logs.get_mut(partition).ok_or((ErrorCode::UnknownTopicOrPartition, None))?;
        if BATCH_BYTES_MAX < bytes.len() {
            return Err((ErrorCode::MessageTooLarge, None));
        }
        let batch = unpacked(bytes);
        if let Some(keyless) = records(&batch).find(|record| record.key.is_none()) {
            return Err(match names_records {
                true => (ErrorCode::InvalidRecord, Some(keyless.offset_delta)),
                false => (ErrorCode::CorruptMessage, None),
            });
        }
        if records(&batch).any(|record| record.timestamp < Timestamp::NONE) {
            return Err((ErrorCode::UnknownServerError, None));
        }

        let header = BatchHeader { base_offset: log.end, ..*batch.header() };
        if header.producer_id != ProducerId::NONE {
            let batches = self.producers.entry((partition, header.producer_id)).or_default();
            // The content plays no part, and an unknown producer may begin anywhere.
            let numbers = |of: &BatchHeader| (of.producer_epoch, of.base_sequence, of.record_count);
            if let Some(known) = batches.iter().find(|known| numbers(known) == numbers(&header)) {
                return Ok(known.base_offset);
            }
            if let Some(last) = batches.last() {
                if header.producer_epoch < last.producer_epoch {
                    return Err((ErrorCode::InvalidProducerEpoch, None));
                }
                let is_new_epoch = last.producer_epoch < header.producer_epoch;
                let next = if is_new_epoch { 0 } else { last.last_sequence().0 + 1 };
                if header.base_sequence.0 != next {
                    return Err((ErrorCode::OutOfOrderSequenceNumber, None));
                }
            }
            batches.retain(|known| known.producer_epoch == header.producer_epoch);
            batches.push(header);
            batches.drain(..batches.len().saturating_sub(REMEMBERED_MAX));
        }
        Ok(log.append(batch))
    }
}
