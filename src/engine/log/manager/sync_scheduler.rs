//! Background syncs: decides which logs of a shard get a durable point next.
//!
//! A [durable point](crate::log::plans::durable_points) is a place where recovery may begin. It is
//! *noted* at the end of a log, and *reached* when everything before it is synced. The *tail* of a
//! log is what follows its newest point.
//!
//! The scheduler runs a *pass* a few times a second. A pass visits the logs that were changed since
//! the last one, and puts each into one of the [queues](super::sync_queues). A log is not visited
//! again until it changes or is due.
//!
//! A large sync costs what the kernel's own writeback would. A small sync costs a round trip to the
//! device and makes few bytes durable, so small syncs have a rate limit, and the log that has
//! waited longest goes first.
//!
//! A busy log of the device mode is synced anyway, by its own plans or to free the journal's space.
//! Its point *piggybacks* on that sync: the point is noted, and asks for no sync until the interval
//! is over. The point of a log with little in the journal is *deferred*: it is noted when the
//! journal syncs the log, and gets a sync of its own only after a longer interval. Under a light
//! load it is [postponed](super::postponement) for minutes.
//!
//! When the load is spread over many logs, each append plan has a single batch, and two of its
//! three writes would go to the index files. In such a *crowded* shard the index entries are
//! deferred until the log's next point, and the index files may stay closed.

use std::mem::{replace, take};

use super::postponement::Postponement;
use super::sync_queues::{Pass, Queue, QueuePlace, SyncQueues};
use super::table::{Activity, Scope, Timer};
use super::{Entry, Logs};
use crate::format::durable_points::Frame;
use crate::format::journal::PartitionName;
use crate::log::plans::durable_points::{PointProgress, SyncScope};
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Timestamp};

/// The most logs of a shard that are synced at a time. The journal's writes queue behind them.
const IN_FLIGHT_MAX: usize = 4;
/// A sync of at least this many bytes is *large*, and the rate limit does not apply to it.
pub(super) const LARGE_BYTES: u64 = 256 << 10;
/// Indexes wait this many intervals for their sync, because only a power cut can lose them.
const INDEX_INTERVALS: u64 = 15;
/// A postponed point waits up to this many times [`SyncPolicy::journaled_interval_ms`].
const POSTPONED_INTERVALS: u64 = 32;
/// A log's indexes take one sync for `.index` and one for `.timeindex`.
const INDEX_SYNCS: u64 = 2;
/// The rate limit is this many times higher while nobody has appended for an interval.
const IDLE_FACTOR: u64 = 10;
const MS_PER_SECOND: u64 = 1_000;
/// The cost of one small sync. The budget is syncs per second times milliseconds, so its unit is a
/// thousandth of a sync.
const SYNC_COST: u64 = MS_PER_SECOND;

/// Limits on how far the device may lag behind a shard's logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncPolicy {
    /// A log is synced this long after it grew.
    pub interval_ms: u64,
    /// Replaces `interval_ms` in a busy shard, for a small tail that is durable in the journal.
    /// If it is longer than `interval_ms`, a light load lengthens it further.
    pub journaled_interval_ms: u64,
    /// Logs are synced earlier when all of them together have grown by this much.
    pub bytes: ByteCount,
    /// Producers of the page-cache mode wait while large tails have this many unsynced bytes.
    pub unsynced_max: Option<ByteCount>,
    /// The rate limit on small syncs.
    pub syncs_per_second: u64,
    /// In a shard with at least this many logs, index entries are written only with durable points.
    pub crowded_from: usize,
}

impl SyncPolicy {
    /// The policy of a server with default settings, and of a store.
    pub const DEFAULT: SyncPolicy = SyncPolicy {
        interval_ms: 2_000,
        journaled_interval_ms: SyncPolicy::JOURNALED_INTERVAL_MS,
        bytes: ByteCount(64 << 20),
        unsynced_max: Some(ByteCount(1 << 30)),
        syncs_per_second: 200,
        crowded_from: SyncPolicy::CROWDED_FROM,
    };
    /// The default of [`SyncPolicy::crowded_from`]. With fewer logs it costs little to write every
    /// index entry at once, as Kafka does.
    pub const CROWDED_FROM: usize = 512;
    /// The default of [`SyncPolicy::journaled_interval_ms`]. It is shorter than the time for which
    /// a server leaves bytes unwritten in its cache, so that one plan both writes and syncs them.
    pub const JOURNALED_INTERVAL_MS: u64 = 8_000;

    /// The time for which indexes wait for their sync in a busy shard.
    pub(super) fn index_interval_ms(&self) -> u64 {
        self.interval_ms * INDEX_INTERVALS
    }

    /// The longest time for which a point is postponed.
    pub(super) fn postponed_interval_ms(&self) -> u64 {
        self.journaled_interval_ms.saturating_mul(POSTPONED_INTERVALS)
    }
}

/// The scheduler of one shard. Its times are the caller's uptime, because the wall clock may be
/// set back.
#[derive(Debug, Default)]
pub(super) struct SyncScheduler {
    queues: SyncQueues,
    /// The latest pass. It is `None` while no sync may begin.
    pass: Option<Pass>,
    last_pass_ms: u64,
    /// The logs whose points have left the queues and are not reached yet.
    in_flight: Vec<u32>,
    /// The points that wait for [`Logs::take_checkpoints`].
    reached_points: Vec<Frame>,
    /// The budget for small syncs until the next pass. See [`SYNC_COST`] for its unit.
    budget: u64,
    /// The cost of the small syncs that have begun. The last of them may exceed the budget, and
    /// the excess is then charged to the next pass.
    spent: u64,
    /// The last time that a pass found that a log had grown.
    last_append_ms: u64,
    postponement: Postponement,
}

/// The scheduler's state for one log.
#[derive(Debug, Default)]
pub(super) struct SyncState {
    /// The time since which the log has been waiting for a point.
    point_since_ms: Option<u64>,
    /// The time since which the log has been waiting for a point that syncs its indexes.
    indexes_since_ms: Option<u64>,
    /// The time at which the latest point was noted.
    noted_ms: u64,
    /// Whether the noted point waits for a sync that comes anyway.
    is_piggybacking: bool,
    place: Option<QueuePlace>,
    /// The log's next offset at the last visit.
    next_offset: Offset,
}

impl Logs {
    /// Runs a pass, which begins the syncs that are due. Call this a few times a second.
    pub fn schedule_syncs(&mut self, policy: SyncPolicy, uptime_ms: u64, now: Timestamp) {
        self.requeue_changed_logs(Scope::All, policy, uptime_ms);

        let pause_ms = uptime_ms - self.scheduler.last_append_ms;
        let is_idle = pause_ms >= policy.interval_ms;
        let postponement = &self.scheduler.postponement;
        let postpones =
            self.journal().is_some_and(|journal| postponement.applies(journal, pause_ms, policy));
        let is_throttled = self.renew_throttle(policy.unsynced_max);
        let is_over_limit = is_throttled || self.backlog.tail_bytes >= policy.bytes.0;
        self.scheduler.begin_pass(Pass { policy, uptime_ms, is_idle, postpones, is_over_limit });
        self.advance_durable_points(now);

        if is_idle && !postpones && self.scheduler.in_flight.is_empty() {
            self.release_journal();
        }
    }

    /// Does a part of the next pass's work, on the assumption that the shard's state is unchanged.
    pub(super) fn run_partial_pass(&mut self, uptime_ms: u64, now: Timestamp) {
        let Some(pass) = self.scheduler.pass else { return };
        // The work is spread only so that appends do not wait for a whole pass. An idle shard has
        // no appends: its turns come from its syncs.
        if pass.is_idle {
            return;
        }

        self.requeue_changed_logs(Scope::Surplus, pass.policy, uptime_ms);
        if pass.uptime_ms < uptime_ms {
            self.scheduler.begin_pass(Pass { uptime_ms, ..pass });
            self.advance_durable_points(now);
        }
    }

    /// Begins no further sync, and throttles no plan, until the next [`Logs::schedule_syncs`].
    pub fn stop_scheduling_syncs(&mut self) {
        self.scheduler.pass = None;
        self.renew_throttle(None);
    }

    /// Returns the points that were reached since the last call.
    pub fn take_checkpoints(&mut self) -> Vec<Frame> {
        take(&mut self.scheduler.reached_points)
    }

    /// Runs when a plan of this log has completed, which its point may have been waiting for.
    pub(super) fn continue_scheduled_sync(&mut self, number: u32, now: Timestamp) {
        if self.scheduler.in_flight.contains(&number) {
            self.advance_durable_points(now);
        }
    }

    /// Runs when the journal is about to sync the log. A deferred point piggybacks on that sync.
    pub(super) fn note_deferred_durable_point(&mut self, number: u32) {
        let Some(pass) = self.scheduler.pass else { return };
        let sync = &self.entries.expect_mut(number).sync;
        let Some(place) = sync.place else { return };

        let is_deferred = place.queue.needs_small_sync() && !sync.is_piggybacking;
        if is_deferred && pass.is_interval_over(place.since_ms) {
            self.note_piggybacking_durable_point(number);
        }
    }

    /// Notes a point that waits for a sync which comes anyway. The next pass queues the log again.
    fn note_piggybacking_durable_point(&mut self, number: u32) {
        let Entry { log, sync, .. } = self.entries.expect_mut(number);
        let old_place = sync.place.take();
        self.scheduler.queues.relocate(number, old_place, None);

        log.note_durable_point(SyncScope::Records);
        sync.noted_ms = self.scheduler.last_pass_ms;
        sync.is_piggybacking = true;
    }

    /// Brings the backlog and the queues up to date with the logs that were changed.
    fn requeue_changed_logs(&mut self, scope: Scope, policy: SyncPolicy, uptime_ms: u64) {
        let scheduler = &mut self.scheduler;
        let is_crowded = self.entries.len() >= policy.crowded_from;
        self.entries.visit(Timer::Syncs, scope, |entry| {
            if is_crowded {
                entry.log.defer_entries();
            }
            self.backlog.recount(entry, uptime_ms);

            let next_offset = entry.log.cursors().next;
            if entry.sync.next_offset != next_offset {
                entry.sync.next_offset = next_offset;
                scheduler.postponement.note_pause(uptime_ms - scheduler.last_append_ms, policy);
                scheduler.last_append_ms = uptime_ms;
            }

            let new_place = entry.choose_place(policy, uptime_ms);
            let old_place = replace(&mut entry.sync.place, new_place);
            scheduler.queues.relocate(entry.log.number(), old_place, new_place);
            Activity::Quiet
        });
    }

    /// Advances the points in flight, and begins due ones as far as [`IN_FLIGHT_MAX`] allows.
    fn advance_durable_points(&mut self, now: Timestamp) {
        let mut in_flight = take(&mut self.scheduler.in_flight);
        in_flight.retain(|&number| self.advance_durable_point_of(number, now));

        while in_flight.len() < IN_FLIGHT_MAX {
            let Some(pass) = self.scheduler.pass else { break };
            let Some(number) = self.scheduler.first_due(&pass) else { break };
            self.entries.visits += 1;
            if self.entries.expect_mut(number).may_piggyback(&pass) {
                self.note_piggybacking_durable_point(number);
                continue;
            }

            self.begin_durable_point(number, &pass);
            let is_in_flight = self.advance_durable_point_of(number, now);
            if is_in_flight {
                in_flight.push(number);
            }
        }
        self.scheduler.in_flight = in_flight;
    }

    /// Takes a due log out of its queue, charges its syncs to the budget, and notes its point.
    fn begin_durable_point(&mut self, number: u32, pass: &Pass) {
        let scheduler = &mut self.scheduler;
        let entry = self.entries.expect_mut(number);
        let place = entry.sync.place.take().expect("the log stood in a queue");
        scheduler.queues.relocate(number, Some(place), None);

        let wants_indexes = match place.queue {
            Queue::Indexes => true,
            _ => scheduler.has_budget() && entry.are_indexes_due(pass),
        };
        let sync = &mut entry.sync;
        if place.queue.needs_small_sync() {
            scheduler.spent += SYNC_COST;
        }
        if wants_indexes {
            scheduler.spent += INDEX_SYNCS * SYNC_COST;
            sync.indexes_since_ms = None;
        }

        if sync.is_piggybacking {
            sync.is_piggybacking = false;
            // This point is noted already. The records that came after it have been waiting for
            // the next point since then.
            sync.point_since_ms = Some(sync.noted_ms);
        } else {
            sync.point_since_ms = None;
            sync.noted_ms = pass.uptime_ms;
        }
        let scope = if wants_indexes { SyncScope::RecordsAndIndexes } else { SyncScope::Records };
        entry.log.note_durable_point(scope);
    }

    /// Starts the write or sync that the log's noted point needs next. Returns whether the point
    /// is still in flight.
    fn advance_durable_point_of(&mut self, number: u32, now: Timestamp) -> bool {
        let Some(entry) = self.entries.get_mut(number) else { return false };
        match entry.log.advance_durable_point() {
            PointProgress::Writing => {
                if entry.log.active.are_entries_due() {
                    self.list_for_planning(number);
                }
                self.release_from_throttle(number);
                true
            }
            PointProgress::Syncing => {
                self.start_housekeeping(number, now);
                true
            }
            PointProgress::Over(reached_point) => {
                if entry.log.state() == LogState::Serving {
                    let noted_ms = entry.sync.noted_ms;
                    self.backlog.synced_until(entry, noted_ms);
                }
                self.scheduler.reached_points.extend(reached_point);
                false
            }
        }
    }

    /// Asks the journal for an empty record. Only a new record can state that the earlier ones
    /// need no replay, and an idle shard would write none.
    fn release_journal(&mut self) {
        if let Some(journal) = &mut self.journal {
            journal.pass_all();
            self.is_end_due |= journal.wants_seal();
        }
    }
}

impl Entry {
    /// Chooses the place where the log waits for its next point, and records the time if the wait
    /// begins now. Returns `None` if the log needs no point, or has one in flight.
    fn choose_place(&mut self, policy: SyncPolicy, uptime_ms: u64) -> Option<QueuePlace> {
        if self.sync.is_piggybacking {
            let since_ms = self.sync.point_since_ms.expect("it was due");
            return Some(QueuePlace { queue: self.queue_while_piggybacking(), since_ms });
        }

        let lag = self.log.lag()?;
        let indexes_since_ms = *self.sync.indexes_since_ms.get_or_insert(uptime_ms);
        if !lag.has_changed {
            return Some(QueuePlace { queue: Queue::Indexes, since_ms: indexes_since_ms });
        }

        // A deferred point does not sync the indexes, so a log with late indexes is not deferred.
        let are_indexes_late = uptime_ms - indexes_since_ms >= policy.index_interval_ms();
        let has_small_tail = self.contribution.tail_bytes < LARGE_BYTES;
        let queue = if !lag.needs_sync || lag.bytes.0 >= LARGE_BYTES {
            Queue::Unlimited
        } else if lag.is_all_journaled {
            Queue::OnlyJournaled
        } else if self.log.is_device_mode() && has_small_tail && !are_indexes_late {
            Queue::Journaled
        } else {
            Queue::Small
        };
        let since_ms = *self.sync.point_since_ms.get_or_insert(uptime_ms);
        Some(QueuePlace { queue, since_ms })
    }

    /// Chooses the queue of a log whose point is noted and waits for another sync.
    fn queue_while_piggybacking(&self) -> Queue {
        if !self.log.has_unsynced_durable_point() {
            return Queue::Ready;
        }

        let has_large_tail = self.contribution.tail_bytes >= LARGE_BYTES;
        if self.log.is_device_mode() {
            if has_large_tail { Queue::Piggybacking } else { Queue::Journaled }
        } else {
            // Outside the device mode no other sync comes, so the point needs its own.
            if has_large_tail { Queue::Ready } else { Queue::Small }
        }
    }

    /// Whether the log's point can wait for a sync that comes anyway. That is so if a log of the
    /// device mode is due early, and is busy enough to be synced before its interval is over.
    fn may_piggyback(&self, pass: &Pass) -> bool {
        let Some(QueuePlace { queue: Queue::Unlimited, since_ms }) = self.sync.place else {
            return false;
        };
        let is_busy = self.log.lag().is_some_and(|lag| lag.needs_sync);
        let is_early = !pass.is_interval_over(since_ms) && !self.are_indexes_due(pass);
        is_busy && is_early && self.log.is_device_mode()
    }

    /// Whether the log's next point should sync the indexes too. A point that is noted already
    /// cannot be changed to do so, and an idle shard syncs all records first.
    fn are_indexes_due(&self, pass: &Pass) -> bool {
        let Some(since_ms) = self.sync.indexes_since_ms else { return false };
        pass.are_indexes_late(since_ms) && !self.sync.is_piggybacking && !pass.is_idle
    }
}

impl SyncScheduler {
    /// Takes a removed log out of its queue.
    pub(super) fn forget(&mut self, entry: &Entry) {
        self.queues.relocate(entry.log.number(), entry.sync.place, None);
    }

    /// Drops the points of a partition that [`Logs::take_checkpoints`] has not returned yet.
    pub(super) fn drop_reached_points(&mut self, name: Option<PartitionName>) {
        let Some(name) = name else { return };
        self.reached_points.retain(|(partition, _)| *partition != name);
    }

    /// Records the state of the shard, and grants the budget for the time since the last pass.
    fn begin_pass(&mut self, pass: Pass) {
        let elapsed_ms = pass.uptime_ms - self.last_pass_ms;
        self.last_pass_ms = pass.uptime_ms;

        let factor = if pass.is_idle { IDLE_FACTOR } else { 1 };
        self.spent = self.spent.saturating_sub(self.budget);
        self.budget = pass.policy.syncs_per_second * factor * elapsed_ms.min(MS_PER_SECOND);
        self.pass = Some(pass);
    }

    fn has_budget(&self) -> bool {
        self.spent < self.budget
    }

    fn first_due(&self, pass: &Pass) -> Option<u32> {
        self.queues.first_due(pass, self.has_budget())
    }
}
