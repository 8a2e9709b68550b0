//! Chooses the brokers that hold each partition, and the preferred leader among them.
//!
//! A replica stays where it is unless moving it evens out the racks or the brokers' counts. Every
//! step is a strict improvement, so the next run leaves the result of this run alone.

use std::collections::BTreeMap;

use crate::client::TopicPartition;

/// The rack of each broker that may hold replicas.
pub type Racks = BTreeMap<i32, Option<String>>;

/// The replicas of one partition, before and after a reassignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Layout {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub index: i32,
    /// The current replicas, without those that a reassignment under way removes.
    pub current: Vec<i32>,
    /// The in-sync replicas.
    pub in_sync: Vec<i32>,
    /// The desired replication factor. It must not exceed the number of brokers.
    pub factor: usize,
    /// The new replicas, with the preferred leader first.
    pub target: Vec<i32>,
}

impl Layout {
    pub(in crate::cli) fn partition(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.index)
    }

    pub(in crate::cli) fn is_changed(&self) -> bool {
        self.target != self.current
    }

    pub(in crate::cli) fn preferred_leader(&self) -> i32 {
        self.target[0]
    }
}

/// The number of replicas, or of preferred leaders, on each broker.
struct Counts {
    by_broker: BTreeMap<i32, usize>,
}

impl Counts {
    /// Counts how often each broker of `racks` occurs in `brokers`.
    fn new(racks: &Racks, brokers: impl Iterator<Item = i32>) -> Counts {
        let mut counts = Counts { by_broker: racks.keys().map(|&broker| (broker, 0)).collect() };
        for broker in brokers {
            counts.increment(broker);
        }
        counts
    }

    fn get(&self, broker: i32) -> usize {
        self.by_broker[&broker]
    }

    fn increment(&mut self, broker: i32) {
        *self.by_broker.entry(broker).or_default() += 1;
    }

    fn decrement(&mut self, broker: i32) {
        *self.by_broker.entry(broker).or_default() -= 1;
    }

    fn transfer(&mut self, from: i32, to: i32) {
        self.decrement(from);
        self.increment(to);
    }
}

/// Fills in the targets. The partitions of a topic must be adjacent in `layouts`.
pub fn place(layouts: &mut [Layout], racks: &Racks) {
    for layout in layouts.iter_mut() {
        let current = layout.current.iter().copied();
        layout.target = current.filter(|broker| racks.contains_key(broker)).collect();
    }

    let replicas = layouts.iter().flat_map(|layout| &layout.target).copied();
    let mut replica_counts = Counts::new(racks, replicas);
    for layout in layouts.iter_mut() {
        resize(layout, racks, &mut replica_counts);
    }
    loop {
        let mut has_changed = false;
        for layout in layouts.iter_mut() {
            has_changed |= move_one_replica(&mut layout.target, racks, &mut replica_counts);
        }
        if !has_changed {
            break;
        }
    }

    let mut leader_counts = Counts::new(racks, layouts.iter().map(Layout::preferred_leader));
    loop {
        let mut has_changed = false;
        for topic in layouts.chunk_by_mut(|left, right| left.topic == right.topic) {
            has_changed |= spread_leaders(topic, racks, &mut leader_counts);
        }
        if !has_changed {
            break;
        }
    }
}

/// Counts the replicas other than `except` that are in the rack of `broker`.
fn replicas_in_rack(racks: &Racks, replicas: &[i32], broker: i32, except: i32) -> usize {
    let is_in_rack = |replica: i32| racks[&replica].is_some() && racks[&replica] == racks[&broker];
    replicas.iter().filter(|&&replica| replica != except && is_in_rack(replica)).count()
}

/// Drops or adds replicas until the target has the desired replication factor.
fn resize(layout: &mut Layout, racks: &Racks, replica_counts: &mut Counts) {
    let Layout { target, in_sync, factor, .. } = layout;
    while target.len() > *factor {
        // Prefer a replica that is out of sync, then a crowded rack, then a full broker.
        let dropped = target.iter().copied().max_by_key(|&broker| {
            let is_out_of_sync = !in_sync.contains(&broker);
            let rack_mates = replicas_in_rack(racks, target, broker, broker);
            (is_out_of_sync, rack_mates, replica_counts.get(broker))
        });
        let dropped = dropped.expect("the target is not empty");
        target.retain(|&broker| broker != dropped);
        replica_counts.decrement(dropped);
    }
    while target.len() < *factor {
        let candidates = racks.keys().copied().filter(|broker| !target.contains(broker));
        let added = candidates.min_by_key(|&broker| {
            let rack_mates = replicas_in_rack(racks, target, broker, broker);
            (rack_mates, replica_counts.get(broker))
        });
        let added = added.expect("there are as many brokers as replicas");
        target.push(added);
        replica_counts.increment(added);
    }
}

/// Moves at most one replica, and returns whether one has moved. The new broker is in a rack with
/// fewer of the partition's replicas, or has at least two replicas fewer than the old broker.
fn move_one_replica(target: &mut [i32], racks: &Racks, replica_counts: &mut Counts) -> bool {
    // The replicas that are yet to be copied are at the end, and are tried first.
    for position in (0..target.len()).rev() {
        let from = target[position];
        let rack_mates = |broker: i32| replicas_in_rack(racks, target, broker, from);
        let cost_of_staying = (rack_mates(from), replica_counts.get(from));
        let cost_of_moving = |to: i32| (rack_mates(to), replica_counts.get(to) + 1);

        let candidates = racks.keys().copied().filter(|broker| !target.contains(broker));
        let Some(to) = candidates.min_by_key(|&broker| cost_of_moving(broker)) else { continue };
        if cost_of_moving(to) < cost_of_staying {
            replica_counts.transfer(from, to);
            target[position] = to;
            return true;
        }
    }
    false
}

/// Evens out the preferred leaders within a topic and, where that leaves a choice, in the whole
/// cluster. Returns whether a leader has changed.
fn spread_leaders(topic: &mut [Layout], racks: &Racks, cluster_counts: &mut Counts) -> bool {
    let mut topic_counts = Counts::new(racks, topic.iter().map(Layout::preferred_leader));
    let mut has_changed = false;
    for Layout { target, .. } in topic {
        let counts_as_leader = |&position: &usize| {
            let broker = target[position];
            // The counts of the present leader already include this partition.
            let extra = if position == 0 { 0 } else { 1 };
            (topic_counts.get(broker) + extra, cluster_counts.get(broker) + extra)
        };
        let best_position = (0..target.len()).min_by_key(counts_as_leader).unwrap_or(0);
        if best_position != 0 {
            topic_counts.transfer(target[0], target[best_position]);
            cluster_counts.transfer(target[0], target[best_position]);
            target.swap(0, best_position);
            has_changed = true;
        }
    }
    has_changed
}
