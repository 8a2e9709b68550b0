//! What a shard does from time to time: housekeeping of its logs, retention passes, and another
//! try for partitions that ran out of space.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::disk::reserve::Reserve;
use crate::disk::{Disk, DiskError};
use crate::log::{Completed, OpenError, Retained, SegmentInfo};
use crate::logger;
use crate::shard::engine::{Core, now};
use crate::shard::journals::nonce;
use crate::shard::partition::PartitionCell;
use crate::shard::retention_log::RetentionLog;
use crate::shard::runtime;
use crate::units::{Offset, Timestamp, u64_of};

/// How often the shard looks. Delays of deletion and flushing are exact to this.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How often a partition that ran out of space is tried again.
const RESUME_EVERY: Duration = Duration::from_secs(1);

/// How much longer than a try took it takes to the next one, at least.
const RESUME_PAUSES: u32 = 20;

/// How far a producer's clock may be ahead without a warning, as far as Kafka accepts by default.
const SKEW_MS_MAX: i64 = 3_600_000;

/// How long housekeeping gives way between two plans, at most.
const YIELD_MAX: Duration = Duration::from_millis(20);

/// Housekeeping plans that are started without giving way. Making a file can take a millisecond.
const PLANS_AT_ONCE: usize = 8;

/// More logs become due during a pass, and under load there may be no end of that.
const GROUPED_PASSES_MAX: usize = 4;

/// The task; ends with the engine. Intervals don't follow the wall clock, which may be set back.
pub async fn run(core: Rc<Core>) {
    let mut retention = Interval::new(core.options.first_retention_ms);
    let mut resumption = Interval { since: Instant::now(), wait: RESUME_EVERY };
    let mut last_look = now();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if core.is_stopped() {
            return;
        }
        let before = std::mem::replace(&mut last_look, now());
        if last_look < before {
            core.cells().iter().for_each(|cell| cell.log_mut().clock_set_back(last_look));
        }
        if retention.is_over(Instant::now()) {
            retention = Interval::new(core.options.retention_check_ms);
            core.retain(now());
        }
        if resumption.is_over(Instant::now()) {
            resumption.since = Instant::now();
            core.resume(now());
            core.relieve_full_disk(now());
        }
        core.keep_clean(now());
        core.background.retention_log.borrow_mut().write_due(Instant::now());
        start_in_groups(&core).await;
        if !core.is_stopped() {
            core.start_due_housekeeping(now());
        }
    }
}

/// Starts a crowd of due plans a few at a time, with a turn of everybody else's in between. After a
/// crash or a retention pass thousands of logs may have one, and plain files run most of it inline.
async fn start_in_groups(core: &Core) {
    for _ in 0..GROUPED_PASSES_MAX {
        let began = now();
        core.logs.borrow_mut().sort_out_quiet(began);
        let mut due_logs = core.active_cells();
        due_logs.retain(|cell| {
            let log = cell.log();
            log.next_due().is_some_and(|due| due <= began)
                && !log.is_cleaning()
                && !log.is_in_flight()
        });
        if due_logs.len() <= PLANS_AT_ONCE {
            return;
        }
        for few in due_logs.chunks(PLANS_AT_ONCE).take_while(|_| !core.is_stopped()) {
            let idle = few.iter().filter(|cell| !cell.is_removed() && !cell.log().is_cleaning());
            let plans = idle.filter_map(|cell| core.change(cell, |log| log.housekeeping(now())));
            let started = plans.map(|plan| core.submit(plan)).count();
            if 0 < started {
                core.enter_and_reap();
                yield_briefly().await;
            }
        }
    }
}

/// Logs that have one more housekeeping plan due when one is over, as after a retention pass.
#[derive(Default)]
pub struct BackgroundTasks {
    due: RefCell<VecDeque<Rc<PartitionCell>>>,
    begun: Notify,
    /// Whether there has been a retention pass.
    pub has_retained: Cell<bool>,
    /// The deletions by retention that the process's log does not have yet.
    pub(super) retention_log: RefCell<RetentionLog>,
    /// How many looks in a row have found the disk full.
    pub(super) full_looks: Cell<u32>,
    /// Whether logs are being opened: the cleaner waits, since one of them may be the filthiest.
    pub is_opening: Cell<bool>,
    /// Whether the heap belongs to another program, whose threads a trim would hold up.
    pub(crate) shares_heap: Cell<bool>,
    /// Until when retention and compaction pause.
    pub keep_all_until: Cell<Option<Timestamp>>,
    /// The space that a server holds for a full disk.
    pub reserve: OnceCell<Arc<Reserve>>,
}

impl BackgroundTasks {
    /// Whether no readable record may be removed now.
    pub fn keeps_all(&self, now: Timestamp) -> bool {
        Some(now) < self.keep_all_until.get()
    }
}

/// The task that starts the next housekeeping plan where one is over; ends with the engine. A turn
/// of everybody else's comes between a plan and the next.
pub async fn run_queued(core: Rc<Core>) {
    loop {
        core.background.begun.notified().await;
        yield_briefly().await;
        if core.is_stopped() {
            return;
        }
        core.continue_housekeeping(now());
        core.continue_cleaning(now());
    }
}

/// For a while at most: a program that embeds the engine may have a task that never rests.
pub async fn yield_briefly() {
    let _ = tokio::time::timeout(YIELD_MAX, runtime::yield_to_reactor()).await;
}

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

impl Core {
    /// One retention pass over every log; the files follow through the housekeeping lane. Producers
    /// that have been silent for long go with it.
    pub(crate) fn retain(&self, now: Timestamp) {
        self.background.has_retained.set(true);
        for cell in self.cells() {
            cell.log_mut().expire_producers(now);
            if !self.is_the_cleaners(&cell) {
                self.retain_one(&cell, now);
            }
        }
    }

    /// One log's old segments go.
    pub fn retain_one(&self, cell: &Rc<PartitionCell>, now: Timestamp) {
        let retained = self.delete_expired(cell, false, now);
        // A timestamp that could not be read has a warning of its own.
        let blocked_by = retained.blocked_by.filter(|it| it.timestamp != SegmentInfo::UNREAD);
        if let Some(future) = blocked_by.filter(|it| now.0 + SKEW_MS_MAX < it.timestamp.0) {
            self.stats.retention_blocked.add(1);
            logger::warn!(
                partition = %cell.directory.display(),
                segment = future.segment.0,
                timestamp = future.timestamp.0,
                "a record from the future keeps this segment and all later ones from expiring"
            );
        }
    }

    /// Takes a log's expired segments off it; with `keeps_readable`, only those before its start.
    pub(super) fn delete_expired(
        &self,
        cell: &Rc<PartitionCell>,
        keeps_readable: bool,
        now: Timestamp,
    ) -> Retained {
        let retained = self.change(cell, |log| {
            if keeps_readable || self.background.keeps_all(now) {
                log.retain_readable(now)
            } else {
                log.retain(now)
            }
        });
        self.note_retained(cell, retained);
        // The active segment may be what fills the disk.
        if retained.is_held_up || cell.log().has_only_deleted_records() {
            self.delete_all(cell, now);
        }
        retained
    }

    fn note_retained(&self, cell: &PartitionCell, retained: Retained) {
        self.stats.segments_deleted.add(u64_of(retained.segments));
        self.background.retention_log.borrow_mut().note(cell, retained.offsets);
        if let Some(first) = cell.log().segments().next()
            && 0 < retained.segments
        {
            self.sealed.borrow_mut().forget_before(cell.number, first.base);
        }
    }

    /// Starts every housekeeping plan that is due.
    fn start_due_housekeeping(&self, now: Timestamp) {
        let has_cache = || self.logs.borrow().cache_stats().is_some_and(|it| 0 < it.bytes.0);
        let had_cache = has_cache();
        self.in_turn(|logs| logs.tick(now, nonce()));
        if had_cache && !has_cache() && !self.background.shares_heap.get() {
            // The shard has been idle for seconds, so the memory of its requests can go too.
            crate::sys::heap::trim_heap();
        }
        self.storage.borrow_mut().unregister_dropped();
        // Slices of cleaning queue up: appends wait for one of them at most.
        for cell in self.active_cells().iter().filter(|cell| cell.log().is_cleaning()) {
            self.queue_housekeeping(cell);
        }
        // Plans that were submitted in passing leave, and those that a fault hook held go on.
        self.enter_and_reap();
    }

    /// A housekeeping plan is over, and may have sealed or replaced segments.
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
        // Readers are often right behind a roll, so files stay open and indexes in memory.
        if !completed.sealed.is_empty() {
            self.note_loaded(cell, &completed.sealed);
        }
    }

    /// Counts loaded segments of a log against the shard's limits; beyond them those that were read
    /// longest ago are forgotten.
    pub(crate) fn note_loaded(&self, cell: &PartitionCell, segments: &[Offset]) {
        segments.iter().for_each(|segment| self.note_segment(cell, *segment));
        let victims = self.sealed.borrow_mut().over_limit();
        for (number, segment) in victims {
            self.unload(number, segment);
        }
    }

    fn note_segment(&self, cell: &PartitionCell, segment: Offset) {
        if let Some(bytes) = cell.log().loaded_bytes(segment) {
            self.sealed.borrow_mut().note(cell.number, segment, bytes);
        }
    }

    /// A housekeeping plan of this log is over: the next one need not wait for the next look.
    pub(crate) fn queue_housekeeping(&self, cell: &Rc<PartitionCell>) {
        let is_due = cell.log().next_due().is_some_and(|due| due <= now());
        if is_due {
            let mut due = self.background.due.borrow_mut();
            // Once is enough: its completion asks again.
            if !due.iter().any(|it| Rc::ptr_eq(it, cell)) {
                due.push_back(cell.clone());
            }
            self.background.begun.notify_one();
        }
    }

    /// Starts the plan that has waited longest. One at a time: with plain files it is over
    /// afterwards, and everybody else has waited for it.
    fn continue_housekeeping(&self, now: Timestamp) {
        let next = self.background.due.borrow_mut().pop_front();
        if let Some(cell) = next
            && let Some(plan) = self.change(&cell, |log| log.housekeeping(now))
        {
            self.note_slice(&cell, self.logs.borrow().is_dirty());
            self.submit(plan);
            self.enter_and_reap();
        }
        if !self.background.due.borrow().is_empty() {
            self.background.begun.notify_one();
        }
    }

    /// Partitions that are read-only for want of space recover to their log end and serve again,
    /// when there is space. All of a shard's lie on one file system.
    pub(crate) fn resume(&self, now: Timestamp) {
        // The reserve comes before the producers.
        if !self.take_back_reserve() {
            return;
        }
        for cell in self.active_cells() {
            let is_early = cell.resume_not_before.get().is_some_and(|it| Instant::now() < it);
            if !is_early && self.in_turn(|logs| logs.may_resume(cell.number)) {
                match self.blocking(cell.number, |disk| cell.log_mut().check_room(disk)) {
                    Ok(()) => _ = self.resume_one(&cell, now),
                    Err(DiskError::NoSpace | DiskError::TooManyFiles(_)) => return,
                    Err(error) => {
                        let partition = cell.directory.display();
                        logger::error!(%partition, %error, "cannot resume writing");
                    }
                }
            }
        }
    }

    /// Tries to make read-only partitions writable again, however recently they were tried.
    pub fn resume_now(&self) {
        self.cells().iter().for_each(|cell| cell.resume_not_before.set(None));
        self.resume(now());
    }

    /// Returns the shortage that keeps the log read-only, if one does.
    pub(super) fn resume_one(&self, cell: &Rc<PartitionCell>, now: Timestamp) -> Option<DiskError> {
        let started = Instant::now();
        // Recovery sets the lengths of the files, which frees the blocks beyond them.
        cell.headroom.set(None);
        let resumed = self.blocking(cell.number, |disk| cell.log_mut().resume(disk, now));
        // The others of the shard wait meanwhile, and a large log takes long.
        cell.resume_not_before.set(Some(Instant::now() + RESUME_PAUSES * started.elapsed()));
        let directory = cell.directory.display();
        match resumed {
            Ok(_) => {
                self.in_turn(|logs| logs.follow_up(cell.number, now));
                // What the recovery synced may be visible now.
                let end = cell.log().cursors().high_watermark;
                cell.waiting.borrow_mut().release(end);
                cell.waiting.borrow_mut().release_stored(|| cell.log().stored_end());
                logger::warn!(partition = %directory, "there is space again: writing goes on");
            }
            Err(OpenError::Disk { error, .. })
                if error.is_shortage() && cell.log().can_sync_segments() =>
            {
                return Some(error);
            }
            Err(error) => {
                logger::error!(partition = %directory, %error, "cannot resume writing");
                self.note_unsynced(cell);
            }
        }
        None
    }

    /// Forgets a sealed segment that is over the shard's limits, unless an answer still needs it.
    fn unload(&self, number: u32, segment: Offset) {
        let cell = self.cell(number);
        let Some(cell) = cell else { return };
        if cell.pins.borrow().values().any(|pinned| pinned.segment == segment) {
            // It stays in the list, or nobody would ever close it.
            self.note_segment(&cell, segment);
            return;
        }
        if let Some(plan) = cell.log_mut().unload(segment) {
            self.submit(plan);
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
    use crate::shard::engine::{Engine, EngineOptions, PartitionSpec};
    use crate::shard::full_disk::FULL_LOOKS_MAX;
    use crate::shard::runtime::{self, RuntimeKind};
    use crate::shard::storage::EngineKind;
    use crate::units::ByteCount;

    const ENOSPC: i32 = 28;

    /// Thousands of segments may expire together; one a look would take an hour.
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
            let loaded =
                || [0, 1, 2].map(|it| partition.cell.log().loaded_bytes(Offset(it)).is_some());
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
            let engine = Engine::start(options).expect("plain files need nothing");
            let reserve = Reserve::new(directory.path(), ByteCount(0));
            engine.core.background.reserve.set(reserve.clone()).expect("it has none");
            let has_retained_after = |looks, is_full| {
                if is_full {
                    reserve.note_no_space();
                }
                assert_eq!(reserve.look(), is_full);
                (0..looks).for_each(|_| engine.core.relieve_full_disk(now()));
                engine.core.background.has_retained.get()
            };
            assert!(!has_retained_after(FULL_LOOKS_MAX - 1, true));
            assert!(!has_retained_after(FULL_LOOKS_MAX, false));
            assert!(!has_retained_after(FULL_LOOKS_MAX - 1, true));
            assert!(has_retained_after(1, true));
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
            // The first write from here on is the question; a recovery would succeed.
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
