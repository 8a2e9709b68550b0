//! Whether a cluster is whole, degraded or refusing writes, and whether a node may be stopped.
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
    /// The brokers whose replicas count. One that has died stays in the ISRs until it is fenced,
    /// and without a quorum it stays for good.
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

/// How a partition falls short; the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Shortfall {
    NoLeader,
    BelowMinimum { in_sync: usize, of: usize },
    UnderReplicated { in_sync: usize, of: usize },
}

impl Health {
    /// For JSON.
    pub fn name(self) -> &'static str {
        match self {
            Health::Whole => "whole",
            Health::Degraded => "degraded",
            Health::RefusingWrites => "refusing_writes",
        }
    }
}

impl<'a> ClusterState<'a> {
    /// `brokers` includes the fenced ones.
    pub fn of(
        brokers: &'a [Node],
        partitions: &'a [Placement<'a>],
        quorum: &'a Quorum,
    ) -> ClusterState<'a> {
        let running = brokers.iter().filter(|it| matches!(it.state, "up" | "shutting_down"));
        let running = running.map(|it| it.id).collect();
        let controllers = quorum.controllers(brokers);
        ClusterState { brokers, partitions, quorum, controllers, running }
    }

    /// The verdict. Reassignments and partitions with one replica are no failures.
    pub fn health(&self) -> Health {
        let shortfalls = self.shortfalls();
        let refuses = |it: &Shortfall| !matches!(it, Shortfall::UnderReplicated { .. });
        if self.quorum.is_up() == Some(false) || shortfalls.keys().any(refuses) {
            return Health::RefusingWrites;
        }
        let is_whole = shortfalls.is_empty()
            && self.brokers.iter().all(|it| it.state == "up")
            && self.voters().all(Controller::is_up)
            && self.shared_addresses().is_empty();
        if is_whole { Health::Whole } else { Health::Degraded }
    }

    /// The ids of all brokers and of the controllers that are known.
    pub fn node_ids(&self) -> BTreeSet<i32> {
        let controllers = self.controllers.iter().map(|it| it.id);
        self.brokers.iter().map(|it| it.id).chain(self.down()).chain(controllers).collect()
    }

    /// A topic whose `min.insync.replicas` is unknown and decides the verdict, now or without the
    /// node `stopping`.
    pub fn undecided_topic(&self, stopping: Option<i32>) -> Option<&'a str> {
        let is_open = |it: &&Placement<'_>| {
            it.min_isr.is_none() && (1..it.replicas.len()).contains(&self.in_sync(it, stopping))
        };
        self.partitions.iter().find(is_open).map(|it| it.topic)
    }

    /// The partitions that take no writes without this broker. A fenced broker serves none.
    fn dependent_on(&self, broker: i32) -> Vec<&'a Placement<'a>> {
        if self.down().contains(&broker) {
            return Vec::new();
        }
        let held =
            self.partitions.iter().filter(|it| it.replicas.iter().any(|it| it.broker == broker));
        held.filter(|it| self.in_sync(it, Some(broker)) < minimum(it)).collect()
    }

    /// Whether the node is a voter without which no majority keeps up.
    fn is_needed_for_majority(&self, node: i32) -> bool {
        let others = self.voters().filter(|it| it.id != node && it.is_up()).count();
        self.voters().any(|it| it.id == node) && others <= self.voters().count() / 2
    }

    fn voters(&self) -> impl Iterator<Item = &Controller> {
        self.controllers.iter().filter(|it| it.is_voter())
    }

    /// The brokers that are fenced, or that have replicas and no registration.
    fn down(&self) -> BTreeSet<i32> {
        let mut all = self.holders();
        for it in self.brokers {
            match it.state {
                "fenced" => all.insert(it.id),
                _ => all.remove(&it.id),
            };
        }
        all
    }

    fn holders(&self) -> BTreeSet<i32> {
        let mut all = BTreeSet::new();
        all.extend(self.partitions.iter().flat_map(|it| &it.replicas).map(|it| it.broker));
        all
    }

    /// The addresses that several brokers advertise. A new broker may take that of a fenced one.
    fn shared_addresses(&self) -> BTreeMap<String, BTreeSet<i32>> {
        let mut all = BTreeMap::<String, BTreeSet<i32>>::new();
        for broker in self.brokers.iter().filter(|it| it.state != "fenced") {
            for address in broker.address.iter().chain(&broker.advertised) {
                all.entry(address.to_ascii_lowercase()).or_default().insert(broker.id);
            }
        }
        all.retain(|_, brokers| 1 < brokers.len());
        all
    }

    /// The number of partitions with each shortfall.
    fn shortfalls(&self) -> BTreeMap<Shortfall, usize> {
        let mut counts = BTreeMap::new();
        for partition in self.partitions {
            let in_sync = self.in_sync(partition, None);
            let of = partition.replicas.iter().filter(|it| !it.is_adding).count();
            let shortfall = match minimum(partition) {
                _ if partition.leader.is_none() || in_sync == 0 => Shortfall::NoLeader,
                needed if in_sync < needed => {
                    Shortfall::BelowMinimum { in_sync, of: of.max(needed) }
                }
                _ if in_sync < of => Shortfall::UnderReplicated { in_sync, of },
                _ => continue,
            };
            *counts.entry(shortfall).or_default() += 1;
        }
        counts
    }

    fn in_sync(&self, partition: &Placement<'_>, without: Option<i32>) -> usize {
        let isr = partition.replicas.iter().filter(|it| it.why.is_none());
        isr.filter(|it| self.running.contains(&it.broker) && Some(it.broker) != without).count()
    }
}

/// The replicas that a write with acks=all needs.
fn minimum(partition: &Placement<'_>) -> usize {
    partition.min_isr.unwrap_or(1).min(partition.replicas.len())
}
