//! The metadata records with which one broker takes over what an image has.

use std::fmt;
use std::fs;

use super::root::Root;
use crate::broker::control::metadata_log::settings_records;
use crate::broker::metadata::features::{FEATURES, METADATA_VERSION};
use crate::broker::metadata::image::{Image, Topic};
use crate::format::checkpoint::{self, EPOCHS_NAME};
use crate::format::kraft::{ConfigResource, MetadataRecord, PartitionRecord};
use crate::inspect::words::plural;
use crate::internals::losses::LossReport;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, ProducerId};

/// Producer ids that each conversion leaves out. A member's copy of the metadata may lack the last
/// blocks, and a metadata log that has lost changes may lack many.
const SKIPPED_PRODUCER_IDS: i64 = 200_000_000_000;

const MIN_ISR: &str = "min.insync.replicas";

/// Settings of one broker that don't carry over. Controllers with eligible leader replicas allow
/// the first only for the whole cluster, and a standalone server does not know the second.
const DROPPED: [&str; 2] = [MIN_ISR, "cordoned.log.dirs"];

/// How much metadata there is.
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

/// These topics of the image with their only replica in this directory, whose broker is `node`
/// from now on, and all that is not about other topics or other brokers.
pub(super) fn of_one_broker(
    root: &Root,
    image: &Image,
    topics: &[&Topic],
    node: BrokerId,
) -> Vec<MetadataRecord> {
    let mut records = Vec::from_iter(FEATURES.map(|(name, usual)| feature(image, name, usual)));
    for topic in topics {
        records.push(MetadataRecord::Topic { name: topic.name.clone(), topic_id: topic.id });
        records.extend(topic.partitions().map(|number| {
            let single = PartitionRecord::single(topic.id, number, node, root.id());
            let leader_epoch = next_epoch(root, topic, number);
            MetadataRecord::Partition(PartitionRecord { leader_epoch, ..single })
        }));
        records.extend(topic.overrides.iter().map(|(name, value)| MetadataRecord::Config {
            resource: ConfigResource::Topic(topic.name.clone()),
            name: name.clone(),
            value: Some(value.clone()),
        }));
    }
    records.extend(settings_records(image).filter_map(|it| kept(it, root.identity.node_id, node)));
    if image.is_of_cluster() {
        // A standalone server takes no value but 1.
        records.retain(|it| !matches!(it, MetadataRecord::Config { name, .. } if name == MIN_ISR));
    }
    let next = ProducerId(image.next_producer_id().saturating_add(SKIPPED_PRODUCER_IDS));
    records.push(MetadataRecord::ProducerIds { broker: node, broker_epoch: 0, next });
    records
}

/// A cluster's image lacks a feature that is off, and a standalone server adds one that it lacks.
fn feature(image: &Image, name: &str, usual: i16) -> MetadataRecord {
    let absent = if image.is_of_cluster() { 0 } else { usual };
    let level = if name == METADATA_VERSION { None } else { image.feature(name).or(Some(absent)) };
    MetadataRecord::FeatureLevel { name: name.to_owned(), level: level.unwrap_or(usual).min(usual) }
}

fn kept(record: MetadataRecord, former: BrokerId, node: BrokerId) -> Option<MetadataRecord> {
    match record {
        MetadataRecord::Config { resource: ConfigResource::Broker(id), name, value }
            if !id.is_empty() =>
        {
            let is_kept = id == former.to_string() && !DROPPED.contains(&name.as_str());
            let resource = ConfigResource::Broker(node.to_string());
            is_kept.then_some(MetadataRecord::Config { resource, name, value })
        }
        MetadataRecord::ProducerIds { .. } => None,
        other => Some(other),
    }
}

/// Above the image's, and above those of a folder that was restored or repaired since.
fn next_epoch(root: &Root, topic: &Topic, number: PartitionId) -> LeaderEpoch {
    let folder = root.folder(&(topic.name.clone(), number));
    let noted = Some(folder.join(EPOCHS_NAME)).filter(|it| it.is_file());
    let noted = noted.and_then(|it| checkpoint::parse_epochs(&fs::read(it).ok()?).ok());
    let last = noted.and_then(|entries| entries.last().map(|it| it.epoch));
    let highest = topic.leader_epoch(number).max(last).max(LossReport::load(&folder).epoch());
    LeaderEpoch(highest.map_or(0, |it| it.0.saturating_add(1)))
}
