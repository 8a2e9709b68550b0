//! Random histories of a cluster: the real follower on real logs, with models of three Apache
//! brokers, a controller and the network. The invariants hold after every step, and once the faults
//! end, the node has its leaders' bytes and is in the ISR.
//!
//! docs/dev/testing.md has the variables that choose the histories.

mod apache;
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

use controller::{APACHES, NODE};
use faults::Fault;
use world::World;

/// Of each test, at 100 percent.
const HISTORIES: u64 = 1000;
const PERCENT_DEFAULT: u64 = 2;
const STEPS: u64 = 2000;
/// Looks at whether the cluster has settled, with so many steps before each.
const SETTLING: (u64, u64) = (400, 50);

#[test]
fn a_follower_in_the_device_tier() {
    histories(Durability::Device, false);
}

#[test]
fn a_follower_in_the_page_cache_tier() {
    histories(Durability::PageCache, false);
}

#[test]
fn a_follower_in_the_device_tier_with_unclean_elections() {
    histories(Durability::Device, true);
}

#[test]
fn a_follower_in_the_page_cache_tier_with_unclean_elections() {
    histories(Durability::PageCache, true);
}

fn histories(durability: Durability, is_unclean: bool) {
    let variable = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().expect("a number"));
    let count = (HISTORIES * variable("REPLICA_PERCENT").unwrap_or(PERCENT_DEFAULT)).div_ceil(100);
    let first =
        1_000_000 * (2 * u64::from(is_unclean) + u64::from(durability == Durability::Device));
    for seed in variable("REPLICA_SEED").map_or(first..first + count, |it| it..it + 1) {
        let mut world = World::new(seed, durability);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            suffer(&mut world, is_unclean);
            settle(&mut world);
        }));
        assert!(outcome.is_ok(), "REPLICA_SEED={seed} fails at {} ms", world.now);
    }
}

/// Each history has its own few kinds of faults, so that they meet often.
fn suffer(world: &mut World, is_unclean: bool) {
    let mut kinds = Vec::from_iter((0..7).map(|_| world.random.of(faults::CLEAN)));
    kinds.extend(is_unclean.then_some([Fault::ElectUncleanly; 2]).into_iter().flatten());
    world.network.faults_one_in = world.random.of(&[6, 15, 50]);
    let steps_per_fault = world.random.of(&[20, 40, 80]);
    for _ in 0..STEPS {
        if world.random.one_in(steps_per_fault) {
            let fault = world.random.of(&kinds);
            faults::inject(world, fault);
        }
        if world.random.one_in(20) {
            let apache = world.random.of(&APACHES);
            let id = world.random.of(&[apache, apache, NODE]);
            faults::repair(world, id);
        }
        world.step(true);
    }
}

/// Nothing is produced any more, so nothing but the protocol can bring the node up to date.
fn settle(world: &mut World) {
    world.network.faults_one_in = 0;
    for _ in 0..SETTLING.0 {
        world.brokers().for_each(|id| faults::repair(world, id));
        faults::elect_the_leaderless(world);
        (0..SETTLING.1).for_each(|_| world.step(false));
        if invariants::divergence(world).is_none() {
            return world.node.stores.0.values_mut().for_each(store::Store::verify);
        }
    }
    panic!("no convergence: {}", invariants::divergence(world).unwrap_or_default());
}
