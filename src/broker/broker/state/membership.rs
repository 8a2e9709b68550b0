//! This node's state as a member of a cluster, which the shards read and report to.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::{Notify, watch};

use crate::broker::files::directory::PartitionKey;
use crate::broker::files::marks::MarkFile;
use crate::broker::files::truncated::TruncatedFiles;
use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::broker::state::commands::ProducerIdBlock;
use crate::broker::state::disk_state::DiskState;
use crate::client::{Controllers, Security};
use crate::config::{Inherited, RetentionPause, RetentionSurvey, ServerConfig};
use crate::replica::assignment::{Health, ReplicaId};
use crate::replica::follower::Throttle;
use crate::replica::leader::{Change, IsrQueue};
use crate::units::{BrokerId, Offset};

/// The state that the shards share with the thread that talks to the controllers.
pub struct Membership {
    /// The destination of requests for the active controller.
    pub controllers: Arc<Controllers>,
    /// The security settings for connecting to the inter-broker listener of other brokers.
    pub to_brokers: Security,
    /// The file with the findings about replicas that must outlast this run.
    pub marks: MarkFile,
    /// The files with committed batches that followers have truncated.
    pub truncated: TruncatedFiles,
    spare_producer_ids: Mutex<Option<ProducerIdBlock>>,
    /// The retention settings of the other brokers. It is `None` until the survey's file is read.
    pub retention_survey: watch::Sender<Option<RetentionSurvey>>,
    /// The retention that this broker inherits from the others, according to that survey.
    pub inherited: watch::Sender<Inherited>,
    /// The brokers that have not responded to the survey for longer than a change takes to spread.
    pub overdue_responses: watch::Sender<Vec<BrokerId>>,
    broker_epoch: AtomicI64,
    is_shutting_down: watch::Sender<bool>,
    /// The replicas that are failed or refilling.
    failed: watch::Sender<BTreeMap<ReplicaId, Health>>,
    /// Whether the data directory's disk hangs.
    pub disk: DiskState,
    /// See [`Membership::note_loss`].
    has_loss: AtomicBool,
    status: Mutex<MemberStatus>,
    throttle: Mutex<Throttle>,
    leader_throttle: Mutex<Throttle>,
    isr_changes: Mutex<IsrQueue>,
    has_isr_change: Notify,
}

/// The member's status, for monitoring.
#[derive(Clone, Default, Debug)]
pub struct MemberStatus {
    /// Whether the last answered heartbeat said that the node is unfenced.
    pub is_unfenced: bool,
    /// The time at which a controller last accepted a heartbeat.
    pub heartbeat_at: Option<Instant>,
    /// The reason why the last heartbeat failed, or `None` if it was accepted.
    pub heartbeat_failure: Option<String>,
    /// The offset after the last metadata record that all shards have applied.
    pub applied_end: Offset,
}

impl Shared {
    /// Whether the partition dates from an old copy of the data directory, and has not caught up.
    pub(crate) fn is_old_copy(&self, key: &PartitionKey) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.marks.is_old_copy(key))
    }

    /// Notes that a partition is no longer an old copy. The shards' healing tasks save the change.
    pub(crate) fn clear_old_copy(&self, key: &PartitionKey) {
        if let Some(cluster) = &self.cluster {
            cluster.marks.clear(key);
        }
    }

    /// Returns the brokers whose missing responses keep the default retention paused. A broker that
    /// is likely to respond to the survey in a moment is left out. `config` has the settings that
    /// apply with `image`.
    pub(crate) fn retention_pause(
        &self,
        image: &Image,
        config: &ServerConfig,
    ) -> Option<RetentionPause> {
        let cluster = self.cluster.as_ref()?;
        let is_registered = |broker| image.broker(broker).is_some();
        let mut brokers =
            cluster.retention_survey.borrow().as_ref()?.awaited(self.node, is_registered);
        let overdue = cluster.overdue_responses.borrow();
        brokers.retain(|broker| overdue.contains(broker) || !is_registered(*broker));

        let settings = config.unset_retention();
        if brokers.is_empty() || settings.is_empty() {
            return None;
        }
        Some(RetentionPause { brokers, settings })
    }
}

impl Membership {
    /// Creates the state of a node that has not registered yet.
    pub fn new(controllers: Arc<Controllers>, to_brokers: Security, marks: MarkFile) -> Membership {
        Membership {
            controllers,
            to_brokers,
            marks,
            truncated: TruncatedFiles::default(),
            spare_producer_ids: Mutex::default(),
            retention_survey: watch::Sender::new(None),
            inherited: watch::Sender::new(Inherited { is_paused: true, ..Inherited::default() }),
            overdue_responses: watch::Sender::default(),
            broker_epoch: AtomicI64::new(-1),
            is_shutting_down: watch::Sender::new(false),
            failed: watch::Sender::new(BTreeMap::new()),
            disk: DiskState::default(),
            has_loss: AtomicBool::new(false),
            status: Mutex::default(),
            throttle: Mutex::default(),
            leader_throttle: Mutex::default(),
            isr_changes: Mutex::default(),
            has_isr_change: Notify::new(),
        }
    }

    /// Locks the block of producer ids that was fetched ahead. Do not hold the guard across an
    /// `.await`.
    pub fn spare_producer_ids(&self) -> MutexGuard<'_, Option<ProducerIdBlock>> {
        self.spare_producer_ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The epoch of this node's registration, or -1 before the first. It changes when the node
    /// registers again, so read it for each request.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    /// Notes that a controller has accepted a registration.
    pub fn note_registration(&self, broker_epoch: i64) {
        self.broker_epoch.store(broker_epoch, Ordering::Release);
    }

    /// Whether the node is in controlled shutdown, and must not come back into an ISR.
    pub fn is_shutting_down(&self) -> bool {
        *self.is_shutting_down.borrow()
    }

    /// Returns once the controlled shutdown has begun, on any runtime.
    pub async fn shutting_down(&self) {
        let mut receiver = self.is_shutting_down.subscribe();
        // The wait can't fail, because the sender lives as long as `self`.
        drop(receiver.wait_for(|&has_begun| has_begun).await);
    }

    /// Begins the controlled shutdown.
    pub fn begin_shutdown(&self) {
        self.is_shutting_down.send_replace(true);
    }

    /// Records a replica's health. A replica that is not sound is reported to the controller as
    /// lost, so that it is not elected. To forget a retired replica, set it to sound.
    pub fn set_health(&self, replica: ReplicaId, health: Health) {
        self.failed.send_if_modified(|failed| {
            let old_health = match health {
                Health::Sound => failed.remove(&replica),
                Health::Failed | Health::Refilling => failed.insert(replica, health),
            };
            old_health.unwrap_or(Health::Sound) != health
        });
    }

    /// Whether the replica is failed, or is being refilled.
    pub fn is_failed(&self, replica: ReplicaId) -> bool {
        self.failed.borrow().contains_key(&replica)
    }

    /// Subscribes to the replicas that are not sound.
    pub fn failed(&self) -> watch::Receiver<BTreeMap<ReplicaId, Health>> {
        self.failed.subscribe()
    }

    /// Queues a change of an ISR, which will be sent to the controller.
    pub fn ask_for_isr(&self, change: Change) {
        self.isr_changes().push(change);
        self.has_isr_change.notify_one();
    }

    /// Waits for a call of [`Membership::ask_for_isr`]. It returns at once if there has been one
    /// since the last wait.
    pub async fn isr_change_wanted(&self) {
        self.has_isr_change.notified().await;
    }

    /// Locks the undecided changes of all shards. Do not hold the guard across an `.await`.
    pub fn isr_changes(&self) -> MutexGuard<'_, IsrQueue> {
        self.isr_changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a replica lacks records that it may have confirmed to a leader. The node then
    /// claims no clean stop: neither for the last run, if it is still starting, nor for this one.
    pub fn note_loss(&self) {
        self.has_loss.store(true, Ordering::Release);
    }

    /// Whether there was a loss since the last call.
    pub fn take_loss(&self) -> bool {
        self.has_loss.swap(false, Ordering::AcqRel)
    }

    /// Locks the throttle of all shards' followers. Do not hold the guard across an `.await`.
    pub fn throttle(&self) -> MutexGuard<'_, Throttle> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the throttle of all shards' leaders. Do not hold the guard across an `.await`.
    pub fn leader_throttle(&self) -> MutexGuard<'_, Throttle> {
        self.leader_throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the status for monitoring. Do not hold the guard across an `.await`.
    pub fn status(&self) -> MutexGuard<'_, MemberStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
