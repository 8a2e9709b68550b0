//! Whether a sealed segment's `.txnindex` agrees with its markers. The shard rebuilds it.

use std::io::ErrorKind;

use super::{Id, Scrubber, Target};
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::log::recovery::{OpenTransactions, Tracker};

/// What compares the index while the batches go by. `None` if it can't be judged now.
pub fn tracker(target: &Target) -> Option<Tracker> {
    if target.active.is_some() {
        return None;
    }
    let base = target.segment.base;
    let read = |kind| fs::read(target.directory.join(SegmentFile::new(base, kind).to_string()));
    let index = match read(FileKind::TxnIndex) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.ok()?,
    };
    let open = read(FileKind::Snapshot).ok().and_then(|it| OpenTransactions::of_snapshot(&it));
    Some(Tracker::new(base, open.unwrap_or_else(|| OpenTransactions::none_known(base)), &index))
}

impl Scrubber {
    /// Has the shard look at an index that disagrees. It reads the files again, so one bad reading
    /// or a swap by the cleaner changes nothing.
    pub(super) fn judge_txn_index(
        &self,
        id: Id,
        target: &Target,
        mut tracker: Tracker,
    ) -> Option<()> {
        let segment = target.segment;
        if tracker.finish(segment.next_base) {
            return Some(());
        }
        self.ask(self.shard_of(id), move |broker| {
            let partition = broker.open_partition(id.0, id.1)?;
            // Beside damage, the index may be the only witness of a marker.
            let is_whole = partition.cell().log().corrupt_ranges_of(segment.base).next().is_none();
            is_whole.then(|| partition.confirm_again(segment.base))
        })?
    }
}
