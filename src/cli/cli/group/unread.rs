//! Counts the offsets that were deleted before a consumer group had read them.
//!
//! Any broker shows such a loss while the committed offset is before the log start. uringlog also
//! remembers it after the group has moved on.

use std::collections::BTreeMap;

use super::lag::Lag;
use crate::client::{Client, GroupDescription};
use crate::coordinator::group::overtaken;
use crate::sorting::DynSort;
use crate::wire::unread::UnreadCount;

/// The most groups in one request.
const BATCH_GROUPS_MAX: usize = 1_000;

/// Adds the coordinators' counts to the rows. After an error, the rows still show present losses.
pub(super) async fn add_counts(client: &Client, groups: &mut [(GroupDescription, Vec<Lag>)]) {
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

    for (group, rows) in groups {
        let Some(counts) = counts.remove(&group.id) else { continue };
        for UnreadCount { topic, partition, offsets } in counts {
            match rows.iter_mut().find(|row| row.topic == topic && row.partition == partition) {
                Some(row) => row.counted_unread = offsets,
                None => {
                    rows.push(Lag { topic, partition, counted_unread: offsets, ..Lag::default() })
                }
            }
        }
        rows.dyn_sort_by_key(Lag::at);
    }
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

/// A line for each topic in which a group has lost offsets.
pub(super) fn warnings(groups: &[(GroupDescription, Vec<Lag>)]) -> Vec<String> {
    let mut lines = Vec::new();
    for (group, rows) in groups {
        for of_topic in rows.chunk_by(|row, next| row.topic == next.topic) {
            if let offsets @ 1.. = total(of_topic) {
                let sentence = overtaken::sentence(&group.id, &of_topic[0].topic, offsets);
                lines.push(format!("warning: {sentence} {}", overtaken::REMEDY));
            }
        }
    }
    lines
}
