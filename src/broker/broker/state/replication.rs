//! A shard's follower, and the counters of its replication. `control::roles` and `cluster::fetcher`
//! drive the follower, and monitoring reads the counters.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::config::{MemoryUse, ServerConfig};
use crate::replica::follower::{Follower, Key, Settings, Status};
use crate::replica::leader::IsrMoves;
use crate::units::ByteCount;

/// One shard's follower and counters. In standalone mode there is no follower.
#[derive(Default)]
pub struct Replication {
    follower: Option<Rc<RefCell<Follower>>>,
    truncations: Cell<u64>,
    truncations_below_high_watermark: Cell<u64>,
    elections: Cell<u64>,
    isr_expands: Cell<u64>,
    isr_shrinks: Cell<u64>,
    failed_isr_changes: Cell<u64>,
}

impl Replication {
    pub(super) fn new(config: &ServerConfig) -> Replication {
        let Some(cluster) = &config.cluster else { return Replication::default() };
        let fetch = &cluster.fetch;
        let settings = Settings {
            broker: config.node_id,
            wait_ms_max: fetch.wait_ms_max.into(),
            backoff_ms: i64::try_from(fetch.backoff_ms).unwrap_or(i64::MAX),
            response_bytes_max: ByteCount(fetch.response_bytes_max.unsigned_abs().into()),
        };
        let memory = ByteCount(config.memory.portion(MemoryUse::Replication).unwrap_or(u64::MAX));
        let follower = Follower::new(settings).within(memory);
        Replication { follower: Some(Rc::new(RefCell::new(follower))), ..Replication::default() }
    }

    /// The lag of a replica that is open on this shard, and anything that keeps it from following.
    pub fn status(&self, key: Key) -> Option<Status> {
        self.follower.as_ref()?.borrow().status(key)
    }

    /// The number of times that a log was truncated to match its leader's.
    pub fn truncations(&self) -> u64 {
        self.truncations.get()
    }

    /// The number of truncations that dropped committed records. Only an unclean election should
    /// cause one.
    pub fn truncations_below_high_watermark(&self) -> u64 {
        self.truncations_below_high_watermark.get()
    }

    /// The number of times that a leader's response for a partition was refused as damaged or
    /// impossible.
    pub fn refused_responses(&self) -> u64 {
        self.follower.as_ref().map_or(0, |follower| follower.borrow().refused_responses())
    }

    /// The number of times that a replica has begun to lead.
    pub fn elections(&self) -> u64 {
        self.elections.get()
    }

    /// The number of times that the ISR of a partition led here has gained a member.
    pub fn isr_expands(&self) -> u64 {
        self.isr_expands.get()
    }

    /// The number of times that the ISR of a partition led here has lost a member.
    pub fn isr_shrinks(&self) -> u64 {
        self.isr_shrinks.get()
    }

    /// The number of times that the controller has refused a change of an ISR.
    pub fn failed_isr_changes(&self) -> u64 {
        self.failed_isr_changes.get()
    }

    /// The shard's follower. Do not keep it borrowed across an `.await`.
    pub(crate) fn follower(&self) -> &Rc<RefCell<Follower>> {
        self.follower.as_ref().expect("only a cluster's member has replicas")
    }

    pub(crate) fn count_truncation(&self, is_below_high_watermark: bool) {
        increment(&self.truncations);
        if is_below_high_watermark {
            increment(&self.truncations_below_high_watermark);
        }
    }

    pub(super) fn count_election(&self) {
        increment(&self.elections);
    }

    pub(super) fn count_isr_moves(&self, moves: IsrMoves) {
        if moves.has_expanded {
            increment(&self.isr_expands);
        }
        if moves.has_shrunk {
            increment(&self.isr_shrinks);
        }
    }

    pub(super) fn count_failed_isr_change(&self) {
        increment(&self.failed_isr_changes);
    }
}

fn increment(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}
