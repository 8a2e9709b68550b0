//! The topics' lists of throttled replicas. The operator's entries come first, then a separator,
//! and then those of a move.

use std::collections::{BTreeMap, BTreeSet};

use crate::cli::propagation;
use crate::client::{Alteration, Client, ClientError, Resource};
use crate::wire::error::ErrorCode;

const LEADER_LIST: &str = "leader.replication.throttled.replicas";
const FOLLOWER_LIST: &str = "follower.replication.throttled.replicas";
const LIST_NAMES: [&str; 2] = [LEADER_LIST, FOLLOWER_LIST];

/// A valid entry for a partition that no topic can have.
const SEPARATOR: &str = "2147483647:2147483647";

/// The entries that a move adds to the two lists of a topic. An entry is `PARTITION:BROKER`.
#[derive(Default)]
pub struct Entries {
    pub leaders: Vec<String>,
    pub followers: Vec<String>,
}

/// Replaces the entries of earlier moves, and returns whether that has changed anything.
pub async fn set(client: &Client, topics: &BTreeMap<&str, Entries>) -> Result<bool, ClientError> {
    let changes = needed_changes(client, topics).await?;
    let only_check = false;
    for (topic, alterations) in &changes {
        // A topic that has been deleted meanwhile needs no change.
        if let Err(error) = client.alter_settings(topic, alterations, only_check).await
            && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
        {
            return Err(error);
        }
    }

    let is_visible =
        async || Ok(changes.is_empty() || needed_changes(client, topics).await?.is_empty());
    propagation::wait(is_visible).await;
    Ok(!changes.is_empty())
}

/// Whether one of these topics has replicas that a move may have throttled.
pub async fn has_any(client: &Client, topics: &[&str]) -> Result<bool, ClientError> {
    let lists = client.settings_of_topics(topics, &LIST_NAMES).await?;
    Ok(lists.values().any(|list| list.contains(SEPARATOR) || list.contains('*')))
}

/// Returns the alterations for each topic whose lists differ from those with the given entries.
async fn needed_changes(
    client: &Client,
    topics: &BTreeMap<&str, Entries>,
) -> Result<Vec<(Resource, Vec<Alteration>)>, ClientError> {
    let topic_names: Vec<&str> = topics.keys().copied().collect();
    let lists = client.settings_of_topics(&topic_names, &LIST_NAMES).await?;

    let mut changes = Vec::new();
    for (topic, Entries { leaders, followers }) in topics {
        let resource = Resource::Topic(topic.to_string());
        let mut alterations = Vec::new();
        for (name, entries) in [(LEADER_LIST, leaders), (FOLLOWER_LIST, followers)] {
            let list = lists.get(&(topic.to_string(), name.to_owned()));
            if list.is_none() && !entries.is_empty() {
                // A list that cannot be read must not be overwritten. If that is why the list is
                // missing, this request fails with the reason.
                client.settings(&resource).await?;
            }

            let Some(new_list) = merge(list.map_or("", String::as_str), entries) else { continue };
            if new_list.is_empty() {
                alterations.push(Alteration::Unset(name.to_owned()));
            } else {
                alterations.push(Alteration::Set(name.to_owned(), new_list));
            }
        }
        if !alterations.is_empty() {
            changes.push((resource, alterations));
        }
    }
    Ok(changes)
}

/// Returns the operator's part of `list` followed by `entries`, or `None` if that changes nothing.
fn merge(list: &str, entries: &[String]) -> Option<String> {
    let old: Vec<&str> = list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect();
    let mut new: Vec<&str> = old.iter().copied().take_while(|&entry| entry != SEPARATOR).collect();
    let operator_entries: BTreeSet<&str> = new.iter().copied().collect();
    if !entries.is_empty() && !operator_entries.contains("*") {
        new.push(SEPARATOR);
        let entries = entries.iter().map(String::as_str);
        new.extend(entries.filter(|entry| !operator_entries.contains(entry)));
    }
    (new != old).then(|| new.join(","))
}
