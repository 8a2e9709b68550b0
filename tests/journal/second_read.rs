//! A replay reads a long entry twice, and only the first read is covered by its record's checksum.

use std::path::Path;

use uringlog::disk::sim::SimDisk;
use uringlog::disk::{Disk, DiskError, Finished, Listed, Plan, Step};
use uringlog::format::journal::RECORDS_START;
use uringlog::log::manager::journal::replay;

use crate::check::Asked;
use crate::directed::world;
use crate::world::{DIRECTORY_ID, MAKER, World};

/// Flips a bit in whatever is read from the middle of the journal's first record on.
struct Misreading<'a>(&'a mut SimDisk);

impl Disk for Misreading<'_> {
    fn submit(&mut self, plan: Plan) {
        self.0.submit(plan);
    }

    fn enter(&mut self) {
        self.0.enter();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        let mut finished = self.0.reap(wait)?;
        for step in &mut finished.plan.steps {
            if let Step::Read { at, bytes, .. } = step
                && (RECORDS_START + 1..RECORDS_START + 1_000).contains(&at.0)
            {
                bytes[1_000] ^= 1;
            }
        }
        Some(finished)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.0.list(directory)
    }
}

#[test]
fn a_wrong_second_read_refuses_the_start_and_spoils_nothing() {
    let mut world = world();
    world.appended(3_000);
    world.swap_disk(SimDisk::reopen);
    let before = world.disk.tree(&World::root());

    let mut disk = Misreading(&mut world.disk);
    let refused = replay(&mut disk, MAKER, &World::root(), DIRECTORY_ID, 1, 1);
    let refused = refused.expect_err("the entry has changed").to_string();
    assert!(refused.contains("read the same bytes"), "{refused}");
    assert!(world.disk.tree(&World::root()) == before, "a file has changed");

    world.swap_disk(SimDisk::crash);
    world.start(false).expect("the disk reads right again");
    world.check(Asked::All);
}
