//! The brokers and partitions that `reassign` and `rebalance` begin with.

use std::collections::BTreeMap;

use super::layout::{Layout, Racks};
use crate::cli::command::CommandError;
use crate::client::placement::Reassignment;
use crate::client::{Client, Node, Topic, TopicPartition};
use crate::format::names::TopicName;
use crate::sorting::DynSort;

/// The reassignments that are under way.
pub type Moving = BTreeMap<TopicPartition, Reassignment>;

pub struct State {
    pub brokers: Vec<Node>,
    /// The chosen partitions as they are, or as an earlier reassignment will leave them.
    pub layouts: Vec<Layout>,
    /// The present leader of each of those, or -1.
    pub leaders: Vec<i32>,
    pub moving: Moving,
}

impl State {
    /// Reads these topics, or all if none is named.
    pub async fn read(client: &Client, names: &[TopicName]) -> Result<State, CommandError> {
        let brokers = client.describe_cluster().await?.brokers;
        let moving = client.reassignments().await?;
        let mut topics = client.metadata(None).await?.topics;
        let names = Vec::from_iter(names.iter().map(|it| it.as_str()));
        if let Some(name) = names.iter().find(|name| topics.iter().all(|it| it.name != **name)) {
            return Err(CommandError::Usage(format!("there is no topic {name}")));
        }
        topics.retain(|it| names.is_empty() || names.contains(&it.name.as_str()));
        topics.dyn_sort_by(|one, other| one.name.cmp(&other.name));
        let mut layouts = Vec::new();
        let mut leaders = Vec::new();
        for Topic { name, partitions, .. } in topics {
            for it in partitions {
                let mut current = it.replicas;
                if let Some((adding, removing)) = moving.get(&TopicPartition::new(&name, it.index))
                {
                    // The broker may lag behind the controller, which lists the reassignments.
                    current
                        .extend(Vec::from_iter(adding.iter().filter(|id| !current.contains(id))));
                    current.retain(|id| !removing.contains(id));
                }
                // Without eligible leader replicas, the last member stays in the ISR when it fails.
                let in_sync = if it.leader < 0 { Vec::new() } else { it.in_sync };
                let topic = name.clone();
                let index = it.index;
                if current.is_empty() {
                    let text = format!("{topic}-{index} has just changed; run this again");
                    return Err(CommandError::Usage(text));
                }
                let factor = current.len();
                layouts.push(Layout { topic, index, current, in_sync, factor, target: Vec::new() });
                leaders.push(it.leader);
            }
        }
        Ok(State { brokers, layouts, leaders, moving })
    }

    /// A broker that is down gets no replicas, and loses its own only if the operator says so.
    pub fn allowed(&self, to: &[i32], without: &[i32]) -> Result<Racks, CommandError> {
        let State { brokers, layouts, .. } = self;
        let refuse = |text: String| Err(CommandError::Usage(text));
        let runs = |id: &i32| brokers.iter().any(|it| it.id == *id && !it.fenced);
        let holds = |id: &i32| layouts.iter().any(|it| it.current.contains(id));
        let is_wanted = |id: &i32| !without.contains(id) && (to.is_empty() || to.contains(id));
        let is_known = |id: &i32| holds(id) || brokers.iter().any(|it| it.id == *id);
        if let Some(id) = to.iter().chain(without).find(|id| !is_known(id)) {
            let text = format!("there is no broker {id}; `uringlog cluster describe` lists them");
            return refuse(text);
        }
        let mut needed = layouts.iter().flat_map(|it| &it.current).chain(to);
        if let Some(id) = needed.find(|id| is_wanted(id) && !runs(id)) {
            return refuse(format!("broker {id} is down; start it, or use --without {id}"));
        }
        let usable = brokers.iter().filter(|it| is_wanted(&it.id) && !it.fenced);
        Ok(usable.map(|it| (it.id, it.rack.clone())).collect())
    }
}
