//! Random histories of a cluster of four brokers. Nodes run the real follower and the real leader
//! on real logs. The Apache brokers, the controller and the network are models. The invariants hold
//! after every step, and once the faults end, all replicas are equal and in the ISR.
//!
//! tests/replica/README.md has the variables that choose the histories.

mod apache;
mod broker;
mod controller;
mod faults;
mod invariants;
mod log;
mod network;
mod node;
mod sessions;
mod store;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use uringlog::log::Durability;

use controller::BROKERS;
use faults::Fault;
use world::World;

/// The number of histories that each test runs at 100 percent.
const HISTORIES: u64 = 1000;
const PERCENT_DEFAULT: u64 = 1;
const STEPS: u64 = 2000;
/// Looks at whether the cluster has settled, with so many steps before each.
const SETTLING: (u64, u64) = (400, 50);

#[test]
fn a_cluster_in_the_device_tier() {
    histories(Durability::Device, false);
}

#[test]
fn a_cluster_in_the_page_cache_tier() {
    histories(Durability::PageCache, false);
}

#[test]
fn a_cluster_in_the_device_tier_with_unclean_elections() {
    histories(Durability::Device, true);
}

#[test]
fn a_cluster_in_the_page_cache_tier_with_unclean_elections() {
    histories(Durability::PageCache, true);
}

fn histories(durability: Durability, is_unclean: bool) {
    let variable =
        |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let count = (HISTORIES * variable("REPLICA_PERCENT").unwrap_or(PERCENT_DEFAULT)).div_ceil(100);
    let first =
        1_000_000 * (2 * u64::from(is_unclean) + u64::from(durability == Durability::Device));
    let mut failed = Vec::new();
    for seed in variable("REPLICA_SEED").map_or(first..first + count, |seed| seed..seed + 1) {
        let nodes = [1, 2, BROKERS.len()][usize::try_from(seed % 3).expect("small")];
        let mut world = World::new(seed, durability, nodes);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            suffer(&mut world, is_unclean);
            settle(&mut world);
        }));
        if outcome.is_err() {
            eprintln!("REPLICA_SEED={seed} fails at {} ms", world.now);
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "REPLICA_SEED repeats these histories: {failed:?}");
}

/// Each history has its own few kinds of faults, so that they meet often.
fn suffer(world: &mut World, is_unclean: bool) {
    let mut kinds = Vec::from_iter((0..7).map(|_| world.random.of(faults::CLEAN)));
    kinds.extend(is_unclean.then_some([Fault::ElectUncleanly; 2]).into_iter().flatten());
    world.network.faults_one_in = world.random.of(&[6, 15, 50]);
    world.controller.set_min_isr(world.random.of(&[1, 2, 2, 2, 3]));
    let steps_per_fault = world.random.of(&[20, 40, 80]);
    for _ in 0..STEPS {
        if world.random.one_in(steps_per_fault) {
            let fault = world.random.of(&kinds);
            faults::inject(world, fault);
        }
        if world.random.one_in(15) {
            let id = world.random.of(&BROKERS);
            faults::repair(world, id);
        }
        world.step(true);
    }
}

/// Nothing is produced any more, so nothing but the protocol can bring the replicas up to date.
fn settle(world: &mut World) {
    world.network.faults_one_in = 0;
    world.nodes.values_mut().for_each(|node| node.deposed = None);
    for _ in 0..SETTLING.0 {
        BROKERS.into_iter().for_each(|id| faults::repair(world, id));
        faults::elect_the_leaderless(world);
        (0..SETTLING.1).for_each(|_| world.step(false));
        if invariants::unsettled(world).is_none() {
            let stores = world.nodes.values_mut().flat_map(|node| node.stores.0.values_mut());
            return stores.for_each(store::Store::verify);
        }
    }
    let key = invariants::unsettled(world).expect("it was just found");
    panic!("no convergence: {}", invariants::describe(world, key));
}
