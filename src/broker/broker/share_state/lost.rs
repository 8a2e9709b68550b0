//! Tells a lost state from one that does not exist yet, or was deleted on purpose.
//!
//! A state is lost if it is missing although its group lists the partition as initialized. The
//! group is asked before and after the share coordinator, so that an initialization or a deletion
//! between two of the responses does not look like a loss.

use std::rc::Rc;

use super::summarize;
use crate::broker::cluster::single_call;
use crate::broker::coordinator_routing::{internal_topic, locate};
use crate::broker::coordinators::Kind;
use crate::broker::state::BrokerShard;
use crate::coordinator::partition_for;
use crate::coordinator::share::{ShareKey, StateSummary, StoredState};
use crate::wire::share_client::DescribeOffsets;

/// Whether one state is known to be lost. Its group's coordinator may be on any broker.
pub async fn is_lost(broker: &Rc<BrokerShard>, key: &ShareKey) -> bool {
    if locate(broker, Kind::Groups, &key.group).is_ok() {
        return !among(broker, vec![key.clone()]).await.is_empty();
    }
    is_listed_elsewhere(broker, key).await == Some(true)
        && !missing(broker, vec![key.clone()]).await.is_empty()
        && is_listed_elsewhere(broker, key).await == Some(true)
}

/// Returns the keys whose states are known to be lost, in their order. All belong to one group, and
/// none counts as lost unless this broker coordinates that group.
pub async fn among(broker: &Rc<BrokerShard>, keys: Vec<ShareKey>) -> Vec<ShareKey> {
    let expected = initialized(broker, keys).await;
    let missing = missing(broker, expected).await;
    initialized(broker, missing).await
}

async fn initialized(broker: &BrokerShard, mut keys: Vec<ShareKey>) -> Vec<ShareKey> {
    let Some(first) = keys.first() else { return keys };
    let Ok(location) = locate(broker, Kind::Groups, &first.group) else { return Vec::new() };
    let asked = broker.peers.ask(location.shard, move |broker| async move {
        broker.open_all([location]).await;
        broker.coordinators.groups.look(location.partition, |groups| {
            keys.retain(|key| groups.has_initialized(key));
            keys
        })
    });
    asked.await.ok().flatten().unwrap_or_default()
}

async fn missing(broker: &Rc<BrokerShard>, keys: Vec<ShareKey>) -> Vec<ShareKey> {
    let summaries = summarize(broker, keys.clone()).await;
    let mut missing = Vec::new();
    for (key, summary) in keys.into_iter().zip(summaries) {
        if summary.is_ok_and(is_unknown) {
            missing.push(key);
        }
    }
    missing
}

/// A group initializes a state with its own epoch, which is above that of an unknown state.
fn is_unknown(summary: StateSummary) -> bool {
    summary.start.is_none() && summary.state_epoch <= StoredState::UNKNOWN.state_epoch
}

/// Whether the group's coordinator on another broker lists the partition without a start offset.
/// Returns `None` if there is no response.
async fn is_listed_elsewhere(broker: &BrokerShard, key: &ShareKey) -> Option<bool> {
    if !broker.is_member() {
        return None;
    }
    let topic = internal_topic(broker, Kind::Groups)?;
    let number = partition_for(&key.group, topic.partition_count());
    let image = broker.image();
    let coordinator = image.broker(topic.registration(number)?.leader()?)?;
    let groups = [&*key.group];
    let response = single_call::call(&broker.shared, coordinator, &DescribeOffsets(&groups)).await;
    let described = response.ok()?.pop()?;
    Some(described.partitions.iter().any(|listed| {
        listed.key.topic == key.topic
            && listed.key.index == key.partition.0.cast_signed()
            && listed.start.is_none()
    }))
}
