//! A start replaces journals that are too large.

use uringlog::disk::sim::SimDisk;
use uringlog::units::ByteCount;

use crate::check::Asked;
use crate::directed::{SMALL_BYTES, world_of};
use crate::start::Stopped;
use crate::world::World;

const SMALLER: ByteCount = ByteCount(4096 * (2 + 12));

/// Two shards have acknowledged records of which only their journals are durable.
fn after_a_power_cut() -> World {
    let mut world = world_of(2);
    world.settings.shards = 2;
    world.swap_disk(SimDisk::reopen);
    world.start(false).expect("nothing is wrong yet");
    for slot in [0, 1, 0, 1] {
        let batch = world.batch(1, SMALL_BYTES);
        world.append(slot, batch);
        world.rest();
    }
    world.swap_disk(SimDisk::crash);
    world.settings.journal_bytes = SMALLER;
    world
}

fn check(world: &mut World) {
    world.check(Asked::All);
    for shard in 0..2 {
        assert_eq!(world.high_watermark(shard).0, 2);
        let path = World::root().join(format!("shard-{shard}.journal"));
        let bytes = world.disk.durable_bytes(&path).expect("the journal is there");
        assert_eq!(bytes.len() as u64, SMALLER.0);
    }
}

#[test]
fn no_crash_at_any_step_of_the_replacement_loses_a_record() {
    for end in [SimDisk::crash, SimDisk::reopen] {
        for steps in 0.. {
            let mut world = after_a_power_cut();
            world.disk.crash_after_steps(steps);
            let outcome = world.start(false);
            assert!(!matches!(outcome, Err(Stopped::Refused(_))), "{steps}: {outcome:?}");
            world.swap_disk(end);
            let report = world.start(false).expect("the next start needs no help");
            assert!(!report.is_lossy(), "{steps}: {report}");
            check(&mut world);
            if let Ok(report) = outcome {
                assert_eq!(report.journals.len(), 2, "both journals had records");
                break;
            }
        }
    }
}
