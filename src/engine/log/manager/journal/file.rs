//! Creates the journals' files, and defines the errors of creating and replaying them.
//!
//! A file is created once and filled with zeros. Each later start of its shard only begins a new
//! generation in it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::replay::advice;
use crate::disk::{Disk, DiskError, FileId, Step};
use crate::format::journal::{
    BLOCK_BYTES, Generation, RECORDS_START, Superblock, SuperblockError, file_name,
};
use crate::format::journal_count::{self, KAFKA_GUARD_NAME};
use crate::format::properties::DirectoryId;
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::segments::file_steps::TEMPORARY_SUFFIX;
use crate::units::{ByteCount, Offset, Position, u64_of, usize_of};

/// The name of the file that counts the journals. The error messages below mention it.
const COUNT: &str = journal_count::FILE_NAME;
/// The size of the writes that fill a new file with zeros.
const FILL_BYTES: usize = 1 << 20;

/// Describes the journals that a data directory should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalLayout {
    /// The id of the data directory. It is all zeros if there is no `meta.properties`.
    pub directory: DirectoryId,
    /// The number of shards, each of which gets one journal.
    pub shards: u32,
    /// The length of each file.
    pub length: ByteCount,
}

/// The reason why journals cannot be replayed or created.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JournalError {
    /// A file operation has failed.
    #[error("{}: {what}: {error}", .directory.display())]
    Disk {
        /// The directory in which the operation failed.
        directory: PathBuf,
        /// The step that failed.
        what: String,
        /// The error that the disk reported.
        error: DiskError,
    },
    /// An entry cannot be written to its segment.
    #[error(
        "{}: {what}: {error}; what goes there is in {} still: when the cause is gone, start again",
        .log.display(), .journal.display()
    )]
    Replay {
        /// The path of the journal.
        journal: PathBuf,
        /// The path of the segment, or of its directory.
        log: PathBuf,
        /// The step that failed.
        what: String,
        /// The error that the disk reported.
        error: DiskError,
    },
    /// A file with a journal's name has no valid superblock, or has another version.
    #[error(
        "{}: {error}; it may hold records that were acknowledged and are nowhere else. Start the \
         program that wrote it and stop it in order. To do without them, move the file and \
         {COUNT} away", .path.display()
    )]
    Superblock {
        /// The path of the journal.
        path: PathBuf,
        /// The defect of the superblock.
        error: SuperblockError,
    },
    /// The journal belongs to another data directory.
    #[error(
        "{}: the journal belongs to the data directory with id {found}, this one has {own}. If \
         meta.properties was replaced, bring back the former one: the journal may hold records \
         that were acknowledged and are nowhere else. If the file comes from elsewhere, move it \
         away",
        .path.display()
    )]
    OtherDirectory {
        /// The path of the journal.
        path: PathBuf,
        /// The id of the directory that the journal belongs to.
        found: DirectoryId,
        /// The id of the directory that is being opened.
        own: DirectoryId,
    },
    /// The file is a copy of another shard's journal.
    #[error(
        "{}: it is the journal of shard {found} by what it begins with. Its own may hold records \
         that were acknowledged and are nowhere else: put it back. To do without them, move the \
         file and {COUNT} away", .path.display()
    )]
    OtherShard {
        /// The path of the journal.
        path: PathBuf,
        /// The shard that the journal belongs to.
        found: u32,
    },
    /// The journal of a shard is missing.
    #[error(
        "{}: shard-{shard}.journal is missing, there were {shards} journals; it may hold records \
         that were acknowledged and are nowhere else. Put the file back. To do without them, \
         remove {COUNT}", .directory.display()
    )]
    Missing {
        /// The data directory.
        directory: PathBuf,
        /// The shard whose journal is missing.
        shard: u32,
        /// The number of journals that there should be.
        shards: u32,
    },
    /// The file that counts the journals cannot be parsed.
    #[error(
        "{}: it doesn't say how many journals there are, as it should: it is damaged, or of \
         another version. Remove it if every *.journal file is there; one that is missing may hold \
         records that were acknowledged and are nowhere else", .0.display()
    )]
    Count(PathBuf),
    /// The replay cannot tell which partition directory some entries belong in.
    #[error(
        "{partition:?} {why}, and {} has records that may belong there and are nowhere else. Put \
         that right and start again. Moving the folder out of the data directory drops those \
         records, unless it is a copy and the original stays", .journal.display()
    )]
    Unplaced {
        /// The path of the journal.
        journal: PathBuf,
        /// The partition directory that is in doubt.
        partition: PathBuf,
        /// The defect of that directory.
        why: String,
    },
    /// The file of a [`Conflict`](super::Conflict) is damaged.
    #[error(
        "{}: it is damaged, and has acknowledged records that are nowhere else. Restore it if you \
         can. Moving it out of the data directory drops them", .0.display()
    )]
    Kept(PathBuf),
    /// A partition has a [`Conflict`](super::Conflict), and the caller serves either all partitions
    /// or none. The entries of the other partitions have been written to their segments.
    #[error(
        "{}: offset {offset} of {} is another batch than the one that this file has. {}",
        .path.display(), .partition.display(), advice(.partition)
    )]
    Foreign {
        /// The file that keeps the partition's entries.
        path: PathBuf,
        /// The partition's directory.
        partition: PathBuf,
        /// The base offset of the conflicting batch.
        offset: Offset,
    },
}

impl JournalError {
    /// Whether the error shows that a file is not the journal that its name suggests. This is not
    /// the case for a journal of another version.
    pub(super) fn is_not_a_journal(&self) -> bool {
        match self {
            JournalError::Superblock { error, .. } => !matches!(error, SuperblockError::Version(_)),
            JournalError::OtherShard { .. } => true,
            JournalError::Disk { .. }
            | JournalError::Replay { .. }
            | JournalError::OtherDirectory { .. }
            | JournalError::Missing { .. }
            | JournalError::Count(_)
            | JournalError::Unplaced { .. }
            | JournalError::Kept(_)
            | JournalError::Foreign { .. } => false,
        }
    }

    /// Wraps the failure of a file operation in `directory`.
    pub(super) fn disk(directory: &Path, error: OpenError) -> JournalError {
        let directory = directory.to_owned();
        let (what, error) = step_and_cause(error);
        JournalError::Disk { directory, what, error }
    }

    /// Wraps a failure to write the entries of `journal` to `log`.
    pub(super) fn replay(journal: &Path, log: &Path, error: OpenError) -> JournalError {
        let (what, error) = step_and_cause(error);
        JournalError::Replay { journal: journal.to_owned(), log: log.to_owned(), what, error }
    }
}

fn step_and_cause(error: OpenError) -> (String, DiskError) {
    match error {
        OpenError::Disk { what, error } => (what, error),
        other => unreachable!("plain file work fails no other way: {other}"),
    }
}

/// Prepares one journal for each shard, and returns their superblocks.
///
/// An existing journal, which must have been replayed, begins a new generation. A missing one is
/// created with all its blocks written, so that later writes change no file system metadata. In the
/// end `commit-journals` records the number of journals, and from then on none may be missing.
///
/// `nonce` returns random numbers. `owner` is a number that no log on the disk has.
///
/// # Errors
/// [`JournalError::Disk`]. The journals that were created before the error remain, and are empty.
pub fn make(
    disk: &mut dyn Disk,
    owner: u32,
    root: &Arc<Path>,
    layout: JournalLayout,
    nonce: &mut dyn FnMut() -> u64,
) -> Result<Vec<Superblock>, JournalError> {
    let mut files = Files::new(disk, root.clone(), owner);
    let result = prepare_journals(&mut files, layout, nonce);
    if result.is_err() {
        files.abandon();
    }
    result.map_err(|error| JournalError::disk(root, error))
}

fn prepare_journals(
    files: &mut Files<'_>,
    layout: JournalLayout,
    nonce: &mut dyn FnMut() -> u64,
) -> Result<Vec<Superblock>, OpenError> {
    let listing = files.list_journals()?;

    // Temporary files are not reused: in a copied directory they may be read-only, or be links.
    let journal_names = (0..layout.shards).map(file_name);
    for name in journal_names.chain([journal_count::FILE_NAME.to_owned()]) {
        let temporary = temporary_name(&name);
        if listing.iter().any(|entry| entry.name == temporary) {
            files.remove(&temporary)?;
        }
    }

    let mut superblocks = Vec::new();
    for shard in 0..layout.shards {
        let name = file_name(shard);
        let existing = listing.iter().find(|entry| entry.name == name);
        if existing.is_some_and(|entry| !entry.is_file) {
            let what = format!("{name} is a link that leads nowhere, or no regular file");
            return Err(OpenError::Disk { what, error: DiskError::NotFound });
        }
        let existing_length = existing.map(|entry| entry.length);
        let initial = Superblock {
            is_serial: false,
            generation: Generation { number: 1, nonce: nonce() },
            directory: layout.directory,
            length: layout.length,
            shard,
            shards: layout.shards,
        };
        let superblock = prepare_journal(files, existing_length, initial)?;
        superblocks.push(superblock);
    }

    let count = journal_count::print(layout.shards);
    files.replace(journal_count::FILE_NAME, count.into_bytes())?;
    Ok(superblocks)
}

/// Begins a new generation in a shard's existing file if that file is usable. Otherwise creates the
/// file with the superblock `initial`. Returns the superblock that was written.
fn prepare_journal(
    files: &mut Files<'_>,
    existing_length: Option<ByteCount>,
    initial: Superblock,
) -> Result<Superblock, OpenError> {
    let name = file_name(initial.shard);
    if existing_length == Some(initial.length) {
        let head = files.read_range(&name, 0, RECORDS_START.min(initial.length.0))?;
        if let Ok(previous) = Superblock::newest(&head)
            && previous.length == initial.length
            && files.are_writable(std::slice::from_ref(&name))?
        {
            let mut superblock = initial;
            superblock.generation.number = previous.generation.number + 1;
            write_superblock(files, &name, &superblock)?;
            return Ok(superblock);
        }
    }

    // A full disk has room for the new file only once the old one is gone. The replay has emptied
    // the old one, and has removed `commit-journals`, so no start misses it.
    if existing_length.is_some() {
        files.remove(&name)?;
        files.sync_directory()?;
    }
    if let Err(error) = create_journal(files, &name, &initial) {
        // The partly written file would only waste space.
        let _ = files.remove(&temporary_name(&name));
        return Err(error);
    }
    Ok(initial)
}

/// Records that all journals are empty, so that the next start needs none of them. This is part of
/// a clean stop.
///
/// # Errors
/// [`JournalError::Disk`].
pub fn retire(disk: &mut dyn Disk, owner: u32, root: &Arc<Path>) -> Result<(), JournalError> {
    let mut files = Files::new(disk, root.clone(), owner);
    remove_count_and_guard(&mut files).map_err(|error| JournalError::disk(root, error))
}

/// Durably removes `commit-journals`, which counts the journals, and the guard folder that keeps
/// Kafka from starting.
pub(super) fn remove_count_and_guard(files: &mut Files<'_>) -> Result<(), OpenError> {
    // The folder remains if somebody has put a file into it. That affects only Kafka.
    let _ = files.step(Step::RemoveDirectory { place: files.place(KAFKA_GUARD_NAME) });
    files.remove(journal_count::FILE_NAME)?;
    files.sync_directory()
}

/// Returns the name that a file has until it is complete.
pub(super) fn temporary_name(name: &str) -> String {
    format!("{name}{TEMPORARY_SUFFIX}")
}

/// Writes a whole journal without records under a temporary name, and then renames it to `name`.
fn create_journal(
    files: &mut Files<'_>,
    name: &str,
    superblock: &Superblock,
) -> Result<(), OpenError> {
    let temporary = temporary_name(name);
    let file = files.create(&temporary)?;
    files.step(Step::Truncate { file, length: ByteCount(0) })?;

    let zeros = Bytes::from(vec![0; FILL_BYTES]);
    let mut at = 0;
    while at < superblock.length.0 {
        let write_bytes = (superblock.length.0 - at).min(u64_of(FILL_BYTES));
        files.write(file, Position(at), zeros.slice(..usize_of(write_bytes)))?;
        at += write_bytes;
    }

    write_superblock_and_close(files, file, superblock)?;
    files.rename(&temporary, name)?;
    files.sync_directory()
}

/// Begins the generation of `superblock` in an existing journal, which invalidates all its records.
pub(super) fn write_superblock(
    files: &mut Files<'_>,
    name: &str,
    superblock: &Superblock,
) -> Result<(), OpenError> {
    let file = files.open(name)?;
    write_superblock_and_close(files, file, superblock)
}

/// Writes a superblock to an open file, syncs the file and closes it.
pub(super) fn write_superblock_and_close(
    files: &mut Files<'_>,
    file: FileId,
    superblock: &Superblock,
) -> Result<(), OpenError> {
    let block = Bytes::from(superblock.encode().to_vec());
    files.write(file, superblock_position(superblock), block)?;
    files.step(Step::Sync { file })?;
    files.close(file)
}

pub(super) fn superblock_position(superblock: &Superblock) -> Position {
    Position(superblock.block() * u64_of(BLOCK_BYTES))
}
