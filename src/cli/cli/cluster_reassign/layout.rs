//! Which brokers are to hold each partition, and which of them is to lead.
//!
//! Replicas stay where they are unless the counts demand otherwise. Every step strictly evens out
//! racks or counts, so the result of a run is left alone by the next one.

use std::collections::BTreeMap;

use crate::client::TopicPartition;

/// The rack of each broker that may hold replicas.
pub type Racks = BTreeMap<i32, Option<String>>;

type Counts = BTreeMap<i32, usize>;

/// One partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Layout {
    /// Its topic.
    pub topic: String,
    /// Its number.
    pub index: i32,
    /// Its replicas, without those that a reassignment removes.
    pub current: Vec<i32>,
    /// Its ISR.
    pub in_sync: Vec<i32>,
    /// How many replicas it is to have: no more than there are brokers.
    pub factor: usize,
    /// The result, with the preferred leader first.
    pub target: Vec<i32>,
}

impl Layout {
    pub(in crate::cli) fn at(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.index)
    }
}

/// Fills in the targets. The partitions of a topic follow each other.
pub fn place(layouts: &mut [Layout], racks: &Racks) {
    for layout in layouts.iter_mut() {
        layout.target =
            layout.current.iter().copied().filter(|it| racks.contains_key(it)).collect();
    }
    let mut load = count(racks, layouts.iter().flat_map(|it| it.target.clone()));
    layouts.iter_mut().for_each(|it| resize(it, racks, &mut load));
    while 0 < layouts.iter_mut().filter_map(|it| even_out(it, racks, &mut load)).count() {}
    let mut led = count(racks, layouts.iter().map(|it| it.target[0]));
    loop {
        let topics = layouts.chunk_by_mut(|one, other| one.topic == other.topic);
        if topics.map(|it| spread_leaders(it, racks, &mut led)).sum::<usize>() == 0 {
            return;
        }
    }
}

fn count(racks: &Racks, brokers: impl Iterator<Item = i32>) -> Counts {
    let mut counts = Counts::from_iter(racks.keys().map(|it| (*it, 0)));
    brokers.for_each(|it| *counts.entry(it).or_default() += 1);
    counts
}

fn shift(counts: &mut Counts, from: Option<i32>, to: Option<i32>) {
    from.into_iter().for_each(|it| *counts.entry(it).or_default() -= 1);
    to.into_iter().for_each(|it| *counts.entry(it).or_default() += 1);
}

/// How many of the replicas, but for `except`, are in the rack of `broker`.
fn sharing(racks: &Racks, replicas: &[i32], broker: i32, except: i32) -> usize {
    let is_near = |it: i32| racks[&it].is_some() && racks[&it] == racks[&broker];
    replicas.iter().filter(|it| **it != except && is_near(**it)).count()
}

fn resize(layout: &mut Layout, racks: &Racks, load: &mut Counts) {
    let Layout { target, in_sync, factor, .. } = layout;
    while *factor < target.len() {
        let cost = |it: &i32| (!in_sync.contains(it), sharing(racks, target, *it, *it), load[it]);
        let dropped = target.iter().copied().max_by_key(cost);
        target.retain(|it| Some(*it) != dropped);
        shift(load, dropped, None);
    }
    while target.len() < *factor {
        let free = racks.keys().copied().filter(|it| !target.contains(it));
        let added = free.min_by_key(|it| (sharing(racks, target, *it, *it), load[it]));
        target.push(added.expect("there are as many brokers as replicas"));
        shift(load, None, added);
    }
}

/// Moves one replica to a broker in a rack with fewer of them, or with two replicas fewer in all.
/// Replicas that are yet to be copied are tried first.
fn even_out(layout: &mut Layout, racks: &Racks, load: &mut Counts) -> Option<()> {
    let target = &mut layout.target;
    let (at, to) = target.iter().copied().enumerate().rev().find_map(|(at, from)| {
        let cost = |it: i32, more: usize| (sharing(racks, target, it, from), load[&it] + more);
        let free = racks.keys().copied().filter(|it| !target.contains(it));
        let best = free.min_by_key(|it| cost(*it, 1))?;
        (cost(best, 1) < cost(from, 0)).then_some((at, best))
    })?;
    shift(load, Some(target[at]), Some(to));
    target[at] = to;
    Some(())
}

/// Evens out the preferred leaders within a topic, and then among all. Says how many it changed.
fn spread_leaders(topic: &mut [Layout], racks: &Racks, led: &mut Counts) -> usize {
    let mut own = count(racks, topic.iter().map(|it| it.target[0]));
    let mut changes = 0;
    for Layout { target, .. } in topic {
        let cost = |at: usize| {
            let broker = &target[at];
            let more = usize::from(0 < at);
            (own[broker] + more, led[broker] + more)
        };
        if let Some(best @ 1..) = (0..target.len()).min_by_key(|at| cost(*at)) {
            shift(&mut own, Some(target[0]), Some(target[best]));
            shift(led, Some(target[0]), Some(target[best]));
            target.swap(0, best);
            changes += 1;
        }
    }
    changes
}
