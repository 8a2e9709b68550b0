//! Turns invalid records into records of a dead-letter topic.
//!
//! A dead letter has no key and the time of the request, and is cut to the topic's size limit. So a
//! topic that [`find`] has accepted rejects no dead letter.

use super::batches::{Batch, Batcher, Header, Record};
use super::destination::Destination;
use super::memory::Memory;
use crate::format::batch::HEADER_BYTES;
use crate::format::names::TopicName;
use crate::rest::caller::Caller;
use crate::rest::error::RestError;

/// An upper bound for a dead letter's batch without value, cause and topic name.
const OVERHEAD_BYTES: usize = HEADER_BYTES + 112;
/// The least room for value and cause that makes a dead letter useful.
const ROOM_BYTES_MIN: usize = 64;

/// Packs the dead letters of one request into batches.
pub struct DeadLetters<'a> {
    batcher: Batcher<'a>,
    /// The topic to which the records were sent.
    source: &'a TopicName,
}

impl<'a> DeadLetters<'a> {
    pub fn new(destination: &'a Destination, source: &'a TopicName) -> DeadLetters<'a> {
        DeadLetters { batcher: Batcher::new(destination, 0), source }
    }

    /// The bytes that a dead letter's value and cause may have together.
    pub fn room_bytes(&self) -> usize {
        room_bytes(self.batcher.destination, self.source)
    }

    /// Adds a dead letter. If the room is short, the value and the cause may each use half of it.
    pub fn push(
        &mut self,
        original: &[u8],
        line: u64,
        cause: &str,
        memory: &mut Memory,
    ) -> Result<(), RestError> {
        let room = self.room_bytes();
        let room_for_cause = room - original.len().min(room / 2);
        let cause = &cause[..cause.floor_char_boundary(room_for_cause)];
        let room_for_value = room - cause.len();
        let value = &original[..original.len().min(room_for_value)];

        let mut digits = itoa::Buffer::new();
        let all_headers: [Header<'_>; 4] = [
            ("error.cause", cause),
            ("error.topic", self.source.as_str()),
            ("error.line", digits.format(line)),
            ("error.truncated", "true"),
        ]
        .map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
        let is_truncated = value.len() < original.len();
        let headers = if is_truncated { &all_headers[..] } else { &all_headers[..3] };

        let record = Record {
            line,
            partition: None,
            timestamp: None,
            key: None,
            value: Some(value),
            headers,
        };
        self.batcher.push(&record, memory).map_err(mark_error)?;
        Ok(())
    }

    pub fn finish(self, memory: &mut Memory) -> Result<Vec<Batch>, RestError> {
        self.batcher.finish(memory).map_err(mark_error)
    }
}

/// Looks up the dead-letter topic for a write to `source`, with the caller's rights.
pub async fn find(
    caller: &Caller,
    name: &TopicName,
    source: &TopicName,
) -> Result<Destination, RestError> {
    if name.collides_with(source) {
        return Err(RestError::bad_request(format!(
            "dead_letter_topic must differ from {source}; use a name such as {source}-dead"
        )));
    }
    let destination = Destination::find(caller, name).await.map_err(mark_error)?;
    check(&destination, source)?;
    Ok(destination)
}

/// Refuses a topic whose settings would reject dead letters.
pub fn check(destination: &Destination, source: &TopicName) -> Result<(), RestError> {
    let why = if destination.config.cleanup_policy.compact {
        "is compacted, but dead letters have no key; use a topic with cleanup.policy=delete"
    } else if room_bytes(destination, source) < ROOM_BYTES_MIN {
        "has no room for a dead letter; set its max.message.bytes to at least 1024"
    } else {
        return Ok(());
    };
    Err(mark_error(RestError::bad_request(format!("topic {} {why}", destination.name))))
}

/// Marks an error as one that concerns the dead-letter topic.
pub fn mark_error(mut error: RestError) -> RestError {
    error.message.insert_str(0, "dead_letter_topic: ");
    error
}

fn room_bytes(destination: &Destination, source: &TopicName) -> usize {
    let fixed = OVERHEAD_BYTES + source.as_str().len();
    destination.before_compression(destination.batch_bytes_max).saturating_sub(fixed)
}
