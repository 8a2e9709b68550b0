//! A log as a list of batches: all that an Apache broker has here, and what a node should have.

use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::record::{BatchBuilder, NewRecord, RecordsIter};
use uringlog::log::replication::epochs::LeaderEpochs;
use uringlog::units::{LeaderEpoch, Offset, Timestamp};

/// The time of all records and of all file operations.
pub const TIME: Timestamp = Timestamp(1_700_000_000_000);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batch {
    pub base: Offset,
    pub next: Offset,
    pub epoch: LeaderEpoch,
    /// No two batches of a history have the same.
    pub id: u32,
    /// The id of the batch that it followed in its leader's log.
    pub previous: u32,
}

impl Batch {
    /// As a producer sends it.
    pub fn unassigned(self) -> RecordBatch {
        let value = [self.id.to_be_bytes(), self.previous.to_be_bytes()];
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in self.base.0..self.next.0 {
            builder.push(&NewRecord::value(TIME, value.as_flattened()));
        }
        builder.build()
    }

    pub fn encode(self) -> RecordBatch {
        let mut batch = self.unassigned();
        batch.assign(self.base, self.epoch);
        batch
    }

    pub fn decode(batch: &RecordBatch) -> Batch {
        let header = batch.header();
        let record = RecordsIter::new(header, batch.payload()).next().expect("it has one");
        let (numbers, _) = record.expect("readable").value.expect("it has one").as_chunks();
        Batch {
            base: header.base().expect("assigned"),
            next: header.last_offset().expect("assigned") + 1,
            epoch: header.leader_epoch,
            id: u32::from_be_bytes(numbers[0]),
            previous: u32::from_be_bytes(numbers[1]),
        }
    }
}

/// The batches from the one that holds `offset` on.
pub fn from(batches: &[Batch], offset: Offset) -> &[Batch] {
    &batches[batches.partition_point(|batch| batch.next <= offset)..]
}

/// The batches that end at or before `offset`.
pub fn before(batches: &[Batch], offset: Offset) -> &[Batch] {
    &batches[..batches.partition_point(|batch| batch.next <= offset)]
}

/// An Apache broker's log. Batches below its start stay in the list.
#[derive(Default, Debug)]
pub struct Log {
    pub batches: Vec<Batch>,
    pub epochs: LeaderEpochs,
    pub start: Offset,
    pub high_watermark: Offset,
    pub end: Offset,
}

impl Log {
    pub fn append(&mut self, batch: Batch) {
        assert_eq!(batch.base, self.end, "the model has no gaps");
        self.epochs.assign(batch.epoch, batch.base);
        self.batches.push(batch);
        self.end = batch.next;
    }

    pub fn truncate(&mut self, to: Offset) {
        let to =
            from(&self.batches, to).first().map_or(to, |batch| batch.base.min(to)).min(self.end);
        self.batches.retain(|batch| batch.next <= to);
        self.epochs.truncate_from_end(to);
        self.start = self.start.min(to);
        self.high_watermark = self.high_watermark.min(to);
        self.end = to;
    }

    pub fn restart(&mut self, at: Offset) {
        *self = Log { start: at, high_watermark: at, end: at, ..Log::default() };
    }

    pub fn raise_start(&mut self, to: Offset) {
        self.start = self.start.max(to.min(self.high_watermark));
        self.epochs.truncate_from_start(self.start);
    }

    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().map_or(LeaderEpoch::NONE, |entry| entry.epoch)
    }
}
