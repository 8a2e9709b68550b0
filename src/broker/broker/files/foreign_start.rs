//! Tests a log start that no checksum vouches for against the partition's folder.
//!
//! Kafka and earlier releases move the first entry of `leader-epoch-checkpoint` up to each new log
//! start. They do so at once, but do not wait for the write. That file is therefore a second record
//! of the log start, and it travels with the folder. It may lag after a crash, and an operator who
//! sets a start by hand leaves it alone, so it refutes a start only together with other evidence.
//!
//! A recovery point or high watermark below the start is no such evidence, because Kafka writes the
//! three files at different times. Nor are segments below the start, which stay until the next
//! retention pass.

use std::collections::BTreeSet;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use crate::format::batch::HEADER_BYTES;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::scan::{self, Scan, Window};
use crate::format::{checkpoint, flipped_bit, index};
use crate::internals::fs;
use crate::units::{Offset, Position, u64_of, usize_of};

/// The most bytes that are read of one file.
const READ_BYTES_MAX: u64 = 10 << 20;

/// A partition's line in `log-start-offset-checkpoint`, with the facts that help to test it.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    /// The log start according to the line.
    pub start: Offset,
    /// The partition's recovery point, according to its checkpoint file.
    pub recovery_point: Option<Offset>,
    /// Whether the last run ended with a clean shutdown.
    pub was_clean: bool,
}

/// Returns the folder's own log start if the folder contradicts the claim. `bases` are the base
/// offsets of the folder's segments. Blocks.
pub(super) fn refute(folder: &Path, bases: &BTreeSet<Offset>, claim: Claim) -> Option<Offset> {
    let first_base = *bases.first()?;
    let last_base = *bases.last()?;
    let epochs_start = noted_start(folder);
    let has_epochs = epochs_start.is_some();
    let folder_start = epochs_start.unwrap_or(first_base).max(first_base);
    if claim.start <= folder_start {
        return None;
    }

    // The leader epochs prevent the removal of a segment if they cannot be lagging, or if the claim
    // looks like their start with a flipped bit.
    let digits = |offset: Offset| offset.to_string().into_bytes();
    let is_flipped = first_base < folder_start
        && flipped_bit::is_within_a_bit(&digits(folder_start), &digits(claim.start));
    let removes_segment = bases.iter().any(|&base| folder_start < base && base <= claim.start);
    if has_epochs && removes_segment && (claim.was_clean || is_flipped) {
        return Some(folder_start);
    }

    // A folder that ends before the claimed start or its recovery point is older than the
    // checkpoints.
    let expected_end = match claim.recovery_point {
        Some(recovery_point) if has_epochs => recovery_point.max(claim.start),
        _ => claim.start,
    };
    if expected_end <= last_base {
        return None;
    }
    let log_end = segment_end(folder, last_base)?;
    (log_end < expected_end).then_some(folder_start)
}

/// The offset at which the folder's leader epochs begin. Blocks.
pub fn noted_start(folder: &Path) -> Option<Offset> {
    let epochs = noted_epochs(folder)?;
    epochs.first().map(|epoch| epoch.start)
}

/// The folder's leader epochs, unless their file is missing, empty or damaged. Blocks.
pub(super) fn noted_epochs(folder: &Path) -> Option<Vec<checkpoint::EpochStart>> {
    let text = read(&folder.join(checkpoint::EPOCHS_NAME), 0, READ_BYTES_MAX)?;
    if text.is_empty() {
        return None;
    }
    checkpoint::parse_epochs(&text).ok()
}

/// The offset after the last batch of a segment, or `None` if damage or a torn write hides it.
fn segment_end(folder: &Path, base: Offset) -> Option<Offset> {
    let log_path = folder.join(SegmentFile::new(base, FileKind::Log).to_string());
    let index_path = folder.join(SegmentFile::new(base, FileKind::Index).to_string());
    let log_length = fs::metadata(&log_path).ok()?.len();

    // A crash leaves the index at its preallocated length. No batch has two entries, so the length
    // of the log bounds the part of the index that is in use.
    let index_bytes_max = log_length / u64_of(HEADER_BYTES) * u64_of(index::OFFSET_ENTRY_BYTES);
    let index_bytes = read(&index_path, 0, index_bytes_max).unwrap_or_default();
    let used_bytes = &index_bytes[..index::offset_index_used(&index_bytes)];
    let last_entry = index::offset_entries(used_bytes).next_back();

    let tail_start = Position(last_entry.map_or(0, |entry| u64::from(entry.position)));
    let tail_length = log_length.checked_sub(tail_start.0)?;
    let tail = read(&log_path, tail_start.0, tail_length)?;
    let window = Window { bytes: &tail, at: tail_start };
    let mut at = tail_start;
    let mut end = base;
    while let Scan::Batch { header, next, .. } = scan::batch_at(window, at, Position(log_length)) {
        let last_offset = header.last_offset()?;
        if last_offset < end {
            return None;
        }
        end = last_offset + 1;
        at = next;
    }

    // The batches must be followed by the end of the file, or by the zeros of a preallocation.
    let rest = &tail[usize_of((at - tail_start).0)..];
    let is_at_file_end = at.0 == log_length;
    let is_at_zeros = HEADER_BYTES <= rest.len() && rest.iter().all(|&byte| byte == 0);
    let has_passed_last_entry = last_entry.is_none_or(|entry| entry.offset(base) < end);
    ((is_at_file_end || is_at_zeros) && has_passed_last_entry).then_some(end)
}

/// Reads at most `length` bytes of a regular file, from position `at` on.
fn read(path: &Path, at: u64, length: u64) -> Option<Vec<u8>> {
    if !fs::is_file(path) {
        return None;
    }
    let mut file = fs::open(path).ok()?;
    file.seek(SeekFrom::Start(at)).ok()?;
    let mut bytes = Vec::new();
    file.take(length.min(READ_BYTES_MAX)).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}
