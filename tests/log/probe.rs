//! Tests of the probe, which tries the kernel's io_uring features.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use uringlog::disk::{Disk, DiskError, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::format::properties::DirectoryId;
use uringlog::ring::probe::{Punting, probe, punting};
use uringlog::ring::{RingDisk, RingOptions};
use uringlog::shard::journals::{JournalMode, JournalOptions, NoJournal, prepare_journals};
use uringlog::units::{ByteCount, Position};

use crate::refusal::lacks_io_uring;

/// Pitfall H10: a kernel's behaviour is guessed from its version.
#[test]
fn the_engine_can_run_here() {
    if lacks_io_uring() {
        return;
    }
    let probe = probe();
    let features = probe.ring.clone().expect("io_uring is not refused");
    assert!(probe.is_usable());
    assert!(features.links.open && features.links.short);
    assert!(!probe.kernel.is_empty());
    // The kernels that grant all flags are newer than the last one whose reads did not wait.
    assert!(features.socket_reads_wait || features.flags != uringlog::ring::SetupFlags::All);
}

#[test]
fn punting_agrees_with_the_ring() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = RingDisk::new(RingOptions::default()).expect("io_uring");
    let file = FileId { owner: 1, number: 1 };
    let run = |disk: &mut RingDisk, step| {
        let tag = PlanTag { owner: 1, lane: Lane::Append, number: 0 };
        let before = disk.counters().punts;
        assert_eq!(disk.run(Plan { tag, steps: [step].into_iter().collect() }).result, Ok(()));
        disk.counters().punts - before
    };
    let place = Place { directory: Arc::from(directory.path()), name: "f".into() };
    run(&mut disk, Step::Create { file, place });
    let mut punts = 0;
    for _ in 0..64 {
        let parts = [Bytes::from_static(&[0; 4096])].into_iter().collect();
        punts += run(&mut disk, Step::Write { file, at: Position(0), parts });
    }
    // A fast worker hides a punt, so there is no lower bound to hold against it.
    match punting(directory.path()).expect("a directory of ours") {
        Punting::Never => assert_eq!(punts, 0),
        Punting::Sometimes | Punting::Always => assert!(punts <= 64, "one entry a plan"),
    }
    let kinds = (0..4).map(|_| punting(directory.path()).expect("a directory of ours"));
    let kinds: std::collections::HashSet<_> = kinds.collect();
    assert_eq!(kinds.len(), 1, "a file system always answers alike: {kinds:?}");
    assert_eq!(punting(Path::new("/absent-by-intent")), Err(DiskError::NotFound));
}

#[test]
fn a_directory_keeps_its_journals_without_timing_them() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let prepare = |mode| {
        let options = JournalOptions { mode, bytes: ByteCount(1 << 20), ..Default::default() };
        prepare_journals(root.path(), DirectoryId([0; 16]), 1, options)
    };
    match prepare(JournalMode::Always) {
        Ok((_, times)) => assert!(times.is_some(), "a new journal is timed"),
        Err(NoJournal::Refused(_) | NoJournal::CopyOnWrite(_)) => {
            return crate::skip::skip("this file system takes no journal");
        }
        Err(other) => panic!("{other}"),
    }
    for mode in [JournalMode::Auto, JournalMode::Always] {
        let (files, times) = prepare(mode).expect("the journal stays");
        assert_eq!((files.len(), times), (1, None));
    }
    assert!(matches!(prepare(JournalMode::Never), Err(NoJournal::Disabled)));
}
