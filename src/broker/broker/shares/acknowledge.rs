//! Ends deliveries: by a member's acknowledgements, or because its session is over.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{find, key_of, uptime};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::share::{
    AcknowledgeError, Acknowledgements, Owner, SessionKey, ShareGroupConfig, SharePartition,
};
use crate::shard::runtime;
use crate::wire::error::ErrorCode;

/// The member that acknowledges.
#[derive(Clone)]
pub struct Member {
    pub group: Arc<str>,
    pub owner: Owner,
    pub config: ShareGroupConfig,
}

/// Why a partition's acknowledgements are not confirmed.
#[derive(Clone, Copy)]
pub enum Unconfirmed {
    Refused(AcknowledgeError),
    /// The share-partition is not loaded, so it has no locks.
    NotLoaded,
    Failed(ErrorCode),
}

impl Member {
    pub fn new(
        broker: &BrokerShard,
        SessionKey { group, member }: SessionKey,
        session: u64,
    ) -> Member {
        Member { config: broker.share_config(&group), group, owner: Owner { member, session } }
    }

    /// Applies acknowledgements on this shard at once. The future waits until they are durable.
    ///
    /// It also waits for earlier changes, because an offset before the start offset counts as
    /// acknowledged, and that start offset may not be stored yet.
    pub fn acknowledge(
        &self,
        broker: &BrokerShard,
        all: Vec<(Location, Acknowledgements)>,
    ) -> impl Future<Output = Vec<Result<(), Unconfirmed>>> + use<> {
        let now = uptime(broker);
        let applied = Vec::from_iter(all.into_iter().map(|(location, all)| {
            let key = key_of(&self.group, location);
            let (_, loaded) = find(broker, &key).map_err(Unconfirmed::Failed)?;
            let loaded = loaded.ok_or(Unconfirmed::NotLoaded)?;
            let apply = |state: &mut SharePartition| {
                state.acknowledge(&self.owner, &all, &self.config, now)
            };
            let outcome = broker.shares.update(&loaded, apply).ok_or(Unconfirmed::NotLoaded)?;
            outcome.map_err(Unconfirmed::Refused)?;
            // A renewal brings a deadline forward if the group's lock duration was lowered.
            loaded.work.notify_one();
            Ok(loaded.durable())
        }));
        async move {
            let mut outcomes = Vec::with_capacity(applied.len());
            for applied in applied {
                let lost = Unconfirmed::Failed(ErrorCode::NotLeaderOrFollower);
                outcomes.push(match applied {
                    Ok(durable) => durable.await.then_some(()).ok_or(lost),
                    Err(error) => Err(error),
                });
            }
            outcomes
        }
    }

    /// Releases the locks of the member's session on all shards, and waits for those writes.
    pub async fn release(self, broker: Rc<BrokerShard>) {
        let ask = |shard| {
            let Member { group, owner, config } = self.clone();
            broker.peers.ask(shard, move |broker| {
                let mut writes = Vec::new();
                for loaded in broker.shares.of_group(&group) {
                    broker.shares.update(&loaded, |state| state.release(&owner, &config));
                    writes.push(loaded.durable());
                }
                async move {
                    for write in writes {
                        write.await;
                    }
                }
            })
        };
        for asked in Vec::from_iter((0..broker.shared.shards).map(ask)) {
            // The locks of an unresponsive shard time out instead.
            let _ = asked.await;
        }
    }
}

/// Ends the sessions that a connection has opened. The server's own stop releases nothing, because
/// that would use up an attempt of each record in flight.
pub fn end_connection(broker: &Rc<BrokerShard>, token: u64) {
    let ended = broker.shared.share_sessions().close_connection(token);
    if !broker.shared.is_stopping.load(Ordering::Relaxed) {
        for (key, number) in ended {
            runtime::spawn(Member::new(broker, key, number).release(broker.clone()));
        }
    }
}
