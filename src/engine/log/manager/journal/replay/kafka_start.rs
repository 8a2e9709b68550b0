//! Undoes the appends that a mistaken start of Kafka has made to the metadata log.
//!
//! Kafka's controller elects itself and registers the node before Kafka's broker finds the *guard
//! folder* and refuses the directory. That folder exists to keep Kafka from serving segments that
//! lack records. After a power cut, the controller's records take the place of changes that only
//! the journal has. No client was told of Kafka's records, so the replay moves them to `.foreign`
//! files and writes the journal's records instead.

use std::path::Path;

use super::partition_writes::ForeignBatch;
use crate::format::batch::{BatchHeader, Codec};
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::metadata_log::{SnapshotId, is_lifecycle_record};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::record::RecordsIter;
use crate::format::scan::{self, Scan, Window};
use crate::format::{batch, journal_count};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::strangers::FOREIGN_SUFFIX;
use crate::units::{ByteCount, Offset, Position};

/// A mere start of Kafka appends no more than this to one segment.
const APPENDED_BYTES_MAX: u64 = 4 << 20;

/// The bytes that Kafka has appended to one segment. They reach to the end of its `.log`.
#[derive(Clone, Copy)]
struct ForeignTail {
    segment: Offset,
    from: Position,
    end: Position,
}

impl ForeignTail {
    fn log_name(self) -> String {
        SegmentFile::new(self.segment, FileKind::Log).to_string()
    }

    /// Returns the name of the `.foreign` file that the bytes move to.
    fn foreign_name(self) -> String {
        format!("{:020}-{}{FOREIGN_SUFFIX}", self.segment.0, self.from.0)
    }
}

/// Durably removes the batch `foreign` and all later batches from the metadata log in `folder`.
/// `files` must point at the root of the data directory.
///
/// Returns `false`, and changes nothing, if a client may have been told of one of these batches.
pub(super) fn undo(
    files: &mut Files<'_>,
    folder: &Path,
    foreign: ForeignBatch,
) -> Result<bool, OpenError> {
    let listing = files.list()?;
    let has_guard = listing.iter().any(|entry| entry.name == journal_count::KAFKA_GUARD_NAME);

    let root = std::mem::replace(&mut files.directory, folder.into());
    let result = undo_in_folder(files, foreign, has_guard);
    files.directory = root;
    result
}

/// Does the work of `undo`, while `files` points at the metadata log's folder. `has_guard` says
/// that the data directory has the guard folder, so Kafka cannot have served any client.
fn undo_in_folder(
    files: &mut Files<'_>,
    foreign: ForeignBatch,
    has_guard: bool,
) -> Result<bool, OpenError> {
    let Some(foreign_start) = foreign.at else { return Ok(false) };
    let listing = files.list()?;

    // Kafka has written to the segment of the foreign batch, and has created all later segments.
    let mut tails = Vec::new();
    let mut derived_files = Vec::new();
    for entry in &listing {
        let Some(file) = SegmentFile::parse(&entry.name) else { continue };
        if file.suffix != Suffix::None || file.base < foreign.segment {
            continue;
        }
        if file.kind == FileKind::Log {
            let from = if file.base == foreign.segment { foreign_start } else { Position(0) };
            tails.push(ForeignTail { segment: file.base, from, end: Position(entry.length.0) });
        } else {
            derived_files.push(file);
        }
    }

    // Without the guard, only the records themselves can show that no client has changed anything.
    if !has_guard {
        for &tail in &tails {
            if !has_only_lifecycle_records(files, tail)? {
                return Ok(false);
            }
        }
    }

    // The files that describe the foreign batches go first, so that after a crash the next replay
    // still finds the conflict. Recovery rebuilds those that are needed.
    for entry in &listing {
        let Some(snapshot) = SnapshotId::parse(&entry.name) else { continue };
        if snapshot.end > foreign.offset {
            files.rename(&entry.name, &format!("{}{FOREIGN_SUFFIX}", entry.name))?;
        }
    }
    for file in derived_files {
        files.remove(&file.to_string())?;
    }
    files.remove(EPOCHS_NAME)?;
    files.sync_directory()?;

    for tail in tails.into_iter().rev() {
        if tail.segment == foreign.segment {
            split_off_tail(files, tail)?;
        } else {
            files.rename(&tail.log_name(), &tail.foreign_name())?;
            files.sync_directory()?;
        }
    }
    Ok(true)
}

/// Copies a tail to its `.foreign` file, and then truncates the segment before the tail.
fn split_off_tail(files: &mut Files<'_>, tail: ForeignTail) -> Result<(), OpenError> {
    let file = files.create(&tail.log_name())?;
    files.copy(file, tail.from, tail.end, &tail.foreign_name())?;
    files.sync_directory()?;
    files.truncate(file, ByteCount(tail.from.0))?;
    files.close(file)
}

/// Whether a tail consists of whole batches that a controller writes without a client's request.
fn has_only_lifecycle_records(files: &mut Files<'_>, tail: ForeignTail) -> Result<bool, OpenError> {
    let length = (tail.end - tail.from).0;
    if length > APPENDED_BYTES_MAX {
        return Ok(false);
    }
    let bytes = files.read_range(&tail.log_name(), tail.from.0, length)?;
    let window = Window { bytes: &bytes, at: tail.from };

    let mut at = tail.from;
    while let Scan::Batch { header, next, .. } = scan::batch_at(window, at, tail.end) {
        if !is_lifecycle_batch(&header, scan::bytes_of(window, at, &header)) {
            return Ok(false);
        }
        at = next;
    }
    Ok(at == tail.end)
}

/// Whether a batch is a control batch, or is uncompressed and has only lifecycle records.
fn is_lifecycle_batch(header: &BatchHeader, batch_bytes: &[u8]) -> bool {
    if header.is_control() {
        return true;
    }
    if header.codec() != Ok(Codec::None) {
        return false;
    }
    let payload = batch_bytes.get(batch::HEADER_BYTES..).unwrap_or_default();
    RecordsIter::new(header, payload).all(|record| match record {
        Ok(record) => record.value.is_some_and(is_lifecycle_record),
        Err(_) => false,
    })
}
