//! The records about a partition's replicas and leader: the whole state, and a change of it.

use super::KraftError;
use crate::format::compact::{CompactError, Reader, put_items};
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};

const DIRECTORIES_SINCE: u32 = 1;
const RECOVERY_STATE_TAG: u32 = 0;
const ELIGIBLE_TAG: u32 = 1;
const LAST_KNOWN_TAG: u32 = 2;

/// The tags of a [`PartitionChange`].
mod change_tag {
    pub const ISR: u32 = 0;
    pub const LEADER: u32 = 1;
    pub const REPLICAS: u32 = 2;
    pub const REMOVING: u32 = 3;
    pub const ADDING: u32 = 4;
    pub const RECOVERY_STATE: u32 = 5;
    pub const ELIGIBLE: u32 = 6;
    pub const LAST_KNOWN: u32 = 7;
    pub const DIRECTORIES: u32 = 8;
}

// In a change, these values mean that the field stays as it is.
const SAME_LEADER: BrokerId = BrokerId(-2);
const SAME_RECOVERY_STATE: i8 = -1;

/// Tagged fields in ascending order, each as its tag and its encoded bytes.
type TaggedFields = Vec<(u32, Vec<u8>)>;

/// A partition's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRecord {
    /// The partition.
    pub partition: PartitionId,
    /// The partition's topic.
    pub topic_id: TopicId,
    /// The brokers that hold a replica.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are in sync.
    pub isr: Vec<BrokerId>,
    /// The replicas that a reassignment is removing.
    pub removing: Vec<BrokerId>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<BrokerId>,
    /// The leader, -1 for none.
    pub leader: BrokerId,
    /// The recovery state, which is 1 while a leader that was elected uncleanly recovers.
    pub recovery_state: i8,
    /// The leader epoch, which rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which rises with each change of the record.
    pub partition_epoch: i32,
    /// The log directory of each replica.
    pub directories: Vec<DirectoryId>,
    /// The eligible leader replicas (ELR), which can lead without loss although they are not in
    /// sync.
    pub eligible: Option<Vec<BrokerId>>,
    /// The last known eligible leader replicas.
    pub last_known_eligible: Option<Vec<BrokerId>>,
}

impl PartitionRecord {
    /// The state of a partition on a standalone broker, which is its only replica and its leader.
    pub fn single(
        topic_id: TopicId,
        partition: PartitionId,
        broker: BrokerId,
        directory: DirectoryId,
    ) -> PartitionRecord {
        PartitionRecord {
            partition,
            topic_id,
            replicas: vec![broker],
            isr: vec![broker],
            removing: Vec::new(),
            adding: Vec::new(),
            leader: broker,
            recovery_state: 0,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            directories: vec![directory],
            eligible: None,
            last_known_eligible: None,
        }
    }

    /// Applies a change, as Kafka's `PartitionRegistration#merge` does.
    pub fn merge(&mut self, change: &PartitionChange) {
        fn update<T: Clone>(field: &mut T, new_value: &Option<T>) {
            if let Some(new_value) = new_value {
                field.clone_from(new_value);
            }
        }

        self.partition_epoch = self.partition_epoch.wrapping_add(1);
        if let Some(leader) = change.leader {
            self.leader = leader;
            self.leader_epoch.0 = self.leader_epoch.0.wrapping_add(1);
        }
        update(&mut self.isr, &change.isr);
        update(&mut self.replicas, &change.replicas);
        update(&mut self.removing, &change.removing);
        update(&mut self.adding, &change.adding);
        update(&mut self.recovery_state, &change.recovery_state);
        update(&mut self.directories, &change.directories);

        // Kafka's snapshots have null for an empty set, so an empty set is stored as `None`.
        let unless_empty = |brokers: &Vec<BrokerId>| (!brokers.is_empty()).then(|| brokers.clone());
        if let Some(eligible) = &change.eligible {
            self.eligible = unless_empty(eligible);
        }
        if let Some(last_known_eligible) = &change.last_known_eligible {
            self.last_known_eligible = unless_empty(last_known_eligible);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>, version: u32) -> Result<Self, KraftError> {
        let mut record = PartitionRecord {
            partition: read_partition_id(reader)?,
            topic_id: TopicId(reader.array()?),
            replicas: read_brokers(reader)?,
            isr: read_brokers(reader)?,
            removing: read_brokers(reader)?,
            adding: read_brokers(reader)?,
            leader: BrokerId(reader.i32()?),
            recovery_state: 0,
            leader_epoch: LeaderEpoch(reader.i32()?),
            partition_epoch: reader.i32()?,
            directories: Vec::new(),
            eligible: None,
            last_known_eligible: None,
        };
        if version >= DIRECTORIES_SINCE {
            record.directories = read_nullable_directories(reader)?.ok_or(CompactError::Null)?;
        }
        reader.tagged(|tag, mut field| {
            match tag {
                RECOVERY_STATE_TAG => record.recovery_state = field.i8()?,
                ELIGIBLE_TAG => record.eligible = read_nullable_brokers(&mut field)?,
                LAST_KNOWN_TAG => record.last_known_eligible = read_nullable_brokers(&mut field)?,
                _ => return Ok(()),
            }
            field.end()
        })?;
        Ok(record)
    }

    /// Appends the regular fields, and returns the tagged fields that differ from their defaults.
    pub(super) fn put(&self, out: &mut Vec<u8>) -> TaggedFields {
        put_partition_and_topic(out, self.partition, self.topic_id);
        for brokers in [&self.replicas, &self.isr, &self.removing, &self.adding] {
            put_brokers(out, brokers);
        }
        for number in [self.leader.0, self.leader_epoch.0, self.partition_epoch] {
            out.extend(number.to_be_bytes());
        }
        put_directories(out, &self.directories);

        let state = (self.recovery_state != 0).then(|| self.recovery_state.to_be_bytes().to_vec());
        present_fields([
            (RECOVERY_STATE_TAG, state),
            (ELIGIBLE_TAG, encode_list(&self.eligible, put_brokers)),
            (LAST_KNOWN_TAG, encode_list(&self.last_known_eligible, put_brokers)),
        ])
    }
}

/// A change of a partition's state. A field that is `None` stays as it is. Each change raises the
/// partition epoch.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the fields are those of a partition's state")]
pub struct PartitionChange {
    pub partition: PartitionId,
    pub topic_id: TopicId,
    /// A record that names a leader raises the leader epoch, also when the leader stays.
    pub leader: Option<BrokerId>,
    pub isr: Option<Vec<BrokerId>>,
    pub replicas: Option<Vec<BrokerId>>,
    pub removing: Option<Vec<BrokerId>>,
    pub adding: Option<Vec<BrokerId>>,
    pub recovery_state: Option<i8>,
    pub eligible: Option<Vec<BrokerId>>,
    pub last_known_eligible: Option<Vec<BrokerId>>,
    pub directories: Option<Vec<DirectoryId>>,
}

impl PartitionChange {
    /// The change that a ClearElr record makes to a partition that has eligible leader replicas.
    pub fn clearing_eligible() -> PartitionChange {
        let eligible = Some(Vec::new());
        let last_known_eligible = Some(Vec::new());
        PartitionChange { eligible, last_known_eligible, ..PartitionChange::default() }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, KraftError> {
        let partition = read_partition_id(reader)?;
        let topic_id = TopicId(reader.array()?);
        let mut change = PartitionChange { partition, topic_id, ..PartitionChange::default() };
        reader.tagged(|tag, mut field| {
            match tag {
                change_tag::ISR => change.isr = read_nullable_brokers(&mut field)?,
                change_tag::LEADER => {
                    change.leader = unless_equal(SAME_LEADER, BrokerId(field.i32()?))
                }
                change_tag::REPLICAS => change.replicas = read_nullable_brokers(&mut field)?,
                change_tag::REMOVING => change.removing = read_nullable_brokers(&mut field)?,
                change_tag::ADDING => change.adding = read_nullable_brokers(&mut field)?,
                change_tag::RECOVERY_STATE => {
                    change.recovery_state = unless_equal(SAME_RECOVERY_STATE, field.i8()?);
                }
                change_tag::ELIGIBLE => change.eligible = read_nullable_brokers(&mut field)?,
                change_tag::LAST_KNOWN => {
                    change.last_known_eligible = read_nullable_brokers(&mut field)?
                }
                change_tag::DIRECTORIES => {
                    change.directories = read_nullable_directories(&mut field)?
                }
                _ => return Ok(()),
            }
            field.end()
        })?;
        Ok(change)
    }

    /// Appends the regular fields, and returns a tagged field for each value that changes.
    pub(super) fn put(&self, out: &mut Vec<u8>) -> TaggedFields {
        put_partition_and_topic(out, self.partition, self.topic_id);
        present_fields([
            (change_tag::ISR, encode_list(&self.isr, put_brokers)),
            (change_tag::LEADER, self.leader.map(|leader| leader.0.to_be_bytes().to_vec())),
            (change_tag::REPLICAS, encode_list(&self.replicas, put_brokers)),
            (change_tag::REMOVING, encode_list(&self.removing, put_brokers)),
            (change_tag::ADDING, encode_list(&self.adding, put_brokers)),
            (
                change_tag::RECOVERY_STATE,
                self.recovery_state.map(|state| state.to_be_bytes().to_vec()),
            ),
            (change_tag::ELIGIBLE, encode_list(&self.eligible, put_brokers)),
            (change_tag::LAST_KNOWN, encode_list(&self.last_known_eligible, put_brokers)),
            (change_tag::DIRECTORIES, encode_list(&self.directories, put_directories)),
        ])
    }
}

pub(super) fn read_nullable_directories(
    reader: &mut Reader<'_>,
) -> Result<Option<Vec<DirectoryId>>, CompactError> {
    reader.nullable_items(size_of::<DirectoryId>(), |reader| reader.array().map(DirectoryId))
}

/// Returns `None` if `value` is the marker for a field that does not change.
fn unless_equal<T: PartialEq>(unchanged: T, value: T) -> Option<T> {
    (value != unchanged).then_some(value)
}

fn read_partition_id(reader: &mut Reader<'_>) -> Result<PartitionId, KraftError> {
    let number = reader.i32()?;
    u32::try_from(number).map(PartitionId).map_err(|_| KraftError::Partition(number))
}

fn read_nullable_brokers(reader: &mut Reader<'_>) -> Result<Option<Vec<BrokerId>>, CompactError> {
    reader.nullable_items(size_of::<i32>(), |reader| reader.i32().map(BrokerId))
}

fn read_brokers(reader: &mut Reader<'_>) -> Result<Vec<BrokerId>, CompactError> {
    read_nullable_brokers(reader)?.ok_or(CompactError::Null)
}

/// Keeps the tagged fields that have a value.
fn present_fields<const N: usize>(fields: [(u32, Option<Vec<u8>>); N]) -> TaggedFields {
    fields.into_iter().filter_map(|(tag, bytes)| Some((tag, bytes?))).collect()
}

/// Encodes a list with `put`, or returns `None` if there is no list.
fn encode_list<T>(items: &Option<Vec<T>>, put: fn(&mut Vec<u8>, &[T])) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    put(&mut out, items.as_deref()?);
    Some(out)
}

fn put_partition_and_topic(out: &mut Vec<u8>, partition: PartitionId, topic_id: TopicId) {
    out.extend(i32::try_from(partition.0).expect("below 2^31").to_be_bytes());
    out.extend(topic_id.0);
}

fn put_brokers(out: &mut Vec<u8>, brokers: &[BrokerId]) {
    put_items(out, brokers, |out, broker| out.extend(broker.0.to_be_bytes()));
}

fn put_directories(out: &mut Vec<u8>, directories: &[DirectoryId]) {
    put_items(out, directories, |out, directory| out.extend(directory.0));
}
