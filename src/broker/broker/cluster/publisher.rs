//! The source of the shards' images in a cluster, in place of the standalone controller.
//!
//! The publisher takes the observer's newest image whenever the shards have applied the last one,
//! so one publication may hold many changes. It never takes a change back. An image is applied in
//! two phases: all shards *prepare* for it, and then they *show* it to their clients.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};

use crate::broker::authorization::audit;
use crate::broker::background::checkpoint_files;
use crate::broker::cluster::admission;
use crate::broker::cluster::agent::Agent;
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::observer::Published;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::features::{CORDON_SINCE, METADATA_VERSION};
use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::broker::state::commands::{Applied, ControllerCommand, Phase, ShardCommand};
use crate::format::properties::DirectoryId;
use crate::logger;
use crate::replica::lifecycle::State;
use crate::shard::{Inbox, Mailbox};
use crate::tasks;
use crate::wire::error::ErrorCode;

/// The interval at which the start checks whether clients may be let in.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Publishes images to the shards. Its tasks run side by side, so that a command from a shard never
/// waits for that same shard.
pub(super) struct Publisher<'a> {
    agent: &'a Agent,
    shared: &'a Arc<Shared>,
    shards: &'a [Mailbox<ShardCommand>],
    /// The image that all shards show. It is locked while they change to another image, and during
    /// a [`ControllerCommand::Freeze`].
    shown: Mutex<Option<Arc<Image>>>,
}

impl<'a> Publisher<'a> {
    pub fn new(
        agent: &'a Agent,
        shared: &'a Arc<Shared>,
        shards: &'a [Mailbox<ShardCommand>],
    ) -> Publisher<'a> {
        Publisher { agent, shared, shards, shown: Mutex::new(None) }
    }

    /// Publishes images until there is a fault.
    pub async fn run(&self) -> ClusterFault {
        let mut images = self.agent.images.subscribe();
        // This task counts as one item of the startup progress. Otherwise the startup would seem to
        // be over before the shards have counted their replicas.
        self.shared.progress.expect();
        loop {
            let newest = images.borrow_and_update().clone();
            // An image from before the registration has the roles of the node's last run.
            if let Some(Published { image, end }) = newest
                && self.agent.membership.broker_epoch() < end.to_wire()
            {
                if let Err(fault) = self.publish(image).await {
                    return fault;
                }
                self.agent.membership.status().applied_end = end;
                self.agent.update(|state| state.lifecycle.note_applied(end));
            }
            images.changed().await.expect("the agent has a sender");
        }
    }

    /// Returns when the first image is applied, and all replicas are open or failed.
    pub async fn recovered(&self) {
        while self.shown.lock().await.is_none() {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Returns when the node is unfenced, and its own Metadata responses name it.
    pub async fn unfenced(&self) {
        loop {
            let shown = self.shown.lock().await.clone();
            let epoch = self.agent.membership.broker_epoch();
            let registration = shown.as_ref().and_then(|image| image.broker(self.shared.node));
            let is_running = self.agent.state().lifecycle.state() == State::Running;
            if is_running
                && registration.is_some_and(|broker| broker.epoch == epoch && !broker.is_fenced)
            {
                return;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Handles the commands that the shards would send to a standalone controller. Changes of the
    /// metadata are refused.
    pub async fn serve(&self, mut inbox: Inbox<ControllerCommand>) {
        let refusal =
            Refusal::new(ErrorCode::NotController, "the cluster's controllers decide this");
        while let Some(command) = inbox.receive().await {
            // The sender may have given up waiting. Dropping `response` counts as a refusal too.
            match command {
                ControllerCommand::Checkpoint { response } => {
                    let outcome = self.checkpoint().await;
                    drop(response.send(outcome));
                }
                ControllerCommand::Freeze { response } => {
                    // No image is published until the sender drops `freeze`.
                    let _shown = self.shown.lock().await;
                    let (freeze, thawed) = oneshot::channel();
                    drop(response.send(freeze));
                    let _ = thawed.await;
                }
                ControllerCommand::CreateTopics { topics, response } => {
                    drop(response.send(vec![Err(refusal.clone()); topics.len()]));
                }
                ControllerCommand::DeleteTopics { topics, response, .. } => {
                    drop(response.send(vec![Err(refusal.clone()); topics.len()]));
                }
                ControllerCommand::Change { changes, response, .. } => {
                    drop(response.send(vec![Err(refusal.clone()); changes.len()]));
                }
                ControllerCommand::ProducerIds { response } => {
                    drop(response.send(Err(refusal.clone())))
                }
                ControllerCommand::Drain { response } => drop(response),
            }
        }
    }

    async fn publish(&self, image: Arc<Image>) -> Result<(), ClusterFault> {
        let mut shown = self.shown.lock().await;
        if shown.as_ref().is_some_and(|previous| Arc::ptr_eq(previous, &image)) {
            return Ok(());
        }
        let Shared { config, cluster_id, .. } = &**self.shared;
        let is_first = shown.is_none();
        let applicant = admission::applicant(config, &self.agent.config);
        applicant.check_staying(&admission::facts(cluster_id, &image))?;
        let cordoned = self.cordoned(&image);
        self.agent.update(|state| state.cordoned = cordoned);

        let preparing = self.send(&image, Phase::Prepare).await?;
        await_shards(preparing, &image).await?;
        let showing = self.send(&image, Phase::Show).await?;
        self.agent.update(|state| state.has_image = true);
        await_shards(showing, &image).await?;

        if is_first {
            audit::announce(config.authorizer.as_ref(), image.acls());
            for shard in self.shards {
                shard.send(ShardCommand::Serve).await.map_err(|_| ClusterFault::ShardStopped)?;
            }
            self.shared.progress.done(None);
        }
        let is_active = image.broker(self.shared.node).is_some_and(|broker| !broker.is_fenced);
        self.agent.update(|state| state.is_shown_active = is_active);
        super::shared_addresses::warn(shown.as_deref(), &image);
        if let Some(before) = shown.as_deref() {
            log_deleted_topics(before, &image);
        }
        *shown = Some(image);
        Ok(())
    }

    /// Sends one phase of an image to all shards, and returns the receivers of their responses.
    async fn send(
        &self,
        image: &Arc<Image>,
        phase: Phase,
    ) -> Result<Vec<oneshot::Receiver<Applied>>, ClusterFault> {
        let mut responses = Vec::with_capacity(self.shards.len());
        for shard in self.shards {
            let (response, receiver) = oneshot::channel();
            let command = ShardCommand::Publish { image: image.clone(), phase, response };
            shard.send(command).await.map_err(|_| ClusterFault::ShardStopped)?;
            responses.push(receiver);
        }
        Ok(responses)
    }

    /// The directories that the node's settings cordon, or `None` if the cluster cannot cordon.
    fn cordoned(&self, image: &Image) -> Option<Vec<DirectoryId>> {
        if image.feature(METADATA_VERSION)? < CORDON_SINCE {
            return None;
        }
        let (cluster_wide, per_broker) = image.settings().of_brokers(self.shared.node);
        let is_cordoned = self.shared.config.changed(&cluster_wide, &per_broker).is_cordoned();
        Some(if is_cordoned { self.agent.registration.directories.clone() } else { Vec::new() })
    }

    async fn checkpoint(&self) -> Result<(), Refusal> {
        let shared = self.shared.clone();
        let shards = self.shards.to_vec();
        let write = move || checkpoint_files::write_with_reserve(&shared, &shards);
        let Ok(Some(written)) = tasks::spawn_blocking(write).await else {
            return Err(Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is being stopped"));
        };
        written.map_err(|error| Refusal::new(ErrorCode::KafkaStorageError, error.to_string()))
    }
}

/// Writes deletions to the audit log, without their author: only the node that got the request
/// knows who has sent it.
fn log_deleted_topics(before: &Image, image: &Image) {
    for topic in image.changes_since(before).deleted {
        logger::info!(target: audit::TARGET, "the cluster has deleted topic {}", topic.name);
    }
}

/// Waits until all shards have applied a phase, and logs the partitions that have failed.
async fn await_shards(
    responses: Vec<oneshot::Receiver<Applied>>,
    image: &Image,
) -> Result<(), ClusterFault> {
    for receiver in responses {
        let applied = receiver.await.map_err(|_| ClusterFault::ShardStopped)?;
        for (id, partition, reason) in applied.failed {
            match image.topic_by_id(id) {
                Some(topic) => logger::error!("partition {}-{partition}: {reason}", topic.name),
                None => logger::warn!("deleted partition {id:?}-{partition}: {reason}"),
            }
        }
    }
    Ok(())
}
