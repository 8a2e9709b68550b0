//! Plans the partition's batches, and takes the hub's answers.

use super::{Partition, Presence};
use crate::forward::numbers::{Fingerprint, HubBatch, Place, Producer};
use crate::forward::position::Plan;
use crate::forward::retry::Retry;
use crate::forward::sizing::SizeLimits;
use crate::units::{ProducerEpoch, ProducerId, Sequence, Timestamp};

/// The pause after the hub has refused a single record.
const REFUSED_PAUSE_MS: u64 = 60_000;

/// A hub may forget a producer whose records are so old. Kafka takes a day by default, but uringlog
/// only this long when it is at its limit of producers.
const FORGETTABLE_AGE_MS: i64 = 600_000;

/// After so many errors without a reason, a record that is known to cause them counts as refused.
const SUSPECT_TRIES: u32 = 3;

/// After so many, any batch is divided in search of the record that causes them.
const UNEXPLAINED_TRIES: u32 = 6;

/// The producer epochs among which one is chosen.
const EPOCHS: u64 = 32_000;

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
    /// The batch's last record.
    pub last: Fingerprint,
    /// The least timestamp of the records.
    pub timestamp_min: Timestamp,
}

/// What becomes of the [`Contents`] that were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Planned {
    /// They are a batch to be sent.
    Batch,
    /// They are settled without the hub.
    Settled(Outcome),
}

/// The result of sending a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The hub has the batch, from this attempt or from an earlier one.
    Stored {
        /// The offset of its first record, if the hub tells it.
        base_offset: Option<i64>,
        /// The hub's end and leader epoch, if they were asked for right after the batch.
        seen: Option<Place>,
    },
    /// The batch is too large for the hub's topic.
    TooLarge,
    /// The hub refuses a record.
    Invalid {
        /// The record's index in the batch, if the hub names it.
        index: Option<i32>,
    },
    /// The hub calls the batch corrupt. Before Kafka 2.4 that is also its word for a missing key.
    Corrupt,
    /// The hub has failed without a reason. Kafka does so for a timestamp before 1970.
    UnknownError,
    /// The batch's sequence does not follow the one that the hub remembers.
    OutOfOrder,
    /// The hub does not accept the producer id or its epoch.
    UnknownProducer,
    /// Anything else. The hub may or may not have the batch.
    Failed,
}

/// What a partition makes of an [`Answer`], or of the records that were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The batch has arrived.
    Forwarded {
        /// The batch.
        batch: Contents,
        /// Whether the hub may have stored it twice.
        may_repeat: bool,
    },
    /// The next batch will be another one.
    Replanned,
    /// So many records will be sent under other numbers, although the hub may have them.
    Renumbered(i32),
    /// The batch will be sent again after a pause.
    Retried,
    /// The record at this offset is refused, and stops the partition.
    Refused(i64),
    /// The record at this offset is refused, and was skipped.
    Skipped(i64),
}

impl Partition {
    /// Takes a producer id that the hub has just given out.
    ///
    /// A restored hub gives its ids out again, and two holders of one id would lose records as each
    /// other's duplicates. An idempotent producer may raise its own epoch, so `random` chooses one
    /// that another holder will not have.
    pub fn identify(&mut self, id: ProducerId, given: ProducerEpoch, random: u64) {
        let chosen = ProducerEpoch(i16::try_from(1 + random % EPOCHS).expect("it is small"));
        // Not every hub that speaks Kafka's protocol may allow that.
        let epoch = if self.was_id_refused { given } else { chosen.max(given) };
        self.producer = Some(Producer { id, epoch, sequence: Sequence(0) });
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
            planned_end: self.position.plan.map(|plan| plan.end.offset),
            limits: self.sizing.limits(share_bytes, self.rules.request_bytes_max),
        }
    }

    /// Takes what was read for the last selection.
    pub fn plan(&mut self, contents: &Contents, now_ms: u64) -> Planned {
        if self.position.plan.is_some() {
            return self.resume_plan(contents);
        }
        if contents.end.offset == self.position.place.offset {
            self.retry.fail(now_ms);
            return Planned::Settled(Outcome::Replanned);
        }
        if contents.records == 0 {
            self.move_to(contents.end);
            return Planned::Settled(Outcome::Replanned);
        }

        let newest_end = self.position.receipts.newest().map(|batch| batch.end);
        self.position.plan = Some(Plan {
            producer: self.next_numbers().expect("the selection had a producer id"),
            end: contents.end,
            records: contents.records,
            checksum: Some(contents.checksum),
            hub_offset: newest_end.max(self.trust.end),
        });
        self.presence = Presence::Absent;
        self.end_in_doubt = None;
        self.is_committed = false;
        self.sizing.built(contents);
        Planned::Batch
    }

    /// Notes that the offsets from `first` up to `end` can't be forwarded. Only markers and aborted
    /// records may lie between the position and them.
    pub fn obstruct(&mut self, first: Place, end: i64) {
        // An operator's skip names the position, so that has to be the obstacle's offset.
        if self.position.place.offset < first.offset {
            self.position.place = first;
            self.is_committed = false;
        }
        self.obstacle = Some(first.offset..end);
    }

    /// Returns whether the batch that was planned last may be sent, and then awaits its answer.
    pub fn send(&mut self, contents: &Contents) -> bool {
        assert!(self.in_flight.is_none());
        let may_send = self.is_committed && self.position.plan.is_some();
        self.in_flight = may_send.then_some(*contents);
        may_send
    }

    /// Takes the answer to the batch in flight. `time` is that of the wall clock.
    ///
    /// # Panics
    /// If no batch is in flight.
    pub fn answered(&mut self, answer: Answer, time: Timestamp, now_ms: u64) -> Outcome {
        let batch = self.in_flight.take().expect("a batch is in flight");
        let Some(plan) = self.position.plan else { return Outcome::Replanned };
        match answer {
            Answer::Stored { base_offset, seen } => {
                let may_repeat = self.may_repeat(&batch, base_offset, time);
                let stored = base_offset.map(|base| HubBatch {
                    end: base.saturating_add(batch.records.into()),
                    records: batch.records,
                    producer: plan.producer,
                    last: Some(batch.last),
                });
                self.arrived(&batch, stored);
                self.position.receipts.seen = seen.unwrap_or(self.position.receipts.seen);
                Outcome::Forwarded { batch, may_repeat }
            }
            Answer::TooLarge if 1 < batch.records => {
                self.sizing.too_large(&batch);
                self.renumber(&batch)
            }
            Answer::TooLarge => self.refused(&batch, None, now_ms),
            Answer::Invalid { index } => self.refused(&batch, index, now_ms),
            Answer::Corrupt => self.unexplained(&batch, true, now_ms),
            Answer::UnknownError => {
                self.unexplained(&batch, batch.timestamp_min < Timestamp::NONE, now_ms)
            }
            // The hub has a longer batch with this first sequence, which ends with these records.
            Answer::OutOfOrder if plan.checksum.is_none() && self.presence == Presence::Unknown => {
                self.arrived(&batch, None);
                Outcome::Forwarded { batch, may_repeat: false }
            }
            Answer::OutOfOrder | Answer::UnknownProducer => {
                self.was_id_refused = plan.producer.sequence == Sequence(0);
                let lacks_last_batch = answer == Answer::OutOfOrder
                    && self.presence == Presence::Absent
                    && !self.was_id_refused;
                if lacks_last_batch {
                    self.trust.contradicted = self.position.receipts.newest().map(HubBatch::base);
                }
                self.distrust_hub();
                self.retry.fail(now_ms);
                self.renumber(&batch)
            }
            Answer::Failed => self.retry_later(now_ms),
        }
    }

    /// Compares the plan of an earlier attempt with what was read for it now.
    fn resume_plan(&mut self, contents: &Contents) -> Planned {
        let plan = self.position.plan.as_mut().expect("there is a plan");
        let is_same = plan.end.offset == contents.end.offset
            && plan.checksum.is_none_or(|checksum| checksum == contents.checksum);
        if !is_same || contents.records == 0 {
            self.give_up_plan();
            return Planned::Settled(Outcome::Replanned);
        }
        self.is_committed &= plan.records <= contents.records;
        plan.records = contents.records;
        if let Presence::Found(stored) = self.presence {
            self.arrived(contents, Some(stored));
            return Planned::Settled(Outcome::Forwarded { batch: *contents, may_repeat: false });
        }

        // A batch that the hub may have gets one more attempt before it is divided for its size.
        let is_oversized = self.rules.request_bytes_max < contents.sent_bytes
            && (self.presence == Presence::Absent || self.retry != Retry::default());
        let is_unexplained = UNEXPLAINED_TRIES <= self.unexplained_errors;
        if contents.records == 1 || !(is_oversized || is_unexplained) {
            return Planned::Batch;
        }
        if is_unexplained {
            self.unexplained_errors = UNEXPLAINED_TRIES - 1;
            self.sizing.limit_records(contents.records / 2);
        }
        self.retry = Retry::default();
        Planned::Settled(self.renumber(contents))
    }

    /// Whether a batch that the hub has just acknowledged may be there from an earlier attempt too.
    fn may_repeat(&self, batch: &Contents, base_offset: Option<i64>, time: Timestamp) -> bool {
        let Some(plan) = self.position.plan else { return false };
        let end = self.end_in_doubt;
        let was_recognized = base_offset.zip(end).is_some_and(|(base, end)| base < end);
        let is_forgettable = plan.producer == Producer::NONE
            || FORGETTABLE_AGE_MS < time.0.saturating_sub(batch.timestamp_min.0);
        let growth = end.zip(plan.hub_offset).map(|(end, before)| end - before);
        self.presence == Presence::Unknown
            && !was_recognized
            && (is_forgettable || growth == Some(batch.records.into()))
    }

    /// Ends the plan. `stored` is the batch at the hub, if its offsets are known.
    fn arrived(&mut self, batch: &Contents, stored: Option<HubBatch>) {
        let plan = self.position.plan.take().expect("a batch has a plan");
        let newest_end = self.position.receipts.newest().map_or(0, |newest| newest.end);
        match stored {
            // A shortened plan's batch at the hub may have records that the position had passed.
            Some(mut stored) if newest_end <= stored.base() && stored.records == batch.records => {
                if plan.checksum.is_none() {
                    // A gap lies between this batch and the others of its producer id.
                    stored.producer = Producer::NONE;
                }
                self.position.receipts.add(self.position.place.offset..batch.end.offset, stored);
                self.trust.note_receipt();
            }
            Some(stored) if stored.base() < newest_end => {
                self.pass(batch.records.into());
                self.trust.contradicted = Some(stored.base());
                self.distrust_hub();
            }
            Some(_) | None => self.pass(batch.records.into()),
        }

        // A new id takes the place of a sequence that is unknown, or would soon wrap.
        let next = plan.producer.sequence.0.checked_add(batch.records);
        let next = next.filter(|next| *next < 1 << 30 && plan.checksum.is_some());
        let own = self.producer.filter(|producer| *producer == plan.producer);
        self.producer =
            own.zip(next).map(|(own, next)| Producer { sequence: Sequence(next), ..own });
        self.was_id_refused = false;
        self.unexplained_errors = 0;
        self.sizing.accepted();
        self.move_to(batch.end);
    }

    /// Narrows a batch down to the record that the hub refuses, which has this index if any.
    fn refused(&mut self, batch: &Contents, index: Option<i32>, now_ms: u64) -> Outcome {
        let may_skip_first =
            index == Some(0) && self.rules.skips_refused && self.presence == Presence::Absent;
        if 1 < batch.records && !may_skip_first {
            let index = index.filter(|index| *index < batch.records);
            self.sizing.limit_records(index.unwrap_or(batch.records / 2));
            return self.renumber(batch);
        }
        if !self.rules.skips_refused {
            self.retry.fail_for(REFUSED_PAUSE_MS, now_ms);
            return self.stop_at_first(batch);
        }
        self.give_up_plan();
        self.pass(1);
        self.move_to(batch.after_first);
        self.sizing.limit_records(1);
        Outcome::Skipped(batch.after_first.offset - 1)
    }

    /// Takes an error that may pass. Only a batch that `is_suspect` ever loses a record to
    /// `errors.tolerance`, because a broken hub gives such errors for all records.
    fn unexplained(&mut self, batch: &Contents, is_suspect: bool, now_ms: u64) -> Outcome {
        self.unexplained_errors = self.unexplained_errors.saturating_add(1);
        if is_suspect && SUSPECT_TRIES <= self.unexplained_errors {
            self.unexplained_errors = SUSPECT_TRIES;
            return self.refused(batch, None, now_ms);
        }
        let retried = self.retry_later(now_ms);
        let is_found = batch.records == 1 && UNEXPLAINED_TRIES <= self.unexplained_errors;
        if is_found { self.stop_at_first(batch) } else { retried }
    }

    fn stop_at_first(&mut self, batch: &Contents) -> Outcome {
        let offset = batch.after_first.offset - 1;
        self.obstruct(Place { offset, ..batch.after_first }, offset + 1);
        Outcome::Refused(offset)
    }

    fn retry_later(&mut self, now_ms: u64) -> Outcome {
        self.presence = Presence::Unknown;
        self.distrust_hub();
        self.retry.fail(now_ms);
        Outcome::Retried
    }

    fn renumber(&mut self, batch: &Contents) -> Outcome {
        self.give_up_plan();
        if self.presence == Presence::Absent {
            Outcome::Replanned
        } else {
            Outcome::Renumbered(batch.records)
        }
    }

    fn next_numbers(&self) -> Option<Producer> {
        match self.position.plan {
            Some(plan) => Some(plan.producer),
            None if self.rules.is_idempotent => self.producer,
            None => Some(Producer::NONE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forward::{HubTopic, LogBounds, Rules};
    use crate::units::TopicId;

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
        last: Fingerprint { content: 1, time: 1 },
        timestamp_min: Timestamp(0),
    };

    fn checked() -> Partition {
        let mut partition = Partition::new(RULES, TopicId([1; 16]), None);
        partition.check(LogBounds { start: 0, end: Place::at(0), epoch_end: None });
        partition
    }

    fn hub_topic(partitions: i32) -> HubTopic {
        HubTopic { full_name: "hub/events".to_owned(), id: TopicId([2; 16]), partitions }
    }

    fn attempt(partition: &mut Partition, answer: Answer) -> Outcome {
        if partition.needs_producer() {
            partition.identify(ProducerId(1), ProducerEpoch(0), 40);
        }
        assert_eq!(partition.plan(&BATCH, 0), Planned::Batch);
        partition.committed();
        assert!(partition.send(&BATCH));
        partition.answered(answer, Timestamp(0), 0)
    }

    #[test]
    fn a_division_is_reported_if_the_hub_may_have_the_batch() {
        let mut partition = checked();
        partition.map(&hub_topic(1), 0, 1);
        assert_eq!(attempt(&mut partition, Answer::TooLarge), Outcome::Replanned);
        assert_eq!(attempt(&mut partition, Answer::Failed), Outcome::Retried);
        assert_eq!(attempt(&mut partition, Answer::TooLarge), Outcome::Renumbered(4));
    }

    #[test]
    fn other_records_in_the_range_of_a_plan_get_other_numbers() {
        let mut partition = checked();
        attempt(&mut partition, Answer::Failed);
        let planned = partition.plan(&Contents { checksum: 1, ..BATCH }, 0);
        assert_eq!(planned, Planned::Settled(Outcome::Replanned));
        assert!(partition.needs_producer());
    }

    #[test]
    fn a_hub_that_refuses_the_chosen_epoch_gets_its_own() {
        let mut partition = checked();
        let next_epoch = |partition: &mut Partition| {
            partition.identify(ProducerId(2), ProducerEpoch(0), 40);
            partition.select(1000).producer.epoch
        };
        assert_eq!(next_epoch(&mut partition), ProducerEpoch(41));
        attempt(&mut partition, Answer::UnknownProducer);
        assert_eq!(next_epoch(&mut partition), ProducerEpoch(0));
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
        assert_eq!(checked().map(&hub_topic(4), 2, 4), 2);
        assert_eq!(checked().map(&hub_topic(5), 2, 4), (2 + 7) % 5);
    }
}
