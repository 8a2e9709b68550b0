//! The timers visit only logs that have something due.

use std::ops::Range;

use uringlog::log::{CleanupPolicy, LogConfig, SyncPolicy};
use uringlog::units::{ByteCount, Offset};

use crate::directed::{SMALL_BYTES, world_of};
use crate::random::Random;
use crate::world::{Settings, World};

/// Runs both timers every 10 ms for so long, and returns how many logs they have visited.
fn visits_in(world: &mut World, ms: u32) -> u64 {
    let before = world.shards[0].timer_visits();
    for _ in 0..ms / 10 {
        world.pass_time(10);
        world.pace();
        world.rest();
    }
    world.shards[0].timer_visits() - before
}

#[test]
fn an_idle_tick_visits_no_log_and_one_append_wakes_only_its_own() {
    let visits = [1, 50].map(|partitions| {
        let mut world = world_of(partitions);
        world.points.policy = Some(SyncPolicy {
            interval_ms: 20,
            journaled_interval_ms: 80,
            bytes: ByteCount(u64::MAX),
            unsynced_max: None,
            syncs_per_second: 10_000,
            crowded_from: 1,
        });
        visits_in(&mut world, 20);
        assert_eq!(visits_in(&mut world, 200), 0);
        world.appended(SMALL_BYTES);
        let visits = visits_in(&mut world, 200);
        assert_eq!((world.counts.points, world.shards[0].tail_bytes()), (2, ByteCount(0)));
        assert_eq!(visits_in(&mut world, 200), 0);
        visits
    });
    assert_eq!(visits[0], visits[1]);
}

/// So many logs get one batch each, and a look sees that. Their points are due after a second.
fn world_with_waiting_logs(partitions: u32, syncs_per_second: u64) -> World {
    let mut random = Random::new(0);
    let mut settings = Settings::of(0, &mut random);
    settings.partitions = partitions;
    settings.shards = 1;
    // In the device mode the journal would sync some of the logs by itself.
    settings.config.flush_messages = u64::MAX;
    settings.config.segment_bytes = ByteCount(1 << 20);
    let mut world = World::new(settings, random);
    world.start(false).expect("nothing is wrong yet");
    world.points.policy = Some(SyncPolicy {
        interval_ms: 1_000,
        journaled_interval_ms: 1_000,
        bytes: ByteCount(u64::MAX),
        unsynced_max: None,
        syncs_per_second,
        crowded_from: 1,
    });
    for slot in 0..world.slots.len() {
        world.create(slot);
        let batch = world.batch(1, SMALL_BYTES);
        world.append(slot, batch);
        world.run_dry();
    }
    visits_in(&mut world, 50);
    world
}

/// Appends to the first log every 10 ms for so long, and returns the visits of the timers.
fn visits_beside_appends(world: &mut World, ms: u32) -> u64 {
    let mut visits = 0;
    for _ in 0..ms / 10 {
        world.appended(SMALL_BYTES);
        visits += visits_in(world, 10);
    }
    visits
}

#[test]
fn logs_that_wait_for_their_points_are_not_visited_before_these_are_due() {
    let visits = [2, 60].map(|partitions| {
        let mut world = world_with_waiting_logs(partitions, 10_000);
        let visits = visits_beside_appends(&mut world, 900);
        assert_eq!(world.counts.points, 0);
        visits_beside_appends(&mut world, 200);
        assert_eq!(world.counts.points, u64::from(partitions));
        visits
    });
    assert_eq!(visits[0], visits[1]);
}

#[test]
fn logs_that_wait_for_the_ration_are_not_visited_and_each_gets_its_turn() {
    let visits = [30, 60].map(|partitions| {
        let mut world = world_with_waiting_logs(partitions, 100);
        visits_beside_appends(&mut world, 950);
        let visits = visits_beside_appends(&mut world, 200);
        assert_eq!(world.counts.points, 20, "one in each 10 ms");
        visits_beside_appends(&mut world, 500);
        assert_eq!(world.counts.points, u64::from(partitions));
        visits
    });
    assert_eq!(visits[0], visits[1]);
}

/// Appends to so many logs, and ends the turn as a shard does.
fn busy_turn(world: &mut World, slots: Range<usize>) {
    for slot in slots {
        let batch = world.batch(1, SMALL_BYTES);
        world.append(slot, batch);
    }
    world.run_dry();
    let uptime_ms = world.uptime_ms();
    world.shards[0].spread_timers(uptime_ms, world.now);
    world.run_dry();
}

#[test]
fn turns_visit_the_changed_logs_so_that_a_tick_finds_few() {
    let visits = [60, 120].map(|partitions| {
        let mut world = world_with_waiting_logs(partitions, 10_000);
        for first in (0..world.slots.len()).step_by(10) {
            busy_turn(&mut world, first..first + 10);
        }
        visits_in(&mut world, 10)
    });
    assert_eq!(visits[0], visits[1]);
}

#[test]
fn turns_begin_the_rationed_syncs_one_by_one_between_two_looks() {
    let mut world = world_with_waiting_logs(30, 100);
    visits_beside_appends(&mut world, 950);
    for points in 1..=9 {
        for _ in 0..5 {
            world.pass_time(2);
            busy_turn(&mut world, 0..1);
        }
        assert_eq!(world.counts.points, points);
    }
}

#[test]
fn the_sums_follow_every_change_and_removal() {
    let mut world = world_with_waiting_logs(3, 10_000);
    let segments = |world: &World| world.shards[0].usage().segments;
    let tail_of_one = world.shards[0].tail_bytes().0 / 3;
    assert!(300 <= tail_of_one);
    assert_eq!(segments(&world), 3);
    world.remove(2);
    assert_eq!((segments(&world), world.shards[0].tail_bytes().0), (2, 2 * tail_of_one));

    let config = LogConfig { segment_bytes: ByteCount(1_000), ..world.settings.config.clone() };
    world.log_mut(0).reconfigure(config);
    let batch = world.batch(1, 800);
    world.append(0, batch);
    assert_eq!(segments(&world), 3, "before any tick");
    world.rest();
    assert_eq!(segments(&world), 3);
}

#[test]
fn the_cleaner_gets_only_the_logs_that_are_compacted_now() {
    let mut world = world_of(3);
    let compacted = |world: &mut World| Vec::from_iter(world.shards[0].compacted(world.now));
    let plain = world.settings.config.clone();
    let cleanup_policy = CleanupPolicy { compact: true, ..plain.cleanup_policy };
    for slot in 1..3 {
        world.log_mut(slot).reconfigure(LogConfig { cleanup_policy, ..plain.clone() });
    }
    assert_eq!(compacted(&mut world), [world.slots[1].number, world.slots[2].number]);
    world.log_mut(1).reconfigure(plain);
    world.remove(2);
    assert!(compacted(&mut world).is_empty());
}

#[test]
fn a_log_with_later_work_is_visited_when_that_is_due_and_not_before() {
    let mut world = world_of(1);
    world.points.policy = None;
    let config =
        LogConfig { flush_messages: u64::MAX, flush_ms: 500, ..world.settings.config.clone() };
    world.log_mut(0).reconfigure(config);
    world.appended(SMALL_BYTES);
    let durable_end = |world: &World| world.log(0).expect("it is open").cursors().durable_end;
    assert_eq!((visits_in(&mut world, 490), durable_end(&world)), (0, Offset(0)));
    visits_in(&mut world, 10);
    assert_eq!(durable_end(&world), Offset(1));
}

#[test]
fn the_summary_that_readers_compare_with_follows_every_change() {
    let mut world = world_of(1);
    let ends = |world: &World| {
        let summary = world.shards[0].summary(world.slots[0].number);
        summary.map(|cursors| (cursors.log_start.0, cursors.high_watermark.0))
    };
    assert_eq!(ends(&world), Some((0, 0)));
    world.appended(SMALL_BYTES);
    assert_eq!(ends(&world), Some((0, 1)));
    world.log_mut(0).advance_log_start(Offset(1)).expect("it is the high watermark");
    assert_eq!(ends(&world), Some((1, 1)));
    world.log_mut(0).abandon();
    assert_eq!(ends(&world), None);
}
