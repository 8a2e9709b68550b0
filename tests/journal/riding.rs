//! In the device mode, the point of a busy log waits for a sync that comes anyway.

use uringlog::disk::sim::SimDisk;
use uringlog::log::{LogConfig, SyncPolicy};
use uringlog::units::{ByteCount, Offset};

use crate::check::Asked;
use crate::random::Random;
use crate::world::{Settings, World};

const INTERVAL_MS: u64 = 100;

/// One log with a large journal, whose tail is always over the limit.
fn world(has_background_syncs: bool) -> World {
    let mut random = Random::new(0);
    let mut settings = Settings::of(0, &mut random);
    settings.partitions = 1;
    settings.shards = 1;
    settings.journal_bytes = ByteCount(8 << 20);
    settings.plan_bytes_max = ByteCount(128 << 10);
    settings.config.segment_bytes = ByteCount(64 << 20);
    let mut world = World::new(settings, random);
    world.points.policy = has_background_syncs.then_some(SyncPolicy {
        interval_ms: INTERVAL_MS,
        journaled_interval_ms: INTERVAL_MS,
        bytes: ByteCount(0),
        unsynced_max: None,
        syncs_per_second: 1,
        crowded_from: SyncPolicy::CROWDED_FROM,
    });
    world.start(false).expect("nothing is wrong yet");
    world.create(0);
    world
}

/// Appends batches of 100 KB, with a look after each `looks_every`; the end that the log's own file
/// has on the device after each.
fn synced_ends(world: &mut World, batches: u32, looks_every: u32) -> Vec<Offset> {
    let appended = (1..=batches).map(|number| {
        let batch = world.batch(1, 100_000);
        world.append(0, batch);
        world.run_dry();
        if number.is_multiple_of(looks_every) {
            world.pace();
            world.run_dry();
        }
        world.log_mut(0).files_synced_end()
    });
    appended.collect()
}

#[test]
fn points_are_reached_without_a_sync_of_their_own() {
    let mut with = world(true);
    let mut without = world(false);
    assert_eq!(synced_ends(&mut with, 40, 4), synced_ends(&mut without, 40, 4));
    // The journal syncs with every sixth batch: points of 4, 12 and 24 are seen at 8, 20 and 32.
    assert_eq!(with.counts.points, 3);
    with.drain();
    with.write_points();
    with.swap_disk(SimDisk::crash);
    with.start(false).expect("a crash spoils nothing");
    with.check(Asked::All);
}

#[test]
fn a_log_that_leaves_the_device_tier_rides_no_further() {
    let mut world = world(true);
    synced_ends(&mut world, 4, 4);
    let config = LogConfig { flush_messages: u64::MAX, ..world.settings.config.clone() };
    world.log_mut(0).reconfigure(config);
    world.pace();
    world.run_dry();
    assert_eq!(world.log_mut(0).files_synced_end(), Offset(4));
}

#[test]
fn a_point_gets_its_sync_when_none_has_come_within_the_interval() {
    let mut world = world(true);
    synced_ends(&mut world, 4, 4);
    for (ms, points) in [(INTERVAL_MS - 1, 0), (1, 1)] {
        world.pass_time(ms.try_into().expect("small"));
        world.pace();
        world.run_dry();
        world.take_checkpoints();
        assert_eq!(world.counts.points, points);
    }
    assert_eq!(world.log_mut(0).files_synced_end(), Offset(4));
}
