//! The checks before a worker joins. A share group, not a worker, decides which records are read.

use std::collections::BTreeSet;

use super::ShareOptions;
use crate::cli::command::CommandError;
use crate::cli::consume::{ConsumeOptions, From};
use crate::cli::group::share::{command, set_command, settings};
use crate::cli::misspelt;
use crate::client::{Asker, Client, Isolation, TopicPartition, timestamp};

const RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";

/// Refuses options that a share group cannot follow, or that contradict its settings.
pub(super) async fn check_options(
    client: &Client,
    options: &ConsumeOptions,
    share: &ShareOptions,
) -> Result<(), CommandError> {
    let group = &share.group;
    if options.partition.is_some() || options.until.is_some() || options.last.is_some() {
        let text = "a share group hands out any available record, so --partition, --until and \
                    --from -N cannot be used with --share; limit a run with --count instead";
        return Err(CommandError::Usage(text.to_owned()));
    }
    if share.has_from {
        let reset = |goal: String| {
            CommandError::Usage(format!(
                "the workers of a share group have one position; leave out --from, and while no \
                 worker runs, move the group: {}",
                reset_command(group, &options.topics, &goal)
            ))
        };
        let wanted = match options.from {
            From::Earliest => "earliest",
            From::Latest => "latest",
            From::Offset(offset) => return Err(reset(format!("--to-offset {offset}"))),
            From::Time(when) => {
                let ms = when.ms(crate::query::time::now_ms());
                return Err(reset(format!("--to-time @{ms}")));
            }
        };
        if setting(client, group, RESET).await.as_deref() != Some(wanted) {
            return Err(reset(format!("--to-{wanted}")));
        }
    }
    let wanted = match options.isolation {
        Isolation::ReadUncommitted => "read_uncommitted",
        Isolation::ReadCommitted => "read_committed",
    };
    if share.has_isolation && setting(client, group, ISOLATION).await.as_deref() != Some(wanted) {
        return Err(CommandError::Usage(format!(
            "the workers of a share group have one isolation level; leave out --isolation, and set \
             the group's: {}",
            set_command(group, ISOLATION, wanted)
        )));
    }
    Ok(())
}

/// Returns a hint if the group is about to skip records by starting at the end of a partition.
pub(super) async fn hint_of_skipping(
    client: &Client,
    group: &str,
    mut partitions: Vec<TopicPartition>,
) -> Option<String> {
    let offsets = client.share_offsets(group).await.ok()?;
    let started = offsets.iter().filter(|offset| offset.start.is_some() || offset.status.code != 0);
    let started = BTreeSet::from_iter(started.map(|offset| &*offset.topic));
    partitions.retain(|partition| !started.contains(partition.topic.as_str()));
    if partitions.is_empty()
        || setting(client, group, RESET).await.is_some_and(|reset| reset != "latest")
    {
        return None;
    }
    let look = |target| client.try_lookup_offsets(&partitions, target, Asker::Consumer);
    let starts = look(timestamp::EARLIEST).await.ok()?;
    let ends = look(timestamp::LATEST).await.ok()?;
    let mut topics = Vec::from_iter(starts.into_iter().zip(ends).filter_map(|(start, end)| {
        (start.1.ok()?.offset < end.1.ok()?.offset).then_some(start.0.topic)
    }));
    topics.dedup();
    if topics.is_empty() {
        return None;
    }
    Some(format!(
        "share group {group} is new to {}{}\n  Unless its {RESET} says otherwise, it skips the \
         existing records. To read them, stop its workers and run: {}",
        topics.join(", "),
        misspelt::group_hint(client, group).await,
        reset_command(group, &topics, "--to-earliest")
    ))
}

/// Returns the number of attempts that the group gives a record, if the user may read it.
pub(super) async fn delivery_limit(client: &Client, group: &str) -> Option<i16> {
    setting(client, group, DELIVERY_LIMIT).await?.parse().ok()
}

async fn setting(client: &Client, group: &str, name: &str) -> Option<String> {
    settings(client, group).await.remove(name)
}

fn reset_command(group: &str, topics: &[String], goal: &str) -> String {
    let topics = String::from_iter(topics.iter().map(|topic| format!(" --topic={topic}")));
    command("reset", group, &format!(" --share{topics} {goal} --execute"))
}
