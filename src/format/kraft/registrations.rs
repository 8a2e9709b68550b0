//! Kafka's registrations of partitions, brokers and controllers, with all their fields. A single
//! broker has no use for most of them, but a snapshot must give them back to Kafka.

use std::collections::BTreeMap;

use super::{
    FRAME_VERSION, KraftError, MetadataRecord, PartitionChange, PartitionRecord, brokers,
    nullable_brokers,
};
use crate::format::compact::{CompactError, Reader, put_tagged};
use crate::format::names::TopicName;
use crate::format::properties::DirectoryId;
use crate::format::varint;
use crate::units::{BrokerId, TopicId, usize_of};

const REGISTER_BROKER: u32 = 0;
const UNREGISTER_BROKER: u32 = 1;
const FENCE_BROKER: u32 = 7;
const UNFENCE_BROKER: u32 = 8;
const BROKER_CHANGE: u32 = 17;
const MIGRATION_STATE: u32 = 21;
const REGISTER_CONTROLLER: u32 = 27;
const CLEAR_ELIGIBLE: u32 = 28;

/// In a change of a broker: 1 fences it, -1 ends that.
const FENCED_TAG: u32 = 0;

/// The values of a topic's partition records, by the partition's number.
type Partitions = Vec<Box<[u8]>>;

/// The values of the records that hold, as they stand in the log or with later changes merged.
#[derive(Clone, Default, Debug)]
pub struct Registrations {
    topics: BTreeMap<TopicId, (TopicName, Partitions)>,
    brokers: BTreeMap<i32, Broker>,
    controllers: BTreeMap<i32, Vec<u8>>,
    migration_state: Option<Vec<u8>>,
}

/// A registration, and all its changes as one: they may have fields that its version lacks.
#[derive(Clone, Default, Debug)]
struct Broker {
    registration: Vec<u8>,
    change_version: u32,
    epoch: i64,
    changes: BTreeMap<u32, Vec<u8>>,
}

impl Registrations {
    /// Takes a record with the `value` that it was read from. One about a partition or a broker
    /// that isn't there changes nothing.
    ///
    /// # Errors
    /// When a field that [`MetadataRecord::decode`] passes over is malformed.
    pub fn apply(&mut self, record: &MetadataRecord, value: &[u8]) -> Result<(), KraftError> {
        if let MetadataRecord::Topic { name, topic_id } = record {
            self.topics.insert(*topic_id, (name.clone(), Vec::new()));
        } else if let MetadataRecord::RemoveTopic { topic_id } = record {
            self.topics.remove(topic_id);
        } else if let MetadataRecord::Partition(partition) = record {
            self.set_partition(partition, value);
        } else if let MetadataRecord::PartitionChange(change) = record {
            self.change_partition(change, value)?;
        } else if let MetadataRecord::OfBrokers { kind } = record {
            self.apply_of_brokers(*kind, value)?;
        }
        Ok(())
    }

    /// Values of the records that say all of this, in an order that Kafka replays.
    pub fn values(&self) -> Vec<Vec<u8>> {
        let mut values = Vec::from_iter(self.migration_state.clone());
        for (id, broker) in &self.brokers {
            values.push(broker.registration.clone());
            values.extend(broker.change(*id));
        }
        values.extend(self.controllers.values().cloned());
        for (id, (name, partitions)) in &self.topics {
            values.push(MetadataRecord::Topic { name: name.clone(), topic_id: *id }.encode());
            values.extend(partitions.iter().map(|it| it.to_vec()));
        }
        values
    }

    fn set_partition(&mut self, record: &PartitionRecord, value: &[u8]) {
        let Some((_, partitions)) = self.topics.get_mut(&record.topic_id) else { return };
        let number = usize_of(record.partition.0.into());
        if number == partitions.len() {
            partitions.push(value.into());
        } else if let Some(known) = partitions.get_mut(number) {
            *known = value.into();
        }
    }

    fn change_partition(
        &mut self,
        change: &PartitionChange,
        value: &[u8],
    ) -> Result<(), KraftError> {
        let number = usize_of(change.partition.0.into());
        let topic = self.topics.get_mut(&change.topic_id);
        let Some(known) = topic.and_then(|it| it.1.get_mut(number)) else { return Ok(()) };
        let (_, mut fields) = fields_of(value)?;
        fields.take(size_of::<i32>() + size_of::<TopicId>())?;
        let mut record = partition_of(known);
        fields.tagged(|tag, field| merge(&mut record, tag, field))?;
        *known = changed(record);
        Ok(())
    }

    fn apply_of_brokers(&mut self, kind: u32, value: &[u8]) -> Result<(), CompactError> {
        let (version, mut fields) = fields_of(value)?;
        match kind {
            REGISTER_BROKER => {
                let broker = Broker { registration: value.to_vec(), ..Broker::default() };
                self.brokers.insert(fields.i32()?, broker);
            }
            UNREGISTER_BROKER => drop(self.brokers.remove(&fields.i32()?)),
            FENCE_BROKER | UNFENCE_BROKER | BROKER_CHANGE => {
                if let Some(broker) = self.brokers.get_mut(&fields.i32()?) {
                    broker.merge(kind, version, fields)?;
                }
            }
            REGISTER_CONTROLLER => drop(self.controllers.insert(fields.i32()?, value.to_vec())),
            MIGRATION_STATE => self.migration_state = Some(value.to_vec()),
            CLEAR_ELIGIBLE => self.clear_eligible(fields.string()?),
            _ => unreachable!("no other type is decoded as being about brokers"),
        }
        Ok(())
    }

    /// Of one topic, or of all for an empty name (`TopicDelta#maybeClearElr`).
    fn clear_eligible(&mut self, topic: &str) {
        let topics = self.topics.values_mut();
        let named = topics.filter(|(name, _)| topic.is_empty() || name.as_str() == topic);
        for known in named.flat_map(|(_, partitions)| partitions) {
            let mut record = partition_of(known);
            let sets = [record.eligible.take(), record.last_known_eligible.take()];
            if sets.iter().flatten().any(|it| !it.is_empty()) {
                *known = changed(record);
            }
        }
    }
}

impl Broker {
    fn merge(
        &mut self,
        kind: u32,
        version: u32,
        mut fields: Reader<'_>,
    ) -> Result<(), CompactError> {
        self.epoch = fields.i64()?;
        if kind != BROKER_CHANGE {
            let fenced: i8 = if kind == FENCE_BROKER { 1 } else { -1 };
            self.changes.insert(FENCED_TAG, fenced.to_be_bytes().to_vec());
            return Ok(());
        }
        self.change_version = self.change_version.max(version);
        // A field that doesn't change is left out.
        fields.tagged(|tag, mut field| {
            self.changes.insert(tag, field.take(field.left())?.to_vec());
            Ok(())
        })
    }

    fn change(&self, id: i32) -> Option<Vec<u8>> {
        if self.changes.is_empty() {
            return None;
        }
        let mut out = Vec::new();
        for number in [FRAME_VERSION, BROKER_CHANGE, self.change_version] {
            varint::put_u32(&mut out, number);
        }
        out.extend(id.to_be_bytes());
        out.extend(self.epoch.to_be_bytes());
        put_tagged(&mut out, &Vec::from_iter(self.changes.clone()));
        Some(out)
    }
}

/// A record's version, and a reader at its first field.
fn fields_of(value: &[u8]) -> Result<(u32, Reader<'_>), CompactError> {
    let mut reader = Reader::new(value);
    let (_frame, _kind, version) = (reader.uvarint()?, reader.uvarint()?, reader.uvarint()?);
    Ok((version, reader))
}

fn partition_of(value: &[u8]) -> PartitionRecord {
    let Ok(MetadataRecord::Partition(record)) = MetadataRecord::decode(value) else {
        unreachable!("it was decoded before it was kept");
    };
    record
}

/// Every change raises the partition's epoch.
fn changed(mut record: PartitionRecord) -> Box<[u8]> {
    record.partition_epoch = record.partition_epoch.wrapping_add(1);
    MetadataRecord::Partition(record).encode().into()
}

/// One tagged field of a partition's change (`PartitionRegistration#merge`).
fn merge(
    record: &mut PartitionRecord,
    tag: u32,
    mut field: Reader<'_>,
) -> Result<(), CompactError> {
    match tag {
        0 => record.isr = brokers(&mut field)?,
        1 => {
            record.leader = BrokerId(field.i32()?);
            record.leader_epoch.0 += 1;
        }
        2 => record.replicas = brokers(&mut field)?,
        3 => record.removing = brokers(&mut field)?,
        4 => record.adding = brokers(&mut field)?,
        5 => record.recovery_state = field.i8()?,
        6 => record.eligible = non_empty(nullable_brokers(&mut field)?),
        7 => record.last_known_eligible = non_empty(nullable_brokers(&mut field)?),
        8 => record.directories = field.items(16, |it| it.array().map(DirectoryId))?,
        _ => {}
    }
    Ok(())
}

/// Kafka's snapshots have null for an empty set.
fn non_empty(set: Option<Vec<BrokerId>>) -> Option<Vec<BrokerId>> {
    set.filter(|it| !it.is_empty())
}
