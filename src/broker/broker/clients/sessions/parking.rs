//! Tracks the partitions of a session that its requests skip. A partition is *parked* when it has
//! nothing for its reader, and the session holds a subscription to its next change. All other
//! partitions are *awake*, and every request visits them.
//!
//! A partition is identified by its *place*, which is its rank in the session's order of reading.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::shard::{Feed, ReaderEnd, Subscription};
use crate::units::BrokerId;

/// A key for the feed that is not the place of any partition.
const NO_PLACE: u64 = u64::MAX;

/// The inputs that decide a partition's response, apart from its log and its fetch position. A
/// request whose terms differ from those of the last request wakes all partitions.
#[derive(PartialEq, Eq, Debug)]
pub struct Terms {
    /// The user who sends the request. Any connection may continue a session.
    pub principal: Arc<str>,
    /// The address that the request comes from.
    pub host: IpAddr,
    /// The version of the ACLs.
    pub acls_version: u64,
    /// The replica id of the request.
    pub replica: BrokerId,
    /// The offset up to which the request reads.
    pub end: ReaderEnd,
    /// Whether a replica that does not lead may serve the request.
    pub may_follow: bool,
    /// It is `None` for a consumer.
    pub follower: Option<FollowerTerms>,
}

/// The additional terms of a follower, whose fetches also count for the ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerTerms {
    /// The follower's epoch as a broker.
    pub broker_epoch: i64,
    /// The version of the image, which has the ISRs.
    pub image_version: u64,
    /// The number of a period in which each partition has to be visited once.
    pub period: u64,
}

/// Records for each partition of a session whether it is parked or awake.
#[derive(Debug, Default)]
pub struct Parking {
    awake: BTreeSet<u64>,
    parked: FxHashMap<u64, Subscription>,
    /// Receives the places of parked partitions that have changed.
    feed: Arc<Feed>,
    /// The terms of the last request. While they are `None`, nothing may be parked.
    terms: Option<Terms>,
}

impl Parking {
    /// The feed for the subscriptions, unless nothing may be parked.
    pub fn feed(&self) -> Option<&Arc<Feed>> {
        self.terms.is_some().then_some(&self.feed)
    }

    /// The places of the partitions that are awake, in their order.
    pub fn awake(&self) -> impl Iterator<Item = u64> {
        self.awake.iter().copied()
    }

    /// Wakes the partitions that may have news for a request under these terms.
    pub fn wake_for(&mut self, terms: Option<Terms>) {
        if self.terms != terms {
            self.terms = terms;
            self.awake.extend(self.parked.drain().map(|(place, _)| place));
        }
        for place in self.feed.take() {
            // A subscription may have notified just before it was cancelled.
            if self.parked.contains_key(&place) {
                self.wake(place);
            }
        }
    }

    /// Makes a partition awake, whether it is new, parked or awake.
    pub fn wake(&mut self, place: u64) {
        self.parked.remove(&place);
        self.awake.insert(place);
    }

    pub fn park(&mut self, place: u64, subscription: Subscription) {
        self.awake.remove(&place);
        self.parked.insert(place, subscription);
    }

    pub fn remove(&mut self, place: u64) {
        self.awake.remove(&place);
        self.parked.remove(&place);
    }
}

impl Drop for Parking {
    /// Wakes a request that still waits, because the subscriptions that would wake it are gone.
    fn drop(&mut self) {
        self.feed.push(NO_PLACE);
    }
}
