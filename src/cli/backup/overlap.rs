//! Compares two copies of a log at the last offset that both have.
//!
//! A server that runs on an old copy of a data directory assigns the same offsets again, so the end
//! offsets alone don't show lost records. Logs only grow: if two copies have the same batch, they
//! also agree on the batches before it.

use std::convert::Infallible;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use super::{files, source};
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::units::u64_of;

/// The relation of a log to an earlier copy of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Overlap {
    /// The log has the last batch of the earlier copy.
    Continues,
    /// The log has another batch at this offset than the earlier copy has.
    DiffersAt(u64),
    /// Retention, compaction or damage have left nothing that would tell.
    #[default]
    Unknown,
}

/// Compares the folder `later` with the folder `earlier`, whose records count up to `end`.
pub fn compare(earlier: &Path, later: &Path, end: u64) -> Overlap {
    let Ok(overlap) = compare_by::<Infallible>(
        |offset| Ok(last_batch_before(earlier, offset)),
        |offset| Ok(last_batch_before(later, offset)),
        end,
    );
    overlap
}

/// Compares two logs, given for each a function that finds its last batch before an offset.
pub fn compare_by<E>(
    earlier: impl FnOnce(u64) -> Result<Option<BatchHeader>, E>,
    later: impl FnOnce(u64) -> Result<Option<BatchHeader>, E>,
    end: u64,
) -> Result<Overlap, E> {
    // The batch is chosen in the later copy. Compaction only removes batches, so the earlier copy
    // has each batch that the later one still has.
    let Some(batch) = later(end)? else { return Ok(Overlap::Unknown) };
    let base = batch.base().unwrap_or_default().0;
    let Some(original) = earlier(base + 1)? else { return Ok(Overlap::Unknown) };
    if next_offset(&original) <= base {
        return Ok(Overlap::Unknown);
    }

    if !is_same_batch(&original, &batch) {
        Ok(Overlap::DiffersAt(base))
    } else if next_offset(&batch) >= end {
        Ok(Overlap::Continues)
    } else {
        Ok(Overlap::Unknown)
    }
}

/// The offset after a folder's last batch; `None` if it has none that can be read.
pub fn end_of(folder: &Path) -> Option<u64> {
    last_batch_before(folder, u64::MAX).as_ref().map(next_offset)
}

/// Compaction keeps a batch's offsets and producer. It changes the checksum only by removing
/// records, or by setting the time at which tombstones are deleted.
fn is_same_batch(one: &BatchHeader, other: &BatchHeader) -> bool {
    let has_same_identity = one.base_offset == other.base_offset
        && one.last_offset_delta == other.last_offset_delta
        && one.producer_id == other.producer_id
        && one.base_sequence == other.base_sequence;
    let is_compacted = one.record_count != other.record_count
        || one.has_delete_horizon() != other.has_delete_horizon();
    has_same_identity && (one.crc == other.crc || is_compacted)
}

fn next_offset(header: &BatchHeader) -> u64 {
    header.last_offset().map_or(0, |last| last.0 + 1)
}

/// The header of the last batch that begins before `end`.
fn last_batch_before(folder: &Path, end: u64) -> Option<BatchHeader> {
    let segments = source::segment_paths(folder, &files::names(folder).ok()?);
    let mut newest_first = segments.iter().rev().filter(|(base, _)| base.0 < end);
    newest_first.find_map(|(_, path)| {
        let mut reader = BufReader::new(File::open(path).ok()?);
        last_header(end, |skipped, header| {
            reader.seek_relative(i64::try_from(skipped).ok()?).ok()?;
            reader.read_exact(header).ok()
        })
    })
}

/// Finds the header of the last batch in one segment that begins before offset `end`.
///
/// `read` skips the given number of bytes, and fills its buffer with the next ones. The search ends
/// when `read` returns `None`, or at the first bytes that are no header of message format 2.
pub fn last_header(
    end: u64,
    mut read: impl FnMut(u64, &mut [u8]) -> Option<()>,
) -> Option<BatchHeader> {
    let mut last = None;
    let mut bytes = [0; HEADER_BYTES];
    let mut bytes_to_skip = 0;
    while read(bytes_to_skip, &mut bytes).is_some() {
        let Ok(header) = BatchHeader::decode(&bytes) else { break };
        let Some(payload_bytes) = header.size.0.checked_sub(u64_of(HEADER_BYTES)) else { break };
        if header.base().is_none_or(|base| base.0 >= end) {
            break;
        }
        last = Some(header);
        bytes_to_skip = payload_bytes;
    }
    last
}
