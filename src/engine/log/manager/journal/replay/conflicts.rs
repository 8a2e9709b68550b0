//! Keeps the entries of a partition whose folder has other batches in their place.
//!
//! Both the entries and the folder's batches may have been acknowledged, so neither is overwritten.
//! The entries move to a *conflict file*, which is a journal of their own at the root of the data
//! directory. The partition stays out of service while that file exists.
//!
//! Each replay tries the entries again, so putting the right folder back ends the conflict.
//! Otherwise `uringlog repair` decides in favour of the folder, and moves the entries' batches to a
//! quarantine file.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::partition_writes::OpenJournal;
use super::parts::REPLAY_PART_BYTES_MIN;
use super::scan::DataEntry;
use super::source::{ScannedJournal, ShortFile};
use crate::disk::{Disk, FileId, Step};
use crate::format::journal::{
    Data, ENTRY_HEADER_BYTES, PartitionName, RECORDS_START, RecordBuilder, RecordHeader,
    Superblock, conflict_name,
};
use crate::format::shell::shell_word;
use crate::log::manager::journal::JournalError;
use crate::log::manager::journal::file::{temporary_name, write_superblock_and_close};
use crate::log::recovery::files::Files;
use crate::log::recovery::{OpenError, free_quarantine_name};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, byte_count};

/// A partition whose folder has other batches in the place of a journal's entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The partition.
    pub name: PartitionName,
    /// The file that keeps the journal's entries for the partition.
    pub file: PathBuf,
    /// The partition's folder, or `None` if no folder has its topic id and number.
    pub folder: Option<PathBuf>,
    /// The first offset at which the folder and the journal disagree.
    pub offset: Offset,
}

impl Conflict {
    /// Describes the conflict, and what the operator of a standalone server can do about it. The
    /// safe remedy comes first.
    pub fn with_advice(&self) -> String {
        match &self.folder {
            Some(folder) => format!("{self}. {}", advice(folder)),
            None => format!(
                "{self}. Put the folder back and restart. Removing the file drops these records; \
                 do that only if their topic was deleted"
            ),
        }
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.display();
        let offset = self.offset;
        match &self.folder {
            Some(folder) => write!(
                f,
                "from offset {offset} on, {} has other records than those that were acknowledged, \
                 which are kept in {file}",
                folder.display()
            ),
            None => write!(f, "{file} has acknowledged records of a partition that has no folder"),
        }
    }
}

/// Returns the advice to the operator for a conflict in this folder.
pub(in crate::log::manager::journal) fn advice(folder: &Path) -> String {
    format!(
        "If folders are mixed up, stop the server at once and put the right ones back: the kept \
         records return, but what another partition has got since this start stays in the wrong \
         folder. If another program has written there, stop the server and run `uringlog repair {} \
         --in-place`: the partition keeps the folder's records and no longer serves the kept ones, \
         which move to a .quarantine file that a new topic can take over (docs/troubleshooting.md)",
        shell_word(&folder.to_string_lossy())
    )
}

/// A conflict file that is open and scanned.
pub(super) struct ConflictFile {
    pub source: ScannedJournal,
    /// The partition that all entries belong to.
    pub name: PartitionName,
    /// The first offset of the first entry.
    pub first_offset: Offset,
    pub entry_count: u64,
}

impl ConflictFile {
    /// Opens and scans a conflict file. Fails if the file is damaged or has no entries.
    pub fn read(files: &mut Files<'_>, file_name: &str) -> Result<ConflictFile, JournalError> {
        let path = files.directory.join(file_name);
        let disk_error = |error| JournalError::disk(&path, error);
        let length = files.disk.length(&files.directory, file_name).map_err(|error| {
            disk_error(OpenError::Disk { what: "read its length".to_owned(), error })
        })?;

        let head_bytes = length.0.min(RECORDS_START);
        let mut head = files.read_range(file_name, 0, head_bytes).map_err(disk_error)?;
        Superblock::correct(&mut head);
        let Ok(superblock) = Superblock::newest(&head) else {
            return Err(JournalError::Kept(path));
        };

        let file = files.open(file_name).map_err(disk_error)?;
        let mut source = ScannedJournal::scan(
            files,
            OpenJournal { file, path: path.clone() },
            superblock,
            length,
            ShortFile::IsDamage,
            REPLAY_PART_BYTES_MIN,
        )
        .map_err(disk_error)?;

        let mut first_entry = None;
        let mut entry_count = 0;
        source.for_each_part(files, |_, entries| {
            for entry in entries.into_values().flatten() {
                if first_entry.is_none() {
                    first_entry = Some((entry.name, entry.first));
                }
                entry_count += 1;
            }
            Ok(())
        })?;

        if source.first_damaged.is_some() {
            return Err(JournalError::Kept(path));
        }
        let (name, first_offset) = first_entry.ok_or(JournalError::Kept(path))?;
        Ok(ConflictFile { source, name, first_offset, entry_count })
    }
}

/// Durably copies the entries of each conflict from `source` to a conflict file, and sets
/// [`Conflict::file`] to that file. If the journal is replayed again after a crash, the files get
/// the same names.
pub(super) fn write_conflict_files(
    files: &mut Files<'_>,
    source: &mut ScannedJournal,
    conflicts: &mut [Conflict],
) -> Result<(), JournalError> {
    if conflicts.is_empty() {
        return Ok(());
    }
    let root = files.directory.clone();
    let disk_error = |error| JournalError::disk(&root, error);

    let mut writers = BTreeMap::new();
    for conflict in conflicts {
        let writer =
            ConflictWriter::create(files, conflict.name, source.superblock).map_err(disk_error)?;
        conflict.file = root.join(&writer.name);
        writers.insert(conflict.name, writer);
    }

    let journal = source.journal.file;
    source.for_each_part(files, |files, entries| {
        for entry in entries.into_values().flatten() {
            let Some(writer) = writers.get_mut(&entry.name) else { continue };
            let batches = entry.batches(files, journal).map_err(disk_error)?;
            let DataEntry { name, first, segment, at, .. } = *entry;
            let data = Data { name, epoch: LeaderEpoch::NONE, first, segment, at, bytes: &batches };
            writer.append_record(files, Some(data)).map_err(disk_error)?;
        }
        Ok(())
    })?;

    for writer in writers.into_values() {
        writer.finish(files).map_err(disk_error)?;
    }
    files.sync_directory().map_err(disk_error)
}

/// Writes a conflict file under a temporary name, with one record for each entry.
struct ConflictWriter {
    /// The name that the file gets when it is complete.
    name: String,
    file: FileId,
    /// The superblock, which is written last. Its `length` is the end of the records so far.
    superblock: Superblock,
    /// The sequence number of the last record, or 0 before the first.
    last_sequence: u64,
}

impl ConflictWriter {
    fn create(
        files: &mut Files<'_>,
        partition: PartitionName,
        journal_superblock: Superblock,
    ) -> Result<ConflictWriter, OpenError> {
        let name = conflict_name(partition, journal_superblock.generation);
        let temporary = temporary_name(&name);
        files.remove(&temporary)?;
        let file = files.create(&temporary)?;
        let superblock =
            Superblock { is_serial: true, length: ByteCount(RECORDS_START), ..journal_superblock };
        Ok(ConflictWriter { name, file, superblock, last_sequence: 0 })
    }

    /// Appends a record with one data entry, or without entries.
    fn append_record(
        &mut self,
        files: &mut Files<'_>,
        entry: Option<Data<'_>>,
    ) -> Result<(), OpenError> {
        let mut builder = RecordBuilder::default();
        let entry_bytes = entry.map_or(0, |data| ENTRY_HEADER_BYTES + data.bytes.len());
        let mut memory = vec![0; builder.padded_length(entry_bytes)];
        if let Some(data) = entry {
            builder.data(&mut memory, data, std::iter::once(data.bytes));
        }

        // The tail stays at the first record, because all records are needed.
        self.last_sequence += 1;
        let generation = self.superblock.generation;
        let header = RecordHeader { generation, sequence: self.last_sequence, tail: 1, overlap: 0 };
        let length = builder.finish(&mut memory, header);
        files.write(self.file, Position(self.superblock.length.0), memory.into())?;
        self.superblock.length += byte_count(length);
        Ok(())
    }

    /// Completes the file, syncs it and gives it its final name.
    fn finish(mut self, files: &mut Files<'_>) -> Result<(), OpenError> {
        // An empty record comes last. Without it, damage to the last entry would pass for a torn
        // write.
        self.append_record(files, None)?;
        write_superblock_and_close(files, self.file, &self.superblock)?;
        files.rename(&temporary_name(&self.name), &self.name)
    }
}

/// Ends a conflict in favour of the folder. The conflict file's batches move to a quarantine file
/// in the folder, which the next recovery reports as a loss. Returns the name of the quarantine
/// file.
///
/// `owner` is a number that no log on the disk has.
///
/// # Errors
/// [`JournalError`], after which the conflict remains.
///
/// # Panics
/// If the conflict has no folder.
pub fn quarantine(
    disk: &mut dyn Disk,
    owner: u32,
    conflict: &Conflict,
) -> Result<String, JournalError> {
    let root: Arc<Path> = conflict.file.parent().expect("it lies in a directory").into();
    let mut files = Files::new(disk, root, owner);
    let result = move_to_quarantine_file(&mut files, conflict);
    files.abandon();
    result
}

fn move_to_quarantine_file(
    files: &mut Files<'_>,
    conflict: &Conflict,
) -> Result<String, JournalError> {
    let folder = conflict.folder.as_deref().expect("only a folder can be decided for");
    let folder_error = |error| JournalError::replay(&conflict.file, folder, error);
    let conflict_file_name = conflict.file.file_name().unwrap_or_default().to_string_lossy();
    let ConflictFile { mut source, first_offset, .. } =
        ConflictFile::read(files, &conflict_file_name)?;

    // The quarantine begins with the entry that contains the conflict's offset. The folder already
    // has the entries before that one.
    let mut start_offset = first_offset;
    source.for_each_part(files, |_, entries| {
        for entry in entries.into_values().flatten() {
            if entry.first <= conflict.offset {
                start_offset = start_offset.max(entry.first);
            }
        }
        Ok(())
    })?;

    let root = std::mem::replace(&mut files.directory, folder.into());
    let listing = files.list().map_err(folder_error)?;
    let quarantine_name =
        free_quarantine_name(start_offset, |name| listing.iter().any(|entry| entry.name == name));
    let file = files.create(&quarantine_name).map_err(folder_error)?;

    let journal = source.journal.file;
    let mut end = Position(0);
    source.for_each_part(files, |files, entries| {
        for entry in entries.into_values().flatten() {
            if entry.first >= start_offset {
                let batches = entry.batches(files, journal).map_err(folder_error)?;
                files.write(file, end, batches).map_err(folder_error)?;
                end += entry.length;
            }
        }
        Ok(())
    })?;
    files.step(Step::Sync { file }).map_err(folder_error)?;
    files.sync_directory().map_err(folder_error)?;

    // The conflict file is removed only now that the quarantine file is durable.
    files.directory = root;
    files.remove(&conflict_file_name).map_err(folder_error)?;
    files.sync_directory().map_err(folder_error)?;
    Ok(quarantine_name)
}
