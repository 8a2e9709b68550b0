//! Tracks a shard's phase in the server's stop, for the requests that wait.
//!
//! A leader that loses a partition can't say whether its uncommitted records will survive. Their
//! producers send them again, which duplicates them unless the producer is idempotent, and records
//! that were acknowledged with acks=1 may be lost. So before a controlled shutdown the shards pause
//! their clients, and the followers catch up. Once the leaderships have moved, the paused requests
//! are refused with the names of the new leaders, and nothing of them is stored.

use std::cell::Cell;

use tokio::sync::Notify;

use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;

/// One shard's phase in the stop.
#[derive(Default)]
pub struct Stopping {
    phase: Cell<StopPhase>,
    changed: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum StopPhase {
    #[default]
    Serving,
    /// The broker is about to leave its cluster, and still leads partitions.
    Paused,
    /// The broker is leaving its cluster, and leads nothing.
    HandedOver,
    /// The connections take no further request.
    Closing,
}

impl Stopping {
    /// Whether the requests of clients have to wait for [`Stopping::resumed`].
    pub fn is_paused(&self) -> bool {
        self.phase.get() == StopPhase::Paused
    }

    /// Waits for the end of the pause. Returns `false` if the connections are closing by then.
    pub async fn resumed(&self) -> bool {
        while self.is_paused() {
            self.changed.notified().await;
        }
        self.phase.get() != StopPhase::Closing
    }

    /// Awaits a future that a stop may cut short, such as a long poll. Returns `None` if the
    /// connections begin to close first.
    pub async fn unless_closing<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let closing = async {
            while self.phase.get() != StopPhase::Closing {
                self.changed.notified().await;
            }
        };
        tokio::select! {
            biased;
            outcome = wait => Some(outcome),
            () = closing => None,
        }
    }

    /// Ends all waits. The connections must take no request from here on.
    pub fn close(&self) {
        self.enter(StopPhase::Closing);
    }

    fn enter(&self, phase: StopPhase) {
        if self.phase.get() != phase {
            self.phase.set(phase);
            self.changed.notify_waiters();
        }
    }
}

impl BrokerShard {
    /// Pauses the clients for as long as the image makes this broker the leader of a partition.
    pub(crate) fn pause_clients(&self) {
        let image = self.image();
        let node = self.shared.node;
        let leads_any = image.topics().any(|topic| {
            topic.partitions().any(|number| image.role(topic, number, node) == Role::Leader)
        });
        let phase = if leads_any { StopPhase::Paused } else { StopPhase::HandedOver };
        self.stopping.enter(phase);
    }

    /// Ends or renews the pause of a controlled shutdown after a new image has been shown.
    pub(crate) fn update_pause(&self) {
        if matches!(self.stopping.phase.get(), StopPhase::Paused | StopPhase::HandedOver) {
            self.pause_clients();
        }
    }
}
