//! Reads the parts of a partition's segments that an explanation needs: their names, their lengths,
//! their indexes, and the batches at both ends.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use super::ExplainError;
use crate::disk::log_file::{LogFile, LogFileError, read_whole};
use crate::format::batch::MAGIC_V2;
use crate::format::index::{self, OffsetEntry, TimeEntry};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::inspect::dump;
use crate::log::segments::list::SegmentInfo;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Timestamp, u64_of};

/// The place, the offsets and the timestamps of a batch in any message format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batch {
    pub at: u64,
    pub size: u64,
    pub first_offset: i64,
    pub last_offset: i64,
    /// The timestamp of the batch's first record, according to its header.
    pub first_timestamp: i64,
    pub max_timestamp: i64,
}

#[derive(Debug)]
pub struct Segment {
    pub base: i64,
    /// The path of the `.log`.
    pub path: PathBuf,
    /// The position after the last whole batch. In a sealed segment, this is the file's length.
    batch_bytes: u64,
    pub offset_index: Vec<OffsetEntry>,
    pub time_index: Vec<TimeEntry>,
    pub first_batch: Option<Batch>,
    last_batch: Option<Batch>,
    /// This is -1 if no record has a timestamp.
    pub max_timestamp: i64,
    /// The last offset of the batch that has `max_timestamp`.
    pub offset_of_max_timestamp: i64,
    /// The modification time of the `.log`, in ms since 1970.
    modified_ms: i64,
}

impl Segment {
    /// Returns the total size of the segment's batches.
    pub fn bytes(&self) -> u64 {
        self.batch_bytes
    }

    /// Returns the offset after the segment's last record.
    pub fn end(&self) -> i64 {
        self.last_batch.map_or(self.base, |batch| batch.last_offset + 1)
    }

    /// Describes the segment in the form that the log's retention code takes.
    pub fn info(&self, next_base: i64) -> SegmentInfo {
        SegmentInfo {
            base: Offset::from_wire(self.base).unwrap_or_default(),
            size: ByteCount(self.batch_bytes),
            largest_timestamp: Timestamp(self.max_timestamp),
            modified_ms: self.modified_ms,
            next_base: Offset::from_wire(next_base).unwrap_or_default(),
        }
    }

    /// Returns the last entry of the offset index at or below `offset`, with the entry's number.
    pub fn floor(&self, offset: i64) -> Option<(usize, OffsetEntry)> {
        let is_at_or_below =
            |entry: &OffsetEntry| self.base + i64::from(entry.relative_offset) <= offset;
        let number = self.offset_index.partition_point(is_at_or_below).checked_sub(1)?;
        Some((number, self.offset_index[number]))
    }
}

/// Reads all segments of a folder, oldest first.
///
/// # Errors
/// [`ExplainError::Read`], [`ExplainError::File`].
pub fn read(folder: &Path) -> Result<Vec<Segment>, ExplainError> {
    let read_error = |error| ExplainError::Read { path: folder.to_owned(), error };
    let mut logs = Vec::new();
    for entry in fs::read_dir(folder).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some(SegmentFile { base, kind: FileKind::Log, suffix: Suffix::None }) =
            SegmentFile::parse(name)
        {
            logs.push((base.to_wire(), path));
        }
    }
    logs.dyn_sort();

    let mut segments = Vec::new();
    for (base, path) in logs {
        segments.push(read_segment(base, path)?);
    }
    Ok(segments)
}

fn read_segment(base: i64, path: PathBuf) -> Result<Segment, LogFileError> {
    let mut log = LogFile::open(&path)?;
    let modified_ms = modified_ms(&path).unwrap_or(0);
    let offset_bytes = read_whole(&path.with_extension("index")).unwrap_or_default();
    let time_bytes = read_whole(&path.with_extension("timeindex")).unwrap_or_default();
    let offset_bytes = &offset_bytes[..index::offset_index_used(&offset_bytes)];
    let time_bytes = &time_bytes[..index::time_index_used(&time_bytes)];
    let mut segment = Segment {
        base,
        path,
        batch_bytes: 0,
        offset_index: index::offset_entries(offset_bytes).collect(),
        time_index: index::time_entries(time_bytes).collect(),
        first_batch: read_batch(&mut log, 0)?,
        last_batch: None,
        max_timestamp: -1,
        offset_of_max_timestamp: base,
        modified_ms,
    };
    if let Some(entry) = segment.time_index.last() {
        segment.max_timestamp = entry.timestamp;
        segment.offset_of_max_timestamp = base + i64::from(entry.relative_offset);
    }

    // The scan for the segment's end begins at the last index entry, if that points to a batch.
    let mut at = segment.offset_index.last().map_or(0, |entry| u64::from(entry.position));
    if log.length() < at || read_batch(&mut log, at)?.is_none() {
        at = 0;
    }
    while let Some(batch) = read_batch(&mut log, at)? {
        if segment.max_timestamp < batch.max_timestamp {
            segment.max_timestamp = batch.max_timestamp;
            segment.offset_of_max_timestamp = batch.last_offset;
        }
        segment.last_batch = Some(batch);
        at = batch.at + batch.size;
    }
    segment.batch_bytes = at;
    Ok(segment)
}

fn modified_ms(path: &Path) -> Option<i64> {
    let modified = fs::metadata(path).ok()?.modified().ok()?;
    let since_1970 = modified.duration_since(UNIX_EPOCH).ok()?;
    Some(i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX))
}

/// Reads the batch at a position. Returns `None` if no whole batch is there.
///
/// # Errors
/// [`LogFileError::Read`].
pub fn read_batch(log: &mut LogFile, at: u64) -> Result<Option<Batch>, LogFileError> {
    let frame = match log.batch(at, log.length()) {
        Ok(Some(frame)) => frame,
        Ok(None) | Err(LogFileError::Corrupt { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    if frame.magic < MAGIC_V2 {
        let old = dump::old_batch(log, frame)?;
        return Ok(Some(Batch {
            at,
            size: frame.size,
            first_offset: old.first_offset,
            last_offset: old.last_offset,
            first_timestamp: old.max_timestamp,
            max_timestamp: old.max_timestamp,
        }));
    }

    let header = match log.header(frame) {
        Ok((header, _has_valid_crc)) => header,
        Err(LogFileError::Corrupt { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    // The base timestamp is not that of the first record if the cleaner has stored a delete horizon
    // there, or if the broker has stamped the batch with the time of the append.
    let is_restamped = header.has_delete_horizon() || header.is_log_append_time();
    let first_timestamp = if is_restamped { header.max_timestamp } else { header.base_timestamp };
    Ok(Some(Batch {
        at,
        size: frame.size,
        first_offset: frame.offset,
        last_offset: frame.offset.wrapping_add(header.last_offset_delta.into()),
        first_timestamp: first_timestamp.0,
        max_timestamp: header.max_timestamp.0,
    }))
}

/// Returns the size of an index's *warm section*, in entries. Kafka searches these last entries
/// first, because they stay in the page cache.
pub fn warm_entries(entries: usize, entry_bytes: usize) -> u64 {
    const WARM_BYTES: usize = 8192;
    u64_of(entries.saturating_sub(1).min(WARM_BYTES / entry_bytes))
}
