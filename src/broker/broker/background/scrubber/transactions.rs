//! Checks that a sealed segment's `.txnindex` agrees with its transaction markers. The shard
//! rebuilds an index that does not.

use std::io::ErrorKind;

use super::{PartitionRef, Scrubber, Target};
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::log::recovery::{OpenTransactions, Tracker};

/// Makes the tracker that compares the index with the segment's batches while those are read.
/// Returns `None` if the index can't be judged now.
pub fn tracker(target: &Target) -> Option<Tracker> {
    if target.active.is_some() {
        return None;
    }
    let base = target.segment.base;
    let read = |kind| fs::read(target.directory.join(SegmentFile::new(base, kind).to_string()));
    let index = match read(FileKind::TxnIndex) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(_) => return None,
    };

    let snapshot = read(FileKind::Snapshot).ok();
    let open_transactions = snapshot
        .and_then(|bytes| OpenTransactions::of_snapshot(&bytes))
        .unwrap_or_else(|| OpenTransactions::none_known(base));
    Some(Tracker::new(base, open_transactions, &index))
}

impl Scrubber {
    /// Has the shard check an index that disagrees with the markers. The shard reads the files
    /// again, so one bad reading or a swap by the cleaner changes nothing.
    pub(super) fn judge_txn_index(&self, id: PartitionRef, target: &Target, mut tracker: Tracker) {
        let segment = target.segment;
        let is_index_right = tracker.finish(segment.next_base);
        if is_index_right {
            return;
        }
        self.on_shard_of(id, move |broker| {
            let Some(partition) = broker.open_partition(id.topic, id.partition) else { return };
            // In a damaged segment, the index may be the only remaining record of a marker.
            let is_intact = partition.cell().log().corrupt_ranges_of(segment.base).next().is_none();
            if is_intact {
                partition.confirm_again(segment.base);
            }
        });
    }
}
