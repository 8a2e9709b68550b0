//! Splits the offsets that a fetch has acquired into records and gaps.

use std::fmt;
use std::time::Duration;

use crate::cli::command::CommandError;
use crate::cli::consume::follower::{Chunk, Cursor};
use crate::cli::consume::print::for_each_record;
use crate::cli::record_format::Located;
use crate::client::share::SessionId;
use crate::wire::share_client::{AcquiredPartition, PartitionKey};

/// Copies the parts of a record that a worker needs.
pub(super) type Extract<'a, T> = &'a dyn Fn(&Located<'_>) -> Result<T, CommandError>;

/// An acquired offset. Only the session that has acquired it can acknowledge it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lock {
    pub session: SessionId,
    pub partition: PartitionKey,
    pub offset: i64,
}

/// An acquired record.
#[derive(Clone)]
pub(super) struct Delivery<T> {
    pub lock: Lock,
    pub lock_duration: Duration,
    pub topic: String,
    /// The first delivery is attempt 1.
    pub attempt: i16,
    pub content: T,
}

impl<T> fmt::Display for Delivery<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Lock { partition, offset, .. } = self.lock;
        write!(out, "offset {offset} of {}-{}", self.topic, partition.index)
    }
}

/// The contents of one fetch.
pub(super) struct Fetched<T> {
    session: SessionId,
    lock_duration: Duration,
    pub deliveries: Vec<Delivery<T>>,
    /// The acquired offsets that have no record, for example after compaction.
    pub gaps: Vec<Lock>,
}

impl<T> Fetched<T> {
    pub(super) fn new(session: SessionId, lock_duration: Duration) -> Fetched<T> {
        Fetched { session, lock_duration, deliveries: Vec::new(), gaps: Vec::new() }
    }

    /// Adds a partition's acquired offsets. Its batches may also hold records of other workers.
    pub(super) fn add(
        &mut self,
        topic: &str,
        acquired: AcquiredPartition,
        extract: Extract<'_, T>,
    ) -> Result<(), CommandError> {
        let AcquiredPartition { key: partition, records, mut ranges, .. } = acquired;
        let session = self.session;
        let lock = |offset| Lock { session, partition, offset };
        // The cursor spans all ranges. Its topic index is not used here.
        let next = ranges.first().map_or(0, |range| range.first);
        let end = ranges.last().map(|range| range.last.saturating_add(1));
        let cursor = Cursor { topic: 0, partition: partition.index, next, end };
        let chunk = Chunk { cursor, next, aborted: Vec::new(), records };
        // Each range shrinks from its start, so that it keeps only the offsets not yet classified.
        for_each_record(&chunk, |offset, record| {
            let index = ranges.partition_point(|range| range.last < offset);
            let Some(range) = ranges.get_mut(index) else { return Ok(()) };
            if offset < range.first {
                return Ok(());
            }
            self.gaps.extend((range.first..offset).map(lock));
            range.first = offset.saturating_add(1);
            self.deliveries.push(Delivery {
                lock: lock(offset),
                lock_duration: self.lock_duration,
                topic: topic.to_owned(),
                attempt: range.delivery_count,
                content: extract(&Located { topic, partition: partition.index, offset, record })?,
            });
            Ok(())
        })?;
        for rest in ranges {
            self.gaps.extend((rest.first..=rest.last).map(lock));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{LeaderEpoch, Offset, Timestamp};
    use crate::wire::share_client::{AcquiredRange, Status};

    /// Returns batches with the offsets 10 to 12 and 15 to 17.
    fn batches() -> Vec<u8> {
        let mut records = Vec::new();
        for (base, codec) in [(10, Codec::None), (15, Codec::Zstd)] {
            let mut builder = BatchBuilder::new(codec);
            for _ in 0..3 {
                builder.push(&NewRecord::value(Timestamp(1), b"v"));
            }
            let mut batch = builder.build();
            batch.assign(Offset(base), LeaderEpoch(0));
            records.extend_from_slice(batch.as_bytes());
        }
        records
    }

    #[test]
    fn only_acquired_records_are_delivered_and_the_other_offsets_are_gaps() {
        let acquired = AcquiredPartition {
            key: PartitionKey::default(),
            status: Status::default(),
            records: batches().into(),
            ranges: vec![
                AcquiredRange { first: 11, last: 15, delivery_count: 1 },
                AcquiredRange { first: 17, last: 19, delivery_count: 2 },
            ],
        };
        let mut fetched = Fetched::<i64>::new(SessionId::default(), Duration::ZERO);
        fetched.add("t", acquired, &|located| Ok(located.offset)).expect("well-formed");
        let delivered: Vec<_> = fetched
            .deliveries
            .iter()
            .map(|delivery| (delivery.content, delivery.attempt))
            .collect();
        assert_eq!(delivered, [(11, 1), (12, 1), (15, 1), (17, 2)]);
        let gaps: Vec<_> = fetched.gaps.iter().map(|gap| gap.offset).collect();
        assert_eq!(gaps, [13, 14, 18, 19]);
    }
}
