//! Hints for a `--from` or `--until` that is probably a mistake. They change nothing.

use super::follower::Cursor;
use super::{ConsumeOptions, From, Until};
use crate::client::{Client, timestamp};
use crate::query::bounds::unit_hint;
use crate::query::time::{When, utc};

/// What is odd about the two options themselves.
pub(super) fn of_bounds(from: From, until: Option<Until>, now: i64) -> Option<String> {
    if let Some(hint) = unit_hint(Some(from), until) {
        return Some(hint);
    }
    match (from, until) {
        (From::Time(begin), Some(Until::Time(end))) if begin.ms(now) >= end.ms(now) => {
            let ages = matches!((begin, end), (When::Ago(_), When::Ago(_)));
            Some(format!(
                "--from ({}) is not before --until ({}), so no record fits{}",
                utc(begin.ms(now)),
                utc(end.ms(now)),
                if ages { "; an age counts back from now, so swap them" } else { "" }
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

/// For times that have selected nothing: which times there are.
pub(super) async fn of_nothing(
    client: &Client,
    options: &ConsumeOptions,
    cursors: &[Cursor],
) -> Option<String> {
    let mut times = Vec::new();
    for cursor in cursors {
        // The first record with a time, and the one with the greatest.
        for target in [0, timestamp::MAX] {
            let topic = &options.topics[cursor.topic];
            let found = client.list_offsets(topic, cursor.partition, target).await.ok()?;
            times.extend(Some(found.timestamp).filter(|time| *time >= 0));
        }
    }
    Some(format!(
        "no record has a time in that range; the first is of {}, the newest of {}",
        utc(*times.iter().min()?),
        utc(*times.iter().max()?)
    ))
}

/// A member waits for its coordinator, since the missing brokers may be starting.
pub(super) async fn say_if_no_coordinator(client: &Client, group: &str) {
    if let Some(why) = client.why_no_coordinator(group).await {
        crate::cli::output::say(&format!("waiting for the coordinator of group {group}: {why}"));
    }
}
