//! Replaces a lost snapshot at the local start of a tiered log, which is its first offset on disk.
//!
//! A transaction may have its records in the bucket and its marker on the disk. A replay of the
//! local segments learns of such a transaction only from the snapshot at the local start. Without
//! that snapshot, the transaction's abort would be dropped from the `.txnindex`.

use std::collections::BTreeMap;

use super::folder::{self, Folder};
use super::tracker;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::units::{Offset, ProducerEpoch, Timestamp};

/// Unless the snapshot at `base` is valid, writes a new one from the later snapshots and the
/// `.txnindex` files. Returns whether a snapshot was written.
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

    // Later snapshots may still have a batch or a transaction from before `base`. They are read
    // newest first, so that the snapshot nearest to `base` has the last word.
    for snapshot_offset in snapshots.into_iter().rev().take_while(|&offset| base < offset) {
        let bytes = folder::read_whole(files, snapshot_offset, FileKind::Snapshot)?;
        for entry in producer_snapshot::decode(&bytes).unwrap_or_default() {
            let batch = entry.batch.filter(|batch| batch.last_offset < base);
            let transaction = entry.transaction.filter(|&first_offset| first_offset < base);
            if batch.is_some() || transaction.is_some() {
                producers.insert(entry.producer_id, ProducerEntry { batch, transaction, ..entry });
            }
        }
    }

    // An aborted transaction that began before `base` was open there.
    for span in spans {
        let index = folder::read_whole(files, span.base, FileKind::TxnIndex)?;
        for aborted in tracker::entries(&index) {
            if base <= aborted.first_offset {
                continue;
            }
            // The epochs are placeholders. The replay of the abort marker sets the real ones.
            let entry = producers.entry(aborted.producer_id).or_insert(ProducerEntry {
                producer_id: aborted.producer_id,
                epoch: ProducerEpoch(0),
                coordinator_epoch: -1,
                timestamp: now,
                batch: None,
                transaction: None,
            });
            entry.transaction = Some(aborted.first_offset);
        }
    }

    let entries: Vec<ProducerEntry> = producers.into_values().collect();
    let name = SegmentFile::new(base, FileKind::Snapshot).to_string();
    files.replace(&name, producer_snapshot::encode(&entries, entries.len()))?;
    Ok(true)
}
