//! Replication throttles for the duration of a move.
//!
//! Kafka's throttle is a rate on each broker and a list of replicas on each topic, once for leaders
//! and once for followers. The operator may have set any of those too. So each change records, in
//! the same request, how it is undone, and a later run on any host can undo it.

mod lists;

mod rates;

use std::collections::{BTreeMap, BTreeSet};

use super::join_ids;
use super::layout::Layout;
use super::state::Moving;
use crate::cli::output;
use crate::client::{Client, ClientError};

/// The brokers between which a partition is copied. Both lists are empty if nothing is copied.
#[derive(Default)]
pub struct Transfer {
    /// The brokers that may send the partition's records.
    pub senders: Vec<i32>,
    /// The brokers that get a new replica.
    pub receivers: Vec<i32>,
}

impl Transfer {
    pub fn of(layout: &Layout, moving: &Moving) -> Transfer {
        let (adding, removing) = moving.get(&layout.partition()).cloned().unwrap_or_default();
        let is_new = |id: &i32| !layout.current.contains(id) || adding.contains(id);
        let receivers: Vec<i32> = layout.target.iter().copied().filter(is_new).collect();
        if receivers.is_empty() {
            return Transfer::default();
        }
        let old_replicas = layout.current.iter().copied().filter(|id| !is_new(id));
        Transfer { senders: old_replicas.chain(removing).collect(), receivers }
    }
}

/// Limits the copying for these partitions to `rate` bytes a second, per broker and direction.
pub async fn apply(
    client: &Client,
    layouts: &[&Layout],
    moving: &Moving,
    rate: u64,
) -> Result<(), ClientError> {
    let mut topics = BTreeMap::<&str, lists::Entries>::new();
    let mut involved = BTreeSet::<i32>::new();
    for layout in layouts {
        let Transfer { senders, receivers } = Transfer::of(layout, moving);
        if receivers.is_empty() {
            continue;
        }
        let entry_for = |broker: &i32| format!("{}:{broker}", layout.index);
        let entries = topics.entry(&layout.topic).or_default();
        entries.leaders.extend(senders.iter().map(entry_for));
        entries.followers.extend(receivers.iter().map(entry_for));
        involved.extend(senders);
        involved.extend(receivers);
    }

    let mut throttled = Vec::new();
    for broker in client.describe_cluster().await?.brokers {
        if !broker.fenced && involved.contains(&broker.id) {
            rates::set(client, broker.id, Some(rate)).await?;
            throttled.push(broker.id);
        }
    }
    lists::set(client, &topics).await?;

    if !throttled.is_empty() {
        let rate = output::bytes(i64::try_from(rate).unwrap_or(i64::MAX));
        output::say(&format!("throttled to {rate}/s on brokers {}", join_ids(&throttled)));
    }
    Ok(())
}

/// Undoes the throttles of this and earlier runs, as far as no reassignment needs them any more.
pub async fn release(client: &Client) -> Result<(), ClientError> {
    let topics = client.metadata(None).await?.topics;
    let moving = client.reassignments().await?;
    let moving_topics: BTreeSet<&str> =
        moving.keys().map(|partition| partition.topic.as_str()).collect();

    let mut idle_topics = BTreeMap::new();
    for topic in &topics {
        if !moving_topics.contains(topic.name.as_str()) {
            idle_topics.insert(topic.name.as_str(), lists::Entries::default());
        }
    }
    let mut was_throttled = lists::set(client, &idle_topics).await?;

    let moving_topics: Vec<&str> = moving_topics.into_iter().collect();
    if lists::has_any(client, &moving_topics).await? {
        output::say("throttled reassignments are under way; run this again when they have ended");
        return Ok(());
    }

    // A broker that fails must not leave the other brokers throttled.
    let brokers = client.describe_cluster().await?.brokers;
    let mut first_error = None;
    for broker in brokers.iter().filter(|broker| !broker.fenced) {
        match rates::set(client, broker.id, None).await {
            Ok(has_changed) => was_throttled |= has_changed,
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }
    if let Some(error) = first_error {
        return Err(error);
    }

    if was_throttled {
        output::say("removed the throttle");
        for broker in brokers.iter().filter(|broker| broker.fenced) {
            let id = broker.id;
            output::say(&format!(
                "broker {id} is down; if it has a rate, a later run removes that"
            ));
        }
    }
    Ok(())
}
