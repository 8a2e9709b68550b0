//! Records of groups with the consumer protocol (KIP-848). All values have version 0 and the
//! flexible encoding.

use bytes::Bytes;

use super::{CURRENT, MEMBER, MODERN_GROUP, REGULAR_EXPRESSION, RecordError, TARGET};
use crate::format::compact::{self, CompactError, Reader};
use crate::format::{read_compact_bytes, skip_tags};
use crate::units::{Timestamp, TopicId};

const VERSION: i16 = 0;
/// No struct in these records has more than one tagged field, and that field has this tag.
const TAG: u32 = 0;

/// The smallest size of a topic in an assignment: its id, its partition count and its tag count.
const TOPIC_BYTES_MIN: usize = size_of::<TopicId>() + 2;
/// The smallest size of a classic member's protocol: two lengths and a tag count.
const PROTOCOL_BYTES_MIN: usize = 3;

// A nullable struct begins with one of these markers.
const STRUCT_ABSENT: u8 = 0;
const STRUCT_PRESENT: u8 = 1;

/// Some partitions of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicPartitions {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition numbers.
    pub partitions: Vec<i32>,
    /// The epoch at which each partition was assigned. The list is empty if the epochs are unknown.
    pub epochs: Vec<i32>,
}

/// A member with its subscription (`ConsumerGroupMemberMetadataValue`). *Modern* means that its
/// group uses the consumer protocol.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ModernMember {
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The member's rack.
    pub rack: Option<String>,
    /// The client's own name.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The regular expression by which the member subscribes to topics.
    pub regex: Option<String>,
    /// The time that the member may take to give up partitions.
    pub rebalance_timeout_ms: i32,
    /// The assignor that the member prefers.
    pub assignor: Option<String>,
    /// The additional fields of a member that uses the classic protocol.
    pub classic: Option<ClassicMember>,
}

/// A member that speaks the classic protocol in a group with the consumer protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClassicMember {
    /// The time after which a silent member is removed.
    pub session_timeout_ms: i32,
    /// The name of each protocol that the member supports, with the member's metadata for it.
    pub protocols: Vec<(String, Bytes)>,
}

/// A member's current assignment (`ConsumerGroupCurrentMemberAssignmentValue`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CurrentAssignment {
    /// The member's epoch.
    pub epoch: i32,
    /// The member's previous epoch.
    pub previous_epoch: i32,
    /// The member's state: 0 stable, 1 revoking, 2 waiting for others to release, 127 unknown.
    pub state: i8,
    /// The partitions that the member owns.
    pub assigned: Vec<TopicPartitions>,
    /// The partitions that the member must give up.
    pub revoking: Vec<TopicPartitions>,
}

/// The epoch of a target assignment (`ConsumerGroupTargetAssignmentMetadataValue`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TargetEpoch {
    /// The epoch.
    pub epoch: i32,
    /// The time at which the assignment was computed, or 0 if that is unknown.
    pub timestamp: Timestamp,
}

/// The topics that match a regular expression (`ConsumerGroupRegularExpressionValue`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegularExpression {
    /// The topics.
    pub topics: Vec<String>,
    /// The version of the metadata with which the expression was resolved.
    pub version: i64,
    /// The time at which the expression was resolved.
    pub timestamp: Timestamp,
}

/// Starts a value by writing its version.
pub(super) fn start_value() -> Vec<u8> {
    VERSION.to_be_bytes().to_vec()
}

/// Checks a value's version, and returns a reader at its first field. `key_type` is only for the
/// error.
pub(super) fn value_reader(key_type: i16, bytes: &[u8]) -> Result<Reader<'_>, RecordError> {
    let mut reader = Reader::new(bytes);
    match reader.i16()? {
        VERSION => Ok(reader),
        version => Err(RecordError::Version { key: key_type, version }),
    }
}

pub(super) fn put_no_tags(out: &mut Vec<u8>) {
    compact::put_tagged(out, &[]);
}

/// Encodes a group's epoch and the hash of its topics' metadata. A hash of 0 is left out.
pub fn encode_group(epoch: i32, hash: i64) -> Vec<u8> {
    let mut out = start_value();
    out.extend_from_slice(&epoch.to_be_bytes());
    let tags = if hash == 0 { Vec::new() } else { vec![(TAG, hash.to_be_bytes().to_vec())] };
    compact::put_tagged(&mut out, &tags);
    out
}

/// Decodes a group's epoch and the hash of its topics' metadata.
pub fn decode_group(bytes: &[u8]) -> Result<(i32, i64), RecordError> {
    let mut reader = value_reader(MODERN_GROUP, bytes)?;
    let epoch = reader.i32()?;
    let hash = read_tagged_i64(&mut reader)?;
    reader.end()?;
    Ok((epoch, hash))
}

/// Reads the tagged fields of a struct whose only one is an `i64`. An absent field is 0.
fn read_tagged_i64(reader: &mut Reader<'_>) -> Result<i64, CompactError> {
    let mut value = 0;
    reader.tagged(|tag, mut field| {
        if tag == TAG {
            value = field.i64()?;
        }
        Ok(())
    })?;
    Ok(value)
}

impl TargetEpoch {
    /// Encodes a record's value. Its layout is that of a group's epoch, with the timestamp in place
    /// of the hash.
    pub fn encode(&self) -> Vec<u8> {
        encode_group(self.epoch, self.timestamp.0)
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &[u8]) -> Result<TargetEpoch, RecordError> {
        let (epoch, timestamp) = decode_group(bytes)?;
        Ok(TargetEpoch { epoch, timestamp: Timestamp(timestamp) })
    }
}

impl ModernMember {
    /// Encodes a record's value.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = start_value();
        compact::put_nullable_string(&mut out, self.instance.as_deref());
        compact::put_nullable_string(&mut out, self.rack.as_deref());
        compact::put_string(&mut out, &self.client_id);
        compact::put_string(&mut out, &self.client_host);
        compact::put_items(&mut out, &self.topics, |out, topic| compact::put_string(out, topic));
        compact::put_nullable_string(&mut out, self.regex.as_deref());
        out.extend_from_slice(&self.rebalance_timeout_ms.to_be_bytes());
        compact::put_nullable_string(&mut out, self.assignor.as_deref());

        // The tag is written even for null, because Kafka reads a missing tag as an empty struct.
        let classic = match &self.classic {
            Some(classic) => classic.encode(),
            None => vec![STRUCT_ABSENT],
        };
        compact::put_tagged(&mut out, &[(TAG, classic)]);
        out
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &[u8]) -> Result<ModernMember, RecordError> {
        let mut reader = value_reader(MEMBER, bytes)?;
        let owned = |text: Option<&str>| text.map(str::to_owned);
        let mut member = ModernMember {
            instance: owned(reader.nullable_string()?),
            rack: owned(reader.nullable_string()?),
            client_id: reader.string()?.to_owned(),
            client_host: reader.string()?.to_owned(),
            topics: read_texts(&mut reader)?,
            regex: owned(reader.nullable_string()?),
            rebalance_timeout_ms: reader.i32()?,
            assignor: owned(reader.nullable_string()?),
            classic: None,
        };
        reader.tagged(|tag, mut field| {
            // The field is a nullable struct, whose first byte is positive if the struct is
            // present.
            if tag == TAG && field.i8()? > 0 {
                member.classic = Some(ClassicMember::decode(&mut field)?);
            }
            Ok(())
        })?;
        reader.end()?;
        Ok(member)
    }
}

pub(super) fn read_texts(reader: &mut Reader<'_>) -> Result<Vec<String>, CompactError> {
    reader.items(1, |reader| reader.string().map(str::to_owned))
}

impl ClassicMember {
    fn encode(&self) -> Vec<u8> {
        let mut out = vec![STRUCT_PRESENT];
        out.extend_from_slice(&self.session_timeout_ms.to_be_bytes());
        compact::put_items(&mut out, &self.protocols, |out, (name, metadata)| {
            compact::put_string(out, name);
            compact::put_items(out, metadata, |out, byte| out.push(*byte));
            put_no_tags(out);
        });
        put_no_tags(&mut out);
        out
    }

    fn decode(reader: &mut Reader<'_>) -> Result<ClassicMember, CompactError> {
        let session_timeout_ms = reader.i32()?;
        let protocols = reader.items(PROTOCOL_BYTES_MIN, |reader| {
            let name = reader.string()?.to_owned();
            let metadata = read_compact_bytes(reader)?;
            skip_tags(reader)?;
            Ok((name, Bytes::from(metadata)))
        })?;
        skip_tags(reader)?;
        Ok(ClassicMember { session_timeout_ms, protocols })
    }
}

fn put_partitions(out: &mut Vec<u8>, topics: &[TopicPartitions]) {
    let put_i32 = |out: &mut Vec<u8>, number: &i32| out.extend_from_slice(&number.to_be_bytes());
    compact::put_items(out, topics, |out, topic| {
        out.extend_from_slice(&topic.topic_id.0);
        compact::put_items(out, &topic.partitions, put_i32);
        if topic.epochs.is_empty() {
            put_no_tags(out);
        } else {
            let mut epochs = Vec::new();
            compact::put_items(&mut epochs, &topic.epochs, put_i32);
            compact::put_tagged(out, &[(TAG, epochs)]);
        }
    });
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<Vec<TopicPartitions>, CompactError> {
    reader.items(TOPIC_BYTES_MIN, |reader| {
        let topic_id = TopicId(reader.array()?);
        let partitions = reader.items(size_of::<i32>(), Reader::i32)?;
        let mut epochs = Vec::new();
        reader.tagged(|tag, mut field| {
            if tag == TAG {
                epochs = field.nullable_items(size_of::<i32>(), Reader::i32)?.unwrap_or_default();
            }
            Ok(())
        })?;
        Ok(TopicPartitions { topic_id, partitions, epochs })
    })
}

/// Encodes a member's target assignment as a record's value.
pub fn encode_target(topics: &[TopicPartitions]) -> Vec<u8> {
    let mut out = start_value();
    put_partitions(&mut out, topics);
    put_no_tags(&mut out);
    out
}

/// Decodes a member's target assignment from a record's value.
pub fn decode_target(bytes: &[u8]) -> Result<Vec<TopicPartitions>, RecordError> {
    let mut reader = value_reader(TARGET, bytes)?;
    let topics = read_partitions(&mut reader)?;
    skip_tags(&mut reader)?;
    reader.end()?;
    Ok(topics)
}

impl CurrentAssignment {
    /// Encodes a record's value.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = start_value();
        out.extend_from_slice(&self.epoch.to_be_bytes());
        out.extend_from_slice(&self.previous_epoch.to_be_bytes());
        out.extend_from_slice(&self.state.to_be_bytes());
        put_partitions(&mut out, &self.assigned);
        put_partitions(&mut out, &self.revoking);
        put_no_tags(&mut out);
        out
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &[u8]) -> Result<CurrentAssignment, RecordError> {
        let mut reader = value_reader(CURRENT, bytes)?;
        let current = CurrentAssignment {
            epoch: reader.i32()?,
            previous_epoch: reader.i32()?,
            state: reader.i8()?,
            assigned: read_partitions(&mut reader)?,
            revoking: read_partitions(&mut reader)?,
        };
        skip_tags(&mut reader)?;
        reader.end()?;
        Ok(current)
    }
}

impl RegularExpression {
    /// Encodes a record's value.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = start_value();
        compact::put_items(&mut out, &self.topics, |out, topic| compact::put_string(out, topic));
        out.extend_from_slice(&self.version.to_be_bytes());
        out.extend_from_slice(&self.timestamp.0.to_be_bytes());
        put_no_tags(&mut out);
        out
    }

    /// Decodes a record's value.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &[u8]) -> Result<RegularExpression, RecordError> {
        let mut reader = value_reader(REGULAR_EXPRESSION, bytes)?;
        let topics = read_texts(&mut reader)?;
        let version = reader.i64()?;
        let timestamp = Timestamp(reader.i64()?);
        skip_tags(&mut reader)?;
        reader.end()?;
        Ok(RegularExpression { topics, version, timestamp })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::schema::GROUPS;

    fn read(key: i16, bytes: &[u8]) -> String {
        let read = GROUPS.values[&key].decode(VERSION, &bytes[2..]);
        read.expect("the schema's reader takes it").to_json()
    }

    #[test]
    fn epochs_come_back_as_written() {
        for (epoch, hash) in [(3, 0), (4, -9)] {
            let bytes = encode_group(epoch, hash);
            assert_eq!(decode_group(&bytes), Ok((epoch, hash)));
            read(3, &bytes);
        }
        let target = TargetEpoch { epoch: 5, timestamp: Timestamp(1_000) };
        assert_eq!(TargetEpoch::decode(&target.encode()), Ok(target));
        assert_eq!(
            read(6, &target.encode()),
            r#"{"assignmentEpoch":5,"assignmentTimestamp":1000}"#
        );
    }

    #[test]
    fn members_come_back_as_written() {
        let member = ModernMember {
            instance: None,
            rack: Some("r".to_owned()),
            client_id: "c".to_owned(),
            client_host: "/::1".to_owned(),
            topics: vec!["a".to_owned(), "b".to_owned()],
            regex: None,
            rebalance_timeout_ms: 300_000,
            assignor: Some("range".to_owned()),
            classic: None,
        };
        let classic = ClassicMember {
            session_timeout_ms: 45_000,
            protocols: vec![("range".to_owned(), Bytes::from_static(&[1, 2, 3]))],
        };
        // As Kafka 4.3.1 writes it: one tag of one byte says that there is no classic half.
        assert!(member.encode().ends_with(&[1, 0, 1, 0]), "{:?}", member.encode());
        for member in [member.clone(), ModernMember { classic: Some(classic), ..member }] {
            assert_eq!(ModernMember::decode(&member.encode()), Ok(member.clone()));
            read(5, &member.encode());
        }
    }

    #[test]
    fn assignments_come_back_as_written() {
        let topic =
            |epochs| TopicPartitions { topic_id: TopicId([7; 16]), partitions: vec![0, 3], epochs };
        let target = vec![topic(Vec::new())];
        assert_eq!(decode_target(&encode_target(&target)), Ok(target.clone()));
        read(7, &encode_target(&target));
        let current = CurrentAssignment {
            epoch: 4,
            previous_epoch: 3,
            state: 1,
            assigned: vec![topic(vec![2, 4])],
            revoking: target,
        };
        assert_eq!(CurrentAssignment::decode(&current.encode()), Ok(current.clone()));
        assert!(read(8, &current.encode()).contains(r#""assignmentEpochs":[2,4]"#));
        // An empty list is the default there, in spite of the schema's null (`TopicPartitions` of
        // `ConsumerGroupCurrentMemberAssignmentValue`): null is shown, the empty list is not.
        let with_epochs = |epochs: u8| {
            let mut bytes = vec![0; 2 + 4 + 4 + 1];
            bytes.push(2);
            bytes.extend_from_slice(&[1; 16]);
            bytes.extend_from_slice(&[2, 0, 0, 0, 7]);
            bytes.extend_from_slice(&[1, 0, 1, epochs]);
            bytes.extend_from_slice(&[1, 0]);
            read(8, &bytes)
        };
        assert!(with_epochs(0).contains(r#""assignmentEpochs":null"#), "{}", with_epochs(0));
        assert!(!with_epochs(1).contains("assignmentEpochs"), "{}", with_epochs(1));
        let regex = RegularExpression {
            topics: vec!["a".to_owned()],
            version: 9,
            timestamp: Timestamp(1_000),
        };
        assert_eq!(RegularExpression::decode(&regex.encode()), Ok(regex.clone()));
        read(16, &regex.encode());
    }
}
