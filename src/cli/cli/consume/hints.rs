//! Hints for a `--from` or `--until` that is probably a mistake. They change nothing.

use super::follower::Cursor;
use super::{ConsumeOptions, From, Until};
use crate::client::{Client, timestamp};
use crate::query::bounds::unit_hint;
use crate::query::time::{When, utc};

/// Returns a hint if the two options look wrong, whatever the topic holds.
pub(super) fn of_bounds(from: From, until: Option<Until>, now: i64) -> Option<String> {
    if let Some(hint) = unit_hint(Some(from), until) {
        return Some(hint);
    }
    match (from, until) {
        (From::Time(begin), Some(Until::Time(end))) if begin.ms(now) >= end.ms(now) => {
            let are_both_ages = matches!((begin, end), (When::Ago(_), When::Ago(_)));
            let advice =
                if are_both_ages { "; an age counts back from now, so swap them" } else { "" };
            Some(format!(
                "--from ({}) is not before --until ({}), so no record fits{advice}",
                utc(begin.ms(now)),
                utc(end.ms(now))
            ))
        }
        (From::Offset(begin), Some(Until::Offset(end))) if begin > end => {
            Some(format!("--from {begin} is after --until {end}, so no record fits"))
        }
        (From::Time(begin), _) if begin.ms(now) > now => Some(format!(
            "--from ({}) is in the future; it is {} now, and a time without a zone is UTC",
            utc(begin.ms(now)),
            utc(now)
        )),
        _ => None,
    }
}

/// Returns the hint for a time range without records. It names the times that the records do have.
pub(super) async fn of_empty_time_range(
    client: &Client,
    options: &ConsumeOptions,
    cursors: &[Cursor],
) -> Option<String> {
    let mut times = Vec::new();
    for cursor in cursors {
        // Look up the first record that has a timestamp, and the record with the largest timestamp.
        for target in [0, timestamp::MAX] {
            let topic = &options.topics[cursor.topic];
            let listed = client.list_offsets(topic, cursor.partition, target).await.ok()?;
            if listed.timestamp >= 0 {
                times.push(listed.timestamp);
            }
        }
    }
    Some(format!(
        "no record has a time in that range; the first is of {}, the newest of {}",
        utc(*times.iter().min()?),
        utc(*times.iter().max()?)
    ))
}

/// Says why the group has no coordinator, if it has none. The member then waits and does not fail,
/// because the missing brokers may be starting.
pub(super) async fn say_if_no_coordinator(client: &Client, group: &str) {
    if let Some(why) = client.why_no_coordinator(group).await {
        crate::cli::output::say(&format!("waiting for the coordinator of group {group}: {why}"));
    }
}
