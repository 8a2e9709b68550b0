//! Tests a log start that no checksum vouches for against the partition's folder.
//!
//! Kafka and earlier releases move the first entry of `leader-epoch-checkpoint` up to each new log
//! start, at once and without waiting for it. So that file is a second witness, and it travels with
//! the folder. It may lag after a crash, and an operator who sets a start by hand leaves it alone,
//! so its word counts only together with another sign.
//!
//! A recovery point or high watermark below the start is no such sign: Kafka writes the three files
//! at different times. Nor are segments below the start, which stay until the next retention pass.

use std::collections::BTreeSet;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use crate::format::batch::HEADER_BYTES;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::scan::{self, Scan, Window};
use crate::format::{checkpoint, flipped_bit, index};
use crate::internals::fs;
use crate::units::{Offset, Position, u64_of, usize_of};

/// No more is read of one file.
const READ_BYTES_MAX: u64 = 10 << 20;

/// A line of the log starts, and what else the data directory says.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub start: Offset,
    pub recovery_point: Option<Offset>,
    pub was_clean: bool,
}

/// Where the folder with segments of these bases starts, if it speaks against the claim. Blocks.
pub(super) fn refute(folder: &Path, bases: &BTreeSet<Offset>, claim: Claim) -> Option<Offset> {
    let first = *bases.first()?;
    let last = *bases.last()?;
    let noted = noted_start(folder);
    let own = noted.unwrap_or(first).max(first);
    if claim.start <= own {
        return None;
    }
    let digits = |offset: Offset| offset.to_string().into_bytes();
    let is_flipped =
        first < own && flipped_bit::is_within_a_bit(&digits(own), &digits(claim.start));
    let removes_segment = bases.iter().any(|base| own < *base && *base <= claim.start);
    if noted.is_some() && removes_segment && (claim.was_clean || is_flipped) {
        return Some(own);
    }
    // A folder that ends before its recovery point is older than the checkpoints.
    let reached = claim.recovery_point.filter(|_| noted.is_some()).unwrap_or(claim.start);
    let reached = reached.max(claim.start);
    (last < reached && end(folder, last)? < reached).then_some(own)
}

/// Where the folder's leader epochs begin. Blocks.
pub fn noted_start(folder: &Path) -> Option<Offset> {
    Some(noted_epochs(folder)?.first()?.start)
}

/// The folder's leader epochs, unless their file is missing, empty or damaged. Blocks.
pub(super) fn noted_epochs(folder: &Path) -> Option<Vec<checkpoint::EpochStart>> {
    let text = read(&folder.join(checkpoint::EPOCHS_NAME), 0, READ_BYTES_MAX)?;
    checkpoint::parse_epochs(&text).ok().filter(|_| !text.is_empty())
}

/// The offset after the last batch of a segment; `None` if damage or a torn write hides it.
fn end(folder: &Path, base: Offset) -> Option<Offset> {
    let path = |kind| folder.join(SegmentFile::new(base, kind).to_string());
    let length = fs::metadata(path(FileKind::Log)).ok()?.len();
    // A crash leaves the index at its full length, and no batch has two entries.
    let entries_max = length / u64_of(HEADER_BYTES) * u64_of(index::OFFSET_ENTRY_BYTES);
    let entries = read(&path(FileKind::Index), 0, entries_max).unwrap_or_default();
    let entry = index::offset_entries(&entries[..index::offset_index_used(&entries)]).next_back();
    let from = Position(entry.map_or(0, |it| u64::from(it.position)));
    let bytes = read(&path(FileKind::Log), from.0, length.checked_sub(from.0)?)?;
    let window = Window { bytes: &bytes, at: from };
    let mut at = from;
    let mut end = base;
    while let Scan::Batch { header, next, .. } = scan::batch_at(window, at, Position(length)) {
        (at, end) = (next, header.last_offset().filter(|it| end <= *it)? + 1);
    }
    // A preallocated file ends in zeros.
    let rest = &bytes[usize_of((at - from).0)..];
    let is_over = at.0 == length || HEADER_BYTES <= rest.len();
    let has_met_entry = entry.is_none_or(|it| it.offset(base) < end);
    (is_over && has_met_entry && rest.iter().all(|it| *it == 0)).then_some(end)
}

fn read(path: &Path, at: u64, length: u64) -> Option<Vec<u8>> {
    let mut file = fs::open(Some(path).filter(|it| fs::is_file(it))?).ok()?;
    file.seek(SeekFrom::Start(at)).ok()?;
    let mut bytes = Vec::new();
    file.take(length.min(READ_BYTES_MAX)).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}
