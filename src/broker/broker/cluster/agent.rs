//! The state that the tasks of the thread `cluster` share with each other and with the thread that
//! starts and stops the server.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};

use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::observer::Published;
use crate::broker::state::membership::Membership;
use crate::client::ControllerError;
use crate::config::ClusterConfig;
use crate::format::properties::DirectoryId;
use crate::replica::lifecycle::{Lifecycle, Timing};
use crate::wire::cluster::BrokerRegistration;
use crate::wire::error::ErrorCode;

/// The shared state of the tasks that talk to the controllers on this node's behalf.
pub(super) struct Agent {
    pub config: ClusterConfig,
    pub membership: Arc<Membership>,
    /// The registration request. The lifecycle decides its incarnation and previous epoch.
    pub registration: BrokerRegistration,
    /// The newest metadata image that the observer has published.
    pub images: watch::Sender<Option<Published>>,
    /// Wakes the task that sends the lifecycle's requests.
    pub lifecycle_wakeup: Notify,
    state: Mutex<MemberState>,
    /// Wakes the threads in [`Agent::wait`].
    changed: Condvar,
    started: Instant,
}

/// The node's progress in joining and leaving the cluster.
pub(super) struct MemberState {
    pub lifecycle: Lifecycle,
    /// Whether every shard has the first image in its mailbox, ahead of any command to stop.
    pub has_image: bool,
    /// Whether the node is unfenced in the image that all shards *show*, which is the one by which
    /// they serve their clients.
    pub is_shown_active: bool,
    /// Whether clients are let in.
    pub is_serving: bool,
    /// The cordoned directories, which take no new replicas. Heartbeats report them. The value is
    /// `None` while they are unknown, or if the cluster does not support cordoning.
    pub cordoned: Option<Vec<DirectoryId>>,
    /// The first fault, until the server reports it.
    pub fault: Option<ClusterFault>,
    /// The callback for the first fault.
    pub on_fault: Option<Box<dyn FnOnce() + Send>>,
}

/// The reason why a request of these tasks to the active controller has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    NoResponse(#[from] ControllerError),
    #[error("the controller answers {0}")]
    Refused(ErrorCode),
}

impl CallError {
    /// Treats an error code in the response as a failure of the call.
    pub fn flatten<T>(
        outcome: Result<Result<T, ErrorCode>, ControllerError>,
    ) -> Result<T, CallError> {
        let response = outcome?;
        response.map_err(CallError::Refused)
    }
}

impl Agent {
    /// `clean_epoch` is the broker epoch that the last clean stop has recorded, or -1.
    pub fn new(
        config: ClusterConfig,
        membership: Arc<Membership>,
        registration: BrokerRegistration,
        clean_epoch: i64,
    ) -> Agent {
        let timing = Timing {
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            registration_timeout_ms: config.registration_timeout_ms,
            shutdown_timeout_ms: config.controlled_shutdown_ms.unwrap_or(0),
        };
        let state = MemberState {
            lifecycle: Lifecycle::new(timing, clean_epoch, 0),
            has_image: false,
            is_shown_active: false,
            is_serving: false,
            cordoned: None,
            fault: None,
            on_fault: None,
        };
        Agent {
            config,
            membership,
            registration,
            images: watch::Sender::new(None),
            lifecycle_wakeup: Notify::new(),
            state: Mutex::new(state),
            changed: Condvar::new(),
            started: Instant::now(),
        }
    }

    /// Milliseconds since the agent was created, which is the clock of the state machines.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sleeps until [`Agent::now_ms`] reaches `ms`.
    pub async fn sleep_until(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms.saturating_sub(self.now_ms()))).await;
    }

    /// Locks the state. Unlike [`Agent::update`], this wakes nobody. Do not hold the guard across
    /// a wait.
    pub fn state(&self) -> MutexGuard<'_, MemberState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the threads and the task that wait for a change.
    pub fn update(&self, change: impl FnOnce(&mut MemberState)) {
        change(&mut self.state());
        self.changed.notify_all();
        self.lifecycle_wakeup.notify_one();
    }

    /// Blocks until the state meets `condition`, or for `limit`. Returns whether the condition
    /// holds.
    pub fn wait(&self, limit: Duration, condition: impl Fn(&MemberState) -> bool) -> bool {
        let outcome =
            self.changed.wait_timeout_while(self.state(), limit, |state| !condition(state));
        let (state, _timeout) = outcome.unwrap_or_else(PoisonError::into_inner);
        condition(&state)
    }

    /// Begins the controlled shutdown.
    pub fn shut_down(&self) {
        self.membership.begin_shutdown();
        self.update(|state| state.lifecycle.stop(self.now_ms()));
    }

    /// Records a fault that the node cannot survive. The node leaves the ISRs at once, however long
    /// the server takes to begin its stop.
    pub fn fail(&self, fault: ClusterFault) {
        let mut on_fault = None;
        self.update(|state| {
            state.fault.get_or_insert(fault);
            on_fault = state.on_fault.take();
        });
        self.shut_down();
        if let Some(callback) = on_fault {
            callback();
        }
    }
}
