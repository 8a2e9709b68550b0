//! Reads the batches that the commit journals hold beyond the ends of the logs, without replaying
//! them into the logs.
//!
//! A commit journal is a shard's write-ahead file. It is a ring of records, and each record has
//! entries for several partitions.

use std::collections::BTreeMap;
use std::path::Path;

use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::batch::BatchHeader;
use crate::format::journal::{
    self, BLOCK_BYTES, Entry, PartitionName, RECORDS_START, Record, Superblock,
};
use crate::format::journal_count;
use crate::sorting::DynSort;
use crate::units::{Offset, u64_of, usize_of};

/// A record that claims to be longer than this is damaged.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// The batches of one journal entry.
pub struct EntryBatches {
    /// The offset after the last batch.
    pub end: i64,
    /// The batches. This is empty unless the caller of [`Journals::read`] has asked to keep them.
    pub bytes: Vec<u8>,
}

/// The effect of one journal entry on a partition.
struct Change {
    /// The sequence number of the record that has the entry.
    sequence: u64,
    partition: PartitionName,
    first_offset: Offset,
    action: Action,
}

enum Action {
    /// Adds batches that begin at the first offset.
    Append(EntryBatches),
    /// Takes back the older entries that begin at the first offset or after it.
    Abort,
}

impl Change {
    fn of(entry: Entry<'_>, sequence: u64, keeps_batches: impl Fn(PartitionName) -> bool) -> Self {
        match entry {
            Entry::Abort(abort) => Change {
                sequence,
                partition: abort.name,
                first_offset: abort.from,
                action: Action::Abort,
            },
            Entry::Data(data) => {
                let end = batches(data.bytes).last().map_or(0, |(header, _)| end_of(&header));
                let bytes = if keeps_batches(data.name) { data.bytes.to_vec() } else { Vec::new() };
                let action = Action::Append(EntryBatches { end, bytes });
                Change { sequence, partition: data.name, first_offset: data.first, action }
            }
        }
    }
}

/// The entries of all journals of a directory.
#[derive(Default)]
pub struct Journals {
    /// The entries of each partition, by their first offset.
    partitions: BTreeMap<PartitionName, BTreeMap<i64, EntryBatches>>,
}

impl Journals {
    /// Reads all journals. For a partition that `keeps_batches` rejects, only offsets are kept.
    pub fn read(
        root: &Path,
        keeps_batches: impl Fn(PartitionName) -> bool,
    ) -> Result<Journals, LogFileError> {
        let mut journals = Journals::default();
        if !root.join(journal_count::FILE_NAME).exists() {
            return Ok(journals);
        }
        for entry in std::fs::read_dir(root).map_err(LogFileError::read(root))?.flatten() {
            let is_journal = entry.file_name().to_str().and_then(journal::shard_of).is_some();
            if is_journal {
                let mut file = LogFile::open(&entry.path())?;
                for change in read_changes(&mut file, &keeps_batches)? {
                    journals.apply(change);
                }
            }
        }
        Ok(journals)
    }

    /// Returns the entries that continue a log from the offset `log_end` on without a gap.
    pub fn entries_after(&self, name: PartitionName, log_end: i64) -> Vec<&EntryBatches> {
        let mut continuation = Vec::new();
        let mut end = log_end;
        for (&first_offset, entry) in self.partitions.get(&name).into_iter().flatten() {
            if (first_offset..entry.end).contains(&end) {
                continuation.push(entry);
                end = entry.end;
            }
        }
        continuation
    }

    fn apply(&mut self, change: Change) {
        let Ok(first_offset) = i64::try_from(change.first_offset.0) else { return };
        let entries = self.partitions.entry(change.partition).or_default();
        match change.action {
            Action::Append(batches) => {
                entries.insert(first_offset, batches);
            }
            Action::Abort => {
                entries.split_off(&first_offset);
            }
        }
    }
}

/// Reads the changes that a start would replay from one journal, oldest first.
fn read_changes(
    file: &mut LogFile,
    keeps_batches: impl Fn(PartitionName) -> bool,
) -> Result<Vec<Change>, LogFileError> {
    let length = file.length();
    let block_bytes = u64_of(BLOCK_BYTES);
    let superblock = Superblock::newest(file.bytes(0, length.min(RECORDS_START))?);
    let superblock = superblock.map_err(|error| LogFileError::corrupt(file.path(), error))?;
    let generation = superblock.generation;

    let mut changes = Vec::new();
    let mut headers = BTreeMap::new();
    let mut at = RECORDS_START;
    while at + block_bytes <= length {
        let bytes_max = RECORD_BYTES_MAX.min(length - at);
        let record = match Record::claim(file.bytes(at, block_bytes)?) {
            Some(claim) if claim.generation == generation && claim.length <= bytes_max => {
                Record::parse(file.bytes(at, claim.length)?, generation)
            }
            _ => None,
        };
        let Some(record) = record else {
            at += block_bytes;
            continue;
        };

        for entry in record.entries() {
            changes.push(Change::of(entry, record.header.sequence, &keeps_batches));
        }
        headers.insert(record.header.sequence, record.header);
        at += record.padded_length();
    }

    let Some(newest) = headers.values().next_back() else { return Ok(changes) };
    // A start replays no older records, even if a copy of the log lacks their batches.
    changes.retain(|change| newest.tail <= change.sequence);
    // Neither does it replay batches after a record that was in flight at a power cut.
    let in_flight = newest.sequence.saturating_sub(newest.overlap.into())..newest.sequence;
    if let Some(gap) = in_flight.into_iter().find(|sequence| !headers.contains_key(sequence)) {
        changes.retain(|change| change.sequence < gap || matches!(change.action, Action::Abort));
    }
    // The ring may have wrapped around, and an abort must take back only older entries.
    changes.dyn_sort_by_key(|change| change.sequence);
    Ok(changes)
}

/// Splits the bytes of an entry into batches. Each slice includes the batch's header.
pub fn batches(mut bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = BatchHeader::decode(bytes).ok()?;
        let (batch, rest) = bytes.split_at_checked(usize_of(header.size.0))?;
        bytes = rest;
        Some((header, batch))
    })
}

/// Returns the offset after a batch.
pub fn end_of(header: &BatchHeader) -> i64 {
    header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1)
}
