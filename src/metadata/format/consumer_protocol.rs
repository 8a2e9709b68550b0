//! The `metadata` and the `assignment` of a member of a classic consumer group, in versions 0 to 3.
//! Kafka calls them `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`. The fields
//! that newer versions append are ignored.

use crate::format::compact::{CompactError, Reader};
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::format::java_text;
use crate::units::u64_of;

/// The first version of a subscription that lists the member's partitions.
const OWNED_FROM: i16 = 1;
/// The first version that has the generation in which those partitions were assigned.
const GENERATION_FROM: i16 = 2;
/// The first version with a rack.
const RACK_FROM: i16 = 3;
/// The newest version of an assignment.
const ASSIGNMENT_VERSION: i16 = 3;
/// The version in which subscriptions are written. It has no rack.
const SUBSCRIPTION_VERSION: i16 = 2;
/// The generation of a member that has had no assignment yet.
const NO_GENERATION: i32 = -1;

/// The smallest size of a string, which is the size of its length.
const TEXT_BYTES_MIN: usize = size_of::<i16>();
/// The smallest size of a topic with partitions: an empty name and a partition count.
const TOPIC_BYTES_MIN: usize = TEXT_BYTES_MIN + size_of::<i32>();

/// Topic names, each with its partition numbers.
pub type NamedPartitions = Vec<(String, Vec<i32>)>;

/// A member's subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscription {
    /// The version in which the member wrote the subscription.
    pub version: i16,
    /// The subscribed topics.
    pub topics: Vec<String>,
    /// The partitions that the member owns. The list is empty before version 1.
    pub owned: NamedPartitions,
    /// The generation in which `owned` was assigned, or -1 if the member does not say.
    pub generation: i32,
    /// The member's rack.
    pub rack: Option<String>,
}

impl Subscription {
    /// Decodes a member's metadata.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn decode(metadata: &[u8]) -> Result<Subscription, CompactError> {
        let mut reader = Reader::new(metadata);
        let version = reader.i16()?;
        let topics = read_array(&mut reader, TEXT_BYTES_MIN, read_text)?;
        let _user_data = read_user_data(&mut reader)?;
        let owned = if version >= OWNED_FROM { read_partitions(&mut reader)? } else { Vec::new() };
        let generation = if version >= GENERATION_FROM { reader.i32()? } else { NO_GENERATION };
        let rack = if version >= RACK_FROM { read_nullable_text(&mut reader)? } else { None };
        Ok(Subscription { version, topics, owned, generation, rack })
    }
}

/// A member's assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// The assigned partitions.
    pub partitions: NamedPartitions,
    /// Whether the assignor has added data of its own.
    pub has_user_data: bool,
}

impl Assignment {
    /// Decodes a member's assignment. Empty bytes mean that the member has no partitions.
    ///
    /// # Errors
    /// [`CompactError`].
    pub fn decode(assignment: &[u8]) -> Result<Assignment, CompactError> {
        if assignment.is_empty() {
            return Ok(Assignment { partitions: Vec::new(), has_user_data: false });
        }
        let mut reader = Reader::new(assignment);
        let _version = reader.i16()?;
        let partitions = read_partitions(&mut reader)?;
        let has_user_data = !read_user_data(&mut reader)?.is_empty();
        Ok(Assignment { partitions, has_user_data })
    }
}

/// Encodes an assignment for a member that writes its subscriptions in `version`.
///
/// # Panics
/// When a topic's name is longer than 32,767 bytes.
pub fn encode_assignment(version: i16, partitions: &[(String, Vec<i32>)]) -> Vec<u8> {
    let mut out = version.clamp(0, ASSIGNMENT_VERSION).to_be_bytes().to_vec();
    put_partitions(&mut out, partitions);
    put_no_user_data(&mut out);
    out
}

/// Encodes a subscription to `topics` for a member that was assigned `owned` in `generation`.
///
/// # Panics
/// When a topic's name is longer than 32,767 bytes.
pub fn encode_subscription(
    topics: &[String],
    owned: &[(String, Vec<i32>)],
    generation: i32,
) -> Vec<u8> {
    let mut out = SUBSCRIPTION_VERSION.to_be_bytes().to_vec();
    put_count(&mut out, topics.len());
    for topic in topics {
        put_text(&mut out, topic);
    }
    put_no_user_data(&mut out);
    put_partitions(&mut out, owned);
    out.extend_from_slice(&generation.to_be_bytes());
    out
}

/// Decodes only the subscribed topics from a member's metadata.
///
/// # Errors
/// [`CompactError`].
pub fn subscribed_topics(metadata: &[u8]) -> Result<Vec<String>, CompactError> {
    let mut reader = Reader::new(metadata);
    let _version = reader.i16()?;
    read_array(&mut reader, TEXT_BYTES_MIN, read_text)
}

fn put_partitions(out: &mut Vec<u8>, partitions: &[(String, Vec<i32>)]) {
    put_count(out, partitions.len());
    for (topic, numbers) in partitions {
        put_text(out, topic);
        put_count(out, numbers.len());
        for number in numbers {
            out.extend_from_slice(&number.to_be_bytes());
        }
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    let length = i16::try_from(text.len()).expect("a topic's name is short");
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

fn put_no_user_data(out: &mut Vec<u8>) {
    out.extend_from_slice(&(-1_i32).to_be_bytes());
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    let count = i32::try_from(count).expect("what is assigned fits a record");
    out.extend_from_slice(&count.to_be_bytes());
}

/// Reads an array whose items have at least `bytes_min` bytes each. Null is read as empty.
fn read_array<'a, T>(
    reader: &mut Reader<'a>,
    bytes_min: usize,
    mut read_item: impl FnMut(&mut Reader<'a>) -> Result<T, CompactError>,
) -> Result<Vec<T>, CompactError> {
    let count = usize::try_from(reader.i32()?).unwrap_or(0);
    let count_max = reader.left() / bytes_min;
    if count > count_max {
        return Err(CompactError::Truncated);
    }
    (0..count).map(|_| read_item(reader)).collect()
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<NamedPartitions, CompactError> {
    read_array(reader, TOPIC_BYTES_MIN, |reader| {
        let topic = read_text(reader)?;
        let partitions = read_array(reader, size_of::<i32>(), Reader::i32)?;
        Ok((topic, partitions))
    })
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, CompactError> {
    read_nullable_text(reader)?.ok_or(CompactError::Null)
}

/// Reads a nullable string. Clients write these strings, so malformed bytes are replaced as in a
/// request. The result may go into a record, which limits its length.
fn read_nullable_text(reader: &mut Reader<'_>) -> Result<Option<String>, CompactError> {
    let Ok(length) = usize::try_from(reader.i16()?) else { return Ok(None) };
    let text = java_text::text(reader.take(length)?);
    if text.len() > TEXT_BYTES_MAX {
        return Err(CompactError::LongText(u64_of(text.len())));
    }
    Ok(Some(text.into_owned()))
}

/// Reads the assignor's own data. Null is read as empty.
fn read_user_data<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], CompactError> {
    let length = usize::try_from(reader.i32()?).unwrap_or(0);
    reader.take(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_read_whatever_stands_behind_them() {
        let metadata = [0, 3, 0, 0, 0, 2, 0, 1, b'a', 0, 2, b'b', b'c', 0xff, 0xff, 0xff, 0xff, 9];
        let topics = subscribed_topics(&metadata);
        assert_eq!(topics, Ok(vec!["a".to_owned(), "bc".to_owned()]));
        assert_eq!(subscribed_topics(&metadata[..9]), Err(CompactError::Truncated));
        assert!(subscribed_topics(&[]).is_err());
    }

    #[test]
    fn a_subscription_has_what_its_version_has() {
        let topics = [0, 0, 0, 1, 0, 1, b'a', 0xff, 0xff, 0xff, 0xff];
        let owned = [0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 1, 0, 0, 0, 7];
        let rest = [0, 0, 0, 4, 0, 1, b'r'];
        let first = [&[0, 0][..], &topics].concat();
        let read = Subscription::decode(&first).expect("version 0");
        assert_eq!((read.topics.len(), read.owned.len(), read.rack), (1, 0, None));
        assert_eq!(read.generation, NO_GENERATION);
        let last = [&[0, 3][..], &topics, &owned, &rest].concat();
        let read = Subscription::decode(&last).expect("version 3");
        assert_eq!(read.owned, [("a".to_owned(), vec![7])]);
        assert_eq!((read.generation, read.rack.as_deref()), (4, Some("r")));
        for length in 0..last.len() {
            assert!(Subscription::decode(&last[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn an_assignment_comes_back_as_written() {
        let partitions = vec![("a".to_owned(), vec![0, 3]), ("bc".to_owned(), vec![1])];
        let bytes = encode_assignment(9, &partitions);
        assert_eq!(bytes[..2], [0, 3]);
        let read = Assignment::decode(&bytes).expect("it was written");
        assert_eq!((read.partitions, read.has_user_data), (partitions, false));
        assert_eq!(Assignment::decode(&[]).map(|assignment| assignment.partitions), Ok(Vec::new()));
    }
}
