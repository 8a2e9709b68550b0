//! The part of the broker's state that all shards share.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use crate::broker::clients::copies::Copies;
use crate::broker::clients::quota::Meters;
use crate::broker::config::ServerConfig;
use crate::broker::files::directory::DataDirectory;
use crate::broker::files::startup_state::StartupState;
use crate::broker::listeners::Listeners;
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::state::commands::{Decide, ProducerIdBlock};
use crate::broker::state::progress::Progress;
use crate::disk::reserve::Reserve;
use crate::format::kraft::{MetadataRecord, PartitionRecord};
use crate::format::properties::DirectoryId;
use crate::net::ConnectionInfo;
use crate::shard::Watchdog;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};
use crate::wire::topics::NodeEndpoint;

/// What all shards know from the start.
pub struct Shared {
    /// The settings.
    pub config: ServerConfig,
    /// The data directory.
    pub directory: PathBuf,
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
    /// When the broker started.
    pub started: Instant,
    /// What clients with a quota have sent and fetched, on whichever shard. Nobody else takes this
    /// lock.
    pub meters: std::sync::Mutex<Meters>,
    /// The cluster's id.
    pub cluster_id: String,
    /// The data directory's id.
    pub directory_id: DirectoryId,
    /// What the last run has left; see [`Shared::startup_state`].
    pub startup_state: OnceLock<StartupState>,
    /// How far the start has come.
    pub progress: Progress,
    /// Whether the broker is being stopped.
    pub is_stopping: AtomicBool,
    /// One block for all shards, so that each has ids while the controller's shard hangs.
    pub producer_ids: std::sync::Mutex<ProducerIdBlock>,
    /// The files at the data directory's root.
    pub root: Arc<DataDirectory>,
    /// The space that is held for a full disk.
    pub reserve: Arc<Reserve>,
    /// Levels of what this process logs, where they can be changed.
    pub log_levels: Option<Arc<LogLevels>>,
}

impl Shared {
    /// A client is told the address of the listener that it came by.
    pub fn endpoint(&self, connection: &ConnectionInfo) -> &NodeEndpoint {
        &self.endpoints[connection.policy().number]
    }

    /// What the last run has left.
    ///
    /// # Panics
    /// While the journals are being replayed: there is no image yet, and no partition.
    pub fn startup_state(&self) -> &StartupState {
        self.startup_state.get().expect("the controller starts when it is known")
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
        let record = PartitionRecord::single(topic, partition, self.node, self.directory_id);
        MetadataRecord::Partition(PartitionRecord {
            leader_epoch: epoch,
            partition_epoch: epoch.0,
            ..record
        })
    }
}
