//! Evens out preferred leaders: their number by augmenting paths, and then their bytes by swaps
//! that keep the numbers. Only the order of replicas changes, so nothing is copied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Item, Threshold, Topology};

pub(super) fn spread(topology: &Topology, items: &mut [Item], tolerance: u8) {
    Graph::of(topology, items, |it| it.rank.into()).even_counts();
    Graph::of(topology, items, |it| it.bytes.unwrap_or(0)).even_bytes(tolerance);
    for item in items {
        // A partition whose leadership has come back must not differ in its followers' order.
        let leader = item.replicas[0];
        item.restore_order();
        put_first(item, leader);
    }
}

/// The key and position of the partitions whose leadership one broker could pass to another.
type Edge = BTreeSet<(i128, usize)>;

struct Graph<'a> {
    items: &'a mut [Item],
    key: fn(&Item) -> i128,
    /// By leader and follower.
    edges: Vec<BTreeMap<usize, Edge>>,
    counts: Vec<usize>,
    bytes: Vec<i128>,
}

impl<'a> Graph<'a> {
    fn of(topology: &Topology, items: &'a mut [Item], key: fn(&Item) -> i128) -> Graph<'a> {
        let brokers = topology.roles.len();
        let mut edges = vec![BTreeMap::<usize, Edge>::new(); brokers];
        let mut counts = vec![0; brokers];
        let mut bytes = vec![0; brokers];
        for (at, item) in items.iter().enumerate() {
            let leader = item.replicas[0];
            counts[leader] += 1;
            bytes[leader] += item.bytes.unwrap_or(0);
            if !item.is_pinned && item.replicas.iter().all(|it| topology.is_open(*it)) {
                for follower in &item.replicas[1..] {
                    edges[leader].entry(*follower).or_default().insert((key(item), at));
                }
            }
        }
        Graph { items, key, edges, counts, bytes }
    }

    fn even_counts(&mut self) {
        // The busiest broker that finds no path never finds one later.
        let mut left = Vec::from_iter(0..self.counts.len());
        while let Some(busiest) = left.iter().copied().max_by_key(|it| self.counts[*it]) {
            match self.path(busiest) {
                Some(path) => path.into_iter().for_each(|(at, to)| self.hand_over(at, to)),
                None => left.retain(|it| *it != busiest),
            }
        }
    }

    /// The partitions and their new leaders on a shortest way to a broker that leads two fewer.
    fn path(&self, start: usize) -> Option<Vec<(usize, usize)>> {
        let mut reached = vec![None; self.counts.len()];
        let mut queue = VecDeque::from([start]);
        let mut end = loop {
            let from = queue.pop_front()?;
            for (to, edge) in self.edges[from].iter().filter(|(to, _)| **to != start) {
                if let (None, Some((_, at))) = (reached[*to], edge.first()) {
                    reached[*to] = Some(*at);
                    queue.push_back(*to);
                }
            }
            let idlest = queue.iter().copied().min_by_key(|it| self.counts[*it])?;
            if self.counts[idlest] + 2 <= self.counts[start] {
                break idlest;
            }
        };
        let mut path = Vec::new();
        while let Some(at) = reached[end] {
            path.push((at, end));
            end = self.items[at].replicas[0];
        }
        Some(path)
    }

    fn even_bytes(&mut self, tolerance: u8) {
        let brokers = 0..self.counts.len();
        // A run that changes anything goes all the way, or it could end just below the threshold.
        let mut goes_on = self.items.iter().any(|it| it.replicas != it.before)
            || brokers.clone().any(|it| self.swap(it, Threshold::Start(tolerance)).is_some());
        while std::mem::take(&mut goes_on) {
            for from in brokers.clone() {
                if let Some([large, small]) = self.swap(from, Threshold::Continue(tolerance)) {
                    self.hand_over(large, self.items[small].replicas[0]);
                    self.hand_over(small, from);
                    goes_on = true;
                }
            }
        }
    }

    /// A partition that this broker leads, and a much smaller one that it can lead instead.
    fn swap(&self, from: usize, threshold: Threshold) -> Option<[usize; 2]> {
        let swaps = self.edges[from].iter().filter_map(|(to, edge)| {
            let shift = threshold.shift_max(self.bytes[from], self.bytes[*to]);
            let (less, small) = *self.edges[*to].get(&from)?.first()?;
            let (more, large) = *edge.range(..=(less + shift, usize::MAX)).next_back()?;
            (less * 3 < more * 2).then_some((self.bytes[*to], [large, small]))
        });
        swaps.min().map(|(_, pair)| pair)
    }

    fn hand_over(&mut self, at: usize, to: usize) {
        let item = &mut self.items[at];
        let from = item.replicas[0];
        let entry = ((self.key)(item), at);
        for follower in &item.replicas[1..] {
            self.edges[from].entry(*follower).or_default().remove(&entry);
        }
        put_first(item, to);
        for follower in &item.replicas[1..] {
            self.edges[to].entry(*follower).or_default().insert(entry);
        }
        self.counts[from] -= 1;
        self.counts[to] += 1;
        self.bytes[from] -= item.bytes.unwrap_or(0);
        self.bytes[to] += item.bytes.unwrap_or(0);
    }
}

fn put_first(item: &mut Item, leader: usize) {
    let at = item.replicas.iter().position(|it| *it == leader).expect("a leader has a replica");
    item.replicas.swap(0, at);
}
