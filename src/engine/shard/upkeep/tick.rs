//! The periodic work of a shard: housekeeping of its logs, retention passes, and resuming the
//! partitions that ran out of space.
//!
//! *Housekeeping* is a log's file work apart from appends, such as flushing a sealed segment or
//! deleting an expired one. A log runs one housekeeping plan at a time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::disk::{Disk, DiskError};
use crate::log::log_manager::SpaceClaim;
use crate::log::{Completed, OpenError, Retained, SegmentInfo};
use crate::logger;
use crate::shard::engine::{Core, now};
use crate::shard::journals::nonce;
use crate::shard::partition::PartitionCell;
use crate::shard::retention_log::RetentionLog;
use crate::shard::runtime;
use crate::units::{Timestamp, u64_of};

/// The interval between checks for due work. Delays of deletion and flushing have this resolution.
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between attempts to resume the partitions that ran out of space.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after an attempt to resume a log is at least this many times as long as the attempt.
const RESUME_BACKOFF_FACTOR: u32 = 20;

/// A producer's clock may be this far ahead without a warning. Kafka accepts as much by default.
const SKEW_MS_MAX: i64 = 3_600_000;

/// The longest time for which housekeeping yields to other tasks between two plans.
const YIELD_MAX: Duration = Duration::from_millis(20);

/// The number of housekeeping plans that start without a yield. Creating a file can take a
/// millisecond.
const PLANS_AT_ONCE: usize = 8;

/// The limit on the passes of [`start_in_groups`]. More logs become due during a pass, so under
/// load the passes might otherwise never end.
const GROUPED_PASSES_MAX: usize = 4;

/// Does the periodic work until the engine stops. Intervals don't follow the wall clock, which may
/// be set back.
pub async fn run(core: Rc<Core>) {
    let mut retention = Interval::new(core.options.first_retention_ms);
    let mut resumption = Interval { since: Instant::now(), wait: RESUME_INTERVAL };
    let mut previous_tick = now();
    loop {
        core.follow_free_space();
        core.until_next_tick(TICK_INTERVAL).await;
        if core.is_stopped() {
            return;
        }

        let this_tick = now();
        if this_tick < previous_tick {
            for cell in &core.cells() {
                cell.log_mut().clock_set_back(this_tick);
            }
        }
        previous_tick = this_tick;

        if retention.is_over(Instant::now()) {
            retention = Interval::new(core.options.retention_check_ms);
            core.retain(now());
        }
        if resumption.is_over(Instant::now()) {
            resumption.since = Instant::now();
            core.resume(now());
            core.relieve_full_disk(now());
        }
        core.run_cleaner(now());
        core.read_ahead.expire();
        core.background.retention_log.borrow_mut().write_due(Instant::now());

        start_in_groups(&core).await;
        if !core.is_stopped() {
            core.start_due_housekeeping(now());
            core.retain_oversized(now());
            core.report_forgotten_producers();
        }
    }
}

/// If many housekeeping plans are due, starts them a few at a time and yields in between. After a
/// crash or a retention pass thousands of logs may have a plan, and with plain files most of a
/// plan runs on the shard's thread.
async fn start_in_groups(core: &Rc<Core>) {
    for _ in 0..GROUPED_PASSES_MAX {
        let pass_start = now();
        core.logs.borrow_mut().sort_out_quiet(pass_start);
        let mut due_cells = core.active_cells();
        due_cells.retain(|cell| {
            let log = cell.log();
            let is_due = log.next_due().is_some_and(|due| due <= pass_start);
            is_due && !log.is_cleaning() && !log.is_in_flight()
        });
        if due_cells.len() <= PLANS_AT_ONCE {
            return;
        }

        for group in due_cells.chunks(PLANS_AT_ONCE) {
            if core.is_stopped() {
                break;
            }
            if submit_housekeeping(core, group) > 0 {
                core.enter_and_reap();
                yield_briefly().await;
            }
        }
    }
}

/// Submits the due housekeeping plans of these logs. Returns the number of plans.
fn submit_housekeeping(core: &Rc<Core>, cells: &[Rc<PartitionCell>]) -> usize {
    let mut plan_count = 0;
    for cell in cells {
        // Other tasks may have run since the log was chosen.
        if cell.is_removed() || cell.log().is_cleaning() {
            continue;
        }
        if let Some(plan) = core.change(cell, |log| log.housekeeping(now())) {
            core.schedule(plan);
            plan_count += 1;
        }
    }
    plan_count
}

/// The state of a shard's periodic work.
#[derive(Default)]
pub struct BackgroundTasks {
    /// The logs whose next housekeeping plan should start before the next tick. After a retention
    /// pass, for example, a log has many plans in a row.
    queue: RefCell<VecDeque<Rc<PartitionCell>>>,
    /// Wakes [`run_queued`].
    queue_wakeup: Notify,
    /// Whether a retention pass has run since the engine started.
    pub has_retained: Cell<bool>,
    /// The deletions by retention that have not been logged yet.
    pub(super) retention_log: RefCell<RetentionLog>,
    /// The number of consecutive checks that have found the disk full.
    pub(super) full_disk_checks: Cell<u32>,
    /// The shard's part of the directory's claims on disk space.
    pub(super) space_claim: Cell<SpaceClaim>,
    /// Whether logs are being opened. The cleaner waits, since one of them may be the dirtiest.
    pub is_opening: Cell<bool>,
    /// Retention and compaction pause until this time.
    pub keep_all_until: Cell<Option<Timestamp>>,
    /// The logs that were warned of a future timestamp, if each is to be warned only once.
    pub(crate) warned_of_future: RefCell<Option<BTreeSet<u32>>>,
}

impl BackgroundTasks {
    /// Whether retention and compaction are paused, so that no readable record may be removed.
    pub fn keeps_all(&self, now: Timestamp) -> bool {
        self.keep_all_until.get().is_some_and(|pause_end| now < pause_end)
    }
}

/// Starts the housekeeping plans of the queued logs until the engine stops. The other tasks of the
/// shard run before each plan.
pub async fn run_queued(core: Rc<Core>) {
    loop {
        core.background.queue_wakeup.notified().await;
        yield_briefly().await;
        // A yield does not always end the turn: the flusher yields too, and may wait for the disk.
        while core.has_slice_delayed_turn() && !core.is_stopped() {
            core.scheduling.turn_ended.notified().await;
        }
        if core.is_stopped() {
            return;
        }
        core.continue_housekeeping(now());
        core.continue_cleaning(now());
    }
}

/// Lets the other tasks run, but only for a limited time: a program that embeds the engine may have
/// a task that is always ready.
pub async fn yield_briefly() {
    let _ = tokio::time::timeout(YIELD_MAX, runtime::yield_to_reactor()).await;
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

/// The segments that a deletion may remove.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deletable {
    /// All segments that have expired, unless retention is paused.
    Expired,
    /// Only the segments before the log start offset.
    Unreadable,
}

impl Core {
    /// Runs a retention pass over all logs, and expires the producers that have been silent for
    /// long. Housekeeping plans remove the files afterwards.
    pub(crate) fn retain(&self, now: Timestamp) {
        self.background.has_retained.set(true);
        for cell in self.cells() {
            cell.log_mut().expire_producers(now);
            if !self.is_managed_by_cleaner(&cell) {
                self.retain_one(&cell, now);
            }
        }
    }

    /// Deletes the expired segments of one log, and warns if a future timestamp prevents that.
    pub fn retain_one(&self, cell: &Rc<PartitionCell>, now: Timestamp) {
        let retained = self.delete_segments(cell, Deletable::Expired, now);
        let Some(blocker) = retained.blocked_by else { return };
        // A timestamp that could not be read has a warning of its own.
        if blocker.timestamp == SegmentInfo::UNREAD {
            return;
        }
        if blocker.timestamp.0 > now.0 + SKEW_MS_MAX {
            self.stats.retention_blocked.add(1);
            let mut warned = self.background.warned_of_future.borrow_mut();
            if warned.as_mut().is_some_and(|logs| !logs.insert(cell.number)) {
                return;
            }
            logger::warn!(
                partition = %cell.directory.display(),
                segment = blocker.segment.0,
                timestamp = blocker.timestamp.0,
                "a record from the future keeps this segment and all later ones from expiring"
            );
        }
    }

    /// Takes the deletable segments out of a log.
    pub(super) fn delete_segments(
        &self,
        cell: &Rc<PartitionCell>,
        deletable: Deletable,
        now: Timestamp,
    ) -> Retained {
        let retained = self.change(cell, |log| {
            if deletable == Deletable::Unreadable || self.background.keeps_all(now) {
                log.retain_readable(now)
            } else {
                log.retain(now)
            }
        });
        self.note_retained(cell, retained);

        // A read-only log cannot roll, and its active segment may be the one that fills the disk.
        if retained.is_held_up || cell.log().has_only_deleted_records() {
            self.delete_all(cell, now);
        }
        retained
    }

    /// Counts the segments that retention has deleted, and drops them from the loaded segments.
    fn note_retained(&self, cell: &PartitionCell, retained: Retained) {
        self.stats.segments_deleted.add(u64_of(retained.segments));
        self.background.retention_log.borrow_mut().note(cell, retained.offsets);
        self.report_log_start(cell);
        if let Some(first_segment) = cell.log().segments().next()
            && retained.segments > 0
        {
            self.sealed.borrow_mut().forget_before(cell.number, first_segment.base);
        }
    }

    /// Starts every housekeeping plan that is due.
    fn start_due_housekeeping(&self, now: Timestamp) {
        let had_write_cache = self.has_write_cache_memory();
        self.in_turn(|logs| logs.tick(now, nonce()));
        let has_freed_write_cache = had_write_cache && !self.has_write_cache_memory();
        if has_freed_write_cache && !self.setup().is_some_and(|setup| setup.shares_heap) {
            // The shard has been idle for seconds, so the memory of its requests can be freed too.
            crate::sys::heap::trim_heap();
        }
        self.storage.borrow_mut().unregister_dropped();

        // A compaction runs as a series of short plans, its slices. They go through the queue, so
        // that appends wait for at most one slice.
        for cell in &self.active_cells() {
            if cell.log().is_cleaning() {
                self.queue_housekeeping(cell);
            }
        }

        // This also starts the plans that other code has only submitted, and continues those that
        // a fault hook has held back.
        self.enter_and_reap();
    }

    fn has_write_cache_memory(&self) -> bool {
        self.logs.borrow().cache_stats().is_some_and(|cache| cache.bytes.0 > 0)
    }

    /// Handles the completion of a housekeeping plan, which may have sealed or replaced segments.
    pub(crate) fn housekeeping_completed(&self, cell: &Rc<PartitionCell>, completed: &Completed) {
        if completed.has_freed {
            self.take_back_reserve();
        }
        self.queue_housekeeping(cell);
        if completed.has_checked {
            cell.loaded.notify_waiters();
        }
        if let Some(retained) = completed.retained {
            self.note_retained(cell, retained);
        }
        if let Some((from, to)) = completed.swapped {
            self.sealed.borrow_mut().forget_range(cell.number, from, to);
        }
        // Readers are often still in a segment that was just sealed, so its `.log` stays open.
        for &segment in &completed.sealed {
            cell.log_mut().drop_indexes(segment);
            self.note_loaded(cell, segment);
        }
    }

    /// Queues the log if it has a housekeeping plan due, so that the plan need not wait for the
    /// next tick.
    pub(crate) fn queue_housekeeping(&self, cell: &Rc<PartitionCell>) {
        let is_due = cell.log().next_due().is_some_and(|due| due <= now());
        if !is_due {
            return;
        }
        let mut queue = self.background.queue.borrow_mut();
        // One entry is enough, because the completion of the plan queues the log again.
        if !queue.iter().any(|queued| Rc::ptr_eq(queued, cell)) {
            queue.push_back(cell.clone());
        }
        self.background.queue_wakeup.notify_one();
    }

    /// Starts the plan of the log that has been queued longest. It starts only one, because with
    /// plain files the plan runs at once while all other tasks wait.
    fn continue_housekeeping(self: &Rc<Self>, now: Timestamp) {
        let oldest = self.background.queue.borrow_mut().pop_front();
        if let Some(cell) = oldest
            && let Some(plan) = self.change(&cell, |log| log.housekeeping(now))
        {
            self.count_cleaning_slice(&cell);
            self.schedule(plan);
            self.enter_and_reap();
        }
        if !self.background.queue.borrow().is_empty() {
            self.background.queue_wakeup.notify_one();
        }
    }

    /// Resumes the partitions that are read-only for lack of space, if there is space again. Each
    /// recovers to its log end offset.
    pub(crate) fn resume(&self, now: Timestamp) {
        // Free space goes to the reserve before it goes to producers.
        if !self.take_back_reserve() {
            return;
        }
        for cell in self.active_cells() {
            let backoff_end = cell.resume_not_before.get();
            if backoff_end.is_some_and(|end| Instant::now() < end) {
                continue;
            }
            if !self.in_turn(|logs| logs.may_resume(cell.number)) {
                continue;
            }
            match self.blocking(cell.number, |disk| cell.log_mut().check_room(disk)) {
                Ok(()) => {
                    self.resume_one(&cell, now);
                }
                // All partitions of a shard are on one file system, so the others would fail too.
                Err(DiskError::NoSpace | DiskError::TooManyFiles(_)) => return,
                Err(error) => {
                    let partition = cell.directory.display();
                    logger::error!(%partition, %error, "cannot resume writing");
                }
            }
        }
    }

    /// Recovers a read-only log so that it takes appends again. If a shortage keeps the log
    /// read-only, returns that error. Any other failure is only logged.
    pub(super) fn resume_one(&self, cell: &Rc<PartitionCell>, now: Timestamp) -> Option<DiskError> {
        let started = Instant::now();
        // Recovery sets the lengths of the files, which frees the blocks beyond their ends.
        cell.headroom.set(None);
        let mut pinned_files = Vec::new();
        let spare_if_pinned = |file| {
            let is_pinned = cell.pins.borrow().contains_key(&file);
            pinned_files.extend(is_pinned.then_some(file));
            is_pinned
        };
        let outcome = self.blocking(cell.number, |disk| {
            cell.log_mut().resume_sparing(disk, now, spare_if_pinned)
        });
        for file in pinned_files {
            // The new log may give the file's name to another file.
            self.storage.borrow_mut().forget_name(file);
            self.close_after_readers(cell, file);
        }

        // Recovery blocks the shard's other partitions, and takes long for a large log.
        let backoff_end = Instant::now() + RESUME_BACKOFF_FACTOR * started.elapsed();
        cell.resume_not_before.set(Some(backoff_end));

        let directory = cell.directory.display();
        match outcome {
            Ok(_) => {
                self.in_turn(|logs| logs.follow_up(cell.number, now));
                // The records that the recovery has synced may be visible now.
                let high_watermark = cell.log().cursors().high_watermark;
                cell.waiting.borrow_mut().release(high_watermark);
                cell.waiting.borrow_mut().release_stored(|| cell.log().stored_end());
                logger::warn!(partition = %directory, "there is space again: writing goes on");
                None
            }
            Err(OpenError::Disk { error, .. })
                if error.is_shortage() && cell.log().can_sync_segments() =>
            {
                Some(error)
            }
            Err(error) => {
                logger::error!(partition = %directory, %error, "cannot resume writing");
                self.note_unsynced(cell);
                None
            }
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
    use crate::shard::data_directory::{DataDirectory, DirectoryOptions};
    use crate::shard::engine::{Engine, EngineOptions, PartitionSpec};
    use crate::shard::full_disk::FULL_CHECKS_MAX;
    use crate::shard::hosting::ShardSetup;
    use crate::shard::runtime::{self, RuntimeKind};
    use crate::shard::storage::EngineKind;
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
            engine.core.retain(now());
            // The active segment rolls in the turn.
            for _ in 0..10 {
                yield_briefly().await;
            }
            engine.core.start_due_housekeeping(now());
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
                    engine.core.relieve_full_disk(now());
                }
                engine.core.background.has_retained.get()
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
            engine.core.resume(now());
            assert!(matches!(partition.state(), LogState::ReadOnly(_)));
            let names = std::fs::read_dir(partition.directory()).expect("readable");
            let mut names = names.map(|entry| entry.expect("an entry").file_name());
            assert!(!names.any(|name| name.to_string_lossy().ends_with(".tmp")));
            engine.core.resume(now());
            assert_eq!(partition.state(), LogState::Serving);
        });
        run.expect("a runtime");
    }
}
