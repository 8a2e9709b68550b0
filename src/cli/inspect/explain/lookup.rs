//! Shows the steps by which a broker finds an offset or a timestamp in a log.

use std::io::Write;

use super::ExplainError;
use super::picture::grouped;
use super::segments::{Batch, Segment, read_batch, warm_entries};
use super::time;
use crate::disk::log_file::LogFile;
use crate::format::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::units::u64_of;

/// The thing that a scan looks for.
#[derive(Clone, Copy)]
enum Target {
    Offset(i64),
    Timestamp(i64),
}

impl Target {
    fn is_reached_by(self, batch: &Batch) -> bool {
        match self {
            Target::Offset(offset) => offset <= batch.last_offset,
            Target::Timestamp(timestamp) => timestamp <= batch.max_timestamp,
        }
    }
}

/// Shows how an offset is looked up.
///
/// # Errors
/// [`ExplainError`].
pub fn offset(segments: &[Segment], offset: i64, out: &mut dyn Write) -> Result<(), ExplainError> {
    writeln!(out, "The way to offset {offset}")?;
    let Some(segment) = segments.iter().rfind(|segment| segment.base <= offset) else {
        let first = segments.first().map_or(0, |segment| segment.base);
        writeln!(out, "  it lies before the first segment, which begins with {first}")?;
        return Ok(());
    };
    let end = segments.last().map_or(0, Segment::end);
    if end <= offset {
        writeln!(out, "  nothing is there yet: the next record gets offset {end}")?;
        return Ok(());
    }

    writeln!(
        out,
        "  1. segment {}: the last one whose base offset is not above {offset} ({})",
        segment.base,
        segment.path.display(),
    )?;
    let from = show_index_lookup(segment, offset, out)?;
    show_scan(segment, from, Target::Offset(offset), out)
}

/// Shows the entry that the offset index has for `offset`, and returns the position at which the
/// scan begins.
fn show_index_lookup(
    segment: &Segment,
    offset: i64,
    out: &mut dyn Write,
) -> Result<u64, ExplainError> {
    let entries = segment.offset_index.len();
    let Some((number, entry)) = segment.floor(offset) else {
        writeln!(
            out,
            "  2. index: none of its {entries} entries is at or below {offset}, so the scan begins \
             at position 0 (the first batch of a segment never has an entry)",
        )?;
        return Ok(0);
    };

    let warm = warm_entries(entries, OFFSET_ENTRY_BYTES);
    let later_entries = u64_of(entries - 1 - number);
    let section = if later_entries <= warm { "warm" } else { "cold" };
    writeln!(
        out,
        "  2. index: entry {} of {entries} is the last one at or below {offset}: the batch that \
         ends with offset {} begins at position {}; it lies in the {section} section (the last \
         {warm} entries are searched first, since they stay in memory)",
        number + 1,
        segment.base + i64::from(entry.relative_offset),
        grouped(entry.position.into()),
    )?;
    Ok(entry.position.into())
}

/// Shows the last step of a lookup: the scan from position `from` to the first batch that reaches
/// the target.
fn show_scan(
    segment: &Segment,
    from: u64,
    target: Target,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    let step = match target {
        Target::Offset(_) => 3,
        Target::Timestamp(_) => 4,
    };
    let mut log = LogFile::open(&segment.path)?;
    let mut at = from;
    let mut skipped = 0_u64;
    let batch = loop {
        let Some(batch) = read_batch(&mut log, at)? else {
            writeln!(out, "  {step}. scan: no such batch up to the end of the segment")?;
            return Ok(());
        };
        if target.is_reached_by(&batch) {
            break batch;
        }
        skipped += 1;
        at = batch.at + batch.size;
    };

    writeln!(
        out,
        "  {step}. scan: {skipped} {} passed over ({} bytes); the batch at position {} has offsets \
         {} to {}, {} bytes, time {}",
        if skipped == 1 { "batch is" } else { "batches are" },
        grouped(at - from),
        grouped(batch.at),
        batch.first_offset,
        batch.last_offset,
        grouped(batch.size),
        time::utc(batch.max_timestamp),
    )?;
    if let Target::Offset(offset) = target
        && offset < batch.first_offset
    {
        writeln!(
            out,
            "     offset {offset} itself is gone (compaction); readers get the next record",
        )?;
    }
    Ok(())
}

/// Shows how the first record at or after a timestamp is looked up.
///
/// # Errors
/// [`ExplainError`].
pub fn timestamp(
    segments: &[Segment],
    timestamp: i64,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    writeln!(out, "The way to time {timestamp} ({} UTC)", time::utc(timestamp))?;
    let Some(segment) = segments.iter().find(|segment| timestamp <= segment.max_timestamp) else {
        writeln!(out, "  no record is that new")?;
        return Ok(());
    };
    writeln!(
        out,
        "  1. segment {}: the first one whose newest record is not older ({})",
        segment.base,
        time::utc(segment.max_timestamp),
    )?;

    let entries = segment.time_index.len();
    let old_enough = segment.time_index.partition_point(|entry| entry.timestamp <= timestamp);
    let from = if old_enough == 0 {
        writeln!(out, "  2. time index: none of its {entries} entries is that old")?;
        0
    } else {
        let entry = segment.time_index[old_enough - 1];
        let offset = segment.base + i64::from(entry.relative_offset);
        writeln!(
            out,
            "  2. time index: entry {old_enough} of {entries} says that nothing up to offset \
             {offset} is newer than {} (the last {} entries are searched first)",
            time::utc(entry.timestamp),
            warm_entries(entries, TIME_ENTRY_BYTES),
        )?;
        segment.floor(offset).map_or(0, |(_, offset_entry)| u64::from(offset_entry.position))
    };

    writeln!(out, "  3. index: the scan begins at position {}", grouped(from))?;
    show_scan(segment, from, Target::Timestamp(timestamp), out)
}
