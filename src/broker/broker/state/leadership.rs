//! The partitions that a shard of a cluster's member leads, and what the APIs ask about them.
//!
//! [`crate::replica::leader`] decides. Every change of a [`Leadership`] goes through this file, so
//! that its log has the new limit of the high watermark before anything else runs.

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

/// The leaders' clock counts at most so much of the time between two readings.
pub(crate) const CLOCK_STEP_MS_MAX: u64 = 500;

/// One shard's. Stays empty in standalone mode.
#[derive(Default)]
pub struct Leaderships {
    led: RefCell<FxHashMap<Id, Led>>,
    changed: Notify,
    /// The clock's last reading, and the uptime then.
    clock: Cell<(Timestamp, u64)>,
}

struct Led {
    leadership: Leadership,
    /// Its log leads in the same epoch.
    partition: Partition,
}

impl BrokerShard {
    /// Before an append with acks=all.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS; NOT_LEADER_OR_FOLLOWER unless the partition is led here.
    pub fn check_min_isr(&self, location: Location) -> Result<(), ErrorCode> {
        if !self.is_member() {
            return Ok(());
        }
        self.check(location, |it| it.leadership.check_min_isr())
    }

    /// When the high watermark has passed an append with acks=all. The records are committed even
    /// if the leadership has ended since.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    pub fn check_replicated(&self, location: Location) -> Result<(), ErrorCode> {
        let checked = self.with_leadership(location, Leadership::check_replicated);
        checked.unwrap_or(Ok(())).map_err(error_code)
    }

    /// Before a consumer is told the latest offset.
    ///
    /// # Errors
    /// OFFSET_NOT_AVAILABLE while a new leader may know of fewer committed records than the last.
    pub fn check_latest_offset(&self, location: Location) -> Result<(), ErrorCode> {
        let led = self.leaderships.led.borrow();
        let checked =
            led.get(&location.id()).map(|it| it.leadership.check_latest_offset(it.ends()));
        checked.unwrap_or(Ok(())).map_err(error_code)
    }

    /// How to answer a follower. It changes nothing.
    ///
    /// # Errors
    /// As [`Leadership::check_fetch`]; NOT_LEADER_OR_FOLLOWER unless the partition is led here.
    pub fn check_follower_fetch(
        &self,
        location: Location,
        fetch: &FollowerFetch,
    ) -> Result<FetchDecision, ErrorCode> {
        self.check(location, |it| it.leadership.check_fetch(fetch, &it.view(fetch)))
    }

    /// Decides how to answer a follower's fetch that has just arrived, and records its offset. That
    /// may move the high watermark, and ask for a larger ISR.
    ///
    /// # Errors
    /// As [`BrokerShard::check_follower_fetch`].
    pub fn note_follower_fetch(
        &self,
        location: Location,
        fetch: &FollowerFetch,
    ) -> Result<FetchDecision, ErrorCode> {
        let noted = self.change_leadership(location.id(), |it, now| {
            let view = it.view(fetch);
            let low_watermark = it.leadership.low_watermark(Offset::MAX);
            let verdict = it.leadership.note_fetch(fetch, &view, now);
            if it.leadership.low_watermark(Offset::MAX) != low_watermark {
                self.leaderships.changed.notify_waiters();
            }
            verdict
        });
        noted.ok_or(ErrorCode::NotLeaderOrFollower)?.map_err(error_code)
    }

    /// Looks at the leadership of a partition of this shard; `None` if it has none.
    pub fn with_leadership<T>(
        &self,
        location: Location,
        look: impl FnOnce(&Leadership) -> T,
    ) -> Option<T> {
        self.leaderships.led.borrow().get(&location.id()).map(|it| look(&it.leadership))
    }

    /// Ends when a low watermark on this shard may have moved, or a leadership has ended, after
    /// this call.
    pub fn leaderships_changed(&self) -> impl Future<Output = ()> + '_ {
        self.leaderships.changed.notified()
    }

    /// The time of the leaderships. It stands still while the shard is paused or blocked, since
    /// followers that the leader does not answer are not to blame for their lag.
    pub fn leader_now(&self) -> Timestamp {
        let (last, last_ms) = self.leaderships.clock.get();
        let uptime_ms = self.uptime_ms();
        let step_ms = uptime_ms.saturating_sub(last_ms).min(CLOCK_STEP_MS_MAX);
        let now = Timestamp(last.0.saturating_add_unsigned(step_ms));
        self.leaderships.clock.set((now, uptime_ms));
        now
    }

    /// Whether all records of the partitions that are led here are committed. Left out are those
    /// whose high watermark can't move: for too few replicas, or because the log has failed.
    pub(crate) fn is_all_committed(&self) -> bool {
        self.leaderships.led.borrow().values().all(|it| {
            let Cursors { high_watermark, next, .. } = it.partition.cursors();
            next <= high_watermark
                || it.leadership.check_min_isr().is_err()
                || !it.partition.is_intact()
        })
    }

    /// How many offsets are assigned and not stored yet in the partitions that are led here.
    pub(crate) fn unstored_led_offsets(&self) -> u64 {
        let led = self.leaderships.led.borrow();
        let logs = led.values().map(|led| led.partition.cell().log());
        logs.map(|log| log.unstored_offsets()).sum()
    }

    /// The epoch in which a partition is led here.
    pub(crate) fn led_epoch(&self, id: Id) -> Option<LeaderEpoch> {
        self.leaderships.led.borrow().get(&id).map(|it| it.leadership.leader_epoch())
    }

    /// Begins to lead, or takes new facts. Nothing happens while the log is being truncated.
    pub(crate) fn lead(&self, partition: &Partition, settings: Settings, facts: &Facts<'_>) {
        if partition.lead(facts.leader_epoch).is_none() {
            return;
        }
        let next = partition.cursors().next;
        let now = self.leader_now();
        self.leaderships.led.borrow_mut().entry(facts.key).or_insert_with(|| {
            self.replication.count_election();
            let leadership = Leadership::new(settings, facts, next, now);
            Led { leadership, partition: partition.clone() }
        });
        self.change_leadership(facts.key, |it, now| {
            self.replication.count_isr_moves(it.leadership.update(facts, next, now));
        });
        self.leaderships.changed.notify_waiters();
    }

    /// Ends a leadership, and answers those who wait for it. It must not begin again in the same
    /// epoch, because a change of the ISR that the controller may still make is forgotten.
    pub(crate) fn resign(&self, id: Id) {
        let led = self.leaderships.led.borrow_mut().remove(&id);
        if let Some(led) = led {
            led.partition.resign();
            self.leaderships.changed.notify_waiters();
        }
    }

    /// Asks for ISRs without the followers that lag. Returns the partitions that begin to ask.
    pub(crate) fn shrink_isrs(&self) -> Vec<Id> {
        let now = self.leader_now();
        let mut shrinking = Vec::new();
        for (id, led) in self.leaderships.led.borrow_mut().iter_mut() {
            let was_changing = led.leadership.is_changing_isr();
            // The followers of a log that has failed can't fetch, and are needed as its successors.
            if led.partition.is_intact() {
                led.leadership.tick(led.partition.stored_end(), now);
            }
            shrinking.extend((!was_changing && led.leadership.is_changing_isr()).then_some(*id));
            self.carry_out(led, now);
        }
        shrinking
    }

    /// Takes the controller's response to a change of an ISR.
    pub(crate) fn settle_isr_change(&self, outcome: &Outcome) {
        if outcome.result.is_err() {
            self.replication.count_failed_isr_change();
        }
        self.change_leadership(outcome.change.key, |it, now| {
            self.replication.count_isr_moves(it.leadership.settle(outcome, now));
        });
    }

    fn check<T>(
        &self,
        location: Location,
        check: impl FnOnce(&Led) -> Result<T, i16>,
    ) -> Result<T, ErrorCode> {
        let led = self.leaderships.led.borrow();
        check(led.get(&location.id()).ok_or(ErrorCode::NotLeaderOrFollower)?).map_err(error_code)
    }

    fn change_leadership<T>(
        &self,
        id: Id,
        change: impl FnOnce(&mut Led, Timestamp) -> T,
    ) -> Option<T> {
        let mut all = self.leaderships.led.borrow_mut();
        let led = all.get_mut(&id)?;
        let now = self.leader_now();
        let outcome = change(led, now);
        self.carry_out(led, now);
        Some(outcome)
    }

    fn carry_out(&self, led: &mut Led, now: Timestamp) {
        let ask = |change| {
            if let Some(cluster) = &self.shared.cluster {
                cluster.ask_for_isr(change);
            }
        };
        led.leadership.carry_out(now, |limit| led.partition.limit_high_watermark(limit), ask);
    }
}

impl Led {
    /// A read-only log has ends too, because followers may still copy it.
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
