//! Moves replicas off excluded brokers, into more racks, and from fuller brokers to emptier ones.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Item, Role, Threshold, Topology, mean};
use crate::sorting::DynSort;

/// Evens out the weights of these partitions, without regard to any others.
pub(super) fn spread(topology: &Topology, mut items: Vec<&mut Item>, tolerance: u8) {
    let mut loads = Loads::of(topology, &items);
    items.retain(|it| !it.is_pinned);
    // Partitions that are a large part of a broker's load go first, and the others fill the gaps.
    let large = (loads.mean() / 16).max(1);
    items.dyn_sort_by_key(|it| (Reverse(it.weight() / large), it.rank));
    for item in &mut items {
        loads.evacuate(item);
        loads.spread_racks(item);
    }
    if items
        .iter()
        .all(|it| loads.step(it, Threshold::Start(tolerance), MovableReplicas::Any).is_none())
    {
        return;
    }
    let to_mean = Threshold::Mean(loads.mean());
    let onward = Threshold::Continue(tolerance);
    while loads.pass(&mut items, onward, MovableReplicas::Uncopied)
        || loads.pass(&mut items, to_mean, MovableReplicas::Any)
        || loads.pass(&mut items, onward, MovableReplicas::Any)
    {}
}

/// The replicas that a pass may move.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MovableReplicas {
    /// Those that this run has moved already, which cost nothing to send elsewhere.
    Uncopied,
    Any,
}

#[derive(Clone, Copy)]
struct Move {
    from: usize,
    to: usize,
}

struct Loads<'a> {
    topology: &'a Topology,
    of: Vec<i128>,
    /// Load and broker of the open brokers, the emptiest first.
    open: BTreeSet<(i128, usize)>,
}

impl<'a> Loads<'a> {
    fn of(topology: &'a Topology, items: &[&mut Item]) -> Loads<'a> {
        let mut of = vec![0; topology.roles.len()];
        for item in items {
            item.replicas.iter().for_each(|it| of[*it] += item.weight());
        }
        let open =
            (0..of.len()).filter(|it| topology.is_open(*it)).map(|it| (of[it], it)).collect();
        Loads { topology, of, open }
    }

    fn mean(&self) -> i128 {
        mean(self.open.iter().map(|(load, _)| load).sum(), self.open.len())
    }

    /// A partition that has to leave an excluded broker leaves the cordoned ones too.
    fn evacuate(&mut self, item: &mut Item) {
        let roles = &self.topology.roles;
        if item.replicas.iter().all(|it| roles[*it] != Role::Excluded) {
            return;
        }
        for role in [Role::Excluded, Role::Cordoned] {
            for from in item.before.clone().into_iter().filter(|it| roles[*it] == role) {
                if let Some(found) = self.to_best_rack(item, from) {
                    self.apply(item, found);
                }
            }
        }
    }

    fn spread_racks(&mut self, item: &mut Item) {
        loop {
            let sharing = |broker, from| self.topology.sharing(&item.replicas, broker, from);
            let crowded = self.movable(item).filter(|it| 0 < sharing(*it, *it));
            let best = crowded
                .filter_map(|from| self.to_best_rack(item, from))
                .filter(|it| sharing(it.to, it.from) < sharing(it.from, it.from))
                .max_by_key(|it| (!item.before.contains(&it.from), self.of[it.from]));
            let Some(best) = best else { return };
            self.apply(item, best);
        }
    }

    /// Chooses the emptiest broker of the racks that have the fewest of the other replicas.
    fn to_best_rack(&self, item: &Item, from: usize) -> Option<Move> {
        let free = self.open.iter().map(|(_, it)| *it).filter(|it| !item.replicas.contains(it));
        let to = free.min_by_key(|it| self.topology.sharing(&item.replicas, *it, from))?;
        Some(Move { from, to })
    }

    /// The replicas after whose move the partition is on open brokers only.
    fn movable(&self, item: &Item) -> impl Iterator<Item = usize> {
        let all = item.replicas.iter().copied();
        all.filter(|from| item.replicas.iter().all(|it| it == from || self.topology.is_open(*it)))
    }

    /// Gives each partition one step, and says whether any has taken it.
    fn pass(
        &mut self,
        items: &mut [&mut Item],
        threshold: Threshold,
        source: MovableReplicas,
    ) -> bool {
        let mut has_moved = false;
        for item in items {
            if let Some(found) = self.step(item, threshold, source) {
                self.apply(item, found);
                if !self.topology.is_open(found.from) {
                    self.spread_racks(item);
                }
                has_moved = true;
            }
        }
        has_moved
    }

    /// The move across the widest gap that leaves the spread over racks as good as it is.
    fn step(&self, item: &Item, threshold: Threshold, source: MovableReplicas) -> Option<Move> {
        let best_from = |from: usize| {
            let sharing = |broker| self.topology.sharing(&item.replicas, broker, from);
            let fits = |load| item.weight() <= threshold.shift_max(self.of[from], load);
            let mut emptier = self.open.iter().take_while(|it| fits(it.0)).map(|it| it.1);
            let to =
                emptier.find(|it| !item.replicas.contains(it) && sharing(*it) <= sharing(from))?;
            Some(Move { from, to })
        };
        self.movable(item)
            .filter(|it| source == MovableReplicas::Any || !item.before.contains(it))
            .filter_map(best_from)
            .max_by_key(|it| self.of[it.from] - self.of[it.to])
    }

    fn apply(&mut self, item: &mut Item, Move { from, to }: Move) {
        item.replicas.iter_mut().filter(|it| **it == from).for_each(|it| *it = to);
        for (broker, change) in [(from, -item.weight()), (to, item.weight())] {
            if self.open.remove(&(self.of[broker], broker)) {
                self.open.insert((self.of[broker] + change, broker));
            }
            self.of[broker] += change;
        }
    }
}
