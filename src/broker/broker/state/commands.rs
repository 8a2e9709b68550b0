//! What shards and the control thread tell each other. Nothing of the data path travels here.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::broker::authorization::audit::Author;
use crate::broker::files::directory::{PartitionKey, PartitionReport};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::new_topics::NewTopic;
use crate::broker::state::peers::Message;
use crate::format::kraft::MetadataRecord;
use crate::log::{JournalError, RecoveryReport};
use crate::shard::{JournalFile, ShardStats};
use crate::units::{LeaderEpoch, PartitionId, TopicId};

/// What a change means for the image as it is when its turn comes: the records that make it, or why
/// it can't be.
pub type Decide = Box<dyn FnOnce(&Image) -> Result<Vec<MetadataRecord>, Refusal> + Send>;

/// To the controller, which lives on shard 0. It takes one order after the other, so that of two
/// equal ones the second finds what the first has done.
pub enum ControllerCommand {
    /// Make topics; every topic is answered, in the same order.
    CreateTopics {
        /// Which ones.
        topics: Vec<NewTopic>,
        /// Where the responses go.
        response: oneshot::Sender<Vec<Result<Arc<Topic>, Refusal>>>,
    },
    /// Delete topics; every topic is answered, in the same order.
    DeleteTopics {
        /// Which ones.
        topics: Vec<TopicId>,
        /// Who has asked.
        author: Author,
        /// Where the responses go.
        response: oneshot::Sender<Vec<Result<(), Refusal>>>,
    },
    /// Make changes, each of them as a whole or not at all; every one is answered, in the same
    /// order.
    Change {
        /// Which ones.
        changes: Vec<Decide>,
        /// Only say whether they could be made.
        is_trial: bool,
        /// Where the responses go.
        response: oneshot::Sender<Vec<Result<(), Refusal>>>,
    },
    /// Write the checkpoint files now.
    Checkpoint {
        /// Hears when they are durable.
        response: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Change nothing for a moment, so that the metadata log and the folders agree for a backup.
    Hold {
        /// Gets what ends the hold when it is dropped.
        response: oneshot::Sender<oneshot::Sender<()>>,
    },
    /// Reserve a block of producer ids for a shard.
    ProducerIds {
        /// Where the block goes.
        response: oneshot::Sender<Result<ProducerIdBlock, Refusal>>,
    },
    /// Nothing; it tells a stop that the orders before it are over.
    Drain {
        /// Dropped then.
        response: std::sync::mpsc::Sender<()>,
    },
}

/// Producer ids that may be given out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProducerIdBlock {
    /// The next one to give out.
    pub next: i64,
    /// The first one that belongs to somebody else.
    pub end: i64,
}

/// To a shard.
pub enum ShardCommand {
    /// Open the commit journal; the first order, where there is one.
    Journal {
        /// Made ready.
        file: JournalFile,
        /// Told how it went.
        response: std::sync::mpsc::Sender<Result<(), JournalError>>,
    },
    /// Follow an image by one phase.
    Publish {
        /// The image.
        image: Arc<Image>,
        /// How far.
        phase: Phase,
        /// Told when all partitions of this shard have followed.
        response: oneshot::Sender<Applied>,
    },
    /// The controller's last word at the start: topics are known, clients may come.
    Serve,
    /// What the checkpoint files need.
    Report {
        /// Where it goes.
        response: oneshot::Sender<Vec<PartitionReport>>,
    },
    /// Its counters and histograms.
    Stats {
        /// Where it goes.
        response: oneshot::Sender<ShardStats>,
    },
    /// Something that takes no time, and so waits for no other order.
    Look(Message),
    /// Let due answers leave and close everything in order; the thread's result says how it went.
    Stop,
}

/// Any shard may be asked for any partition, so none shows a topic before all have their part of
/// it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// New partitions are opened or made, new settings taken.
    Prepare,
    /// Clients see the image; partitions that it lacks are retired.
    Show,
}

/// How a shard followed an image.
#[derive(Default, Debug)]
pub struct Applied {
    /// Topics that found records without a topic id in the place of a partition.
    pub adopting: Vec<TopicId>,
    /// Partitions whose log has a newer leader epoch than the image: recovery bumped it.
    pub epochs: Vec<(TopicId, PartitionId, LeaderEpoch)>,
    /// Partitions that should be there and are not, with the reason.
    pub failed: Vec<(TopicId, PartitionId, String)>,
}

/// A partition that was opened, with what was found.
pub type Opened = (PartitionKey, RecoveryReport);

/// How a shard stopped.
#[derive(Default, Debug)]
pub struct Closed {
    /// For the checkpoint files.
    pub reports: Vec<PartitionReport>,
    /// Why partitions could not be closed; empty after a clean stop.
    pub failed: Vec<String>,
    /// How many still wait for their recovery.
    pub unrecovered: usize,
    /// Whether staged batches were dropped, so that no partition could be closed.
    pub has_dropped_batches: bool,
}
