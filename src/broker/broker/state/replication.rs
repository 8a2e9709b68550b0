//! A shard's follower, and what it and the shard's leaders have counted. `control::roles` and
//! `cluster::fetcher` drive it; monitoring reads it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::config::{MemoryUse, ServerConfig};
use crate::replica::follower::{Follower, Key, Settings, Status};
use crate::replica::leader::IsrMoves;
use crate::units::ByteCount;

/// Stays empty in standalone mode.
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
        let settings = config.cluster.as_ref().map(|it| Settings {
            broker: config.node_id,
            wait_ms_max: it.fetch.wait_ms_max.into(),
            backoff_ms: i64::try_from(it.fetch.backoff_ms).unwrap_or(i64::MAX),
            response_bytes_max: ByteCount(it.fetch.response_bytes_max.unsigned_abs().into()),
        });
        let memory = ByteCount(config.memory.portion(MemoryUse::Replication).unwrap_or(u64::MAX));
        let follower = settings.map(|it| Rc::new(RefCell::new(Follower::new(it).within(memory))));
        Replication { follower, ..Replication::default() }
    }

    /// Lag and hindrance of a replica that is open on this shard.
    pub fn status(&self, key: Key) -> Option<Status> {
        self.follower.as_ref()?.borrow().status(key)
    }

    /// How often a log was cut to match its leader's.
    pub fn truncations(&self) -> u64 {
        self.truncations.get()
    }

    /// How many of those dropped committed records, as only an unclean election should.
    pub fn truncations_below_high_watermark(&self) -> u64 {
        self.truncations_below_high_watermark.get()
    }

    /// How often a leader's response for a partition was refused as damaged or impossible.
    pub fn refused_responses(&self) -> u64 {
        self.follower.as_ref().map_or(0, |it| it.borrow().refused_responses())
    }

    /// How often a replica has begun to lead.
    pub fn elections(&self) -> u64 {
        self.elections.get()
    }

    /// How often the ISR of a partition that is led here has gained a member.
    pub fn isr_expands(&self) -> u64 {
        self.isr_expands.get()
    }

    /// How often it has lost one.
    pub fn isr_shrinks(&self) -> u64 {
        self.isr_shrinks.get()
    }

    /// How often the controller has refused a change of it.
    pub fn failed_isr_changes(&self) -> u64 {
        self.failed_isr_changes.get()
    }

    /// Borrow it for moments only.
    pub(crate) fn follower(&self) -> &Rc<RefCell<Follower>> {
        self.follower.as_ref().expect("only a cluster's member has replicas")
    }

    pub(crate) fn count_truncation(&self, is_below_high_watermark: bool) {
        self.truncations.update(|it| it + 1);
        self.truncations_below_high_watermark.update(|it| it + u64::from(is_below_high_watermark));
    }

    pub(super) fn count_election(&self) {
        self.elections.update(|it| it + 1);
    }

    pub(super) fn count_isr_moves(&self, moves: IsrMoves) {
        self.isr_expands.update(|it| it + u64::from(moves.has_expanded));
        self.isr_shrinks.update(|it| it + u64::from(moves.has_shrunk));
    }

    pub(super) fn count_failed_isr_change(&self) {
        self.failed_isr_changes.update(|it| it + 1);
    }
}
