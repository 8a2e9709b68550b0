//! Which journals a directory has, by their first blocks.

use crate::disk::Step;
use crate::format::journal::{
    RECORD_HEADER_BYTES, RECORDS_START, Superblock, file_name, is_conflict, shard_of,
};
use crate::format::properties::DirectoryId;
use crate::format::{flipped_bit, journal_count};
use crate::log::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::logger;
use crate::sorting::DynSort;
use crate::units::{ByteCount, u64_of};

/// All journals, in the order of their shards.
pub(super) struct JournalFiles {
    pub journals: Vec<Head>,
    /// Files with a journal's name that are none, and that hold nothing by all that is known.
    pub others: Vec<String>,
    /// The files that keep the entries of conflicts.
    pub conflicts: Vec<String>,
    /// Whether the journals may hold what is nowhere else. If not, the last stop was in order, or
    /// somebody has decided to do without them.
    pub is_counted: bool,
}

/// What a journal begins with.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub superblock: Superblock,
    /// The length of the journal's file.
    pub length: ByteCount,
    /// Whether it is not counted and its round has no first record: the rest need not be read.
    pub is_retired: bool,
}

impl JournalFiles {
    /// Refuses a directory where a journal is missing, or another's. Changes nothing.
    pub fn of(files: &mut Files<'_>, own: DirectoryId) -> Result<JournalFiles, JournalError> {
        let listed =
            files.list_journals().map_err(|error| JournalError::disk(&files.directory, error))?;
        let mut shards: Vec<(u32, ByteCount)> = listed
            .iter()
            .filter(|entry| entry.is_file)
            .filter_map(|entry| Some((shard_of(&entry.name)?, entry.length)))
            .collect();
        shards.dyn_sort();
        let counted = listed.iter().find(|entry| entry.name == journal_count::FILE_NAME);
        let count = match counted {
            Some(entry) => count(files, entry.length, own, &shards)?,
            None => 0,
        };
        let is_there = |shard: &u32| shards.iter().any(|(it, _)| it == shard);
        if let Some(shard) = (0..count).find(|shard| !is_there(shard)) {
            let directory = files.directory.to_path_buf();
            return Err(JournalError::Missing { directory, shard, shards: count });
        }
        let is_counted = counted.is_some();
        let conflicts =
            listed.iter().map(|it| it.name.clone()).filter(|it| is_conflict(it)).collect();
        let mut found =
            JournalFiles { journals: Vec::new(), others: Vec::new(), conflicts, is_counted };
        for (shard, length) in shards {
            match head(files, own, shard, length) {
                Ok((superblock, is_unwritten)) => {
                    let is_retired = is_unwritten && !is_counted;
                    found.journals.push(Head { superblock, length, is_retired });
                }
                Err(error) if !is_counted && error.is_no_journal() => {
                    found.others.push(file_name(shard));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}

impl Head {
    /// Waits until no write of a former process is in flight, to the journal or to a segment.
    ///
    /// A direct write that a ring has submitted outlives its process, and with it the directory's
    /// lock. Held back by a write limit or a stalled disk, it would land on the records of the next
    /// round, or on a segment that was recovered since. No other write outlives a process: buffered
    /// ones run on its own threads.
    ///
    /// A ring that writes segments directly holds a lock on its journal until its last write has
    /// landed. Other rings hold none, so the file also grows by a byte and is cut back: a file
    /// system lets direct writes end before it shortens a file.
    pub fn await_late_writes(&mut self, files: &mut Files<'_>) -> Result<(), JournalError> {
        let Superblock { directory, shard, .. } = self.superblock;
        let file = files.new_file();
        let place = files.place(&file_name(shard));
        let steps = [
            Step::Create { file, place },
            Step::Lock { file, is_exclusive: true },
            Step::Allocate { file, length: self.length + ByteCount(1) },
            Step::Truncate { file, length: self.length },
            Step::Close { file },
        ];
        let waited = files.run(steps.into_iter().collect());
        waited.map_err(|error| JournalError::disk(&files.directory, error))?;
        // The late write may have been a superblock.
        (self.superblock, _) = head(files, directory, shard, self.length)?;
        Ok(())
    }
}

/// The superblock, and whether its round has no first record.
fn head(
    files: &mut Files<'_>,
    own: DirectoryId,
    shard: u32,
    length: ByteCount,
) -> Result<(Superblock, bool), JournalError> {
    let name = file_name(shard);
    let path = files.directory.join(&name);
    let head =
        files.read_range(&name, 0, length.0.min(RECORDS_START + u64_of(RECORD_HEADER_BYTES)));
    let mut head = head.map_err(|error| JournalError::disk(&files.directory, error))?;
    if Superblock::correct(&mut head) {
        logger::warn!("{}: a superblock has a flipped bit, which is corrected", path.display());
    }
    let superblock = Superblock::newest(&head)
        .map_err(|error| JournalError::Superblock { path: path.clone(), error })?;
    if superblock.directory != own {
        return Err(JournalError::OtherDirectory { path, found: superblock.directory, own });
    }
    if superblock.shard != shard {
        return Err(JournalError::OtherShard { path, found: superblock.shard });
    }
    Ok((superblock, superblock.is_unwritten(&head)))
}

/// How many journals there were while the last program ran, if it was cut short.
fn count(
    files: &mut Files<'_>,
    length: ByteCount,
    own: DirectoryId,
    journals: &[(u32, ByteCount)],
) -> Result<u32, JournalError> {
    let name = journal_count::FILE_NAME;
    let bytes = files.read_range(name, 0, length.0.min(journal_count::BYTES_MAX));
    let bytes = bytes.map_err(|error| JournalError::disk(&files.directory, error))?;
    let path = files.directory.join(name);
    let count = journal_count::parse(&bytes);
    // The file has no checksum, so a superblock is asked before it stops a start.
    if count.is_none_or(|it| u64_of(journals.len()) < u64::from(it))
        && let Some(&(shard, length)) = journals.first()
        && let Ok((Superblock { shards: shards @ 1.., .. }, _)) = head(files, own, shard, length)
        && count != Some(shards)
        && flipped_bit::is_within_a_bit(&bytes, journal_count::print(shards).as_bytes())
    {
        logger::warn!("{} has a flipped bit; there were {shards} journals", path.display());
        return Ok(shards);
    }
    count.ok_or(JournalError::Count(path))
}
