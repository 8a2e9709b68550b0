//! The metadata records with which a server can serve the new folders.

use super::new_folder::NewFolder;
use crate::broker::files::tiered;
use crate::broker::metadata::producer_ids::PRODUCER_ID_BLOCK;
use crate::format::kraft::{ConfigResource, MetadataRecord, PartitionRecord};
use crate::format::names::TopicName;
use crate::format::remote::RemotePartition;
use crate::inspect::remote::directory::Stopped;
use crate::inspect::words::plural;
use crate::units::{LeaderEpoch, PartitionId, ProducerId, TopicId};

/// A takeover skips at least this many blocks of producer ids. The lost server is assumed to have
/// allocated fewer.
const SKIPPED_BLOCKS_MIN: i64 = 100_000_000;

/// A compacted topic cannot be tiered, and the server's default may be compaction.
const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("cleanup.policy", "delete")];
/// The retention of a topic that the directory lacks is unknown, and a default could delete it.
const UNLIMITED: [(&str, &str); 2] = [("retention.ms", "-1"), ("retention.bytes", "-1")];

/// The records, and a line for each change that the operator should know of.
#[derive(Default)]
pub(super) struct Change {
    pub records: Vec<MetadataRecord>,
    pub notes: Vec<String>,
}

impl Change {
    /// `folders` are sorted by topic and partition.
    pub fn new(stopped: &Stopped, folders: &[NewFolder]) -> Change {
        let mut change = Change::default();
        change.skip_producer_ids(stopped, folders);
        for of_topic in folders.chunk_by(|one, next| one.name.topic_id == next.name.topic_id) {
            change.prepare_topic(stopped, of_topic);
        }
        change
    }

    /// Advances the next producer id, because a new producer with an id from the bucket would have
    /// its batches taken for duplicates. The distance is random, because an earlier takeover from
    /// the same backup has skipped too.
    fn skip_producer_ids(&mut self, stopped: &Stopped, folders: &[NewFolder]) {
        let seen = folders.iter().filter_map(|folder| folder.highest_producer_id);
        let highest = seen.fold(stopped.image.next_producer_id(), |highest, id| highest.max(id.0));
        let [a, b, c, d, ..] = TopicId::random().0;
        let random = i64::from(u32::from_be_bytes([a, b, c, d]));
        let blocks = SKIPPED_BLOCKS_MIN + random % SKIPPED_BLOCKS_MIN;
        // Clients choose the ids in their batches, so an absurd one must not use up all others.
        let next = highest.min(i64::MAX / 2) + blocks * PRODUCER_ID_BLOCK;
        self.records.push(MetadataRecord::ProducerIds {
            broker: stopped.root.identity.node_id,
            broker_epoch: 0,
            next: ProducerId(next),
        });
    }

    fn prepare_topic(&mut self, stopped: &Stopped, folders: &[NewFolder]) {
        let last = folders.last().expect("a chunk is not empty");
        let RemotePartition { topic: name, topic_id, partition: last_number } = &last.name;
        let topic = stopped.image.topic_by_id(*topic_id);
        let old_count = topic.map_or(0, |topic| topic.partition_count());
        let count = old_count.max(last_number.0 + 1);
        match topic {
            None => {
                self.records
                    .push(MetadataRecord::Topic { name: name.clone(), topic_id: *topic_id });
                self.set_configs(name, &TIERED);
                self.set_configs(name, &UNLIMITED);
                self.notes.push(format!(
                    "{name}: created with unlimited retention and {}; its other configs, and any \
                     further partitions without uploads, are unknown",
                    plural(count, "partition")
                ));
            }
            Some(topic) if tiered::switch(&topic.overrides).is_none() => {
                self.set_configs(name, &TIERED);
                self.notes.push(format!("{name}: tiering is switched on, as after the backup"));
            }
            Some(_) => {}
        }
        if topic.is_some() && old_count < count {
            self.notes.push(format!("{name}: has {count} partitions, as after the backup"));
        }
        for number in (0..count).map(PartitionId) {
            let epoch = match folders.binary_search_by_key(&number, |new| new.name.partition) {
                Ok(at) => folders[at].result.leader_epoch,
                Err(_) if old_count <= number.0 => LeaderEpoch(0),
                Err(_) => continue,
            };
            let node = stopped.root.identity.node_id;
            self.records.push(MetadataRecord::Partition(PartitionRecord {
                leader_epoch: epoch,
                partition_epoch: epoch.0,
                ..PartitionRecord::single(*topic_id, number, node, stopped.root.id())
            }));
        }
    }

    fn set_configs(&mut self, topic: &TopicName, configs: &[(&str, &str)]) {
        self.records.extend(configs.iter().map(|(name, value)| MetadataRecord::Config {
            resource: ConfigResource::Topic(topic.clone()),
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        }));
    }
}
