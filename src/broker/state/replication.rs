//! A shard's follower, and what it has counted. `cluster::fetcher` drives it; monitoring reads it.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use crate::replica::follower::{Follower, Key, Status};

/// Stays empty in standalone mode.
#[derive(Default)]
pub struct Replication {
    follower: OnceCell<Rc<RefCell<Follower>>>,
    truncations: Cell<u64>,
    truncations_below_high_watermark: Cell<u64>,
}

impl Replication {
    /// Lag and hindrance of a replica that is open on this shard.
    pub fn status(&self, key: Key) -> Option<Status> {
        self.follower.get()?.borrow().status(key)
    }

    /// How often a log was cut to match its leader's.
    pub fn truncations(&self) -> u64 {
        self.truncations.get()
    }

    /// How many of those dropped committed records, as only an unclean election should.
    pub fn truncations_below_high_watermark(&self) -> u64 {
        self.truncations_below_high_watermark.get()
    }

    /// How often a leader's answer for a partition was refused as damaged or impossible.
    pub fn refused_answers(&self) -> u64 {
        self.follower.get().map_or(0, |it| it.borrow().refused_answers())
    }

    /// The shard begins to follow.
    pub(crate) fn start(&self, follower: Follower) -> Rc<RefCell<Follower>> {
        self.follower.get_or_init(|| Rc::new(RefCell::new(follower))).clone()
    }

    pub(crate) fn count_truncation(&self, is_below_high_watermark: bool) {
        self.truncations.update(|it| it + 1);
        self.truncations_below_high_watermark.update(|it| it + u64::from(is_below_high_watermark));
    }
}
