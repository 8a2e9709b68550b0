//! The commands that the shards, the controller and the control thread send to each other. The data
//! path does not use them.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::broker::authorization::audit::Author;
use crate::broker::files::directory::{PartitionKey, PartitionReport};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::new_topics::NewTopic;
use crate::broker::state::peers::Call;
use crate::format::kraft::MetadataRecord;
use crate::log::{JournalError, RecoveryReport};
use crate::shard::{JournalFile, ShardStats};
use crate::units::{LeaderEpoch, PartitionId, TopicId};

/// Decides a change against the image that is current when the controller gets to it. Returns the
/// records that make the change, or the reason why it is refused.
pub type Decide = Box<dyn FnOnce(&Image) -> Result<Vec<MetadataRecord>, Refusal> + Send>;

/// A command to the controller, which lives on shard 0. The controller carries out one command at a
/// time, so the second of two equal commands finds what the first has done.
pub enum ControllerCommand {
    /// Creates topics.
    CreateTopics {
        /// The topics to create.
        topics: Vec<NewTopic>,
        /// Receives an outcome for each topic, in the same order.
        response: oneshot::Sender<Vec<Result<Arc<Topic>, Refusal>>>,
    },
    /// Deletes topics.
    DeleteTopics {
        /// The topics to delete.
        topics: Vec<TopicId>,
        /// The client that has asked, for the audit log.
        author: Author,
        /// Receives an outcome for each topic, in the same order.
        response: oneshot::Sender<Vec<Result<(), Refusal>>>,
    },
    /// Changes the metadata. Each change is made as a whole or not at all.
    Change {
        /// The changes to make.
        changes: Vec<Decide>,
        /// Whether the changes are only validated.
        is_trial: bool,
        /// Receives an outcome for each change, in the same order.
        response: oneshot::Sender<Vec<Result<(), Refusal>>>,
    },
    /// Writes the checkpoint files now.
    Checkpoint {
        /// Receives the outcome when the files are durable.
        response: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Pauses all changes, so that the metadata log and the folders agree for a backup.
    Freeze {
        /// Receives a sender. The pause ends when that sender is dropped.
        response: oneshot::Sender<oneshot::Sender<()>>,
    },
    /// Reserves a block of producer ids for a shard.
    ProducerIds {
        /// Receives the block.
        response: oneshot::Sender<Result<ProducerIdBlock, Refusal>>,
    },
    /// Does nothing. A stop uses it to learn that all earlier commands have been carried out.
    Drain {
        /// The controller drops this sender when it gets to the command.
        response: std::sync::mpsc::Sender<()>,
    },
}

/// Producer ids that may be given out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProducerIdBlock {
    /// The next id to give out.
    pub next: i64,
    /// The first id that is not in the block.
    pub end: i64,
}

/// A command to a shard.
pub enum ShardCommand {
    /// Opens the commit journal. If there is a journal, this is the first command.
    Journal {
        /// The journal's file, which has been prepared.
        file: JournalFile,
        /// Receives the outcome.
        response: std::sync::mpsc::Sender<Result<(), JournalError>>,
    },
    /// Applies one phase of a new image.
    Publish {
        /// The image.
        image: Arc<Image>,
        /// The phase to apply.
        phase: Phase,
        /// Receives the outcome when the phase has been applied to all partitions of the shard.
        response: oneshot::Sender<Applied>,
    },
    /// Begins to serve clients. The controller sends it at the end of the start, when the topics
    /// are known.
    Serve,
    /// Asks for the state of the partitions, for the checkpoint files.
    Report {
        /// Receives a report for each partition.
        response: oneshot::Sender<Vec<PartitionReport>>,
    },
    /// Asks for the shard's counters and histograms.
    Stats {
        /// Receives the counters and histograms.
        response: oneshot::Sender<ShardStats>,
    },
    /// Runs a closure that returns at once. It does not wait for earlier commands to finish.
    Look(Call),
    /// Sends the responses that are due, and closes everything in order. The shard's thread returns
    /// the outcome.
    Stop,
}

/// A step in publishing an image. Any shard may be asked for any partition, so no shard shows a
/// topic before all shards have prepared their partitions of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The shard opens or creates its new partitions, and applies new settings.
    Prepare,
    /// Clients see the image. The partitions that it lacks are retired.
    Show,
}

/// The outcome of applying an image on one shard.
#[derive(Default, Debug)]
pub struct Applied {
    /// Topics that found records without a topic id in the place of a partition.
    pub adopting: Vec<TopicId>,
    /// Partitions whose log has a newer leader epoch than the image, because recovery raised it.
    pub epochs: Vec<(TopicId, PartitionId, LeaderEpoch)>,
    /// Partitions that should be there and are not, with the reason.
    pub failed: Vec<(TopicId, PartitionId, String)>,
}

/// A partition that was opened, with the report of its recovery.
pub type Opened = (PartitionKey, RecoveryReport);

/// The outcome of stopping one shard.
#[derive(Default, Debug)]
pub struct Closed {
    /// The state of the partitions, for the checkpoint files.
    pub reports: Vec<PartitionReport>,
    /// The reasons why partitions could not be closed. It is empty after a clean stop.
    pub failed: Vec<String>,
    /// The number of partitions that still wait for their recovery.
    pub unrecovered: usize,
    /// Whether staged batches were dropped, so that no partition could be closed.
    pub has_dropped_batches: bool,
}
