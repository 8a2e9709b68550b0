//! `min.insync.replicas` during a reassignment.
//!
//! A partition needs that many replicas in sync, or all of its replicas if it has fewer. Replicas
//! that are being added count among them. So a partition that grows from a single replica would
//! stall until a second replica has caught up: it would refuse `acks=all`, and show consumers
//! nothing new.

use std::collections::BTreeSet;

use super::layout::Layout;
use crate::cli::command::CommandError;
use crate::cli::output;
use crate::client::{Alteration, Client, Resource};

pub const NAME: &str = "min.insync.replicas";

/// A topic's setting before the reassignment.
pub struct MinIsr {
    topic: String,
    value: usize,
    /// Whether the topic has a value of its own and does not inherit the cluster's.
    is_set_on_topic: bool,
    /// The lower value that keeps the topic writable during the moves, if the topic needs one.
    temporary_value: Option<usize>,
}

/// The topics whose setting is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Topics {
    All,
    WithNewReplicas,
}

/// The level at which the setting is raised.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The cluster's default is raised, and so are the topics with a value of their own.
    Cluster,
    /// Only the topics of the reassignment are changed.
    Topics,
}

/// Reads the settings of the topics in `layouts`, where a topic's partitions must be adjacent.
pub async fn read(
    client: &Client,
    layouts: &[Layout],
    topics: Topics,
) -> Result<Vec<MinIsr>, CommandError> {
    let has_new_replica = |layout: &Layout| replicas_during_move(layout) != layout.current.len();
    let mut settings = Vec::new();
    for partitions in layouts.chunk_by(|left, right| left.topic == right.topic) {
        if topics == Topics::WithNewReplicas && !partitions.iter().any(has_new_replica) {
            continue;
        }
        let topic = partitions[0].topic.clone();
        let configs = client.describe_configs(&topic).await?;
        let config = configs.iter().find(|config| config.name == NAME);
        let value = config.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1);
        let is_set_on_topic = config.is_some_and(|config| config.is_set_on_topic());
        let temporary_value =
            partitions.iter().filter_map(|layout| temporary_value_for(layout, value)).min();
        settings.push(MinIsr { topic, value, is_set_on_topic, temporary_value });
    }
    Ok(settings)
}

/// Counts the old and the new replicas together.
fn replicas_during_move(layout: &Layout) -> usize {
    let replicas: BTreeSet<&i32> = layout.current.iter().chain(&layout.target).collect();
    replicas.len()
}

/// Returns the value that keeps the partition writable, if the move would stall it under `min_isr`.
fn temporary_value_for(layout: &Layout, min_isr: usize) -> Option<usize> {
    let required_now = min_isr.min(layout.current.len());
    let required_during_move = min_isr.min(replicas_during_move(layout));
    let in_sync = layout.in_sync.len();
    if in_sync < required_now {
        // The partition already has an outage, which needs a repair and not a lower value.
        return None;
    }
    (in_sync < required_during_move).then_some(required_now)
}

/// Fails if a topic would stall.
pub fn refuse_stalls(settings: &[MinIsr]) -> Result<(), CommandError> {
    let stalling = settings.iter().find(|setting| setting.temporary_value.is_some());
    let Some(MinIsr { topic, value, .. }) = stalling else { return Ok(()) };
    Err(CommandError::Usage(format!(
        "topic {topic} has {NAME}={value}, and would refuse acks=all until its new replicas have \
         caught up; add --min-isr {value} to have that lowered meanwhile. Nothing was changed"
    )))
}

/// Lowers the setting of each topic that would stall to the number of replicas that it needs now.
pub async fn lower(client: &Client, settings: &[MinIsr]) -> Result<(), CommandError> {
    for MinIsr { topic, value, temporary_value, .. } in settings {
        let Some(temporary_value) = *temporary_value else { continue };
        set(client, Resource::Topic(topic.clone()), temporary_value).await?;
        output::say(&format!(
            "{topic}: {NAME}={temporary_value} in place of {value} until this is done; if it is \
             interrupted, run it again with --min-isr {value} or more"
        ));
    }
    Ok(())
}

/// Raises the setting to at least `minimum`, and undoes [`lower`].
pub async fn raise(
    client: &Client,
    settings: &[MinIsr],
    minimum: usize,
    scope: Scope,
) -> Result<(), CommandError> {
    if scope == Scope::Cluster {
        // A new default must not lower the value that a topic inherits now.
        let inheriting = settings.iter().filter(|setting| !setting.is_set_on_topic);
        let highest_inherited = inheriting.map(|setting| setting.value).max();
        let highest_default = highest_inherited.max(cluster_default(client).await?);
        if highest_default.is_none_or(|value| value <= minimum) {
            set(client, Resource::Broker(None), minimum).await?;
        }
    }

    for setting in settings {
        let topic = Resource::Topic(setting.topic.clone());
        let was_lowered = setting.temporary_value.is_some();
        let follows_cluster = scope == Scope::Cluster && !setting.is_set_on_topic;
        if follows_cluster {
            if was_lowered {
                alter(client, &topic, Alteration::Unset(NAME.to_owned())).await?;
            }
        } else if was_lowered || setting.value < minimum {
            set(client, topic, minimum.max(setting.value)).await?;
        }
    }
    Ok(())
}

async fn cluster_default(client: &Client) -> Result<Option<usize>, CommandError> {
    let settings = client.settings(&Resource::Broker(None)).await?;
    let setting = settings.iter().find(|setting| setting.name == NAME);
    Ok(setting.and_then(|setting| setting.value.as_ref()?.parse().ok()))
}

async fn set(client: &Client, resource: Resource, value: usize) -> Result<(), CommandError> {
    alter(client, &resource, Alteration::Set(NAME.to_owned(), value.to_string())).await
}

async fn alter(
    client: &Client,
    resource: &Resource,
    alteration: Alteration,
) -> Result<(), CommandError> {
    let only_check = false;
    Ok(client.alter_settings(resource, &[alteration], only_check).await?)
}
