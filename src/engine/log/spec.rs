//! The identity and the settings of a log.

use std::path::Path;
use std::sync::Arc;

use super::config::{Durability, LogConfig};
use super::partition::PartitionLog;
use crate::disk::{Lane, PlanTag};
use crate::units::{LeaderEpoch, TopicId};

/// The identity and the settings of a log.
#[derive(Clone, Debug)]
pub struct LogSpec {
    /// The log's number, which is unique for a disk. It is the `owner` in the log's `FileId`s and
    /// plan tags.
    pub number: u32,
    /// The partition's directory.
    pub directory: Arc<Path>,
    /// The topic's id, which is written to `partition.metadata`.
    pub topic_id: TopicId,
    /// The settings. The caller has checked their ranges.
    pub config: LogConfig,
    /// The leader epoch that is written into every batch.
    pub leader_epoch: LeaderEpoch,
    /// The seed from which each segment's jitter (`segment.jitter.ms`) is derived.
    pub jitter_seed: u64,
}

impl PartitionLog {
    /// The number that the disk and the journal know the log by.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// The settings.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// The partition's directory.
    pub fn directory(&self) -> &Arc<Path> {
        &self.directory
    }

    /// The topic's id.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    pub(super) fn is_device_mode(&self) -> bool {
        self.config.durability() == Durability::Device
    }

    /// Returns the identity and the settings with which this log is opened again.
    pub(super) fn spec(&self) -> LogSpec {
        LogSpec {
            number: self.number,
            directory: self.directory.clone(),
            topic_id: self.topic_id,
            config: self.config.clone(),
            leader_epoch: self.leader_epoch,
            jitter_seed: self.jitter_seed,
        }
    }

    /// The tag for one of this log's plans.
    pub(super) fn tag(&self, lane: Lane, number: u64) -> PlanTag {
        PlanTag { owner: self.number, lane, number }
    }
}
