//! The segments under a prefix, by partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::metadata::image::Image;
use crate::bucket::{Bucket, BucketError};
use crate::format::id;
use crate::format::names::TopicName;
use crate::format::remote::{ObjectKind, ObjectName, RemotePartition};
use crate::units::{PartitionId, TopicId};

/// The length of a topic id in a key.
const ID_CHARACTERS: usize = 22;

/// The names of the objects. One listing finds the topics that a directory does not know.
pub(super) struct Listing(BTreeMap<RemotePartition, Listed>);

#[derive(Default)]
struct Listed {
    names: BTreeSet<ObjectName>,
    /// The time of the last upload, on the store's clock.
    modified_ms: i64,
}

impl Listing {
    pub fn read(bucket: &Bucket) -> Result<Listing, BucketError> {
        let mut partitions = BTreeMap::<RemotePartition, Listed>::new();
        bucket.list_each("", &mut |object| {
            let Some((partition, name)) = parse(&object.key) else { return };
            let listed = partitions.entry(partition).or_default();
            listed.names.insert(name);
            listed.modified_ms = listed.modified_ms.max(object.modified_ms);
        })?;
        Ok(Listing(partitions))
    }

    pub fn partitions(&self) -> impl Iterator<Item = &RemotePartition> {
        self.0.keys()
    }

    /// The manifests of the segments that have their `.log`, by base offset.
    pub fn manifests(&self, partition: &RemotePartition) -> Vec<ObjectName> {
        let Some(Listed { names, .. }) = self.0.get(partition) else { return Vec::new() };
        let logs = names.iter().filter(|name| name.kind == ObjectKind::Log);
        let manifests = logs.map(|log| ObjectName { kind: ObjectKind::Manifest, ..*log });
        manifests.filter(|manifest| names.contains(manifest)).collect()
    }

    /// The partition's `.log` objects, by base offset.
    pub fn logs(&self, partition: &RemotePartition) -> Vec<ObjectName> {
        let names = self.0.get(partition).into_iter().flat_map(|listed| &listed.names);
        names.filter(|name| name.kind == ObjectKind::Log).copied().collect()
    }

    /// The topics that the image lacks. Of the topics with one name, only the last one counts.
    pub fn absent_topics(&self, image: &Image) -> BTreeMap<TopicName, TopicId> {
        let mut by_time = BTreeMap::new();
        for (partition, listed) in &self.0 {
            by_time.insert((listed.modified_ms, partition.topic_id), &partition.topic);
        }
        let mut topics = BTreeMap::new();
        for ((_, id), name) in by_time {
            topics.insert(name.clone(), id);
        }
        topics.retain(|_, id| image.topic_by_id(*id).is_none());
        topics
    }
}

fn parse(key: &str) -> Option<(RemotePartition, ObjectName)> {
    let (topic_with_id, rest) = key.split_once('/')?;
    let (number, name) = rest.split_once('/')?;
    let id_at = topic_with_id.len().checked_sub(ID_CHARACTERS)?;
    let (topic, topic_id) = topic_with_id.split_at_checked(id_at)?;
    let partition = RemotePartition {
        topic: TopicName::new(topic.strip_suffix('-')?).ok()?,
        topic_id: TopicId(id::decode(topic_id).ok()?),
        partition: PartitionId(number.parse().ok()?),
    };
    let name = ObjectName::parse(name)?;
    key.starts_with(&partition.prefix()).then_some((partition, name))
}
