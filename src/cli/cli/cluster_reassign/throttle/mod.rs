//! Replication throttles for the length of a move.
//!
//! Kafka's throttle is a rate on each broker and a list of replicas on each topic, once for leaders
//! and once for followers. The operator may have set any of those too. So each change records, in
//! the same request, how it is undone, and a later run on any host can undo it.

mod lists;

mod rates;

use std::collections::{BTreeMap, BTreeSet};

use super::joined;
use super::layout::Layout;
use super::state::Moving;
use crate::cli::output;
use crate::client::{Client, ClientError};

/// The brokers that may send a partition's records, and those that get a new replica of it.
pub fn replicas(layout: &Layout, moving: &Moving) -> [Vec<i32>; 2] {
    let (adding, removing) = moving.get(&layout.at()).cloned().unwrap_or_default();
    let is_new = |id: &i32| !layout.current.contains(id) || adding.contains(id);
    let receivers = Vec::from_iter(layout.target.iter().copied().filter(is_new));
    let senders = layout.current.iter().copied().filter(|it| !is_new(it)).chain(removing);
    if receivers.is_empty() { Default::default() } else { [senders.collect(), receivers] }
}

/// Limits the copying for these partitions to `rate` bytes a second, per broker and direction.
pub async fn apply(
    client: &Client,
    layouts: &[&Layout],
    moving: &Moving,
    rate: u64,
) -> Result<(), ClientError> {
    let mut topics = BTreeMap::<&str, lists::Entries>::new();
    let mut involved = BTreeSet::new();
    for layout in layouts {
        for (side, brokers) in replicas(layout, moving).into_iter().enumerate() {
            for id in brokers {
                topics.entry(&layout.topic).or_default()[side]
                    .push(format!("{}:{id}", layout.index));
                involved.insert(id);
            }
        }
    }
    let brokers = client.describe_cluster().await?.brokers;
    let running = brokers.iter().filter(|it| !it.fenced && involved.contains(&it.id));
    let running = Vec::from_iter(running.map(|it| it.id));
    for id in &running {
        rates::set(client, *id, Some(rate)).await?;
    }
    lists::set(client, &topics).await?;
    if !running.is_empty() {
        let rate = output::bytes(i64::try_from(rate).unwrap_or(i64::MAX));
        output::say(&format!("throttled to {rate}/s on brokers {}", joined(&running)));
    }
    Ok(())
}

/// Undoes the throttles of this and earlier runs, as far as no reassignment needs them any more.
pub async fn release(client: &Client) -> Result<(), ClientError> {
    let topics = client.metadata(None).await?.topics;
    let moving = client.reassignments().await?;
    let busy = BTreeSet::from_iter(moving.keys().map(|it| it.topic.as_str()));
    let idle = topics.iter().map(|it| it.name.as_str()).filter(|it| !busy.contains(it));
    let mut was_set =
        lists::set(client, &idle.map(|it| (it, Default::default())).collect()).await?;
    if lists::has_any(client, &Vec::from_iter(busy)).await? {
        output::say("throttled reassignments are under way; run this again when they have ended");
        return Ok(());
    }
    let brokers = client.describe_cluster().await?.brokers;
    let mut outcome = Ok(());
    for broker in brokers.iter().filter(|it| !it.fenced) {
        // A broker that fails must not leave the others throttled.
        let released = rates::set(client, broker.id, None).await;
        outcome = outcome.and(released.map(|it| was_set |= it));
    }
    if was_set && outcome.is_ok() {
        output::say("removed the throttle");
        for id in brokers.iter().filter(|it| it.fenced).map(|it| it.id) {
            output::say(&format!(
                "broker {id} is down; if it has a rate, a later run removes that"
            ));
        }
    }
    outcome
}
