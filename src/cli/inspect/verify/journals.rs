//! What the commit journals hold beyond the logs, read without replaying them.

use std::collections::BTreeMap;
use std::path::Path;

use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::batch::BatchHeader;
use crate::format::journal::{
    self, BLOCK_BYTES, Entry, PartitionName, RECORDS_START, Record, Superblock,
};
use crate::format::journal_count;
use crate::sorting::DynSort;
use crate::units::{u64_of, usize_of};

/// A record that claims to be longer is damaged.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// The batches of one entry.
struct Piece {
    /// The offset after the last of them.
    end: i64,
    /// Empty unless they were asked for.
    bytes: Vec<u8>,
}

/// The entries of all journals, by partition and first offset.
#[derive(Default)]
pub struct Journals(BTreeMap<PartitionName, BTreeMap<i64, Piece>>);

impl Journals {
    /// Keeps the batches of the partitions that `is_kept` picks, and only offsets of the others.
    pub fn read(
        root: &Path,
        is_kept: impl Fn(PartitionName) -> bool,
    ) -> Result<Journals, LogFileError> {
        let mut journals = Journals::default();
        if !root.join(journal_count::FILE_NAME).exists() {
            return Ok(journals);
        }
        for entry in std::fs::read_dir(root).map_err(LogFileError::read(root))?.flatten() {
            if entry.file_name().to_str().and_then(journal::shard_of).is_some() {
                journals.add(&mut LogFile::open(&entry.path())?, &is_kept)?;
            }
        }
        Ok(journals)
    }

    /// The entries that continue a log from its end without a gap: where each ends, and its bytes.
    pub fn after(&self, name: PartitionName, mut end: i64) -> impl Iterator<Item = (i64, &[u8])> {
        self.0.get(&name).into_iter().flatten().filter_map(move |(first, piece)| {
            if !(*first..piece.end).contains(&end) {
                return None;
            }
            end = piece.end;
            Some((end, piece.bytes.as_slice()))
        })
    }

    fn add(
        &mut self,
        file: &mut LogFile,
        is_kept: impl Fn(PartitionName) -> bool,
    ) -> Result<(), LogFileError> {
        let length = file.length();
        let block = u64_of(BLOCK_BYTES);
        let head = Superblock::newest(file.bytes(0, length.min(RECORDS_START))?);
        let generation = head.map_err(|it| LogFileError::corrupt(file.path(), it))?.generation;
        // The records lie in a circle, and an abort entry takes back only what is older.
        let mut changes = Vec::new();
        let mut at = RECORDS_START;
        let mut tail = 0;
        while at + block <= length {
            let claim = Record::claim(file.bytes(at, block)?)
                .filter(|claim| claim.generation == generation);
            let claimed = claim.map_or(0, |claim| claim.length);
            let claimed = if claimed <= RECORD_BYTES_MAX.min(length - at) { claimed } else { 0 };
            let Some(record) = Record::parse(file.bytes(at, claimed)?, generation) else {
                at += block;
                continue;
            };
            changes.extend(record.entries().map(|entry| match entry {
                Entry::Abort(abort) => (record.header.sequence, abort.name, abort.from, None),
                Entry::Data(data) => {
                    let end = batches(data.bytes).last().map_or(0, |(it, _)| end_of(&it));
                    let bytes = if is_kept(data.name) { data.bytes.to_vec() } else { Vec::new() };
                    (record.header.sequence, data.name, data.first, Some(Piece { end, bytes }))
                }
            }));
            tail = tail.max(record.header.tail);
            at += record.padded_length();
        }
        // A start replays no older ones, even if a copy of the log lacks them.
        changes.retain(|it| tail <= it.0);
        changes.dyn_sort_by_key(|it| it.0);
        for (_, name, first, piece) in changes {
            let Ok(first) = i64::try_from(first.0) else { continue };
            let pieces = self.0.entry(name).or_default();
            match piece {
                Some(piece) => drop(pieces.insert(first, piece)),
                None => drop(pieces.split_off(&first)),
            }
        }
        Ok(())
    }
}

/// The batches of an entry, each with all its bytes.
pub fn batches(mut bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = BatchHeader::decode(bytes).ok()?;
        let (batch, rest) = bytes.split_at_checked(usize_of(header.size.0))?;
        bytes = rest;
        Some((header, batch))
    })
}

/// The offset after a batch.
pub fn end_of(header: &BatchHeader) -> i64 {
    header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1)
}
