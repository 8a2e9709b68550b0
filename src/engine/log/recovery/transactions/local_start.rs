//! Replaces a lost snapshot at the local start of a tiered log.
//!
//! A transaction may have its records in the bucket and its marker on the disk. Only that snapshot
//! tells a replay of it, so without one its abort would be dropped from the `.txnindex`.

use std::collections::BTreeMap;

use super::folder::{self, Folder};
use super::tracker;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::units::{Offset, ProducerEpoch, Timestamp};

/// Unless the snapshot at `base` is valid, writes one from the later snapshots and the listed
/// aborts. Returns whether it did.
pub(in crate::log::recovery) fn replace_lost_snapshot(
    files: &mut Files<'_>,
    base: Offset,
    now: Timestamp,
) -> Result<bool, OpenError> {
    if folder::snapshot(files, base)?.is_some() {
        return Ok(false);
    }
    let Folder { spans, snapshots } = Folder::list(files)?;
    let mut producers = BTreeMap::new();
    for at in snapshots.into_iter().rev().take_while(|it| base < *it) {
        let bytes = folder::read_whole(files, at, FileKind::Snapshot)?;
        for entry in producer_snapshot::decode(&bytes).unwrap_or_default() {
            let batch = entry.batch.filter(|it| it.last_offset < base);
            let transaction = entry.transaction.filter(|it| *it < base);
            if batch.is_some() || transaction.is_some() {
                producers.insert(entry.producer_id, ProducerEntry { batch, transaction, ..entry });
            }
        }
    }
    for span in spans {
        let index = folder::read_whole(files, span.base, FileKind::TxnIndex)?;
        for ended in tracker::entries(&index).into_iter().filter(|it| it.first_offset < base) {
            // The replay of its marker gives the producer its epochs.
            let entry = producers.entry(ended.producer_id).or_insert(ProducerEntry {
                producer_id: ended.producer_id,
                epoch: ProducerEpoch(0),
                coordinator_epoch: -1,
                timestamp: now,
                batch: None,
                transaction: None,
            });
            entry.transaction = Some(ended.first_offset);
        }
    }
    let entries = Vec::from_iter(producers.into_values());
    let name = SegmentFile::new(base, FileKind::Snapshot).to_string();
    files.replace(&name, producer_snapshot::encode(&entries, entries.len())).map(|()| true)
}
