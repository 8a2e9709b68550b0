//! The planner of `uringlog cluster rebalance`, on made-up clusters.

use std::collections::{BTreeMap, BTreeSet};

use uringlog::cli::cluster_rebalance::planner::{Broker, Partition, Role, plan};

use crate::size::sized;

const MB: i64 = 1_000_000;

#[derive(Clone, PartialEq, Debug)]
struct Cluster {
    brokers: BTreeMap<i32, Broker>,
    partitions: Vec<Partition>,
}

impl Cluster {
    /// Has a broker for each letter, which names its rack; a dash is no rack. Ids begin with 0.
    fn of(racks: &str) -> Cluster {
        let broker = |letter: char| Broker {
            rack: (letter != '-').then(|| letter.into()),
            role: Role::Open,
        };
        Cluster { brokers: (0..).zip(racks.chars().map(broker)).collect(), partitions: Vec::new() }
    }

    /// Adds partitions of these sizes round robin on the first `brokers`.
    fn with(mut self, brokers: i32, factor: i32, sizes: impl IntoIterator<Item = i64>) -> Cluster {
        for (at, bytes) in (0..).zip(sizes) {
            let replicas = (0..factor).map(|step| (at + step) % brokers).collect();
            self.partitions.push(Partition { bytes, replicas, is_pinned: false });
        }
        self
    }

    /// The cluster after a run, which a second run must leave alone.
    fn rebalanced(&self) -> Cluster {
        let mut after = self.clone();
        let targets = plan(&self.brokers, &self.partitions, 10);
        after
            .partitions
            .iter_mut()
            .zip(&targets)
            .for_each(|(partition, to)| partition.replicas.clone_from(to));
        assert!(plan(&after.brokers, &after.partitions, 10) == targets, "unstable: {self:?}");
        after
    }

    fn held(&self, weight: fn(&Partition) -> i64) -> Vec<i64> {
        let of = |id| {
            self.partitions
                .iter()
                .filter(|partition| partition.replicas.contains(id))
                .map(weight)
                .sum()
        };
        self.brokers.keys().map(of).collect()
    }

    fn led(&self, weight: fn(&Partition) -> i64) -> Vec<i64> {
        let of = |id| {
            self.partitions.iter().filter(|partition| partition.replicas[0] == id).map(weight).sum()
        };
        self.brokers.keys().copied().map(of).collect()
    }

    fn copied_since(&self, before: &Cluster, weight: fn(&Partition) -> i64) -> i64 {
        let pairs = self.partitions.iter().zip(&before.partitions);
        let copies = pairs.flat_map(|(new, old)| {
            new.replicas.iter().filter(|id| !old.replicas.contains(id)).map(move |_| weight(new))
        });
        copies.sum()
    }

    fn racks(&self, ids: &[i32]) -> usize {
        BTreeSet::from_iter(ids.iter().map(|id| self.brokers[id].rack.as_ref().ok_or(id))).len()
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: i32) -> i32 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(0x1405_7b7e_f767_814f);
        i32::try_from(self.0 >> 33).expect("31 bits") % bound
    }

    fn sizes(&mut self, count: i32) -> Vec<i64> {
        (0..count).map(|_| i64::from(1 + self.below(100)) * MB).collect()
    }

    fn cluster(&mut self) -> Cluster {
        let mut cluster = Cluster::of("");
        let count = 1 + self.below(9);
        let racks = 1 + self.below(5);
        for id in 0..count {
            let rack = Some(self.below(racks))
                .filter(|number| 0 < *number)
                .map(|number| number.to_string());
            let role = match self.below(10) {
                0 => Role::Cordoned,
                1 => Role::Excluded,
                _ => Role::Open,
            };
            cluster.brokers.insert(id * 7, Broker { rack, role });
        }
        let used = 1 + self.below(count);
        let bits = 1 + self.below(40);
        for _ in 0..self.below(60) {
            let mut replicas = Vec::from_iter((0..=self.below(5)).map(|_| self.below(used) * 7));
            let mut seen = BTreeSet::new();
            replicas.retain(|id| seen.insert(*id));
            let bytes = i64::from(self.below(1000)) << self.below(bits);
            cluster.partitions.push(Partition { bytes, replicas, is_pinned: self.below(15) == 0 });
        }
        cluster
    }
}

fn spread(loads: &[i64]) -> i64 {
    loads.iter().max().expect("a broker") - loads.iter().min().expect("a broker")
}

#[test]
fn any_cluster_keeps_its_factors_racks_cordons_and_pins() {
    for seed in 0..sized(500, 20_000) {
        let before = Random(seed).cluster();
        let role = |id: &i32| before.brokers[id].role;
        let open =
            Vec::from_iter(before.brokers.keys().copied().filter(|id| role(id) == Role::Open));
        for (partition, after) in before.partitions.iter().zip(before.rebalanced().partitions) {
            let old = &partition.replicas;
            let new = &after.replicas;
            assert_eq!([new.len(), BTreeSet::from_iter(new).len()], [old.len(); 2], "seed {seed}");
            assert!(new.iter().all(|id| old.contains(id) || open.contains(id)), "seed {seed}");
            let must_move = old.iter().any(|id| role(id) == Role::Excluded);
            if partition.is_pinned {
                assert_eq!(new, old, "seed {seed}");
            } else if new.iter().all(|id| open.contains(id)) {
                assert_eq!(before.racks(new), before.racks(&open).min(new.len()), "seed {seed}");
            } else {
                assert!(if must_move { open.len() < old.len() } else { new == old }, "seed {seed}");
            }
            assert!(must_move || before.racks(old) <= before.racks(new), "seed {seed}");
        }
    }
}

#[test]
fn new_brokers_get_their_share_and_little_else_moves() {
    for seed in 0..sized(30, 2000) {
        let mut random = Random(seed);
        let old = 3 + random.below(4);
        let factor = 1 + random.below(3);
        let before = Cluster::of("-------").with(old, factor, random.sizes(300));
        let mut after = before.rebalanced();
        let bytes = after.held(|partition| partition.bytes);
        let mean = bytes.iter().sum::<i64>() / 7;
        assert!(spread(&bytes) <= mean / 10, "seed {seed}: {bytes:?}");
        assert!(factor == 1 || spread(&after.led(|_| 1)) <= 1, "seed {seed}");
        let needed: i64 = before
            .held(|partition| partition.bytes)
            .iter()
            .map(|bytes| (mean - bytes).max(0))
            .sum();
        assert!(
            after.copied_since(&before, |partition| partition.bytes) <= needed * 11 / 10,
            "seed {seed}"
        );
        for partition in &mut after.partitions {
            partition.bytes += partition.bytes * i64::from(random.below(20)) / 1000;
        }
        assert!(after.rebalanced() == after, "seed {seed}: growth of 2% has started a rebalance");
    }
}

#[test]
fn bytes_count_and_not_partitions() {
    let after =
        Cluster::of("--").with(2, 1, [60, 10, 30, 10, 20, 10].map(|size| size * MB)).rebalanced();
    assert!(spread(&after.held(|partition| partition.bytes)) <= 20 * MB, "{after:?}");
    let lone = Cluster::of("--").with(1, 1, [1000 * MB]);
    assert_eq!(lone.rebalanced(), lone);
}

#[test]
fn empty_partitions_are_spread_by_count_even_beside_a_large_one() {
    let before = Cluster::of("----").with(1, 1, [1000 * MB]).with(3, 3, [0; 40]);
    let after = before.rebalanced();
    assert_eq!(after.held(|_| 1), [31, 30, 30, 30]);
    assert_eq!(after.copied_since(&before, |_| 1), 30);
    assert_eq!(spread(&after.led(|_| 1)), 1);
}

#[test]
fn a_new_broker_gets_a_part_of_each_topic() {
    let after = Cluster::of("--").with(1, 1, [0; 100]).rebalanced();
    for topic in after.partitions.chunks(10) {
        assert!(
            (4..=6).contains(&topic.iter().filter(|partition| partition.replicas == [1]).count())
        );
    }
}

#[test]
fn a_new_broker_shares_only_with_its_rack() {
    let after = Cluster::of("abca").with(3, 3, [MB; 12]).rebalanced();
    assert_eq!((after.held(|_| 1), after.led(|_| 1)), (vec![6, 12, 12, 6], vec![3; 4]));
}

#[test]
fn the_large_partitions_get_different_leaders() {
    let after = Cluster::of("---").with(3, 3, [90 * MB, MB, MB].repeat(3)).rebalanced();
    assert_eq!(after.led(|partition| partition.bytes), [92 * MB; 3]);
}

#[test]
fn a_hundred_thousand_partitions_are_planned() {
    let before = Cluster::of(&"abc".repeat(10)).with(24, 3, Random(1).sizes(sized(5000, 100_000)));
    let after = before.rebalanced();
    let bytes = after.held(|partition| partition.bytes);
    assert!(spread(&bytes) <= bytes[0] / 10);
    assert!(spread(&after.led(|_| 1)) <= 1);
}
