//! A log whose first segments are in a bucket: eviction, retention and crashes.

use std::path::Path;

use uringlog::disk::faults::FaultHook;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{Disk, Lane, Place, Plan, PlanTag, Step};
use uringlog::format::remote::{CatalogError, RemotePartition, RemoteSegment, SegmentId};
use uringlog::log::cleanup::retention::Hold;
use uringlog::log::{
    Durability, LocalRetention, LogConfig, LogSpec, OpenError, RemoteUse, SegmentInfo,
};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp};
use uringlog::{AppendOrigin, TopicId, TopicName};

use crate::checklist::fixture::{marker, transactional};
use crate::support::{self, KILLED, START, Store, batch, config, idempotent};

const DIRECTORY: &str = "/topic-0";

fn spec(durability: Durability) -> LogSpec {
    support::spec(Path::new(DIRECTORY), config(durability))
}

/// Segments at the offsets 0, 2, 3, 4 and 5. Offset 0 is an idempotent producer's, and the epoch
/// changes at offset 3.
fn filled(seed: u64, durability: Durability) -> Store<SimDisk> {
    filled_on(SimOptions { seed, ..SimOptions::default() }, durability)
}

fn filled_on(options: SimOptions, durability: Durability) -> Store<SimDisk> {
    let mut store = Store::create(SimDisk::new(options), spec(durability));
    store.append(idempotent(7, 0, 1));
    for offset in 1..=5 {
        if offset == 3 {
            store.log.become_leader(LeaderEpoch(4), START);
        }
        store.append(batch(1, 3000, START));
        store.settle();
    }
    store
}

fn list(store: &mut Store<SimDisk>, info: SegmentInfo) -> bool {
    let topic = TopicName::new("topic").expect("a name");
    let topic_id = TopicId([7; 16]);
    let segment = RemoteSegment {
        id: SegmentId::default(),
        base: info.base,
        end: info.next_base,
        size: info.size,
        max_timestamp: info.largest_timestamp,
        index_bytes: [0; 5],
    };
    store.log.add_remote(&RemotePartition { topic, topic_id, partition: PartitionId(0) }, segment)
}

fn list_before(store: &mut Store<SimDisk>, end: u64) {
    for info in Vec::from_iter(store.log.uploadable().filter(|segment| segment.base.0 < end)) {
        assert!(list(store, info));
    }
}

fn evict_before(store: &mut Store<SimDisk>, end: u64) {
    list_before(store, end);
    store.settle();
    store.log.evict(Offset::MAX);
    store.settle();
}

/// The log start, the local start and the uploaded end.
fn borders(Store { log, .. }: &Store<SimDisk>) -> [u64; 3] {
    [log.cursors().log_start, log.local_start(), log.uploaded_end()].map(|offset| offset.0)
}

fn reopened_without(store: Store<SimDisk>, names: &[&str]) -> Result<Store<SimDisk>, OpenError> {
    let mut disk = store.disk.reopen();
    let place = |name: &str| Place { directory: Path::new(DIRECTORY).into(), name: name.into() };
    let steps = names.iter().map(|name| Step::Remove { place: place(name) }).collect();
    let tag = PlanTag { owner: 9, lane: Lane::Housekeeping, number: 0 };
    assert_eq!(disk.run(Plan { tag, steps }).result, Ok(()));
    Ok(Store::open(disk, spec(Durability::Device), KILLED)?.0)
}

#[test]
fn only_segments_in_the_durable_catalog_are_evicted() {
    let mut store = filled(1, Durability::Device);
    let second = store.log.uploadable().nth(1).expect("four are sealed");
    assert!(!list(&mut store, second), "it would leave a gap");
    list_before(&mut store, 3);
    assert_eq!(store.log.evict(Offset::MAX), 0);
    let written = store.step().expect("the catalog is due");
    list_before(&mut store, 5);
    store.log.complete(written, START);
    assert_eq!(store.log.evict(Offset::MAX), 2);
    store.settle();
    store.log.forget_remote_from(Offset(4));
    assert_eq!(store.log.evict(Offset::MAX), 1);
    assert_eq!(borders(&store), [0, 4, 4]);
}

#[test]
fn a_power_cut_at_any_step_keeps_the_start_the_epochs_and_the_producers() {
    for durability in [Durability::Device, Durability::PageCache] {
        for run in 0.. {
            let mut store = filled(run, durability);
            store.disk.crash_after_steps(run / 4);
            [3, 5].into_iter().for_each(|end| evict_before(&mut store, end));
            let is_over = !store.disk.is_crashed();
            assert!(!is_over || borders(&store) == [0, 5, 5]);
            let opened = Store::open(store.disk.crash(), spec(durability), KILLED);
            let mut store = opened.expect("it opens").0;
            let [start, local, uploaded] = borders(&store);
            assert!(start == 0 && local <= uploaded, "run {run}: {start} {local} {uploaded}");
            let read = store.read_from(Offset(local));
            assert!(
                (local..5).all(|offset| read.contains(&(offset, offset))),
                "run {run}: {read:?}"
            );
            let epochs = [2, 3].map(|offset| store.log.epoch_of(Offset(offset)));
            assert_eq!(epochs, [0, 4].map(|epoch| Some(LeaderEpoch(epoch))), "run {run}");
            assert!(store.append(idempotent(7, 0, 1)).duplicate, "run {run}");
            if is_over {
                break;
            }
        }
    }
}

#[test]
fn retention_counts_each_byte_once_and_crosses_the_border() {
    let mut store = filled(1, Durability::Device);
    evict_before(&mut store, 3);
    list_before(&mut store, 5);
    let size = store.log.segments().next().expect("a segment").size.0;
    for (kept, expected) in [(5, [0, 3, 5]), (4, [2, 3, 5]), (2, [4, 4, 5]), (1, [5, 5, 5])] {
        let retention_bytes = Some(ByteCount(kept * size));
        store.log.reconfigure(LogConfig { retention_bytes, ..config(Durability::Device) });
        store.log.retain(START);
        assert_eq!(borders(&store), expected, "{kept} segments");
    }
    assert_eq!(store.log.catalog(), None);
}

#[test]
fn held_segments_leave_the_disk_but_not_the_bucket_and_still_count() {
    let mut store = filled(1, Durability::Device);
    let size = store.log.segments().last().expect("a segment").size.0;
    let bytes = Some(ByteCount(1));
    store.log.set_hold(Hold { offset: Offset(3), yields_to_size: false });
    let local = LocalRetention { ms: None, bytes };
    assert_eq!(store.log.locally_expired_end(local, START), Offset(5));

    evict_before(&mut store, 5);
    store.log.reconfigure(LogConfig { retention_bytes: bytes, ..config(Durability::Device) });
    store.log.retain(START);
    assert_eq!(borders(&store), [3, 5, 5]);
    assert_eq!(store.log.held_bytes(), Some(ByteCount(3 * size)));
}

#[test]
fn overlapping_segments_delete_nothing_within_the_retention() {
    let mut store = filled(1, Durability::Device);
    let first = store.log.segments().next().expect("a segment");
    let all = store.log.size();
    for (base, end) in [(0, 3), (2, 4), (3, 5)] {
        let base = Offset(base);
        let next_base = Offset(end);
        let size = ByteCount(6000);
        assert!(list(&mut store, SegmentInfo { base, next_base, size, ..first }));
    }
    evict_before(&mut store, 5);
    let retention_bytes = Some(ByteCount(all.0 - 1000));
    store.log.reconfigure(LogConfig { retention_bytes, ..config(Durability::Device) });
    store.log.retain(START);
    assert_eq!(borders(&store), [0, 5, 5]);
}

#[test]
fn an_idle_partition_rolls_once_its_other_segments_are_uploaded() {
    let mut store = filled(1, Durability::Device);
    let retention = LocalRetention { ms: Some(1000), bytes: None };
    for (uploaded, after_ms, segments) in [(4, 1001, 5), (5, 1000, 5), (5, 1001, 6), (6, 9999, 6)] {
        list_before(&mut store, uploaded);
        store.log.roll_for_upload(retention, Timestamp(START.0 + after_ms));
        store.settle();
        assert_eq!(store.log.segments().count(), segments);
    }
}

#[test]
fn an_idle_partition_that_uploads_rolls_after_segment_ms_by_the_clock() {
    let cases = [
        (RemoteUse::Uploading, 59_999, 5),
        (RemoteUse::Uploading, 60_000, 6),
        (RemoteUse::ReadOnly, 60_000, 5),
        (RemoteUse::Off, 60_000, 5),
    ];
    for (usage, after_ms, segments) in cases {
        let mut store = filled(1, Durability::Device);
        store.log.reconfigure(LogConfig { segment_ms: 60_000, ..config(Durability::Device) });
        store.log.set_remote_use(usage);
        let now = Timestamp(START.0 + after_ms);
        assert_eq!(store.log.next_due().is_some_and(|due| due <= now), segments == 6);
        store.log.roll_if_old(now);
        store.settle();
        assert_eq!(store.log.segments().count(), segments, "{usage:?} after {after_ms} ms");
        store.log.roll_if_old(Timestamp(START.0 + 2 * after_ms - 1));
        assert!(store.log.segments().count() <= 6, "an empty segment does not roll");
    }
}

#[test]
fn the_oldest_record_that_the_bucket_lacks_may_be_in_the_active_segment() {
    let mut store = filled(1, Durability::Device);
    list_before(&mut store, 5);
    assert_eq!(store.log.oldest_not_uploaded(), Some(START));
    store.log.roll_unless_empty(START);
    store.settle();
    list_before(&mut store, 6);
    assert_eq!(store.log.oldest_not_uploaded(), None);
}

/// Retention takes all that the bucket has and one local segment, and then the write of the epochs
/// finds no space so many times. Returns whether the catalog and that segment still have files.
fn files_stay_after_failed_writes(failures: i64) -> [bool; 2] {
    let faults = FaultHook::new();
    let options = SimOptions { faults: Some(faults.clone()), ..SimOptions::default() };
    let mut store = filled_on(options, Durability::Device);
    store.log.set_remote_use(RemoteUse::Uploading);
    evict_before(&mut store, 3);
    store.log.advance_log_start(Offset(4)).expect("it is below the high watermark");
    assert_eq!(store.log.retain(START).segments, 1);
    for second in 0..=failures {
        store.now = Timestamp(START.0 + 1_000 * second);
        faults.fail_write(1, libc::ENOSPC);
        store.settle();
    }
    let files = store.disk.tree(Path::new(DIRECTORY)).expect("the log was created");
    ["uringlog-remote", "00000000000000000003.log"].map(|name| files.contains_key(Path::new(name)))
}

#[test]
fn retention_deletes_no_file_before_the_epochs_have_the_start_unless_space_never_comes() {
    assert_eq!(files_stay_after_failed_writes(2), [true, true]);
    assert_eq!(files_stay_after_failed_writes(3), [false, false]);
}

#[test]
fn a_lost_segment_that_was_uploaded_is_read_from_the_bucket() {
    let names = [3, 4, 5].map(|base| format!("{base:020}.log"));
    for (lost, end) in [(1, 4), (3, 5)] {
        let mut store = filled(1, Durability::Device);
        list_before(&mut store, 5);
        store.settle();
        let names = Vec::from_iter(names[..lost].iter().map(String::as_str));
        let store = reopened_without(store, &names).expect("it opens");
        assert_eq!((borders(&store), store.log.remote_read_end()), ([0, 0, 5], Offset(end)));
        assert!(store.log.may_have_remote_time(START), "a lookup by time must not pass over it");
    }
}

#[test]
fn an_abort_of_evicted_records_survives_the_loss_of_the_first_snapshot() {
    let mut store = filled(1, Durability::Device);
    store.log.append(transactional(8, 0, 1), AppendOrigin::Verified, START).expect("it is valid");
    store.append(batch(1, 3000, START));
    store.log.append_marker(&marker(8, false), START).expect("the transaction is open");
    store.settle();
    evict_before(&mut store, 7);
    let store = reopened_without(store, &["00000000000000000007.snapshot"]).expect("it opens");
    let aborted =
        store.log.aborted(Offset(7), Offset(7)).map(|transaction| transaction.first_offset);
    assert_eq!((borders(&store), Vec::from_iter(aborted)), ([0, 7, 7], vec![Offset(6)]));
}

#[test]
fn a_deletion_up_to_the_local_start_is_checkpointed() {
    let mut store = filled(1, Durability::Device);
    evict_before(&mut store, 4);
    store.log.advance_log_start(Offset(4)).expect("it is below the high watermark");
    assert_eq!(store.log.offset_copy().log_start, Offset(4), "the stored catalog starts at 0");
}

#[test]
fn lost_local_files_never_hide_the_records_in_the_bucket() {
    let fourth = "00000000000000000004.log";
    let fifth = "00000000000000000005.log";
    let without = |names: &[&str]| {
        let mut store = filled(1, Durability::Device);
        evict_before(&mut store, 4);
        reopened_without(store, names).map(|store| (borders(&store), store.log.epoch_of(Offset(0))))
    };
    let whole = Ok(([0, 4, 4], Some(LeaderEpoch(0))));
    assert_eq!(without(&["leader-epoch-checkpoint"]), whole);
    assert_eq!(without(&[fourth, fifth]), whole);
    assert_eq!(without(&[fourth]), Err(CatalogError::Gap(Offset(4), Offset(5)).into()));
}
