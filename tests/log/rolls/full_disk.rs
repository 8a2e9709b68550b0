//! A log is closed, retired or retained after the disk has filled at any write of a roll.

use std::path::Path;

use uringlog::disk::faults::FaultHook;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{Disk, Place};
use uringlog::log::{LocalRetention, LogConfig, LogState};
use uringlog::units::{ByteCount, Offset};

use super::Roll;
use crate::support::{KILLED, START, Store, batch};

/// The event between the failed write and the log's last plan.
#[derive(Clone, Copy, Debug)]
enum Sequel {
    Nothing,
    Resume,
    Retention,
    DeleteAll,
}

/// A log whose roll has failed at the `nth` write. The disk stays full.
fn on_full_disk(roll: Roll, nth: u64, sequel: Sequel) -> Store<SimDisk> {
    let faults = FaultHook::new();
    let options = SimOptions { faults: Some(faults.clone()), ..SimOptions::default() };
    let mut store = roll.staged(options);
    faults.fail_write(nth, libc::ENOSPC);
    store.settle();
    // A roll with fewer writes has not failed, and the fault must not hit a later plan.
    faults.fail_write(1_000_000, libc::ENOSPC);
    store.disk.set_quota(Some(ByteCount(0)));
    if store.log.state() == LogState::Serving {
        return store;
    }

    let end = store.log.cursors().high_watermark;
    match sequel {
        Sequel::Nothing => {}
        Sequel::Resume => {
            // A resume that has nothing to write succeeds, and any other one fails.
            let _ = store.log.resume(&mut store.disk, START);
        }
        Sequel::Retention => {
            store.log.advance_log_start(end).expect("it is the high watermark");
            store.log.retain(START);
        }
        Sequel::DeleteAll => {
            store.log.delete_all(&mut store.disk, START).expect("it needs no space");
        }
    }
    store.settle();
    store
}

fn for_each_case(check: impl Fn(Roll, Store<SimDisk>)) {
    for roll in Roll::ALL {
        for sequel in [Sequel::Nothing, Sequel::Resume, Sequel::Retention, Sequel::DeleteAll] {
            for nth in 1..=10 {
                check(roll, on_full_disk(roll, nth, sequel));
            }
        }
    }
}

#[test]
fn a_stop_on_a_full_disk_keeps_the_log_end() {
    for_each_case(|roll, mut store| {
        let acknowledged_end = store.log.cursors().high_watermark;
        let has_files_to_complete = store.log.state() == LogState::Serving;
        let plan = store.log.close(START);
        let finished = store.disk.run(plan);
        let is_closed = finished.result.is_ok();
        assert!(is_closed || has_files_to_complete, "{roll:?}: {finished:?}");
        store.log.complete(finished, START);
        assert!(!store.log.is_in_flight(), "{roll:?}");

        // The journal closes after the logs, and may still ask for a sync.
        store.log.sync_segments();
        let late_plan = store.log.housekeeping(START);
        assert!(!is_closed || late_plan.is_none(), "{roll:?}: {late_plan:?}");

        let mut disk = store.disk.reopen();
        disk.set_quota(None);
        let opened = Store::open(disk, roll.spec(), KILLED);
        let (_, report) = opened.expect("there is room");
        assert!(acknowledged_end <= report.log_end, "{roll:?}: {report}");
    });
}

#[test]
fn size_limits_count_neither_staged_nor_refused_batches() {
    for roll in [Roll::BySize, Roll::PageCache] {
        // The second batch begins a new segment.
        for (bytes, is_refused) in [(1_000, false), (1_000, true), (3_000, false), (3_000, true)] {
            let faults = FaultHook::new();
            let options = SimOptions { faults: Some(faults.clone()), ..SimOptions::default() };
            let mut store = roll.staged(options);
            store.settle();
            let stored = store.log.size();
            let limit = Some(store.log.segments().last().expect("it has two").size + ByteCount(1));
            store.log.reconfigure(LogConfig { retention_bytes: limit, ..roll.spec().config });

            store.append(batch(1, bytes, START));
            if is_refused {
                faults.fail_write(1, libc::ENOSPC);
                store.settle();
                assert!(matches!(store.log.state(), LogState::ReadOnly(_)));
                assert_eq!(store.log.size(), stored);
            }
            let local = LocalRetention { ms: None, bytes: limit };
            assert_eq!(store.log.locally_expired_end(local, START), Offset(0));
            assert_eq!(store.log.retain(START).segments, 0, "{roll:?}, {bytes}, {is_refused}");

            store.settle();
            assert_eq!(store.log.retain(START).segments == 0, is_refused);
        }
    }
}

#[test]
fn a_log_on_a_full_disk_can_be_retired() {
    for_each_case(|roll, mut store| {
        let renamed = Place { directory: Path::new("/data").into(), name: "gone".into() };
        let plan = store.log.retire(renamed);
        let finished = store.disk.run(plan);
        assert_eq!(finished.result, Ok(()), "{roll:?}");
        store.log.complete(finished, START);
    });
}
