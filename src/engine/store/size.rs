//! The size of a log: the bytes of its acknowledged batches, from its start on.

use std::cell::Cell;

use crate::shard::Partition;
use crate::units::{ByteCount, Offset, Position};

pub(super) struct LogSize {
    partition: Partition,
    measured: Cell<Option<Measured>>,
    start: Cell<Option<Start>>,
}

/// The place of the batch that has the log's first offset.
#[derive(Clone, Copy)]
struct Start {
    /// The log's start and its first dirty offset. A change of either moves the place.
    found_for: (Offset, Option<Offset>),
    segment: Offset,
    at: Position,
}

/// The part of the size that appends do not change until the log's end reaches another segment.
#[derive(Clone, Copy)]
struct Measured {
    /// The segment of the log's end, and the log's start, which retention moves without a call.
    measured_for: (Offset, Offset),
    /// The size of the earlier segments that are not deleted whole.
    earlier_bytes: u64,
    /// The bytes before the log's start in the first segment that counts.
    deleted_bytes: u64,
}

impl LogSize {
    pub fn new(partition: Partition) -> LogSize {
        LogSize { partition, measured: Cell::new(None), start: Cell::new(None) }
    }

    pub fn bytes(&self) -> u64 {
        let (segment, at) = self.place_of_end();
        let state = (segment, self.partition.cursors().log_start);
        let measured = self.measured.get().filter(|measured| measured.measured_for == state);
        let measured = measured.unwrap_or_else(|| self.measure(segment));
        (measured.earlier_bytes + at.0).saturating_sub(measured.deleted_bytes)
    }

    /// The size once the appends in flight are stored.
    pub fn with_unfinished(&self) -> u64 {
        let (segment, at) = self.place_of_end();
        self.bytes() + self.partition.cell.log().accepted_bytes_from(segment, at).0
    }

    /// A cut or a compaction calls this, because it may have moved the first batch.
    pub fn forget_start(&self) {
        self.start.set(None);
    }

    /// Brings the size up to date, after the start has moved or compaction has run.
    pub async fn refresh(&self) {
        let found_for = self.state_of_start();
        // A start at the base of a segment moves back if a full disk undoes that segment's roll.
        let is_certain =
            |start: Start| start.found_for == found_for && start.segment != found_for.0;
        if !self.start.get().is_some_and(is_certain) {
            let cuts = self.partition.cell.cuts_begun();
            if let Some((segment, at)) = self.place_of(found_for.0).await
                && self.state_of_start() == found_for
                && self.partition.cell.cuts_begun() == cuts
            {
                self.start.set(Some(Start { found_for, segment, at }));
            }
        }
        self.measured.set(None);
    }

    fn state_of_start(&self) -> (Offset, Option<Offset>) {
        (self.partition.cursors().log_start, self.partition.first_dirty())
    }

    fn place_of_end(&self) -> (Offset, Position) {
        let log = self.partition.cell.log();
        log.known_place_of(log.cursors().high_watermark).expect("the log knows where it ends")
    }

    async fn place_of(&self, offset: Offset) -> Option<(Offset, Position)> {
        if let Some(place) = self.partition.cell.log().known_place_of(offset) {
            return Some(place);
        }
        let slice = self.partition.locate(offset, ByteCount(1), true).await.ok()??;
        Some((slice.segment()?, slice.at))
    }

    fn measure(&self, last: Offset) -> Measured {
        let log = self.partition.cell.log();
        let log_start = log.cursors().log_start;
        if let Some((segment, at)) = log.known_place_of(log_start) {
            self.start.set(Some(Start { found_for: self.state_of_start(), segment, at }));
        }
        let earlier = log.segments().take_while(|segment| segment.base < last);
        let mut counted = earlier.filter(|segment| log_start < segment.next_base).peekable();
        let first = counted.peek().map_or(last, |segment| segment.base);
        let start = self.start.get().filter(|start| start.segment == first);
        let measured = Measured {
            measured_for: (last, log_start),
            earlier_bytes: counted.map(|segment| segment.size.0).sum(),
            deleted_bytes: start.map_or(0, |start| start.at.0),
        };
        self.measured.set(Some(measured));
        measured
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EngineKind;
    use crate::disk::faults::FaultHook;
    use crate::format::batch::Codec;
    use crate::format::names::TopicName;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::log::Durability;
    use crate::shard::handles::{Engine, PartitionSpec};
    use crate::shard::now;
    use crate::shard::options::EngineOptions;
    use crate::shard::runtime::{self, RuntimeKind};

    const BATCH_BYTES: u64 = 69;

    /// Returns whether the batch is stored.
    async fn append(partition: &Partition) -> bool {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(&NewRecord::value(now(), b"x"));
        let appended = partition.append(batch.build()).expect("the log serves");
        partition.wait_for_high_watermark(appended.due).await.is_ok()
    }

    #[test]
    fn deleted_records_do_not_count_again_when_a_roll_is_undone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let faults = FaultHook::new();
            let mut options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
            options.faults = Some(faults.clone());
            let engine = Engine::start(options).expect("plain files need nothing");
            let topic = TopicName::new("topic").expect("a name");
            let spec = PartitionSpec::new(topic, Durability::PageCache);
            let partition = engine.create(spec).await.expect("there is room");
            assert!(append(&partition).await);

            faults.fail_write(1, libc::ENOSPC);
            engine.core.runner.change(&partition.cell, |log| log.roll_for_deletion(now()));
            assert!(!append(&partition).await);
            // The roll may fail before or after it has created this file.
            let _ = std::fs::remove_file(partition.directory().join("00000000000000000001.log"));
            partition.cell.log_mut().advance_log_start(Offset(1)).expect("that is the end");
            let asked_early = LogSize::new(partition.clone());
            let asked_late = LogSize::new(partition.clone());
            asked_early.refresh().await;
            asked_late.refresh().await;

            engine.core.upkeep.resume(now());
            assert_eq!(partition.cell.log().active_base(), Offset(0));
            assert_eq!(asked_early.bytes(), 0);
            assert!(append(&partition).await);
            asked_late.refresh().await;
            assert_eq!(asked_late.bytes(), BATCH_BYTES);
        });
        run.expect("the runtime starts");
    }
}
