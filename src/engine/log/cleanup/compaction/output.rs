//! Builds the cleaned segment that replaces a group of segments: its batches and its indexes.

use bytes::{Bytes, BytesMut};

use super::round::CleanError;
use crate::disk::plan::Parts;
use crate::disk::{FileId, Step};
use crate::format::batch::BatchHeader;
use crate::format::index::OFFSET_ENTRY_BYTES;
use crate::log::config::LogConfig;
use crate::log::producers::Ended;
use crate::log::segments::segment::{IndexBytes, Largest, relative};
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of};

/// The largest size of a `.log`, because Kafka's positions have 31 bits.
const LOG_BYTES_MAX: u64 = (1 << 31) - 1;

/// A segment under construction. As in an active segment, the state in memory is ahead of the file.
#[derive(Debug)]
pub(super) struct Output {
    pub base: Offset,
    pub file: FileId,
    /// The size of the `.log`, including the bytes that are still `unwritten`.
    pub size: ByteCount,
    pub index: IndexBytes,
    pub largest: Largest,
    /// The max timestamp of the first batch.
    pub first_timestamp: Option<Timestamp>,
    /// The aborted transactions whose markers are kept.
    pub aborted: Vec<Ended>,
    bytes_since_index_entry: u64,
    /// The batches that were appended since the last write step.
    unwritten: BytesMut,
}

impl Output {
    pub fn new(base: Offset, file: FileId) -> Output {
        Output {
            base,
            file,
            size: ByteCount(0),
            index: IndexBytes::default(),
            largest: Largest::none(base),
            first_timestamp: None,
            aborted: Vec::new(),
            bytes_since_index_entry: 0,
            unwritten: BytesMut::new(),
        }
    }

    /// Appends a batch, and indexes it by the same rule as any append (`LogSegment#append`).
    ///
    /// # Errors
    /// [`CleanError::TooFar`] or [`CleanError::TooLong`] if the group does not fit one segment.
    pub fn append(&mut self, batch: &[u8], config: &LogConfig) -> Result<(), CleanError> {
        let header = BatchHeader::decode(batch).map_err(|error| self.damaged(error.into()))?;
        let last_offset = match header.last_offset() {
            Some(offset) if relative(self.base, offset).is_some() => offset,
            _ => return Err(CleanError::TooFar { segment: self.base }),
        };
        if self.size.0 + header.size.0 > LOG_BYTES_MAX {
            return Err(CleanError::TooLong { segment: self.base });
        }

        if header.max_timestamp > self.largest.timestamp {
            self.largest = Largest { timestamp: header.max_timestamp, offset: last_offset };
        }
        let is_entry_due = self.bytes_since_index_entry > config.index_interval_bytes.0;
        if is_entry_due && self.index_has_room(config) {
            self.index.push_offset(self.base, last_offset, Position(self.size.0));
            self.index.push_time(self.base, self.largest);
            self.bytes_since_index_entry = 0;
        }

        self.bytes_since_index_entry += header.size.0;
        self.first_timestamp.get_or_insert(header.max_timestamp);
        self.size += header.size;
        self.unwritten.extend_from_slice(batch);
        Ok(())
    }

    /// Whether the offset index has room for another entry. It can fill up if the index interval
    /// was lowered after the input segments were written. A sparser index is still correct.
    fn index_has_room(&self, config: &LogConfig) -> bool {
        let bytes_with_entry = u64_of(self.index.offsets.len() + OFFSET_ENTRY_BYTES);
        bytes_with_entry <= config.segment_index_bytes.0
    }

    fn damaged(&self, error: super::FilterError) -> CleanError {
        CleanError::Damaged { segment: self.base, at: Position(self.size.0), error }
    }

    /// Returns the step that writes the batches which were appended since the last call, if any.
    pub fn take_write_step(&mut self) -> Option<Step> {
        if self.unwritten.is_empty() {
            return None;
        }
        let bytes = Bytes::from(std::mem::take(&mut self.unwritten));
        let at = Position(self.size.0 - u64_of(bytes.len()));
        Some(Step::Write { file: self.file, at, parts: Parts::from_iter([bytes]) })
    }

    /// Adds the final entry of the time index, which has the segment's largest timestamp.
    pub fn close(&mut self) {
        self.index.push_time(self.base, self.largest);
    }
}
