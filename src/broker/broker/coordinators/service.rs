//! The callbacks and limits that the coordinators of one kind get from the rest of the broker.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::broker::coordinators::memory::Pool;
use crate::coordinator::Coordinator;
use crate::units::{PartitionId, TopicId};

/// Says whether a partition of this shard has `min.insync.replicas` in its ISR.
pub type HasMinIsr = Box<dyn Fn(TopicId, PartitionId) -> bool>;

/// The part of their environment that all drivers of a store share.
pub struct Service<C: Coordinator> {
    /// Carries out an effect. It is called when the records that led to the effect are committed.
    pub on_effect: Box<dyn Fn(PartitionId, C::Effect)>,
    /// It is `None` in standalone mode.
    pub cluster: Option<ClusterRules>,
    pub memory: Arc<Pool>,
    /// Limits the coordinators that the shard loads at a time. All kinds share these permits.
    pub loads: Rc<Semaphore>,
}

/// The rules for records that have to be replicated to other brokers.
pub struct ClusterRules {
    /// The longest time that a response waits for the followers.
    pub write_timeout: Duration,
    /// The check before a write, as with acks=all. With `None`, the size of the ISR is not checked.
    pub has_min_isr: Option<HasMinIsr>,
}

impl<C: Coordinator> Service<C> {
    pub fn has_enough_replicas(&self, topic: TopicId, partition: PartitionId) -> bool {
        match &self.cluster {
            Some(ClusterRules { has_min_isr: Some(check), .. }) => check(topic, partition),
            _ => true,
        }
    }
}
