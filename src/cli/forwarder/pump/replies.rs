//! Takes the hub's answers.

use std::time::Duration;

use tokio::time::Instant;

use super::routing::Path;
use super::{Pump, Source, millis};
use crate::client::{ClientError, ProduceOutcome, ProducerIdentity, TopicPartition};
use crate::forward::{Answer, Contents, Finding, Flight, Outcome, Place};
use crate::forwarder::sides::{Channel, Local};
use crate::forwarder::trouble::{Trouble, mend_of_record};
use crate::forwarder::verification::Failure;
use crate::wire::error::ErrorCode;

/// No hub hangs up on a batch of less than this for its size.
const LARGE_BATCH_BYTES: usize = 8 << 10;

/// The result of a task that has asked the hub.
pub(super) enum Reply<C> {
    Verified { path: Path<C>, result: Result<Finding, Failure> },
    ProducerId { path: Path<C>, result: Result<ProducerIdentity, ClientError> },
    Produced { path: Path<C>, flight: Flight, produced: Produced },
}

/// The result of sending a batch.
pub(super) struct Produced {
    pub contents: Contents,
    pub result: Result<ProduceOutcome, ClientError>,
    /// The hub's end and leader epoch after the batch, if they were asked for.
    pub seen: Option<Place>,
    pub sent: Instant,
    pub elapsed: Duration,
}

impl<L: Local, C: Channel> Pump<L, C> {
    pub(super) fn handle(&mut self, reply: Reply<C>) {
        match reply {
            Reply::Verified { path, result } => {
                self.questions -= 1;
                self.verified(&path, result);
            }
            Reply::ProducerId { path, result } => {
                self.questions -= 1;
                self.identified(&path, result);
            }
            Reply::Produced { path, flight, produced } => {
                self.end_flight(&path, flight, &produced);
                self.answered(&path, produced);
            }
        }
    }

    /// Reports what has become of the batch at `offset`, and of the hub's error for it.
    pub(super) fn conclude(
        &mut self,
        at: &TopicPartition,
        offset: i64,
        outcome: Outcome,
        error: Option<&ClientError>,
    ) {
        let cause = error.map_or("the batch is divided".to_owned(), ClientError::to_string);
        match outcome {
            Outcome::Forwarded { batch, may_repeat } => {
                self.source(at).trouble = None;
                self.report.forwarded(&batch);
                if may_repeat {
                    let why = "an answer was lost, and the hub may not have recognized the batch. \
                               The right to read the topic lets the forwarder look for it";
                    self.report.possible_repeats(at, offset, batch.records, why);
                }
            }
            Outcome::Renumbered(records) => {
                let why = format!("an answer was lost, and now {cause}");
                self.report.possible_repeats(at, offset, records, &why);
            }
            Outcome::Refused(offset) => {
                let cause = format!("the record at offset {offset} is refused: {cause}");
                let trouble = Trouble::new(cause, error.map_or("", mend_of_record));
                self.source(at).trouble = Some(trouble.or_skip(at, offset));
            }
            Outcome::Skipped(offset) => self.report.skipped(at, offset, &cause),
            Outcome::Replanned | Outcome::Retried => {}
        }
    }

    /// The partition of a path, unless its topic was deleted. Another topic may have its name.
    fn source_of(&mut self, path: &Path<C>) -> Option<&mut Source> {
        self.sources.get_mut(&path.at).filter(|source| source.state.topic_id() == path.topic_id)
    }

    fn verified(&mut self, path: &Path<C>, result: Result<Finding, Failure>) {
        let now_ms = self.now_ms();
        let Some(source) = self.source_of(path) else { return };
        let (error, reading_ms) = match result {
            Ok(finding) => {
                let applies = source.state.verified(path.link_number, finding);
                if !source.state.has_records() {
                    source.due_since_ms = None;
                    source.trouble = None;
                }
                if applies {
                    source.must_verify = false;
                    self.report.verdict(&path.at, finding.verdict);
                }
                return;
            }
            Err(Failure::Local(error)) => {
                source.state.verification_failed(None, now_ms);
                source.trouble = Some(Trouble::local(&error));
                return;
            }
            Err(Failure::Hub(error)) => (error, None),
            Err(Failure::Reading(error, began)) => (error, Some(millis(began.elapsed()))),
        };
        source.state.verification_failed(reading_ms, now_ms);
        source.trouble = Some(Trouble::at_hub(&error));
        self.hub.doubt_leader(&path.at.topic, path.hub_at.partition);
        self.hub.note_error(&error);
    }

    fn identified(&mut self, path: &Path<C>, result: Result<ProducerIdentity, ClientError>) {
        let now_ms = self.now_ms();
        // Two holders of one id have got it at different times, or have different names.
        let random = L::time(&self.server).0.unsigned_abs() + u64::from(self.rules.spread);
        let Some(source) = self.source_of(path) else { return };
        source.is_awaiting_producer = false;
        match result {
            Ok(producer) if source.state.hub_name() == Some(&path.hub_topic.full_name) => {
                source.state.identify(producer.id, producer.epoch, random);
            }
            Ok(_) => {}
            Err(error) => {
                source.fail(Trouble::at_hub(&error), now_ms);
                // A broker that has lost its controllers runs out of ids.
                self.hub.doubt_leader(&path.at.topic, path.hub_at.partition);
                self.hub.note_error(&error);
            }
        }
    }

    fn end_flight(&mut self, path: &Path<C>, flight: Flight, produced: &Produced) {
        match &produced.result {
            // A quota answers at once, and asks for the pause that a slow link would have taken.
            Ok(outcome) => {
                let throttle_ms = u64::try_from(outcome.throttle_ms).unwrap_or(0);
                let took_ms = millis(produced.elapsed) + throttle_ms;
                self.window.answered(flight, took_ms);
                let sent_ms = millis(produced.sent - self.started);
                self.hub.throttle(&path.link.address, sent_ms + took_ms);
            }
            Err(ClientError::Timeout { .. }) => self.window.timed_out(flight),
            Err(_) => self.window.release(flight),
        }
    }

    fn answered(&mut self, path: &Path<C>, produced: Produced) {
        let Produced { contents, result, seen, .. } = produced;
        let index = result.as_ref().ok().and_then(|outcome| outcome.first_invalid);
        let result = result.and_then(|outcome| outcome.result);
        let answer = match &result {
            Ok(stored) => {
                let base_offset = (0 <= stored.base_offset).then_some(stored.base_offset);
                Answer::Stored { base_offset, seen }
            }
            Err(error) => answer_of(error, index),
        };
        let error = result.err();

        let now_ms = self.now_ms();
        let time = L::time(&self.server);
        let Some(offset) = self.source_of(path).map(|source| source.state.place().offset) else {
            return;
        };
        let trouble = error.as_ref().map(|error| self.trouble_of(path, offset, &contents, error));
        let receipt_bytes_max = self.setup.config.memory_bytes / 8 / self.sources.len();
        let source = self.source(&path.at);
        source.trouble = trouble;
        let outcome = source.state.answered(answer, time, now_ms);
        source.state.limit_receipts(receipt_bytes_max);
        if !source.state.trusts_hub() {
            self.hub.doubt_leader(&path.at.topic, path.hub_at.partition);
        }
        error.iter().for_each(|error| self.hub.note_error(error));
        self.conclude(&path.at, offset, outcome, error.as_ref());
    }

    fn trouble_of(
        &self,
        path: &Path<C>,
        offset: i64,
        batch: &Contents,
        error: &ClientError,
    ) -> Trouble {
        if !matches!(error, ClientError::Lost { .. }) {
            return Trouble::at_hub(error);
        }
        let trouble = Trouble::of_hangup(error, batch.sent_bytes);
        let is_large_record = batch.records == 1 && LARGE_BATCH_BYTES <= batch.sent_bytes;
        if is_large_record { trouble.or_skip(&path.at, offset) } else { trouble }
    }
}

fn answer_of(error: &ClientError, first_invalid: Option<i32>) -> Answer {
    match error.code() {
        Some(ErrorCode::DuplicateSequenceNumber) => {
            Answer::Stored { base_offset: None, seen: None }
        }
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => Answer::TooLarge,
        Some(ErrorCode::InvalidTimestamp | ErrorCode::InvalidRecord) => {
            Answer::Invalid { index: first_invalid }
        }
        Some(ErrorCode::CorruptMessage) => Answer::Corrupt,
        Some(ErrorCode::UnknownServerError) => Answer::UnknownError,
        Some(ErrorCode::OutOfOrderSequenceNumber) => Answer::OutOfOrder,
        Some(ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch) => {
            Answer::UnknownProducer
        }
        _ => Answer::Failed,
    }
}
