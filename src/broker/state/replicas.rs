//! What a shard of a cluster's member knows of its replicas beyond their open logs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use tokio::sync::Notify;

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;

/// Stays empty in standalone mode.
#[derive(Default)]
pub struct Replicas {
    /// Wakes the fetcher: an image is shown, or a replica was opened, retired, failed or healed.
    pub(crate) changed: Notify,
    /// The replicas of this shard whose logs are not open.
    pub(crate) closed: RefCell<BTreeMap<Id, Past>>,
    /// The last journal record with batches of a log that was retired or dropped. A replay would
    /// write them into the replica's next log, so that is opened only after the tail has passed it.
    pub(crate) journaled: RefCell<BTreeMap<Id, u64>>,
    causes: RefCell<BTreeMap<Id, String>>,
    healed: Cell<u64>,
}

/// What the checkpoints and the clean marker say about the folder of a replica that is not open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Past {
    /// Nothing: it was assigned to this node during this run.
    New,
    /// All that they say: it is as the last run has left it.
    OfLastRun,
    /// The checkpoints hold, and it needs recovery: its log, or an attempt to open it, has failed.
    Failed,
}

impl Replicas {
    /// Why a replica is failed, if it is.
    pub fn cause(&self, id: Id) -> Option<String> {
        self.causes.borrow().get(&id).cloned()
    }

    /// How often a failed replica has become fit to follow again.
    pub fn healed(&self) -> u64 {
        self.healed.get()
    }

    pub(crate) fn is_failed(&self, id: Id) -> bool {
        self.causes.borrow().contains_key(&id)
    }

    pub(crate) fn count_healed(&self) {
        self.healed.update(|it| it + 1);
    }
}

impl BrokerShard {
    /// A replica with a cause is failed: it is not followed, and the controller takes it out of the
    /// ISR. Says whether that was so before.
    pub(crate) fn set_failure(&self, id: Id, cause: Option<String>) -> bool {
        let (is_failed, mut causes) = (cause.is_some(), self.replicas.causes.borrow_mut());
        let before = match cause {
            Some(cause) => causes.insert(id, cause),
            None => causes.remove(&id),
        };
        if before.is_some() != is_failed {
            self.shared.cluster.iter().for_each(|it| it.set_failed(id, is_failed));
            self.replicas.changed.notify_one();
        }
        before.is_some()
    }
}
