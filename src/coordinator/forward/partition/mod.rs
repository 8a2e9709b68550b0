//! The forwarding of one local partition, as a state machine.
//!
//! This file has the state, and says when the partition has work. `local` follows the log and the
//! operator, `hub` follows the hub, and `batches` plans batches and takes their answers.

mod local;

mod hub;

mod batches;

use std::ops::Range;

pub use self::batches::{Answer, Contents, Outcome, Planned, Selection};
use self::hub::Trust;
pub use self::hub::{Doubt, Finding, HubTopic, Inquiry, Loss, Presence, Verdict};
pub use self::local::LogBounds;
use super::numbers::{Place, Producer};
use super::position::{Commit, Position};
use super::retry::Retry;
use super::sizing::Sizing;
use crate::units::TopicId;

/// The settings that the decisions depend on.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether batches carry a producer id.
    pub is_idempotent: bool,
    /// Whether a record that the hub refuses is skipped.
    pub skips_refused: bool,
    /// The time for which new records wait for more, from when they are noticed.
    pub linger_ms: u64,
    /// The limit of a batch after compression.
    pub request_bytes_max: usize,
    /// The limit of a batch before compression.
    pub plain_bytes_max: usize,
    /// Shifts the choice among the hub's partitions, so that small gateways spread over them.
    pub spread: u32,
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Partition {
    rules: Rules,
    position: Position,
    /// Whether the group is known to have `position`. No batch is sent before that.
    is_committed: bool,
    /// Whether `position` has been compared with the log.
    is_checked: bool,
    /// Somebody else's offset that has been obeyed, and that the group may still have.
    obeyed: Option<i64>,
    trust: Trust,
    /// The numbers of the plan, or of the next new plan. They never come from an earlier run.
    producer: Option<Producer>,
    /// Whether the hub has refused the first batch of the last producer id for its numbers.
    was_id_refused: bool,
    /// The batch whose answer is due. Its plan may have been given up meanwhile.
    in_flight: Option<Contents>,
    /// Whether the hub has the plan from an earlier attempt.
    presence: Presence,
    /// The hub's end when the plan was first found to be in doubt. Later attempts came after it.
    end_in_doubt: Option<i64>,
    /// The number of answers since the last success that were errors without a reason.
    unexplained_errors: u32,
    /// The offsets from the position on that can't be forwarded.
    obstacle: Option<Range<i64>>,
    last_stable: i64,
    /// The end of the linger of the records that wait.
    linger_ends_ms: u64,
    retry: Retry,
    sizing: Sizing,
}

impl Partition {
    /// Begins with what the group has committed for the partition.
    pub fn new(rules: Rules, topic_id: TopicId, committed: Option<&Commit>) -> Partition {
        let recorded = committed
            .and_then(|commit| Position::decode(commit).or_else(|| Position::before_reset(commit)));
        let recorded = recorded.filter(|position| position.topic_id == topic_id);
        let mut partition = Partition {
            rules,
            position: recorded.unwrap_or(Position::new(topic_id, Place::at(0))),
            is_committed: true,
            is_checked: false,
            obeyed: None,
            trust: Trust::default(),
            producer: None,
            was_id_refused: false,
            in_flight: None,
            presence: Presence::Unknown,
            end_in_doubt: None,
            unexplained_errors: 0,
            obstacle: None,
            last_stable: 0,
            linger_ends_ms: 0,
            retry: Retry::default(),
            sizing: Sizing::new(rules.plain_bytes_max),
        };
        partition.observe(committed);
        partition.distrust_hub();
        // A hub without idempotence would refuse the numbers of an earlier run for ever.
        let planned = partition.position.plan.map(|plan| plan.producer);
        if !rules.is_idempotent && planned.is_some_and(|producer| producer != Producer::NONE) {
            partition.give_up_plan();
        }
        partition
    }

    /// The id of the local topic.
    pub fn topic_id(&self) -> TopicId {
        self.position.topic_id
    }

    /// The position.
    pub fn place(&self) -> Place {
        self.position.place
    }

    /// The backoff after the last failure.
    pub fn retry(&self) -> Retry {
        self.retry
    }

    /// The offsets from the position on that can't be forwarded, if that is what stops it.
    pub fn obstacle(&self) -> Option<Range<i64>> {
        self.obstacle.clone()
    }

    /// Whether committed records wait, as far as [`Partition::note_last_stable`] has told.
    pub fn has_records(&self) -> bool {
        self.position.plan.is_some() || self.position.place.offset < self.last_stable
    }

    /// The time from which the partition wants to send or to verify the hub, if it does.
    pub fn due_ms(&self) -> Option<u64> {
        if !self.is_checked || self.in_flight.is_some() || self.trust.is_running() {
            return None;
        }
        if !self.has_records() {
            return self.owes_verification().then(|| self.retry.due_ms());
        }
        let waiting = self.last_stable - self.position.place.offset;
        let is_full = self.sizing.fills(waiting, self.rules.request_bytes_max);
        let linger_ends_ms = if is_full { 0 } else { self.linger_ends_ms };
        Some(linger_ends_ms.max(self.retry.due_ms()))
    }

    /// Notes the log's last stable offset.
    pub fn note_last_stable(&mut self, last_stable: i64, now_ms: u64) {
        let planned_end = self.position.plan.map_or(self.position.place, |plan| plan.end).offset;
        if self.last_stable <= planned_end && planned_end < last_stable {
            self.linger_ends_ms = now_ms + self.rules.linger_ms;
        }
        self.last_stable = last_stable;
    }

    /// Whether the group lacks the position.
    pub fn needs_commit(&self) -> bool {
        self.is_checked && !self.is_committed
    }

    /// The offset that has to be committed, if the group lacks it.
    pub fn commit(&self) -> Option<Commit> {
        self.needs_commit().then(|| self.position.encode())
    }

    /// Notes that the group has stored the last [`Partition::commit`].
    pub fn committed(&mut self) {
        self.is_committed = true;
        self.obeyed = None;
    }

    /// Notes a failure before a batch could be sent.
    pub fn fail(&mut self, now_ms: u64) {
        self.retry.fail(now_ms);
    }

    fn move_to(&mut self, place: Place) {
        self.position.place = place;
        self.is_committed = false;
        self.obstacle = None;
        self.retry = Retry::default();
    }

    /// Notes offsets that get no receipt. Later batches get a new producer id, so that no such gap
    /// lies between two batches of one id.
    fn pass(&mut self, offsets: i64) {
        let receipts = &mut self.position.receipts;
        if receipts.newest().is_some() {
            receipts.passed = receipts.passed.saturating_add(offsets);
            self.producer = None;
        }
    }

    /// The hub may have the plan's records or not, so its producer's next sequence is unknown.
    fn give_up_plan(&mut self) {
        self.position.plan = None;
        self.producer = None;
        self.is_committed = false;
        self.trust.abandon();
    }
}
