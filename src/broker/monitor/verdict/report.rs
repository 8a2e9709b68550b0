//! A cluster's state in sentences: first the cause and its effect, then the remedies.

use std::collections::BTreeSet;

use super::{ClusterState, Health, Shortfall};
use crate::monitor::placement::{self, Condition, Placement};
use crate::monitor::quorum::{Controller, ControllerState, Quorum};

/// The suggested command for partitions with one replica names at most this many topics. Once those
/// have more replicas, it names the next ones.
const TOPICS_NAMED_MAX: usize = 10;
const REPLICAS_ADVISED: usize = 3;

/// The predicate of a clause, for one subject and for several.
#[derive(Clone, Copy)]
struct Predicate<'a> {
    singular: &'a str,
    plural: &'a str,
}

const DOWN: Predicate<'_> = Predicate { singular: "is down", plural: "are down" };
const NOT_IN_SYNC: Predicate<'_> =
    Predicate { singular: "is not in sync", plural: "are not in sync" };
const BROKER_STATES: [(&str, Predicate<'_>); 3] = [
    ("unreachable", Predicate { singular: "does not answer", plural: "do not answer" }),
    (
        "stale",
        Predicate {
            singular: "does not follow the controllers",
            plural: "do not follow the controllers",
        },
    ),
    ("shutting_down", Predicate { singular: "is shutting down", plural: "are shutting down" }),
];
const CONTROLLER_STATES: [(ControllerState, Predicate<'_>); 3] = [
    (ControllerState::Down, DOWN),
    (
        ControllerState::Wiped,
        Predicate { singular: "has lost its directory", plural: "have lost their directories" },
    ),
    (ControllerState::Lagging, Predicate { singular: "lags", plural: "lag" }),
];

impl ClusterState<'_> {
    /// Empty for a whole cluster. The first sentence sums the others up.
    /// A sentence for each problem, after a headline that sums them up. Empty for a whole cluster.
    pub fn problems(&self) -> Vec<String> {
        if self.health() == Health::Whole {
            return Vec::new();
        }
        let mut clauses = self.broker_clauses();
        clauses.extend(self.quorum_clauses());
        let mut headline = clauses.join("; ") + ".";
        headline[..1].make_ascii_uppercase();

        let mut sentences = vec![headline];
        sentences.extend(self.quorum_remedy());
        sentences.extend(self.voters().filter_map(voter_remedy));
        if !self.shared_addresses().is_empty() {
            let text = "Clients and followers reach only one broker at an address. Give each \
                        broker its own in advertised.listeners, and restart it.";
            sentences.push(text.to_owned());
        }
        for id in self.down_brokers().difference(&self.brokers_with_replicas()) {
            sentences.push(format!(
                "Broker {id} has no replicas. If it is gone for good, run: uringlog cluster \
                 unregister {id}"
            ));
        }

        // The headline says all about a replica whose broker is down.
        let needing_detail = self.partitions.iter().filter(|partition| {
            let refuses_writes =
                matches!(partition.condition(), Condition::Offline | Condition::UnderMinIsr);
            refuses_writes || self.lagging_brokers(partition).next().is_some()
        });
        sentences.extend(placement::problems(needing_detail));
        sentences
    }

    /// Risks that leave the cluster whole.
    /// A sentence for each risk that leaves the cluster whole.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        warnings.extend(self.single_replica_warning());
        if self.voters().count() == 2 {
            let text = "The quorum has two voters, and is lost if either fails. Add a third; see \
                        docs/cluster-operations.md.";
            warnings.push(text.to_owned());
        }
        warnings
    }

    /// The reasons not to stop this broker or controller now. There are none if all writes can go
    /// on without it.
    pub fn objections(&self, node: i32) -> Vec<String> {
        if self.quorum.is_up() == Some(false) {
            return vec!["Without a quorum no other node can take over.".to_owned()];
        }
        let mut objections = Vec::new();
        if self.is_needed_for_majority(node) {
            objections.push(match self.voters().count() {
                1 => format!("Node {node} is the only controller."),
                voters => {
                    format!("Without controller {node}, no majority of the {voters} voters is up.")
                }
            });
        }
        let (worst, others) = placement::worst(self.dependent_on(node), 1);
        if let Some(Placement { topic, partition, .. }) = worst.first() {
            let count = partitions_have(others + 1);
            objections.push(format!(
                "Without broker {node}, {count} too few replicas in sync for writes, such as \
                 {topic}-{partition}."
            ));
        }
        objections
    }

    /// The headline's clauses about brokers and partitions.
    fn broker_clauses(&self) -> Vec<String> {
        let mut clauses = Vec::new();
        clauses.extend(clause("broker", self.down_brokers(), DOWN));
        for (state, predicate) in BROKER_STATES {
            let brokers = self.brokers.iter().filter(|broker| broker.state == state);
            let ids = brokers.map(|broker| broker.id).collect();
            clauses.extend(clause("broker", ids, predicate));
        }
        for (address, ids) in self.shared_addresses() {
            let text = format!("advertise the same address, {address}");
            clauses.extend(clause("broker", ids, Predicate { singular: &text, plural: &text }));
        }
        let lagging = self.partitions.iter().flat_map(|partition| self.lagging_brokers(partition));
        clauses.extend(clause("broker", lagging.collect(), NOT_IN_SYNC));

        for (shortfall, count) in self.shortfalls() {
            let subject = partitions_have(count);
            clauses.push(match shortfall {
                Shortfall::NoLeader => format!("{subject} no leader"),
                Shortfall::BelowMinimum { in_sync, expected } => format!(
                    "{subject} {in_sync} of {expected} replicas, too few for writes with acks=all"
                ),
                Shortfall::UnderReplicated { in_sync, expected } => {
                    format!("{subject} {in_sync} of {expected} replicas")
                }
            });
        }
        clauses
    }

    /// The running brokers whose replica has a leader and should be in sync, but is not.
    /// The running brokers whose replica has a leader and should be in sync, but is not.
    fn lagging_brokers(&self, partition: &Placement<'_>) -> impl Iterator<Item = i32> {
        let has_leader = partition.leader.is_some();
        partition
            .replicas
            .iter()
            .filter(move |replica| has_leader && !replica.is_in_sync() && !replica.is_adding)
            .map(|replica| replica.broker)
            .filter(|broker| self.running.contains(broker))
    }

    /// The headline's clauses about controllers.
    fn quorum_clauses(&self) -> Vec<String> {
        let mut clauses = Vec::new();
        for (state, predicate) in CONTROLLER_STATES {
            let ids = self.voters().filter(|voter| voter.state == state).map(|voter| voter.id);
            clauses.extend(clause("controller", ids.collect(), predicate));
        }
        if !clauses.is_empty() {
            let up = self.voters().filter(|voter| voter.is_up()).count();
            clauses.push(format!("the quorum has {up} of {} voters", self.voters().count()));
        }
        if matches!(self.quorum, Quorum::Silent(_)) {
            clauses.push("no active controller answers".to_owned());
        }
        clauses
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

    fn single_replica_warning(&self) -> Option<String> {
        let unreplicated: Vec<_> =
            self.partitions.iter().filter(|partition| partition.replicas.len() == 1).collect();
        let replicas = self.brokers.len().min(REPLICAS_ADVISED);
        if unreplicated.is_empty() || replicas < 2 {
            return None;
        }
        let mut command =
            format!("uringlog cluster reassign --replicas {replicas} --min-isr {}", replicas - 1);
        // Without names the command would also change the topics that are replicated already.
        if unreplicated.len() < self.partitions.len() {
            let topics: BTreeSet<_> =
                unreplicated.iter().map(|partition| partition.topic).collect();
            for topic in topics.iter().take(TOPICS_NAMED_MAX) {
                command += &format!(" --topic={topic}");
            }
        }
        Some(format!(
            "{} one replica, so a lost disk loses records. While all brokers are up, run: \
             {command}",
            partitions_have(unreplicated.len())
        ))
    }
}

fn voter_remedy(voter: &Controller) -> Option<String> {
    let id = voter.id;
    let directory = voter
        .directory
        .map_or(String::new(), |directory| format!(" with directory id {directory}"));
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

/// Builds a clause such as "brokers 1, 2 and 3 are down". Returns `None` if there are no ids.
fn clause(noun: &str, ids: BTreeSet<i32>, predicate: Predicate<'_>) -> Option<String> {
    let Predicate { singular, plural } = predicate;
    let ids: Vec<_> = ids.iter().map(i32::to_string).collect();
    Some(match ids.split_last()? {
        (last, []) => format!("{noun} {last} {singular}"),
        (last, others) => format!("{noun}s {} and {last} {plural}", others.join(", ")),
    })
}

fn partitions_have(count: usize) -> String {
    if count == 1 { "1 partition has".to_owned() } else { format!("{count} partitions have") }
}
