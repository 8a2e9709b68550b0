//! Builds the metadata records with which a single broker takes over the contents of an image. Both
//! directions of a conversion use them.

use std::fmt;
use std::fs;
use std::path::Path;

use super::root::Root;
use crate::broker::control::metadata_log::settings_records;
use crate::broker::metadata::features::{FEATURES, METADATA_VERSION};
use crate::broker::metadata::image::{Image, Topic};
use crate::format::checkpoint::{self, EPOCHS_NAME};
use crate::format::kraft::{ConfigResource, MetadataRecord, PartitionRecord};
use crate::inspect::words::plural;
use crate::internals::losses::LossReport;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, ProducerId};

/// The number of producer ids that each conversion skips, so that no id is given out twice. A
/// member's copy of the metadata may lack the last blocks of ids, and a metadata log that has lost
/// changes may lack many blocks.
const SKIPPED_PRODUCER_IDS: i64 = 200_000_000_000;

const MIN_ISR: &str = "min.insync.replicas";

/// The configs of an individual broker that a conversion drops. Controllers with eligible leader
/// replicas allow `min.insync.replicas` only for the whole cluster, and a standalone server does
/// not know `cordoned.log.dirs`.
const DROPPED_BROKER_CONFIGS: [&str; 2] = [MIN_ISR, "cordoned.log.dirs"];

/// The number of metadata records of each kind, for the message to the user.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Contents {
    topics: u64,
    partitions: u64,
    credentials: u64,
    acls: u64,
    quotas: u64,
}

impl Contents {
    pub(super) fn of(records: &[MetadataRecord]) -> Contents {
        let mut contents = Contents::default();
        for record in records {
            match record {
                MetadataRecord::Topic { .. } => contents.topics += 1,
                MetadataRecord::Partition(_) => contents.partitions += 1,
                MetadataRecord::UserScramCredential(_) => contents.credentials += 1,
                MetadataRecord::Acl { .. } => contents.acls += 1,
                MetadataRecord::ClientQuota(_) => contents.quotas += 1,
                _ => {}
            }
        }
        contents
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics = plural(self.topics, "topic");
        let partitions = plural(self.partitions, "partition");
        let credentials = plural(self.credentials, "SCRAM credential");
        let acls = plural(self.acls, "ACL");
        let quotas = plural(self.quotas, "quota");
        write!(f, "{topics} with {partitions}, {credentials}, {acls} and {quotas}")
    }
}

/// Builds the records for a single broker, which has the id `node` from now on.
///
/// Each partition of `topics` gets its only replica in this directory. The rest of the image is
/// kept, except for other topics and other brokers.
pub(super) fn for_single_broker(
    root: &Root,
    image: &Image,
    topics: &[&Topic],
    node: BrokerId,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (name, default_level) in FEATURES {
        let level = feature_level(image, name, default_level);
        records.push(MetadataRecord::FeatureLevel { name: name.to_owned(), level });
    }

    for topic in topics {
        records.push(MetadataRecord::Topic { name: topic.name.clone(), topic_id: topic.id });
        for number in topic.partitions() {
            let mut partition = PartitionRecord::single(topic.id, number, node, root.id());
            partition.leader_epoch = next_epoch(root, topic, number);
            records.push(MetadataRecord::Partition(partition));
        }
        for (name, value) in topic.overrides.iter() {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                name: name.clone(),
                value: Some(value.clone()),
            });
        }
    }

    let former_node = root.identity.node_id;
    let settings = settings_records(image);
    records.extend(settings.filter_map(|record| carry_over(record, former_node, node)));
    if image.is_of_cluster() {
        // A standalone server accepts no `min.insync.replicas` other than 1.
        records.retain(|record| !is_min_isr_config(record));
    }

    let next = ProducerId(image.next_producer_id().saturating_add(SKIPPED_PRODUCER_IDS));
    records.push(MetadataRecord::ProducerIds { broker: node, broker_epoch: 0, next });
    records
}

fn is_min_isr_config(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::Config { name, .. } if name == MIN_ISR)
}

/// Returns the level of a feature after the conversion, which is at most the default level.
fn feature_level(image: &Image, name: &str, default_level: i16) -> i16 {
    if name == METADATA_VERSION {
        return default_level;
    }
    // In a cluster, a feature that the image lacks is off. A standalone server adds such a feature
    // at its default level.
    let level_if_absent = if image.is_of_cluster() { 0 } else { default_level };
    image.feature(name).unwrap_or(level_if_absent).min(default_level)
}

/// Adapts a setting to the broker's new id. Returns `None` if the record is dropped.
fn carry_over(
    record: MetadataRecord,
    former_node: BrokerId,
    node: BrokerId,
) -> Option<MetadataRecord> {
    match record {
        // An empty id stands for all brokers, and such a config is kept as it is.
        MetadataRecord::Config { resource: ConfigResource::Broker(id), name, value }
            if !id.is_empty() =>
        {
            if id != former_node.to_string() || DROPPED_BROKER_CONFIGS.contains(&name.as_str()) {
                return None;
            }
            let resource = ConfigResource::Broker(node.to_string());
            Some(MetadataRecord::Config { resource, name, value })
        }
        MetadataRecord::ProducerIds { .. } => None,
        other => Some(other),
    }
}

/// Returns a leader epoch above all that the partition has had. The folder may know a higher epoch
/// than the image, if it was restored or repaired.
fn next_epoch(root: &Root, topic: &Topic, number: PartitionId) -> LeaderEpoch {
    let folder = root.folder(&(topic.name.clone(), number));
    let in_image = topic.leader_epoch(number);
    let in_checkpoint = last_checkpointed_epoch(&folder);
    let in_loss_report = LossReport::load(&folder).epoch();
    match in_image.max(in_checkpoint).max(in_loss_report) {
        Some(LeaderEpoch(highest)) => LeaderEpoch(highest.saturating_add(1)),
        None => LeaderEpoch(0),
    }
}

fn last_checkpointed_epoch(folder: &Path) -> Option<LeaderEpoch> {
    let path = folder.join(EPOCHS_NAME);
    if !path.is_file() {
        return None;
    }
    let entries = checkpoint::parse_epochs(&fs::read(path).ok()?).ok()?;
    Some(entries.last()?.epoch)
}
