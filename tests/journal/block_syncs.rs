//! The journal's syncs end at a block boundary, and leave the remainder to the journal.

use std::path::Path;

use uringlog::disk::sim::SimDisk;
use uringlog::log::{CacheLimits, Durability, LogConfig, SyncPolicy};
use uringlog::units::{ByteCount, u64_of};

use crate::cache::Cache;
use crate::check::Asked;
use crate::random::Random;
use crate::world::{Settings, World};

const LOG: &str = "00000000000000000000.log";
const BLOCK_BYTES: u64 = 4096;
/// Each append takes one block of the journal, so the log is synced after about 160 of them.
const JOURNAL_BYTES: u64 = 1 << 20;

fn world() -> World {
    let mut random = Random::new(0);
    let limits = CacheLimits::new(ByteCount(64 << 20));
    let settings = Settings {
        partitions: 1,
        shards: 1,
        journal_bytes: ByteCount(JOURNAL_BYTES),
        plan_bytes_max: ByteCount(128 << 10),
        config: LogConfig {
            segment_index_bytes: ByteCount(10_000),
            ..LogConfig::defaults(Durability::Device)
        },
        cache: Some(Cache { limits, unwritten_max: ByteCount(u64::MAX) }),
        ..Settings::of(0, &mut random)
    };
    let mut world = World::new(settings, random);
    world.start(false).expect("nothing is wrong yet");
    world.points.policy = None;
    world.create(0);
    world
}

fn append(world: &mut World, bytes: usize) {
    let batch = world.batch(1, bytes);
    world.append(0, batch);
    world.run_dry();
}

fn journal_syncs(world: &World) -> u64 {
    world.shards[0].journal().expect("it has one").counters().segment_syncs
}

/// Appends until the journal has had the log synced once more.
fn append_until_synced(world: &mut World, bytes: usize) {
    let before = journal_syncs(world);
    while journal_syncs(world) == before {
        append(world, bytes);
    }
}

fn file_length(world: &World) -> u64 {
    let files = world.disk.tree(&world.slots[0].directory).expect("it is there");
    u64_of(files[Path::new(LOG)].len())
}

fn unsynced_records(world: &World) -> u64 {
    let log = world.log(0).expect("it is open");
    log.cursors().log_end - log.files_synced_end()
}

#[test]
fn a_sync_for_the_journal_writes_whole_blocks_and_frees_their_records() {
    let mut world = world();
    for _ in 0..1_000 {
        append(&mut world, 700);
    }
    assert_eq!(file_length(&world) % BLOCK_BYTES, 0);
    assert_eq!(journal_syncs(&world), 1_000 / 158, "once in five eighths of the journal");
    assert_eq!(world.shards[0].space_waits(), 0);
}

#[test]
fn a_power_cut_after_such_a_sync_loses_nothing() {
    for further_appends in [0, 1, 2, 30, 150] {
        let mut world = world();
        for _ in 0..3 {
            append_until_synced(&mut world, 700);
        }
        assert!(0 < unsynced_records(&world), "the remainder is only in the journal");
        for _ in 0..further_appends {
            append(&mut world, 700);
        }
        world.swap_disk(SimDisk::crash);
        world.start(false).expect("a crash spoils nothing");
        world.check(Asked::All);
    }
}

#[test]
fn the_remainder_follows_with_the_next_write_of_any_kind() {
    let writes: [fn(&mut World); 3] =
        [World::check_idle, |world| append(world, 200_000), |world| assert!(world.stop())];
    for write in writes {
        let mut world = world();
        append_until_synced(&mut world, 700);
        write(&mut world);
        assert_ne!(file_length(&world) % BLOCK_BYTES, 0);
        world.swap_disk(SimDisk::reopen);
        world.start(false).expect("nothing is wrong");
        world.check(Asked::All);
    }
}

#[test]
fn a_sync_that_a_point_waits_for_goes_to_the_log_end() {
    let mut world = world();
    world.points.policy = Some(SyncPolicy { interval_ms: 10, ..SyncPolicy::DEFAULT });
    // The second look finds the point old enough to be noted with the journal's sync.
    for _ in 0..2 {
        append(&mut world, 700);
        append(&mut world, 700);
        world.pass_time(10);
        world.pace();
    }
    assert_eq!(journal_syncs(&world), 0);
    append_until_synced(&mut world, 700);
    assert_ne!(file_length(&world) % BLOCK_BYTES, 0);
}

#[test]
fn a_large_remainder_is_not_left_behind() {
    let mut world = world();
    append_until_synced(&mut world, 100_000);
    assert_ne!(file_length(&world) % BLOCK_BYTES, 0);
}
