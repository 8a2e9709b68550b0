//! A start in the page-cache mode leaves the sync of a tail to the background, where it may.

use std::path::Path;

use bytes::Bytes;
use uringlog::disk::sim::SimDisk;
use uringlog::disk::{FileId, Place, Step};
use uringlog::log::{OpenError, OpenOptions, Opening, PartitionLog, SyncPolicy};
use uringlog::units::{ByteCount, Offset, Position, u64_of};

use crate::check::Asked;
use crate::directed::{SMALL_BYTES, by_hand, world};
use crate::world::{HANDS, World};

const LOG: &str = "00000000000000000000.log";

fn world_without_point() -> World {
    let mut world = world();
    world.settings.config.flush_messages = u64::MAX;
    let policy = SyncPolicy {
        interval_ms: 0,
        journaled_interval_ms: 0,
        bytes: ByteCount(0),
        unsynced_max: None,
        syncs_per_second: 10_000,
        crowded_from: SyncPolicy::CROWDED_FROM,
    };
    world.points.policy = Some(policy);
    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("nothing is wrong yet");
    world
}

/// One record, with a durable point behind it.
fn world_with_point() -> World {
    let mut world = world_without_point();
    world.appended(SMALL_BYTES);
    (0..3).for_each(|_| sync(&mut world));
    world
}

fn sync(world: &mut World) {
    world.pass_time(1);
    world.pace();
    world.rest();
    world.take_checkpoints();
    world.write_points();
}

/// Kills the process, and opens the log alone, with the faults that are set.
fn recovered(world: &mut World) -> Result<PartitionLog, OpenError> {
    world.swap_disk(SimDisk::reopen);
    let how =
        Opening { clean: false, recovery_point: None, log_start: None, leader_epoch_bump: false };
    let spec = world.spec(0);
    let points = world.points_of(0);
    PartitionLog::open(&mut world.disk, spec, OpenOptions::at(how, &points), world.now)
        .map(|entry| entry.0)
}

/// The `.log` as the page cache and as the device have it.
fn cached_and_durable(world: &World) -> (Vec<u8>, Vec<u8>) {
    let directory = &world.slots[0].directory;
    let mut cached = world.disk.tree(directory).expect("it is there");
    let durable = world.disk.durable_bytes(&directory.join(LOG)).expect("it was synced");
    (cached.remove(Path::new(LOG)).expect("it is there"), durable)
}

/// After a failed sync the page cache shows what the device lacks, and no later sync would notice.
#[test]
fn the_sync_in_the_background_does_bring_the_tail() {
    let mut world = world_with_point();
    world.appended(9_000);
    world.hook.fail_sync(1, libc::EIO);
    sync(&mut world);
    assert!(world.log_mut(0).append_refusal().is_some(), "the sync has failed");

    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("the disk works again");
    world.check(Asked::All);
    let cursors = world.log_mut(0).cursors();
    assert_eq!((cursors.durable_end, cursors.high_watermark), (Offset(1), Offset(2)));
    sync(&mut world);
    assert_eq!(world.log_mut(0).cursors().durable_end, Offset(2));

    world.swap_disk(SimDisk::crash);
    world.start(false).expect("the power is back");
    world.check(Asked::All);
    assert_eq!(world.log_mut(0).cursors().log_end, Offset(2));
}

/// The second start finds no tail, so nothing would ever sync the cut.
#[test]
fn a_cut_whose_sync_has_failed_is_synced_by_the_next_start() {
    let mut world = world_with_point();
    let (sound, _) = cached_and_durable(&world);
    let torn = Bytes::copy_from_slice(&world.batch(1, SMALL_BYTES).as_bytes()[..100]);
    let file = FileId { owner: HANDS, number: 0 };
    let place = Place { directory: world.slots[0].directory.clone(), name: LOG.into() };
    let at = Position(u64_of(sound.len()));
    let parts = [torn].into_iter().collect();
    let write = Step::Write { file, at, parts };
    by_hand(&mut world, [Step::Open { file, place }, write, Step::Sync { file }]);

    world.hook.fail_sync(1, libc::EIO);
    assert!(recovered(&mut world).is_err());
    let (cached, durable) = cached_and_durable(&world);
    assert_eq!((cached.len(), durable.len()), (sound.len(), sound.len() + 100));

    recovered(&mut world).expect("the disk works again");
    assert_eq!(cached_and_durable(&world), (sound.clone(), sound));
}

#[test]
fn without_space_to_write_the_tail_back_the_start_syncs_it() {
    let mut world = world_with_point();
    world.appended(9_000);
    world.hook.fail_write(1, libc::ENOSPC);
    let cursors = recovered(&mut world).expect("a sync takes no space").cursors();
    assert_eq!((cursors.durable_end, cursors.log_end), (Offset(2), Offset(2)));
    let (cached, durable) = cached_and_durable(&world);
    assert_eq!(cached, durable);
}

/// A disk that is short of descriptors syncs a file before it closes it, if it has seen a write.
#[test]
fn the_disk_that_a_log_moves_to_learns_of_its_unsynced_tail() {
    for has_tail in [false, true] {
        let mut world = world_with_point();
        if has_tail {
            world.appended(9_000);
        }
        let plan = recovered(&mut world).expect("nothing is wrong").move_in();
        assert_eq!(plan.steps.iter().any(|step| matches!(step, Step::Write { .. })), has_tail);
    }
}

/// Its first sync has failed, and so it has no point.
#[test]
fn a_log_that_is_killed_before_its_first_point_is_served_at_once_too() {
    let mut world = world_without_point();
    world.appended(9_000);
    world.hook.fail_sync(1, libc::EIO);
    sync(&mut world);
    assert!(world.log_mut(0).append_refusal().is_some(), "the sync has failed");

    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("the disk works again");
    let cursors = world.log_mut(0).cursors();
    assert_eq!((cursors.durable_end, cursors.high_watermark), (Offset(0), Offset(1)));
    sync(&mut world);
    assert_eq!(world.log_mut(0).cursors().durable_end, Offset(1));
    let (cached, durable) = cached_and_durable(&world);
    assert!(9_000 <= cached.len() && cached == durable);
}

/// All of it would be written once more.
#[test]
fn a_long_log_without_a_point_is_synced_instead() {
    let mut world = world_without_point();
    world.settings.config.segment_bytes = ByteCount(64 << 20);
    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("nothing is wrong yet");
    (0..10).for_each(|_| world.appended(900_000));
    let cursors = recovered(&mut world).expect("nothing is wrong").cursors();
    assert_eq!((cursors.durable_end, cursors.log_end), (Offset(10), Offset(10)));
}
