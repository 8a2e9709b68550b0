//! Counts the offsets that were deleted before a consumer group had read them.
//!
//! Any broker shows such a loss while the committed offset is before the log start. uringlog also
//! remembers it after the group has moved on.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::lag::{self, Lag};
use crate::client::{Asker, Client, ClientError, GroupDescription, TopicPartition, timestamp};
use crate::coordinator::group::overtaken::{self, UNCOUNTED_MAX};
use crate::sorting::DynSort;
use crate::wire::unread::UnreadCount;

/// The most groups in one request.
const BATCH_GROUPS_MAX: usize = 1_000;

/// The partitions in which offsets were deleted while a group had no commit there, by topic.
pub(super) type Uncounted = BTreeMap<String, BTreeSet<i32>>;

/// Adds the coordinators' counts to the rows, and returns the partitions that they leave out for
/// each group. After an error, the rows still show present losses.
pub(super) async fn add_counts(
    client: &Client,
    groups: &mut [(GroupDescription, Vec<Lag>)],
) -> Vec<Uncounted> {
    let mut by_coordinator = BTreeMap::<&str, Vec<&str>>::new();
    for (group, _) in groups.iter().filter(|(group, _)| !group.is_share()) {
        by_coordinator.entry(&group.coordinator).or_default().push(&group.id);
    }
    let mut counts = BTreeMap::new();
    for (coordinator, names) in by_coordinator {
        for batch in names.chunks(BATCH_GROUPS_MAX) {
            counts.extend(client.unread_counts(coordinator, batch).await.unwrap_or_default());
        }
    }

    let mut all_uncounted = Vec::new();
    for (group, rows) in &mut *groups {
        all_uncounted.push(add_to_rows(rows, counts.remove(&group.id).unwrap_or_default()));
    }
    let shortened = shortened_partitions(client, groups).await.unwrap_or_default();
    for ((_, rows), uncounted) in groups.iter().zip(&mut all_uncounted) {
        add_uncommitted(uncounted, rows, &shortened);
    }
    all_uncounted
}

fn add_to_rows(rows: &mut Vec<Lag>, counts: Vec<UnreadCount>) -> Uncounted {
    let mut uncounted = Uncounted::new();
    for UnreadCount { topic, partition, offsets, has_uncounted } in counts {
        if has_uncounted {
            uncounted.entry(topic.clone()).or_default().insert(partition);
        }
        match rows.iter_mut().find(|row| row.topic == topic && row.partition == partition) {
            Some(row) => row.counted_unread = offsets,
            None if offsets == 0 => {}
            None => rows.push(Lag { topic, partition, counted_unread: offsets, ..Lag::default() }),
        }
    }
    rows.dyn_sort_by_key(Lag::at);
    uncounted
}

/// The partitions that have lost their start, in the topics in which any group has lost offsets.
async fn shortened_partitions(
    client: &Client,
    groups: &[(GroupDescription, Vec<Lag>)],
) -> Result<Vec<TopicPartition>, ClientError> {
    let rows = groups.iter().flat_map(|(_, rows)| rows).filter(|row| of_row(row) != 0);
    let topics: BTreeSet<&str> = rows.map(|row| row.topic.as_str()).collect();
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let led = Vec::from_iter(lag::led_partitions(client, &Vec::from_iter(topics)).await?);
    let starts = client.lookup_offsets(&led, timestamp::EARLIEST, Asker::Consumer).await?;
    let shortened =
        starts.into_iter().filter(|(_, start)| start.as_ref().is_ok_and(|start| 0 < start.offset));
    Ok(shortened.map(|(at, _)| at).collect())
}

/// Adds the `shortened` partitions that still have no commit, in the topics with a loss. The
/// coordinator knows nothing of deletions before its start.
fn add_uncommitted(uncounted: &mut Uncounted, rows: &[Lag], shortened: &[TopicPartition]) {
    for of_topic in by_topic(rows).filter(|of_topic| total(of_topic) != 0) {
        let topic = &of_topic[0].topic;
        let counted = of_topic.iter().filter(|row| row.committed.is_some() || of_row(row) != 0);
        let counted: BTreeSet<i32> = counted.map(|row| row.partition).collect();
        for at in shortened.iter().filter(|at| at.topic == *topic) {
            if !counted.contains(&at.partition) {
                uncounted.entry(topic.clone()).or_default().insert(at.partition);
            }
        }
    }
}

fn by_topic(rows: &[Lag]) -> impl Iterator<Item = &[Lag]> {
    rows.chunk_by(|row, next| row.topic == next.topic)
}

/// Describes a holding group that has lost records before its first commit. Its coordinator knows
/// only the loss.
pub(super) async fn group_without_offsets(client: &Client, name: &str) -> Option<GroupDescription> {
    let coordinator = client.coordinator(name).await.ok()?.address().to_owned();
    let (_, counts) = client.unread_counts(&coordinator, &[name]).await.ok()?.pop()?;
    (!counts.is_empty()).then(|| GroupDescription {
        id: name.to_owned(),
        kind: "classic",
        state: "Empty".to_owned(),
        assignor: String::new(),
        coordinator,
        members: Vec::new(),
    })
}

pub(super) fn of_row(row: &Lag) -> u64 {
    let gap = match (row.committed, row.log_start, &row.share) {
        (Some(committed), Some(start), None) => u64::try_from(start - committed).unwrap_or(0),
        _ => 0,
    };
    gap.max(row.counted_unread)
}

pub(super) fn total(rows: &[Lag]) -> u64 {
    rows.iter().map(of_row).fold(0, u64::saturating_add)
}

/// Adds the uncounted partitions to the JSON of each group.
pub(super) fn add_to_json(groups: &mut Value, all_uncounted: &[Uncounted]) {
    for (group, uncounted) in groups.as_array_mut().into_iter().flatten().zip(all_uncounted) {
        let partitions = uncounted.iter().flat_map(|(topic, numbers)| {
            numbers.iter().map(move |number| json!({"topic": topic, "partition": number}))
        });
        group["unread_uncounted_partitions"] = partitions.take(UNCOUNTED_MAX).collect();
    }
}

/// A line for each topic in which a group has lost offsets, or may have.
pub(super) fn warnings(
    groups: &[(GroupDescription, Vec<Lag>)],
    all_uncounted: &[Uncounted],
) -> Vec<String> {
    let mut lines = Vec::new();
    let none = BTreeSet::new();
    for ((group, rows), uncounted) in groups.iter().zip(all_uncounted) {
        for of_topic in by_topic(rows) {
            let topic = &of_topic[0].topic;
            let offsets = total(of_topic);
            let partitions = uncounted.get(topic).unwrap_or(&none);
            if offsets != 0 || !partitions.is_empty() {
                let sentence = overtaken::sentence(&group.id, topic, offsets, partitions);
                lines.push(format!("warning: {sentence} {}", overtaken::REMEDY));
            }
        }
    }
    lines
}
