//! Gives batches the id and the sequence numbers of an idempotent producer.

use std::collections::BTreeMap;

use uringlog::client::ProducerIdentity;
use uringlog::format::batch::{BatchHeader, encode_in_place};
use uringlog::units::Sequence;

/// The state of one idempotent producer.
pub struct Sequencer {
    identity: ProducerIdentity,
    /// The sequence number of each partition's next record.
    next: BTreeMap<i32, Sequence>,
}

impl Sequencer {
    pub fn new(identity: ProducerIdentity) -> Sequencer {
        Sequencer { identity, next: BTreeMap::new() }
    }

    /// Makes `batch` the producer's next batch for the partition.
    pub fn number(&mut self, partition: i32, batch: &mut [u8]) {
        let next = self.next.entry(partition).or_insert(Sequence(0));
        let mut header = BatchHeader::decode(batch).expect("the generator has built the batch");
        header.producer_id = self.identity.id;
        header.producer_epoch = self.identity.epoch;
        header.base_sequence = *next;
        *next = header.sequence_at(header.record_count);
        encode_in_place(&header, batch);
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use uringlog::RecordBatch;
    use uringlog::units::{ProducerEpoch, ProducerId};

    use super::*;
    use crate::experiments::load::keyed_batch;

    #[test]
    fn each_partition_counts_its_own_records() {
        let identity = ProducerIdentity { id: ProducerId(7), epoch: ProducerEpoch(2) };
        let mut sequencer = Sequencer::new(identity);
        for (partition, sequence) in [(0, 0), (0, 3), (5, 0), (0, 6)] {
            let mut bytes = BytesMut::from(keyed_batch(3, b"value"));
            sequencer.number(partition, &mut bytes);
            let batch = RecordBatch::decode(bytes).expect("its CRC is right");
            assert_eq!(batch.header().producer_id, identity.id);
            assert_eq!(batch.header().producer_epoch, identity.epoch);
            assert_eq!(batch.header().base_sequence, Sequence(sequence));
        }
    }
}
