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
use crate::client::{Client, Resource, Setting, TopicPartition};

/// The state of the cluster before a rebalance.
pub struct Survey {
    pub state: State,
    pub brokers: BTreeMap<i32, Broker>,
    /// The planner's view of each partition, in the order of `state.layouts`.
    pub partitions: Vec<Partition>,
    /// The free space of each broker that reports it.
    pub free_bytes: BTreeMap<i32, i64>,
    /// Sentences about the partitions that cannot move.
    pub warnings: Vec<String>,
}

impl Survey {
    pub async fn take(client: &Client, options: &Rebalance) -> Result<Survey, CommandError> {
        let state = State::read(client, &options.topic).await?;
        // This fails if `--without` names an unknown broker, or omits a needed broker that is down.
        state.allowed_brokers(&[], &options.without)?;

        let mut survey = Survey {
            state,
            brokers: BTreeMap::new(),
            partitions: Vec::new(),
            free_bytes: BTreeMap::new(),
            warnings: Vec::new(),
        };
        let sizes = survey.read_brokers(client, &options.without).await?;
        survey.read_partitions(client, &sizes, &options.without).await?;
        Ok(survey)
    }

    /// Fills in the brokers and their free space. Returns the size of each partition's largest
    /// replica.
    async fn read_brokers(
        &mut self,
        client: &Client,
        excluded: &[i32],
    ) -> Result<HashMap<TopicPartition, i64>, CommandError> {
        let mut sizes = HashMap::new();
        for node in self.state.brokers.iter().filter(|node| !node.fenced) {
            let directories = client.log_directories(node.id).await?;
            let settings = client.settings(&Resource::Broker(Some(node.id))).await?;
            let role =
                if is_cordoned(&settings, directories.len()) { Role::Cordoned } else { Role::Open };
            self.brokers.insert(node.id, Broker { rack: node.rack.clone(), role });

            // A directory whose free space is unknown reports -1.
            let usable = directories.iter().map(|directory| directory.usable);
            let free_bytes = usable.filter(|&bytes| bytes >= 0).reduce(i64::saturating_add);
            if let Some(free_bytes) = free_bytes {
                self.free_bytes.insert(node.id, free_bytes);
            }

            for directory in directories {
                for (partition, size) in directory.partitions {
                    let largest = sizes.entry(partition).or_insert(0);
                    *largest = size.max(*largest);
                }
            }
        }

        for &id in excluded {
            self.brokers
                .entry(id)
                .and_modify(|broker| broker.role = Role::Excluded)
                .or_insert(Broker { rack: None, role: Role::Excluded });
        }
        Ok(sizes)
    }

    /// Fills in the partitions and the warnings. Fails if a partition that cannot move has a
    /// replica on an excluded broker.
    async fn read_partitions(
        &mut self,
        client: &Client,
        sizes: &HashMap<TopicPartition, i64>,
        excluded: &[i32],
    ) -> Result<(), CommandError> {
        let layouts = &self.state.layouts;
        let mut topics: Vec<&str> = layouts.iter().map(|layout| layout.topic.as_str()).collect();
        topics.dedup();
        let settings = client.settings_of_topics(&topics, &[min_isr::NAME]).await?;

        let mut pinned_by_reason = BTreeMap::<&str, Vec<&Layout>>::new();
        for layout in layouts {
            let Layout { topic, index, current, .. } = layout;
            let setting = settings.get(&(topic.clone(), min_isr::NAME.to_owned()));
            let min_isr = setting.and_then(|value| value.parse().ok()).unwrap_or(1);
            let is_moving = self.state.moving.contains_key(&layout.partition());
            let obstacle = if is_moving {
                Some("it is being moved; wait, or run `uringlog cluster reassign --cancel`")
            } else {
                obstacle_to_move(layout, min_isr, excluded)
            };

            if let Some(reason) = obstacle {
                if let Some(id) = current.iter().find(|id| excluded.contains(id)) {
                    let text = format!("{topic}-{index} cannot leave broker {id}: {reason}");
                    return Err(CommandError::Usage(text));
                }
                if !is_moving {
                    pinned_by_reason.entry(reason).or_default().push(layout);
                }
            }
            self.partitions.push(Partition {
                bytes: sizes.get(&layout.partition()).copied().unwrap_or(0),
                replicas: current.clone(),
                is_pinned: obstacle.is_some(),
            });
        }

        for (reason, pinned) in pinned_by_reason {
            let count = plural(pinned.len(), "partition");
            let Layout { topic, index, .. } = pinned[0];
            self.warnings.push(format!("{count} cannot move, such as {topic}-{index}: {reason}"));
        }
        Ok(())
    }
}

/// Whether a broker's settings cordon all of its log directories.
fn is_cordoned(settings: &[Setting], directory_count: usize) -> bool {
    let setting = settings.iter().find(|setting| setting.name == "cordoned.log.dirs");
    let list = setting.and_then(|setting| setting.value.as_deref()).unwrap_or_default();
    let cordoned_count = list.split(',').filter(|path| !path.trim().is_empty()).count();
    list.trim() == "*" || cordoned_count >= directory_count.max(1)
}

/// Returns the reason why a move of this partition must not begin, if there is one.
fn obstacle_to_move(layout: &Layout, min_isr: usize, excluded: &[i32]) -> Option<&'static str> {
    let is_lagging = |id: &i32| !layout.in_sync.contains(id) && !excluded.contains(id);
    if layout.in_sync.is_empty() || layout.current.iter().any(is_lagging) {
        Some("a replica is out of sync; `uringlog cluster` says why")
    } else if layout.current.len() < min_isr {
        Some(
            "it has fewer replicas than min.insync.replicas, and would refuse acks=all during a \
             move; lower that setting of its topic with `uringlog config set`",
        )
    } else {
        None
    }
}
