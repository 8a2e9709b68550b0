//! The forwarding of one local partition.

use super::position::{Destination, Place, Plan, Position, Producer};
use super::retry::Retry;
use super::sizing::{SizeLimits, Sizing};
use crate::units::{ProducerEpoch, ProducerId, Sequence, TopicId};

/// The pause after the hub has refused a single record.
const REFUSED_PAUSE_MS: u64 = 60_000;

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

/// A committed offset of the forwarder's group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    /// The offset and its leader epoch.
    pub place: Place,
    /// The offset's metadata. The broker empties it in the commits of all other clients.
    pub metadata: String,
}

/// What the local log says about a position.
#[derive(Clone, Copy, Debug)]
pub struct LogBounds {
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The end of the position's leader epoch, or `None` if the log does not know that epoch.
    pub epoch_end: Option<Place>,
}

/// The records that the next batch is to have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Selection {
    /// The batch's numbers.
    pub producer: Producer,
    /// The position.
    pub from: Place,
    /// The end of a batch that was planned before. Such a batch ignores the limits.
    pub planned_end: Option<i64>,
    /// The limits of a new batch.
    pub limits: SizeLimits,
}

/// What was read for a [`Selection`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contents {
    /// The position after the batch.
    pub end: Place,
    /// The position after the batch's first record.
    pub after_first: Place,
    /// The number of records. It is 0 for a range of markers and aborted records.
    pub records: i32,
    /// The batch's size before compression.
    pub plain_bytes: usize,
    /// The batch's size after compression.
    pub sent_bytes: usize,
    /// A checksum that differs for other records.
    pub checksum: u32,
}

/// The result of sending a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The hub has the batch, from this attempt or from an earlier one.
    Stored,
    /// The batch is too large for the hub's topic.
    TooLarge,
    /// The hub refuses a record.
    Invalid {
        /// The record's index in the batch, if the hub names it.
        index: Option<i32>,
    },
    /// The batch's numbers do not follow those that the hub remembers.
    OutOfSequence,
    /// Anything else. The hub may or may not have the batch.
    Failed,
}

/// What a partition makes of an [`Answer`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The batch has arrived.
    Forwarded(Contents),
    /// The next batch will be another one.
    Replanned,
    /// The batch is refused and will be divided, but an earlier attempt may have been stored.
    DividedInDoubt,
    /// The same records will be sent under a new producer id, and may arrive twice.
    Renumbered,
    /// The same batch will be sent again after a pause.
    Retried,
    /// The record at this offset is refused, and stops the partition.
    Refused(i64),
    /// The record at this offset is refused, and was skipped.
    Skipped(i64),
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
    /// The numbers of the next new plan. They never come from an earlier run.
    producer: Option<Producer>,
    /// The batch whose answer is due. Its plan may have been given up meanwhile.
    in_flight: Option<Contents>,
    /// Whether the plan may have been sent before, with an unknown result.
    is_in_doubt: bool,
    last_stable: i64,
    /// The end of the linger of the records that wait.
    linger_ends_ms: u64,
    retry: Retry,
    sizing: Sizing,
}

impl Partition {
    /// Begins with what the group has committed for the partition.
    pub fn new(rules: Rules, topic_id: TopicId, committed: Option<&Commit>) -> Partition {
        let mut partition = Partition {
            rules,
            position: Position { topic_id, place: Place::at(0), destination: None, plan: None },
            is_committed: false,
            is_checked: false,
            obeyed: None,
            producer: None,
            in_flight: None,
            is_in_doubt: true,
            last_stable: 0,
            linger_ends_ms: 0,
            retry: Retry::default(),
            sizing: Sizing::new(rules.plain_bytes_max),
        };
        match partition.recognize(committed) {
            Ok(position) => {
                partition.position = position;
                partition.is_committed = true;
            }
            Err(offset) => partition.obey(offset),
        }
        // A hub without idempotence would refuse the numbers of an earlier run for ever.
        if !rules.is_idempotent && partition.position.plan.is_some() {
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

    /// Whether committed records wait, as far as [`Partition::note_last_stable`] has told.
    pub fn has_records(&self) -> bool {
        self.position.plan.is_some() || self.position.place.offset < self.last_stable
    }

    /// The time from which the partition wants to send, if it does.
    pub fn due_ms(&self) -> Option<u64> {
        if !self.is_checked || self.in_flight.is_some() || !self.has_records() {
            return None;
        }
        let waiting = self.last_stable - self.position.place.offset;
        let is_full = self.sizing.fills(waiting, self.rules.request_bytes_max);
        let linger_ends_ms = if is_full { 0 } else { self.linger_ends_ms };
        Some(linger_ends_ms.max(self.retry.due_ms()))
    }

    /// Notes the log's last stable offset.
    pub fn note_last_stable(&mut self, last_stable: i64, now_ms: u64) {
        let planned_end = self.position.plan.map_or(self.position.place.offset, |plan| plan.end);
        if self.last_stable <= planned_end && planned_end < last_stable {
            self.linger_ends_ms = now_ms + self.rules.linger_ms;
        }
        self.last_stable = last_stable;
    }

    /// Obeys the group's offset if somebody else has changed or deleted it.
    pub fn observe(&mut self, committed: Option<&Commit>) {
        if let Err(offset) = self.recognize(committed)
            && self.obeyed != Some(offset)
        {
            self.obey(offset);
        }
    }

    /// Whether the position waits for [`Partition::check`].
    pub fn needs_check(&self) -> bool {
        !self.is_checked && self.in_flight.is_none()
    }

    /// Notes that the log does not have the position.
    pub fn out_of_range(&mut self, now_ms: u64) {
        self.is_checked = false;
        self.retry.fail(now_ms);
    }

    /// Moves the position into the log. It goes back if the log has lost its end, because other
    /// records may have taken those offsets since.
    pub fn check(&mut self, log: LogBounds) {
        let mut place = self.position.place;
        if 0 <= place.leader_epoch {
            let epoch_end = log.epoch_end.unwrap_or(Place::at(log.start));
            if epoch_end.offset < place.offset {
                place = epoch_end;
            }
        }
        if !(log.start..=log.end).contains(&place.offset) {
            place = Place::at(place.offset.min(log.end).max(log.start));
        }
        if place.offset != self.position.place.offset {
            self.give_up_plan();
            self.position.place = place;
        }
        self.is_checked = true;
    }

    /// The partition of the hub's topic `name` that was chosen for the records. The choice stays
    /// while that partition exists, so a topic that grows does not disturb the order.
    pub fn destination(&self, name: &str, hub_count: i32) -> Option<i32> {
        let destination = self.position.destination.as_ref()?;
        let is_valid = destination.name == name && destination.partition < hub_count;
        is_valid.then_some(destination.partition)
    }

    /// Chooses the [`Partition::destination`] of the partition `index` in a topic of `local_count`.
    pub fn choose(&mut self, name: &str, hub_count: i32, index: i32, local_count: i32) -> i32 {
        let shift = if local_count == hub_count { 0 } else { i64::from(self.rules.spread) };
        let partition = (i64::from(index) + shift) % i64::from(hub_count);
        let partition = i32::try_from(partition).expect("it is below the count");
        self.give_up_plan();
        self.position.destination = Some(Destination { name: name.to_owned(), partition });
        partition
    }

    /// Takes a producer id that the hub's topic `name` has just given out.
    pub fn identify(&mut self, name: &str, id: ProducerId, epoch: ProducerEpoch) {
        let destination = self.position.destination.as_ref();
        if destination.is_some_and(|destination| destination.name == name) {
            self.producer = Some(Producer { id, epoch, sequence: Sequence(0) });
        }
    }

    /// Whether the next batch waits for [`Partition::identify`].
    pub fn needs_producer(&self) -> bool {
        self.next_numbers().is_none()
    }

    /// Chooses the records of the next batch, which should take about `share_bytes` on the link.
    ///
    /// # Panics
    /// If the partition [needs a producer id](Partition::needs_producer).
    pub fn select(&self, share_bytes: usize) -> Selection {
        Selection {
            producer: self.next_numbers().expect("the partition has a producer id"),
            from: self.position.place,
            planned_end: self.position.plan.map(|plan| plan.end),
            limits: self.sizing.limits(share_bytes, self.rules.request_bytes_max),
        }
    }

    /// Takes what was read for the last selection. Returns whether it is a batch to be sent.
    pub fn plan(&mut self, contents: &Contents, now_ms: u64) -> bool {
        if let Some(plan) = self.position.plan {
            let is_same = plan.end == contents.end.offset && plan.checksum == contents.checksum;
            if !is_same {
                self.give_up_plan();
            }
            return is_same;
        }
        if contents.end.offset == self.position.place.offset {
            self.retry.fail(now_ms);
            return false;
        }
        if contents.records == 0 {
            self.advance(contents.end);
            return false;
        }

        let producer = self.next_numbers().expect("the selection had a producer id");
        let plan = Plan { producer, end: contents.end.offset, checksum: contents.checksum };
        self.position.plan = Some(plan);
        self.is_in_doubt = false;
        self.is_committed = false;
        // A new id takes the place of a sequence that would soon wrap.
        let next = producer.sequence.0.checked_add(contents.records).filter(|next| *next < 1 << 30);
        self.producer = next.map(|next| Producer { sequence: Sequence(next), ..producer });
        self.sizing.built(contents);
        true
    }

    /// The offset that has to be committed, if the group lacks it.
    pub fn commit(&self) -> Option<Commit> {
        let is_due = self.is_checked && !self.is_committed;
        is_due.then(|| Commit { place: self.position.place, metadata: self.position.metadata() })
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

    /// Returns whether the batch that was planned last may be sent, and then awaits its answer.
    pub fn send(&mut self, contents: &Contents) -> bool {
        assert!(self.in_flight.is_none());
        let may_send = self.is_committed && self.position.plan.is_some();
        self.in_flight = may_send.then_some(*contents);
        may_send
    }

    /// Takes the answer to the batch in flight.
    ///
    /// # Panics
    /// If no batch is in flight.
    pub fn answered(&mut self, answer: Answer, now_ms: u64) -> Outcome {
        let batch = self.in_flight.take().expect("a batch is in flight");
        if self.position.plan.is_none() {
            return Outcome::Replanned;
        }
        match answer {
            Answer::Stored => {
                self.advance(batch.end);
                self.sizing.accepted();
                Outcome::Forwarded(batch)
            }
            Answer::TooLarge | Answer::Invalid { .. } if batch.records == 1 => {
                self.refuse_first(&batch, now_ms)
            }
            Answer::Invalid { index: Some(0) } if self.rules.skips_refused && !self.is_in_doubt => {
                self.refuse_first(&batch, now_ms)
            }
            Answer::TooLarge => {
                self.sizing.too_large(&batch);
                self.divide()
            }
            Answer::Invalid { index } => {
                let index = index.filter(|index| *index < batch.records);
                self.sizing.limit_records(index.unwrap_or(batch.records / 2));
                self.divide()
            }
            Answer::OutOfSequence => {
                self.give_up_plan();
                self.retry.fail(now_ms);
                Outcome::Renumbered
            }
            Answer::Failed => {
                self.is_in_doubt = true;
                self.retry.fail(now_ms);
                Outcome::Retried
            }
        }
    }

    fn divide(&mut self) -> Outcome {
        self.give_up_plan();
        if self.is_in_doubt { Outcome::DividedInDoubt } else { Outcome::Replanned }
    }

    fn refuse_first(&mut self, batch: &Contents, now_ms: u64) -> Outcome {
        let offset = batch.after_first.offset - 1;
        if !self.rules.skips_refused {
            self.retry.fail_for(REFUSED_PAUSE_MS, now_ms);
            return Outcome::Refused(offset);
        }
        self.give_up_plan();
        self.advance(batch.after_first);
        self.sizing.limit_records(1);
        Outcome::Skipped(offset)
    }

    /// Returns the position in a commit of our own, and otherwise the offset to go on from.
    fn recognize(&self, committed: Option<&Commit>) -> Result<Position, i64> {
        let Some(Commit { place, metadata }) = committed else { return Err(0) };
        match Position::decode(*place, metadata) {
            Some(position) if position.topic_id == self.position.topic_id => Ok(position),
            // A commit has overtaken the deletion of an earlier topic of this name.
            Some(_) => Err(0),
            None => Err(place.offset),
        }
    }

    fn obey(&mut self, offset: i64) {
        self.give_up_plan();
        self.position.place = Place::at(offset);
        self.obeyed = Some(offset);
        self.is_checked = false;
        self.retry = Retry::default();
    }

    fn next_numbers(&self) -> Option<Producer> {
        match self.position.plan {
            Some(plan) => Some(plan.producer),
            None if self.rules.is_idempotent => self.producer,
            None => Some(Producer::NONE),
        }
    }

    fn advance(&mut self, place: Place) {
        self.position.place = place;
        self.position.plan = None;
        self.is_committed = false;
        self.retry = Retry::default();
    }

    /// The hub may have the plan's records or not, so its producer's next sequence is unknown.
    fn give_up_plan(&mut self) {
        self.position.plan = None;
        self.producer = None;
        self.is_committed = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: Rules = Rules {
        is_idempotent: true,
        skips_refused: false,
        linger_ms: 5000,
        request_bytes_max: 100_000,
        plain_bytes_max: 100_000,
        spread: 7,
    };
    const BATCH: Contents = Contents {
        end: Place { offset: 4, leader_epoch: 0 },
        after_first: Place { offset: 1, leader_epoch: 0 },
        records: 4,
        plain_bytes: 400,
        sent_bytes: 400,
        checksum: 0,
    };

    fn checked() -> Partition {
        let mut partition = Partition::new(RULES, TopicId([1; 16]), None);
        partition.check(LogBounds { start: 0, end: 0, epoch_end: None });
        partition
    }

    fn attempt(partition: &mut Partition, answer: Answer) -> Outcome {
        if partition.needs_producer() {
            partition.identify("hub", ProducerId(1), ProducerEpoch(0));
        }
        assert!(partition.plan(&BATCH, 0));
        partition.committed();
        assert!(partition.send(&BATCH));
        partition.answered(answer, 0)
    }

    #[test]
    fn a_division_is_reported_if_the_hub_may_have_the_batch() {
        let mut partition = checked();
        partition.choose("hub", 1, 0, 1);
        assert_eq!(attempt(&mut partition, Answer::TooLarge), Outcome::Replanned);
        assert_eq!(attempt(&mut partition, Answer::Failed), Outcome::Retried);
        assert_eq!(attempt(&mut partition, Answer::TooLarge), Outcome::DividedInDoubt);
    }

    #[test]
    fn records_linger_unless_they_fill_a_request() {
        let mut partition = checked();
        assert_eq!(partition.due_ms(), None);
        partition.note_last_stable(1, 100);
        partition.note_last_stable(2, 900);
        assert_eq!(partition.due_ms(), Some(5100));
        partition.note_last_stable(100, 1000);
        assert_eq!(partition.due_ms(), Some(0));
    }

    #[test]
    fn a_partition_keeps_its_number_only_between_topics_of_equal_size() {
        assert_eq!(checked().choose("hub", 4, 2, 4), 2);
        assert_eq!(checked().choose("hub", 5, 2, 4), (2 + 7) % 5);
    }
}
