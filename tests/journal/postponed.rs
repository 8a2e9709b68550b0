//! Under a light load, the records in the journal get few durable points.

use uringlog::log::SyncPolicy;
use uringlog::units::ByteCount;

use crate::directed::SMALL_BYTES;
use crate::random::Random;
use crate::world::{Settings, World};

/// Such a batch bypasses the journal.
const LARGE_BYTES: usize = 5_000;

fn world_with(partitions: u32, policy: SyncPolicy) -> World {
    let mut random = Random::new(0);
    let mut settings = Settings::of(0, &mut random);
    settings.partitions = partitions;
    settings.shards = 1;
    settings.journal_bytes = ByteCount(16 << 20);
    settings.plan_bytes_max = ByteCount(4_000);
    settings.config.segment_bytes = ByteCount(1 << 20);
    settings.config.segment_ms = u64::MAX;
    let mut world = World::new(settings, random);
    world.start(false).expect("nothing is wrong yet");
    world.points.policy = Some(policy);
    for slot in 0..world.slots.len() {
        world.create(slot);
    }
    // The first appends create the files, and show the shard its pauses.
    points_of_appends(&mut world, 4, 3);
    world
}

/// Lets time pass, and returns the number of points that were made.
fn points_in(world: &mut World, seconds: u64) -> u64 {
    let before = world.counts.points;
    for _ in 0..5 * seconds {
        world.pass_time(200);
        world.pace();
        world.rest();
    }
    world.counts.points - before
}

/// Appends a small batch to each log and pauses, so many times.
fn points_of_appends(world: &mut World, times: u64, pause_seconds: u64) -> u64 {
    let mut points = 0;
    for _ in 0..times {
        for slot in 0..world.slots.len() {
            let batch = world.batch(1, SMALL_BYTES);
            world.append(slot, batch);
        }
        world.rest();
        points += points_in(world, pause_seconds);
    }
    points
}

#[test]
fn a_light_load_gets_a_point_every_few_minutes_and_one_soon_after_its_end() {
    for pause_seconds in [1, 3] {
        let mut world = world_with(1, SyncPolicy::DEFAULT);
        assert_eq!(points_of_appends(&mut world, 240 / pause_seconds, pause_seconds), 0);
        let points = points_of_appends(&mut world, 60 / pause_seconds, pause_seconds);
        assert!((1..=2).contains(&points), "{points}");

        points_in(&mut world, 4);
        assert_eq!(world.shards[0].tail_bytes(), ByteCount(0));
        assert_eq!(points_in(&mut world, 300), 0);
    }
}

#[test]
fn the_shard_learns_longer_pauses_and_forgets_them_when_it_is_idle() {
    let mut world = world_with(1, SyncPolicy::DEFAULT);
    points_of_appends(&mut world, 3, 30);
    assert_eq!(points_of_appends(&mut world, 5, 30), 0);
    points_in(&mut world, 300);
    assert_eq!(points_of_appends(&mut world, 1, 3), 2);
}

#[test]
fn an_append_outside_the_journal_ends_the_postponement() {
    let mut world = world_with(1, SyncPolicy::DEFAULT);
    world.appended(LARGE_BYTES);
    assert_eq!(points_of_appends(&mut world, 1, 3), 2);
}

#[test]
fn an_explicit_interval_is_kept() {
    let mut world =
        world_with(1, SyncPolicy { journaled_interval_ms: 2_000, ..SyncPolicy::DEFAULT });
    assert_eq!(points_of_appends(&mut world, 10, 3), 20);
}

#[test]
fn a_replay_that_would_sync_many_logs_is_not_left_to_the_next_start() {
    let mut world = world_with(40, SyncPolicy::DEFAULT);
    assert!(points_of_appends(&mut world, 1, 3) >= 8);
}
