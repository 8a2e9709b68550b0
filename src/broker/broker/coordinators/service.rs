//! What the coordinators of one kind get from the rest of the broker.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::broker::coordinators::memory::Pool;
use crate::coordinator::Coordinator;
use crate::units::{PartitionId, TopicId};

/// Says whether a partition of this shard has `min.insync.replicas` in its ISR.
pub type HasMinIsr = Box<dyn Fn(TopicId, PartitionId) -> bool>;

/// Shared by the drivers of a store.
pub struct Service<C: Coordinator> {
    /// Is handed the effects, once what led to them is committed.
    pub act: Box<dyn Fn(PartitionId, C::Effect)>,
    /// `None` in standalone mode.
    pub cluster: Option<ClusterRules>,
    pub memory: Arc<Pool>,
    /// A permit for each log that the shard may read at a time, whatever its kind.
    pub loads: Rc<Semaphore>,
}

/// For records that wait for other brokers.
pub struct ClusterRules {
    /// How long a response waits for the followers.
    pub write_timeout: Duration,
    /// Asked before a write, as with acks=all; `None` writes in any case.
    pub has_min_isr: Option<HasMinIsr>,
}

impl<C: Coordinator> Service<C> {
    pub fn has_enough_replicas(&self, topic: TopicId, partition: PartitionId) -> bool {
        let check = self.cluster.as_ref().and_then(|it| it.has_min_isr.as_ref());
        check.is_none_or(|has_min_isr| has_min_isr(topic, partition))
    }
}
