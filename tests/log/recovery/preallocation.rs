//! Recovery of a preallocated segment after `preallocate` was switched off.

use uringlog::disk::plain::PlainDisk;
use uringlog::log::{Durability, LogConfig, Opening};
use uringlog::units::{ByteCount, Offset};

use super::{Case, size};
use crate::support::{CLEAN, KILLED, START, Store, batch, config};

/// A killed log with a small and a large batch in a preallocated file. The setting is now off.
fn switched_off(segment_bytes: u64) -> Case {
    let config = LogConfig {
        preallocate: true,
        segment_bytes: ByteCount(segment_bytes),
        ..config(Durability::PageCache)
    };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut case = Case { directory, config, bases: vec![0] };
    let mut store = Store::create(PlainDisk::new(100, None), case.spec());
    store.append(batch(1, 60, START));
    store.append(batch(1, 10_000, START));
    store.settle();
    case.config.preallocate = false;
    case
}

#[test]
fn unused_space_is_no_loss() {
    for (old_bytes, new_bytes) in [(20_001, 20_001), (1 << 20, 20_001), (1 << 20, 1 << 30)] {
        let mut case = switched_off(old_bytes);
        case.config.segment_bytes = ByteCount(new_bytes);
        let (_, report) = case.open(KILLED);
        assert!(!report.is_lossy(), "{report}");
        assert_eq!(report.log_end, Offset(2));
    }
}

#[test]
fn a_batch_that_ends_in_unused_space_is_an_unfinished_write() {
    let case = switched_off(20_001);
    case.edit(&case.segment(0, "log"), |bytes| bytes[4_096..].fill(0));
    let (_, report) = case.open(KILLED);
    assert!(report.has_unfinished_write, "{report}");
}

#[test]
fn zeros_in_place_of_a_synced_batch_are_a_loss() {
    for how in [CLEAN, Opening { recovery_point: Some(Offset(2)), ..KILLED }] {
        let case = switched_off(20_001);
        case.edit(&case.segment(0, "log"), |bytes| bytes[size()..].fill(0));
        let (_, report) = case.open(how);
        assert!(report.is_lossy(), "{report}");
    }
}
