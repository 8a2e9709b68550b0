//! An extension of Metadata, by which servers that forward to each other notice a circle.
//!
//! In a tagged field of a topic, which Apache Kafka ignores, a forwarder lists the ids of the
//! topics that its records have passed through, ending with its own. A hub that has forwarded to
//! one of those, and would forward the records again, refuses the topic with that id in the field.
//! A hub that has the sender's own topic refuses it with an empty field.

use bytes::Bytes;

use crate::units::TopicId;

/// The tag of both fields. Kafka numbers its own tags from 0.
pub const CIRCLE_TAG: i32 = 0x7563;

/// Writes a field.
pub fn encode(ids: &[TopicId]) -> Bytes {
    ids.iter().flat_map(|id| id.0).collect()
}

/// Reads a field.
pub fn decode(field: &[u8]) -> Vec<TopicId> {
    field.as_chunks().0.iter().copied().map(TopicId).collect()
}
