//! The partitions that a shard leads in a cluster, and the checks that the APIs make on them.
//!
//! [`crate::replica::leader`] makes the decisions. Every change of a [`Leadership`] goes through
//! this file, so that the log has the new limit of its high watermark before anything else runs.

use std::cell::{Cell, RefCell};

use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::broker::state::routing::Location;
use crate::internals::PartitionInternals;
use crate::log::Cursors;
use crate::replica::follower::Ends;
use crate::replica::leader::{
    Facts, FetchDecision, FollowerFetch, Leadership, LogView, Outcome, Settings,
};
use crate::shard::Partition;
use crate::units::{LeaderEpoch, Offset, Timestamp};
use crate::wire::error::ErrorCode;

/// The leaders' clock advances by at most this much between two readings.
pub(crate) const CLOCK_STEP_MS_MAX: u64 = 500;

/// The leaderships of one shard. There are none in standalone mode.
#[derive(Default)]
pub struct Leaderships {
    led: RefCell<FxHashMap<Id, LedPartition>>,
    changed: Notify,
    last_reading: Cell<ClockReading>,
}

/// A reading of the leaders' clock. See [`BrokerShard::leader_now`].
#[derive(Clone, Copy, Default)]
struct ClockReading {
    time: Timestamp,
    /// The broker's uptime at the reading.
    uptime_ms: u64,
}

struct LedPartition {
    leadership: Leadership,
    /// The partition's log leads in the same epoch as `leadership`.
    partition: Partition,
}

impl BrokerShard {
    /// Checks the size of the ISR before an append with acks=all.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS, or NOT_LEADER_OR_FOLLOWER if the partition is not led here.
    pub fn check_min_isr(&self, location: Location) -> Result<(), ErrorCode> {
        if !self.is_member() {
            return Ok(());
        }
        self.check_led(location, |led| led.leadership.check_min_isr())
    }

    /// Checks the size of the ISR after the high watermark has passed an append with acks=all. The
    /// records are committed even if the leadership has ended since.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    pub fn check_replicated(&self, location: Location) -> Result<(), ErrorCode> {
        match self.with_leadership(location, Leadership::check_replicated) {
            Some(outcome) => outcome.map_err(error_code),
            None => Ok(()),
        }
    }

    /// Checks that a consumer may be told the latest offset.
    ///
    /// # Errors
    /// OFFSET_NOT_AVAILABLE while a new leader may know of fewer committed records than the
    /// previous leader.
    pub fn check_latest_offset(&self, location: Location) -> Result<(), ErrorCode> {
        let leaderships = self.leaderships.led.borrow();
        let Some(led) = leaderships.get(&location.id()) else { return Ok(()) };
        led.leadership.check_latest_offset(led.ends()).map_err(error_code)
    }

    /// Decides how to respond to a follower's fetch, without changing anything.
    ///
    /// # Errors
    /// The errors of [`Leadership::check_fetch`], and NOT_LEADER_OR_FOLLOWER if the partition is
    /// not led here.
    pub fn check_follower_fetch(
        &self,
        location: Location,
        fetch: &FollowerFetch,
    ) -> Result<FetchDecision, ErrorCode> {
        self.check_led(location, |led| led.leadership.check_fetch(fetch, &led.view(fetch)))
    }

    /// Decides how to respond to a follower's fetch that has just arrived, and records its offset.
    /// That may move the high watermark, and may ask the controller for a larger ISR.
    ///
    /// # Errors
    /// As [`BrokerShard::check_follower_fetch`].
    pub fn note_follower_fetch(
        &self,
        location: Location,
        fetch: &FollowerFetch,
    ) -> Result<FetchDecision, ErrorCode> {
        let outcome = self.change_leadership(location.id(), |led, now| {
            let view = led.view(fetch);
            let old_low_watermark = led.leadership.low_watermark(Offset::MAX);
            let decision = led.leadership.note_fetch(fetch, &view, now);
            if led.leadership.low_watermark(Offset::MAX) != old_low_watermark {
                self.leaderships.changed.notify_waiters();
            }
            decision
        });
        let decision = outcome.ok_or(ErrorCode::NotLeaderOrFollower)?;
        decision.map_err(error_code)
    }

    /// Calls `read` with the leadership of a partition. Returns `None` if this shard does not lead
    /// the partition.
    pub fn with_leadership<T>(
        &self,
        location: Location,
        read: impl FnOnce(&Leadership) -> T,
    ) -> Option<T> {
        let leaderships = self.leaderships.led.borrow();
        let led = leaderships.get(&location.id())?;
        Some(read(&led.leadership))
    }

    /// Waits until, after this call, a low watermark on this shard may have moved or a leadership
    /// has ended.
    pub fn leaderships_changed(&self) -> impl Future<Output = ()> + '_ {
        self.leaderships.changed.notified()
    }

    /// Reads the clock of the leaderships. It stands still while the shard is paused or blocked,
    /// because followers that get no response from their leader are not to blame for their lag.
    pub fn leader_now(&self) -> Timestamp {
        let last = self.leaderships.last_reading.get();
        let uptime_ms = self.uptime_ms();
        let step_ms = uptime_ms.saturating_sub(last.uptime_ms).min(CLOCK_STEP_MS_MAX);
        let now = Timestamp(last.time.0.saturating_add_unsigned(step_ms));
        self.leaderships.last_reading.set(ClockReading { time: now, uptime_ms });
        now
    }

    /// Whether all records of the partitions that are led here are committed. A partition is
    /// ignored if its high watermark can't move, because it has too few replicas or its log has
    /// failed.
    pub(crate) fn is_all_committed(&self) -> bool {
        self.leaderships.led.borrow().values().all(|led| {
            let Cursors { high_watermark, next, .. } = led.partition.cursors();
            next <= high_watermark
                || led.leadership.check_min_isr().is_err()
                || !led.partition.is_intact()
        })
    }

    /// The number of offsets that are assigned and not stored yet in the partitions led here.
    pub(crate) fn unstored_led_offsets(&self) -> u64 {
        let leaderships = self.leaderships.led.borrow();
        leaderships.values().map(|led| led.partition.cell().log().unstored_offsets()).sum()
    }

    /// The epoch in which a partition is led here.
    pub(crate) fn led_epoch(&self, id: Id) -> Option<LeaderEpoch> {
        self.leaderships.led.borrow().get(&id).map(|led| led.leadership.leader_epoch())
    }

    /// Begins to lead a partition, or updates its leadership with new facts from the metadata.
    /// Nothing happens while the log is being truncated.
    pub(crate) fn lead(&self, partition: &Partition, settings: Settings, facts: &Facts<'_>) {
        if partition.lead(facts.leader_epoch).is_none() {
            return;
        }

        let next = partition.cursors().next;
        let now = self.leader_now();
        self.leaderships.led.borrow_mut().entry(facts.key).or_insert_with(|| {
            self.replication.count_election();
            let leadership = Leadership::new(settings, facts, next, now);
            LedPartition { leadership, partition: partition.clone() }
        });

        self.change_leadership(facts.key, |led, now| {
            let moves = led.leadership.update(facts, next, now);
            self.replication.count_isr_moves(moves);
        });
        self.leaderships.changed.notify_waiters();
    }

    /// Ends a leadership, and wakes the requests that wait for it. The leadership must not begin
    /// again in the same epoch, because it forgets a change of the ISR that the controller may
    /// still make.
    pub(crate) fn resign(&self, id: Id) {
        let led = self.leaderships.led.borrow_mut().remove(&id);
        if let Some(led) = led {
            led.partition.resign();
            self.leaderships.changed.notify_waiters();
        }
    }

    /// Asks the controller to remove lagging followers from the ISRs. Returns the partitions that
    /// have begun such a change in this call.
    pub(crate) fn shrink_isrs(&self) -> Vec<Id> {
        let now = self.leader_now();
        let mut shrinking = Vec::new();
        for (id, led) in self.leaderships.led.borrow_mut().iter_mut() {
            let was_changing = led.leadership.is_changing_isr();
            // The followers of a log that has failed can't fetch, and are needed as its successors.
            if led.partition.is_intact() {
                led.leadership.tick(led.partition.stored_end(), now);
            }
            if !was_changing && led.leadership.is_changing_isr() {
                shrinking.push(*id);
            }
            self.carry_out(led, now);
        }
        shrinking
    }

    /// Applies the controller's response to a change of an ISR.
    pub(crate) fn settle_isr_change(&self, outcome: &Outcome) {
        if outcome.result.is_err() {
            self.replication.count_failed_isr_change();
        }
        self.change_leadership(outcome.change.key, |led, now| {
            let moves = led.leadership.settle(outcome, now);
            self.replication.count_isr_moves(moves);
        });
    }

    /// Runs a check that fails with one of Kafka's error codes on a partition that must be led
    /// here.
    fn check_led<T>(
        &self,
        location: Location,
        check: impl FnOnce(&LedPartition) -> Result<T, i16>,
    ) -> Result<T, ErrorCode> {
        let leaderships = self.leaderships.led.borrow();
        let led = leaderships.get(&location.id()).ok_or(ErrorCode::NotLeaderOrFollower)?;
        check(led).map_err(error_code)
    }

    /// Applies a change to a leadership, and carries out its consequences. Returns `None` if the
    /// partition is not led here.
    fn change_leadership<T>(
        &self,
        id: Id,
        change: impl FnOnce(&mut LedPartition, Timestamp) -> T,
    ) -> Option<T> {
        let mut leaderships = self.leaderships.led.borrow_mut();
        let led = leaderships.get_mut(&id)?;
        let now = self.leader_now();
        let outcome = change(led, now);
        self.carry_out(led, now);
        Some(outcome)
    }

    /// Passes a leadership's decisions on: the limit of the high watermark to the log, and a change
    /// of the ISR to the controller.
    fn carry_out(&self, led: &mut LedPartition, now: Timestamp) {
        let limit_high_watermark = |limit| led.partition.limit_high_watermark(limit);
        let ask_controller = |change| {
            if let Some(cluster) = &self.shared.cluster {
                cluster.ask_for_isr(change);
            }
        };
        led.leadership.carry_out(now, limit_high_watermark, ask_controller);
    }
}

impl LedPartition {
    /// Returns the log's boundary offsets, even if it is read-only, because followers may still
    /// copy it.
    fn ends(&self) -> Ends {
        Ends::in_any_state(&self.partition.cell().log())
    }

    fn view(&self, fetch: &FollowerFetch) -> LogView {
        LogView::of(&self.partition.cell().log(), fetch)
    }
}

fn error_code(number: i16) -> ErrorCode {
    ErrorCode::from_wire(number).expect("a leadership gives Kafka's codes")
}
