//! Determines how a past transaction ended, from the records of `__transaction_state`.
//!
//! The records name no offsets. Each decision that includes a partition led to one marker there, so
//! a lost marker is found by its place between the producer's intact ones. Decisions and markers
//! carry the times of one clock. With transaction version 2 a commit is also known by its epoch.

use crate::format::transaction_state::{State, TopicPartition, Transaction};
use crate::log::recovery::{Decision, Question};
use crate::units::Timestamp;

/// The evidence about one [`Question`], collected from the coordinator's records in order.
#[derive(Debug)]
pub struct Inquiry<'a> {
    question: Question,
    partition: &'a TopicPartition,
    /// Whether a record from before the transaction was seen, and none is missing since.
    has_beginning: bool,
    /// Whether times can't order the decisions: two are equal, or the clock was set back.
    is_ambiguous: bool,
    last_decided: Timestamp,
    /// The number of decisions between the two intact markers, including the later marker's.
    count: usize,
    /// Whether the first decision between the markers commits, and when it was made.
    first: Option<(bool, Timestamp)>,
    /// The number of consecutive decisions, from the first on, with the first decision's outcome.
    alike: usize,
    /// The time of the commit decision that raised the transaction's epoch.
    raised: Option<Timestamp>,
    /// Whether the last record has this very transaction ongoing, as its epoch shows.
    is_current: bool,
    /// Whether the last record has a transaction of this epoch whose marker is yet to come.
    is_pending: bool,
    /// State and time of the producer's last record.
    state: Option<State>,
    updated: Timestamp,
}

impl<'a> Inquiry<'a> {
    /// Begins an inquiry that has seen no record yet.
    pub fn new(question: Question, partition: &'a TopicPartition) -> Inquiry<'a> {
        Inquiry {
            question,
            partition,
            has_beginning: false,
            is_ambiguous: false,
            last_decided: Timestamp::NONE,
            count: 0,
            first: None,
            alike: 0,
            raised: None,
            is_current: false,
            is_pending: false,
            state: None,
            updated: Timestamp::NONE,
        }
    }

    /// Notes that the coordinator's log lacks records before the next one.
    pub fn note_gap(&mut self) {
        self.has_beginning &= 1 < self.count;
    }

    /// Takes the next record, of any producer.
    pub fn take(&mut self, it: &Transaction) {
        let Question { producer_id, epoch, previous_marker, .. } = self.question;
        if it.producer_id != producer_id && it.previous_producer_id != producer_id {
            return;
        }
        self.state = Some(it.state);
        self.updated = it.updated;
        self.is_current = it.version.raises_epoch()
            && (it.state, it.producer_id, it.epoch) == (State::Ongoing, producer_id, epoch);
        self.is_pending = (it.producer_id, it.epoch) == (producer_id, epoch)
            && (it.state == State::Ongoing || it.state.is_prepared())
            && it.partitions.contains(self.partition);
        if it.producer_id != producer_id {
            return;
        }
        let is_before = (it.state == State::Empty && it.epoch <= epoch)
            || previous_marker.is_some_and(|time| it.updated <= time);
        self.has_beginning |= is_before && self.count == 0;
        let rise = i32::from(it.epoch.0) - i32::from(epoch.0);
        let own_rise = i32::from(it.version.raises_epoch());
        let is_commit = matches!(it.state, State::PrepareCommit | State::CompleteCommit);
        if is_commit && (own_rise, rise) == (1, 1) {
            self.raised.get_or_insert(it.updated);
        }
        if it.state.is_prepared() && own_rise <= rise && it.partitions.contains(self.partition) {
            self.take_decision(it);
        }
    }

    /// Returns the transaction's outcome according to the records taken so far.
    pub fn decision(&self) -> Decision {
        match self.proven() {
            // An abort would fence nobody: the producer would be told that its commit succeeded.
            Decision::Unknown if self.is_pending && self.question.is_at_log_end => {
                Decision::Continues
            }
            decision => decision,
        }
    }

    fn proven(&self) -> Decision {
        let Question { epoch, next_marker, is_adjacent, has_ended, .. } = self.question;
        let is_unwritten = next_marker.is_none() && self.state.is_some_and(State::is_prepared);
        if let Some(time) = self.raised {
            let is_next = next_marker.is_some_and(|it| i32::from(it.0.0) == i32::from(epoch.0) + 1);
            let goes_on = is_next || (is_unwritten && self.updated == time);
            return match goes_on {
                true => Decision::Continues,
                false => Decision::Ended { commits: true, time },
            };
        }
        if self.is_current && next_marker.is_none() {
            return Decision::Continues;
        }
        if !self.has_beginning || self.is_ambiguous {
            return Decision::Unknown;
        }
        let is_ongoing = next_marker.is_none() && self.state == Some(State::Ongoing);
        let is_last = |(_, time)| self.count == 1 && time == self.updated;
        let has_own = next_marker.is_some() || (is_unwritten && self.first.is_some_and(is_last));
        // Unless they are adjacent, the first decisions may be of transactions that the partition
        // no longer has. Then all that can be this one's must agree.
        let is_closed = next_marker.is_none() && !is_ongoing && !is_unwritten;
        let is_certain = |lost| {
            is_adjacent
                || ((has_ended || is_closed) && lost <= self.alike)
                || (next_marker.is_some() && self.alike == self.count)
        };
        match (self.count.checked_sub(usize::from(has_own)), self.first) {
            (Some(0), _) if has_own || is_ongoing => Decision::Continues,
            (Some(lost @ 1..), Some((commits, time))) if is_certain(lost) => {
                Decision::Ended { commits, time }
            }
            _ => Decision::Unknown,
        }
    }

    fn take_decision(&mut self, it: &Transaction) {
        let Question { previous_marker, next_marker, .. } = self.question;
        self.is_ambiguous |= it.updated < std::mem::replace(&mut self.last_decided, it.updated);
        let is_between = previous_marker.is_none_or(|time| time <= it.started)
            && next_marker.is_none_or(|(_, time)| it.updated <= time);
        if !is_between {
            return;
        }
        // It may be the decision of the previous marker, all within a millisecond.
        self.is_ambiguous |= previous_marker == Some(it.updated);
        let commits = it.state == State::PrepareCommit;
        let (first, _) = *self.first.get_or_insert((commits, it.updated));
        self.alike += usize::from(self.alike == self.count && commits == first);
        self.count += 1;
    }
}
