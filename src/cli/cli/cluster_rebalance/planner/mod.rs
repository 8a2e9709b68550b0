//! Chooses the replicas and preferred leaders of a rebalance, as a function of plain data.
//!
//! This is a greedy local search. Each step improves a partition's spread over racks or lowers the
//! sum of the squared loads, so the search ends, and a second run finds nothing to do. A pass takes
//! time in proportion to partitions times brokers.

mod replicas;

mod leaders;

use std::collections::BTreeMap;

use crate::units::u64_of;

/// A partition below this size, or below a hundredth of the mean, is spread by count.
const SMALL_BYTES: i128 = 16 << 10;

/// A broker that has replicas or may get some.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// A broker without a rack counts as a rack of its own.
    pub rack: Option<String>,
    /// Whether it takes and keeps replicas.
    pub role: Role,
}

/// A broker's part in a rebalance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It gives and takes replicas.
    Open,
    /// It only gives replicas. Controllers of Kafka 4.4 refuse every reassignment that names it, so
    /// a partition that stays on it is not changed.
    Cordoned,
    /// It loses all replicas.
    Excluded,
}

/// A partition's size and place.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The size of one replica.
    pub bytes: i64,
    /// At least one of the brokers, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// Whether it counts towards the loads but must not change.
    pub is_pinned: bool,
}

/// Returns the new replicas of each partition. Brokers whose bytes differ by at most `tolerance`
/// percent count as even. A replica stays on an excluded broker if no open one can take it.
pub fn plan(
    brokers: &BTreeMap<i32, Broker>,
    partitions: &[Partition],
    tolerance: u8,
) -> Vec<Vec<i32>> {
    let ids = Vec::from_iter(brokers.keys().copied());
    let topology = Topology::of(brokers);
    let total: i128 = partitions.iter().map(|it| i128::from(it.bytes)).sum();
    let small = SMALL_BYTES.max(mean(total, partitions.len()) / 100);
    let index = |id: &i32| ids.binary_search(id).expect("the caller lists every replica's broker");
    let mut items = Vec::from_iter(partitions.iter().enumerate().map(|(at, it)| {
        let before = Vec::from_iter(it.replicas.iter().map(index));
        let bytes = Some(i128::from(it.bytes)).filter(|it| small <= *it);
        let rank = u64_of(at).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Item { bytes, rank, is_pinned: it.is_pinned, replicas: before.clone(), before }
    }));
    let (sized, counted) = items.iter_mut().partition(|it| it.bytes.is_some());
    replicas::spread(&topology, sized, tolerance);
    replicas::spread(&topology, counted, 0);
    items.iter_mut().for_each(Item::restore_order);
    leaders::spread(&topology, &mut items, tolerance);
    items.iter().map(|it| it.replicas.iter().map(|at| ids[*at]).collect()).collect()
}

/// The brokers, by their position in the order of ids.
struct Topology {
    roles: Vec<Role>,
    /// The first broker of each broker's rack.
    racks: Vec<usize>,
}

impl Topology {
    fn of(brokers: &BTreeMap<i32, Broker>) -> Topology {
        let racks = brokers.values().enumerate().map(|(at, own)| {
            brokers.values().position(|it| it.rack.is_some() && it.rack == own.rack).unwrap_or(at)
        });
        Topology { roles: brokers.values().map(|it| it.role).collect(), racks: racks.collect() }
    }

    fn is_open(&self, broker: usize) -> bool {
        self.roles[broker] == Role::Open
    }

    /// How many of the replicas, but for `except`, are in the rack of `broker`.
    fn sharing(&self, replicas: &[usize], broker: usize, except: usize) -> usize {
        replicas
            .iter()
            .filter(|it| **it != except && self.racks[**it] == self.racks[broker])
            .count()
    }
}

/// A partition during the search.
struct Item {
    /// `None` if the partition is small.
    bytes: Option<i128>,
    /// A Fibonacci hash of its position. In this order every prefix has each topic in proportion,
    /// so a new broker gets a part of every topic and not all of the first.
    rank: u64,
    is_pinned: bool,
    before: Vec<usize>,
    replicas: Vec<usize>,
}

impl Item {
    fn weight(&self) -> i128 {
        self.bytes.unwrap_or(1)
    }

    /// Gives a broker that has left the list and come back its old position.
    fn restore_order(&mut self) {
        for (old, broker) in self.before.iter().enumerate() {
            if let Some(now) = self.replicas.iter().position(|it| it == broker) {
                self.replicas.swap(old, now);
            }
        }
    }
}

/// When load is worth shifting between two brokers. The search goes further than it takes to start
/// it, so that partitions which grow a little don't start the next one.
#[derive(Clone, Copy)]
enum Threshold {
    /// The loads differ by more than this percentage.
    Start(u8),
    /// The loads differ by more than half of this percentage.
    Continue(u8),
    /// Neither broker may pass this mean load, so no byte has to move twice.
    Mean(i128),
}

impl Threshold {
    /// The most that may go from a broker with the load `from` to one with `to`. It is well below
    /// their difference, or much would be copied only to have the two trade places.
    fn shift_max(self, from: i128, to: i128) -> i128 {
        let gap = from - to;
        match self {
            Threshold::Start(percent) if from * i128::from(percent) < gap * 100 => gap * 2 / 3,
            Threshold::Continue(percent) if from * i128::from(percent) < gap * 200 => gap * 4 / 5,
            Threshold::Mean(mean) => (from - mean - 1).min(mean - to),
            Threshold::Start(_) | Threshold::Continue(_) => 0,
        }
    }
}

fn mean(total: i128, count: usize) -> i128 {
    total / i128::from(u64_of(count.max(1)))
}
