//! The topics' lists of throttled replicas. The operator's entries come first, then a separator,
//! and then those of a move.

use std::collections::{BTreeMap, BTreeSet};

use crate::cli::propagation;
use crate::client::{Alteration, Client, ClientError, Resource};
use crate::wire::error::ErrorCode;

const NAMES: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// A valid entry for a partition that no topic can have.
const SEPARATOR: &str = "2147483647:2147483647";

/// A move's `PARTITION:BROKER` for the leaders' list and for the followers'.
pub type Entries = [Vec<String>; 2];

/// Replaces the entries of earlier moves, and says whether that has changed anything.
pub async fn set(client: &Client, topics: &BTreeMap<&str, Entries>) -> Result<bool, ClientError> {
    let changes = needed(client, topics).await?;
    for (topic, alterations) in &changes {
        match client.alter_settings(topic, alterations, false).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            outcome => outcome?,
        }
    }
    propagation::wait(async || Ok(changes.is_empty() || needed(client, topics).await?.is_empty()))
        .await;
    Ok(!changes.is_empty())
}

/// Whether one of these topics has replicas that a move may have throttled.
pub async fn has_any(client: &Client, topics: &[&str]) -> Result<bool, ClientError> {
    let lists = client.settings_of_topics(topics, &NAMES).await?;
    Ok(lists.values().any(|it| it.contains(SEPARATOR) || it.contains('*')))
}

async fn needed(
    client: &Client,
    topics: &BTreeMap<&str, Entries>,
) -> Result<Vec<(Resource, Vec<Alteration>)>, ClientError> {
    let lists = client.settings_of_topics(&Vec::from_iter(topics.keys().copied()), &NAMES).await?;
    let mut changes = Vec::new();
    for (topic, entries) in topics {
        let resource = Resource::Topic(topic.to_string());
        let mut alterations = Vec::new();
        for (name, entries) in NAMES.map(String::from).into_iter().zip(entries) {
            let list = lists.get(&(topic.to_string(), name.clone()));
            if list.is_none() && !entries.is_empty() {
                // A list that cannot be read must not be overwritten. This names the reason.
                client.settings(&resource).await?;
            }
            alterations.extend(merged(list.map_or("", String::as_str), entries).map(|it| {
                if it.is_empty() { Alteration::Unset(name) } else { Alteration::Set(name, it) }
            }));
        }
        if !alterations.is_empty() {
            changes.push((resource, alterations));
        }
    }
    Ok(changes)
}

/// The list with these entries after the operator's, unless that is the list as it is.
fn merged(list: &str, entries: &[String]) -> Option<String> {
    let old = Vec::from_iter(list.split(',').map(str::trim).filter(|it| !it.is_empty()));
    let mut new = Vec::from_iter(old.iter().copied().take_while(|it| *it != SEPARATOR));
    let own = BTreeSet::from_iter(new.iter().copied());
    if !entries.is_empty() && !own.contains("*") {
        new.push(SEPARATOR);
        new.extend(entries.iter().map(String::as_str).filter(|it| !own.contains(it)));
    }
    (new != old).then(|| new.join(","))
}
