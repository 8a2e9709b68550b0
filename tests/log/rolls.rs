//! Rolls on the simulated disk: what the acknowledgement waits for, and what becomes of the work
//! that follows it when the log stops, the disk fills or retention comes first.

mod crashes;
mod full_disk;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use uringlog::disk::faults::FaultHook;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{Disk, Step};
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::log::{AppendOrigin, Durability, LogConfig, LogSpec, LogState, Opening};
use uringlog::units::{Offset, Timestamp};

use crate::checklist::fixture::{marker, transactional};
use crate::support::{KILLED, START, Store, batch, config, idempotent, spec};

const DIRECTORY: &str = "/data/topic-0";
const SEGMENT_MS: i64 = 60_000;
const IDEMPOTENT_PRODUCER: i64 = 5;
/// Seven batches with two records of this size nearly fill the first segment.
const RECORD_BYTES: usize = 185;

type Tree = BTreeMap<PathBuf, Vec<u8>>;

/// The circumstances of a roll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Roll {
    BySize,
    /// The recovery point is at the old segment's end.
    ByTime,
    /// The plan of the roll also has an aborted transaction for the old segment.
    WithAbort,
    /// One plan seals two segments.
    Twice,
    Preallocated,
    PageCache,
    /// As `ByTime`, but the log is in the page-cache mode and was synced in the background.
    IdlePageCache,
    /// As `IdlePageCache`, with a preallocated `.log`.
    IdlePreallocated,
}

impl Roll {
    const ALL: [Roll; 8] = [
        Roll::BySize,
        Roll::ByTime,
        Roll::WithAbort,
        Roll::Twice,
        Roll::Preallocated,
        Roll::PageCache,
        Roll::IdlePageCache,
        Roll::IdlePreallocated,
    ];

    fn is_by_time(self) -> bool {
        matches!(self, Roll::ByTime | Roll::IdlePageCache | Roll::IdlePreallocated)
    }

    fn is_page_cache(self) -> bool {
        matches!(self, Roll::PageCache | Roll::IdlePageCache | Roll::IdlePreallocated)
    }

    fn spec(self) -> LogSpec {
        let mode = if self.is_page_cache() { Durability::PageCache } else { Durability::Device };
        let config = LogConfig {
            preallocate: matches!(self, Roll::Preallocated | Roll::IdlePreallocated),
            segment_ms: SEGMENT_MS.unsigned_abs(),
            ..config(mode)
        };
        spec(Path::new(DIRECTORY), config)
    }

    /// A log in which the roll is staged. Its first segment has an idempotent producer's batch and
    /// an aborted transaction.
    fn staged(self, options: SimOptions) -> Store<SimDisk> {
        let disk = SimDisk::new(SimOptions { root: "/data".into(), ..options });
        let mut store = Store::create(disk, self.spec());
        store.append(idempotent(IDEMPOTENT_PRODUCER, 0, 1));
        abort(&mut store, 7);
        let batches = if self.is_by_time() { 4 } else { 7 };
        for number in 1..=batches {
            store.append(batch(2, RECORD_BYTES, Timestamp(START.0 + number)));
            store.settle();
        }
        if self.is_by_time() {
            store.log.sync_segments();
            store.settle();
            assert_eq!(store.log.cursors().recovery_point, store.log.cursors().next);
        }
        if self == Roll::WithAbort {
            abort(&mut store, 8);
        }
        let later = if self.is_by_time() { 2 * SEGMENT_MS } else { 100 };
        store.append(batch(1, 2_000, Timestamp(START.0 + later)));
        if self == Roll::Twice {
            store.append(batch(1, 2_000, Timestamp(START.0 + later + 1)));
        }
        store
    }

    /// The files that an undisturbed roll leaves.
    fn quiet_files(self) -> Tree {
        let mut store = self.staged(SimOptions::default());
        store.settle();
        files(&store.disk)
    }
}

fn abort(store: &mut Store<SimDisk>, producer: i64) {
    let batch = transactional(producer, 0, 1);
    store.log.append(batch, AppendOrigin::Verified, START).expect("a valid batch");
    store.log.append_marker(&marker(producer, false), START).expect("a valid marker");
}

fn files(disk: &SimDisk) -> Tree {
    disk.tree(Path::new(DIRECTORY)).expect("the log was created")
}

fn name(base: Offset, kind: FileKind) -> PathBuf {
    SegmentFile::new(base, kind).to_string().into()
}

fn second_base(store: &Store<SimDisk>) -> Offset {
    store.log.segments().nth(1).expect("the log has rolled").base
}

/// Runs the append plan, and none of the plans that follow it.
fn acknowledge(store: &mut Store<SimDisk>) {
    let plan = store.log.plan(START).expect("a batch is staged");
    let finished = store.disk.run(plan);
    store.log.complete(finished, START);
    assert_eq!(store.log.cursors().high_watermark, store.log.cursors().next);
}

/// Asserts that the first segment's files of these kinds are as an undisturbed roll leaves them.
#[track_caller]
fn assert_complete(found: &Tree, quiet: &Tree, kinds: &[FileKind], context: &str) {
    for kind in kinds {
        let name = name(Offset(0), *kind);
        assert_eq!(found.get(&name), Some(&quiet[&name]), "{context}: {}", name.display());
    }
}

const INDEXES: [FileKind; 3] = [FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex];

#[test]
fn the_acknowledgement_waits_only_for_both_logs_and_the_new_name() {
    let mut store = Roll::BySize.staged(SimOptions::default());
    let plan = store.log.plan(START).expect("a batch is staged");
    assert!(
        matches!(
            plan.steps[..],
            [
                Step::Sync { .. },
                Step::Create { .. },
                Step::Write { .. },
                Step::Sync { .. },
                Step::SyncDirectory { .. }
            ]
        ),
        "{plan:?}"
    );
}

#[test]
fn a_roll_without_syncs_creates_the_new_indexes_with_the_log() {
    let mut store = Roll::PageCache.staged(SimOptions::default());
    let index = name(second_base(&store), FileKind::Index);
    acknowledge(&mut store);
    assert!(files(&store.disk).contains_key(&index));
}

#[test]
fn nothing_relies_on_a_segment_before_its_files_are_complete() {
    for roll in Roll::ALL.into_iter().filter(|roll| !roll.is_by_time()) {
        let quiet = roll.quiet_files();
        let mut store = roll.staged(SimOptions::default());
        let base = second_base(&store);
        let snapshot = name(base, FileKind::Snapshot);
        acknowledge(&mut store);
        let batches = store.read_from(Offset(0));
        assert_eq!(batches.last().map(|last| last.1 + 1), Some(store.log.cursors().next.0));
        while store.log.resting_segment(Offset(0)).is_none() {
            assert!(store.log.cursors().recovery_point < base, "{roll:?}");
            assert!(store.log.unload(Offset(0)).is_none(), "{roll:?}");
            let finished = store.step().expect("the segment is not flushed yet");
            store.log.complete(finished, START);
        }
        let durable = files(&store.disk.crash());
        assert_complete(&durable, &quiet, &INDEXES, &format!("{roll:?}"));
        assert_eq!(durable.get(&snapshot), Some(&quiet[&snapshot]), "{roll:?}");
    }
}

#[test]
fn a_stop_right_after_the_acknowledgement_leaves_the_files_of_a_later_one() {
    for roll in Roll::ALL {
        let mut late = roll.staged(SimOptions::default());
        late.close();
        let mut early = roll.staged(SimOptions::default());
        acknowledge(&mut early);
        let plan = early.log.close(START);
        let finished = early.disk.run(plan);
        assert_eq!(finished.result, Ok(()), "{roll:?}");
        early.log.complete(finished, START);
        assert_eq!(early.log.cursors().recovery_point, early.log.cursors().next);
        assert_eq!(files(&early.disk.crash()), files(&late.disk), "{roll:?}");
    }
}

#[test]
fn a_segment_that_a_full_disk_leaves_unfinished_is_completed_by_the_resume() {
    let quiet = Roll::BySize.quiet_files();
    let faults = FaultHook::new();
    let options = SimOptions { faults: Some(faults.clone()), ..SimOptions::default() };
    let mut store = Roll::BySize.staged(options);
    let base = second_base(&store);
    acknowledge(&mut store);
    faults.fail_write(1, libc::ENOSPC);
    store.settle();
    assert!(matches!(store.log.state(), LogState::ReadOnly(_)));
    assert!(store.log.cursors().recovery_point < base);
    assert!(store.log.resting_segment(Offset(0)).is_none());
    assert_eq!(store.log.next_due(), None);
    store.log.resume(&mut store.disk, START).expect("there is room");
    assert_eq!(store.read_from(base), [(base.0, base.0)]);
    assert_complete(&files(&store.disk), &quiet, &INDEXES, "after the resume");
    assert!(files(&store.disk).contains_key(&name(base, FileKind::Snapshot)));
}

#[test]
fn retention_removes_no_segment_before_the_snapshot_has_its_producers() {
    for plans in 0.. {
        let mut store = Roll::BySize.staged(SimOptions::default());
        let base = second_base(&store);
        acknowledge(&mut store);
        store.log.advance_log_start(base).expect("it is below the high watermark");
        assert_eq!(store.log.retain(START).segments, 1);
        for _ in 0..plans {
            let finished = store.step().expect("the segment is not renamed yet");
            store.log.complete(finished, START);
        }
        let found = files(&store.disk);
        if !found.contains_key(&name(Offset(0), FileKind::Log)) {
            assert!(found.contains_key(&name(base, FileKind::Snapshot)));
            return;
        }
        let how = Opening { log_start: Some(base), ..KILLED };
        let opened = Store::open(store.disk.reopen(), Roll::BySize.spec(), how);
        assert_eq!(opened.expect("a kill spoils nothing").0.read_from(base), [(base.0, base.0)]);
    }
}

#[test]
fn no_power_cut_while_retention_empties_a_log_takes_its_producers() {
    let later = Timestamp(START.0 + 2);
    let mut spec = Roll::BySize.spec();
    spec.config.retention_ms = Some(1);
    for seed in 0..64 {
        let disk = SimDisk::new(SimOptions { root: "/data".into(), seed, ..SimOptions::default() });
        let mut store = Store::create(disk, spec.clone());
        store.append(idempotent(IDEMPOTENT_PRODUCER, 0, 1));
        store.settle();
        assert_eq!(store.log.retain(later).segments, 1);
        store.settle();

        let (store, _) = Store::open(store.disk.crash(), spec.clone(), KILLED).expect("it opens");
        assert_eq!(store.log.producers().len(), 1, "seed {seed}");
    }
}

#[test]
fn at_most_four_snapshots_wait_in_memory() {
    let mut store = Roll::BySize.staged(SimOptions::default());
    acknowledge(&mut store);
    for _ in 0..9 {
        store.append(batch(1, 3_000, START));
        acknowledge(&mut store);
    }
    let found = files(&store.disk);
    let bases = store.log.segments().skip(1).map(|segment| segment.base);
    let missing = bases.filter(|base| !found.contains_key(&name(*base, FileKind::Snapshot)));
    assert_eq!(missing.count(), 4);
    store.settle();
    assert_eq!(store.log.resting_segment(Offset(0)).map(|first| first.base), Some(Offset(0)));
}
