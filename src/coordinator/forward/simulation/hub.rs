//! A model of one topic of Apache Kafka 4.3, with its rules for idempotent producers.

use std::collections::BTreeMap;

use super::gateway::Record;
use crate::forward::{Answer, Producer};
use crate::units::ProducerId;

pub const BATCH_BYTES_MAX: usize = 600;

/// A partition remembers so many batches of a producer.
const REMEMBERED_MAX: usize = 5;

#[derive(Clone)]
pub struct Request {
    pub partition: i32,
    pub producer: Producer,
    pub records: Vec<Record>,
}

pub struct Hub {
    pub name: String,
    pub partitions: i32,
    /// Whether a refusal names the first invalid record, as it does from Kafka 2.4 on.
    pub names_records: bool,
    pub producer_ids: i64,
    pub recognized_duplicates: u64,
    /// The partition and the value of each record, in the order of their arrival.
    log: Vec<(i32, u32)>,
    /// The first and the last sequence of a producer's last batches in a partition.
    producers: BTreeMap<(i32, ProducerId), Vec<(i32, i32)>>,
}

impl Hub {
    pub fn new(cluster_id: u64) -> Hub {
        Hub {
            name: format!("{cluster_id}/events"),
            partitions: 2,
            names_records: true,
            producer_ids: 0,
            recognized_duplicates: 0,
            log: Vec::new(),
            producers: BTreeMap::new(),
        }
    }

    /// The values, partition by partition.
    pub fn values(&self) -> Vec<u32> {
        let of = |wanted| self.log.iter().filter(move |(partition, _)| *partition == wanted);
        (0..self.partitions).rev().flat_map(of).map(|(_, value)| *value).collect()
    }

    pub fn add_partition(&mut self) {
        self.partitions += 1;
    }

    pub fn new_producer(&mut self) -> ProducerId {
        self.producer_ids += 1;
        ProducerId(self.producer_ids)
    }

    /// A snapshot has only each producer's last batch.
    pub fn restart(&mut self) {
        for batches in self.producers.values_mut() {
            batches.drain(..batches.len() - 1);
        }
    }

    /// Kafka does this when the producers' last records are a day old.
    pub fn forget_producers(&mut self) {
        self.producers.clear();
    }

    pub fn produce(&mut self, request: &Request) -> Answer {
        let Request { partition, producer, records } = request;
        if BATCH_BYTES_MAX < records.iter().map(|record| record.bytes).sum() {
            return Answer::TooLarge;
        }
        if let Some(index) = records.iter().position(|record| record.is_invalid) {
            return Answer::Invalid {
                index: i32::try_from(index).ok().filter(|_| self.names_records),
            };
        }

        if *producer != Producer::NONE {
            let first = producer.sequence.0;
            let sequences = (first, first + i32::try_from(records.len()).expect("it is small") - 1);
            let batches = self.producers.entry((*partition, producer.id)).or_default();
            // The content plays no part, and an unknown producer may begin anywhere.
            if batches.contains(&sequences) {
                self.recognized_duplicates += 1;
                return Answer::Stored;
            }
            if batches.last().is_some_and(|(_, last)| last + 1 != first) {
                return Answer::OutOfSequence;
            }
            batches.push(sequences);
            batches.drain(..batches.len().saturating_sub(REMEMBERED_MAX));
        }
        self.log.extend(records.iter().map(|record| (*partition, record.value)));
        Answer::Stored
    }
}
