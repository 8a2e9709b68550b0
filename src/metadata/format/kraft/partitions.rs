//! The records about a partition's replicas and leader: the whole state, and a change of it.

use super::KraftError;
use crate::format::compact::{CompactError, Reader, put_items};
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};

const DIRECTORIES_SINCE: u32 = 1;
const RECOVERY_STATE_TAG: u32 = 0;
const ELIGIBLE_TAG: u32 = 1;
const LAST_KNOWN_TAG: u32 = 2;

/// The tags of a change.
mod changed {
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

const SAME_LEADER: BrokerId = BrokerId(-2);
const SAME_RECOVERY_STATE: i8 = -1;

/// Tags with the bytes of their fields, in order.
type Tagged = Vec<(u32, Vec<u8>)>;

/// A partition's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRecord {
    /// The partition.
    pub partition: PartitionId,
    /// Its topic.
    pub topic_id: TopicId,
    /// Brokers that hold it.
    pub replicas: Vec<BrokerId>,
    /// Those of them in sync.
    pub isr: Vec<BrokerId>,
    /// Replicas being removed.
    pub removing: Vec<BrokerId>,
    /// Replicas being added.
    pub adding: Vec<BrokerId>,
    /// The leader, -1 for none.
    pub leader: BrokerId,
    /// 1 while a leader that was elected uncleanly recovers.
    pub recovery_state: i8,
    /// Rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// Rises with each change of the record.
    pub partition_epoch: i32,
    /// For each replica the log directory that holds it.
    pub directories: Vec<DirectoryId>,
    /// Replicas that may lead without loss though they are not in sync.
    pub eligible: Option<Vec<BrokerId>>,
    /// Last known members of that set.
    pub last_known_eligible: Option<Vec<BrokerId>>,
}

impl PartitionRecord {
    /// The only state that a single broker's partition has.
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
        fn set<T: Clone>(field: &mut T, changed: &Option<T>) {
            changed.iter().for_each(|it| field.clone_from(it));
        }
        self.partition_epoch = self.partition_epoch.wrapping_add(1);
        if let Some(leader) = change.leader {
            self.leader = leader;
            self.leader_epoch.0 = self.leader_epoch.0.wrapping_add(1);
        }
        set(&mut self.isr, &change.isr);
        set(&mut self.replicas, &change.replicas);
        set(&mut self.removing, &change.removing);
        set(&mut self.adding, &change.adding);
        set(&mut self.recovery_state, &change.recovery_state);
        set(&mut self.directories, &change.directories);
        // Kafka's snapshots have null for an empty set.
        let or_null = |it: &Vec<BrokerId>| (!it.is_empty()).then(|| it.clone());
        set(&mut self.eligible, &change.eligible.as_ref().map(or_null));
        set(&mut self.last_known_eligible, &change.last_known_eligible.as_ref().map(or_null));
    }

    pub(super) fn take(reader: &mut Reader<'_>, version: u32) -> Result<Self, KraftError> {
        let mut record = PartitionRecord {
            partition: partition_id(reader)?,
            topic_id: TopicId(reader.array()?),
            replicas: brokers(reader)?,
            isr: brokers(reader)?,
            removing: brokers(reader)?,
            adding: brokers(reader)?,
            leader: BrokerId(reader.i32()?),
            recovery_state: 0,
            leader_epoch: LeaderEpoch(reader.i32()?),
            partition_epoch: reader.i32()?,
            directories: Vec::new(),
            eligible: None,
            last_known_eligible: None,
        };
        if version >= DIRECTORIES_SINCE {
            record.directories = nullable_directories(reader)?.ok_or(CompactError::Null)?;
        }
        reader.tagged(|tag, mut field| {
            match tag {
                RECOVERY_STATE_TAG => record.recovery_state = field.i8()?,
                ELIGIBLE_TAG => record.eligible = nullable_brokers(&mut field)?,
                LAST_KNOWN_TAG => record.last_known_eligible = nullable_brokers(&mut field)?,
                _ => return Ok(()),
            }
            field.end()
        })?;
        Ok(record)
    }

    /// Appends the fields; gives the tagged ones, which are left out at their defaults.
    pub(super) fn put(&self, out: &mut Vec<u8>) -> Tagged {
        put_name(out, self.partition, self.topic_id);
        for brokers in [&self.replicas, &self.isr, &self.removing, &self.adding] {
            put_brokers(out, brokers);
        }
        for number in [self.leader.0, self.leader_epoch.0, self.partition_epoch] {
            out.extend(number.to_be_bytes());
        }
        put_directories(out, &self.directories);
        let state = (self.recovery_state != 0).then(|| self.recovery_state.to_be_bytes().to_vec());
        present([
            (RECOVERY_STATE_TAG, state),
            (ELIGIBLE_TAG, encoded(&self.eligible, put_brokers)),
            (LAST_KNOWN_TAG, encoded(&self.last_known_eligible, put_brokers)),
        ])
    }
}

/// A change of a partition's state; `None` where a field stays. Each raises the partition epoch.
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
    /// What a ClearElr record does to a partition that has eligible replicas.
    pub fn clearing_eligible() -> PartitionChange {
        let eligible = Some(Vec::new());
        let last_known_eligible = Some(Vec::new());
        PartitionChange { eligible, last_known_eligible, ..PartitionChange::default() }
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Result<Self, KraftError> {
        let partition = partition_id(reader)?;
        let topic_id = TopicId(reader.array()?);
        let mut change = PartitionChange { partition, topic_id, ..PartitionChange::default() };
        reader.tagged(|tag, mut field| {
            match tag {
                changed::ISR => change.isr = nullable_brokers(&mut field)?,
                changed::LEADER => change.leader = unless(SAME_LEADER, BrokerId(field.i32()?)),
                changed::REPLICAS => change.replicas = nullable_brokers(&mut field)?,
                changed::REMOVING => change.removing = nullable_brokers(&mut field)?,
                changed::ADDING => change.adding = nullable_brokers(&mut field)?,
                changed::RECOVERY_STATE => {
                    change.recovery_state = unless(SAME_RECOVERY_STATE, field.i8()?);
                }
                changed::ELIGIBLE => change.eligible = nullable_brokers(&mut field)?,
                changed::LAST_KNOWN => change.last_known_eligible = nullable_brokers(&mut field)?,
                changed::DIRECTORIES => change.directories = nullable_directories(&mut field)?,
                _ => return Ok(()),
            }
            field.end()
        })?;
        Ok(change)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) -> Tagged {
        put_name(out, self.partition, self.topic_id);
        present([
            (changed::ISR, encoded(&self.isr, put_brokers)),
            (changed::LEADER, self.leader.map(|it| it.0.to_be_bytes().to_vec())),
            (changed::REPLICAS, encoded(&self.replicas, put_brokers)),
            (changed::REMOVING, encoded(&self.removing, put_brokers)),
            (changed::ADDING, encoded(&self.adding, put_brokers)),
            (changed::RECOVERY_STATE, self.recovery_state.map(|it| it.to_be_bytes().to_vec())),
            (changed::ELIGIBLE, encoded(&self.eligible, put_brokers)),
            (changed::LAST_KNOWN, encoded(&self.last_known_eligible, put_brokers)),
            (changed::DIRECTORIES, encoded(&self.directories, put_directories)),
        ])
    }
}

pub(super) fn nullable_directories(
    reader: &mut Reader<'_>,
) -> Result<Option<Vec<DirectoryId>>, CompactError> {
    reader.nullable_items(size_of::<DirectoryId>(), |reader| reader.array().map(DirectoryId))
}

fn unless<T: PartialEq>(same: T, value: T) -> Option<T> {
    (value != same).then_some(value)
}

fn partition_id(reader: &mut Reader<'_>) -> Result<PartitionId, KraftError> {
    let number = reader.i32()?;
    u32::try_from(number).map(PartitionId).map_err(|_| KraftError::Partition(number))
}

fn nullable_brokers(reader: &mut Reader<'_>) -> Result<Option<Vec<BrokerId>>, CompactError> {
    reader.nullable_items(size_of::<i32>(), |reader| reader.i32().map(BrokerId))
}

fn brokers(reader: &mut Reader<'_>) -> Result<Vec<BrokerId>, CompactError> {
    nullable_brokers(reader)?.ok_or(CompactError::Null)
}

fn present<const N: usize>(fields: [(u32, Option<Vec<u8>>); N]) -> Tagged {
    fields.into_iter().filter_map(|(tag, bytes)| Some((tag, bytes?))).collect()
}

fn encoded<T>(items: &Option<Vec<T>>, put: fn(&mut Vec<u8>, &[T])) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    put(&mut out, items.as_deref()?);
    Some(out)
}

fn put_name(out: &mut Vec<u8>, partition: PartitionId, topic_id: TopicId) {
    out.extend(i32::try_from(partition.0).expect("below 2^31").to_be_bytes());
    out.extend(topic_id.0);
}

fn put_brokers(out: &mut Vec<u8>, brokers: &[BrokerId]) {
    put_items(out, brokers, |out, broker| out.extend(broker.0.to_be_bytes()));
}

fn put_directories(out: &mut Vec<u8>, directories: &[DirectoryId]) {
    put_items(out, directories, |out, directory| out.extend(directory.0));
}
