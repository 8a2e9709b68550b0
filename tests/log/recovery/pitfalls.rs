//! Faults that users of other log engines have met, at the level of one log.

use std::fs;
use std::path::Path;

use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{Disk, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::log::cleanup::compaction::{OffsetMap, RoundEnd, RoundOptions};
use uringlog::log::{CleanupPolicy, Located, Opening};
use uringlog::units::Position;
use uringlog::{
    AppendOrigin, BatchBuilder, ByteCount, Codec, Durability, LogConfig, NewRecord, Offset,
    Timestamp,
};

use super::{COUNT, Case, assert_same, check_goes_on, offsets, size_bytes};
use crate::support::{CLEAN, KILLED, START, Store, batch, config, idempotent, spec};

const FOLDER: &str = "/topic-0";

fn simulated(seed: u64, config: LogConfig) -> Store<SimDisk> {
    let disk = SimDisk::new(SimOptions { seed, ..SimOptions::default() });
    Store::create(disk, spec(Path::new(FOLDER), config))
}

fn reopened(mut store: Store<SimDisk>, how: Opening) -> Store<SimDisk> {
    store.close();
    let spec = spec(Path::new(FOLDER), store.log.config().clone());
    Store::open(store.disk, spec, how).expect("it opens").0
}

fn fill(store: &mut Store<SimDisk>) {
    for _ in 0..COUNT {
        store.append(batch(1, 60, START));
        store.settle();
    }
}

fn keyed() -> Store<SimDisk> {
    let cleanup_policy = CleanupPolicy { delete: true, compact: true };
    let mut store = simulated(0, LogConfig { cleanup_policy, ..config(Durability::Device) });
    for key in (0..COUNT).map(u64::to_be_bytes) {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord { key: Some(&key), ..NewRecord::value(START, &[1; 60]) });
        store.append(builder.build());
    }
    store.settle();
    store
}

fn begin_round(store: &mut Store<SimDisk>) {
    let map = OffsetMap::new(ByteCount(4_800), 900, (1, 2));
    let slice_bytes = ByteCount(2_000);
    let cleanable = store.log.cleanable(START).expect("it is compacted");
    store.log.begin_cleaning(
        &cleanable,
        RoundOptions { map, slice_bytes, bytes_per_second: None },
        START,
    );
}

/// Pitfalls A2, A12: a crash leaves an index at its reserved length, with zeros behind all, some or
/// none of its entries. Zeros that pass for entries make it look full, or its records ancient.
#[test]
fn zeros_in_an_index_are_no_entries() {
    for (extension, entry) in [("index", 8), ("timeindex", 12)] {
        for (how, kept) in
            [CLEAN, KILLED].into_iter().flat_map(|how| [(how, 0), (how, 1), (how, 99)])
        {
            let case = Case::new(Durability::PageCache, true);
            for number in [0, case.last()] {
                case.edit(&case.segment(number, extension), |bytes| {
                    bytes.truncate(kept * entry);
                    bytes.resize(10_000 / entry * entry, 0);
                });
            }
            let (mut store, _) = case.open(how);
            store.append(batch(1, 60, START));
            store.settle();
            assert_eq!(store.log.retain(START).segments, 0);
            assert_eq!(store.log.segments().count(), case.bases.len(), "no roll");
            assert_eq!(store.read_from(Offset(0)), offsets(0..COUNT + 1));
            check_goes_on(&case, store);
        }
    }
}

/// Pitfall A4: a stop trims the indexes without syncing them, so a power cut brings the padding
/// back behind a marker that says all is well.
#[test]
fn a_power_cut_after_a_stop_changes_no_file() {
    for seed in 0..20 {
        let mode = [Durability::PageCache, Durability::Device][seed as usize % 2];
        let mut store = simulated(seed, config(mode));
        fill(&mut store);
        store.close();
        let before = store.disk.tree(Path::new(FOLDER));
        assert!(store.disk.crash().tree(Path::new(FOLDER)) == before, "seed {seed}");
    }
}

/// Pitfalls A16, A17: a read in a cold segment scans it from its first byte, or waits for the disk
/// at each step of the search in its index.
#[test]
fn a_cold_segment_costs_one_load_of_its_indexes_and_one_interval_a_read() {
    let mut store = simulated(0, config(Durability::PageCache));
    fill(&mut store);
    let mut store = reopened(store, CLEAN);
    let mut loads = 0;
    for offset in (0..COUNT).rev().map(Offset) {
        if let Ok(Located::Load(plan)) = store.log.locate(offset) {
            let is_long =
                |step: &Step| matches!(step, Step::Read { bytes, .. } if 100 < bytes.len());
            assert!(!plan.steps.iter().any(is_long));
            store.log.complete(store.disk.run(plan), START);
            loads += 1;
        }
        let slice = store.locate(offset).expect("it is there");
        let scanned = (offset - slice.segment) * size_bytes() - slice.at.0;
        assert!(scanned <= store.log.config().index_interval_bytes.0, "{offset}: {scanned}");
    }
    assert_eq!(loads, store.log.segments().count() - 1);
}

/// Pitfalls B6, B17: an idle active segment expires by time but not by size, or the other way
/// round; and snapshots stay behind unless the folder is listed, which a plan cannot do.
#[test]
fn retention_by_time_and_by_size_takes_the_active_segment_and_all_side_files() {
    for (retention_ms, retention_bytes) in [(Some(1), None), (None, Some(ByteCount(0)))] {
        let config = config(Durability::PageCache);
        let mut store = simulated(
            0,
            LogConfig { retention_ms, retention_bytes, file_delete_delay_ms: 0, ..config },
        );
        fill(&mut store);
        store.now = Timestamp(START.0 + 2);
        assert!(store.log.retain(store.now).rolled);
        store.settle();
        for path in store.disk.tree(Path::new(FOLDER)).expect("there").keys() {
            let name = path.to_string_lossy();
            assert!(!name.starts_with('0') || name.starts_with(&format!("{COUNT:020}")), "{name}");
        }
    }
}

/// Pitfall C4: one broken index costs all producer snapshots, and a reading of the whole log.
#[test]
fn a_broken_index_costs_the_reading_of_its_own_segment() {
    let case = Case::new(Durability::PageCache, true);
    let right = case.files();
    for (number, extension) in [(0, "index"), (0, "timeindex"), (1, "index"), (1, "timeindex")] {
        case.edit(&case.segment(number, extension), |bytes| bytes.push(1));
        let (mut store, report) = case.open(CLEAN);
        assert_eq!(report.indexes_rebuilt, [Offset(case.bases[number])]);
        assert_eq!((report.walked, report.replayed), (2, 0), "this one and the active one");
        store.close();
        assert_same(&case.files(), &right);
    }
}

/// Pitfall C14: of the `.cleaned`, `.swap` and `.deleted` files that an interrupted compaction
/// leaves, some combination makes a start delete the only copy, or keep both.
#[test]
fn every_state_of_an_interrupted_swap_opens_with_each_record_once() {
    let case = Case::new(Durability::PageCache, true);
    let right = case.files();
    let read = |number| fs::read(case.segment(number, "log")).expect("there");
    let joined = [read(0), read(1)].concat();
    for number in 0..3_u32.pow(5) {
        let [log, index, times, first, second] =
            [0, 1, 2, 3, 4].map(|digit| number / 3_u32.pow(digit) % 3);
        // The old segments are touched only when nothing is `.cleaned` any more.
        let is_decided = log == 2 && index != 1 && times != 1;
        if !is_decided && 0 < first + second {
            continue;
        }
        case.files().keys().for_each(|name| fs::remove_file(case.path(name)).expect("ours"));
        right.iter().for_each(|(name, bytes)| fs::write(case.path(name), bytes).expect("ours"));
        for (state, kind, bytes) in
            [(log, "log", &joined[..]), (index, "index", &[]), (times, "timeindex", &[])]
        {
            if let Some(suffix) = [None, Some("cleaned"), Some("swap")][state as usize] {
                fs::write(case.segment(0, &format!("{kind}.{suffix}")), bytes).expect("ours");
            }
        }
        for (state, old) in [(first, case.segment(0, "log")), (second, case.segment(1, "log"))] {
            match state {
                0 => {}
                1 => fs::rename(&old, old.with_extension("log.deleted")).expect("ours"),
                _ => fs::remove_file(old).expect("ours"),
            }
        }
        let (mut store, report) = case.open(KILLED);
        assert_eq!(store.read_from(Offset(0)), offsets(0..COUNT), "{number}: {report:?}");
        assert_eq!(report.segments, case.bases.len() - usize::from(is_decided), "{number}");
        assert!(case.files().keys().all(|name| name.matches('.').count() <= 1), "{number}");
    }
}

/// Pitfall C22: records are deleted while a compaction has a copy of them, and its swap brings
/// them back.
#[test]
fn records_deleted_at_any_step_of_a_compaction_stay_deleted() {
    for (steps, start) in (0..).flat_map(|steps| [(steps, 45), (steps, COUNT)]) {
        let mut store = keyed();
        begin_round(&mut store);
        for _ in 0..steps {
            let Some(finished) = store.step() else { return assert!(5 < steps, "a whole round") };
            store.log.complete(finished, START);
        }
        store.log.advance_log_start(Offset(start)).expect("within the log");
        for _ in 0..2 {
            store.log.retain(START);
            store.settle();
            store.log.take_cleaned();
            assert!(store.log.locate(Offset(start - 1)).is_err());
        }
        // Without a checkpoint of the log start only the files tell.
        let mut store = reopened(store, KILLED);
        assert!(
            store.log.segments().skip(1).all(|segment| start < segment.base.0),
            "after {steps} steps"
        );
        assert_eq!(store.read_from(Offset(start)), offsets(start..COUNT));
    }
}

/// Pitfalls F1, F2: each roll stalls producers, because files are synced or filled on their path.
#[test]
fn a_roll_adds_no_sync_and_no_bulk_write_to_an_append() {
    let mut store = simulated(0, LogConfig { preallocate: true, ..config(Durability::PageCache) });
    for sequence in 0..200 {
        store.append(idempotent(1, sequence, 1));
        let finished = store.step().expect("the append's plan");
        for step in &finished.plan.steps {
            assert!(!matches!(step, Step::Sync { .. } | Step::SyncDirectory { .. }), "{step:?}");
            assert!(!matches!(step, Step::Write { parts, .. } if 200 < parts.concat().len()));
        }
        store.log.complete(finished, START);
        store.settle();
    }
    assert!(3 < store.log.segments().count());
}

/// Pitfall G6: requests of an idempotent producer overtake each other or come twice, also its very
/// first ones, and one is acknowledged that is not stored, or stored twice.
#[test]
fn in_whatever_order_sequences_arrive_the_acknowledged_ones_are_stored_once_and_in_order() {
    for order in 0..4_i32.pow(5) {
        let mut store = simulated(0, config(Durability::PageCache));
        let sent = (0..5).map(|digit| order / 4_i32.pow(digit) % 4).chain(0..4);
        let mut acknowledged = Vec::from_iter(sent.filter_map(|sequence| {
            let appended =
                store.log.append(idempotent(1, sequence, 1), AppendOrigin::Unverified, START);
            Some((sequence, appended.ok()?.base_offset.to_wire()))
        }));
        acknowledged.sort_unstable();
        acknowledged.dedup();
        store.settle();
        let stored = store.batches_from(Offset(0));
        let stored =
            stored.iter().map(|batch| (batch.header().base_sequence.0, batch.header().base_offset));
        assert_eq!(Vec::from_iter(stored), acknowledged);
        assert_eq!(acknowledged, Vec::from_iter((acknowledged[0].0..4).zip(0..)), "{order}");
    }
}

#[test]
fn a_batch_whose_offsets_lie_outside_of_its_segment_ends_a_compaction() {
    for base in [COUNT, 1 << 20, 1 << 62] {
        let mut store = keyed();
        let file = FileId { owner: 9, number: 0 };
        let place =
            Place { directory: Path::new(FOLDER).into(), name: format!("{:020}.log", 0).into() };
        let parts = [base.to_be_bytes().to_vec().into()].into();
        let steps = [Step::Create { file, place }, Step::Write { file, at: Position(0), parts }];
        let tag = PlanTag { owner: file.owner, lane: Lane::Append, number: 0 };
        assert_eq!(store.disk.run(Plan { tag, steps: steps.into_iter().collect() }).result, Ok(()));
        let before = store.disk.tree(Path::new(FOLDER));
        begin_round(&mut store);
        store.settle();
        assert_ne!(store.log.take_cleaned().expect("it is over").end, RoundEnd::Done);
        assert!(store.disk.tree(Path::new(FOLDER)) == before);
    }
}

#[test]
fn a_log_at_the_end_of_the_offsets_refuses_batches() {
    for left in 0..6 {
        let how = Opening { log_start: Some(Offset(Offset::MAX.0 - left)), ..KILLED };
        let mut store = reopened(simulated(0, config(Durability::Device)), how);
        let mut taken = 0;
        for _ in 0..3 {
            let appended = store.log.append(batch(2, 1, START), AppendOrigin::Unverified, START);
            taken += u64::from(appended.is_ok());
        }
        assert_eq!(taken, left.saturating_sub(1) / 2);
        let end = store.log.cursors().next;
        assert_eq!(reopened(store, KILLED).log.cursors().log_end, end);
    }
}
