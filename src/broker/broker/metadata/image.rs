//! The metadata image: which topics there are, with their ids, partitions and configs.
//!
//! An image is a plain value. It changes only by applying KRaft records in the order of
//! `__cluster_metadata-0`. The controller owns the working copy; in a cluster, the observer of the
//! controllers' log does. The shards see frozen copies (`Arc<Image>`), and tell them apart by their
//! version.

use std::collections::BTreeMap;
use std::sync::Arc;

use rpds::HashTrieSetSync;

use crate::broker::metadata::acls::Acls;
use crate::broker::metadata::features::{
    KRAFT_VERSION, METADATA_VERSION, NETWORKS_SINCE, SHARE_VERSION,
};
use crate::broker::metadata::memory::Replacement;
use crate::broker::metadata::nodes::Nodes;
use crate::broker::metadata::registration::{Registration, Role};
use crate::broker::metadata::settings::Settings;
pub use crate::broker::metadata::topics::TopicChanges;
use crate::broker::metadata::topics::Topics;
use crate::coordinator::share::{ShareGroupConfig, ShareSettings};
use crate::format::acl::AclId;
use crate::format::id;
use crate::format::kraft::{
    BrokerRegistration, ClusterRecord, ConfigResource, MetadataRecord, PartitionChange,
    PartitionRecord,
};
use crate::format::kraft_snapshot::Quorum;
use crate::format::names::{TOPIC_NAME_BYTES_MAX, TopicName};
use crate::units::{
    BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, u64_of, usize_of,
};

/// The configs that were set explicitly: the text of each value, by Kafka's name of the config.
pub type Overrides = BTreeMap<String, String>;

/// A topic as the metadata log describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's id. A topic that is deleted and created again gets another one.
    pub id: TopicId,
    /// The state of each partition, indexed by the partition's number.
    pub registrations: Vec<Registration>,
    /// The configs that were set for this topic.
    pub overrides: Overrides,
}

impl Topic {
    /// The number of partitions.
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.registrations.len()).expect("partition numbers fit 31 bits")
    }

    /// The numbers of the topic's partitions, from 0.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partition_count()).map(PartitionId)
    }

    /// Whether the topic has a partition with this index, which comes from a request.
    pub fn has(&self, index: i32) -> bool {
        u32::try_from(index).is_ok_and(|number| number < self.partition_count())
    }

    /// The leader epoch of a partition, or `None` if there is no such partition.
    pub fn leader_epoch(&self, partition: PartitionId) -> Option<LeaderEpoch> {
        self.registration(partition).map(|registration| registration.leader_epoch)
    }

    /// The state of a partition, or `None` if there is no such partition.
    pub fn registration(&self, partition: PartitionId) -> Option<&Registration> {
        self.registrations.get(usize::try_from(partition.0).ok()?)
    }
}

/// Why a record can't follow those before it. The log is damaged then, or another program wrote it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImageError {
    /// The record is about a topic that does not exist.
    #[error("a record names the topic {0:?}, which no earlier record creates")]
    UnknownTopic(TopicId),
    /// The record creates a topic whose name or id is taken.
    #[error("a record creates the topic {0}, which exists already")]
    TopicExists(TopicName),
    /// The record creates an ACL whose id is taken.
    #[error("a record creates the ACL {}, which exists already", id::encode(*.0))]
    AclExists(AclId),
    /// The record removes an ACL that does not exist.
    #[error("a record removes the ACL {}, which no earlier record creates", id::encode(*.0))]
    UnknownAcl(AclId),
    /// The record changes a broker that is not registered with that epoch.
    #[error("a record changes broker {id} in epoch {epoch}, which no earlier record registers")]
    UnknownBroker {
        /// The broker.
        id: BrokerId,
        /// The broker epoch in the record.
        epoch: i64,
    },
    /// The record is about a partition out of order. Partitions are created in order from 0.
    #[error("a record is about partition {partition} of {topic}, whose next one is {next}")]
    PartitionOrder {
        /// The topic.
        topic: TopicName,
        /// The partition that the record names.
        partition: PartitionId,
        /// The number of the topic's next new partition.
        next: u32,
    },
}

/// Everything that the metadata log says, up to some record.
#[derive(Clone, Default, Debug)]
pub struct Image {
    /// The version grows with every change. On a standalone broker it grows by one, and in a
    /// cluster it becomes the offset after the last record.
    pub version: u64,
    is_of_cluster: bool,
    nodes: Arc<Nodes>,
    topics: Topics,
    /// The ids of deleted topics; see [`Image::was_deleted`].
    deleted: HashTrieSetSync<TopicId>,
    features: BTreeMap<String, i16>,
    next_producer_id: i64,
    partition_count: u64,
    settings: Arc<Settings>,
    /// The memory of `settings` and of the topics' configs.
    settings_bytes: usize,
    acls: Arc<Acls>,
    /// The end of the metadata log at the time when this image was published.
    pub log_end: Offset,
    /// After a loss in the metadata log, the image's configs must not remove records before this
    /// time.
    pub keep_all_until: Option<Timestamp>,
}

impl Image {
    /// The empty image of a cluster. The default image is that of a standalone broker, which
    /// ignores the records about other nodes.
    pub fn of_cluster() -> Image {
        Image { is_of_cluster: true, acls: Arc::new(Acls::with_networks()), ..Image::default() }
    }

    /// Whether this is the image of a cluster, and not of a standalone broker.
    pub fn is_of_cluster(&self) -> bool {
        self.is_of_cluster
    }

    /// The role of `node` for a partition. A standalone broker leads every partition that exists,
    /// whichever leader Kafka has left in the metadata log.
    pub fn role(&self, topic: &Topic, partition: PartitionId, node: BrokerId) -> Role {
        match topic.registration(partition) {
            Some(registration) if self.is_of_cluster => registration.role_of(node),
            Some(_) => Role::Leader,
            None => Role::None,
        }
    }

    /// The cluster's brokers in the order of their ids, including the fenced ones.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerRegistration> {
        self.nodes.brokers.values().map(Arc::as_ref)
    }

    /// The registration of the broker with this id.
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerRegistration> {
        self.nodes.brokers.get(&id).map(Arc::as_ref)
    }

    /// The ids of the controllers that have registered or vote, in order.
    pub fn controller_ids(&self) -> impl Iterator<Item = BrokerId> {
        self.nodes.controllers.union(&self.nodes.voters).copied()
    }

    /// The topic of that name. An overlong name is rejected without a lookup, because a request
    /// may cause one lookup for each of many partitions.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        if TOPIC_NAME_BYTES_MAX < name.len() {
            return None;
        }
        self.topics.by_name(name)
    }

    /// The topic with that id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.by_id(id)
    }

    /// All topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.sorted_by_name()
    }

    /// The topics in which this image differs from `older`. If this image was derived from `older`,
    /// only the topics of the records since then are compared.
    pub fn changes_since<'a>(&'a self, older: &'a Image) -> TopicChanges<'a> {
        self.topics.changes_since(&older.topics)
    }

    /// The topic whose name differs from this one only by `.` against `_`, if there is one.
    pub fn colliding(&self, name: &TopicName) -> Option<&TopicName> {
        self.topics.colliding(name).map(|topic| &topic.name)
    }

    /// Whether a topic with that id was deleted since the last [`Image::forget_deleted`]. This is
    /// never true in a cluster, where a snapshot may hide a deletion.
    pub fn was_deleted(&self, id: TopicId) -> bool {
        self.deleted.contains(&id)
    }

    /// The number of deleted topics that the image remembers.
    pub fn deleted_count(&self) -> usize {
        self.deleted.size()
    }

    /// Forgets the ids of the deleted topics.
    pub fn forget_deleted(&mut self) {
        self.deleted = HashTrieSetSync::default();
    }

    /// The level of a feature, such as `metadata.version`.
    pub fn feature(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }

    /// Whether the feature `share.version` turns share groups on.
    pub fn has_share_groups(&self) -> bool {
        self.feature(SHARE_VERSION).is_some_and(|level| 0 < level)
    }

    /// The settings that apply to a share group.
    pub fn share_config(&self, broker: &ShareSettings, group: &str) -> ShareGroupConfig {
        let stored = self.settings.configs(&ConfigResource::Group(group.to_owned()));
        broker.of_group(stored.unwrap_or(&Overrides::new()))
    }

    /// The first producer id that no block holds yet.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// The levels of all features.
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// The quotas, the credentials, and the configs of all resources other than topics.
    pub fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    pub(super) fn settings_bytes(&self) -> usize {
        self.settings_bytes
    }

    /// The ACLs, whether or not an authorizer enforces them.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The number of partitions in all topics.
    pub fn partition_count(&self) -> u64 {
        self.partition_count
    }

    /// The number of partitions with a replica on `node`. In a cluster this scans all partitions.
    pub fn replica_count(&self, node: BrokerId) -> u64 {
        if !self.is_of_cluster {
            return self.partition_count;
        }
        let partitions = self.topics.unsorted().flat_map(|topic| &topic.registrations);
        u64_of(partitions.filter(|partition| partition.replicas().contains(&node)).count())
    }

    /// Applies one record of the metadata log.
    ///
    /// # Errors
    /// The record contradicts those before it. The image is unchanged then.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), ImageError> {
        let Replacement { old_bytes, new_bytes } = Replacement::of(self, record);
        self.change(record)?;
        self.settings_bytes = self.settings_bytes + new_bytes - old_bytes;
        Ok(())
    }

    fn change(&mut self, record: &MetadataRecord) -> Result<(), ImageError> {
        match record {
            MetadataRecord::Topic { name, topic_id } => self.add_topic(name, *topic_id),
            MetadataRecord::Partition(partition) => self.add_partition(partition),
            MetadataRecord::Config { resource: ConfigResource::Topic(topic), name, value } => {
                self.set_config(topic, name, value.as_deref());
                Ok(())
            }
            MetadataRecord::Config { .. }
            | MetadataRecord::ClientQuota(_)
            | MetadataRecord::UserScramCredential(_)
            | MetadataRecord::RemoveUserScramCredential { .. } => {
                Arc::make_mut(&mut self.settings).apply(record);
                Ok(())
            }
            MetadataRecord::Acl { id, acl } => {
                let is_new = Arc::make_mut(&mut self.acls).insert(*id, acl);
                if is_new { Ok(()) } else { Err(ImageError::AclExists(*id)) }
            }
            MetadataRecord::RemoveAcl { id } => {
                let existed = Arc::make_mut(&mut self.acls).remove(*id);
                if existed { Ok(()) } else { Err(ImageError::UnknownAcl(*id)) }
            }
            MetadataRecord::RemoveTopic { topic_id } => self.remove_topic(*topic_id),
            MetadataRecord::FeatureLevel { name, level } => {
                self.set_feature(name, *level);
                Ok(())
            }
            MetadataRecord::ProducerIds { next, .. } => {
                self.next_producer_id = self.next_producer_id.max(next.0);
                Ok(())
            }
            MetadataRecord::PartitionChange(change) => self.change_partition(change),
            MetadataRecord::Cluster(record) if self.is_of_cluster => self.apply_of_cluster(record),
            // Transactions are the caller's job: it holds back the records after a `Begin` until it
            // reaches the `End`.
            MetadataRecord::NoOp
            | MetadataRecord::Begin
            | MetadataRecord::End
            | MetadataRecord::Abort
            | MetadataRecord::Cluster(_) => Ok(()),
        }
    }

    /// Applies the voters and the `kraft.version` from the control records of a cluster's log.
    pub fn set_quorum(&mut self, quorum: &Quorum) {
        self.set_feature(KRAFT_VERSION, quorum.kraft_version());
        Arc::make_mut(&mut self.nodes).voters = quorum.voters().into_iter().collect();
    }

    /// Marks the image as built from a cluster's snapshot that ends at `end`. The versions of the
    /// image and of its ACLs then differ from those of any earlier image, which caches rely on.
    pub fn set_snapshot_end(&mut self, end: Offset) {
        self.version = end.0;
        self.log_end = end;
        Arc::make_mut(&mut self.acls).set_version(end.0);
    }

    /// Takes over what has an identity in `older`: the `Arc` of each topic that is equal there, and
    /// the flags of the credentials.
    pub fn inherit_from(&mut self, older: &Image) {
        Arc::make_mut(&mut self.settings).inherit_revocations(&older.settings);
        for old in older.topics.unsorted() {
            if let Some(topic) = self.topics.get_mut(old.id)
                && *topic == *old
            {
                *topic = old.clone();
            }
        }
    }

    fn apply_of_cluster(&mut self, record: &ClusterRecord) -> Result<(), ImageError> {
        let nodes = Arc::make_mut(&mut self.nodes);
        match record {
            ClusterRecord::RegisterBroker(broker) => {
                nodes.brokers.insert(broker.id, broker.clone().into());
            }
            ClusterRecord::UnregisterBroker(id) => {
                nodes.brokers.remove(id);
            }
            ClusterRecord::BrokerChange(change) => nodes.change_broker(change)?,
            ClusterRecord::RegisterController(id) => {
                nodes.controllers.insert(*id);
            }
            ClusterRecord::UnregisterController(id) => {
                nodes.controllers.remove(id);
            }
            ClusterRecord::ClearElr(topic) => self.clear_eligible(topic),
            ClusterRecord::MigrationState | ClusterRecord::Unused { .. } => {}
        }
        Ok(())
    }

    /// In a cluster, level 0 removes the feature. A standalone broker stores that level, because
    /// its next start would add a missing feature at the default level.
    fn set_feature(&mut self, name: &str, level: i16) {
        if name == METADATA_VERSION && self.is_of_cluster {
            Arc::make_mut(&mut self.acls).allow_networks(NETWORKS_SINCE <= level);
        }
        if level == 0 && self.is_of_cluster {
            self.features.remove(name);
        } else {
            self.features.insert(name.to_owned(), level);
        }
    }

    /// Clears the eligible leader replicas of one topic, or of all topics if the name is empty.
    fn clear_eligible(&mut self, name: &str) {
        let has_eligible = |registration: &Registration| {
            !registration.eligible().is_empty() || !registration.last_known_eligible().is_empty()
        };
        let named_topics: Vec<&Arc<Topic>> = if name.is_empty() {
            self.topics.unsorted().collect()
        } else {
            self.topics.by_name(name).into_iter().collect()
        };
        let affected_ids: Vec<TopicId> = named_topics
            .into_iter()
            .filter(|topic| topic.registrations.iter().any(has_eligible))
            .map(|topic| topic.id)
            .collect();

        let change = PartitionChange::clearing_eligible();
        for id in affected_ids {
            let topic = self.topics.get_mut(id).expect("it was just found");
            for registration in &mut Arc::make_mut(topic).registrations {
                if has_eligible(registration) {
                    *registration = registration.merged(&change, &[]);
                }
            }
        }
    }

    fn add_topic(&mut self, name: &TopicName, id: TopicId) -> Result<(), ImageError> {
        if self.topics.by_name(name.as_str()).is_some() || self.topics.by_id(id).is_some() {
            return Err(ImageError::TopicExists(name.clone()));
        }
        let name = name.clone();
        let topic = Topic { name, id, registrations: Vec::new(), overrides: Overrides::new() };
        self.topics.insert(topic);
        Ok(())
    }

    /// Adds a partition, or replaces the state of an existing one. KRaft has one record for both.
    fn add_partition(&mut self, record: &PartitionRecord) -> Result<(), ImageError> {
        let id = record.topic_id;
        let topic = self.topics.get_mut(id).ok_or(ImageError::UnknownTopic(id))?;
        let next = topic.partition_count();
        let number = record.partition.0;
        if number > next {
            let topic = topic.name.clone();
            let partition = record.partition;
            return Err(ImageError::PartitionOrder { topic, partition, next });
        }
        let registrations = &mut Arc::make_mut(topic).registrations;
        let index = usize_of(number.into());
        let registration = Registration::new(record, &registrations[..index]);
        if number == next {
            registrations.push(registration);
            self.partition_count += 1;
        } else {
            registrations[index] = registration;
        }
        Ok(())
    }

    fn change_partition(&mut self, change: &PartitionChange) -> Result<(), ImageError> {
        let id = change.topic_id;
        let topic = self.topics.get_mut(id).ok_or(ImageError::UnknownTopic(id))?;
        let partition = change.partition;
        let next = topic.partition_count();
        if topic.registration(partition).is_none() {
            let topic = topic.name.clone();
            return Err(ImageError::PartitionOrder { topic, partition, next });
        }
        let registrations = &mut Arc::make_mut(topic).registrations;
        let index = usize_of(partition.0.into());
        registrations[index] = registrations[index].merged(change, &registrations[..index]);
        Ok(())
    }

    /// Sets or removes a topic's config. The config of a topic that no longer exists is ignored.
    fn set_config(&mut self, topic: &TopicName, name: &str, value: Option<&str>) {
        let Some(id) = self.topics.by_name(topic.as_str()).map(|topic| topic.id) else { return };
        let topic = self.topics.get_mut(id).expect("it was just found");
        let overrides = &mut Arc::make_mut(topic).overrides;
        match value {
            Some(value) => overrides.insert(name.to_owned(), value.to_owned()),
            None => overrides.remove(name),
        };
    }

    fn remove_topic(&mut self, id: TopicId) -> Result<(), ImageError> {
        let topic = self.topics.remove(id).ok_or(ImageError::UnknownTopic(id))?;
        self.partition_count -= u64::from(topic.partition_count());
        if !self.is_of_cluster {
            self.deleted.insert_mut(id);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::format::properties::DirectoryId;
    use crate::units::ProducerId;

    const FLIGHTS: TopicId = TopicId([7; 16]);

    fn topic(name: &str, id: TopicId) -> MetadataRecord {
        MetadataRecord::Topic { name: named(name), topic_id: id }
    }

    fn named(name: &str) -> TopicName {
        TopicName::new(name).expect("a legal name")
    }

    fn partition(number: u32, epoch: i32) -> MetadataRecord {
        let directory = DirectoryId([9; 16]);
        let record = PartitionRecord::single(FLIGHTS, PartitionId(number), BrokerId(1), directory);
        MetadataRecord::Partition(PartitionRecord { leader_epoch: LeaderEpoch(epoch), ..record })
    }

    fn config(name: &str, value: Option<&str>) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Topic(named("flights")),
            name: name.to_owned(),
            value: value.map(str::to_owned),
        }
    }

    fn image(records: &[MetadataRecord]) -> Image {
        let mut image = Image::default();
        for record in records {
            image.apply(record).expect("the records follow each other");
        }
        image
    }

    #[test]
    fn a_topic_is_found_by_name_and_id_with_its_configs() {
        let image = image(&[
            topic("flights", FLIGHTS),
            partition(0, 0),
            partition(1, 0),
            config("segment.bytes", Some("1048576")),
            config("retention.ms", Some("1000")),
            config("retention.ms", None),
            partition(1, 3),
        ]);
        let found = image.topic("flights").expect("it was created");
        let epochs: Vec<_> =
            found.registrations.iter().map(|partition| partition.leader_epoch).collect();
        assert_eq!(epochs, [LeaderEpoch(0), LeaderEpoch(3)]);
        assert_eq!(image.topic_by_id(FLIGHTS), Some(found));
        assert_eq!(found.overrides.iter().len(), 1);
        assert_eq!(image.partition_count(), 2);
    }

    /// Kafka writes these records when a broker stops and starts on the directory.
    #[test]
    fn a_change_of_the_leader_raises_the_epoch() {
        let change = |number, leader: Option<i32>| {
            let partition = PartitionId(number);
            let leader = leader.map(BrokerId);
            let change =
                PartitionChange { partition, topic_id: FLIGHTS, leader, ..Default::default() };
            MetadataRecord::PartitionChange(change)
        };
        let mut image = image(&[
            topic("flights", FLIGHTS),
            partition(0, 4),
            change(0, Some(-1)),
            change(0, None),
            change(0, Some(1)),
            MetadataRecord::Cluster(ClusterRecord::BrokerChange(Default::default())),
        ]);
        let found = image.topic("flights").expect("it was created");
        assert_eq!(found.leader_epoch(PartitionId(0)), Some(LeaderEpoch(6)));
        let beyond = image.apply(&change(1, Some(1)));
        assert!(matches!(beyond, Err(ImageError::PartitionOrder { next: 1, .. })));
    }

    #[test]
    fn a_deleted_topic_is_gone_but_known_as_deleted() {
        let image = image(&[
            topic("flights", FLIGHTS),
            partition(0, 0),
            MetadataRecord::RemoveTopic { topic_id: FLIGHTS },
        ]);
        assert_eq!(image.topic("flights"), None);
        assert_eq!(image.topic_by_id(FLIGHTS), None);
        assert!(image.was_deleted(FLIGHTS));
        assert_eq!(image.partition_count(), 0);
    }

    #[test]
    fn records_that_contradict_earlier_ones_are_refused() {
        let mut image = image(&[topic("flights", FLIGHTS)]);
        let again = image.apply(&topic("flights", TopicId([8; 16])));
        assert!(matches!(again, Err(ImageError::TopicExists(_))));
        let gap = image.apply(&partition(1, 0));
        assert!(matches!(gap, Err(ImageError::PartitionOrder { next: 0, .. })));
        let unknown = image.apply(&MetadataRecord::RemoveTopic { topic_id: TopicId([8; 16]) });
        assert_eq!(unknown, Err(ImageError::UnknownTopic(TopicId([8; 16]))));
        assert!(image.topic("flights").is_some());
    }

    #[test]
    fn a_name_that_differs_by_a_dot_collides() {
        let image = image(&[topic("a.b", FLIGHTS)]);
        assert_eq!(image.colliding(&named("a_b")).map(TopicName::as_str), Some("a.b"));
    }

    #[test]
    fn producer_id_blocks_only_move_forward() {
        let block = |next| MetadataRecord::ProducerIds {
            broker: BrokerId(1),
            broker_epoch: 0,
            next: ProducerId(next),
        };
        assert_eq!(image(&[block(1000), block(2000)]).next_producer_id(), 2000);
    }
}
