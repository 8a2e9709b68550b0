//! `min.insync.replicas` during a reassignment.
//!
//! A partition needs that many replicas in sync, but no more than it has, and those that are being
//! added count. So one that grows from a single replica would refuse `acks=all`, and show consumers
//! nothing new, until a second one has caught up.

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
    is_own: bool,
    /// The lower value that keeps it writable meanwhile, if it needs one.
    meanwhile: Option<usize>,
}

/// Reads it for the topics that get a replica, or with `of_all` for all.
pub async fn read(
    client: &Client,
    layouts: &[Layout],
    of_all: bool,
) -> Result<Vec<MinIsr>, CommandError> {
    let mut found = Vec::new();
    for partitions in layouts.chunk_by(|one, other| one.topic == other.topic) {
        if !of_all && partitions.iter().all(|it| listed(it) == it.current.len()) {
            continue;
        }
        let topic = partitions[0].topic.clone();
        let configs = client.describe_configs(&topic).await?;
        let entry = configs.iter().find(|it| it.name == NAME);
        let value = entry.and_then(|it| it.value.as_ref()?.parse().ok()).unwrap_or(1);
        let is_own = entry.is_some_and(|it| it.is_set_on_topic());
        let meanwhile = partitions.iter().filter_map(|it| needed_meanwhile(it, value)).min();
        found.push(MinIsr { topic, value, is_own, meanwhile });
    }
    Ok(found)
}

/// How many replicas the partition has during the reassignment.
fn listed(layout: &Layout) -> usize {
    BTreeSet::from_iter(layout.current.iter().chain(&layout.target)).len()
}

/// A partition that is short of replicas already gets no lower value: that is an outage to mend.
fn needed_meanwhile(layout: &Layout, value: usize) -> Option<usize> {
    let before = value.min(layout.current.len());
    let in_sync = layout.in_sync.len();
    (before <= in_sync && in_sync < value.min(listed(layout))).then_some(before)
}

/// Fails if a topic would stall.
pub fn refuse_stalls(all: &[MinIsr]) -> Result<(), CommandError> {
    let Some(MinIsr { topic, value, .. }) = all.iter().find(|it| it.meanwhile.is_some()) else {
        return Ok(());
    };
    Err(CommandError::Usage(format!(
        "topic {topic} has {NAME}={value}, and would refuse acks=all until its new replicas have \
         caught up; add --min-isr {value} to have that lowered meanwhile. Nothing was changed"
    )))
}

/// Lowers it to what the topics have in effect now.
pub async fn lower(client: &Client, all: &[MinIsr]) -> Result<(), CommandError> {
    for MinIsr { topic, value, meanwhile, .. } in all {
        if let Some(lower) = meanwhile {
            set(client, Resource::Topic(topic.clone()), *lower).await?;
            output::say(&format!(
                "{topic}: {NAME}={lower} in place of {value} until this is done; if it is \
                 interrupted, run it again with --min-isr {value} or more"
            ));
        }
    }
    Ok(())
}

/// Raises it to at least `wanted`: for the whole cluster, or else only for these topics.
pub async fn raise(
    client: &Client,
    all: &[MinIsr],
    wanted: usize,
    is_for_cluster: bool,
) -> Result<(), CommandError> {
    let inherited = all.iter().filter(|it| !it.is_own).map(|it| it.value).max();
    if is_for_cluster && inherited.max(of_cluster(client).await?) <= Some(wanted) {
        set(client, Resource::Broker(None), wanted).await?;
    }
    for MinIsr { topic, value, is_own, meanwhile } in all {
        let resource = Resource::Topic(topic.clone());
        let follows_cluster = is_for_cluster && !is_own;
        if follows_cluster && meanwhile.is_some() {
            client.alter_settings(&resource, &[Alteration::Unset(NAME.to_owned())], false).await?;
        } else if !follows_cluster && (meanwhile.is_some() || *value < wanted) {
            set(client, resource, wanted.max(*value)).await?;
        }
    }
    Ok(())
}

async fn of_cluster(client: &Client) -> Result<Option<usize>, CommandError> {
    let settings = client.settings(&Resource::Broker(None)).await?;
    Ok(settings.iter().find(|it| it.name == NAME).and_then(|it| it.value.as_ref()?.parse().ok()))
}

async fn set(client: &Client, resource: Resource, value: usize) -> Result<(), CommandError> {
    let alteration = Alteration::Set(NAME.to_owned(), value.to_string());
    Ok(client.alter_settings(&resource, &[alteration], false).await?)
}
