//! What a shard of a cluster's member knows of its replicas beyond their open logs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Notify;

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::replica::assignment::Health;

/// Stays empty in standalone mode.
#[derive(Default)]
pub struct Replicas {
    /// Wakes the fetcher: the follower has new facts.
    pub(crate) changed: Notify,
    /// The replicas of this shard whose logs are not open.
    pub(crate) closed: RefCell<BTreeMap<Id, Past>>,
    /// The last journal record with batches of a log that was retired or dropped. A replay would
    /// write them into the replica's next log, so that is opened only after the tail has passed it.
    pub(crate) journaled: RefCell<BTreeMap<Id, u64>>,
    causes: RefCell<BTreeMap<Id, String>>,
    /// Those that were cut after a failure, and may lack records that they have confirmed.
    refilling: RefCell<BTreeSet<Id>>,
    healed: Cell<u64>,
}

/// How far the checkpoints and the clean marker apply to the folder of a partition that is not
/// open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Past {
    /// They don't apply: it was created, or assigned to this node, during this run.
    New,
    /// They all apply: it is as the last run has left it.
    OfLastRun,
    /// Only the checkpoints apply: a replica's log, or an attempt to open it, has failed.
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

    pub(crate) fn is_refilling(&self, id: Id) -> bool {
        self.refilling.borrow().contains(&id)
    }

    pub(crate) fn health(&self, id: Id) -> Health {
        Health::of(self.is_failed(id), self.is_refilling(id))
    }

    /// The replicas that are failed or refilling.
    pub(crate) fn unsound(&self) -> BTreeSet<Id> {
        let causes = self.causes.borrow();
        let refilling = self.refilling.borrow();
        causes.keys().chain(refilling.iter()).copied().collect()
    }

    pub(crate) fn count_healed(&self) {
        self.healed.update(|it| it + 1);
    }
}

impl BrokerShard {
    /// Keeps why a replica is failed, if it is. Says whether it was failed before.
    pub(crate) fn note_failure(&self, id: Id, cause: Option<String>) -> bool {
        let before = match cause {
            Some(cause) => self.replicas.causes.borrow_mut().insert(id, cause),
            None => self.replicas.causes.borrow_mut().remove(&id),
        };
        self.report_health(id);
        before.is_some()
    }

    /// See [`Health::Refilling`].
    pub(crate) fn note_refilling(&self, id: Id, is_refilling: bool) {
        match is_refilling {
            true => self.replicas.refilling.borrow_mut().insert(id),
            false => self.replicas.refilling.borrow_mut().remove(&id),
        };
        self.report_health(id);
    }

    fn report_health(&self, id: Id) {
        self.shared.cluster.iter().for_each(|it| it.set_health(id, self.replicas.health(id)));
        // Consumers may not read from a follower that is not sound.
        self.notify_subscribers(id);
    }
}
