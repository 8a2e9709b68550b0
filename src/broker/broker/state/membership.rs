//! What the shards know of this node's place in a cluster, and what they report to it.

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

/// Shared by the shards and the thread that talks to the controllers.
pub struct Membership {
    /// Where requests for the active controller go.
    pub controllers: Arc<Controllers>,
    /// For the inter-broker listener of other brokers.
    pub to_brokers: Security,
    /// The findings that outlast this run.
    pub marks: MarkFile,
    /// The committed batches that followers have cut.
    pub truncated: TruncatedFiles,
    spare_producer_ids: Mutex<Option<ProducerIdBlock>>,
    /// The retention of the other brokers; `None` until the file is read.
    pub retention_survey: watch::Sender<Option<RetentionSurvey>>,
    /// The consequence of that survey for this broker's settings.
    pub inherited: watch::Sender<Inherited>,
    /// The brokers that the survey has asked in vain for longer than a change takes to spread.
    pub overdue_responses: watch::Sender<Vec<BrokerId>>,
    broker_epoch: AtomicI64,
    is_shutting_down: watch::Sender<bool>,
    failed: watch::Sender<BTreeMap<ReplicaId, Health>>,
    /// Whether the data directory's disk hangs.
    pub disk: DiskState,
    has_loss: AtomicBool,
    status: Mutex<MemberStatus>,
    throttle: Mutex<Throttle>,
    leader_throttle: Mutex<Throttle>,
    isr_changes: Mutex<IsrQueue>,
    has_isr_change: Notify,
}

/// For monitoring.
#[derive(Clone, Default, Debug)]
pub struct MemberStatus {
    /// Whether the last answered heartbeat said that the node is unfenced.
    pub is_unfenced: bool,
    /// When a controller last accepted a heartbeat.
    pub heartbeat_at: Option<Instant>,
    /// Why the last heartbeat failed, unless it was accepted.
    pub heartbeat_failure: Option<String>,
    /// The offset after the last metadata record that all shards have applied.
    pub applied_end: Offset,
}

impl Shared {
    /// Whether the partition dates from an old copy of the data directory, and has not caught up.
    pub(crate) fn is_old_copy(&self, key: &PartitionKey) -> bool {
        self.cluster.as_ref().is_some_and(|it| it.marks.is_old_copy(key))
    }

    /// Ends that. The shards' healing tasks save the change.
    pub(crate) fn clear_old_copy(&self, key: &PartitionKey) {
        self.cluster.iter().for_each(|it| it.marks.clear(key));
    }

    /// The pause of default retention, unless it may be over in a moment. `config` has the settings
    /// that apply with `image`.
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
        let is_paused = !brokers.is_empty() && !settings.is_empty();
        is_paused.then_some(RetentionPause { brokers, settings })
    }
}

impl Membership {
    /// Before the registration.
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

    /// The block of producer ids that was fetched ahead. Do not hold it across a wait.
    pub fn spare_producer_ids(&self) -> MutexGuard<'_, Option<ProducerIdBlock>> {
        self.spare_producer_ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The epoch of this node's registration; -1 before it. It changes when the node registers
    /// anew, so read it for each request.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    /// A controller has accepted a registration.
    pub fn note_registration(&self, broker_epoch: i64) {
        self.broker_epoch.store(broker_epoch, Ordering::Release);
    }

    /// Whether the node is in controlled shutdown, and must not come back into an ISR.
    pub fn is_shutting_down(&self) -> bool {
        *self.is_shutting_down.borrow()
    }

    /// Returns once the controlled shutdown has begun, on any runtime.
    pub async fn shutting_down(&self) {
        // The sender lives as long as `self`.
        drop(self.is_shutting_down.subscribe().wait_for(|it| *it).await);
    }

    /// Begins the controlled shutdown.
    pub fn begin_shutdown(&self) {
        self.is_shutting_down.send_replace(true);
    }

    /// A replica that is not sound is reported to the controller as lost, so that it is not
    /// elected. Whoever retires a replica calls it sound.
    pub fn set_health(&self, replica: ReplicaId, health: Health) {
        self.failed.send_if_modified(|all| match health {
            Health::Sound => all.remove(&replica).is_some(),
            Health::Failed | Health::Refilling => all.insert(replica, health) != Some(health),
        });
    }

    /// Whether the replica is failed, or is being refilled.
    pub fn is_failed(&self, replica: ReplicaId) -> bool {
        self.failed.borrow().contains_key(&replica)
    }

    /// The replicas that are not sound, and their changes.
    pub fn failed(&self) -> watch::Receiver<BTreeMap<ReplicaId, Health>> {
        self.failed.subscribe()
    }

    /// Has the controller asked for a change of an ISR.
    pub fn ask_for_isr(&self, change: Change) {
        self.isr_changes().push(change);
        self.has_isr_change.notify_one();
    }

    /// Returns once that has been called since this last returned.
    pub async fn isr_change_wanted(&self) {
        self.has_isr_change.notified().await;
    }

    /// The undecided changes of all shards. Do not hold it across a wait.
    pub fn isr_changes(&self) -> MutexGuard<'_, IsrQueue> {
        self.isr_changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A replica lacks records that it may have confirmed to a leader. The node then claims no
    /// clean stop: neither for the last run, if it is still starting, nor for this one.
    pub fn note_loss(&self) {
        self.has_loss.store(true, Ordering::Release);
    }

    /// Whether there was a loss since the last call.
    pub fn take_loss(&self) -> bool {
        self.has_loss.swap(false, Ordering::AcqRel)
    }

    /// The throttle of the followers on all shards. Do not hold it across a wait.
    pub fn throttle(&self) -> MutexGuard<'_, Throttle> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The throttle of the leaders on all shards. Do not hold it across a wait.
    pub fn leader_throttle(&self) -> MutexGuard<'_, Throttle> {
        self.leader_throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For monitoring. Do not hold it across a wait.
    pub fn status(&self) -> MutexGuard<'_, MemberStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
