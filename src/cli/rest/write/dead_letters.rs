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
    pub fn new(to: &'a Destination, source: &'a TopicName) -> DeadLetters<'a> {
        DeadLetters { batcher: Batcher::new(to, 0), source }
    }

    /// The bytes that a dead letter's value and cause may have together.
    pub fn room_bytes(&self) -> usize {
        room_bytes(self.batcher.to, self.source)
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
        let size = original.len();
        let cause = &cause[..cause.floor_char_boundary(room - size.min(room / 2))];
        let value = &original[..size.min(room - cause.len())];
        let mut digits = itoa::Buffer::new();
        let headers: [Header<'_>; 4] = [
            ("error.cause", cause),
            ("error.topic", self.source.as_str()),
            ("error.line", digits.format(line)),
            ("error.truncated", "true"),
        ]
        .map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
        let headers = if value.len() < size { &headers[..] } else { &headers[..3] };
        let partition = None;
        let timestamp = None;
        let key = None;
        let value = Some(value);
        let record = Record { line, partition, timestamp, key, value, headers };
        self.batcher.push(&record, memory).map(drop).map_err(in_context)
    }

    pub fn finish(self, memory: &mut Memory) -> Result<Vec<Batch>, RestError> {
        self.batcher.finish(memory).map_err(in_context)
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
    let to = Destination::find(caller, name).await.map_err(in_context)?;
    check(&to, source).map(|()| to)
}

/// Refuses a topic whose settings would reject dead letters.
pub fn check(to: &Destination, source: &TopicName) -> Result<(), RestError> {
    let why = if to.config.cleanup_policy.compact {
        "is compacted, but dead letters have no key; use a topic with cleanup.policy=delete"
    } else if room_bytes(to, source) < ROOM_BYTES_MIN {
        "has no room for a dead letter; set its max.message.bytes to at least 1024"
    } else {
        return Ok(());
    };
    Err(in_context(RestError::bad_request(format!("topic {} {why}", to.name))))
}

/// Marks an error as one that concerns the dead-letter topic.
pub fn in_context(mut error: RestError) -> RestError {
    error.message.insert_str(0, "dead_letter_topic: ");
    error
}

fn room_bytes(to: &Destination, source: &TopicName) -> usize {
    let fixed = OVERHEAD_BYTES + source.as_str().len();
    to.before_compression(to.batch_bytes_max).saturating_sub(fixed)
}
