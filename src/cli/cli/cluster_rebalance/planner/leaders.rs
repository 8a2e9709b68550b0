//! Evens out the preferred leaders. Only the order of replicas changes, so nothing is copied.
//!
//! The brokers form a graph, in which an edge leads from a partition's leader to each follower. The
//! first phase evens out the number of leaderships, by passing them along augmenting paths. The
//! second phase evens out the bytes that each broker leads, by swaps that keep those numbers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Item, Threshold, Topology};

pub(super) fn spread(topology: &Topology, items: &mut [Item], tolerance: u8) {
    Graph::new(topology, items, |item| item.rank.into()).even_counts();
    Graph::new(topology, items, Item::bytes_or_zero).even_bytes(tolerance);
    for item in items {
        // If a leadership has returned to its old broker, the followers must keep their old order.
        let leader = item.leader();
        item.restore_order();
        put_first(item, leader);
    }
}

/// The partitions whose leadership one broker could pass to another broker.
type Edge = BTreeSet<Candidate>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The value of [`Graph::sort_key`] for the partition.
    key: i128,
    /// The partition's index in [`Graph::items`].
    index: usize,
}

/// The change of one partition's leader.
struct Handover {
    index: usize,
    new_leader: usize,
}

/// An exchange of leaderships between two brokers. The least swap is the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Swap {
    /// The bytes that the receiver of the large partition leads before the swap.
    receiver_bytes: i128,
    large_index: usize,
    small_index: usize,
}

struct Graph<'a> {
    items: &'a mut [Item],
    /// The order of the partitions within an edge.
    sort_key: fn(&Item) -> i128,
    /// The edges, by leader and then by follower.
    edges: Vec<BTreeMap<usize, Edge>>,
    /// The number of partitions that each broker leads.
    counts: Vec<usize>,
    /// The size of the partitions that each broker leads.
    bytes: Vec<i128>,
}

impl<'a> Graph<'a> {
    fn new(topology: &Topology, items: &'a mut [Item], sort_key: fn(&Item) -> i128) -> Graph<'a> {
        let broker_count = topology.roles.len();
        let mut edges = vec![BTreeMap::<usize, Edge>::new(); broker_count];
        let mut counts = vec![0; broker_count];
        let mut bytes = vec![0; broker_count];
        for (index, item) in items.iter().enumerate() {
            let leader = item.leader();
            counts[leader] += 1;
            bytes[leader] += item.bytes_or_zero();

            if item.is_pinned || !item.replicas.iter().all(|&broker| topology.is_open(broker)) {
                continue;
            }
            let candidate = Candidate { key: sort_key(item), index };
            for &follower in &item.replicas[1..] {
                edges[leader].entry(follower).or_default().insert(candidate);
            }
        }
        Graph { items, sort_key, edges, counts, bytes }
    }

    fn even_counts(&mut self) {
        let mut donors: Vec<usize> = (0..self.counts.len()).collect();
        while let Some(busiest) = donors.iter().copied().max_by_key(|&broker| self.counts[broker]) {
            let Some(path) = self.augmenting_path(busiest) else {
                // If the busiest broker has no path now, it never has one later.
                donors.retain(|&broker| broker != busiest);
                continue;
            };
            for Handover { index, new_leader } in path {
                self.hand_over(index, new_leader);
            }
        }
    }

    /// Searches breadth first for a broker that leads at least two partitions fewer than `start`.
    /// Returns the handovers on the way to that broker, beginning with the last.
    fn augmenting_path(&self, start: usize) -> Option<Vec<Handover>> {
        // For each broker, the index of the partition through which the search has reached it.
        let mut reached_through = vec![None; self.counts.len()];
        let mut queue = VecDeque::from([start]);
        let end = loop {
            let from = queue.pop_front()?;
            for (&to, edge) in &self.edges[from] {
                let is_new = to != start && reached_through[to].is_none();
                if is_new && let Some(candidate) = edge.first() {
                    reached_through[to] = Some(candidate.index);
                    queue.push_back(to);
                }
            }
            let idlest = queue.iter().copied().min_by_key(|&broker| self.counts[broker])?;
            if self.counts[idlest] + 2 <= self.counts[start] {
                break idlest;
            }
        };

        let mut path = Vec::new();
        let mut broker = end;
        while let Some(index) = reached_through[broker] {
            path.push(Handover { index, new_leader: broker });
            broker = self.items[index].leader();
        }
        Some(path)
    }

    fn even_bytes(&mut self, tolerance: u8) {
        let broker_count = self.counts.len();
        // A run that changes anything skips the start threshold. Otherwise it could end just below
        // that threshold, and a little growth would start the next run.
        let has_changes = self.items.iter().any(|item| item.replicas != item.original);
        let can_start = |broker| self.best_swap(broker, Threshold::Start(tolerance)).is_some();
        if !has_changes && !(0..broker_count).any(can_start) {
            return;
        }

        loop {
            let mut has_swapped = false;
            for from in 0..broker_count {
                let Some(swap) = self.best_swap(from, Threshold::Continue(tolerance)) else {
                    continue;
                };
                let to = self.items[swap.small_index].leader();
                self.hand_over(swap.large_index, to);
                self.hand_over(swap.small_index, from);
                has_swapped = true;
            }
            if !has_swapped {
                return;
            }
        }
    }

    /// Finds a partition that `from` leads, and a much smaller one that it can lead instead. The
    /// graph's sort key must be the size.
    fn best_swap(&self, from: usize, threshold: Threshold) -> Option<Swap> {
        let swap_with = |(&to, outgoing): (&usize, &Edge)| {
            let incoming = self.edges[to].get(&from)?;
            let small = incoming.first()?;

            let shift_max = threshold.shift_max(self.bytes[from], self.bytes[to]);
            let limit = Candidate { key: small.key + shift_max, index: usize::MAX };
            let large = outgoing.range(..=limit).next_back()?;

            let is_much_smaller = small.key * 3 < large.key * 2;
            is_much_smaller.then_some(Swap {
                receiver_bytes: self.bytes[to],
                large_index: large.index,
                small_index: small.index,
            })
        };
        self.edges[from].iter().filter_map(swap_with).min()
    }

    /// Makes `to` the leader of the partition at `index`, and updates the graph.
    fn hand_over(&mut self, index: usize, to: usize) {
        let item = &mut self.items[index];
        let from = item.leader();
        let candidate = Candidate { key: (self.sort_key)(item), index };
        for &follower in &item.replicas[1..] {
            self.edges[from].entry(follower).or_default().remove(&candidate);
        }
        put_first(item, to);
        for &follower in &item.replicas[1..] {
            self.edges[to].entry(follower).or_default().insert(candidate);
        }

        self.counts[from] -= 1;
        self.counts[to] += 1;
        self.bytes[from] -= item.bytes_or_zero();
        self.bytes[to] += item.bytes_or_zero();
    }
}

fn put_first(item: &mut Item, leader: usize) {
    let position = item.replicas.iter().position(|&broker| broker == leader);
    item.replicas.swap(0, position.expect("a leader has a replica"));
}
