//! Kafka's registrations of partitions, brokers and controllers, with all their fields. A
//! standalone broker has no use for most of the fields, but its snapshots must hand them back to
//! Kafka.

use std::collections::BTreeMap;

use super::cluster::{BROKER_CHANGE, CHANGED_FENCING_TAG};
use super::{
    BrokerChange, ClusterRecord, Header, KraftError, MetadataRecord, PartitionChange,
    PartitionRecord,
};
use crate::format::compact::{Reader, put_tagged};
use crate::format::names::TopicName;
use crate::units::{BrokerId, TopicId, usize_of};

/// The encoded records that are in force. Each is either as the log has it, or has later changes
/// merged into it.
#[derive(Clone, Default, Debug)]
pub struct Registrations {
    topics: BTreeMap<TopicId, Topic>,
    brokers: BTreeMap<BrokerId, Broker>,
    controllers: BTreeMap<BrokerId, Vec<u8>>,
    migration_state: Option<Vec<u8>>,
    /// The records of the kind [`ClusterRecord::Unused`], by their key.
    unused: BTreeMap<Vec<String>, Vec<u8>>,
}

#[derive(Clone, Debug)]
struct Topic {
    name: TopicName,
    /// The encoded partition records, indexed by the partition's number.
    partitions: Vec<Box<[u8]>>,
}

/// A broker's encoded registration, with all later changes merged into one change. The change is
/// kept apart, because it may have fields that the registration's version lacks.
#[derive(Clone, Default, Debug)]
struct Broker {
    registration: Vec<u8>,
    /// The highest version among the merged changes.
    change_version: u32,
    epoch: i64,
    /// The latest value of each tagged field, by its tag.
    changes: BTreeMap<u32, Vec<u8>>,
}

impl Registrations {
    /// Applies a record that was decoded from `value`. A record about an unknown partition or
    /// broker changes nothing.
    ///
    /// # Errors
    /// When `value` is malformed.
    pub fn apply(&mut self, record: &MetadataRecord, value: &[u8]) -> Result<(), KraftError> {
        if let MetadataRecord::Topic { name, topic_id } = record {
            self.topics.insert(*topic_id, Topic { name: name.clone(), partitions: Vec::new() });
        } else if let MetadataRecord::RemoveTopic { topic_id } = record {
            self.topics.remove(topic_id);
        } else if let MetadataRecord::Partition(partition) = record {
            self.set_partition(partition, value);
        } else if let MetadataRecord::PartitionChange(change) = record {
            self.change_partition(change);
        } else if let MetadataRecord::Cluster(record) = record {
            self.apply_cluster_record(record, value)?;
        }
        Ok(())
    }

    /// Returns encoded records that rebuild this state, in an order in which Kafka can replay them.
    pub fn values(&self) -> Vec<Vec<u8>> {
        let mut values = Vec::new();
        if let Some(migration_state) = &self.migration_state {
            values.push(migration_state.clone());
        }
        for (id, broker) in &self.brokers {
            values.push(broker.registration.clone());
            if let Some(change) = broker.encode_change(*id) {
                values.push(change);
            }
        }
        values.extend(self.controllers.values().cloned());
        for (id, topic) in &self.topics {
            values.push(MetadataRecord::Topic { name: topic.name.clone(), topic_id: *id }.encode());
            values.extend(topic.partitions.iter().map(|partition| partition.to_vec()));
        }
        values.extend(self.unused.values().cloned());
        values
    }

    fn set_partition(&mut self, record: &PartitionRecord, value: &[u8]) {
        let Some(Topic { partitions, .. }) = self.topics.get_mut(&record.topic_id) else { return };
        let number = usize_of(record.partition.0.into());
        if number == partitions.len() {
            partitions.push(value.into());
        } else if let Some(stored) = partitions.get_mut(number) {
            *stored = value.into();
        }
    }

    fn change_partition(&mut self, change: &PartitionChange) {
        let number = usize_of(change.partition.0.into());
        let Some(topic) = self.topics.get_mut(&change.topic_id) else { return };
        if let Some(stored) = topic.partitions.get_mut(number) {
            *stored = encode_with_change(decode_partition(stored), change);
        }
    }

    fn apply_cluster_record(
        &mut self,
        record: &ClusterRecord,
        value: &[u8],
    ) -> Result<(), KraftError> {
        match record {
            ClusterRecord::RegisterBroker(registration) => {
                let broker = Broker { registration: value.to_vec(), ..Broker::default() };
                self.brokers.insert(registration.id, broker);
            }
            ClusterRecord::UnregisterBroker(id) => {
                self.brokers.remove(id);
            }
            ClusterRecord::BrokerChange(change) => {
                if let Some(broker) = self.brokers.get_mut(&change.id) {
                    broker.merge(change, value)?;
                }
            }
            ClusterRecord::RegisterController(id) => {
                self.controllers.insert(*id, value.to_vec());
            }
            ClusterRecord::UnregisterController(id) => {
                self.controllers.remove(id);
            }
            ClusterRecord::MigrationState => self.migration_state = Some(value.to_vec()),
            ClusterRecord::ClearElr(topic) => self.clear_eligible(topic),
            ClusterRecord::Unused { key, is_removal: true } => {
                self.unused.remove(key);
            }
            ClusterRecord::Unused { key, is_removal: false } => {
                self.unused.insert(key.clone(), value.to_vec());
            }
        }
        Ok(())
    }

    /// Clears the eligible leader replicas of one topic, or of all topics if the name is empty
    /// (`TopicDelta#maybeClearElr`).
    fn clear_eligible(&mut self, topic_name: &str) {
        for topic in self.topics.values_mut() {
            if !topic_name.is_empty() && topic.name.as_str() != topic_name {
                continue;
            }
            for stored in &mut topic.partitions {
                let record = decode_partition(stored);
                let sets = [&record.eligible, &record.last_known_eligible];
                let has_eligible = sets.into_iter().flatten().any(|brokers| !brokers.is_empty());
                if has_eligible {
                    *stored = encode_with_change(record, &PartitionChange::clearing_eligible());
                }
            }
        }
    }
}

impl Broker {
    fn merge(&mut self, change: &BrokerChange, value: &[u8]) -> Result<(), KraftError> {
        let mut reader = Reader::new(value);
        let Header { kind, version } = Header::read(&mut reader)?;
        self.epoch = change.epoch;
        if kind != BROKER_CHANGE {
            // The older records that fence and unfence a broker have no tagged fields to copy.
            let fenced: i8 = if change.is_fenced == Some(true) { 1 } else { -1 };
            self.changes.insert(CHANGED_FENCING_TAG, fenced.to_be_bytes().to_vec());
            return Ok(());
        }

        self.change_version = self.change_version.max(version);
        let _id = reader.i32()?;
        let _epoch = reader.i64()?;
        // The record leaves out the fields that do not change, so their earlier values stay.
        reader.tagged(|tag, mut field| {
            let bytes = field.take(field.left())?;
            self.changes.insert(tag, bytes.to_vec());
            Ok(())
        })?;
        Ok(())
    }

    /// Encodes the merged changes as one record, or returns `None` if there were none.
    fn encode_change(&self, id: BrokerId) -> Option<Vec<u8>> {
        if self.changes.is_empty() {
            return None;
        }
        let mut out = Vec::new();
        Header { kind: BROKER_CHANGE, version: self.change_version }.put(&mut out);
        out.extend(id.0.to_be_bytes());
        out.extend(self.epoch.to_be_bytes());
        let tagged_fields: Vec<_> = self.changes.clone().into_iter().collect();
        put_tagged(&mut out, &tagged_fields);
        Some(out)
    }
}

fn decode_partition(value: &[u8]) -> PartitionRecord {
    let Ok(MetadataRecord::Partition(record)) = MetadataRecord::decode(value) else {
        unreachable!("it was decoded before it was kept");
    };
    record
}

fn encode_with_change(mut record: PartitionRecord, change: &PartitionChange) -> Box<[u8]> {
    record.merge(change);
    MetadataRecord::Partition(record).encode().into()
}
