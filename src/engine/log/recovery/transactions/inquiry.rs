//! Determines how a past transaction ended, from the records of `__transaction_state`.
//!
//! A *decision* is a record in which the coordinator prepares a commit or an abort. The records
//! name no offsets. But each decision that includes a partition led to one marker there, so a lost
//! marker is identified by its place between the producer's intact markers. Decisions and markers
//! carry the times of one clock. With transaction version 2, a commit is also identified by the
//! epoch to which it raises the producer.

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
    last_decision_time: Timestamp,
    /// The number of decisions between the two intact markers, including the later marker's.
    decision_count: usize,
    /// The first decision between the two intact markers.
    first_decision: Option<DecisionRecord>,
    /// The number of consecutive decisions, from the first on, with the first decision's outcome.
    same_outcome_count: usize,
    /// The time of the commit decision that raised the transaction's epoch.
    epoch_commit_time: Option<Timestamp>,
    /// Whether the last record says that the transaction in question is ongoing. Only an epoch of
    /// transaction version 2 identifies the transaction.
    is_proven_ongoing: bool,
    /// Whether the last record has a transaction of this epoch whose marker is yet to come.
    is_marker_pending: bool,
    /// The state in the producer's last record.
    last_state: Option<State>,
    /// The time of the producer's last record.
    last_record_time: Timestamp,
}

/// The outcome and the time of one decision.
#[derive(Clone, Copy, Debug)]
struct DecisionRecord {
    commits: bool,
    time: Timestamp,
}

impl<'a> Inquiry<'a> {
    /// Begins an inquiry that has seen no record yet.
    pub fn new(question: Question, partition: &'a TopicPartition) -> Inquiry<'a> {
        Inquiry {
            question,
            partition,
            has_beginning: false,
            is_ambiguous: false,
            last_decision_time: Timestamp::NONE,
            decision_count: 0,
            first_decision: None,
            same_outcome_count: 0,
            epoch_commit_time: None,
            is_proven_ongoing: false,
            is_marker_pending: false,
            last_state: None,
            last_record_time: Timestamp::NONE,
        }
    }

    /// Notes that the coordinator's log lacks records before the next one.
    pub fn note_gap(&mut self) {
        // After two decisions, the first is known to belong to a lost marker whatever follows.
        if self.decision_count < 2 {
            self.has_beginning = false;
        }
    }

    /// Takes the next record, which may be of any producer.
    pub fn take(&mut self, record: &Transaction) {
        let Question { producer_id, epoch, previous_marker, .. } = self.question;
        let is_same_producer = record.producer_id == producer_id;
        if !is_same_producer && record.previous_producer_id != producer_id {
            return;
        }

        self.last_state = Some(record.state);
        self.last_record_time = record.updated;
        let raises_epoch = record.version.raises_epoch();
        let is_same_epoch = is_same_producer && record.epoch == epoch;
        let is_ongoing = record.state == State::Ongoing;
        self.is_proven_ongoing = raises_epoch && is_same_epoch && is_ongoing;
        self.is_marker_pending = is_same_epoch
            && (is_ongoing || record.state.is_prepared())
            && record.partitions.contains(self.partition);
        // After a change of the producer id, the record's epoch is unrelated to the transaction's.
        if !is_same_producer {
            return;
        }

        let precedes_transaction = (record.state == State::Empty && record.epoch <= epoch)
            || previous_marker.is_some_and(|marker_time| record.updated <= marker_time);
        if precedes_transaction && self.decision_count == 0 {
            self.has_beginning = true;
        }

        let epoch_rise = i32::from(record.epoch.0) - i32::from(epoch.0);
        let is_commit = matches!(record.state, State::PrepareCommit | State::CompleteCommit);
        if is_commit && raises_epoch && epoch_rise == 1 {
            self.epoch_commit_time.get_or_insert(record.updated);
        }

        // A decision with a lower epoch is about an earlier transaction.
        let epoch_rise_min = if raises_epoch { 1 } else { 0 };
        if record.state.is_prepared()
            && epoch_rise_min <= epoch_rise
            && record.partitions.contains(self.partition)
        {
            self.take_decision(record);
        }
    }

    /// Returns the transaction's outcome according to the records taken so far.
    pub fn decision(&self) -> Decision {
        match self.proven_decision() {
            // The coordinator has yet to write this transaction's marker. An abort by recovery
            // would fence nobody, so the producer would be told that its commit succeeded.
            Decision::Unknown if self.is_marker_pending && self.question.is_at_log_end => {
                Decision::Continues
            }
            decision => decision,
        }
    }

    fn proven_decision(&self) -> Decision {
        if let Some(commit_time) = self.epoch_commit_time {
            return self.decision_by_epoch(commit_time);
        }
        if self.is_proven_ongoing && self.question.next_marker.is_none() {
            return Decision::Continues;
        }
        if !self.has_beginning || self.is_ambiguous {
            return Decision::Unknown;
        }
        self.decision_by_count()
    }

    /// Decides a transaction whose commit is identified by its epoch. The marker of that commit is
    /// lost, unless it is the producer's next marker or is yet to be written.
    fn decision_by_epoch(&self, commit_time: Timestamp) -> Decision {
        let Question { epoch, next_marker, .. } = self.question;
        let is_next_marker = next_marker
            .is_some_and(|(marker_epoch, _)| i32::from(marker_epoch.0) == i32::from(epoch.0) + 1);
        let is_unwritten = self.is_last_marker_unwritten() && self.last_record_time == commit_time;
        if is_next_marker || is_unwritten {
            Decision::Continues
        } else {
            Decision::Ended { commits: true, time: commit_time }
        }
    }

    /// Decides a transaction by counting the decisions whose markers the partition lacks.
    fn decision_by_count(&self) -> Decision {
        let Question { next_marker, is_adjacent, has_ended, .. } = self.question;
        let has_next_marker = next_marker.is_some();
        let is_ongoing = !has_next_marker && self.last_state == Some(State::Ongoing);
        let is_unwritten = self.is_last_marker_unwritten();

        // One of the decisions does not count as lost if its marker is the producer's next intact
        // marker, or is yet to be written.
        let is_last_record_only_decision = self.decision_count == 1
            && self.first_decision.is_some_and(|first| first.time == self.last_record_time);
        let is_one_explained = has_next_marker || (is_unwritten && is_last_record_only_decision);
        let explained_count = usize::from(is_one_explained);
        let Some(lost_count) = self.decision_count.checked_sub(explained_count) else {
            return Decision::Unknown;
        };
        if lost_count == 0 {
            let continues = is_one_explained || is_ongoing;
            return if continues { Decision::Continues } else { Decision::Unknown };
        }

        // Unless the previous marker is adjacent to the transaction, the first decisions may be
        // about transactions that the partition no longer has. Then all decisions that can be about
        // this transaction must have the same outcome.
        let is_closed = !has_next_marker && !is_ongoing && !is_unwritten;
        let do_lost_agree = lost_count <= self.same_outcome_count;
        let do_all_agree = self.same_outcome_count == self.decision_count;
        let is_certain = is_adjacent
            || ((has_ended || is_closed) && do_lost_agree)
            || (has_next_marker && do_all_agree);
        match self.first_decision {
            Some(DecisionRecord { commits, time }) if is_certain => {
                Decision::Ended { commits, time }
            }
            Some(_) | None => Decision::Unknown,
        }
    }

    /// Whether the producer's last record is a decision whose marker may be yet to come.
    fn is_last_marker_unwritten(&self) -> bool {
        self.question.next_marker.is_none() && self.last_state.is_some_and(State::is_prepared)
    }

    /// Counts a decision if it lies between the producer's two intact markers.
    fn take_decision(&mut self, record: &Transaction) {
        let Question { previous_marker, next_marker, .. } = self.question;
        let was_clock_set_back = record.updated < self.last_decision_time;
        self.is_ambiguous |= was_clock_set_back;
        self.last_decision_time = record.updated;

        let is_between_markers = previous_marker.is_none_or(|time| time <= record.started)
            && next_marker.is_none_or(|(_, time)| record.updated <= time);
        if !is_between_markers {
            return;
        }
        // This decision may be the previous marker's, if both have the same time in milliseconds.
        self.is_ambiguous |= previous_marker == Some(record.updated);

        let commits = record.state == State::PrepareCommit;
        let decision = DecisionRecord { commits, time: record.updated };
        let first_decision = *self.first_decision.get_or_insert(decision);
        let do_all_agree = self.same_outcome_count == self.decision_count;
        if do_all_agree && commits == first_decision.commits {
            self.same_outcome_count += 1;
        }
        self.decision_count += 1;
    }
}
