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
        let requested = match options.from {
            From::Earliest => "earliest",
            From::Latest => "latest",
            From::Offset(offset) => return Err(reset(format!("--to-offset {offset}"))),
            From::Time(when) => {
                let ms = when.ms(crate::query::time::now_ms());
                return Err(reset(format!("--to-time @{ms}")));
            }
        };
        if setting(client, group, RESET).await.as_deref() != Some(requested) {
            return Err(reset(format!("--to-{requested}")));
        }
    }
    let requested = match options.isolation {
        Isolation::ReadUncommitted => "read_uncommitted",
        Isolation::ReadCommitted => "read_committed",
    };
    if share.has_isolation && setting(client, group, ISOLATION).await.as_deref() != Some(requested)
    {
        return Err(CommandError::Usage(format!(
            "the workers of a share group have one isolation level; leave out --isolation, and set \
             the group's: {}",
            set_command(group, ISOLATION, requested)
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
    // A topic is not new to the group if one of its partitions has a start offset or an error.
    let known_topics: BTreeSet<&str> = offsets
        .iter()
        .filter(|offset| offset.start.is_some() || offset.status.code != 0)
        .map(|offset| &*offset.topic)
        .collect();
    partitions.retain(|partition| !known_topics.contains(partition.topic.as_str()));
    if partitions.is_empty() {
        return None;
    }
    if setting(client, group, RESET).await.is_some_and(|reset| reset != "latest") {
        return None;
    }

    // Only the topics that already have records matter.
    let look_up = |target| client.try_lookup_offsets(&partitions, target, Asker::Consumer);
    let starts = look_up(timestamp::EARLIEST).await.ok()?;
    let ends = look_up(timestamp::LATEST).await.ok()?;
    let mut topics = Vec::new();
    for ((partition, start), (_, end)) in starts.into_iter().zip(ends) {
        if let Ok(start) = start
            && let Ok(end) = end
            && start.offset < end.offset
        {
            topics.push(partition.topic);
        }
    }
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
    let topics: String = topics.iter().map(|topic| format!(" --topic={topic}")).collect();
    command("reset", group, &format!(" --share{topics} {goal} --execute"))
}
