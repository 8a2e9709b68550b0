//! The state of a shard's replicas in a cluster, apart from their open logs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Notify;

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::replica::assignment::Health;

/// The replicas that are closed, failed or refilling. There are none in standalone mode.
#[derive(Default)]
pub struct Replicas {
    /// Wakes the fetcher when the follower has new facts.
    pub(crate) changed: Notify,
    /// The replicas of this shard whose logs are not open.
    pub(crate) closed: RefCell<BTreeMap<Id, Past>>,
    /// The last journal record with batches of a log that was retired or dropped. A replay would
    /// write those batches into the replica's next log. So that log is opened only after the
    /// journal's tail has passed the record.
    pub(crate) journaled: RefCell<BTreeMap<Id, u64>>,
    /// The failed replicas, each with the cause of its failure.
    causes: RefCell<BTreeMap<Id, String>>,
    /// The replicas that were truncated after a failure, and may lack records that they have
    /// confirmed.
    refilling: RefCell<BTreeSet<Id>>,
    healed: Cell<u64>,
}

/// The history of a closed partition. It decides whether the checkpoints and the marker of a clean
/// stop apply to the partition's folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Past {
    /// Neither applies: the partition was created, or assigned to this node, during this run.
    New,
    /// Both apply: the folder is as the last run has left it.
    OfLastRun,
    /// Only the checkpoints apply: a replica's log, or an attempt to open it, has failed.
    Failed,
}

impl Replicas {
    /// The cause of a replica's failure, or `None` if the replica is not failed.
    pub fn cause(&self, id: Id) -> Option<String> {
        self.causes.borrow().get(&id).cloned()
    }

    /// The number of times that a failed replica has become fit to follow again.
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
        self.healed.update(|count| count + 1);
    }
}

impl BrokerShard {
    /// Records the cause of a replica's failure, or clears the failure if `cause` is `None`.
    /// Returns whether the replica was failed before.
    pub(crate) fn note_failure(&self, id: Id, cause: Option<String>) -> bool {
        let old_cause = match cause {
            Some(cause) => self.replicas.causes.borrow_mut().insert(id, cause),
            None => self.replicas.causes.borrow_mut().remove(&id),
        };
        self.report_health(id);
        old_cause.is_some()
    }

    /// Records whether a replica is [`Health::Refilling`].
    pub(crate) fn note_refilling(&self, id: Id, is_refilling: bool) {
        if is_refilling {
            self.replicas.refilling.borrow_mut().insert(id);
        } else {
            self.replicas.refilling.borrow_mut().remove(&id);
        }
        self.report_health(id);
    }

    fn report_health(&self, id: Id) {
        if let Some(cluster) = &self.shared.cluster {
            cluster.set_health(id, self.replicas.health(id));
        }
        // Consumers may not read from a follower that is not sound.
        self.notify_subscribers(id);
    }
}
