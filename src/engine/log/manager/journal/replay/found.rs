//! Finds the journals of a data directory, and checks their first blocks.

use crate::disk::Step;
use crate::format::journal::{
    RECORD_HEADER_BYTES, RECORDS_START, Superblock, file_name, is_conflict, shard_of,
};
use crate::format::properties::DirectoryId;
use crate::format::{flipped_bit, journal_count};
use crate::log::manager::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::logger;
use crate::sorting::DynSort;
use crate::units::{ByteCount, u64_of};

/// The files of a data directory that concern a replay.
pub(super) struct JournalFiles {
    /// The journals, in the order of their shards.
    pub journals: Vec<JournalFile>,
    /// The files that have a journal's name but are not that journal. As far as is known, they hold
    /// no acknowledged records.
    pub invalid: Vec<String>,
    /// The files that keep the entries of earlier conflicts.
    pub conflicts: Vec<String>,
    /// Whether `commit-journals` exists, which means that acknowledged records may be only in the
    /// journals. Otherwise the last stop was clean, or the operator has decided to do without them.
    pub is_counted: bool,
}

/// One shard's journal, before it is opened for the replay.
pub(super) struct JournalFile {
    pub superblock: Superblock,
    /// The length of the file.
    pub length: ByteCount,
    /// Whether the journal has no records and `commit-journals` does not exist. Only the first
    /// blocks of such a journal need to be read.
    pub is_retired: bool,
}

/// The content of a journal's first blocks.
struct Head {
    superblock: Superblock,
    /// Whether the superblock's generation has no records.
    is_unwritten: bool,
}

impl JournalFiles {
    /// Finds the files without changing anything. Fails if a journal is missing, or belongs to
    /// another directory or shard.
    pub fn find(
        files: &mut Files<'_>,
        directory_id: DirectoryId,
    ) -> Result<JournalFiles, JournalError> {
        let listing =
            files.list_journals().map_err(|error| JournalError::disk(&files.directory, error))?;
        let mut shards_and_lengths = Vec::new();
        let mut conflicts = Vec::new();
        for entry in &listing {
            if entry.is_file
                && let Some(shard) = shard_of(&entry.name)
            {
                shards_and_lengths.push((shard, entry.length));
            }
            if is_conflict(&entry.name) {
                conflicts.push(entry.name.clone());
            }
        }
        shards_and_lengths.dyn_sort();

        let count_file = listing.iter().find(|entry| entry.name == journal_count::FILE_NAME);
        let is_counted = count_file.is_some();
        let count = match count_file {
            Some(entry) => read_count(files, entry.length, directory_id, &shards_and_lengths)?,
            None => 0,
        };
        for shard in 0..count {
            let exists = shards_and_lengths.iter().any(|&(listed_shard, _)| listed_shard == shard);
            if !exists {
                let directory = files.directory.to_path_buf();
                return Err(JournalError::Missing { directory, shard, shards: count });
            }
        }

        let mut journals = Vec::new();
        let mut invalid = Vec::new();
        for (shard, length) in shards_and_lengths {
            match read_head(files, directory_id, shard, length) {
                Ok(Head { superblock, is_unwritten }) => {
                    let is_retired = is_unwritten && !is_counted;
                    journals.push(JournalFile { superblock, length, is_retired });
                }
                Err(error) if !is_counted && error.is_not_a_journal() => {
                    invalid.push(file_name(shard));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(JournalFiles { journals, invalid, conflicts, is_counted })
    }
}

impl JournalFile {
    /// Waits until no write of an earlier process is in flight, to the journal or to a segment.
    ///
    /// A direct write that was submitted to an io_uring can outlive its process, and with the
    /// process the lock on the directory. If a write limit or a stalled disk delays that write, it
    /// could land on the next generation's records, or on a segment that was recovered since. No
    /// other write outlives a process, because buffered writes run on the process's own threads.
    ///
    /// A ring that writes segments directly holds a lock on its journal until its last write has
    /// landed, so this function waits for that lock. Other rings hold no lock. To wait for their
    /// writes too, the file is extended by a byte and truncated again: a file system waits for the
    /// direct writes to a file before it shortens the file.
    pub fn await_late_writes(&mut self, files: &mut Files<'_>) -> Result<(), JournalError> {
        let Superblock { directory: directory_id, shard, .. } = self.superblock;
        let file = files.new_file();
        let place = files.place(&file_name(shard));
        let steps = [
            Step::Create { file, place },
            Step::Lock { file, is_exclusive: true },
            Step::Allocate { file, length: self.length + ByteCount(1) },
            Step::Truncate { file, length: self.length },
            Step::Close { file },
        ];
        files
            .run(steps.into_iter().collect())
            .map_err(|error| JournalError::disk(&files.directory, error))?;

        // A late write may have replaced the superblock.
        self.superblock = read_head(files, directory_id, shard, self.length)?.superblock;
        Ok(())
    }
}

/// Reads the first blocks of a shard's journal, and checks that the journal belongs to this
/// directory and shard.
fn read_head(
    files: &mut Files<'_>,
    directory_id: DirectoryId,
    shard: u32,
    file_length: ByteCount,
) -> Result<Head, JournalError> {
    let name = file_name(shard);
    let path = files.directory.join(&name);
    let head_bytes = file_length.0.min(RECORDS_START + u64_of(RECORD_HEADER_BYTES));
    let mut head = files
        .read_range(&name, 0, head_bytes)
        .map_err(|error| JournalError::disk(&files.directory, error))?;

    let was_corrected = Superblock::correct(&mut head);
    if was_corrected {
        logger::warn!("{}: a superblock has a flipped bit, which is corrected", path.display());
    }
    let superblock = Superblock::newest(&head)
        .map_err(|error| JournalError::Superblock { path: path.clone(), error })?;
    if superblock.directory != directory_id {
        return Err(JournalError::OtherDirectory {
            path,
            found: superblock.directory,
            own: directory_id,
        });
    }
    if superblock.shard != shard {
        return Err(JournalError::OtherShard { path, found: superblock.shard });
    }
    Ok(Head { superblock, is_unwritten: superblock.is_unwritten(&head) })
}

/// Reads `commit-journals`, and returns the number of journals that the interrupted process had.
/// `shards_and_lengths` describes the journals that exist now.
fn read_count(
    files: &mut Files<'_>,
    file_length: ByteCount,
    directory_id: DirectoryId,
    shards_and_lengths: &[(u32, ByteCount)],
) -> Result<u32, JournalError> {
    let name = journal_count::FILE_NAME;
    let path = files.directory.join(name);
    let bytes = files
        .read_range(name, 0, file_length.0.min(journal_count::BYTES_MAX))
        .map_err(|error| JournalError::disk(&files.directory, error))?;
    let count = journal_count::parse(&bytes);

    // The file has no checksum. Before its content stops a start, it is compared with the number
    // that the first journal's superblock repeats.
    let existing_count = u64_of(shards_and_lengths.len());
    let would_stop_start = count.is_none_or(|count| u64::from(count) > existing_count);
    if would_stop_start
        && let Some(&(shard, length)) = shards_and_lengths.first()
        && let Ok(head) = read_head(files, directory_id, shard, length)
    {
        // The superblocks of earlier releases have 0 here.
        let shards = head.superblock.shards;
        let disagrees = shards != 0 && count != Some(shards);
        let expected_text = journal_count::print(shards);
        if disagrees && flipped_bit::is_within_a_bit(&bytes, expected_text.as_bytes()) {
            logger::warn!("{} has a flipped bit; there were {shards} journals", path.display());
            return Ok(shards);
        }
    }
    count.ok_or(JournalError::Count(path))
}
