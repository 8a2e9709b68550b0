//! Background syncs: which logs of a shard get a durable point next.
//!
//! A sync of much data costs what the kernel's own writeback would. A sync of little costs a round
//! trip to the device for next to nothing, so those are rationed, the longest waiting first.
//!
//! A busy log of the device tier is synced anyway, by its plans or to free the journal's space.
//! Its point waits for that sync: it is noted, and asks for no sync until the interval is over.
//! The point of a log with little in the journal is *deferred*: it is noted when the journal syncs
//! the log, and gets a sync of its own only after a longer interval.
//!
//! Where a load is spread over many logs, a plan has one batch, and two of its three writes would
//! be index entries. There they wait for the log's next point, and the index files may stay closed.

use std::collections::VecDeque;
use std::mem::{replace, take};

use super::entries::Timer;
use super::{Entry, Logs};
use crate::disk::writeback::WritebackPriority;
use crate::format::durable_points::Frame;
use crate::format::journal::PartitionName;
use crate::log::LogState;
use crate::log::checkpoints::CheckpointProgress;
use crate::units::{ByteCount, Offset, Timestamp};

/// Logs of a shard that are synced at a time; the journal's writes queue behind them.
const IN_FLIGHT_MAX: usize = 4;
/// From here on a sync is not rationed.
pub(super) const LARGE_BYTES: u64 = 256 << 10;
/// Indexes wait so many intervals: only a power cut takes them.
const INDEX_INTERVALS: u64 = 15;
const INDEX_SYNCS: u64 = 2;
/// A shard that nobody has appended to for an interval syncs so many times faster.
const IDLE_FACTOR: u64 = 10;
/// Syncs hurry from here on, or from three eighths of the limit: before producers are slowed.
const BACKLOG_BYTES_MAX: u64 = 384 << 20;
/// From here on `flush.messages` and `flush.ms` mean never.
const FLUSH_NEVER: u64 = (1 << 31) - 1;
const MS_PER_SECOND: u64 = 1_000;

/// How far the device may be behind a shard's logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncPolicy {
    /// A log is synced so long after it grew.
    pub interval_ms: u64,
    /// In a busy shard, a small tail that is durable in the journal is synced only after so long.
    pub journaled_interval_ms: u64,
    /// A log is synced earlier when all together have grown by this much.
    pub bytes: ByteCount,
    /// Producers of the page-cache tier wait while so much of large tails is not synced.
    pub unsynced_max: Option<ByteCount>,
    /// The ration of small syncs.
    pub syncs_per_second: u64,
    /// In a shard with so many logs, index entries are written with the points only.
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
    /// With fewer logs the files show every entry at once, as Kafka's do, and it costs little.
    pub const CROWDED_FROM: usize = 512;
    /// This is shorter than the time for which a server leaves bytes unwritten, so that one chain
    /// both writes and syncs them.
    pub const JOURNALED_INTERVAL_MS: u64 = 8_000;
}

/// Times are the caller's uptime: the wall clock may be set back.
#[derive(Debug, Default)]
pub(super) struct SyncScheduler {
    /// Logs that are due, and whether with their indexes.
    queue: VecDeque<(u32, bool)>,
    in_flight: Vec<u32>,
    reached: Vec<Frame>,
    looked_ms: u64,
    /// Thousandths of syncs that were taken in advance.
    debt: u64,
    /// When a log was last seen to have grown.
    appended_ms: u64,
    /// The sum of all [`Since::tail`].
    tails: u64,
}

/// Since when a log waits for a point, and for one with indexes.
#[derive(Debug, Default)]
pub(super) struct Since {
    point: Option<u64>,
    indexes: Option<u64>,
    /// No acknowledged record that the device lacks is older, but for one look.
    unsynced: Option<u64>,
    /// When the point in flight was noted.
    noted: u64,
    /// Whether that point waits for a sync that comes anyway.
    is_riding: bool,
    /// Whether a point is to be noted when the journal syncs the log.
    is_deferred: bool,
    /// The log's next offset, and its bytes after the newest point, at the last look.
    next: Offset,
    tail: u64,
}

/// In the order of urgency.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    is_for_indexes_only: bool,
    since_ms: u64,
    number: u32,
    /// Whether it is due without its indexes, too.
    is_due: bool,
    wants_indexes: bool,
    /// The number of rationed syncs that its `.log` needs: none if that file is synced already, or
    /// has much to sync.
    rationed_syncs: u64,
    /// Whether its point is only to be noted for now.
    may_ride: bool,
}

impl Logs {
    /// Begins the syncs that are due; to be called a few times a second.
    pub fn schedule_syncs(&mut self, policy: SyncPolicy, uptime_ms: u64, now: Timestamp) {
        self.look_at_active(policy, uptime_ms);
        let is_idle = policy.interval_ms <= uptime_ms - self.scheduler.appended_ms;
        let rate = policy.syncs_per_second * if is_idle { IDLE_FACTOR } else { 1 };
        let passed_ms = uptime_ms - replace(&mut self.scheduler.looked_ms, uptime_ms);
        let is_over_limit =
            self.grant(policy.unsynced_max) || policy.bytes.0 <= self.scheduler.tails;
        let due = self.due(policy, uptime_ms, is_idle, is_over_limit);
        let (riders, due) = due.into_iter().partition::<Vec<_>, _>(|it| it.may_ride);
        riders.iter().for_each(|it| self.note_rider(it.number));
        self.scheduler.enqueue(due, rate * passed_ms.min(MS_PER_SECOND));
        self.advance_checkpoints(now);
        if is_idle && self.scheduler.in_flight.is_empty() {
            self.release_journal();
        }
    }

    /// Begins no further sync, and holds no plan back, until the next [`Logs::schedule_syncs`].
    pub fn stop_scheduling_syncs(&mut self) {
        self.scheduler.queue.clear();
        self.grant(None);
    }

    /// The points that were reached since the last call.
    pub fn take_checkpoints(&mut self) -> Vec<Frame> {
        take(&mut self.scheduler.reached)
    }

    /// Bytes behind the newest points.
    pub fn tail_bytes(&self) -> ByteCount {
        let anew = |sum, it: &Entry| sum - it.since.tail + it.log.tail_bytes().0;
        ByteCount(self.entries.active(Timer::Syncs).fold(self.scheduler.tails, anew))
    }

    /// For how long the oldest acknowledged record has been waiting for its sync; to be asked after
    /// each [`Logs::schedule_syncs`].
    pub fn unsynced_ms(&mut self, uptime_ms: u64) -> u64 {
        let mut oldest = uptime_ms;
        self.entries.visit(Timer::Syncs, |entry| {
            let is_behind = entry.log.cursors().durable_end < entry.log.stored_end();
            let since = &mut entry.since.unsynced;
            *since = is_behind.then(|| since.unwrap_or(uptime_ms));
            oldest = oldest.min(since.unwrap_or(uptime_ms));
            true
        });
        uptime_ms - oldest
    }

    /// How soon the syncs of large tails are needed; to be asked after [`Logs::unsynced_ms`].
    pub fn writeback_priority(&self, policy: SyncPolicy, uptime_ms: u64) -> WritebackPriority {
        let late_ms = policy.interval_ms + policy.interval_ms / 2;
        let (mut backlog, mut is_awaited, mut is_late) = (0, false, false);
        for Entry { log, since, .. } in self.entries.active(Timer::Syncs) {
            let bytes = log.unsynced_bytes().0;
            if LARGE_BYTES <= bytes && log.state() == LogState::Serving {
                backlog += bytes;
                is_awaited |= log.config.flush_messages.min(log.config.flush_ms) < FLUSH_NEVER;
                is_late |= since.unsynced.is_some_and(|it| late_ms <= uptime_ms - it);
            }
        }
        let limit = policy.unsynced_max.map_or(u64::MAX, |it| it.0 / 8 * 3);
        if is_late {
            WritebackPriority::Full
        } else if is_awaited || backlog == 0 {
            WritebackPriority::Awaited
        } else if limit.min(BACKLOG_BYTES_MAX) <= backlog {
            WritebackPriority::Behind
        } else {
            WritebackPriority::None
        }
    }

    /// A plan of this log is over.
    pub(super) fn continue_scheduled_sync(&mut self, number: u32, now: Timestamp) {
        if self.scheduler.in_flight.contains(&number) {
            self.advance_checkpoints(now);
        }
    }

    /// The journal is about to sync the log, which a deferred point has waited for.
    pub(super) fn note_deferred_checkpoint(&mut self, number: u32) {
        if self.entries.known(number).since.is_deferred {
            self.note_rider(number);
        }
    }

    /// Notes a point that waits for a sync which comes anyway.
    fn note_rider(&mut self, number: u32) {
        let Entry { log, since, .. } = self.entries.known(number);
        log.note_checkpoint(false);
        (since.noted, since.is_riding, since.is_deferred) = (self.scheduler.looked_ms, true, false);
    }

    /// Brings the sums up to date, and drops the logs that have all their points.
    fn look_at_active(&mut self, policy: SyncPolicy, uptime_ms: u64) {
        let (is_crowded, scheduler) =
            (policy.crowded_from <= self.entries.len(), &mut self.scheduler);
        self.entries.visit(Timer::Syncs, |Entry { log, since, .. }| {
            if is_crowded {
                log.hold_entries();
            }
            let (cursors, tail) = (log.cursors(), log.tail_bytes().0);
            if replace(&mut since.next, cursors.next) != cursors.next {
                scheduler.appended_ms = uptime_ms;
            }
            scheduler.tails = scheduler.tails - replace(&mut since.tail, tail) + tail;
            let is_unsynced = cursors.durable_end < cursors.log_end;
            since.unsynced.take_if(|_| !is_unsynced);
            is_unsynced || since.is_riding || log.lag().is_some()
        });
    }

    fn due(
        &mut self,
        policy: SyncPolicy,
        uptime_ms: u64,
        is_idle: bool,
        is_over_limit: bool,
    ) -> Vec<Due> {
        let mut due = Vec::new();
        self.entries.visit(Timer::Syncs, |entry| {
            due.extend(entry.due(policy, uptime_ms, is_idle, is_over_limit));
            true
        });
        due
    }

    fn advance_checkpoints(&mut self, now: Timestamp) {
        let mut in_flight = take(&mut self.scheduler.in_flight);
        in_flight.retain(|number| self.pursue(*number, now));
        while in_flight.len() < IN_FLIGHT_MAX
            && let Some((number, wants_indexes)) = self.scheduler.queue.pop_front()
        {
            let Some(entry) = self.entries.get_mut(number) else { continue };
            entry.log.note_checkpoint(wants_indexes);
            let indexes = entry.since.indexes.filter(|_| !wants_indexes || entry.since.is_riding);
            let Since { noted, is_riding, .. } = entry.since;
            // What came during that wait has been waiting since.
            let point = is_riding.then_some(noted);
            let noted = point.unwrap_or(self.scheduler.looked_ms);
            entry.since = Since {
                point,
                indexes,
                noted,
                is_riding: false,
                is_deferred: false,
                ..entry.since
            };
            if self.pursue(number, now) {
                in_flight.push(number);
            }
        }
        self.scheduler.in_flight = in_flight;
    }

    /// Whether the log's point is still in flight.
    fn pursue(&mut self, number: u32, now: Timestamp) -> bool {
        let Some(entry) = self.entries.get_mut(number) else { return false };
        match entry.log.advance_checkpoint() {
            CheckpointProgress::Writing => {
                if entry.log.active.are_entries_due() {
                    self.list(number);
                }
                self.let_through(number);
            }
            CheckpointProgress::Syncing => drop(self.start_housekeeping(number, now)),
            CheckpointProgress::Over(reached) => {
                let since = &mut entry.since;
                if entry.log.state() == LogState::Serving {
                    since.unsynced = since.unsynced.map(|it| it.max(since.noted));
                }
                self.scheduler.reached.extend(reached);
                return false;
            }
        }
        true
    }

    /// Only a record says that those before it need no replay, and an idle shard writes none.
    fn release_journal(&mut self) {
        if let Some(journal) = &mut self.journal {
            journal.pass_all();
            self.is_begun |= journal.wants_seal();
        }
    }
}

impl Entry {
    fn due(
        &mut self,
        policy: SyncPolicy,
        uptime_ms: u64,
        is_idle: bool,
        is_over_limit: bool,
    ) -> Option<Due> {
        let number = self.log.number();
        let may_defer = !is_idle && self.log.is_device_tier() && self.since.tail < LARGE_BYTES;
        let wait_ms = if may_defer { policy.journaled_interval_ms } else { policy.interval_ms };
        if self.since.is_riding {
            return self.ride_over(number, uptime_ms.checked_sub(wait_ms));
        }
        let (lag, Since { point, indexes, is_deferred, .. }) = (self.log.lag()?, &mut self.since);
        let index_wait_ms = if is_idle { 0 } else { policy.interval_ms * INDEX_INTERVALS };
        let is_late = index_wait_ms <= uptime_ms - *indexes.get_or_insert(uptime_ms);
        // With time to spare all records come before any index.
        let wants_indexes = is_late && !(is_idle && lag.has_changed);
        let since_ms = *if lag.has_changed { point } else { indexes }.get_or_insert(uptime_ms);
        let is_cheap = !lag.needs_sync || LARGE_BYTES <= lag.bytes.0;
        let is_old = policy.interval_ms <= uptime_ms - since_ms;
        *is_deferred = lag.has_changed && is_old && !is_cheap && uptime_ms - since_ms < wait_ms;
        let is_due = lag.has_changed && !*is_deferred && (is_old || (is_over_limit && is_cheap));
        let is_early = is_over_limit && lag.has_changed && !is_old && !wants_indexes;
        let is_busy = lag.needs_sync && LARGE_BYTES.min(policy.bytes.0) <= lag.bytes.0;
        let may_ride = is_early && is_busy && self.log.is_device_tier();
        (is_due || wants_indexes || may_ride).then_some(Due {
            is_for_indexes_only: is_idle && !lag.has_changed,
            since_ms,
            number,
            is_due,
            wants_indexes,
            rationed_syncs: u64::from(!is_cheap),
            may_ride,
        })
    }

    /// A point that waits for another sync is due once its records are synced, if they came by
    /// `old_ms`, or if the log has left the device tier.
    fn ride_over(&self, number: u32, old_ms: Option<u64>) -> Option<Due> {
        let since_ms = self.since.point.expect("it was due");
        let needs_sync = self.log.has_unsynced_checkpoint();
        let is_over = !needs_sync || Some(since_ms) <= old_ms || !self.log.is_device_tier();
        is_over.then(|| Due {
            is_for_indexes_only: false,
            since_ms,
            number,
            is_due: true,
            wants_indexes: false,
            rationed_syncs: u64::from(needs_sync && self.log.tail_bytes().0 < LARGE_BYTES),
            may_ride: false,
        })
    }
}

impl SyncScheduler {
    /// A log was removed.
    pub(super) fn forget(&mut self, since: &Since) {
        self.tails -= since.tail;
    }

    /// Forgets the points of a log that nobody has taken yet.
    pub(super) fn drop_reached(&mut self, name: Option<PartitionName>) {
        self.reached.retain(|(other, _)| Some(*other) != name);
    }

    /// `ration` is in thousandths of syncs.
    fn enqueue(&mut self, mut due: Vec<Due>, ration: u64) {
        due.sort_unstable();
        self.queue.clear();
        for Due { number, is_due, wants_indexes, rationed_syncs, .. } in due {
            if self.debt < ration {
                let syncs = rationed_syncs + if wants_indexes { INDEX_SYNCS } else { 0 };
                self.debt += syncs * MS_PER_SECOND;
                self.queue.push_back((number, wants_indexes));
            } else if rationed_syncs == 0 && is_due {
                self.queue.push_back((number, false));
            }
        }
        self.debt = self.debt.saturating_sub(ration);
    }
}
