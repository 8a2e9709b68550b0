//! The state that the tasks of the thread `cluster` share with each other and with the thread that
//! starts and stops the server.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};

use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::observer::Published;
use crate::broker::state::membership::Membership;
use crate::config::ClusterConfig;
use crate::format::properties::DirectoryId;
use crate::replica::lifecycle::{Lifecycle, Timing};
use crate::wire::cluster::BrokerRegistration;

/// The shared state of the tasks that talk to the controllers on this node's behalf.
pub(super) struct Agent {
    pub config: ClusterConfig,
    pub membership: Arc<Membership>,
    /// The registration request. The lifecycle decides its incarnation and previous epoch.
    pub registration: BrokerRegistration,
    /// The newest image of the observer.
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
    /// Whether every shard has the first image in its mailbox, ahead of any order to stop.
    pub has_image: bool,
    /// Whether the image that all shards show has the node as unfenced.
    pub is_shown_active: bool,
    /// Whether clients are let in.
    pub is_serving: bool,
    /// The cordoned directories, which heartbeats report; `None` while they are unknown, or if the
    /// cluster can't cordon.
    pub cordoned: Option<Vec<DirectoryId>>,
    /// The first fault, until the server reports it.
    pub fault: Option<ClusterFault>,
    /// Called at the first fault.
    pub on_fault: Option<Box<dyn FnOnce() + Send>>,
}

impl Agent {
    /// `clean_epoch` is what the last clean stop has left, or -1.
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

    /// Changes the state, and wakes whoever waits for that.
    pub fn update(&self, change: impl FnOnce(&mut MemberState)) {
        change(&mut self.state());
        self.changed.notify_all();
        self.lifecycle_wakeup.notify_one();
    }

    /// Blocks until the state is as wanted, or for `limit`; says whether it is.
    pub fn wait(&self, limit: Duration, is_wanted: impl Fn(&MemberState) -> bool) -> bool {
        let waited = self.changed.wait_timeout_while(self.state(), limit, |it| !is_wanted(it));
        is_wanted(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    /// Begins the controlled shutdown.
    pub fn shut_down(&self) {
        self.membership.begin_shutdown();
        self.update(|it| it.lifecycle.stop(self.now_ms()));
    }

    /// The node can't go on. It leaves the ISRs at once, whenever the server gets to its stop.
    pub fn fail(&self, fault: ClusterFault) {
        let mut on_fault = None;
        self.update(|it| {
            it.fault.get_or_insert(fault);
            on_fault = it.on_fault.take();
        });
        self.shut_down();
        if let Some(call) = on_fault {
            call();
        }
    }
}
