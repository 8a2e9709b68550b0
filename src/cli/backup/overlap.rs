//! Compares two copies of a log at the last offset that both have.
//!
//! An old copy of a data directory gives out the same offsets again, so its ends alone say nothing
//! once it has run. Logs only grow, so one batch that both have vouches for those before it.

use std::convert::Infallible;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use super::{files, source};
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::units::u64_of;

/// How a log relates to an earlier copy of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Overlap {
    /// It has the last batch of the earlier copy.
    Continues,
    /// It has another batch at this offset.
    DiffersAt(u64),
    /// Retention, compaction or damage have left nothing that would tell.
    #[default]
    Unknown,
}

/// Compares the folder `later` with the folder `earlier`, whose records count up to `end`.
pub fn compare(earlier: &Path, later: &Path, end: u64) -> Overlap {
    let last = |folder, end| Ok::<_, Infallible>(last_batch_before(folder, end));
    let Ok(overlap) = compare_by(|it| last(earlier, it), |it| last(later, it), end);
    overlap
}

/// Compares two logs, given for each a function that finds its last batch before an offset.
pub fn compare_by<E>(
    earlier: impl FnOnce(u64) -> Result<Option<BatchHeader>, E>,
    later: impl FnOnce(u64) -> Result<Option<BatchHeader>, E>,
    end: u64,
) -> Result<Overlap, E> {
    // Compaction only removes batches, so the earlier copy has each one that the later still has.
    let Some(batch) = later(end)? else { return Ok(Overlap::Unknown) };
    let base = batch.base().unwrap_or_default().0;
    Ok(match earlier(base + 1)?.filter(|it| base < next_offset(it)) {
        Some(original) if !is_same_batch(&original, &batch) => Overlap::DiffersAt(base),
        Some(_) if end <= next_offset(&batch) => Overlap::Continues,
        Some(_) | None => Overlap::Unknown,
    })
}

/// The offset after a folder's last batch; `None` if it has none that can be read.
pub fn end_of(folder: &Path) -> Option<u64> {
    last_batch_before(folder, u64::MAX).as_ref().map(next_offset)
}

/// Compaction keeps a batch's offsets and producer. It changes the checksum only by removing
/// records, or by setting the time at which tombstones go.
fn is_same_batch(one: &BatchHeader, other: &BatchHeader) -> bool {
    let identity =
        |it: &BatchHeader| (it.base_offset, it.last_offset_delta, it.producer_id, it.base_sequence);
    let is_compacted = one.record_count != other.record_count
        || one.has_delete_horizon() != other.has_delete_horizon();
    identity(one) == identity(other) && (one.crc == other.crc || is_compacted)
}

fn next_offset(header: &BatchHeader) -> u64 {
    header.last_offset().map_or(0, |it| it.0 + 1)
}

/// The header of the last batch that begins before `end`.
fn last_batch_before(folder: &Path, end: u64) -> Option<BatchHeader> {
    let segments = source::logs(folder, &files::names(folder).ok()?);
    let mut newest_first = segments.iter().rev().filter(|(base, _)| base.0 < end);
    newest_first.find_map(|(_, path)| {
        let mut reader = BufReader::new(File::open(path).ok()?);
        last_header(end, |skipped, header| {
            reader.seek_relative(i64::try_from(skipped).ok()?).ok()?;
            reader.read_exact(header).ok()
        })
    })
}

/// The last header before `end` in one segment. `read` skips some bytes and fills its buffer with
/// the next ones. The search ends at the first bytes that are no header of message format 2.
pub fn last_header(
    end: u64,
    mut read: impl FnMut(u64, &mut [u8]) -> Option<()>,
) -> Option<BatchHeader> {
    let mut rest = 0;
    let mut bytes = [0; HEADER_BYTES];
    let headers = std::iter::from_fn(|| {
        read(rest, &mut bytes)?;
        let header = BatchHeader::decode(&bytes).ok()?;
        rest = header.size.0.checked_sub(u64_of(HEADER_BYTES))?;
        Some(header)
    });
    headers.take_while(|it| it.base().is_some_and(|base| base.0 < end)).last()
}
