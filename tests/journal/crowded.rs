//! In a shard with many logs, index entries wait for the next durable point.

use std::path::Path;

use uringlog::disk::sim::SimDisk;
use uringlog::disk::{Disk, Step};
use uringlog::format::index;
use uringlog::log::SyncPolicy;
use uringlog::units::ByteCount;

use crate::check::Asked;
use crate::directed::world;
use crate::world::World;

/// One log, whose every further batch has an index entry; a point is due after 100 ms.
fn world_of(crowded_from: usize) -> World {
    let mut world = world();
    world.settings.config.index_interval_bytes = ByteCount(100);
    let bytes = ByteCount(u64::MAX);
    world.points.policy = Some(SyncPolicy {
        interval_ms: 100,
        journaled_interval_ms: 100,
        bytes,
        unsynced_max: None,
        syncs_per_second: 10_000,
        crowded_from,
    });
    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("nothing is wrong yet");
    world.appended(300);
    world.pace();
    world
}

/// Appends a batch; how many writes its plan has.
fn writes_of_an_append(world: &mut World) -> usize {
    world.pass_time(1);
    let batch = world.batch(1, 300);
    let now = world.now;
    world.append(0, batch);
    let plan = world.log_mut(0).plan(now).expect("a batch is staged");
    let writes = plan.steps.iter().filter(|step| matches!(step, Step::Write { .. })).count();
    world.disk.submit(plan);
    world.rest();
    writes
}

fn entries_on_file(world: &World) -> usize {
    let files = world.disk.tree(&world.slots[0].directory).expect("it is there");
    let bytes = &files[Path::new("00000000000000000000.index")];
    index::offset_index_used(bytes) / index::OFFSET_ENTRY_BYTES
}

#[test]
fn an_append_is_one_write_instead_of_three() {
    assert_eq!(writes_of_an_append(&mut world_of(2)), 3);
    assert_eq!(writes_of_an_append(&mut world_of(1)), 1);
}

#[test]
fn a_point_writes_the_entries_although_nothing_is_appended() {
    let mut world = world_of(1);
    (0..5).for_each(|_| world.appended(300));
    assert_eq!(entries_on_file(&world), 0);
    world.pass_time(100);
    world.pace();
    world.rest();
    world.take_checkpoints();
    assert_eq!((entries_on_file(&world), world.counts.points), (5, 1));
}

#[test]
fn a_point_that_is_noted_before_the_shard_is_crowded_gets_its_entries() {
    let mut world = world_of(2);
    let batch = world.batch(1, 300);
    world.append(0, batch);
    world.pass_time(100);
    world.pace();
    world.points.policy.as_mut().expect("it has one").crowded_from = 1;
    world.pace();
    world.rest();
    world.take_checkpoints();
    assert_eq!((entries_on_file(&world), world.counts.points), (1, 1));
}

#[test]
fn a_stop_writes_them_and_a_start_after_a_kill_makes_them_anew() {
    for is_clean in [true, false] {
        let mut world = world_of(1);
        (0..5).for_each(|_| world.appended(300));
        assert!(!is_clean || world.stop());
        world.swap_disk(SimDisk::reopen);
        world.start(is_clean).expect("nothing is wrong");
        world.check(Asked::All);
        assert_eq!(entries_on_file(&world), 5);
    }
}
