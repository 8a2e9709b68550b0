//! Kafka's registrations of partitions, brokers and controllers, with all their fields. A single
//! broker has no use for most of them, but a snapshot must give them back to Kafka.

use std::collections::BTreeMap;

use super::cluster::{BROKER_CHANGE, CHANGED_FENCING_TAG};
use super::{
    BrokerChange, ClusterRecord, FRAME_VERSION, KraftError, MetadataRecord, PartitionChange,
    PartitionRecord, split,
};
use crate::format::compact::put_tagged;
use crate::format::names::TopicName;
use crate::format::varint;
use crate::units::{BrokerId, TopicId, usize_of};

/// The values of a topic's partition records, by the partition's number.
type Partitions = Vec<Box<[u8]>>;

/// The values of the records that hold, as they stand in the log or with later changes merged.
#[derive(Clone, Default, Debug)]
pub struct Registrations {
    topics: BTreeMap<TopicId, (TopicName, Partitions)>,
    brokers: BTreeMap<BrokerId, Broker>,
    controllers: BTreeMap<BrokerId, Vec<u8>>,
    migration_state: Option<Vec<u8>>,
    unused: BTreeMap<Vec<String>, Vec<u8>>,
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
    /// When `value` is malformed.
    pub fn apply(&mut self, record: &MetadataRecord, value: &[u8]) -> Result<(), KraftError> {
        if let MetadataRecord::Topic { name, topic_id } = record {
            self.topics.insert(*topic_id, (name.clone(), Vec::new()));
        } else if let MetadataRecord::RemoveTopic { topic_id } = record {
            self.topics.remove(topic_id);
        } else if let MetadataRecord::Partition(partition) = record {
            self.set_partition(partition, value);
        } else if let MetadataRecord::PartitionChange(change) = record {
            self.change_partition(change);
        } else if let MetadataRecord::Cluster(record) = record {
            self.apply_of_cluster(record, value)?;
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
        values.extend(self.unused.values().cloned());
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

    fn change_partition(&mut self, change: &PartitionChange) {
        let number = usize_of(change.partition.0.into());
        let topic = self.topics.get_mut(&change.topic_id);
        if let Some(known) = topic.and_then(|it| it.1.get_mut(number)) {
            *known = changed(partition_of(known), change);
        }
    }

    fn apply_of_cluster(&mut self, record: &ClusterRecord, value: &[u8]) -> Result<(), KraftError> {
        match record {
            ClusterRecord::RegisterBroker(registered) => {
                let broker = Broker { registration: value.to_vec(), ..Broker::default() };
                self.brokers.insert(registered.id, broker);
            }
            ClusterRecord::UnregisterBroker(id) => drop(self.brokers.remove(id)),
            ClusterRecord::BrokerChange(change) => {
                if let Some(broker) = self.brokers.get_mut(&change.id) {
                    broker.merge(change, value)?;
                }
            }
            ClusterRecord::RegisterController(id) => {
                self.controllers.insert(*id, value.to_vec());
            }
            ClusterRecord::UnregisterController(id) => drop(self.controllers.remove(id)),
            ClusterRecord::MigrationState => self.migration_state = Some(value.to_vec()),
            ClusterRecord::ClearElr(topic) => self.clear_eligible(topic),
            ClusterRecord::Unused { key, is_removal: true } => drop(self.unused.remove(key)),
            ClusterRecord::Unused { key, is_removal: false } => {
                self.unused.insert(key.clone(), value.to_vec());
            }
        }
        Ok(())
    }

    /// Clears the eligible leader replicas of one topic, or of all topics if the name is empty
    /// (`TopicDelta#maybeClearElr`).
    fn clear_eligible(&mut self, topic: &str) {
        let topics = self.topics.values_mut();
        let named = topics.filter(|(name, _)| topic.is_empty() || name.as_str() == topic);
        for known in named.flat_map(|(_, partitions)| partitions) {
            let record = partition_of(known);
            let sets = [&record.eligible, &record.last_known_eligible];
            if sets.into_iter().flatten().any(|it| !it.is_empty()) {
                *known = changed(record, &PartitionChange::clearing_eligible());
            }
        }
    }
}

impl Broker {
    fn merge(&mut self, change: &BrokerChange, value: &[u8]) -> Result<(), KraftError> {
        let (kind, version, mut fields) = split(value)?;
        self.epoch = change.epoch;
        if kind != BROKER_CHANGE {
            let fenced: i8 = if change.is_fenced == Some(true) { 1 } else { -1 };
            self.changes.insert(CHANGED_FENCING_TAG, fenced.to_be_bytes().to_vec());
            return Ok(());
        }
        self.change_version = self.change_version.max(version);
        let _id = fields.i32()?;
        let _epoch = fields.i64()?;
        // A field that doesn't change is left out.
        Ok(fields.tagged(|tag, mut field| {
            self.changes.insert(tag, field.take(field.left())?.to_vec());
            Ok(())
        })?)
    }

    fn change(&self, id: BrokerId) -> Option<Vec<u8>> {
        if self.changes.is_empty() {
            return None;
        }
        let mut out = Vec::new();
        for number in [FRAME_VERSION, BROKER_CHANGE, self.change_version] {
            varint::put_u32(&mut out, number);
        }
        out.extend(id.0.to_be_bytes());
        out.extend(self.epoch.to_be_bytes());
        put_tagged(&mut out, &Vec::from_iter(self.changes.clone()));
        Some(out)
    }
}

fn partition_of(value: &[u8]) -> PartitionRecord {
    let Ok(MetadataRecord::Partition(record)) = MetadataRecord::decode(value) else {
        unreachable!("it was decoded before it was kept");
    };
    record
}

fn changed(mut record: PartitionRecord, change: &PartitionChange) -> Box<[u8]> {
    record.merge(change);
    MetadataRecord::Partition(record).encode().into()
}
