//! The entries of a partition whose folder has other batches in their place.
//!
//! Both sides may have been acknowledged, so neither is written over. The entries move to a journal
//! of their own at the root, and the partition stays out of service while that file exists. Each
//! replay tries them again, so putting the right folder back ends the conflict. Otherwise `repair`
//! decides for the folder, and moves the entries' batches to a quarantine file.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::parts::REPLAY_PART_BYTES_MIN;
use super::place::OpenJournal;
use super::scan::Stored;
use super::source::ScannedJournal;
use crate::disk::{Disk, FileId, Step};
use crate::format::journal::{
    BLOCK_BYTES, Data, ENTRY_HEADER_BYTES, PartitionName, RECORDS_START, RecordBuilder,
    RecordHeader, Superblock, conflict_name,
};
use crate::log::housekeeping::TEMPORARY_SUFFIX;
use crate::log::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::log::recovery::{OpenError, free_quarantine_name};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, byte_count, u64_of};

/// A partition whose folder does not take the records that a journal has for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The partition.
    pub name: PartitionName,
    /// The file that keeps the journal's records.
    pub file: PathBuf,
    /// The partition's folder; `None` if no folder has its topic id and number.
    pub folder: Option<PathBuf>,
    /// The first offset at which folder and journal disagree.
    pub offset: Offset,
}

impl Conflict {
    /// The finding, and what the operator of a standalone server can do, the safe way first.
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

/// The advice for a conflict in this folder.
pub(in crate::log::journal) fn advice(folder: &Path) -> String {
    format!(
        "If folders are mixed up, stop the server at once and put the right ones back: the kept \
         records return, but what another partition has got since this start stays in the wrong \
         folder. If another program has written there, stop the server and run `uringlog repair {} \
         --in-place`: the partition keeps the folder's records and no longer serves the kept ones, \
         which move to a .quarantine file that a new topic can take over (docs/troubleshooting.md)",
        folder.display()
    )
}

/// A conflict's file, open and scanned.
pub(super) struct Kept {
    pub source: ScannedJournal,
    pub name: PartitionName,
    /// The first offset of its first entry.
    pub first: Offset,
    /// How many entries it has.
    pub count: u64,
}

impl Kept {
    pub fn open(files: &mut Files<'_>, file_name: &str) -> Result<Kept, JournalError> {
        let path = files.directory.join(file_name);
        let failed = |error| JournalError::disk(&path, error);
        let damaged = || JournalError::Kept(path.clone());
        let unmeasured = |error| OpenError::Disk { what: "read its length".to_owned(), error };
        let length = files.disk.length(&files.directory, file_name);
        let length = length.map_err(unmeasured).map_err(failed)?;
        let head = files.read_range(file_name, 0, length.0.min(RECORDS_START));
        let mut head = head.map_err(failed)?;
        Superblock::correct(&mut head);
        let superblock = Superblock::newest(&head).map_err(|_| damaged())?;
        let journal =
            OpenJournal { file: files.open(file_name).map_err(failed)?, path: path.clone() };
        let mut source =
            ScannedJournal::scan(files, journal, superblock, length, true, REPLAY_PART_BYTES_MIN)
                .map_err(failed)?;
        let mut first = None;
        let mut count = 0;
        source.each_part(files, |_, entries| {
            for entry in entries.into_values().flatten() {
                first.get_or_insert((entry.name, entry.first));
                count += 1;
            }
            Ok(())
        })?;
        let (name, first) = first.filter(|_| source.damaged.is_none()).ok_or_else(damaged)?;
        Ok(Kept { source, name, first, count })
    }
}

/// Copies the entries of each conflict to a file of its own, durably, and notes that file in the
/// conflict. Its name is the same if a crash has the journal replayed again.
pub(super) fn keep(
    files: &mut Files<'_>,
    source: &mut ScannedJournal,
    conflicts: &mut [Conflict],
) -> Result<(), JournalError> {
    if conflicts.is_empty() {
        return Ok(());
    }
    let root = files.directory.clone();
    let journal = source.journal.file;
    let superblock = source.superblock;
    let failed = |error| JournalError::disk(&root, error);
    let mut writers = BTreeMap::new();
    for conflict in conflicts {
        let writer = Writer::create(files, conflict.name, superblock).map_err(failed)?;
        conflict.file = root.join(&writer.name);
        writers.insert(conflict.name, writer);
    }
    source.each_part(files, |files, entries| {
        for entry in entries.into_values().flatten() {
            let Some(writer) = writers.get_mut(&entry.name) else { continue };
            let batches = entry.batches(files, journal).map_err(failed)?;
            let Stored { name, first, segment, at, .. } = *entry;
            let data = Data { name, epoch: LeaderEpoch::NONE, first, segment, at, bytes: &batches };
            writer.append(files, Some(data)).map_err(failed)?;
        }
        Ok(())
    })?;
    writers.into_values().try_for_each(|it| it.finish(files)).map_err(failed)?;
    files.sync_directory().map_err(failed)
}

/// Writes a conflict's file under a temporary name, one record for each entry.
struct Writer {
    name: String,
    file: FileId,
    /// Its `length` is what has been written.
    superblock: Superblock,
    sequence: u64,
}

impl Writer {
    fn create(
        files: &mut Files<'_>,
        partition: PartitionName,
        superblock: Superblock,
    ) -> Result<Writer, OpenError> {
        let name = conflict_name(partition, superblock.generation);
        let temporary = format!("{name}{TEMPORARY_SUFFIX}");
        files.remove(&temporary)?;
        let superblock = Superblock { length: ByteCount(RECORDS_START), ..superblock };
        Ok(Writer { name, file: files.create(&temporary)?, superblock, sequence: 0 })
    }

    fn append(&mut self, files: &mut Files<'_>, data: Option<Data<'_>>) -> Result<(), OpenError> {
        let mut record = RecordBuilder::default();
        let entry_bytes = data.map_or(0, |it| ENTRY_HEADER_BYTES + it.bytes.len());
        let mut memory = vec![0; record.padded_length(entry_bytes)];
        if let Some(data) = data {
            record.data(&mut memory, data, std::iter::once(data.bytes));
        }
        self.sequence += 1;
        let generation = self.superblock.generation;
        let sequence = self.sequence;
        let length = record.finish(&mut memory, RecordHeader { generation, sequence, tail: 1 });
        files.write(self.file, Position(self.superblock.length.0), memory.into())?;
        self.superblock.length += byte_count(length);
        Ok(())
    }

    fn finish(mut self, files: &mut Files<'_>) -> Result<(), OpenError> {
        // Without a record after it, damage to the last entry would pass for a torn write.
        self.append(files, None)?;
        let at = Position(self.superblock.block() * u64_of(BLOCK_BYTES));
        files.write(self.file, at, self.superblock.encode().to_vec().into())?;
        files.step(Step::Sync { file: self.file })?;
        files.close(self.file)?;
        files.rename(&format!("{}{TEMPORARY_SUFFIX}", self.name), &self.name)
    }
}

/// Ends a conflict in favour of the folder. The kept batches move to a quarantine file there, which
/// the next recovery reports as a loss. Returns that file's name. `owner` is a number that no log
/// of the disk has.
///
/// # Errors
/// [`JournalError`]; the conflict remains then.
///
/// # Panics
/// When the conflict has no folder.
pub fn quarantine(
    disk: &mut dyn Disk,
    owner: u32,
    conflict: &Conflict,
) -> Result<String, JournalError> {
    let root: Arc<Path> = conflict.file.parent().expect("it lies in a directory").into();
    let mut files = Files::new(disk, root, owner);
    let moved = move_to_folder(&mut files, conflict);
    files.abandon();
    moved
}

fn move_to_folder(files: &mut Files<'_>, conflict: &Conflict) -> Result<String, JournalError> {
    let folder = conflict.folder.as_deref().expect("only a folder can be decided for");
    let failed = |error| JournalError::replay(&conflict.file, folder, error);
    let file_name = conflict.file.file_name().unwrap_or_default().to_string_lossy();
    let Kept { mut source, mut first, .. } = Kept::open(files, &file_name)?;
    // The folder has the entries before the one with the conflict's offset.
    source.each_part(files, |_, entries| {
        let firsts = entries.into_values().flatten().map(|it| it.first);
        first = firsts.filter(|it| *it <= conflict.offset).fold(first, Offset::max);
        Ok(())
    })?;
    let root = std::mem::replace(&mut files.directory, folder.into());
    let listed = files.list().map_err(failed)?;
    let name = free_quarantine_name(first, |name| listed.iter().any(|it| it.name == name));
    let file = files.create(&name).map_err(failed)?;
    let journal = source.journal.file;
    let mut end = Position(0);
    source.each_part(files, |files, entries| {
        for entry in entries.into_values().flatten().filter(|it| first <= it.first) {
            let batches = entry.batches(files, journal).map_err(failed)?;
            files.write(file, end, batches).map_err(failed)?;
            end += entry.length;
        }
        Ok(())
    })?;
    files.step(Step::Sync { file }).and_then(|()| files.sync_directory()).map_err(failed)?;
    files.directory = root;
    files.remove(&file_name).and_then(|()| files.sync_directory()).map_err(failed)?;
    Ok(name)
}
