//! The offsets of one fetch on their way to the output, and the acknowledgement that each is due.

use std::collections::VecDeque;

use crate::cli::command::CommandError;
use crate::cli::consume::Style;
use crate::cli::consume::follower::{Chunk, Cursor};
use crate::cli::consume::print::for_each_record;
use crate::cli::record_format::Located;
use crate::wire::share_client::{
    Acknowledgement, AcquiredPartition, AcquiredRange, PartitionKey, Verdict,
};

#[derive(Default)]
pub(super) struct Portion {
    waiting: VecDeque<Record>,
    /// The record that is being written, or lies in the pipe.
    current: Option<(Record, Stage)>,
    /// Acknowledgements that have not been sent.
    due: Vec<Acknowledgement>,
    /// The number of records that the output has taken.
    pub printed: usize,
}

struct Record {
    key: PartitionKey,
    offset: i64,
    delivery_count: i16,
    text: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Writing,
    Written,
    /// The record has been accepted, although the pipe's reader has not taken it.
    Accepted,
}

impl Record {
    fn acknowledged(&self, verdict: Verdict) -> Acknowledgement {
        Acknowledgement { key: self.key, first: self.offset, last: self.offset, verdict }
    }
}

impl Portion {
    /// Formats the acquired records of a partition. Acquired offsets without a record are gaps.
    pub(super) fn add(
        &mut self,
        topic: &str,
        acquired: AcquiredPartition,
        style: &Style,
    ) -> Result<(), CommandError> {
        let AcquiredPartition { key, records, mut ranges, .. } = acquired;
        let next = ranges.first().map_or(0, |it| it.first);
        let end = ranges.last().map(|it| it.last.saturating_add(1));
        let cursor = Cursor { topic: 0, partition: key.index, next, end };
        let gap = |first, last| Acknowledgement { key, first, last, verdict: Verdict::Gap };
        for_each_record(
            &Chunk { cursor, next, aborted: Vec::new(), records },
            |offset, record| {
                let at = ranges.partition_point(|it| it.last < offset);
                let Some(range) = ranges.get_mut(at).filter(|it| it.first <= offset) else {
                    return Ok(());
                };
                if range.first < offset {
                    self.due.push(gap(range.first, offset - 1));
                }
                range.first = offset.saturating_add(1);
                let (mut text, delivery_count) = (Vec::new(), range.delivery_count);
                style.print(&mut text, &Located { topic, partition: key.index, offset, record })?;
                self.waiting.push_back(Record { key, offset, delivery_count, text });
                Ok(())
            },
        )?;
        let rest = ranges.iter().filter(|it| it.first <= it.last);
        self.due.extend(rest.map(|&AcquiredRange { first, last, .. }| gap(first, last)));
        Ok(())
    }

    /// Returns the text of the next record, which the caller writes.
    pub(super) fn begin_next(&mut self) -> Option<Vec<u8>> {
        let mut record = self.waiting.pop_front()?;
        let text = std::mem::take(&mut record.text);
        self.current = Some((record, Stage::Writing));
        Some(text)
    }

    pub(super) fn note_written(&mut self) {
        if let Some((_, stage)) = &mut self.current {
            *stage = Stage::Written;
        }
    }

    pub(super) fn note_read(&mut self) {
        self.accept_written();
        self.current = None;
        self.printed += 1;
    }

    /// Accepts the current record if all of it has been written.
    pub(super) fn accept_written(&mut self) {
        if let Some((record, stage @ Stage::Written)) = &mut self.current {
            *stage = Stage::Accepted;
            self.due.push(record.acknowledged(Verdict::Accept));
        }
    }

    /// Leaves waiting records to other workers, but each only once. A release uses up a delivery
    /// attempt, so slow workers could otherwise pass a record around until it is archived.
    pub(super) fn release_first_deliveries(&mut self) {
        // The output is not slow if the printing thread has yet to offer it a record.
        if self.current.is_none() && self.printed == 0 {
            return;
        }
        let released = self.waiting.iter().filter(|it| it.delivery_count <= 1);
        self.due.extend(released.map(|it| it.acknowledged(Verdict::Release)));
        self.waiting.retain(|it| 1 < it.delivery_count);
    }

    /// Releases the waiting records after the first `kept`.
    pub(super) fn release_after(&mut self, kept: usize) {
        let released = self.waiting.drain(kept.min(self.waiting.len())..);
        self.due.extend(released.map(|it| it.acknowledged(Verdict::Release)));
    }

    /// Forgets the waiting records without an acknowledgement, since their locks end anyway.
    pub(super) fn drop_waiting(&mut self) {
        self.waiting.clear();
    }

    pub(super) fn take_due(&mut self) -> Vec<Acknowledgement> {
        std::mem::take(&mut self.due)
    }

    pub(super) fn renewals(&self) -> Vec<Acknowledgement> {
        let current = self.current.iter().filter(|it| it.1 != Stage::Accepted).map(|it| &it.0);
        current.chain(&self.waiting).map(|it| it.acknowledged(Verdict::Renew)).collect()
    }

    /// The partition of a record that lies in the pipe and is still locked.
    pub(super) fn locked_unread(&self) -> Option<PartitionKey> {
        let (record, stage) = self.current.as_ref()?;
        (*stage == Stage::Written).then_some(record.key)
    }

    /// The partition, offset and count of a repeated delivery that the output has not taken.
    pub(super) fn unread_again(&self) -> Option<(PartitionKey, i64, i16)> {
        let (it, _) = self.current.as_ref().filter(|it| it.1 != Stage::Accepted)?;
        (1 < it.delivery_count).then_some((it.key, it.offset, it.delivery_count))
    }

    /// The partition and offset of a record that has been accepted and still lies in the pipe.
    pub(super) fn accepted_unread(&self) -> Option<(PartitionKey, i64)> {
        let (record, stage) = self.current.as_ref()?;
        (*stage == Stage::Accepted).then_some((record.key, record.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Accept, Gap, Release, Renew};
    use super::*;
    use crate::cli::record_format::RecordFormat;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{LeaderEpoch, Offset, Timestamp};

    /// Acquires ranges of a log that has the offsets 10 to 12 and 20 to 22.
    fn acquire(ranges: &[(i64, i64, i16)]) -> Portion {
        let mut records = Vec::new();
        for (base, codec) in [(10, Codec::None), (20, Codec::Zstd)] {
            let mut builder = BatchBuilder::new(codec);
            for _ in 0..3 {
                builder.push(&NewRecord::value(Timestamp(1), b"v"));
            }
            let mut batch = builder.build();
            batch.assign(Offset(base), LeaderEpoch(0));
            records.extend_from_slice(batch.as_bytes());
        }
        let ranges =
            Vec::from_iter(ranges.iter().map(|&(first, last, delivery_count)| AcquiredRange {
                first,
                last,
                delivery_count,
            }));
        let (key, status) = Default::default();
        let acquired = AcquiredPartition { key, status, records: records.into(), ranges };
        let style = Style::Format(RecordFormat::parse("%o ").expect("a known token"));
        let mut portion = Portion::default();
        portion.add("t", acquired, &style).expect("well-formed");
        portion
    }

    fn check(found: Vec<Acknowledgement>, expected: &[(i64, i64, Verdict)]) {
        let found = Vec::from_iter(found.iter().map(|it| (it.first, it.last, it.verdict)));
        assert_eq!(found, expected);
    }

    #[test]
    fn only_acquired_records_are_printed_and_the_other_offsets_are_gaps() {
        let mut portion = acquire(&[(11, 20, 1), (22, 25, 1)]);
        check(portion.take_due(), &[(13, 19, Gap), (23, 25, Gap)]);
        let text = Vec::from_iter(std::iter::from_fn(|| portion.begin_next()).flatten());
        assert_eq!(text, b"11 12 20 22 ");
    }

    #[test]
    fn a_record_is_accepted_once_and_only_after_its_write() {
        let mut portion = acquire(&[(10, 10, 1)]);
        portion.begin_next();
        portion.accept_written();
        check(portion.take_due(), &[]);
        check(portion.renewals(), &[(10, 10, Renew)]);
        portion.note_written();
        portion.accept_written();
        check(portion.renewals(), &[]);
        assert!(portion.accepted_unread().is_some());
        portion.note_read();
        check(portion.take_due(), &[(10, 10, Accept)]);
    }

    #[test]
    fn a_slow_worker_keeps_records_that_have_lost_an_attempt() {
        let mut portion = acquire(&[(10, 11, 2), (12, 12, 1)]);
        portion.begin_next();
        portion.release_first_deliveries();
        check(portion.take_due(), &[(12, 12, Release)]);
        check(portion.renewals(), &[(10, 10, Renew), (11, 11, Renew)]);
    }

    #[test]
    fn nothing_is_released_before_the_printing_has_begun() {
        let mut portion = acquire(&[(10, 10, 1)]);
        portion.release_first_deliveries();
        check(portion.take_due(), &[]);
        assert_eq!(portion.begin_next(), Some(b"10 ".to_vec()));
    }
}
