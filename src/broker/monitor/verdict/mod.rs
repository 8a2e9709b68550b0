//! Decides whether a cluster is whole, degraded or refusing writes, and whether a node may be
//! stopped.
//!
//! Nothing here does I/O. The status page and the commands each describe a [`ClusterState`], so
//! they judge alike; `report` puts the result into words.

mod report;

use std::collections::{BTreeMap, BTreeSet};

use crate::monitor::placement::{Node, Placement};
use crate::monitor::quorum::{Controller, Quorum};

/// A cluster at one moment.
pub struct ClusterState<'a> {
    brokers: &'a [Node],
    partitions: &'a [Placement<'a>],
    quorum: &'a Quorum,
    controllers: Vec<Controller>,
    /// The brokers that are running. Only their replicas count as in sync, because a broker that
    /// has died stays in the ISRs until it is fenced, and without a quorum it stays for good.
    running: BTreeSet<i32>,
}

/// The state of a cluster in one word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// All brokers and voters run, and all replicas are in sync.
    Whole,
    /// Something has failed, and all partitions still take writes.
    Degraded,
    /// A partition refuses writes with acks=all, or the metadata cannot be changed.
    RefusingWrites,
}

/// The way in which a partition lacks replicas. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Shortfall {
    NoLeader,
    BelowMinimum { in_sync: usize, expected: usize },
    UnderReplicated { in_sync: usize, expected: usize },
}

impl Health {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Health::Whole => "whole",
            Health::Degraded => "degraded",
            Health::RefusingWrites => "refusing_writes",
        }
    }
}

impl<'a> ClusterState<'a> {
    /// Describes a cluster. `brokers` includes the fenced brokers.
    pub fn of(
        brokers: &'a [Node],
        partitions: &'a [Placement<'a>],
        quorum: &'a Quorum,
    ) -> ClusterState<'a> {
        let running = brokers
            .iter()
            .filter(|broker| matches!(broker.state, "up" | "shutting_down"))
            .map(|broker| broker.id)
            .collect();
        let controllers = quorum.controllers(brokers);
        ClusterState { brokers, partitions, quorum, controllers, running }
    }

    /// The verdict. Reassignments and partitions with one replica do not count as failures.
    pub fn health(&self) -> Health {
        let shortfalls = self.shortfalls();
        let refuses_writes =
            |shortfall: &Shortfall| !matches!(shortfall, Shortfall::UnderReplicated { .. });
        if self.quorum.is_up() == Some(false) || shortfalls.keys().any(refuses_writes) {
            return Health::RefusingWrites;
        }
        let is_whole = shortfalls.is_empty()
            && self.brokers.iter().all(|broker| broker.state == "up")
            && self.voters().all(Controller::is_up)
            && self.shared_addresses().is_empty();
        if is_whole { Health::Whole } else { Health::Degraded }
    }

    /// The ids of all brokers and of the controllers that are known.
    /// The ids of all brokers and of the controllers that are known.
    pub fn node_ids(&self) -> BTreeSet<i32> {
        let mut ids = self.down_brokers();
        ids.extend(self.brokers.iter().map(|broker| broker.id));
        ids.extend(self.controllers.iter().map(|controller| controller.id));
        ids
    }

    /// A topic whose `min.insync.replicas` is unknown and decides the verdict, now or without the
    /// node `stopping`.
    /// Finds a topic for which the verdict depends on a `min.insync.replicas` that is unknown: some
    /// but not all replicas of a partition are in sync. The node `stopping` counts as stopped.
    pub fn undecided_topic(&self, stopping: Option<i32>) -> Option<&'a str> {
        let undecided = self.partitions.iter().find(|partition| {
            if partition.min_isr.is_some() {
                return false;
            }
            let in_sync = self.count_in_sync(partition, stopping);
            0 < in_sync && in_sync < partition.replicas.len()
        });
        undecided.map(|partition| partition.topic)
    }

    /// The partitions that take no writes without this broker. A fenced broker serves none. The
    /// partitions that take no writes without this broker. None depends on a broker that is down.
    fn dependent_on(&self, broker: i32) -> Vec<&'a Placement<'a>> {
        if self.down_brokers().contains(&broker) {
            return Vec::new();
        }
        self.partitions
            .iter()
            .filter(|partition| partition.replicas.iter().any(|replica| replica.broker == broker))
            .filter(|partition| {
                self.count_in_sync(partition, Some(broker)) < required_in_sync(partition)
            })
            .collect()
    }

    /// Whether the node is a voter without which no majority keeps up.
    /// Whether the node is a voter without which no majority keeps up.
    fn is_needed_for_majority(&self, node: i32) -> bool {
        let is_voter = self.voters().any(|voter| voter.id == node);
        let others_up = self.voters().filter(|voter| voter.id != node && voter.is_up()).count();
        let majority = self.voters().count() / 2 + 1;
        is_voter && others_up < majority
    }

    fn voters(&self) -> impl Iterator<Item = &Controller> {
        self.controllers.iter().filter(|controller| controller.is_voter())
    }

    /// The brokers that are fenced, or that have replicas and no registration.
    /// The brokers that are fenced, or that have replicas and no registration.
    fn down_brokers(&self) -> BTreeSet<i32> {
        let mut down = self.brokers_with_replicas();
        for broker in self.brokers {
            if broker.state == "fenced" {
                down.insert(broker.id);
            } else {
                down.remove(&broker.id);
            }
        }
        down
    }

    fn brokers_with_replicas(&self) -> BTreeSet<i32> {
        // `collect` would first buffer an id for every replica of the cluster.
        let mut brokers = BTreeSet::new();
        for partition in self.partitions {
            brokers.extend(partition.replicas.iter().map(|replica| replica.broker));
        }
        brokers
    }

    /// The addresses that several brokers advertise. A new broker may take that of a fenced one.
    /// The addresses that several brokers advertise, each with the ids of those brokers. Fenced
    /// brokers are left out, because a new broker may take over the address of a fenced one.
    fn shared_addresses(&self) -> BTreeMap<String, BTreeSet<i32>> {
        let mut brokers_by_address = BTreeMap::<String, BTreeSet<i32>>::new();
        for broker in self.brokers.iter().filter(|broker| broker.state != "fenced") {
            for address in broker.address.iter().chain(&broker.advertised) {
                brokers_by_address
                    .entry(address.to_ascii_lowercase())
                    .or_default()
                    .insert(broker.id);
            }
        }
        brokers_by_address.retain(|_, brokers| 1 < brokers.len());
        brokers_by_address
    }

    /// The number of partitions with each shortfall.
    fn shortfalls(&self) -> BTreeMap<Shortfall, usize> {
        let mut counts = BTreeMap::new();
        for partition in self.partitions {
            let in_sync = self.count_in_sync(partition, None);
            let expected = partition.expected_in_sync();
            let required = required_in_sync(partition);
            let shortfall = if partition.leader.is_none() || in_sync == 0 {
                Shortfall::NoLeader
            } else if in_sync < required {
                Shortfall::BelowMinimum { in_sync, expected: expected.max(required) }
            } else if in_sync < expected {
                Shortfall::UnderReplicated { in_sync, expected }
            } else {
                continue;
            };
            *counts.entry(shortfall).or_default() += 1;
        }
        counts
    }

    /// Counts the replicas in the ISR whose broker is running and is not the `excluded` one.
    fn count_in_sync(&self, partition: &Placement<'_>, excluded: Option<i32>) -> usize {
        partition
            .replicas
            .iter()
            .filter(|replica| replica.is_in_sync() && self.running.contains(&replica.broker))
            .filter(|replica| Some(replica.broker) != excluded)
            .count()
    }
}

/// The number of replicas in sync that a write with acks=all needs.
fn required_in_sync(partition: &Placement<'_>) -> usize {
    partition.min_isr.unwrap_or(1).min(partition.replicas.len())
}
