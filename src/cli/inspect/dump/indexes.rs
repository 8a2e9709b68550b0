//! Dumps offset indexes and time indexes, and checks each against the segment's log as Kafka's tool
//! does.

use std::cmp::{Ordering, Reverse};
use std::path::{Path, PathBuf};

use super::items::Item;
use super::{DumpError, DumpOptions, Findings, Mismatch, Mismatches, Printer};
use super::{absolute, base_of, log, sibling, size_option};
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError, read_whole};
use crate::format::index::{OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry};

/// The size of the *warm section* at the end of an index. Kafka's `AbstractIndex` searches that
/// section first, because it stays in the page cache.
const WARM_BYTES: usize = 8192;

/// An index file in which every whole entry counts, including the zeros after the last real entry.
struct Index {
    path: PathBuf,
    base: i64,
    bytes: Vec<u8>,
}

/// An entry of an offset index, with its absolute offset.
#[derive(Clone, Copy)]
struct OffsetPosition {
    offset: i64,
    position: i64,
}

/// An entry of a time index, with its absolute offset.
#[derive(Clone, Copy)]
struct TimestampOffset {
    timestamp: i64,
    offset: i64,
}

impl Index {
    fn read(path: &Path) -> Result<Index, LogFileError> {
        let base = base_of(path)?;
        let bytes = read_whole(path).map_err(LogFileError::read(path))?;
        Ok(Index { path: path.to_owned(), base, bytes })
    }

    fn entry_bytes<const SIZE: usize>(&self, number: usize) -> &[u8; SIZE] {
        self.bytes[number * SIZE..].first_chunk().expect("the entry is there")
    }

    fn offset_entry_count(&self) -> usize {
        self.bytes.len() / OFFSET_ENTRY_BYTES
    }

    fn offset_entry(&self, number: usize) -> OffsetPosition {
        let entry = OffsetEntry::decode(self.entry_bytes(number));
        let offset = self.base.wrapping_add(signed(entry.relative_offset));
        OffsetPosition { offset, position: signed(entry.position) }
    }

    fn time_entry_count(&self) -> usize {
        self.bytes.len() / TIME_ENTRY_BYTES
    }

    fn time_entry(&self, number: usize) -> TimestampOffset {
        let entry = TimeEntry::decode(self.entry_bytes(number));
        let offset = self.base.wrapping_add(signed(entry.relative_offset));
        TimestampOffset { timestamp: entry.timestamp, offset }
    }

    /// Returns the position at which the scan for an offset begins. That is 0 for an offset before
    /// the first entry.
    ///
    /// The search takes exactly the steps of `AbstractIndex`. It includes the zeros after the last
    /// entry, so other steps could give another result.
    fn position_of(&self, offset: i64) -> i64 {
        let Some(last) = self.offset_entry_count().checked_sub(1) else { return 0 };
        let first_warm = last.saturating_sub(WARM_BYTES / OFFSET_ENTRY_BYTES);
        if self.offset_entry(first_warm).offset < offset {
            return self.binary_search(first_warm, last, offset);
        }
        if offset < self.offset_entry(0).offset {
            return 0;
        }
        self.binary_search(0, first_warm, offset)
    }

    /// Returns the position in the last entry at or below `offset`, among the entries `low..=high`.
    fn binary_search(&self, mut low: usize, mut high: usize, offset: i64) -> i64 {
        while low < high {
            let middle = (low + high).div_ceil(2);
            let entry = self.offset_entry(middle);
            match entry.offset.cmp(&offset) {
                Ordering::Equal => return entry.position,
                Ordering::Less => low = middle,
                Ordering::Greater => high = middle - 1,
            }
        }
        self.offset_entry(low).position
    }

    fn corrupt(&self, what: impl ToString) -> LogFileError {
        LogFileError::corrupt(&self.path, what)
    }

    /// Checks for the faults that make Kafka rebuild an offset index.
    fn check_offsets(&self) -> Result<(), LogFileError> {
        if let Some(last) = self.offset_entry_count().checked_sub(1) {
            self.check_last_offset(self.offset_entry(last).offset)?;
        }
        self.check_length(OFFSET_ENTRY_BYTES)
    }

    /// Checks for the faults that make Kafka rebuild a time index.
    fn check_times(&self) -> Result<(), LogFileError> {
        if let Some(last_number) = self.time_entry_count().checked_sub(1) {
            let first = self.time_entry(0);
            let last = self.time_entry(last_number);
            if last.timestamp < first.timestamp {
                return Err(self.corrupt(format!(
                    "Corrupt time index found: the last timestamp is {}, less than the first \
                     timestamp {}",
                    last.timestamp, first.timestamp
                )));
            }
            self.check_last_offset(last.offset)?;
        }
        self.check_length(TIME_ENTRY_BYTES)
    }

    fn check_last_offset(&self, last: i64) -> Result<(), LogFileError> {
        let base = self.base;
        if last < base {
            return Err(self.corrupt(format!(
                "Corrupt index found: the last offset is {last}, less than the base offset {base}"
            )));
        }
        Ok(())
    }

    fn check_length(&self, entry_bytes: usize) -> Result<(), LogFileError> {
        let length = self.bytes.len();
        if !length.is_multiple_of(entry_bytes) {
            return Err(self.corrupt(format!(
                "Index file is corrupt: {length} bytes are no multiple of {entry_bytes}"
            )));
        }
        Ok(())
    }
}

/// Interprets a field as Java does, which has no unsigned integers.
fn signed(number: u32) -> i64 {
    number.cast_signed().into()
}

/// Converts a position from an index, unless the position lies outside the log.
fn position_in(log: &LogFile, position: i64) -> Option<u64> {
    u64::try_from(position).ok().filter(|at| *at <= log.length())
}

/// Prints the entries of an offset index, and finds those that don't point to their batch.
///
/// # Errors
/// [`DumpError`].
pub fn dump_offsets(
    path: &Path,
    options: &DumpOptions,
    printer: &mut Printer<'_>,
    findings: &mut Findings,
) -> Result<(), DumpError> {
    let index = Index::read(path)?;
    let mut log = LogFile::open(&sibling(path, "log"))?;
    if index.offset_entry_count() == 0 {
        return printer.print(&Item::EmptyIndex(path));
    }
    if options.checks_sanity {
        index.check_offsets()?;
        return printer.print(&Item::SaneIndex(path));
    }

    let limit = size_option(path, "--max-message-size", options.max_message_bytes)?;
    for number in 0..index.offset_entry_count() {
        let OffsetPosition { offset, position } = index.offset_entry(number);
        // An index that was not trimmed has zeros after its last entry.
        if offset == index.base && number != 0 {
            break;
        }

        let length = log.length();
        let Some(at) = position_in(&log, position) else {
            let what =
                format!("entry {number} points to position {position}, the log has {length} bytes");
            return Err(index.corrupt(what).into());
        };
        let Some(frame) = log.batch(at, at.saturating_add(limit).min(length))? else {
            let what = format!(
                "entry {number} points to position {position}, where no whole batch begins \
                 within {limit} bytes (--max-message-size)"
            );
            return Err(index.corrupt(what).into());
        };

        let last_offset = log::last_offset(&mut log, frame)?;
        if last_offset != offset {
            findings.index_mismatches.entry(&absolute(path)).insert(Reverse(offset), last_offset);
        }
        if !options.verifies_only {
            printer.print(&Item::OffsetEntry { offset, position })?;
        }
    }
    Ok(())
}

/// Prints the entries of a time index, and finds those that match no batch.
///
/// # Errors
/// [`DumpError`].
pub fn dump_times(
    path: &Path,
    options: &DumpOptions,
    printer: &mut Printer<'_>,
    findings: &mut Findings,
) -> Result<(), DumpError> {
    let time_index = Index::read(path)?;
    let offset_index = Index::read(&sibling(path, "index"))?;
    let mut log = LogFile::open(&sibling(path, "log"))?;
    if options.checks_sanity {
        time_index.check_times()?;
        return printer.print(&Item::SaneIndex(path));
    }

    let report = |mismatches: &mut Mismatches, indexed: i64, other: i64| {
        mismatches.entry(&absolute(path)).push(Mismatch { indexed, other });
    };
    let mut batches = BatchCache::default();
    let mut previous_timestamp = -1;
    for number in 0..time_index.time_entry_count() {
        let TimestampOffset { timestamp, offset } = time_index.time_entry(number);
        // An index that was not trimmed has zeros after its last entry.
        if offset == time_index.base && number != 0 {
            break;
        }

        let position = offset_index.position_of(offset);
        let Some(from) = position_in(&log, position) else {
            let what = format!("an entry points to position {position}, beyond the log");
            return Err(offset_index.corrupt(what).into());
        };
        match batches.first_reaching(&mut log, from, offset)? {
            None => report(&mut findings.offsets_not_found, offset, -1),
            Some(batch) if batch.last_offset != offset => {
                report(&mut findings.offsets_not_found, offset, batch.last_offset);
            }
            Some(batch) => {
                let largest = log::largest_timestamp(&mut log, batch.frame)?;
                if largest != timestamp {
                    report(&mut findings.time_mismatches, timestamp, largest);
                }
                if timestamp <= previous_timestamp {
                    report(&mut findings.times_out_of_order, timestamp, previous_timestamp);
                }
            }
        }

        if !options.verifies_only {
            printer.print(&Item::TimeEntry { timestamp, offset })?;
        }
        previous_timestamp = timestamp;
    }
    Ok(())
}

/// The batches from one position to the end of a log.
///
/// Kafka's tool scans from every entry's position to the end of the log, and fails if the scan
/// does. The cache gives the same results, and scans a sound log only once.
#[derive(Default)]
struct BatchCache {
    batches: Vec<CachedBatch>,
}

#[derive(Clone, Copy)]
struct CachedBatch {
    frame: BatchFrame,
    last_offset: i64,
}

impl BatchCache {
    /// Returns the first batch from position `from` on whose last offset is at least `offset`.
    fn first_reaching(
        &mut self,
        log: &mut LogFile,
        from: u64,
        offset: i64,
    ) -> Result<Option<CachedBatch>, LogFileError> {
        let first = match self.batches.binary_search_by_key(&from, |batch| batch.frame.at) {
            Ok(number) => number,
            Err(_) => {
                self.refill(log, from)?;
                0
            }
        };
        Ok(self.batches[first..].iter().find(|batch| offset <= batch.last_offset).copied())
    }

    fn refill(&mut self, log: &mut LogFile, from: u64) -> Result<(), LogFileError> {
        self.batches.clear();
        let mut at = from;
        while let Some(frame) = log.batch(at, log.length())? {
            let last_offset = log::last_offset(log, frame)?;
            self.batches.push(CachedBatch { frame, last_offset });
            at = frame.end();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(entries: &[(u32, u32)], zeros: usize) -> Index {
        let encode = |&(relative_offset, position): &(u32, u32)| {
            OffsetEntry { relative_offset, position }.encode().to_vec()
        };
        let mut bytes: Vec<u8> = entries.iter().flat_map(encode).collect();
        bytes.resize(bytes.len() + zeros * OFFSET_ENTRY_BYTES, 0);
        Index { path: PathBuf::from("0.index"), base: 100, bytes }
    }

    #[test]
    fn a_lookup_gives_the_entry_at_or_below() {
        let index = index(&[(10, 1000), (20, 2000), (30, 3000)], 0);
        for (offset, position) in [(100, 0), (109, 0), (110, 1000), (119, 1000), (131, 3000)] {
            assert_eq!(index.position_of(offset), position, "{offset}");
        }
        assert_eq!(super::Index { bytes: Vec::new(), ..index }.position_of(110), 0);
    }

    #[test]
    fn sanity_is_that_of_the_last_entry_and_the_length() {
        assert!(index(&[(10, 1000)], 0).check_offsets().is_ok());
        let mut torn = index(&[(10, 1000)], 0);
        torn.bytes.pop();
        assert!(torn.check_offsets().is_err());
        let negative = index(&[(1 << 31, 1000)], 0);
        let error = negative.check_offsets().expect_err("before the base").to_string();
        assert!(error.contains("less than the base offset 100"), "{error}");
    }

    #[test]
    fn zeros_behind_the_entries_of_a_time_index_are_insane() {
        let mut bytes = TimeEntry { timestamp: 5, relative_offset: 1 }.encode().to_vec();
        bytes.resize(2 * TIME_ENTRY_BYTES, 0);
        let index = Index { path: PathBuf::from("0.timeindex"), base: 0, bytes };
        let error = index.check_times().expect_err("the last one is zero").to_string();
        assert!(error.contains("less than the first timestamp 5"), "{error}");
    }

    #[test]
    fn numbers_of_entries_are_signed() {
        assert_eq!((signed(7), signed(u32::MAX)), (7, -1));
    }
}
