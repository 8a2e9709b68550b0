//! Retention and compaction that a store waits for: at the bound of a log, and before a close. A
//! program that runs for a moment would otherwise end before either has begun.

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Upkeep;
use crate::log::LogState;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::now;
use crate::units::Offset;

const POLL_EVERY: Duration = Duration::from_millis(1);
/// These bound the wait for work that keeps failing.
const HOUSEKEEPING_TIME_MAX: Duration = Duration::from_secs(5);
const COMPACTION_TIME_MAX: Duration = Duration::from_secs(60);

impl Upkeep {
    /// Runs a retention pass, and waits until its files are gone.
    pub(crate) async fn finish_retention(self: &Rc<Self>) {
        for cell in self.partitions.cells() {
            self.retain_one(&cell, now());
        }
        self.finish_housekeeping().await;
    }

    /// Runs the rounds of compaction that are due.
    pub(crate) async fn finish_compaction(self: &Rc<Self>) {
        let deadline = Instant::now() + COMPACTION_TIME_MAX;
        self.cleaner.look_soon();
        self.run_cleaner(now());
        while !self.cleaner.is_resting() && Instant::now() < deadline {
            tokio::time::sleep(POLL_EVERY).await;
            self.run_cleaner(now());
        }
        self.finish_housekeeping().await;
    }

    async fn finish_housekeeping(self: &Rc<Self>) {
        let deadline = Instant::now() + HOUSEKEEPING_TIME_MAX;
        let mut cells = self.partitions.cells();
        while Instant::now() < deadline {
            cells.retain(|cell| {
                let log = cell.log();
                let has_work = log.is_in_flight() || log.next_due().is_some_and(|due| due <= now());
                has_work && log.state() == LogState::Serving && !log.is_cleaning()
            });
            if cells.is_empty() {
                return;
            }
            for cell in cells.iter().filter(|cell| !cell.log().is_in_flight()) {
                self.partitions.queue_housekeeping(cell);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Rolls, and compacts all records as far as the log allows. Returns `false` if a shortage of
    /// space or descriptors, or a failure of the log, has prevented that. No append may come
    /// meanwhile.
    pub(crate) async fn compact_all(self: &Rc<Self>, cell: &Rc<PartitionCell>) -> bool {
        self.runner.change(cell, |log| log.roll_unless_empty(now()));
        let end = cell.log().active_base();
        // A log without new records is compacted again for its expired tombstones.
        if !cell.log().is_cleaning() && Some(end) <= cell.log().first_dirty() {
            cell.log_mut().set_first_dirty(None);
        }

        cell.upkeep.is_compaction_awaited.set(true);
        let has_room = self.until_compacted(cell, end).await;
        cell.upkeep.is_compaction_awaited.set(false);
        has_room
    }

    async fn until_compacted(self: &Rc<Self>, cell: &Rc<PartitionCell>, end: Offset) -> bool {
        let mut is_flushed = false;
        loop {
            // A log that has resumed since the last check serves, but may have lost its roll.
            if cell.log().state() != LogState::Serving || cell.log().active_base() < end {
                return false;
            }
            if !cell.log().is_cleaning() {
                let Some(cleanable) = cell.log().cleanable(now()) else { return true };
                if end <= cleanable.first_dirty || cell.is_uncleanable() {
                    return true;
                }
                // Only a shortage makes either of them pause while this log has work.
                let is_stuck = if is_flushed {
                    self.cleaner.is_resting()
                } else {
                    cell.log().is_backing_off(now())
                };
                if is_stuck {
                    return false;
                }
                if !is_flushed && end <= cleanable.first_uncleanable {
                    is_flushed = true;
                    self.cleaner.look_soon();
                }
            }
            self.partitions.queue_housekeeping(cell);
            if is_flushed {
                self.run_cleaner(now());
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::EngineKind;
    use crate::disk::faults::FaultHook;
    use crate::format::batch::Codec;
    use crate::format::names::TopicName;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::log::Durability;
    use crate::shard::handles::{Engine, Partition, PartitionSpec};
    use crate::shard::options::EngineOptions;
    use crate::shard::runtime::{self, RuntimeKind};

    /// Returns whether the batch is stored.
    async fn append(partition: &Partition) -> bool {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(&NewRecord { key: Some(b"key"), ..NewRecord::value(now(), b"x") });
        let appended = partition.append(batch.build()).expect("the log serves");
        partition.wait_for_high_watermark(appended.due).await.is_ok()
    }

    /// Runs a test on a compacted log that has one record, and whose next write finds no space.
    fn before_a_full_disk(test: impl AsyncFnOnce(&Partition) + 'static) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let faults = FaultHook::new();
            let mut options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
            options.faults = Some(faults.clone());
            let engine = Engine::start(options).expect("plain files need nothing");
            let topic = TopicName::new("topic").expect("a name");
            let mut spec = PartitionSpec::new(topic, Durability::PageCache);
            spec.config.cleanup_policy.compact = true;
            let partition = engine.create(spec).await.expect("there is room");
            assert!(append(&partition).await);
            faults.fail_write(1, libc::ENOSPC);
            test(&partition).await;
        });
        run.expect("the runtime starts");
    }

    #[test]
    fn a_log_that_is_read_only_does_not_count_as_compacted() {
        before_a_full_disk(async |partition| {
            assert!(!append(partition).await);
            assert!(!partition.compact_all().await);
            partition.core.upkeep.resume(now());
            assert!(partition.compact_all().await);
        });
    }

    #[test]
    fn the_wait_for_a_compaction_ends_when_its_roll_is_undone() {
        before_a_full_disk(async |partition| {
            let mut compaction = pin!(partition.compact_all());
            assert!(compaction.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            // The log fails and resumes before the compaction is polled again.
            assert!(!append(partition).await);
            // The roll may fail before or after it has created this file.
            let _ = std::fs::remove_file(partition.directory().join("00000000000000000001.log"));
            partition.core.upkeep.resume(now());
            assert_eq!(partition.cell.log().active_base(), Offset(0));

            let has_room = tokio::time::timeout(COMPACTION_TIME_MAX, compaction).await;
            assert_eq!(has_room, Ok(false));
        });
    }
}
