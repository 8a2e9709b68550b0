//! A start opens no sealed segment that a durable point covers, and retention decides as if it had.

use std::path::Path;

use uringlog::disk::plain::PlainDisk;
use uringlog::disk::{Disk, DiskError, Finished, Listed, Plan, Step};
use uringlog::format::names::SegmentFile;
use uringlog::log::{Durability, LogConfig, OpenOptions, Opening, PartitionLog};
use uringlog::units::Timestamp;

use super::{COUNT, Case, MAX_TIMESTAMP_AT, named, retain};
use crate::support::{CLEAN, KILLED, START, Store, batch, config, spec};

/// Counts the opened files of a [`Case`]'s sealed segments. This disk samples nothing, so every
/// read needs a plan.
struct Counting {
    below: PlainDisk,
    opened: usize,
}

impl Disk for Counting {
    fn submit(&mut self, plan: Plan) {
        let files = plan.steps.iter().filter_map(|step| match step {
            Step::Open { place, .. } => SegmentFile::parse(&place.name),
            _ => None,
        });
        self.opened += files.filter(|file| file.base.0 < 2 * COUNT.unsigned_abs()).count();
        self.below.submit(plan);
    }

    fn enter(&mut self) {
        self.below.enter();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        self.below.reap(wait)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.below.list(directory)
    }
}

fn open<D: Disk>(case: &Case, mut disk: D, how: Opening) -> Store<D> {
    let options = OpenOptions::at(how, case.point.as_slice());
    let spec = spec(&case.folder(), case.config.clone());
    let (log, _) = PartitionLog::open(&mut disk, spec, options, START).expect("it opens");
    Store { log, disk, now: START }
}

fn opened_until_appended(case: &Case, how: Opening) -> usize {
    let mut store = open(case, Counting { below: PlainDisk::new(100, None), opened: 0 }, how);
    store.append(batch(1, 20, START));
    store.settle();
    store.disk.opened
}

#[test]
fn a_start_and_an_append_open_no_sealed_segment() {
    for how in [CLEAN, KILLED] {
        assert_eq!(opened_until_appended(&Case::rising(), how), 0, "{how:?}");
    }
}

#[test]
fn a_changed_length_has_each_time_index_read() {
    let case = Case::rising();
    case.restore_with(&case.path(0, "timeindex"), |bytes| bytes.truncate(12));
    assert_eq!(opened_until_appended(&case, CLEAN), 2);
}

#[test]
fn no_bit_of_an_unread_entry_moves_the_moment_of_deletion() {
    let case = Case::rising();
    let path = case.path(0, "timeindex");
    let last = case.files[&path].len() - 12;
    for bit in 0..96 {
        case.restore_with(&path, |bytes| bytes[last + bit / 8] ^= 1 << (bit % 8));
        let mut store = open(&case, PlainDisk::new(100, None), CLEAN);
        assert_eq!(retain(&mut store, 11), 0, "bit {bit}");
        assert!(case.is_restored(&path), "bit {bit}");
        assert_eq!(retain(&mut store, 12), COUNT, "bit {bit}");
    }
}

#[test]
fn a_damaged_newest_batch_expires_by_its_entry_or_not_at_all() {
    let mut case = Case::rising();
    let log = case.path(0, "log");
    let at = 11 * case.batch_bytes + MAX_TIMESTAMP_AT;
    case.files.get_mut(&log).expect("the log has it")[at] ^= 64;
    for (zeros, log_start, mismatches) in [(0, COUNT, 0), (12, 0, 1)] {
        case.restore_with(&case.path(0, "timeindex"), |bytes| {
            let from = bytes.len() - zeros;
            bytes[from..].fill(0);
        });
        let mut store = open(&case, PlainDisk::new(100, None), CLEAN);
        assert_eq!(retain(&mut store, 11), 0);
        assert_eq!(retain(&mut store, 12), log_start);
        assert_eq!(named(&store).len(), mismatches);
    }
}

#[test]
fn many_unread_segments_expire_in_few_passes() {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let directory = directory.expect("a temporary directory");
    let config = LogConfig { retention_ms: Some(1), ..config(Durability::PageCache) };
    let spec = spec(&directory.path().join("topic-0"), config);
    let mut store = Store::create(PlainDisk::new(100, None), spec.clone());
    for _ in 0..32 {
        store.append(batch(1, 3_000, START));
        store.settle();
    }
    store.close();
    let point = store.log.closing_checkpoint().and_then(|closing| closing.1);
    let options = OpenOptions::at(CLEAN, point.as_slice());
    let mut disk = PlainDisk::new(100, None);
    let (log, _) = PartitionLog::open(&mut disk, spec, options, START).expect("it opens");
    let mut store = Store { log, disk, now: Timestamp(START.0 + 2) };
    store.log.retain(store.now);
    let mut passes = 0;
    while let Some(finished) = store.step() {
        passes += usize::from(store.log.complete(finished, store.now).retained.is_some());
    }
    assert_eq!((store.log.cursors().log_start.0, passes), (32, 5));
}
