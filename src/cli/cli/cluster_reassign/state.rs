//! The brokers and partitions that `reassign` and `rebalance` begin with.

use std::collections::BTreeMap;

use super::layout::{Layout, Racks};
use crate::cli::command::CommandError;
use crate::client::placement::Reassignment;
use crate::client::{Client, Node, Partition, TopicPartition};
use crate::format::names::TopicName;
use crate::sorting::DynSort;

/// The reassignments that are under way.
pub type Moving = BTreeMap<TopicPartition, Reassignment>;

/// The state of the cluster before the command changes anything.
pub struct State {
    pub brokers: Vec<Node>,
    /// The chosen partitions as they are, or as an earlier reassignment will leave them.
    pub layouts: Vec<Layout>,
    /// The leader of each partition in `layouts`, in the same order. It is -1 if there is none.
    pub leaders: Vec<i32>,
    pub moving: Moving,
}

impl State {
    /// Reads the named topics, or all topics if `names` is empty.
    pub async fn read(client: &Client, names: &[TopicName]) -> Result<State, CommandError> {
        let brokers = client.describe_cluster().await?.brokers;
        let moving = client.reassignments().await?;
        let mut topics = client.metadata(None).await?.topics;

        let names: Vec<&str> = names.iter().map(TopicName::as_str).collect();
        for &name in &names {
            if !topics.iter().any(|topic| topic.name == name) {
                return Err(CommandError::Usage(format!("there is no topic {name}")));
            }
        }
        if !names.is_empty() {
            topics.retain(|topic| names.contains(&topic.name.as_str()));
        }
        topics.dyn_sort_by(|left, right| left.name.cmp(&right.name));

        let mut layouts = Vec::new();
        let mut leaders = Vec::new();
        for topic in topics {
            for partition in topic.partitions {
                leaders.push(partition.leader);
                layouts.push(current_layout(&topic.name, partition, &moving)?);
            }
        }
        Ok(State { brokers, layouts, leaders, moving })
    }

    /// Returns the brokers that may hold replicas under the options `--to` and `--without`.
    ///
    /// A broker that is down gets no replicas. It loses its replicas only if the options exclude
    /// it; otherwise this fails.
    pub fn allowed_brokers(&self, to: &[i32], without: &[i32]) -> Result<Racks, CommandError> {
        let find_broker = |id: i32| self.brokers.iter().find(|broker| broker.id == id);
        let is_selected = |id: i32| !without.contains(&id) && (to.is_empty() || to.contains(&id));

        for &id in to.iter().chain(without) {
            let has_replicas = self.layouts.iter().any(|layout| layout.current.contains(&id));
            if !has_replicas && find_broker(id).is_none() {
                return Err(CommandError::Usage(format!(
                    "there is no broker {id}; `uringlog cluster describe` lists them"
                )));
            }
        }

        let current_replicas = self.layouts.iter().flat_map(|layout| &layout.current);
        for &id in current_replicas.chain(to) {
            let is_running = self.brokers.iter().any(|broker| broker.id == id && !broker.fenced);
            if is_selected(id) && !is_running {
                return Err(CommandError::Usage(format!(
                    "broker {id} is down; start it, or use --without {id}"
                )));
            }
        }

        let allowed = self.brokers.iter().filter(|broker| is_selected(broker.id) && !broker.fenced);
        Ok(allowed.map(|broker| (broker.id, broker.rack.clone())).collect())
    }
}

/// Returns the partition's layout without a target. A reassignment under way counts as complete.
fn current_layout(
    topic: &str,
    partition: Partition,
    moving: &Moving,
) -> Result<Layout, CommandError> {
    let index = partition.index;
    let mut current = partition.replicas;
    if let Some((adding, removing)) = moving.get(&TopicPartition::new(topic, index)) {
        // The broker's metadata may lag behind the controller, which lists the reassignments.
        let missing: Vec<i32> = adding.iter().copied().filter(|id| !current.contains(id)).collect();
        current.extend(missing);
        current.retain(|id| !removing.contains(id));
    }
    if current.is_empty() {
        let text = format!("{topic}-{index} has just changed; run this again");
        return Err(CommandError::Usage(text));
    }

    // Without eligible leader replicas, the last member of the ISR stays in it after it fails.
    let in_sync = if partition.leader < 0 { Vec::new() } else { partition.in_sync };
    let factor = current.len();
    Ok(Layout { topic: topic.to_owned(), index, current, in_sync, factor, target: Vec::new() })
}
