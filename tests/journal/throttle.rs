//! Producers of the page-cache mode that outrun the background syncs wait for them.

use uringlog::disk::sim::SimDisk;
use uringlog::disk::writeback::WritebackPriority;
use uringlog::log::SyncPolicy;
use uringlog::units::{ByteCount, Offset};

use crate::check::Asked;
use crate::directed::{SMALL_BYTES, world_of};
use crate::world::{START, World};

const BATCH_BYTES: usize = 100_000;

/// Two logs that only the limit ever syncs.
fn world(unsynced_max: Option<u64>, flush_messages: u64) -> World {
    let mut world = world_of(2);
    world.settings.config.flush_messages = flush_messages;
    world.settings.config.segment_bytes = ByteCount(64 << 20);
    world.points.policy = Some(SyncPolicy {
        interval_ms: 1 << 30,
        journaled_interval_ms: 1 << 30,
        bytes: ByteCount(u64::MAX),
        unsynced_max: unsynced_max.map(ByteCount),
        syncs_per_second: 1,
        crowded_from: SyncPolicy::CROWDED_FROM,
    });
    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("nothing is wrong yet");
    world.pace();
    world
}

/// Whether a batch is acknowledged without a look of the pace.
fn is_taken(world: &mut World, slot: usize, bytes: usize) -> bool {
    let batch = world.batch(1, bytes);
    world.append(slot, batch);
    world.turn();
    world.drain();
    world.high_watermark(slot) == world.log_mut(slot).cursors().next
}

/// How many of 30 batches are.
fn taken(world: &mut World) -> usize {
    (0..30).take_while(|_| is_taken(world, 0, BATCH_BYTES)).count()
}

fn held() -> World {
    let mut world = world(Some(1_000_000), u64::MAX);
    // Two before the tail is large, five up to half of the limit, two for a guess at the device.
    assert_eq!(taken(&mut world), 9);
    world
}

#[test]
fn a_held_batch_is_written_for_the_sync_that_makes_room() {
    let mut world = held();
    world.pace();
    world.run_dry();
    let cursors = world.log_mut(0).cursors();
    assert_eq!((cursors.high_watermark, cursors.durable_end), (Offset(10), Offset(10)));
    world.pace();
    assert_eq!((taken(&mut world), world.shards[0].plans_throttled()), (2 + 10, 2));
    world.pace();
    world.rest();
    world.check(Asked::All);
}

#[test]
fn a_quiet_log_does_not_wait_for_a_busy_one() {
    let mut world = held();
    assert!(is_taken(&mut world, 1, SMALL_BYTES));
    assert_eq!(world.high_watermark(0), Offset(9));
}

#[test]
fn while_the_device_stands_still_nothing_more_is_granted() {
    let mut world = held();
    world.hook.stall_syncs();
    for _ in 0..20 {
        world.pace();
        let batch = world.batch(1, BATCH_BYTES);
        world.append(0, batch);
        world.turn();
        for _ in 0..100 {
            world.reap(false);
        }
    }
    // The plan that the point waited for has two batches.
    assert_eq!(world.high_watermark(0), Offset(11));
    world.hook.release_syncs();
    world.drain();
    world.pace();
    world.run_dry();
    assert_eq!(world.high_watermark(0), Offset(30));
}

#[test]
fn a_large_batch_waits_although_its_log_has_no_tail() {
    assert!(!is_taken(&mut held(), 1, 3 * BATCH_BYTES));
}

#[test]
fn a_sync_that_the_topic_asks_for_does_not_wait() {
    let mut world = world(Some(1_000_000), 10);
    assert_eq!(taken(&mut world), 10 + 2);
    assert_eq!(world.log_mut(0).cursors().durable_end, Offset(10));
}

/// Pitfall C17: nobody can tell how old the records are that a power cut would take.
#[test]
fn the_age_of_the_oldest_unsynced_record_is_known() {
    let mut world = world(None, u64::MAX);
    world.points.policy.as_mut().expect("it has one").interval_ms = 100;
    let age_after = |world: &mut World, ms: i64| {
        world.pass_time(ms);
        world.pace();
        world.turn();
        world.shards[0].unsynced_ms(u64::try_from(world.now.0 - START.0).expect("time passes"))
    };
    assert_eq!(age_after(&mut world, 10), 0);
    assert!(is_taken(&mut world, 0, SMALL_BYTES));
    assert_eq!([10, 60, 40].map(|ms| age_after(&mut world, ms)), [0, 60, 100]);
    // Behind the point whose sync is under way.
    assert!(is_taken(&mut world, 0, SMALL_BYTES));
    assert_eq!([30, 100].map(|ms| age_after(&mut world, ms)), [30, 130]);
    world.run_dry();
    assert_eq!(age_after(&mut world, 10), 0);
}

#[test]
fn a_stop_holds_nothing_back() {
    let mut world = held();
    world.shards[0].stop_scheduling_syncs();
    world.run_dry();
    assert_eq!(world.high_watermark(0), Offset(10));
}

#[test]
fn nothing_waits_without_a_limit_or_in_the_device_tier() {
    assert_eq!(taken(&mut world(None, u64::MAX)), 30);
    assert_eq!(taken(&mut world(Some(1), 1)), 30);
}

#[test]
fn syncs_take_their_time_until_they_are_behind_or_late_or_awaited() {
    let haste = |(limit, flush_messages), batches, ms| {
        let mut world = world(limit, flush_messages);
        assert!((0..batches).all(|_| is_taken(&mut world, 0, BATCH_BYTES)));
        let policy = SyncPolicy { interval_ms: 100, ..world.points.policy.expect("it has one") };
        world.shards[0].unsynced_ms(0);
        world.shards[0].writeback_priority(policy, ms)
    };
    let limited = (Some(1_000_000), u64::MAX);
    let free = (None, u64::MAX);
    assert_eq!([haste(limited, 3, 149), haste(free, 9, 0)], [WritebackPriority::None; 2]);
    assert_eq!(haste(limited, 4, 0), WritebackPriority::Behind);
    assert_eq!(haste(limited, 3, 150), WritebackPriority::Full);
    assert_eq!(
        haste((None, 1000), 3, 0),
        WritebackPriority::Awaited,
        "the topic's own sync would wait"
    );
    assert_eq!(haste(limited, 2, 150), WritebackPriority::Awaited, "small tails are never late");
}
