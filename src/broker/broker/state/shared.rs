//! The part of the broker's state that all shards share.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use crate::broker::clients::copies::Copies;
use crate::broker::clients::quota::Meters;
use crate::broker::coordinators::CoordinatorMemory;
use crate::broker::files::cuts::CutFile;
use crate::broker::files::log_dir::LogDir;
use crate::broker::listeners::Listeners;
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::state::circles::Circles;
use crate::broker::state::commands::{Decide, ProducerIdBlock};
use crate::broker::state::forwarding::Forwarding;
use crate::broker::state::membership::Membership;
use crate::broker::state::progress::Progress;
use crate::broker::state::unread::Unread;
use crate::config::ServerConfig;
use crate::config::commands::CommandTarget;
use crate::coordinator::share::ShareSessions;
use crate::format::kraft::{MetadataRecord, PartitionRecord};
use crate::format::names::TopicName;
use crate::net::ConnectionInfo;
use crate::shard::Watchdog;
use crate::tiered::Tier;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};
use crate::wire::topics::NodeEndpoint;

/// The state that all shards have from the start.
pub struct Shared {
    /// The settings, without the changes that were made at run time.
    pub config: ServerConfig,
    /// The data directories, of which there is one so far.
    pub log_dirs: [LogDir; 1],
    /// The broker's id.
    pub node: BrokerId,
    /// The address that clients are told for this broker, for each listener.
    pub endpoints: Vec<NodeEndpoint>,
    /// The listeners' certificates, users and limits.
    pub listeners: Listeners,
    /// The number of shards.
    pub shards: usize,
    /// The watchdog of each shard, which shows whether that shard runs.
    pub watchdogs: Vec<Watchdog>,
    /// The most files that one shard lends to other shards at a time.
    pub lent_files_max: usize,
    /// Counts the records that shards have copied for one another instead of lending a file.
    pub copies: Copies,
    /// The memory that the coordinators of all shards take.
    pub coordinator_memory: CoordinatorMemory,
    /// The bucket of the tiered topics, if the settings name one.
    pub tier: Option<Arc<Tier>>,
    /// The time at which the broker started.
    pub started: Instant,
    /// The bytes that clients with a quota have sent and fetched, on all shards. Clients without a
    /// quota never take this lock.
    pub meters: std::sync::Mutex<Meters>,
    /// The counters and problems of the forwarder.
    pub forwarding: Arc<Forwarding>,
    /// Held by whoever is changing the offsets of the forwarder's group.
    pub forward_positions: Arc<tokio::sync::Mutex<()>>,
    /// Where the records of forwarded topics come from, and where they go.
    pub circles: Arc<Circles>,
    /// The share sessions, whose requests may come to any shard.
    pub share_sessions: std::sync::Mutex<ShareSessions>,
    /// The offsets that were deleted before consumer groups had read them.
    pub unread: Unread,
    /// The cluster's id.
    pub cluster_id: String,
    /// The cluster that this node has joined; `None` in standalone mode.
    pub cluster: Option<Arc<Membership>>,
    /// The progress of opening partitions at the start.
    pub progress: Progress,
    /// The number of partitions that all shards together have yet to open.
    pub unopened: AtomicU64,
    /// The lost ends of logs, to which consumer groups have yet to go back.
    pub cuts: CutFile,
    /// Whether the broker is being stopped.
    pub is_stopping: AtomicBool,
    /// The time at which the stop was ordered. Its stages share one `disk_timeout`, which counts
    /// from this time.
    pub stop_began: OnceLock<Instant>,
    /// The current block of producer ids. All shards share it, so that each has ids while the
    /// controller's shard hangs.
    pub producer_ids: std::sync::Mutex<ProducerIdBlock>,
    /// The levels of this process's loggers, if they can be changed.
    pub log_levels: Option<Arc<LogLevels>>,
}

impl Shared {
    /// Locks the share sessions. Do not hold the guard across an `.await`.
    pub fn share_sessions(&self) -> std::sync::MutexGuard<'_, ShareSessions> {
        self.share_sessions.lock().expect("nobody panics with it")
    }

    /// The address to tell a client, which is that of the listener that it has connected to.
    pub fn endpoint(&self, connection: &ConnectionInfo) -> &NodeEndpoint {
        &self.endpoints[connection.policy().number]
    }

    /// This server, as the commands that its messages suggest have to name it.
    pub fn command_target(&self) -> CommandTarget {
        CommandTarget::new(&self.config, self.log_dir().path(), &self.endpoints)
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
        if let Some(cluster) = &self.cluster {
            cluster.note_loss();
        }
    }

    /// Returns the change that raises a partition's leader epoch. The change does nothing if the
    /// partition is gone, or already has at least that epoch.
    pub(crate) fn epoch_change(&self, id: (TopicId, PartitionId), epoch: LeaderEpoch) -> Decide {
        let record = self.partition_record(id, epoch);
        let (topic_id, partition) = id;
        Box::new(move |image| {
            let topic = image.topic_by_id(topic_id);
            match topic.and_then(|topic| topic.leader_epoch(partition)) {
                Some(current_epoch) if current_epoch < epoch => Ok(vec![record]),
                _ => Ok(Vec::new()),
            }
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
