//! A cluster's state in sentences: first the cause and its effect, then the remedies.

use std::collections::BTreeSet;

use super::{ClusterState, Health, Shortfall};
use crate::monitor::placement::{self, Condition, Placement};
use crate::monitor::quorum::{Controller, ControllerState, Quorum};

/// Topics that the command for partitions with one replica names. Once those have more replicas,
/// it names the next.
const TOPICS_NAMED_MAX: usize = 10;
const REPLICAS_ADVISED: usize = 3;

/// A predicate for one subject, and for several.
type Predicate<'a> = [&'a str; 2];

const DOWN: Predicate<'_> = ["is down", "are down"];
const BROKER_STATES: [(&str, Predicate<'_>); 3] = [
    ("unreachable", ["does not answer", "do not answer"]),
    ("stale", ["does not follow the controllers", "do not follow the controllers"]),
    ("shutting_down", ["is shutting down", "are shutting down"]),
];
const CONTROLLER_STATES: [(ControllerState, Predicate<'_>); 3] = [
    (ControllerState::Down, DOWN),
    (ControllerState::Wiped, ["has lost its directory", "have lost their directories"]),
    (ControllerState::Lagging, ["lags", "lag"]),
];

impl ClusterState<'_> {
    /// Empty for a whole cluster. The first sentence sums the others up.
    pub fn problems(&self) -> Vec<String> {
        if self.health() == Health::Whole {
            return Vec::new();
        }
        let mut headline = [self.broker_clauses(), self.quorum_clauses()].concat().join("; ") + ".";
        headline[..1].make_ascii_uppercase();
        let mut all = vec![headline];
        all.extend(self.quorum_remedy());
        all.extend(self.voters().filter_map(voter_remedy));
        if !self.shared_addresses().is_empty() {
            let text = "Clients and followers reach only one broker at an address. Give each \
                        broker its own in advertised.listeners, and restart it.";
            all.push(text.to_owned());
        }
        all.extend(self.down().difference(&self.holders()).map(|id| {
            format!(
                "Broker {id} has no replicas. If it is gone for good, run: uringlog cluster \
                 unregister {id}"
            )
        }));
        // The headline says all about a replica whose broker is down.
        let needs_detail = |it: &&Placement<'_>| {
            it.condition() < Condition::UnderReplicated || self.behind(it).next().is_some()
        };
        all.extend(placement::problems(self.partitions.iter().filter(needs_detail)));
        all
    }

    /// Risks that leave the cluster whole.
    pub fn warnings(&self) -> Vec<String> {
        let mut all = Vec::from_iter(self.single_replicas());
        if self.voters().count() == 2 {
            let text = "The quorum has two voters, and is lost if either fails. Add a third; see \
                        docs/cluster-operations.md.";
            all.push(text.to_owned());
        }
        all
    }

    /// The reasons not to stop this broker or controller now; none if that stops no writes.
    pub fn objections(&self, node: i32) -> Vec<String> {
        if self.quorum.is_up() == Some(false) {
            return vec!["Without a quorum no other node can take over.".to_owned()];
        }
        let mut all = Vec::new();
        if self.is_needed_for_majority(node) {
            all.push(match self.voters().count() {
                1 => format!("Node {node} is the only controller."),
                voters => {
                    format!("Without controller {node}, no majority of the {voters} voters is up.")
                }
            });
        }
        let (named, more) = placement::worst(self.dependent_on(node), 1);
        if let Some(Placement { topic, partition, .. }) = named.first() {
            let count = partitions_have(more + 1);
            all.push(format!(
                "Without broker {node}, {count} too few replicas in sync for writes, such as \
                 {topic}-{partition}."
            ));
        }
        all
    }

    fn broker_clauses(&self) -> Vec<String> {
        let mut all = Vec::from_iter(clause("broker", self.down(), DOWN));
        for (state, predicate) in BROKER_STATES {
            let ids = self.brokers.iter().filter(|it| it.state == state).map(|it| it.id);
            all.extend(clause("broker", ids.collect(), predicate));
        }
        for (address, ids) in self.shared_addresses() {
            let predicate = format!("advertise the same address, {address}");
            all.extend(clause("broker", ids, [predicate.as_str(); 2]));
        }
        let behind = self.partitions.iter().flat_map(|it| self.behind(it));
        all.extend(clause("broker", behind.collect(), ["is not in sync", "are not in sync"]));
        for (shortfall, count) in self.shortfalls() {
            let have = partitions_have(count);
            all.push(match shortfall {
                Shortfall::NoLeader => format!("{have} no leader"),
                Shortfall::BelowMinimum { in_sync, of } => {
                    format!("{have} {in_sync} of {of} replicas, too few for writes with acks=all")
                }
                Shortfall::UnderReplicated { in_sync, of } => {
                    format!("{have} {in_sync} of {of} replicas")
                }
            });
        }
        all
    }

    /// The running brokers whose replica has a leader and should be in sync, but is not.
    fn behind(&self, partition: &Placement<'_>) -> impl Iterator<Item = i32> {
        let is_led = partition.leader.is_some();
        let all =
            partition.replicas.iter().filter(move |it| is_led && it.why.is_some() && !it.is_adding);
        all.map(|it| it.broker).filter(|it| self.running.contains(it))
    }

    fn quorum_clauses(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (state, predicate) in CONTROLLER_STATES {
            let ids = self.voters().filter(|it| it.state == state).map(|it| it.id);
            all.extend(clause("controller", ids.collect(), predicate));
        }
        if !all.is_empty() {
            let up = self.voters().filter(|it| it.is_up()).count();
            all.push(format!("the quorum has {up} of {} voters", self.voters().count()));
        }
        if matches!(self.quorum, Quorum::Silent(_)) {
            all.push("no active controller answers".to_owned());
        }
        all
    }

    fn quorum_remedy(&self) -> Option<String> {
        let cause = match self.quorum {
            Quorum::Silent(why) => format!("The quorum is lost or out of reach ({why})"),
            _ if self.quorum.is_up() == Some(false) => "The quorum is lost".to_owned(),
            Quorum::Led(_) | Quorum::Denied | Quorum::Unknown => return None,
        };
        Some(format!(
            "{cause}. Until a majority of the controllers runs, no leader is elected and no topic \
             changes. The leaders and ISRs shown may be out of date."
        ))
    }

    fn single_replicas(&self) -> Option<String> {
        let single = Vec::from_iter(self.partitions.iter().filter(|it| it.replicas.len() == 1));
        let replicas = self.brokers.len().min(REPLICAS_ADVISED);
        if single.is_empty() || replicas < 2 {
            return None;
        }
        let mut command =
            format!("uringlog cluster reassign --replicas {replicas} --min-isr {}", replicas - 1);
        // Without names the command would also change the topics that are replicated already.
        if single.len() < self.partitions.len() {
            let topics = BTreeSet::from_iter(single.iter().map(|it| it.topic));
            command.extend(topics.iter().take(TOPICS_NAMED_MAX).map(|it| format!(" --topic={it}")));
        }
        Some(format!(
            "{} one replica, so a lost disk loses records. While all brokers are up, run: \
             {command}",
            partitions_have(single.len())
        ))
    }
}

fn voter_remedy(voter: &Controller) -> Option<String> {
    let id = voter.id;
    let directory = voter.directory.map_or(String::new(), |it| format!(" with directory id {it}"));
    let replace = format!("replace the voter{directory}; see docs/cluster-operations.md");
    match voter.state {
        ControllerState::Down => {
            Some(format!("Start controller {id}. If its disk is lost, {replace}."))
        }
        ControllerState::Wiped => Some(format!(
            "Controller {id} runs on a new directory, and has no vote until you {replace}."
        )),
        ControllerState::Leader
        | ControllerState::Follower
        | ControllerState::Lagging
        | ControllerState::Observer => None,
    }
}

/// As in "brokers 1, 2 and 3 are down"; `None` without ids.
fn clause(noun: &str, ids: BTreeSet<i32>, [one, several]: Predicate<'_>) -> Option<String> {
    let ids = Vec::from_iter(ids.iter().map(i32::to_string));
    Some(match ids.split_last()? {
        (last, []) => format!("{noun} {last} {one}"),
        (last, others) => format!("{noun}s {} and {last} {several}", others.join(", ")),
    })
}

fn partitions_have(count: usize) -> String {
    if count == 1 { "1 partition has".to_owned() } else { format!("{count} partitions have") }
}
