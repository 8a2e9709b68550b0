//! Reads the metadata log that an earlier run of this broker or of Apache Kafka has left.
//! Everything here blocks.
//!
//! Nothing is changed or repaired. Reading ends at the first damage, because the controllers have
//! the whole log.

use std::path::Path;
use std::sync::Arc;

use super::applier::Applier;
use crate::broker::control::metadata_log::snapshot_files;
use crate::broker::files::log_files::{LogFiles, SegmentReader};
use crate::broker::metadata::image::Image;
use crate::disk::log_file::LogFile;
use crate::format::batch::BatchHeader;
use crate::internals::fs;
use crate::units::{ByteCount, Offset};

/// Kafka's controllers write no larger batch.
const BATCH_BYTES_MAX: ByteCount = ByteCount(8 << 20);

/// The metadata that the data directory had at the start.
#[derive(Clone, Debug)]
pub struct LocalCopy {
    /// The image before the copy's last batch.
    pub image: Arc<Image>,
    /// The offset after that batch.
    pub end: Offset,
    /// Whether all records are committed. Apache Kafka also writes those that are not.
    pub is_committed: bool,
}

/// A local log that has been read.
pub(super) struct LocalLog {
    pub copy: LocalCopy,
    /// The metadata before the last sound batch.
    pub applier: Applier,
    /// The header of that batch, by which the log is compared with the leader's. `None` if there
    /// is no batch after the newest snapshot.
    pub last: Option<BatchHeader>,
}

/// Reads the local metadata log. Returns `None` if it is missing or cannot be applied.
pub(super) fn read(directory: &Path) -> Option<LocalLog> {
    let mut applier = Applier::default();
    let mut snapshots = snapshot_files::newest(directory, 1, Offset::MAX).ok()?;
    if let Some(newest) = snapshots.sound.pop() {
        applier = applier.replaced_by(newest.id, newest.snapshot).ok()?;
    }

    let start = applier.end().offset;
    let files = LogFiles::list(directory).ok()?;
    let open = |path| {
        let log = fs::with_path(path, |path| LogFile::open(&path)).ok()?;
        Some(SegmentReader::new(log, BATCH_BYTES_MAX))
    };
    let segments = files.segments_from(start).unwrap_or_default();
    let readers = segments.iter().map_while(|(_, path)| open(path));
    let batches =
        readers.flat_map(|mut reader| std::iter::from_fn(move || reader.next_batch().ok()?));
    let batches_after_snapshot =
        batches.skip_while(|batch| batch.header().last_offset() < Some(start));

    // Each batch is applied when its successor has been read, so the last batch is never applied.
    let mut next = Some(start);
    let mut last = None;
    for batch in batches_after_snapshot {
        if batch.header().base() != next {
            break;
        }
        next = batch.header().last_offset().map(|last_offset| last_offset + 1);
        if let Some(previous) = last.replace(batch) {
            applier.apply(&previous).ok()?;
        }
    }

    // Only Apache Kafka writes this file.
    let is_committed = !fs::exists(directory.join("quorum-state"));
    let copy = LocalCopy { image: Arc::new(applier.image().clone()), end: next?, is_committed };
    Some(LocalLog { copy, applier, last: last.map(|batch| *batch.header()) })
}
