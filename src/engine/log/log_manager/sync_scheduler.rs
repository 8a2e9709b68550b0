//! Background syncs: which logs of a shard get a durable point next.
//!
//! A *look* visits the logs that were changed since the last one, and puts each into one of the
//! [queues](super::sync_queues). A log is not visited again until it changes or is due.
//!
//! A sync of much data costs what the kernel's own writeback would. A sync of little costs a round
//! trip to the device for next to nothing, so those are rationed, the longest waiting first.
//!
//! A busy log of the device mode is synced anyway, by its plans or to free the journal's space.
//! Its point waits for that sync: it is noted, and asks for no sync until the interval is over.
//! The point of a log with little in the journal is *deferred*: it is noted when the journal syncs
//! the log, and gets a sync of its own only after a longer interval.
//!
//! Where a load is spread over many logs, a plan has one batch, and two of its three writes would
//! be index entries. There they wait for the log's next point, and the index files may stay closed.

use std::mem::{replace, take};

use super::entries::{Scope, Timer};
use super::sync_queues::{Look, Queue, QueuePlace, SyncQueues};
use super::{Entry, Logs};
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
    /// Producers of the page-cache mode wait while so much of large tails is not synced.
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

    /// How long indexes wait for their sync in a busy shard.
    pub(super) fn index_interval_ms(&self) -> u64 {
        self.interval_ms * INDEX_INTERVALS
    }
}

/// Times are the caller's uptime: the wall clock may be set back.
#[derive(Debug, Default)]
pub(super) struct SyncScheduler {
    queues: SyncQueues,
    /// `None` while no sync may begin.
    look: Option<Look>,
    looked_ms: u64,
    in_flight: Vec<u32>,
    reached: Vec<Frame>,
    /// The small syncs that may begin before the next look, in thousandths.
    ration: u64,
    /// Those that have begun. The last may exceed the ration, and the next look carries that over.
    spent: u64,
    /// When a log was last seen to have grown.
    appended_ms: u64,
}

/// Since when a log waits for a point, and for one with indexes.
#[derive(Debug, Default)]
pub(super) struct Since {
    point: Option<u64>,
    indexes: Option<u64>,
    /// When the point in flight was noted.
    noted: u64,
    /// Whether that point waits for a sync that comes anyway.
    is_riding: bool,
    place: Option<QueuePlace>,
    /// The log's next offset at its last visit.
    next: Offset,
}

impl Logs {
    /// Begins the syncs that are due; to be called a few times a second.
    pub fn schedule_syncs(&mut self, policy: SyncPolicy, uptime_ms: u64, now: Timestamp) {
        self.look_at_changed(Scope::All, policy, uptime_ms);
        let is_idle = policy.interval_ms <= uptime_ms - self.scheduler.appended_ms;
        let is_throttled = self.grant(policy.unsynced_max);
        let is_over_limit = is_throttled || policy.bytes.0 <= self.backlog.tail_bytes;
        self.scheduler.begin(Look { policy, uptime_ms, is_idle, is_over_limit });
        self.advance_checkpoints(now);
        if is_idle && self.scheduler.in_flight.is_empty() {
            self.release_journal();
        }
    }

    /// Does a part of the next look's work, on the assumption that the shard's state is the same.
    pub(super) fn continue_look(&mut self, uptime_ms: u64, now: Timestamp) {
        let Some(look) = self.scheduler.look else { return };
        // An idle shard's turns are those of its syncs, which have no appends to make way for.
        if look.is_idle {
            return;
        }
        self.look_at_changed(Scope::Surplus, look.policy, uptime_ms);
        if look.uptime_ms < uptime_ms {
            self.scheduler.begin(Look { uptime_ms, ..look });
            self.advance_checkpoints(now);
        }
    }

    /// Begins no further sync, and holds no plan back, until the next [`Logs::schedule_syncs`].
    pub fn stop_scheduling_syncs(&mut self) {
        self.scheduler.look = None;
        self.grant(None);
    }

    /// The points that were reached since the last call.
    pub fn take_checkpoints(&mut self) -> Vec<Frame> {
        take(&mut self.scheduler.reached)
    }

    /// A plan of this log is over.
    pub(super) fn continue_scheduled_sync(&mut self, number: u32, now: Timestamp) {
        if self.scheduler.in_flight.contains(&number) {
            self.advance_checkpoints(now);
        }
    }

    /// The journal is about to sync the log, which a deferred point has waited for.
    pub(super) fn note_deferred_checkpoint(&mut self, number: u32) {
        let Some(look) = self.scheduler.look else { return };
        let since = &self.entries.known(number).since;
        let Some(place) = since.place else { return };
        let needs_small_sync = matches!(place.queue, Queue::Small | Queue::Journaled);
        if needs_small_sync && !since.is_riding && look.is_old(place.since_ms) {
            self.note_rider(number);
        }
    }

    /// Notes a point that waits for a sync which comes anyway. The next look queues the log again.
    fn note_rider(&mut self, number: u32) {
        let Entry { log, since, .. } = self.entries.known(number);
        self.scheduler.queues.relocate(number, since.place.take(), None);
        log.note_checkpoint(false);
        since.noted = self.scheduler.looked_ms;
        since.is_riding = true;
    }

    /// Brings the sums and the queues up to date with the logs that were changed.
    fn look_at_changed(&mut self, scope: Scope, policy: SyncPolicy, uptime_ms: u64) {
        let scheduler = &mut self.scheduler;
        let is_crowded = policy.crowded_from <= self.entries.len();
        self.entries.visit(Timer::Syncs, scope, |entry| {
            if is_crowded {
                entry.log.hold_entries();
            }
            self.backlog.recount(entry, uptime_ms);
            let next = entry.log.cursors().next;
            if replace(&mut entry.since.next, next) != next {
                scheduler.appended_ms = uptime_ms;
            }
            let place = entry.queue_place(policy, uptime_ms);
            let former = replace(&mut entry.since.place, place);
            scheduler.queues.relocate(entry.log.number(), former, place);
            false
        });
    }

    fn advance_checkpoints(&mut self, now: Timestamp) {
        let mut in_flight = take(&mut self.scheduler.in_flight);
        in_flight.retain(|number| self.pursue(*number, now));
        while in_flight.len() < IN_FLIGHT_MAX
            && let Some(look) = self.scheduler.look
            && let Some(number) = self.scheduler.first_due(&look)
        {
            self.entries.visits += 1;
            if self.entries.known(number).may_ride(&look) {
                self.note_rider(number);
                continue;
            }
            self.begin_checkpoint(number, &look);
            if self.pursue(number, now) {
                in_flight.push(number);
            }
        }
        self.scheduler.in_flight = in_flight;
    }

    /// Takes a due log out of its queue, notes its point, and charges its syncs to the ration.
    fn begin_checkpoint(&mut self, number: u32, look: &Look) {
        let scheduler = &mut self.scheduler;
        let entry = self.entries.known(number);
        let place = entry.since.place.take().expect("the log stood in a queue");
        scheduler.queues.relocate(number, Some(place), None);
        let wants_indexes = match place.queue {
            Queue::Indexes => true,
            _ => scheduler.has_ration() && entry.are_indexes_due(look),
        };
        if matches!(place.queue, Queue::Small | Queue::Journaled) {
            scheduler.spent += MS_PER_SECOND;
        }
        let Entry { log, since, .. } = entry;
        if wants_indexes {
            scheduler.spent += INDEX_SYNCS * MS_PER_SECOND;
            since.indexes = None;
        }
        if take(&mut since.is_riding) {
            // The records that came after the point was noted have been waiting since then.
            since.point = Some(since.noted);
        } else {
            since.point = None;
            since.noted = look.uptime_ms;
        }
        log.note_checkpoint(wants_indexes);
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
                if entry.log.state() == LogState::Serving {
                    self.backlog.synced_until(entry, entry.since.noted);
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
    /// Where the log waits for its next point; `None` if it needs none, or has one in flight.
    fn queue_place(&mut self, policy: SyncPolicy, uptime_ms: u64) -> Option<QueuePlace> {
        if self.since.is_riding {
            let since_ms = self.since.point.expect("it was due");
            return Some(QueuePlace { queue: self.queue_of_rider(), since_ms });
        }
        let lag = self.log.lag()?;
        let indexes_since_ms = *self.since.indexes.get_or_insert(uptime_ms);
        if !lag.has_changed {
            return Some(QueuePlace { queue: Queue::Indexes, since_ms: indexes_since_ms });
        }
        // A point that the journal's sync brings has no indexes, so late ones can't wait for that.
        let are_indexes_late = policy.index_interval_ms() <= uptime_ms - indexes_since_ms;
        let has_small_tail = self.contribution.tail_bytes < LARGE_BYTES;
        let queue = if !lag.needs_sync || LARGE_BYTES <= lag.bytes.0 {
            Queue::Unrationed
        } else if self.log.is_device_mode() && has_small_tail && !are_indexes_late {
            Queue::Journaled
        } else {
            Queue::Small
        };
        Some(QueuePlace { queue, since_ms: *self.since.point.get_or_insert(uptime_ms) })
    }

    /// A noted point waits until its records are synced. Outside the device mode no sync comes by
    /// itself.
    fn queue_of_rider(&self) -> Queue {
        if !self.log.has_unsynced_checkpoint() {
            return Queue::Ready;
        }
        let has_large_tail = LARGE_BYTES <= self.contribution.tail_bytes;
        match (self.log.is_device_mode(), has_large_tail) {
            (true, true) => Queue::Riding,
            (true, false) => Queue::Journaled,
            (false, true) => Queue::Ready,
            (false, false) => Queue::Small,
        }
    }

    /// Whether the log is due early, and so busy that a sync will come before its interval is over.
    fn may_ride(&self, look: &Look) -> bool {
        let Some(QueuePlace { queue: Queue::Unrationed, since_ms }) = self.since.place else {
            return false;
        };
        let is_busy = self.log.lag().is_some_and(|lag| lag.needs_sync);
        let is_early = !look.is_old(since_ms) && !self.are_indexes_due(look);
        is_busy && is_early && self.log.is_device_mode()
    }

    /// Whether the log's next point is to sync its indexes too. A noted point can't any more, and
    /// an idle shard syncs all records first.
    fn are_indexes_due(&self, look: &Look) -> bool {
        let is_late = self.since.indexes.is_some_and(|since_ms| look.are_indexes_late(since_ms));
        is_late && !self.since.is_riding && !look.is_idle
    }
}

impl SyncScheduler {
    /// A log was removed.
    pub(super) fn forget(&mut self, entry: &Entry) {
        self.queues.relocate(entry.log.number(), entry.since.place, None);
    }

    /// Forgets the points of a log that nobody has taken yet.
    pub(super) fn drop_reached(&mut self, name: Option<PartitionName>) {
        self.reached.retain(|(other, _)| Some(*other) != name);
    }

    /// Takes the state of the shard, and grants the ration for the time since the last look.
    fn begin(&mut self, look: Look) {
        let passed_ms = look.uptime_ms - replace(&mut self.looked_ms, look.uptime_ms);
        let factor = if look.is_idle { IDLE_FACTOR } else { 1 };
        self.spent = self.spent.saturating_sub(self.ration);
        self.ration = look.policy.syncs_per_second * factor * passed_ms.min(MS_PER_SECOND);
        self.look = Some(look);
    }

    fn has_ration(&self) -> bool {
        self.spent < self.ration
    }

    fn first_due(&self, look: &Look) -> Option<u32> {
        self.queues.first_due(look, self.has_ration())
    }
}
