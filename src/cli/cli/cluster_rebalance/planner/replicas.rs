//! Moves replicas off excluded brokers, into more racks, and from fuller brokers to emptier ones.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Item, Role, Threshold, Topology, mean};
use crate::sorting::DynSort;

/// Evens out the weights of these partitions, without regard to any others.
pub(super) fn spread(topology: &Topology, mut items: Vec<&mut Item>, tolerance: u8) {
    let mut loads = Loads::of(topology, &items);
    items.retain(|item| !item.is_pinned);

    // Partitions that are a large part of a broker's load go first, and the others fill the gaps.
    let size_class = (loads.mean() / 16).max(1);
    items.dyn_sort_by_key(|item| (Reverse(item.weight() / size_class), item.rank));
    for item in &mut items {
        loads.evacuate(item);
        loads.spread_racks(item);
    }

    let start = Threshold::Start(tolerance);
    let is_even = items.iter().all(|item| loads.best_move(item, start, Movable::Any).is_none());
    if is_even {
        return;
    }

    // A kind of pass runs only when the cheaper kinds before it move nothing any more.
    let to_mean = Threshold::Mean(loads.mean());
    let onward = Threshold::Continue(tolerance);
    loop {
        if loads.pass(&mut items, onward, Movable::Uncopied) {
            continue;
        }
        if loads.pass(&mut items, to_mean, Movable::Any) {
            continue;
        }
        if !loads.pass(&mut items, onward, Movable::Any) {
            return;
        }
    }
}

/// The replicas that a pass may move.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Movable {
    /// Only the replicas that the plan moves anyway, which cost nothing to send elsewhere.
    Uncopied,
    Any,
}

/// The move of one replica between two brokers.
#[derive(Clone, Copy)]
struct Move {
    from: usize,
    to: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BrokerLoad {
    load: i128,
    broker: usize,
}

/// The load of each broker: the sum of the weights of its replicas.
struct Loads<'a> {
    topology: &'a Topology,
    by_broker: Vec<i128>,
    /// The open brokers, the emptiest first.
    open: BTreeSet<BrokerLoad>,
}

impl<'a> Loads<'a> {
    fn of(topology: &'a Topology, items: &[&mut Item]) -> Loads<'a> {
        let mut by_broker = vec![0; topology.roles.len()];
        for item in items {
            for &broker in &item.replicas {
                by_broker[broker] += item.weight();
            }
        }

        let mut open = BTreeSet::new();
        for (broker, &load) in by_broker.iter().enumerate() {
            if topology.is_open(broker) {
                open.insert(BrokerLoad { load, broker });
            }
        }
        Loads { topology, by_broker, open }
    }

    /// The mean load of the open brokers.
    fn mean(&self) -> i128 {
        let total = self.open.iter().map(|entry| entry.load).sum();
        mean(total, self.open.len())
    }

    /// Moves a partition off excluded brokers. Such a partition leaves cordoned brokers too.
    fn evacuate(&mut self, item: &mut Item) {
        let roles = &self.topology.roles;
        if item.replicas.iter().all(|&broker| roles[broker] != Role::Excluded) {
            return;
        }
        for role in [Role::Excluded, Role::Cordoned] {
            for from in item.original.clone() {
                if roles[from] == role
                    && let Some(replica_move) = self.move_to_best_rack(item, from)
                {
                    self.apply(item, replica_move);
                }
            }
        }
    }

    /// Moves replicas that share a rack, as long as another rack has fewer of them.
    fn spread_racks(&mut self, item: &mut Item) {
        while let Some(replica_move) = self.best_move_out_of_rack(item) {
            self.apply(item, replica_move);
        }
    }

    fn best_move_out_of_rack(&self, item: &Item) -> Option<Move> {
        let improving_move = |from: usize| {
            let rack_mates = |broker| self.topology.replicas_in_rack(&item.replicas, broker, from);
            if rack_mates(from) == 0 {
                return None;
            }
            let candidate = self.move_to_best_rack(item, from)?;
            (rack_mates(candidate.to) < rack_mates(from)).then_some(candidate)
        };

        // Prefer a replica that has to be copied anyway, and then the fullest broker.
        self.movable_replicas(item).filter_map(improving_move).max_by_key(|candidate| {
            let is_uncopied = !item.original.contains(&candidate.from);
            (is_uncopied, self.by_broker[candidate.from])
        })
    }

    /// Chooses the emptiest broker of the racks that have the fewest of the other replicas.
    fn move_to_best_rack(&self, item: &Item, from: usize) -> Option<Move> {
        let rack_mates = |broker| self.topology.replicas_in_rack(&item.replicas, broker, from);
        let open_brokers = self.open.iter().map(|entry| entry.broker);
        let candidates = open_brokers.filter(|broker| !item.replicas.contains(broker));
        let to = candidates.min_by_key(|&broker| rack_mates(broker))?;
        Some(Move { from, to })
    }

    /// Returns the replicas after whose move the partition is on open brokers only.
    fn movable_replicas(&self, item: &Item) -> impl Iterator<Item = usize> {
        item.replicas.iter().copied().filter(|&from| {
            let mut others = item.replicas.iter().filter(|&&broker| broker != from);
            others.all(|&broker| self.topology.is_open(broker))
        })
    }

    /// Makes the best move of each partition, and returns whether any partition had one.
    fn pass(&mut self, items: &mut [&mut Item], threshold: Threshold, movable: Movable) -> bool {
        let mut has_moved = false;
        for item in items {
            let Some(replica_move) = self.best_move(item, threshold, movable) else { continue };
            self.apply(item, replica_move);
            if !self.topology.is_open(replica_move.from) {
                // The partition's other replicas have just become movable.
                self.spread_racks(item);
            }
            has_moved = true;
        }
        has_moved
    }

    /// Finds the move across the widest gap in load that does not worsen the spread over racks.
    fn best_move(&self, item: &Item, threshold: Threshold, movable: Movable) -> Option<Move> {
        self.movable_replicas(item)
            .filter(|from| movable == Movable::Any || !item.original.contains(from))
            .filter_map(|from| self.move_to_emptier_broker(item, from, threshold))
            .max_by_key(|candidate| self.by_broker[candidate.from] - self.by_broker[candidate.to])
    }

    fn move_to_emptier_broker(
        &self,
        item: &Item,
        from: usize,
        threshold: Threshold,
    ) -> Option<Move> {
        let rack_mates = |broker| self.topology.replicas_in_rack(&item.replicas, broker, from);
        for &BrokerLoad { load, broker: to } in &self.open {
            if item.weight() > threshold.shift_max(self.by_broker[from], load) {
                // The remaining brokers are even fuller.
                return None;
            }
            if !item.replicas.contains(&to) && rack_mates(to) <= rack_mates(from) {
                return Some(Move { from, to });
            }
        }
        None
    }

    fn apply(&mut self, item: &mut Item, Move { from, to }: Move) {
        for replica in &mut item.replicas {
            if *replica == from {
                *replica = to;
            }
        }
        self.add_load(from, -item.weight());
        self.add_load(to, item.weight());
    }

    fn add_load(&mut self, broker: usize, change: i128) {
        let old_load = self.by_broker[broker];
        let new_load = old_load + change;
        self.by_broker[broker] = new_load;
        if self.topology.is_open(broker) {
            self.open.remove(&BrokerLoad { load: old_load, broker });
            self.open.insert(BrokerLoad { load: new_load, broker });
        }
    }
}
