//! The parts of the group commands that differ for share groups.

use std::collections::{BTreeMap, BTreeSet};

use super::lag::Lag;
use super::selection::Selection;
use crate::cli::args::clients::Deletion;
use crate::cli::command::CommandError;
use crate::client::{Client, ClientError, GroupDescription, Resource};
use crate::coordinator::share::{ShareGroupConfig, ShareSettings};
use crate::internals::shell::{shell_command, shell_word};
use crate::wire::error::ErrorCode;

/// Forgets the group's progress in the selected topics.
pub(super) async fn delete_offsets(
    client: &Client,
    group: &GroupDescription,
    selections: &[Selection],
    deletion: Deletion,
) -> Result<(), CommandError> {
    if let Some(Selection { topic, .. }) =
        selections.iter().find(|selection| selection.partitions.is_some())
    {
        let text = format!("a share group forgets only whole topics; write --topic={topic}");
        return Err(CommandError::Usage(text));
    }
    super::reset::check_idle(group)?;
    // A broker refuses a topic without state, whereas for a consumer group that is no error.
    let offsets = client.share_offsets(&group.id).await?;
    let mut topics: BTreeSet<_> = offsets.iter().map(|offset| &*offset.topic).collect();
    topics.retain(|topic| selections.iter().any(|selection| selection.topic == *topic));
    if !deletion.dry_run && !topics.is_empty() {
        let topics: Vec<_> = topics.into_iter().collect();
        client.delete_share_offsets(&group.id, &topics).await?;
    }
    Ok(())
}

/// Returns a group's settings with their values in lower case, or none if the user may not read
/// them.
pub(in crate::cli) async fn settings(client: &Client, group: &str) -> BTreeMap<String, String> {
    let all = client.settings(&Resource::Group(group.to_owned())).await.unwrap_or_default();
    all.into_iter()
        .filter_map(|setting| Some((setting.name, setting.value?.trim().to_lowercase())))
        .collect()
}

/// Reads the settings of the share groups whose diagnosis depends on them.
pub(in crate::cli) async fn add_configs(
    client: &Client,
    groups: &mut [(GroupDescription, Vec<Lag>)],
) {
    for (group, rows) in groups {
        if !group.is_share() || !group.has_members() || rows.iter().all(|row| row.lag() == Some(0))
        {
            continue;
        }
        let group_settings = settings(client, &group.id).await;
        let mut config = ShareSettings::default().of_group(&group_settings);
        // The broker's bounds may be wider than the default ones, which `of_group` has applied.
        let number = |name: &str| group_settings.get(name)?.parse::<i32>().ok();
        let locks_max = number("share.partition.max.record.locks").map(i32::unsigned_abs);
        let lock_duration_ms = number("share.record.lock.duration.ms");
        // The window is the range of offsets that may be locked at once. If its size is unknown, it
        // never counts as full. An unknown isolation level may be `read_committed`.
        config.locks_max = locks_max.unwrap_or(u32::MAX);
        config.is_committed |= group_settings.is_empty();
        config.lock_duration_ms = lock_duration_ms.unwrap_or(config.lock_duration_ms);
        for share in rows.iter_mut().flat_map(|row| &mut row.share) {
            share.config = config;
        }
    }
}

/// The settings that [`add_configs`] has found, or else the defaults.
pub(super) fn config(rows: &[Lag]) -> ShareGroupConfig {
    rows.iter().find_map(|row| Some(row.share.as_ref()?.config)).unwrap_or_default()
}

/// Adds a remedy to the errors that mean something else for a share group.
pub(in crate::cli) fn advised(error: CommandError, group: &str) -> CommandError {
    let CommandError::Client(error) = error else { return error };
    let advice = match error.code() {
        None if matches!(error, ClientError::Unsupported { .. }) => {
            "share groups need a newer uringlog, or Apache Kafka 4.2 or later; upgrade the \
             brokers, or use a consumer group with another name (consume --group)"
                .to_owned()
        }
        Some(ErrorCode::UnsupportedVersion) => {
            "share groups are switched off; switch them on with Kafka's tool: kafka-features \
             --bootstrap-server HOST:PORT upgrade --feature share.version=1"
                .to_owned()
        }
        Some(ErrorCode::GroupIdNotFound) => other_kind(group),
        Some(ErrorCode::GroupMaxSizeReached) => {
            "stop some workers, or raise the broker's group.share.max.size".to_owned()
        }
        _ => return error.into(),
    };
    CommandError::Advised { error, advice }
}

pub(super) fn other_kind(group: &str) -> String {
    format!(
        "{} is another kind of group; choose another name or, if that group is unused, run: {}",
        shell_word(group),
        command("delete", group, "")
    )
}

/// A `group` command for a shell. Each of the `options` has a space before it.
pub(in crate::cli) fn command(action: &str, group: &str, options: &str) -> String {
    shell_command(&format!("group {action}"), group, options)
}

/// The command that changes a group's setting.
pub(in crate::cli) fn set_command(group: &str, name: &str, value: &str) -> String {
    format!("uringlog config set {} {name}={value}", shell_word(&format!("group/{group}")))
}
