//! The part of the broker's state that all shards share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use crate::broker::clients::copies::Copies;
use crate::broker::clients::quota::Meters;
use crate::broker::coordinators::CoordinatorMemory;
use crate::broker::files::log_dir::LogDir;
use crate::broker::listeners::Listeners;
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::state::commands::{Decide, ProducerIdBlock};
use crate::broker::state::membership::Membership;
use crate::broker::state::progress::Progress;
use crate::config::ServerConfig;
use crate::coordinator::share::ShareSessions;
use crate::format::kraft::{MetadataRecord, PartitionRecord};
use crate::format::names::TopicName;
use crate::net::ConnectionInfo;
use crate::shard::Watchdog;
use crate::tiered::Tier;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};
use crate::wire::topics::NodeEndpoint;

/// What all shards know from the start.
pub struct Shared {
    /// The settings.
    pub config: ServerConfig,
    /// The data directories, of which there is one so far.
    pub log_dirs: [LogDir; 1],
    /// The broker's id.
    pub node: BrokerId,
    /// The broker as clients are told to reach it, for each listener.
    pub endpoints: Vec<NodeEndpoint>,
    /// Their certificates, users and limits.
    pub listeners: Listeners,
    /// How many shards there are.
    pub shards: usize,
    /// Whether each of them runs.
    pub watchdogs: Vec<Watchdog>,
    /// Files that one shard lends to others at a time.
    pub lent_files_max: usize,
    /// What shards have copied for one another instead.
    pub copies: Copies,
    /// The memory that the coordinators of all shards take.
    pub coordinator_memory: CoordinatorMemory,
    /// The bucket of the tiered topics, if the settings name one.
    pub tier: Option<Arc<Tier>>,
    /// When the broker started.
    pub started: Instant,
    /// What clients with a quota have sent and fetched, on whichever shard. Nobody else takes this
    /// lock.
    pub meters: std::sync::Mutex<Meters>,
    /// The share sessions, whose requests may come to any shard.
    pub share_sessions: std::sync::Mutex<ShareSessions>,
    /// The cluster's id.
    pub cluster_id: String,
    /// The cluster that this node has joined; `None` in standalone mode.
    pub cluster: Option<Arc<Membership>>,
    /// How far the start has come.
    pub progress: Progress,
    /// Whether the broker is being stopped.
    pub is_stopping: AtomicBool,
    /// When the stop was ordered. Its stages share one `disk_timeout`, which counts from here.
    pub stop_began: OnceLock<Instant>,
    /// One block for all shards, so that each has ids while the controller's shard hangs.
    pub producer_ids: std::sync::Mutex<ProducerIdBlock>,
    /// Levels of what this process logs, where they can be changed.
    pub log_levels: Option<Arc<LogLevels>>,
    /// The start's warning that the server has less security than before, if it has given one.
    pub security_warning: std::sync::OnceLock<String>,
}

impl Shared {
    /// The share sessions, which must not be held across a wait.
    pub fn share_sessions(&self) -> std::sync::MutexGuard<'_, ShareSessions> {
        self.share_sessions.lock().expect("nobody panics with it")
    }

    /// A client is told the address of the listener that it came by.
    pub fn endpoint(&self, connection: &ConnectionInfo) -> &NodeEndpoint {
        &self.endpoints[connection.policy().number]
    }

    /// The directory that has the metadata log and the journals.
    pub fn log_dir(&self) -> &LogDir {
        &self.log_dirs[0]
    }

    /// The directory that has a partition's folder, or will have it.
    pub fn log_dir_of(&self, _topic: &TopicName, _partition: PartitionId) -> &LogDir {
        self.log_dir()
    }

    /// See [`Membership::note_loss`].
    pub(crate) fn note_loss(&self) {
        self.cluster.iter().for_each(|it| it.note_loss());
    }

    /// The change that gives a partition a higher leader epoch, unless it is gone or has that
    /// already.
    pub(crate) fn epoch_change(&self, id: (TopicId, PartitionId), epoch: LeaderEpoch) -> Decide {
        let record = self.partition_record(id, epoch);
        Box::new(move |image| {
            let known = image.topic_by_id(id.0).and_then(|topic| topic.leader_epoch(id.1));
            Ok(Vec::from_iter(known.is_some_and(|it| it < epoch).then_some(record)))
        })
    }

    /// The record of a partition that this broker leads in this epoch.
    pub(crate) fn partition_record(
        &self,
        (topic, partition): (TopicId, PartitionId),
        epoch: LeaderEpoch,
    ) -> MetadataRecord {
        let record = PartitionRecord::single(topic, partition, self.node, self.log_dir().id());
        MetadataRecord::Partition(PartitionRecord {
            leader_epoch: epoch,
            partition_epoch: epoch.0,
            ..record
        })
    }
}
