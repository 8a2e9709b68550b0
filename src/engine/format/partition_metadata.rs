//! `partition.metadata`: which topic a partition's directory belongs to.
//!
//! ```text
//! version: 0
//! topic_id: kD7F0aVNRkO1yHkMyR0M0A      no newline at the end
//! ```

use crate::format::id::{self, IdError};
use crate::format::{flipped_bit, text};
use crate::units::TopicId;

/// Name of the file.
pub const FILE_NAME: &str = "partition.metadata";

/// The reason why the file cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartitionMetadataError {
    /// The file is not UTF-8.
    #[error("partition.metadata is not text")]
    NotText,
    /// The first line isn't `version: N` with N of 0 or more.
    #[error("partition.metadata doesn't begin with a version")]
    Version,
    /// The second line isn't `topic_id: ...`.
    #[error("partition.metadata has no topic id in its second line")]
    NoId,
    /// The topic id doesn't parse.
    #[error("partition.metadata: {0}")]
    Id(#[from] IdError),
    /// The topic id is all zeros, which means "none".
    #[error("partition.metadata has the topic id that means none")]
    Zero,
}

/// Parses the file. Like Kafka, it accepts a version above 0.
///
/// # Errors
/// [`PartitionMetadataError`].
pub fn parse(bytes: &[u8]) -> Result<TopicId, PartitionMetadataError> {
    let text = text::of(bytes).ok_or(PartitionMetadataError::NotText)?;
    let mut lines = text::lines(text).map(|(_, line)| line);
    let mut next_value = |key: &str| value_of(lines.next()?, key);

    let version = next_value("version").ok_or(PartitionMetadataError::Version)?;
    let is_number = !version.is_empty() && version.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number {
        return Err(PartitionMetadataError::Version);
    }

    let encoded_id = next_value("topic_id").ok_or(PartitionMetadataError::NoId)?;
    let topic_id = TopicId(id::decode(encoded_id)?);
    if topic_id == TopicId::ZERO {
        return Err(PartitionMetadataError::Zero);
    }
    Ok(topic_id)
}

/// Returns the file's content.
pub fn print(topic_id: TopicId) -> String {
    format!("version: 0\ntopic_id: {}", id::encode(topic_id.0))
}

/// Whether `bytes` differ from this topic's file in at most one byte. Topic ids are random, so no
/// other topic's file is that similar.
pub fn is_nearly(bytes: &[u8], topic_id: TopicId) -> bool {
    flipped_bit::is_within_a_byte(bytes, print(topic_id).as_bytes())
}

/// The value of a `key: value` line, if the line has the expected key.
fn value_of<'a>(line: &'a str, expected_key: &str) -> Option<&'a str> {
    let (key, value) = line.split_once(':')?;
    (key == expected_key).then_some(value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_as_kafka_writes_it() {
        let topic_id = TopicId([7; 16]);
        let text = print(topic_id);
        assert_eq!(text.len(), 43);
        assert_eq!(parse(text.as_bytes()), Ok(topic_id));
        let newer = text.replace("version: 0", "version:   1") + "\n";
        assert_eq!(parse(newer.as_bytes()), Ok(topic_id));
    }

    #[test]
    fn each_fault_is_told_apart() {
        use PartitionMetadataError::*;
        let check = |text: &str, fault| assert_eq!(parse(text.as_bytes()), Err(fault), "{text}");
        check("", Version);
        check("version: -1\ntopic_id: x", Version);
        check("version: 0", NoId);
        check("version: 0\nid: AAAAAAAAAAAAAAAAAAAAAQ", NoId);
        check("version: 0\ntopic_id: abc", Id(IdError::Length(3)));
        check("version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAA", Zero);
        assert_eq!(parse(&[0xff]), Err(NotText));
    }
}
