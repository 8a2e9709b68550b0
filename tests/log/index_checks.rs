//! Nothing is removed on the word of an index, and a wrong one is rebuilt.

mod aborted;
mod unread;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uringlog::disk::Step;
use uringlog::disk::faults::FaultHook;
use uringlog::disk::plain::PlainDisk;
use uringlog::format::batch::Codec;
use uringlog::format::durable_points::RecoveryCheckpoint;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::cleanup::compaction::RoundEnd;
use uringlog::log::segments::corrupt_ranges::{Boundary, CorruptRange};
use uringlog::log::{CleanupPolicy, Durability, LogConfig, LogState};
use uringlog::units::{ByteCount, Offset, Position, Timestamp, u64_of};

use crate::compaction::rounds;
use crate::support::{CLEAN, START, Store, config, spec};

const RETENTION_MS: i64 = 1_000;
/// Batches of a segment.
const COUNT: i64 = 12;
const MAX_TIMESTAMP_AT: usize = 35;
const ENOSPC: i32 = 28;

/// A stopped log with two sealed segments and an active one. Each batch has one record.
struct Case {
    directory: tempfile::TempDir,
    config: LogConfig,
    faults: FaultHook,
    files: BTreeMap<PathBuf, Vec<u8>>,
    batch_bytes: usize,
    point: Option<Arc<RecoveryCheckpoint>>,
}

impl Case {
    /// `time` is a record's distance from [`START`], by its offset.
    fn new(value_bytes: usize, time: fn(i64) -> i64) -> Case {
        let batch = |offset| {
            let mut builder = BatchBuilder::new(Codec::None);
            let value = vec![b'v'; value_bytes];
            let record = NewRecord::value(Timestamp(START.0 + time(offset)), &value);
            builder.push(&NewRecord { key: Some(b"key"), ..record });
            builder.build()
        };
        let size = batch(0).size().0;
        let config = LogConfig {
            segment_bytes: ByteCount(size * COUNT.unsigned_abs()),
            index_interval_bytes: ByteCount(2 * size),
            retention_ms: Some(RETENTION_MS.unsigned_abs()),
            ..config(Durability::PageCache)
        };
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let directory = directory.expect("a temporary directory");
        let folder = directory.path().join("topic-0");
        let mut store = Store::create(PlainDisk::new(100, None), spec(&folder, config.clone()));
        for offset in 0..3 * COUNT {
            store.append(batch(offset));
            store.settle();
        }
        store.close();
        let files = files(&folder);
        let batch_bytes = usize::try_from(size).expect("small");
        let point = store.log.closing_checkpoint().and_then(|closing| closing.1);
        Case { directory, config, faults: FaultHook::new(), files, batch_bytes, point }
    }

    fn rising() -> Case {
        Case::new(20, |offset| offset)
    }

    fn folder(&self) -> PathBuf {
        self.directory.path().join("topic-0")
    }

    fn path(&self, segment: i64, extension: &str) -> PathBuf {
        self.folder().join(format!("{:020}.{extension}", segment * COUNT))
    }

    fn restore_with(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        std::fs::remove_dir_all(self.folder()).expect("it is ours");
        std::fs::create_dir(self.folder()).expect("room");
        let mut files = self.files.clone();
        change(files.get_mut(path).expect("the log has it"));
        files.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).expect("room"));
    }

    /// Opens the log as it was stopped, but for a change of one file.
    fn open_with(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Store<PlainDisk> {
        self.restore_with(path, change);
        let disk = PlainDisk::new(100, Some(self.faults.clone()));
        let spec = spec(&self.folder(), self.config.clone());
        Store::open(disk, spec, CLEAN).expect("it opens").0
    }

    fn is_restored(&self, path: &Path) -> bool {
        std::fs::read(path).expect("it is there") == self.files[path]
    }
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths =
        std::fs::read_dir(folder).expect("there").map(|entry| entry.expect("readable").path());
    paths.map(|path| (path.clone(), std::fs::read(path).expect("readable"))).collect()
}

/// The log start after a pass at the last moment at which a record of this time is kept.
fn retain(store: &mut Store<PlainDisk>, kept: i64) -> i64 {
    store.now = Timestamp(START.0 + kept + RETENTION_MS);
    store.log.retain(store.now);
    store.settle();
    store.log.cursors().log_start.0.cast_signed()
}

fn named(store: &Store<PlainDisk>) -> Vec<String> {
    store
        .log
        .mismatches()
        .iter()
        .map(|mismatch| mismatch.file.trim_start_matches('0').to_owned())
        .collect()
}

/// Bytes of `.log` and index files that a pass reads.
fn read_by_pass(store: &mut Store<PlainDisk>) -> usize {
    store.log.retain(store.now);
    let mut read = 0;
    while let Some(finished) = store.step() {
        for step in &finished.plan.steps {
            read += if let Step::Read { bytes, .. } = step { bytes.len() } else { 0 };
        }
        store.log.complete(finished, store.now);
    }
    read
}

#[test]
fn no_bit_of_the_last_time_entry_moves_the_moment_of_deletion() {
    let peaked = Case::new(20, |offset| if offset == 5 { 11 } else { offset - offset % COUNT });
    for case in [Case::rising(), peaked] {
        let path = case.path(0, "timeindex");
        let last = case.files[&path].len() - 12;
        for bit in 0..96 {
            let mut store = case.open_with(&path, |bytes| bytes[last + bit / 8] ^= 1 << (bit % 8));
            assert_eq!(retain(&mut store, 11), 0, "bit {bit}");
            assert!(case.is_restored(&path), "bit {bit}");
            assert_eq!(named(&store), [".timeindex"], "bit {bit}");
            assert_eq!(retain(&mut store, 12), COUNT, "bit {bit}");
        }
    }
}

#[test]
fn a_cut_time_index_makes_no_segment_old() {
    let case = Case::rising();
    for segment in 0..3 {
        let path = case.path(segment, "timeindex");
        let newest = (segment + 1) * COUNT - 1;
        for length in (0..case.files[&path].len()).step_by(12) {
            let mut store = case.open_with(&path, |bytes| bytes.truncate(length));
            assert_eq!(retain(&mut store, newest), segment * COUNT, "{segment}: {length}");
            assert_eq!(named(&store).len(), 1, "{segment}: {length}");
            store.close();
            assert!(case.is_restored(&path), "{segment}: {length}");
        }
    }
}

#[test]
fn a_damaged_batch_changes_neither_the_index_nor_the_moment_of_deletion() {
    let case = Case::rising();
    let log = case.path(0, "log");
    let index = case.path(0, "timeindex");
    // Its offset, length, magic, and its time upwards and downwards.
    let flips = [(7, 4), (11, 1), (16, 2), (MAX_TIMESTAMP_AT, 64), (MAX_TIMESTAMP_AT + 2, 1)];
    for (batch, (byte, mask)) in
        [10, 11].into_iter().flat_map(|batch| flips.map(|flip| (batch, flip)))
    {
        let mut store =
            case.open_with(&log, |bytes| bytes[batch * case.batch_bytes + byte] ^= mask);
        assert_eq!(retain(&mut store, 11), 0, "{batch}: {byte}");
        assert!(case.is_restored(&index) && named(&store).is_empty(), "{batch}: {byte}");
        assert_eq!(retain(&mut store, 12), COUNT, "{batch}: {byte}");
    }
}

#[test]
fn a_damaged_time_in_the_active_segment_costs_only_its_batch() {
    let case = Case::rising();
    let at = 2 * case.batch_bytes + MAX_TIMESTAMP_AT;
    let mut store = case.open_with(&case.path(2, "log"), |bytes| bytes[at] ^= 64);
    assert_eq!(store.read_from(Offset(0)).len(), 35);
    assert_eq!(retain(&mut store, 3 * COUNT), 3 * COUNT);
}

#[test]
fn sound_batches_after_damage_count_against_a_wrong_index() {
    // Batches that are longer than a slice, too.
    for value_bytes in [20, 300_000] {
        let mut case = Case::new(value_bytes, |offset| offset);
        let log = case.path(0, "log");
        let at = 3 * case.batch_bytes + 11;
        case.files.get_mut(&log).expect("the log has it")[at] ^= 1;
        let mut store = case.open_with(&case.path(0, "timeindex"), |bytes| bytes.truncate(12));
        assert_eq!(retain(&mut store, 11), 0);
        assert_eq!(named(&store), [".timeindex"]);
        assert_eq!(retain(&mut store, 12), COUNT);
    }
}

#[test]
fn a_confirmation_reads_the_end_of_a_segment_once() {
    let case = Case::rising();
    let index = case.path(0, "index");
    let mut store = case.open_with(&index, |_| ());
    assert_eq!(read_by_pass(&mut store), case.files[&index].len() + 3 * case.batch_bytes);
    assert_eq!(read_by_pass(&mut store), 0);
    assert_eq!(retain(&mut store, 2 * COUNT), 2 * COUNT);
    store.append(crate::support::batch(1, 20, START));
    store.settle();
    assert_eq!((store.log.segments().count(), read_by_pass(&mut store)), (2, 0), "its own");
}

#[test]
fn a_full_disk_delays_the_rebuild_and_removes_nothing() {
    let case = Case::rising();
    let path = case.path(0, "timeindex");
    let mut store = case.open_with(&path, |bytes| bytes.truncate(12));
    store.settle();
    case.faults.fail_write(1, ENOSPC);
    store.now = Timestamp(START.0 + 11 + RETENTION_MS);
    store.log.retain(store.now);
    // Up to the failure; the pass that is repeated then tries again.
    while named(&store).is_empty() {
        let finished = store.step().expect("the check goes on");
        store.log.complete(finished, store.now);
    }
    assert!(!case.is_restored(&path));
    assert_eq!((store.log.state(), store.read_from(Offset(0)).len()), (LogState::Serving, 36));
    assert_eq!(retain(&mut store, 11), 0);
    assert!(case.is_restored(&path));
    assert_eq!(files(&case.folder()).len(), case.files.len());
}

#[test]
fn a_wrong_time_neither_shortens_nor_prolongs_the_compaction_lag() {
    let mut case = Case::rising();
    case.config.cleanup_policy = CleanupPolicy { delete: false, compact: true };
    case.config.compaction_lag_min_ms = RETENTION_MS.unsigned_abs();
    let path = case.path(0, "timeindex");
    let mut store = case.open_with(&path, |bytes| bytes.truncate(12));
    store.now = Timestamp(START.0 + 10 + RETENTION_MS);
    let cleanable = store.log.cleanable(store.now).expect("it serves");
    store.log.begin_cleaning(&cleanable, rounds::options(rounds::MEMORY, 900), store.now);
    store.settle();
    assert_eq!(store.log.take_cleaned().map(|round| round.end), Some(RoundEnd::Aborted));
    assert_eq!(store.read_from(Offset(0)).len(), 36);
    assert_eq!(store.log.cleanable(store.now).map(|cleanable| cleanable.dirty), Some(ByteCount(0)));

    let last = case.files[&path].len() - 12;
    let mut store = case.open_with(&path, |bytes| bytes[last] ^= 64);
    retain(&mut store, 11);
    assert_eq!(
        store.log.cleanable(store.now).map(|cleanable| cleanable.first_uncleanable),
        Some(Offset(12))
    );
}

#[test]
fn an_entry_that_points_past_damage_skips_no_batch_before_it() {
    let case = Case::rising();
    let before = |offset| Boundary {
        at: Position(offset * u64_of(case.batch_bytes)),
        offset: Offset(offset),
    };
    let wrong = u32::try_from(before(11).at.0).expect("small").to_be_bytes();
    // The last entry is that of offset 9.
    let mut store =
        case.open_with(&case.path(0, "index"), |bytes| bytes[20..].copy_from_slice(&wrong));
    store.log.hide(CorruptRange { segment: Offset(0), from: before(10), to: before(11) });
    assert_eq!(store.read_from(Offset(9))[..2], [(9, 9), (11, 11)]);
}
