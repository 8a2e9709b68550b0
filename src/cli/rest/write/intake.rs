//! Runs the parser over a body, and routes each record: a valid one into the topic's batches, and
//! an invalid one according to the request's policy.

use super::batches::{Batch, Batcher, Record};
use super::dead_letters::DeadLetters;
use super::destination::Destination;
use super::invalid::Tally;
use super::memory::Memory;
use crate::ingest::{self, Cause, Options, ParseError, Parsed};
use crate::rest::error::RestError;

/// Collects the records of one request.
pub struct Intake<'a> {
    pub memory: &'a mut Memory,
    pub batcher: Batcher<'a>,
    pub dead_letters: Option<DeadLetters<'a>>,
    /// The invalid records so far. With `None`, the first invalid record refuses the request.
    pub invalid: Option<Tally>,
}

/// The batches of a request.
pub struct Batches {
    pub valid: Vec<Batch>,
    pub dead_letters: Vec<Batch>,
}

enum IntakeError {
    /// The parser cannot tell where the next record begins.
    Parse(ParseError),
    /// The request is refused for another reason than its syntax.
    Refusal(RestError),
}

impl From<ParseError> for IntakeError {
    fn from(error: ParseError) -> IntakeError {
        IntakeError::Parse(error)
    }
}

impl Intake<'_> {
    /// Adds a valid record, and returns its partition.
    pub fn push(&mut self, record: &Record<'_>) -> Result<i32, RestError> {
        self.batcher.push(record, self.memory)
    }

    /// Calls `add` for the records in a part of a body, and then `note` with the outcome, which is
    /// `None` for an invalid record. `lines_before` is the number of line breaks before the part.
    pub fn read<T>(
        &mut self,
        part: &[u8],
        mut options: Options,
        lines_before: u64,
        mut add: impl FnMut(&mut Self, Parsed<'_>) -> Result<T, RestError>,
        mut note: impl FnMut(&mut Memory, Option<T>) -> Result<(), RestError>,
    ) -> Result<ingest::Reading, RestError> {
        // A record that is too large for its topic may still fit into the dead-letter topic. A
        // record that the parser cuts then fills the whole room, and so is marked as truncated.
        let room = self.dead_letters.as_ref().map_or(0, DeadLetters::room_bytes);
        options.record_bytes_max = options.record_bytes_max.max(room);
        let destination = self.batcher.destination;
        let error_at =
            |cause: &Cause, line: u64| refusal(cause, destination).at_line(lines_before + line);

        let mut record_number = 0;
        let outcome = ingest::parse_each(part, &options, |record| {
            record_number += 1;
            let original = match &record {
                Ok(parsed) => parsed.value,
                Err(rejected) => rejected.bytes,
            };
            let outcome = match record {
                Ok(parsed) => add(self, Parsed { line: lines_before + parsed.line, ..parsed }),
                Err(rejected) => Err(error_at(&rejected.cause, rejected.line)),
            };
            let added = match outcome {
                Ok(added) => Some(added),
                Err(error) => {
                    self.reject(record_number, original, error).map_err(IntakeError::Refusal)?;
                    None
                }
            };
            note(self.memory, added).map_err(IntakeError::Refusal)
        });
        outcome.map_err(|failure| match failure {
            IntakeError::Refusal(error) => error,
            IntakeError::Parse(error) => error_at(&error.cause, error.line),
        })
    }

    /// Closes the open batches.
    pub fn finish(self) -> Result<Batches, RestError> {
        let valid = self.batcher.finish(self.memory)?;
        let dead_letters = match self.dead_letters {
            Some(dead_letters) => dead_letters.finish(self.memory)?,
            None => Vec::new(),
        };
        Ok(Batches { valid, dead_letters })
    }

    /// Applies the policy to the record with this number. An error without a line, such as a lack
    /// of memory, is not the record's fault, and fails the request under any policy.
    fn reject(
        &mut self,
        number: u64,
        original: &[u8],
        mut error: RestError,
    ) -> Result<(), RestError> {
        let Some((line, cause)) = error.line_and_cause() else { return Err(error) };
        let Some(tally) = &mut self.invalid else {
            // Some line holds several records, so the line alone may not identify this one.
            if line < number {
                error.message += &format!(" (record {number})");
            }
            return Err(error);
        };
        tally.add(number, line, cause)?;
        match &mut self.dead_letters {
            Some(dead_letters) => dead_letters.push(original, line, cause, self.memory),
            None => Ok(()),
        }
    }
}

fn refusal(cause: &Cause, destination: &Destination) -> RestError {
    match cause {
        Cause::TooLarge(_) => destination.record_too_large(),
        cause => RestError::bad_request(cause.to_string()),
    }
}
