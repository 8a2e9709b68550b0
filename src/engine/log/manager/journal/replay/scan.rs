//! Finds the records of a journal in one pass over its file.
//!
//! A journal may be large, and fresh memory is slow to allocate. The scan therefore reads through a
//! small window. It copies only the batches of short entries, and notes where the others are.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::parts::Origins;
use crate::disk::{FileId, errors};
use crate::format::journal::{
    AbortEntry, BLOCK_BYTES, Data, Entry, Generation, HeaderClaim, PartitionName,
    RECORD_HEADER_BYTES, RECORDS_START, Record, RecordHeader, Superblock,
};
use crate::format::stored;
use crate::log::manager::journal::{DEPTH_MAX, RECORD_BYTES_MAX};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// The size of one read, unless a record is longer.
pub(super) const WINDOW_BYTES: u64 = 1 << 20;
/// Batches up to this size stay in memory, since reading each again would cost more than keeping
/// it.
const KEPT_BYTES_MAX: usize = 2048;
/// At most this many damaged records of one journal are searched for a flipped bit.
const CORRECTIONS_MAX: usize = 3 + DEPTH_MAX;

/// The records that a scan has found in a journal.
#[derive(Default)]
pub(super) struct ScannedRecords {
    /// The entries of each intact record, by sequence number. Only the current generation's records
    /// from the newest record's tail on are included.
    pub by_sequence: BTreeMap<u64, Vec<OwnedEntry>>,
    /// The header of the record with the highest sequence number.
    pub newest: Option<RecordHeader>,
    /// Whether a record has a later generation than the valid superblock. That shows that the
    /// other superblock, which is damaged, was the newer one.
    pub has_newer_generation: bool,
    /// Whether a record had a flipped bit. Its entries then cannot be read from the file again.
    pub is_corrected: bool,
    pub origins: Origins,
}

/// An [`Entry`] that does not borrow from the scan's window.
pub(super) enum OwnedEntry {
    Data(DataEntry),
    Abort(AbortEntry),
}

/// A [`Data`] entry that does not borrow from the scan's window.
pub(super) struct DataEntry {
    pub name: PartitionName,
    /// The base offset of the first batch.
    pub first: Offset,
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position of the first batch in the segment's `.log`.
    pub at: Position,
    /// The length of all batches together.
    pub length: ByteCount,
    batches: Batches,
}

enum Batches {
    InMemory(Bytes),
    /// The batches must be read from the journal again. That read may come from the device and
    /// return other bytes, which the checksum detects.
    InJournal {
        at: Position,
        crc: u32,
    },
}

/// Scans the first `length` bytes of an open journal.
pub(super) fn scan(
    files: &mut Files<'_>,
    file: FileId,
    length: ByteCount,
    superblock: Superblock,
    part_bytes_max: usize,
) -> Result<ScannedRecords, OpenError> {
    let current = superblock.generation;
    let mut scanned = ScannedRecords::new(part_bytes_max);
    let mut window = Window::new(file, length);
    let superblocks = window.get(files, Position(0), RECORDS_START, 0)?;
    let has_damaged_superblock = Superblock::is_doubtful(superblocks);
    // A damaged superblock may have been the newer one, so later generations are looked for too.
    let is_relevant = |generation: Generation| {
        generation == current || (has_damaged_superblock && generation.number > current.number)
    };

    let mut damaged_positions = Vec::new();
    let mut at = Position(RECORDS_START);
    while at < window.length {
        let header = window.get(files, at, u64_of(RECORD_HEADER_BYTES), WINDOW_BYTES)?;
        let resembles_record = Record::is_nearly_of(header, current);
        if let Some(HeaderClaim { generation, length: record_bytes }) = Record::claim(header)
            && is_relevant(generation)
        {
            let bytes = window.get(files, at, record_bytes, WINDOW_BYTES)?;
            if let Some(record) = Record::parse(bytes, generation) {
                if generation != current {
                    scanned.has_newer_generation = true;
                    return Ok(scanned);
                }
                scanned.add(record, bytes, at);
                at += ByteCount(record.padded_length());
                continue;
            }
        }

        // No valid record starts in this block.
        if resembles_record && damaged_positions.len() < CORRECTIONS_MAX {
            damaged_positions.push(at);
        }
        at += byte_count(BLOCK_BYTES);
    }

    for at in damaged_positions {
        let bytes = window.get(files, at, u64_of(RECORD_BYTES_MAX), 0)?;
        scanned.try_to_correct(bytes, at, current);
    }
    Ok(scanned)
}

impl ScannedRecords {
    pub fn new(part_bytes_max: usize) -> ScannedRecords {
        ScannedRecords { origins: Origins::new(part_bytes_max), ..ScannedRecords::default() }
    }

    /// Adds a record that was parsed from the start of `bytes`, and is at `at` in the journal.
    pub fn add(&mut self, record: Record<'_>, bytes: &[u8], at: Position) {
        let header = record.header;
        if self.newest.is_none_or(|newest| newest.sequence <= header.sequence) {
            self.newest = Some(header);
            self.remove_records_before(header.tail);
        }
        if self.newest.is_some_and(|newest| header.sequence < newest.tail) {
            return;
        }

        let readable_at = if self.is_corrected { None } else { Some(at) };
        self.by_sequence.insert(header.sequence, owned_entries(record, bytes, readable_at));
        self.account_for_memory(record, bytes, at);
    }

    fn remove_records_before(&mut self, tail: u64) {
        while let Some(oldest) = self.by_sequence.first_entry()
            && *oldest.key() < tail
        {
            let (sequence, _) = oldest.remove_entry();
            self.origins.remove(sequence);
        }
    }

    /// Adds the damaged record at the start of `bytes`, if it has a single flipped bit and no other
    /// record confirms it. Damage to a confirmed record is reported, but damage to the others would
    /// pass for a torn write.
    fn try_to_correct(&mut self, bytes: &[u8], at: Position, generation: Generation) {
        let length = bytes.len().min(RECORD_BYTES_MAX);
        let mut corrected = bytes[..length].to_vec();
        if !Record::correct(&mut corrected, generation) {
            return;
        }
        let Some(record) = Record::parse(&corrected, generation) else { return };
        let is_confirmed =
            self.newest.is_some_and(|newest| newest.confirms(record.header.sequence));
        if !is_confirmed && record.entries().all(has_intact_batches) {
            self.is_corrected = true;
            self.add(record, &corrected, at);
        }
    }
}

/// Whether an entry's batches are intact. In a long torn record, flipping some bit may satisfy the
/// record's checksum by chance, but not the batches' own checksums.
fn has_intact_batches(entry: Entry<'_>) -> bool {
    let Entry::Data(data) = entry else { return true };
    let mut remaining = data.bytes;
    while let Ok(header) = stored::header(remaining) {
        let Some((batch, rest)) = remaining.split_at_checked(usize_of(header.size.0)) else {
            return false;
        };
        if stored::check_crc(&header, batch).is_err() {
            return false;
        }
        remaining = rest;
    }
    remaining.is_empty()
}

/// Returns the entries of a record that was parsed from the start of `bytes`.
///
/// `readable_at` is the position in the journal at which the record can be read again. If it is
/// `None`, all batches are copied to memory.
pub(super) fn owned_entries(
    record: Record<'_>,
    bytes: &[u8],
    readable_at: Option<Position>,
) -> Vec<OwnedEntry> {
    let mut entries = Vec::with_capacity(record.entries().count());
    for entry in record.entries() {
        match entry {
            Entry::Abort(abort) => entries.push(OwnedEntry::Abort(abort)),
            Entry::Data(data) => {
                // `data.bytes` is a subslice of `bytes`.
                let bytes_into_record = data.bytes.as_ptr().addr() - bytes.as_ptr().addr();
                let batches_at = readable_at.map(|at| at + byte_count(bytes_into_record));
                entries.push(OwnedEntry::Data(DataEntry::new(data, batches_at)));
            }
        }
    }
    entries
}

/// Returns the error for a second read of the journal that returns other bytes than the scan saw.
pub(super) fn changed_bytes_error(at: Position) -> OpenError {
    let what = format!("read the same bytes at {at} again");
    OpenError::Disk { what, error: errors::input_output() }
}

impl OwnedEntry {
    /// Returns the memory that the entry takes.
    pub fn memory_bytes(&self) -> usize {
        let batch_bytes = match self {
            OwnedEntry::Data(DataEntry { batches: Batches::InMemory(bytes), .. }) => bytes.len(),
            OwnedEntry::Data(_) | OwnedEntry::Abort(_) => 0,
        };
        size_of::<OwnedEntry>() + batch_bytes
    }
}

impl DataEntry {
    /// Copies an entry out of the scan's window. `batches_at` is the position in the journal at
    /// which the batches can be read again, if any. Long batches are then not copied.
    fn new(data: Data<'_>, batches_at: Option<Position>) -> DataEntry {
        let Data { name, first, segment, at, bytes, .. } = data;
        let batches = match batches_at {
            Some(batches_at) if bytes.len() > KEPT_BYTES_MAX => {
                Batches::InJournal { at: batches_at, crc: crc32c::crc32c(bytes) }
            }
            Some(_) | None => Batches::InMemory(Bytes::copy_from_slice(bytes)),
        };
        DataEntry { name, first, segment, at, length: byte_count(bytes.len()), batches }
    }

    /// Returns the entry's batches. `journal` is the file that was scanned.
    pub fn batches(&self, files: &mut Files<'_>, journal: FileId) -> Result<Bytes, OpenError> {
        match &self.batches {
            Batches::InMemory(bytes) => Ok(bytes.clone()),
            Batches::InJournal { at, crc } => {
                let buffer = BytesMut::zeroed(usize_of(self.length.0));
                let bytes = files.read(journal, *at, buffer)?;
                if crc32c::crc32c(&bytes) != *crc {
                    return Err(changed_bytes_error(*at));
                }
                Ok(bytes.freeze())
            }
        }
    }
}
