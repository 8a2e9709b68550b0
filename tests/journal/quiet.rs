//! The timers visit only logs that have something due.

use uringlog::log::{LogConfig, SyncPolicy};
use uringlog::units::{ByteCount, Offset};

use crate::directed::{SMALL_BYTES, world_of};
use crate::world::World;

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
        summary.map(|it| (it.log_start.0, it.high_watermark.0))
    };
    assert_eq!(ends(&world), Some((0, 0)));
    world.appended(SMALL_BYTES);
    assert_eq!(ends(&world), Some((0, 1)));
    world.log_mut(0).advance_log_start(Offset(1)).expect("it is the high watermark");
    assert_eq!(ends(&world), Some((1, 1)));
    world.log_mut(0).abandon();
    assert_eq!(ends(&world), None);
}
