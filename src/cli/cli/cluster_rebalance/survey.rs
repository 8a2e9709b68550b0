//! Asks the cluster for the planner's input: racks, cordons, sizes, and the partitions that must
//! stay where they are.

use std::collections::{BTreeMap, HashMap};

use super::planner::{Broker, Partition, Role};
use crate::cli::args::maintenance::Rebalance;
use crate::cli::cluster_reassign::layout::Layout;
use crate::cli::cluster_reassign::min_isr;
use crate::cli::cluster_reassign::state::State;
use crate::cli::command::CommandError;
use crate::cli::output::plural;
use crate::client::{Client, Resource, TopicPartition};

pub struct Survey {
    pub state: State,
    pub brokers: BTreeMap<i32, Broker>,
    /// In the order of the state's layouts.
    pub partitions: Vec<Partition>,
    /// The free bytes of the brokers that tell them.
    pub free: BTreeMap<i32, i64>,
    /// Sentences about the partitions that cannot move.
    pub warnings: Vec<String>,
}

impl Survey {
    pub async fn take(client: &Client, options: &Rebalance) -> Result<Survey, CommandError> {
        let state = State::read(client, &options.topic).await?;
        state.allowed(&[], &options.without)?;
        let (brokers, partitions, free, warnings) = Default::default();
        let mut survey = Survey { state, brokers, partitions, free, warnings };
        let sizes = survey.ask_brokers(client, &options.without).await?;
        let mut topics = Vec::from_iter(survey.state.layouts.iter().map(|it| it.topic.as_str()));
        topics.dedup();
        let settings = client.settings_of_topics(&topics, &[min_isr::NAME]).await?;
        let mut hindered = BTreeMap::<&str, Vec<&Layout>>::new();
        for it in &survey.state.layouts {
            let setting = settings.get(&(it.topic.clone(), min_isr::NAME.to_owned()));
            let min_isr = setting.and_then(|it| it.parse().ok()).unwrap_or(1);
            let excluded = it.current.iter().find(|id| options.without.contains(id));
            let is_moving = survey.state.moving.contains_key(&it.at());
            let obstacle = obstacle(it, min_isr, is_moving, &options.without);
            match (obstacle, excluded) {
                (Some(why), Some(id)) => {
                    let Layout { topic, index, .. } = it;
                    let text = format!("{topic}-{index} cannot leave broker {id}: {why}");
                    return Err(CommandError::Usage(text));
                }
                (Some(why), None) if !is_moving => hindered.entry(why).or_default().push(it),
                _ => {}
            }
            let bytes = sizes.get(&it.at()).copied().unwrap_or(0);
            let replicas = it.current.clone();
            survey.partitions.push(Partition { bytes, replicas, is_pinned: obstacle.is_some() });
        }
        for (why, all) in hindered {
            let count = plural(all.len(), "partition");
            let Layout { topic, index, .. } = all[0];
            survey.warnings.push(format!("{count} cannot move, such as {topic}-{index}: {why}"));
        }
        Ok(survey)
    }

    /// Fills in the brokers, and returns the size of each partition's largest replica.
    async fn ask_brokers(
        &mut self,
        client: &Client,
        without: &[i32],
    ) -> Result<HashMap<TopicPartition, i64>, CommandError> {
        let mut sizes = HashMap::new();
        for node in self.state.brokers.iter().filter(|it| !it.fenced) {
            let directories = client.log_directories(node.id).await?;
            let settings = client.settings(&Resource::Broker(Some(node.id))).await?;
            let cordon = settings.iter().find(|it| it.name == "cordoned.log.dirs");
            let cordon = cordon.and_then(|it| it.value.as_deref()).unwrap_or_default();
            let listed = cordon.split(',').filter(|it| !it.trim().is_empty()).count();
            let is_cordoned = cordon.trim() == "*" || directories.len().max(1) <= listed;
            let role = if is_cordoned { Role::Cordoned } else { Role::Open };
            self.brokers.insert(node.id, Broker { rack: node.rack.clone(), role });
            let usable = directories.iter().map(|it| it.usable).filter(|it| 0 <= *it);
            self.free.extend(usable.reduce(i64::saturating_add).map(|it| (node.id, it)));
            for (at, size) in directories.into_iter().flat_map(|it| it.partitions) {
                let largest = sizes.entry(at).or_insert(0);
                *largest = size.max(*largest);
            }
        }
        for id in without {
            let role = Role::Excluded;
            self.brokers.entry(*id).or_insert(Broker { rack: None, role }).role = role;
        }
        Ok(sizes)
    }
}

/// Says why a partition must stay as it is.
fn obstacle(it: &Layout, min_isr: usize, is_moving: bool, without: &[i32]) -> Option<&'static str> {
    let lags = |id: &i32| !it.in_sync.contains(id) && !without.contains(id);
    if is_moving {
        Some("it is being moved; wait, or run `uringlog cluster reassign --cancel`")
    } else if it.in_sync.is_empty() || it.current.iter().any(lags) {
        Some("a replica is out of sync; `uringlog cluster` says why")
    } else if it.current.len() < min_isr {
        Some(
            "it has fewer replicas than min.insync.replicas, and would refuse acks=all during a \
             move; lower that setting of its topic with `uringlog config set`",
        )
    } else {
        None
    }
}
