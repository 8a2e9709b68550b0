//! The periodic work of a shard: it starts the housekeeping of the logs, retention passes, the
//! cleaner, and the attempts to resume partitions.
//!
//! *Housekeeping* is a log's file work apart from appends, such as flushing a sealed segment or
//! deleting an expired one. A log runs one housekeeping plan at a time.

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Upkeep;
use crate::shard::directory::nonce;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::{now, yield_briefly};
use crate::units::Timestamp;

/// The interval between checks for due work. Delays of deletion and flushing have this resolution.
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between attempts to resume the partitions that ran out of space.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// The number of housekeeping plans that start without a yield. Creating a file can take a
/// millisecond.
const PLANS_AT_ONCE: usize = 8;

/// The limit on the passes of [`start_in_groups`]. More logs become due during a pass, so under
/// load the passes might otherwise never end.
const GROUPED_PASSES_MAX: usize = 4;

/// Does the periodic work until the engine stops. Intervals don't follow the wall clock, which may
/// be set back.
pub async fn tick_periodically(upkeep: Rc<Upkeep>) {
    let mut retention = Interval::new(upkeep.options.first_retention_ms);
    let mut resumption = Interval { since: Instant::now(), wait: RESUME_INTERVAL };
    let mut previous_tick = now();
    loop {
        upkeep.follow_free_space();
        upkeep.until_next_tick(TICK_INTERVAL).await;
        if upkeep.partitions.is_stopped() {
            return;
        }

        let this_tick = now();
        if this_tick < previous_tick {
            for cell in &upkeep.partitions.cells() {
                cell.log_mut().clock_set_back(this_tick);
            }
        }
        previous_tick = this_tick;

        if retention.is_over(Instant::now()) {
            retention = Interval::new(upkeep.options.retention_check_ms);
            upkeep.retain(now());
        }
        if resumption.is_over(Instant::now()) {
            resumption.since = Instant::now();
            upkeep.resume(now());
            upkeep.relieve_full_disk(now());
        }
        upkeep.run_cleaner(now());
        upkeep.reading.expire();
        upkeep.partitions.retention_log().write_due(Instant::now());

        start_in_groups(&upkeep).await;
        if !upkeep.partitions.is_stopped() {
            upkeep.start_due_housekeeping(now());
            upkeep.retain_oversized(now());
            upkeep.report_forgotten_producers();
        }
    }
}

/// If many housekeeping plans are due, starts them a few at a time and yields in between. After a
/// crash or a retention pass thousands of logs may have a plan, and with plain files most of a
/// plan runs on the shard's thread.
async fn start_in_groups(upkeep: &Rc<Upkeep>) {
    for _ in 0..GROUPED_PASSES_MAX {
        let pass_start = now();
        upkeep.partitions.logs_mut().sort_out_quiet(pass_start);
        let mut due_cells = upkeep.partitions.active_cells();
        due_cells.retain(|cell| {
            let log = cell.log();
            let is_due = log.next_due().is_some_and(|due| due <= pass_start);
            is_due && !log.is_cleaning() && !log.is_in_flight()
        });
        if due_cells.len() <= PLANS_AT_ONCE {
            return;
        }

        for group in due_cells.chunks(PLANS_AT_ONCE) {
            if upkeep.partitions.is_stopped() {
                break;
            }
            if submit_housekeeping(upkeep, group) > 0 {
                upkeep.runner.enter_and_reap();
                yield_briefly().await;
            }
        }
    }
}

/// Submits the due housekeeping plans of these logs. Returns the number of plans.
fn submit_housekeeping(upkeep: &Rc<Upkeep>, cells: &[Rc<PartitionCell>]) -> usize {
    let mut plan_count = 0;
    for cell in cells {
        // Other tasks may have run since the log was chosen.
        if cell.is_removed() || cell.log().is_cleaning() {
            continue;
        }
        if let Some(plan) = upkeep.runner.change(cell, |log| log.housekeeping(now())) {
            upkeep.schedule(plan);
            plan_count += 1;
        }
    }
    plan_count
}

/// Starts the housekeeping plans of the queued logs until the engine stops. The other tasks of the
/// shard run before each plan.
pub async fn run_queued(upkeep: Rc<Upkeep>) {
    loop {
        upkeep.partitions.until_queued().await;
        yield_briefly().await;
        // A yield does not always end the turn: the flusher yields too, and may wait for the disk.
        while upkeep.has_slice_delayed_turn() && !upkeep.partitions.is_stopped() {
            upkeep.runner.until_turn_ends().await;
        }
        if upkeep.partitions.is_stopped() {
            return;
        }
        upkeep.continue_housekeeping(now());
        upkeep.continue_cleaning(now());
    }
}

/// A span of time on the monotonic clock.
struct Interval {
    since: Instant,
    wait: Duration,
}

impl Interval {
    fn new(wait_ms: u64) -> Interval {
        Interval { since: Instant::now(), wait: Duration::from_millis(wait_ms) }
    }

    fn is_over(&self, now: Instant) -> bool {
        self.wait <= now - self.since
    }
}

impl Upkeep {
    /// Starts every housekeeping plan that is due.
    fn start_due_housekeeping(&self, now: Timestamp) {
        let had_write_cache = self.has_write_cache_memory();
        self.runner.in_turn(|logs| logs.tick(now, nonce()));
        let has_freed_write_cache = had_write_cache && !self.has_write_cache_memory();
        if has_freed_write_cache && !self.host.shares_heap() {
            // The shard has been idle for seconds, so the memory of its requests can be freed too.
            crate::sys::heap::trim_heap();
        }
        self.runner.unregister_dropped();

        // A compaction runs as a series of short plans, its slices. They go through the queue, so
        // that appends wait for at most one slice.
        for cell in &self.partitions.active_cells() {
            if cell.log().is_cleaning() {
                self.partitions.queue_housekeeping(cell);
            }
        }

        // This also starts the plans that other code has only submitted, and continues those that
        // a fault hook has stalled.
        self.runner.enter_and_reap();
    }

    fn has_write_cache_memory(&self) -> bool {
        self.partitions.logs().cache_stats().is_some_and(|cache| cache.bytes.0 > 0)
    }

    /// Starts the plan of the log that has been queued longest. It starts only one, because with
    /// plain files the plan runs at once while all other tasks wait.
    fn continue_housekeeping(self: &Rc<Self>, now: Timestamp) {
        if let Some(cell) = self.partitions.take_queued()
            && let Some(plan) = self.runner.change(&cell, |log| log.housekeeping(now))
        {
            self.count_cleaning_slice(&cell);
            self.schedule(plan);
            self.runner.enter_and_reap();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::faults::FaultHook;
    use crate::format::batch::Codec;
    use crate::format::names::TopicName;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::log::Durability;
    use crate::log::LogState;
    use crate::shard::directory::{DataDirectory, DirectoryOptions};
    use crate::shard::handles::{Engine, PartitionSpec, ShardSetup};
    use crate::shard::options::EngineOptions;
    use crate::shard::plans::EngineKind;
    use crate::shard::runtime::{self, RuntimeKind};
    use crate::shard::upkeep::full_disk::FULL_CHECKS_MAX;
    use crate::units::{ByteCount, Offset};

    const ENOSPC: i32 = 28;

    /// Thousands of segments may expire together. Deleting one in each tick would take an hour.
    #[test]
    fn files_of_deleted_segments_go_one_after_the_other_between_two_looks() {
        const SEGMENTS: usize = 100;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
            let engine = Engine::start(options).expect("plain files need nothing");
            let topic = TopicName::new("topic").expect("a name");
            let mut spec = PartitionSpec::new(topic, Durability::PageCache);
            spec.config.segment_ms = 1;
            spec.config.file_delete_delay_ms = 0;
            let partition = engine.create(spec).await.expect("created");
            for number in 1..=SEGMENTS {
                let mut batch = BatchBuilder::new(Codec::None);
                let long_ago = Timestamp(1_000_000 * i64::try_from(number).expect("small"));
                batch.push(&NewRecord::value(long_ago, b"x"));
                let appended = partition.append(batch.build()).expect("serving");
                partition.wait_for_high_watermark(appended.due).await.expect("written");
            }
            let mut config = partition.config();
            config.retention_ms = Some(1);
            partition.reconfigure(config);
            let files = || std::fs::read_dir(partition.directory()).expect("readable").count();
            assert!(3 * SEGMENTS <= files(), "{} files", files());
            engine.core.upkeep.retain(now());
            // The active segment rolls in the turn.
            for _ in 0..10 {
                yield_briefly().await;
            }
            engine.core.upkeep.start_due_housekeeping(now());
            // A flush, a rename and an unlink each; the periodic checks are far fewer.
            for _ in 0..50 * SEGMENTS {
                yield_briefly().await;
                // Syncs and unlinks run on other threads, for any number of turns.
                while partition.cell.log().is_in_flight() {
                    yield_briefly().await;
                }
            }
            assert!(files() < 10, "{} files are left", files());
        });
        run.expect("a runtime");
    }

    #[test]
    fn a_segment_that_an_answer_held_beyond_the_limit_is_closed_later() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
            let options = EngineOptions { sealed_files_max: 1, ..options };
            let engine = Engine::start(options).expect("plain files need nothing");
            let topic = TopicName::new("topic").expect("a name");
            let mut spec = PartitionSpec::new(topic, Durability::PageCache);
            spec.config.segment_ms = 1;
            let partition = engine.create(spec).await.expect("created");
            for number in 1..=5 {
                let mut batch = BatchBuilder::new(Codec::None);
                batch.push(&NewRecord::value(Timestamp(now().0 + 1_000 * number), b"x"));
                let appended = partition.append(batch.build()).expect("serving");
                partition.wait_for_high_watermark(appended.due).await.expect("written");
            }
            while partition.cursors().recovery_point < Offset(4) {
                yield_briefly().await;
            }
            let is_loaded = |base| partition.cell.log().loaded_bytes(Offset(base)).is_some();
            let loaded = || [0, 1, 2].map(is_loaded);
            let held = partition.locate(Offset(0), ByteCount(100), true).await.expect("readable");
            partition.read(Offset(1), ByteCount(100)).await.expect("readable");
            assert_eq!(loaded(), [true, true, false]);
            drop(held);
            partition.read(Offset(2), ByteCount(100)).await.expect("readable");
            assert_eq!(loaded(), [false, false, true]);
        });
        run.expect("a runtime");
    }

    #[test]
    fn a_disk_that_stays_full_ends_the_wait_for_the_first_retention_pass() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
            let lock = DataDirectory::lock(directory.path()).expect("it is free");
            let threads = Default::default();
            let one_shard = DirectoryOptions { shards: 1, reserve_bytes: ByteCount(0), threads };
            let directory = DataDirectory::new(lock, one_shard);
            let reserve = directory.reserve.clone();
            let setup = ShardSetup {
                directory,
                may_fall_back: false,
                has_sync_pool: false,
                shares_heap: false,
            };
            let engine = setup.start(options).expect("plain files need nothing");
            let has_retained_after = |checks, is_full| {
                if is_full {
                    reserve.note_no_space();
                }
                assert_eq!(reserve.look(), is_full);
                for _ in 0..checks {
                    engine.core.upkeep.relieve_full_disk(now());
                }
                engine.core.upkeep.retention().has_run()
            };
            assert!(!has_retained_after(FULL_CHECKS_MAX - 1, true));
            assert!(!has_retained_after(FULL_CHECKS_MAX, false));
            assert!(!has_retained_after(FULL_CHECKS_MAX - 1, true));
            assert!(has_retained_after(1, true));
        });
        run.expect("a runtime");
    }

    #[test]
    fn a_read_that_has_begun_outlasts_a_resumption() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let faults = FaultHook::new();
            let mut options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
            options.faults = Some(faults.clone());
            let engine = Engine::start(options).expect("plain files need nothing");
            let topic = TopicName::new("topic").expect("a name");
            let spec = PartitionSpec::new(topic, Durability::PageCache);
            let partition = engine.create(spec).await.expect("created");
            let append = async || {
                let mut batch = BatchBuilder::new(Codec::None);
                batch.push(&NewRecord::value(now(), b"x"));
                let appended = partition.append(batch.build()).expect("serving");
                partition.wait_for_high_watermark(appended.due).await
            };
            append().await.expect("written");
            let slice = partition.locate(Offset(0), ByteCount(100), true).await.expect("readable");
            faults.fail_write(1, ENOSPC);
            append().await.expect_err("there is no room");
            while partition.state() != LogState::Serving {
                yield_briefly().await;
            }
            let bytes = slice.expect("a batch").bytes().await.expect("its file is still open");
            assert_eq!(partition.read(Offset(0), ByteCount(100)).await, Ok(bytes));
        });
        run.expect("a runtime");
    }

    /// Recovery walks the whole log of the last day on the shard's thread; it must not begin before
    /// there is room for its end.
    #[test]
    fn a_full_disk_is_asked_before_the_log_is_recovered() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let faults = FaultHook::new();
            let options = EngineOptions {
                faults: Some(faults.clone()),
                ..EngineOptions::new(directory.path(), EngineKind::PlainFile)
            };
            let engine = Engine::start(options).expect("plain files need nothing");
            let topic = TopicName::new("topic").expect("a name");
            let spec = PartitionSpec::new(topic, Durability::PageCache);
            let partition = engine.create(spec).await.expect("created");
            let mut batch = BatchBuilder::new(Codec::None);
            batch.push(&NewRecord::value(now(), b"x"));
            faults.fail_write(1, ENOSPC);
            let appended = partition.append(batch.build()).expect("serving");
            partition.wait_for_high_watermark(appended.due).await.expect_err("there is no room");
            // The next write is the check for room. A recovery after it would succeed.
            faults.fail_write(1, ENOSPC);
            engine.core.upkeep.resume(now());
            assert!(matches!(partition.state(), LogState::ReadOnly(_)));
            let names = std::fs::read_dir(partition.directory()).expect("readable");
            let mut names = names.map(|entry| entry.expect("an entry").file_name());
            assert!(!names.any(|name| name.to_string_lossy().ends_with(".tmp")));
            engine.core.upkeep.resume(now());
            assert_eq!(partition.state(), LogState::Serving);
        });
        run.expect("a runtime");
    }
}
