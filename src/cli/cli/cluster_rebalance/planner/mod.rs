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
    /// It only gives replicas. Controllers of Kafka 4.4 refuse every reassignment that names a
    /// cordoned broker, so a partition that stays on such a broker is not changed.
    Cordoned,
    /// It loses all replicas.
    Excluded,
}

/// A partition's size and place.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The size of one replica.
    pub bytes: i64,
    /// The ids of the brokers, with the preferred leader first. There must be at least one.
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
    let ids: Vec<i32> = brokers.keys().copied().collect();
    let topology = Topology::of(brokers);
    let mut items = items_of(partitions, &ids);

    // Large partitions are spread by size, and small partitions separately by count.
    let (large, small) = items.iter_mut().partition(|item| item.bytes.is_some());
    replicas::spread(&topology, large, tolerance);
    replicas::spread(&topology, small, 0);
    for item in &mut items {
        item.restore_order();
    }
    leaders::spread(&topology, &mut items, tolerance);

    let replica_ids = |item: &Item| item.replicas.iter().map(|&broker| ids[broker]).collect();
    items.iter().map(replica_ids).collect()
}

/// Prepares the partitions for the search. `ids` are the brokers' ids in ascending order.
fn items_of(partitions: &[Partition], ids: &[i32]) -> Vec<Item> {
    let total_bytes: i128 = partitions.iter().map(|partition| i128::from(partition.bytes)).sum();
    let large_bytes_min = SMALL_BYTES.max(mean(total_bytes, partitions.len()) / 100);
    let index_of = |id| ids.binary_search(id).expect("the caller lists every replica's broker");

    let mut items = Vec::with_capacity(partitions.len());
    for (position, partition) in partitions.iter().enumerate() {
        let bytes = i128::from(partition.bytes);
        let replicas: Vec<usize> = partition.replicas.iter().map(index_of).collect();
        items.push(Item {
            bytes: if bytes < large_bytes_min { None } else { Some(bytes) },
            rank: u64_of(position).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            is_pinned: partition.is_pinned,
            original: replicas.clone(),
            replicas,
        });
    }
    items
}

/// The brokers. During the search, a broker is named by its index in the order of ids.
struct Topology {
    roles: Vec<Role>,
    /// The rack of each broker. A rack is named by the index of its first broker.
    racks: Vec<usize>,
}

impl Topology {
    fn of(brokers: &BTreeMap<i32, Broker>) -> Topology {
        let mut roles = Vec::new();
        let mut racks = Vec::new();
        for (index, broker) in brokers.values().enumerate() {
            let is_same_rack = |other: &Broker| other.rack.is_some() && other.rack == broker.rack;
            roles.push(broker.role);
            racks.push(brokers.values().position(is_same_rack).unwrap_or(index));
        }
        Topology { roles, racks }
    }

    fn is_open(&self, broker: usize) -> bool {
        self.roles[broker] == Role::Open
    }

    /// Counts the replicas other than `except` that are in the rack of `broker`.
    fn replicas_in_rack(&self, replicas: &[usize], broker: usize, except: usize) -> usize {
        let others = replicas.iter().filter(|&&replica| replica != except);
        others.filter(|&&replica| self.racks[replica] == self.racks[broker]).count()
    }
}

/// A partition during the search.
struct Item {
    /// The size of one replica, or `None` if the partition is small.
    bytes: Option<i128>,
    /// A Fibonacci hash of the partition's position in the input. In this order every prefix has
    /// each topic in proportion, so a new broker gets a part of every topic and not all of one.
    rank: u64,
    is_pinned: bool,
    /// The replicas before the search.
    original: Vec<usize>,
    /// The replicas as planned so far, with the preferred leader first.
    replicas: Vec<usize>,
}

impl Item {
    /// The load that one replica puts on its broker. Small partitions are only counted.
    fn weight(&self) -> i128 {
        self.bytes.unwrap_or(1)
    }

    fn bytes_or_zero(&self) -> i128 {
        self.bytes.unwrap_or(0)
    }

    fn leader(&self) -> usize {
        self.replicas[0]
    }

    /// Gives a broker that has left the list and come back its old position.
    fn restore_order(&mut self) {
        for (old_position, broker) in self.original.iter().enumerate() {
            if let Some(position) = self.replicas.iter().position(|replica| replica == broker) {
                self.replicas.swap(old_position, position);
            }
        }
    }
}

/// The condition under which load is shifted between two brokers. A search that has started evens
/// out smaller differences than it takes to start one. So partitions that grow a little do not
/// start the next search.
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
    /// Returns the most load that may go from one broker to another. It is well below the gap
    /// between their loads, or much would be copied only to have the two brokers trade places.
    fn shift_max(self, from_load: i128, to_load: i128) -> i128 {
        let gap = from_load - to_load;
        let exceeds = |gap: i128, percent: u8| gap * 100 > from_load * i128::from(percent);
        match self {
            Threshold::Start(percent) if exceeds(gap, percent) => gap * 2 / 3,
            Threshold::Continue(percent) if exceeds(2 * gap, percent) => gap * 4 / 5,
            Threshold::Start(_) | Threshold::Continue(_) => 0,
            Threshold::Mean(mean) => (from_load - mean - 1).min(mean - to_load),
        }
    }
}

fn mean(total: i128, count: usize) -> i128 {
    total / i128::from(u64_of(count.max(1)))
}
