//! Waits until the partitions are as they were assigned, and has their preferred leaders elected.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use super::joined;
use super::layout::Layout;
use crate::cli::command::CommandError;
use crate::cli::output;
use crate::client::{Client, ClientError, Cluster, Election, Partition, TopicPartition};

const LOOK_EVERY: Duration = Duration::from_millis(500);
const SAY_EVERY: Duration = Duration::from_secs(5);

/// How long the cluster may fail to answer, or show other replicas than were assigned.
const PATIENCE: Duration = Duration::from_secs(60);

/// What one look has found.
#[derive(Default)]
struct Look<'a> {
    /// The partitions that are not complete, each with the brokers that it waits for.
    copying: Vec<(&'a Layout, Vec<i32>)>,
    /// Those that are, and have another leader than the preferred one.
    misled: Vec<TopicPartition>,
    /// Those that don't have the wanted replicas yet.
    unsettled: Vec<TopicPartition>,
}

/// Returns when all replicas are in sync and the preferred ones lead.
pub async fn wait(client: &Client, layouts: &[&Layout]) -> Result<(), CommandError> {
    let mut said = Instant::now();
    let mut was_well = Instant::now();
    loop {
        let outcome = match look(client, layouts).await {
            Ok(found) if found.copying.is_empty() && found.misled.is_empty() => return Ok(()),
            Ok(found) if SAY_EVERY <= said.elapsed() => {
                output::say(&describe(client, &found, layouts.len()).await);
                said = Instant::now();
                check_under_way(client, &found).await.map(|()| was_well = said)
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error.into()),
        };
        if PATIENCE < was_well.elapsed() {
            outcome?;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn look<'a>(client: &Client, layouts: &[&'a Layout]) -> Result<Look<'a>, ClientError> {
    let cluster = client.metadata(None).await?;
    let known = by_name(&cluster);
    let mut found = Look::default();
    for layout in layouts {
        // One that is missing was deleted.
        let Some(now) = known.get(&(layout.topic.as_str(), layout.index)) else { continue };
        let at = layout.at();
        let lacking = layout.target.iter().copied().filter(|it| !now.in_sync.contains(it));
        let lacking = Vec::from_iter(lacking);
        if now.replicas != layout.target {
            found.unsettled.push(at);
            found.copying.push((layout, lacking));
        } else if !lacking.is_empty() {
            found.copying.push((layout, lacking));
        } else if now.leader != layout.target[0] {
            found.misled.push(at);
        }
    }
    client.elect(Election::Preferred, &found.misled).await?;
    Ok(found)
}

async fn check_under_way(client: &Client, found: &Look<'_>) -> Result<(), CommandError> {
    let moving = client.reassignments().await?;
    match found.unsettled.iter().find(|it| !moving.contains_key(*it)) {
        Some(TopicPartition { topic, partition }) => Err(CommandError::Usage(format!(
            "somebody has cancelled or changed the reassignment of {topic}-{partition}; run this \
             again"
        ))),
        None => Ok(()),
    }
}

fn by_name(cluster: &Cluster) -> HashMap<(&str, i32), &Partition> {
    let mut all = HashMap::new();
    for topic in &cluster.topics {
        all.extend(topic.partitions.iter().map(|it| ((topic.name.as_str(), it.index), it)));
    }
    all
}

async fn describe(client: &Client, found: &Look<'_>, count: usize) -> String {
    let Some((first, lacking)) = found.copying.first() else {
        return format!(
            "{} of {count} partitions wait for their preferred leader",
            found.misled.len()
        );
    };
    let done = count - found.copying.len();
    let bytes = output::bytes(to_copy(client, found).await);
    let whom = match lacking.is_empty() {
        true => "the controller".to_owned(),
        false => format!("broker {}", joined(lacking)),
    };
    format!(
        "{done} of {count} partitions are in sync, about {bytes} to go; {}-{} waits for {whom}",
        first.topic, first.index
    )
}

/// By the sizes of the logs. A broker that does not answer counts as empty.
async fn to_copy(client: &Client, found: &Look<'_>) -> i64 {
    let involved = found.copying.iter().flat_map(|(it, _)| it.target.iter().chain(&it.in_sync));
    let brokers = BTreeSet::from_iter(involved.copied());
    let mut sizes = HashMap::new();
    for broker in &brokers {
        let asking = tokio::time::timeout(SAY_EVERY, client.log_directories(*broker));
        let directories = asking.await.ok().and_then(Result::ok).unwrap_or_default();
        let all = directories.into_iter().flat_map(|it| it.partitions);
        sizes.extend(all.map(|(at, size)| ((at, *broker), size.max(0))));
    }
    let of_one = |(layout, lacking): &(&Layout, Vec<i32>)| {
        let at = layout.at();
        let size = |broker: &i32| sizes.get(&(at.clone(), *broker)).copied().unwrap_or(0);
        let whole = brokers.iter().map(size).max().unwrap_or(0);
        lacking.iter().map(|it| whole - size(it)).fold(0, i64::saturating_add)
    };
    found.copying.iter().map(of_one).fold(0, i64::saturating_add)
}
