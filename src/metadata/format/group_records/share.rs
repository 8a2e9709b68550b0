//! Records of share groups (KIP-932). All values have version 0 and the flexible encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::consumer::{put_no_tags, read_texts, start_value, value_reader};
use super::{RecordError, TargetEpoch, put_text};
use crate::format::compact::{self, CompactError, Reader};
use crate::format::skip_tags;
use crate::units::TopicId;

// The types of keys.
const MEMBER: i16 = 10;
const EPOCH: i16 = 11;
const TARGET_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;
const TOPICS: i16 = 15;

/// The state of every member, because share groups revoke nothing.
const STABLE: u8 = 0;

/// The least size of a topic in a list: its id, one length and the count of its tagged fields.
const TOPIC_BYTES_MIN: usize = size_of::<TopicId>() + 2;

/// The partitions of a member, by topic.
pub type ShareAssignment = Vec<(TopicId, Vec<i32>)>;

/// A record of a share group, without the group's id. An `Arc<str>` is a member id, and a value of
/// `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareGroupRecord {
    /// A member's subscription.
    Member(Arc<str>, Option<ShareSubscription>),
    /// The group epoch.
    Epoch(Option<ShareEpoch>),
    /// The group epoch for which the targets were computed.
    TargetEpoch(Option<TargetEpoch>),
    /// The assignment that a member gets with its next heartbeat.
    Target(Arc<str>, Option<ShareAssignment>),
    /// The assignment that was last sent to a member.
    Current(Arc<str>, Option<ShareCurrent>),
    /// The topics for which the share coordinator may have state.
    Topics(Option<BTreeMap<TopicId, ShareTopic>>),
}

/// Kafka's `ShareGroupMemberMetadataValue`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ShareSubscription {
    /// The member's rack.
    pub rack: Option<String>,
    /// The client's own name.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The names of the subscribed topics.
    pub topics: Vec<String>,
}

/// Kafka's `ShareGroupMetadataValue`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareEpoch {
    /// The group epoch.
    pub epoch: i32,
    /// The hash of the subscribed topics.
    pub hash: i64,
}

/// Kafka's `ShareGroupCurrentMemberAssignmentValue`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ShareCurrent {
    /// The member's epoch.
    pub epoch: i32,
    /// The epoch that a member still has if it missed the last response.
    pub previous_epoch: i32,
    /// The member's partitions.
    pub assigned: ShareAssignment,
}

/// One topic's entries in the three lists of `ShareGroupStatePartitionMetadataValue`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ShareTopic {
    /// The topic's name.
    pub name: String,
    /// The partitions that may lack state. None of them is in `initialized`.
    pub initializing: BTreeSet<i32>,
    /// The partitions that have state.
    pub initialized: BTreeSet<i32>,
    /// Whether the state of all partitions is being deleted. Both sets are then empty.
    pub is_deleting: bool,
}

impl ShareGroupRecord {
    /// The record's key.
    pub fn key(&self, group: &str) -> Vec<u8> {
        let (number, member) = match self {
            Self::Member(member, _) => (MEMBER, Some(member)),
            Self::Epoch(_) => (EPOCH, None),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Target(member, _) => (TARGET, Some(member)),
            Self::Current(member, _) => (CURRENT, Some(member)),
            Self::Topics(_) => (TOPICS, None),
        };
        let mut out = number.to_be_bytes().to_vec();
        put_text(&mut out, group);
        if let Some(member) = member {
            put_text(&mut out, member);
        }
        out
    }

    /// The record's value, or `None` for a tombstone.
    pub fn value(&self) -> Option<Vec<u8>> {
        let mut out = start_value();
        match self {
            Self::Member(_, subscription) => put_subscription(&mut out, subscription.as_ref()?),
            Self::Epoch(group_epoch) => {
                let ShareEpoch { epoch, hash } = group_epoch.as_ref()?;
                put_i32(&mut out, epoch);
                out.extend_from_slice(&hash.to_be_bytes());
            }
            Self::TargetEpoch(epoch) => return epoch.as_ref().map(TargetEpoch::encode),
            Self::Target(_, assignment) => put_assignment(&mut out, assignment.as_ref()?),
            Self::Current(_, current) => {
                let ShareCurrent { epoch, previous_epoch, assigned } = current.as_ref()?;
                put_i32(&mut out, epoch);
                put_i32(&mut out, previous_epoch);
                out.push(STABLE);
                put_assignment(&mut out, assigned);
            }
            Self::Topics(topics) => put_topics(&mut out, topics.as_ref()?),
        }
        put_no_tags(&mut out);
        Some(out)
    }

    /// Decodes a record, and returns the id of its group together with the record.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode<'a>(key: &'a [u8], value: Option<&[u8]>) -> Result<(&'a str, Self), RecordError> {
        let mut key = Reader::new(key);
        let number = key.i16()?;
        let group = key.plain_string()?;
        let mut read_member = || key.plain_string().map(Arc::from);
        let record = match number {
            MEMBER => Self::Member(read_member()?, read_value(number, value, read_subscription)?),
            EPOCH => Self::Epoch(read_value(number, value, read_epoch)?),
            TARGET_EPOCH => Self::TargetEpoch(value.map(TargetEpoch::decode).transpose()?),
            TARGET => Self::Target(read_member()?, read_value(number, value, read_assignment)?),
            CURRENT => Self::Current(read_member()?, read_value(number, value, read_current)?),
            TOPICS => Self::Topics(read_value(number, value, read_topics)?),
            other => return Err(RecordError::Type(other)),
        };
        key.end()?;
        Ok((group, record))
    }
}

fn put_i32(out: &mut Vec<u8>, number: &i32) {
    out.extend_from_slice(&number.to_be_bytes());
}

fn put_subscription(out: &mut Vec<u8>, subscription: &ShareSubscription) {
    compact::put_nullable_string(out, subscription.rack.as_deref());
    compact::put_string(out, &subscription.client_id);
    compact::put_string(out, &subscription.client_host);
    compact::put_items(out, &subscription.topics, |out, topic| compact::put_string(out, topic));
}

fn put_assignment(out: &mut Vec<u8>, assignment: &ShareAssignment) {
    compact::put_items(out, assignment, |out, (topic, partitions)| {
        out.extend_from_slice(&topic.0);
        compact::put_items(out, partitions, put_i32);
        put_no_tags(out);
    });
}

/// Writes Kafka's three lists: the initializing, the initialized and the deleting topics.
fn put_topics(out: &mut Vec<u8>, topics: &BTreeMap<TopicId, ShareTopic>) {
    put_topics_with_partitions(out, topics, |topic| &topic.initializing);
    put_topics_with_partitions(out, topics, |topic| &topic.initialized);

    let deleting: Vec<_> = topics.iter().filter(|(_, topic)| topic.is_deleting).collect();
    compact::put_items(out, &deleting, |out, (id, topic)| {
        out.extend_from_slice(&id.0);
        compact::put_string(out, &topic.name);
        put_no_tags(out);
    });
}

/// Writes a list of the topics for which `partitions_of` returns any partitions.
fn put_topics_with_partitions(
    out: &mut Vec<u8>,
    topics: &BTreeMap<TopicId, ShareTopic>,
    partitions_of: fn(&ShareTopic) -> &BTreeSet<i32>,
) {
    let entries: Vec<_> =
        topics.iter().filter(|(_, topic)| !partitions_of(topic).is_empty()).collect();
    compact::put_items(out, &entries, |out, (id, topic)| {
        let partitions: Vec<i32> = partitions_of(topic).iter().copied().collect();
        out.extend_from_slice(&id.0);
        compact::put_string(out, &topic.name);
        compact::put_items(out, &partitions, put_i32);
        put_no_tags(out);
    });
}

/// Decodes a value whose fields `read_fields` reads. Returns `None` for a tombstone.
fn read_value<T>(
    key_type: i16,
    value: Option<&[u8]>,
    read_fields: fn(&mut Reader<'_>) -> Result<T, CompactError>,
) -> Result<Option<T>, RecordError> {
    let Some(value) = value else { return Ok(None) };
    let mut reader = value_reader(key_type, value)?;
    let fields = read_fields(&mut reader)?;
    skip_tags(&mut reader)?;
    reader.end()?;
    Ok(Some(fields))
}

fn read_epoch(reader: &mut Reader<'_>) -> Result<ShareEpoch, CompactError> {
    let epoch = reader.i32()?;
    let hash = reader.i64()?;
    Ok(ShareEpoch { epoch, hash })
}

fn read_subscription(reader: &mut Reader<'_>) -> Result<ShareSubscription, CompactError> {
    Ok(ShareSubscription {
        rack: reader.nullable_string()?.map(str::to_owned),
        client_id: reader.string()?.to_owned(),
        client_host: reader.string()?.to_owned(),
        topics: read_texts(reader)?,
    })
}

fn read_assignment(reader: &mut Reader<'_>) -> Result<ShareAssignment, CompactError> {
    reader.items(TOPIC_BYTES_MIN, |reader| {
        let topic = TopicId(reader.array()?);
        let partitions = read_partitions(reader)?;
        skip_tags(reader)?;
        Ok((topic, partitions))
    })
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<Vec<i32>, CompactError> {
    reader.items(size_of::<i32>(), Reader::i32)
}

fn read_current(reader: &mut Reader<'_>) -> Result<ShareCurrent, CompactError> {
    let epoch = reader.i32()?;
    let previous_epoch = reader.i32()?;
    let _state = reader.i8()?;
    Ok(ShareCurrent { epoch, previous_epoch, assigned: read_assignment(reader)? })
}

/// Reads Kafka's three lists of topics. The lists overlap during a reset or a deletion, and the
/// later list then takes precedence.
fn read_topics(reader: &mut Reader<'_>) -> Result<BTreeMap<TopicId, ShareTopic>, CompactError> {
    enum List {
        Initializing,
        Initialized,
        Deleting,
    }

    let mut topics = BTreeMap::<TopicId, ShareTopic>::new();
    for list in [List::Initializing, List::Initialized, List::Deleting] {
        reader.items(TOPIC_BYTES_MIN, |reader| {
            let topic_id = TopicId(reader.array()?);
            let topic = topics.entry(topic_id).or_default();
            let name = reader.string()?.to_owned();
            match list {
                List::Initializing => topic.initializing.extend(read_partitions(reader)?),
                List::Initialized => topic.initialized.extend(read_partitions(reader)?),
                List::Deleting => *topic = ShareTopic { is_deleting: true, ..Default::default() },
            }
            topic.initializing.retain(|partition| !topic.initialized.contains(partition));
            topic.name = name;
            skip_tags(reader)
        })?;
    }

    topics.retain(|_, topic| {
        let has_partitions = !topic.initializing.is_empty() || !topic.initialized.is_empty();
        topic.is_deleting || has_partitions
    });
    Ok(topics)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::schema::GROUPS;
    use crate::units::Timestamp;

    fn topic(initializing: &[i32], initialized: &[i32]) -> ShareGroupRecord {
        let topic = ShareTopic {
            name: "jobs".to_owned(),
            initializing: initializing.iter().copied().collect(),
            initialized: initialized.iter().copied().collect(),
            is_deleting: initializing.is_empty() && initialized.is_empty(),
        };
        ShareGroupRecord::Topics(Some([(TopicId([7; 16]), topic)].into()))
    }

    fn check(record: ShareGroupRecord, json: &str) {
        let key = record.key("g");
        let value = record.value().expect("no tombstone");
        let read = GROUPS.values[&i16::from(key[1])].decode(0, &value[2..]);
        let read = read.expect("the value has Kafka's fields").to_json();
        assert!(read.contains(json), "{read}");
        assert_eq!(ShareGroupRecord::decode(&key, Some(&value)), Ok(("g", record)));
        for end in 0..value.len() {
            assert!(ShareGroupRecord::decode(&key, Some(&value[..end])).is_err());
        }
        let (_, tombstone) = ShareGroupRecord::decode(&key, None).expect("a tombstone");
        assert_eq!((tombstone.key("g"), tombstone.value()), (key, None));
    }

    #[test]
    fn records_have_kafkas_fields_and_come_back_as_written() {
        use ShareGroupRecord::*;
        let member = ShareSubscription { client_id: "c".to_owned(), ..Default::default() };
        check(Member("m".into(), Some(member)), r#""clientId":"c""#);
        check(Epoch(Some(ShareEpoch { epoch: 3, hash: -9 })), r#""epoch":3,"metadataHash":-9"#);
        let target = super::TargetEpoch { epoch: 3, timestamp: Timestamp(5) };
        check(ShareGroupRecord::TargetEpoch(Some(target)), r#""assignmentEpoch":3"#);
        let assigned = vec![(TopicId([7; 16]), vec![0, 2])];
        check(Target("m".into(), Some(assigned.clone())), r#""partitions":[0,2]"#);
        let current = ShareCurrent { epoch: 3, previous_epoch: 2, assigned };
        check(Current("m".into(), Some(current)), r#""previousMemberEpoch":2,"state":0"#);
        check(topic(&[1], &[0]), r#""partitions":[1]}],"initializedTopics""#);
        check(topic(&[], &[]), r#""initializedTopics":[],"deletingTopics":[{"#);
    }

    #[test]
    fn a_partition_that_kafka_was_resetting_stays_initialized() {
        let both = topic(&[0, 1], &[0]);
        let key = both.key("g");
        let value = both.value();
        assert_eq!(ShareGroupRecord::decode(&key, value.as_deref()), Ok(("g", topic(&[1], &[0]))));
    }
}
