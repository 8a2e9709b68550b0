//! Durable points that are noted around a roll wait for the index files that follow it.
//! `World::reach` compares each point with the files.

use uringlog::log::SyncPolicy;
use uringlog::units::{ByteCount, Offset};

use crate::random::Random;
use crate::world::{Settings, World};

/// One log with a stored batch in a segment of 4,000 bytes. Each later batch gets an index entry.
fn world() -> World {
    let mut random = Random::new(0);
    let mut settings = Settings::of(0, &mut random);
    settings.partitions = 1;
    settings.shards = 1;
    settings.config.segment_bytes = ByteCount(4_000);
    settings.config.index_interval_bytes = ByteCount(0);
    let mut world = World::new(settings, random);
    world.points.policy = Some(SyncPolicy {
        interval_ms: 0,
        journaled_interval_ms: 0,
        bytes: ByteCount(1 << 20),
        unsynced_max: None,
        syncs_per_second: 10_000,
        crowded_from: SyncPolicy::CROWDED_FROM,
    });
    world.start(false).expect("nothing is wrong yet");
    world.create(0);
    append(&mut world, 2_000);
    world.run_dry();
    world.pass_time(10);
    world
}

fn append(world: &mut World, bytes: usize) {
    let batch = world.batch(1, bytes);
    world.append(0, batch);
}

#[test]
fn a_point_in_the_old_segment_waits_for_its_last_index_entries() {
    let mut world = world();
    append(&mut world, 100);
    world.pace();
    append(&mut world, 2_000);
    world.run_dry();
    assert_eq!(world.log_mut(0).segments().count(), 2);
    assert_eq!(world.counts.points, 1);
}

#[test]
fn a_point_in_the_new_segment_waits_for_its_index_files() {
    let mut world = world();
    append(&mut world, 2_000);
    append(&mut world, 100);
    // A deleted segment has no flush that the point would wait for anyway.
    let now = world.now;
    world.log_mut(0).advance_log_start(Offset(1)).expect("the first batch is stored");
    assert_eq!(world.log_mut(0).retain(now).segments, 1);
    world.pace();
    world.run_dry();
    assert_eq!(world.counts.points, 1);
}
