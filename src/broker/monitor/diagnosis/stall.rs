//! Finds the partition in which a consumer is stuck.
//!
//! A consumer that is stuck on one record stalls all of its partitions, and the size of a backlog
//! does not tell where that record is. It is most likely in the partition that the consumer last
//! left unfinished, or else in the one where records have waited longest.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::report::{Finding, format_duration};
use super::{Group, History, Partition};
use crate::monitor::listing::{and_more, highest};

/// The most partitions that a finding names.
const NAMED_MAX: usize = 6;

/// Reports on the `stalled` partitions of a consumer group, the most likely culprit first.
pub(super) fn finding<'a>(
    group: &'a Group<'a>,
    history: &History,
    mut stalled: Vec<&'a Partition<'a>>,
) -> Option<Finding> {
    let members: BTreeSet<_> = stalled.iter().map(|partition| partition.member).collect();
    stalled.extend(group.partitions.iter().filter(|partition| {
        members.contains(&partition.member) && was_emptied_in_stall(partition, history)
    }));
    let (named, omitted) = highest(stalled, NAMED_MAX, |partition| {
        let past = history.of_partition(partition)?;
        let has_commit = partition.committed.is_some();
        let commit_recency = Reverse(partition.commit_age_ms);
        Some((past.interrupted_ms, Reverse(past.unfinished_since), has_commit, commit_recency))
    });

    let (culprit, others) = named.split_first()?;
    let mut finding = describe(culprit, history)?;
    if !others.is_empty() {
        let others: Vec<_> = others.iter().map(|partition| name(partition)).collect();
        finding.explanation +=
            &format!(" Also stalled: {}{}.", others.join(", "), and_more(omitted));
    }
    Some(finding)
}

/// Whether the records that waited in a partition were deleted, and its member has not moved since.
fn was_emptied_in_stall(partition: &Partition<'_>, history: &History) -> bool {
    let Some(past) = history.of_partition(partition) else { return false };
    let Some(since) = past.unfinished_since else { return false };
    past.waiting_since.is_none()
        && history.of_member(partition).is_some_and(|member| !member.has_committed_after(since))
}

fn describe(partition: &Partition<'_>, history: &History) -> Option<Finding> {
    let past = history.of_partition(partition)?;
    let waited = format_duration(history.now_ms - past.unfinished_since?);
    let place = name(partition);
    let Some(offset) = partition.committed else {
        return Some(Finding {
            explanation: format!(
                "Records have waited for {waited} in {place}, which has no offset yet."
            ),
            remedy: "Its consumer has paused the partition, is stuck on its first record, does not \
                     commit, or began at the end. Look at that consumer's log and settings.",
            commands: Vec::new(),
        });
    };
    let explanation = if past.waiting_since.is_some() {
        format!("Records have waited for {waited} in {place}; the offset stays at {offset}.")
    } else {
        format!("The offset has stayed at {offset} for {waited} in {place}, which is empty by now.")
    };
    let remedy = "Its consumer has paused the partition, is stuck on a record, or does not commit. \
                  Look at that consumer's log, then resume or restart it.";
    Some(Finding { explanation, remedy, commands: Vec::new() })
}

fn name(partition: &Partition<'_>) -> String {
    format!("{}-{}", partition.topic, partition.number)
}
