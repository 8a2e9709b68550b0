//! The records of `__consumer_offsets`. They are written as Kafka 4.3.1 writes them
//! (`GroupCoordinatorRecordHelpers`), and the versions of older releases can be read too.
//!
//! ```text
//! key    type i16, fields in the plain encoding (a string has its length as i16)
//! value  version i16, fields: plain, or flexible as the schema of that version says
//! ```
//!
//! An offset is written in version 4, or in version 1 if the client has set its own retention. A
//! classic group is written in version 3, and everything else in version 0.

mod classic;
mod consumer;
mod offset;
mod share;

pub use classic::{GroupMetadata, MemberMetadata};
pub use consumer::{
    ClassicMember, CurrentAssignment, ModernMember, RegularExpression, TargetEpoch, TopicPartitions,
};
pub use consumer::{decode_group, decode_target, encode_group, encode_target};
pub use offset::CommittedOffset;
pub use share::{
    ShareAssignment, ShareCurrent, ShareEpoch, ShareGroupRecord, ShareSubscription, ShareTopic,
};

use super::compact::{CompactError, Reader};
use super::schema::SchemaError;

// The types of keys. Old releases of Kafka wrote offsets with type 0.
const OLD_OFFSET: i16 = 0;
const OFFSET: i16 = 1;
const CLASSIC_GROUP: i16 = 2;
const MODERN_GROUP: i16 = 3;
const PARTITION_METADATA: i16 = 4;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGULAR_EXPRESSION: i16 = 16;

/// A record's key. The first string of each variant is the group id. A *modern* group is one with
/// the consumer protocol (KIP-848).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Key {
    /// An offset that a group has committed (types 0 and 1).
    Offset {
        /// The group.
        group: String,
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// A classic group (type 2).
    Group(String),
    /// The epoch of a modern group (type 3).
    ModernGroup(String),
    /// The topics of a modern group, which Kafka has not written since 4.1 (type 4).
    PartitionMetadata(String),
    /// The member of a modern group that has this member id (type 5).
    Member(String, String),
    /// The epoch of a modern group's target assignment (type 6).
    TargetEpoch(String),
    /// The target assignment of the member with this id (type 7).
    Target(String, String),
    /// The current assignment of the member with this id (type 8).
    Current(String, String),
    /// The topics that match this regular expression (type 16).
    RegularExpression(String, String),
}

/// The reason why a record cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// The key's type belongs to a newer Kafka, or to a feature that this broker lacks.
    #[error("records of type {0} are not known")]
    Type(i16),
    /// The value's version is unknown.
    #[error("a value of type {key} has the unknown version {version}")]
    Version {
        /// The key's type.
        key: i16,
        /// The value's version.
        version: i16,
    },
    /// A field is truncated or malformed.
    #[error(transparent)]
    Field(#[from] CompactError),
    /// Decoding the record by its schema has failed.
    #[error(transparent)]
    Schema(#[from] SchemaError),
}

impl Key {
    /// The type that begins the key.
    pub fn number(&self) -> i16 {
        match self {
            Key::Offset { .. } => OFFSET,
            Key::Group(_) => CLASSIC_GROUP,
            Key::ModernGroup(_) => MODERN_GROUP,
            Key::PartitionMetadata(_) => PARTITION_METADATA,
            Key::Member(..) => MEMBER,
            Key::TargetEpoch(_) => TARGET_EPOCH,
            Key::Target(..) => TARGET,
            Key::Current(..) => CURRENT,
            Key::RegularExpression(..) => REGULAR_EXPRESSION,
        }
    }

    /// Encodes the key.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.number().to_be_bytes().to_vec();
        match self {
            Key::Offset { group, topic, partition } => {
                put_text(&mut out, group);
                put_text(&mut out, topic);
                out.extend_from_slice(&partition.to_be_bytes());
            }
            Key::Group(group)
            | Key::ModernGroup(group)
            | Key::PartitionMetadata(group)
            | Key::TargetEpoch(group) => put_text(&mut out, group),
            Key::Member(group, member)
            | Key::Target(group, member)
            | Key::Current(group, member) => {
                put_text(&mut out, group);
                put_text(&mut out, member);
            }
            Key::RegularExpression(group, expression) => {
                put_text(&mut out, group);
                put_text(&mut out, expression);
            }
        }
        out
    }

    /// Decodes a key.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &[u8]) -> Result<Key, RecordError> {
        let mut reader = Reader::new(bytes);
        let number = reader.i16()?;
        let mut read_text = || reader.plain_string().map(str::to_owned);
        let key = match number {
            OLD_OFFSET | OFFSET => {
                let group = read_text()?;
                let topic = read_text()?;
                let partition = reader.i32()?;
                Key::Offset { group, topic, partition }
            }
            CLASSIC_GROUP => Key::Group(read_text()?),
            MODERN_GROUP => Key::ModernGroup(read_text()?),
            PARTITION_METADATA => Key::PartitionMetadata(read_text()?),
            MEMBER => Key::Member(read_text()?, read_text()?),
            TARGET_EPOCH => Key::TargetEpoch(read_text()?),
            TARGET => Key::Target(read_text()?, read_text()?),
            CURRENT => Key::Current(read_text()?, read_text()?),
            REGULAR_EXPRESSION => Key::RegularExpression(read_text()?, read_text()?),
            other => return Err(RecordError::Type(other)),
        };
        reader.end()?;
        Ok(key)
    }
}

/// The longest string in the plain encoding. Callers must check names against this limit before
/// they encode them.
pub const TEXT_BYTES_MAX: usize = 32_767;

fn put_text(out: &mut Vec<u8>, text: &str) {
    let length = i16::try_from(text.len()).expect("names are held against TEXT_BYTES_MAX");
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

fn put_nullable_text(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_text(out, text),
        None => out.extend_from_slice(&(-1_i16).to_be_bytes()),
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = i32::try_from(bytes.len()).expect("a field is shorter than 2^31 bytes");
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(bytes);
}

fn read_bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], CompactError> {
    let length = usize::try_from(reader.i32()?).map_err(|_| CompactError::Null)?;
    reader.take(length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_come_back_as_written() {
        let group = "g".to_owned();
        let other = "other".to_owned();
        for key in [
            Key::Offset { group: group.clone(), topic: other.clone(), partition: 7 },
            Key::Group(group.clone()),
            Key::ModernGroup(group.clone()),
            Key::PartitionMetadata(group.clone()),
            Key::Member(group.clone(), other.clone()),
            Key::TargetEpoch(group.clone()),
            Key::Target(group.clone(), other.clone()),
            Key::Current(group.clone(), other.clone()),
            Key::RegularExpression(group, other),
        ] {
            assert_eq!(Key::decode(&key.encode()), Ok(key));
        }
    }

    #[test]
    fn a_key_of_an_offset_is_kafkas() {
        let key = Key::Offset { group: "g".to_owned(), topic: "tu".to_owned(), partition: 3 };
        let expected = [0, 1, 0, 1, b'g', 0, 2, b't', b'u', 0, 0, 0, 3];
        assert_eq!(key.encode(), expected);
        assert_eq!(Key::decode(&[0, 11, 0, 1, b'g']), Err(RecordError::Type(11)));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = Key::decode(&bytes);
            let _ = CommittedOffset::decode(&bytes);
            let _ = GroupMetadata::decode(&bytes);
            let _ = ModernMember::decode(&bytes);
            let _ = CurrentAssignment::decode(&bytes);
            let _ = TargetEpoch::decode(&bytes);
            let _ = consumer::decode_target(&bytes);
            let _ = RegularExpression::decode(&bytes);
            let _ = ShareGroupRecord::decode(&[0, 15, 0, 0], Some(&bytes));
        }
    }
}
