//! The loss of a synced last batch is reported, however full its segment is.

use uringlog::disk::plain::PlainDisk;
use uringlog::format::loss_report::LossKind;
use uringlog::log::recovery::Evidence;
use uringlog::log::{Durability, Opening};

use crate::support::{KILLED, START, Store, batch, config, spec};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Overwritten,
    Zeroed,
    CutShort,
    Missing,
}

fn check(batches: usize, records: usize, fault: Fault) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = spec(&directory.path().join("topic-0"), config(Durability::Device));
    let mut store = Store::create(PlainDisk::new(100, None), spec.clone());
    for _ in 0..batches {
        store.append(batch(records, 700 / records, START));
        store.settle();
    }
    assert_eq!(store.log.segments().count(), 1);
    let recovery_point = Some(store.log.cursors().recovery_point);

    let path = spec.directory.join("00000000000000000000.log");
    let mut bytes = std::fs::read(&path).expect("it exists");
    let last_at = bytes.len() / batches * (batches - 1);
    match fault {
        Fault::Overwritten => bytes[last_at + 100..][..2].fill(b'!'),
        Fault::Zeroed => bytes[last_at..].fill(0),
        Fault::CutShort => bytes.truncate(last_at + 100),
        Fault::Missing => bytes.truncate(last_at),
    }
    std::fs::write(&path, bytes).expect("writable");

    let how = Opening { recovery_point, ..KILLED };
    let (_, report) = Store::open(PlainDisk::new(100, None), spec, how).expect("it opens");
    let evidence = Evidence { tears_unacknowledged: true, point: None, checkpoint: recovery_point };
    let losses = report.losses(evidence, &[]);
    let kinds = Vec::from_iter(losses.iter().map(|loss| loss.kind));
    let context = format!("{batches} batches of {records} records, {fault:?}");
    assert_eq!(kinds, [LossKind::Truncated], "{context}");
    assert_eq!(losses[0].kept_in.is_some(), fault == Fault::Overwritten, "{context}");
}

#[test]
fn a_synced_last_batch_never_counts_as_torn() {
    for fault in [Fault::Overwritten, Fault::Zeroed, Fault::CutShort, Fault::Missing] {
        for batches in 2..=5 {
            check(batches, 1, fault);
            check(batches, 2, fault);
        }
    }
}
