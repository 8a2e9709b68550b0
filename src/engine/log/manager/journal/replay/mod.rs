//! Replays the journals after a crash: writes their entries to the segments, which may lack them.
//!
//! The replay runs before any log is opened. It covers all journals in the directory, however many
//! shards wrote them. Each entry names its segment and position, so writing it twice is harmless,
//! and a crash during the replay is just another crash. When all files that the entries name are
//! synced, the journal begins a new generation, which invalidates its records. The recovery of each
//! log follows. It updates the indexes, and cuts off the bytes after the last whole batch.
//!
//! If a partition's folder has other batches in the place of entries, that partition has a
//! [`Conflict`]. The other partitions are not affected.

mod all_partitions;
mod conflicts;
mod dropped;
mod folders;
mod found;
mod kafka_start;
mod partition_writes;
mod parts;
mod records;
mod scan;
mod source;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::all_partitions::{Attempt, place_entries};
use self::partition_writes::OpenJournal;
use super::file::{JournalError, remove_count_and_guard, write_superblock};
use crate::disk::{Disk, FileId, Listed};
use crate::format::journal::{SUFFIX, SuperblockError, file_name};
use crate::format::names::PartitionDirectory;
use crate::format::properties::DirectoryId;
use crate::format::{clean_shutdown, journal_count};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::segments::file_steps::TEMPORARY_SUFFIX;
use crate::logger;
use crate::units::{ByteCount, Offset};
use conflicts::ConflictFile;
pub(super) use conflicts::advice;
pub use conflicts::{Conflict, quarantine};
pub use dropped::Dropped;
use folders::Folders;
use found::{JournalFile, JournalFiles};
pub use parts::REPLAY_PART_BYTES_MIN;
use source::{ScannedJournal, ShortFile};

/// The report of a journal lists this many holes, and only counts the others.
const HOLES_NAMED_MAX: usize = 8;

/// The outcome of replaying one journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// The shard that wrote the journal.
    pub shard: u32,
    /// The number of records that were replayed.
    pub records: u64,
    /// The bytes of batches that the segments lacked.
    pub written: ByteCount,
    /// The bytes of batches that the segments already had, as far as the page cache shows. They are
    /// written again nevertheless.
    pub present: ByteCount,
    /// The number of entries that later records cancelled.
    pub rolled_back: u64,
    /// The number of entries whose partition or segment was deleted.
    pub deleted: u64,
    /// The *holes*: entries that do not fit their segment, and were not written. Each is given by
    /// the partition's directory and the entry's first offset.
    pub holes: Vec<(PathBuf, Offset)>,
    /// The sequence number of the first damaged record. No data was written from that record on,
    /// but the entries that later records cancel were left out.
    pub damaged: Option<u64>,
    /// The intact records after a missing one, which were not written.
    pub dropped: Vec<Dropped>,
    /// The name under which the journal was kept, if not all of it could be replayed.
    pub kept: Option<String>,
}

impl Replayed {
    /// Returns the outcome for a journal without records.
    fn empty(shard: u32) -> Replayed {
        Replayed {
            shard,
            records: 0,
            written: ByteCount(0),
            present: ByteCount(0),
            rolled_back: 0,
            deleted: 0,
            holes: Vec::new(),
            damaged: None,
            dropped: Vec::new(),
            kept: None,
        }
    }

    fn is_uneventful(&self) -> bool {
        self.records == 0 && self.damaged.is_none()
    }

    /// Writes this journal's part of the report.
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} records, ", file_name(self.shard), self.records)?;
        write!(f, "{} bytes written, {} bytes were in place", self.written, self.present)?;
        if self.rolled_back > 0 {
            write!(f, ", {} entries taken back", self.rolled_back)?;
        }
        if self.deleted > 0 {
            write!(f, ", {} entries of what was deleted since", self.deleted)?;
        }

        for (partition, offset) in self.holes.iter().take(HOLES_NAMED_MAX) {
            let partition = partition.display();
            write!(f, ", offset {offset} of {partition} has no place: records are missing")?;
        }
        let unlisted_holes = self.holes.len().saturating_sub(HOLES_NAMED_MAX);
        if unlisted_holes > 0 {
            write!(f, ", and {unlisted_holes} more places like these")?;
        }

        if let Some(record) = &self.damaged {
            write!(f, ", damaged from record {record} on: what was acknowledged last may be ")?;
            write!(f, "missing")?;
        }
        if let Some(kept) = &self.kept {
            write!(f, "; the journal is kept as {kept}")?;
        }
        Ok(())
    }
}

/// The outcome of replaying all journals of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalReplay {
    /// The outcome for each journal.
    pub journals: Vec<Replayed>,
    /// The partitions that must not be served.
    pub conflicts: Vec<Conflict>,
    /// The folders whose earlier conflict has ended, because its entries could be written now.
    pub resolved: Vec<PathBuf>,
}

impl JournalReplay {
    /// Whether acknowledged records may be missing.
    pub fn is_lossy(&self) -> bool {
        self.journals.iter().any(|journal| journal.kept.is_some())
    }

    /// Whether there was nothing to do: no journal had records, no conflict has ended, and no
    /// remaining conflict has a folder.
    pub fn is_uneventful(&self) -> bool {
        self.journals.iter().all(Replayed::is_uneventful)
            && self.resolved.is_empty()
            && self.conflicts.iter().all(|conflict| conflict.folder.is_none())
    }
}

impl fmt::Display for JournalReplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for journal in &self.journals {
            f.write_str(separator)?;
            journal.describe(f)?;
            separator = "; ";
        }
        for folder in &self.resolved {
            write!(f, "{separator}{} has its kept records", folder.display())?;
            separator = "; ";
        }
        for conflict in &self.conflicts {
            write!(f, "{separator}{conflict}")?;
            separator = "; ";
        }
        Ok(())
    }
}

/// Replays all journals in a data directory and leaves them empty. The clean-shutdown marker is
/// removed before any file of a partition is written.
///
/// `shards` is the number of shards from now on; the journals of higher shards are removed. `nonce`
/// is a random number. `owner` is a number that no log on the disk has.
///
/// # Errors
/// [`JournalError`]. An error loses nothing, because the next replay starts over.
pub fn replay(
    disk: &mut dyn Disk,
    owner: u32,
    root: &Arc<Path>,
    directory: DirectoryId,
    shards: u32,
    nonce: u64,
) -> Result<JournalReplay, JournalError> {
    let part_bytes_max = REPLAY_PART_BYTES_MIN;
    let replay = Replay { root: root.clone(), directory, shards, nonce, part_bytes_max };
    replay.run(disk, owner)
}

/// Whether the journals are as a clean stop leaves them, so that [`replay`] would find nothing to
/// do. This reads only their first blocks, and changes nothing.
///
/// # Errors
/// The errors of [`replay`] for a journal that is missing or belongs elsewhere.
pub fn are_retired(
    disk: &mut dyn Disk,
    owner: u32,
    root: &Arc<Path>,
    directory: DirectoryId,
) -> Result<bool, JournalError> {
    let mut files = Files::new(disk, root.clone(), owner);
    let result = JournalFiles::find(&mut files, directory);
    files.abandon();

    let JournalFiles { journals, conflicts, .. } = result?;
    Ok(conflicts.is_empty() && journals.iter().all(|journal| journal.is_retired))
}

/// The arguments of a [`replay`], together with a limit on its memory.
pub struct Replay {
    /// The data directory.
    pub root: Arc<Path>,
    /// The directory id that the journals must have.
    pub directory: DirectoryId,
    /// The number of shards from now on.
    pub shards: u32,
    /// A random number for the journals' next generation.
    pub nonce: u64,
    /// The memory for entries. A journal with more is replayed in several parts, each of which
    /// syncs all its files.
    pub part_bytes_max: usize,
}

impl Replay {
    /// Runs the replay.
    ///
    /// # Errors
    /// The errors of [`replay`].
    pub fn run(&self, disk: &mut dyn Disk, owner: u32) -> Result<JournalReplay, JournalError> {
        let mut files = Files::new(disk, self.root.clone(), owner);
        let result = self.replay_directory(&mut files);
        if result.is_err() {
            files.abandon();
        }
        result
    }

    fn replay_directory(&self, files: &mut Files<'_>) -> Result<JournalReplay, JournalError> {
        let disk_error = |error| JournalError::disk(&self.root, error);
        let mut journal_files = JournalFiles::find(files, self.directory)?;
        let mut report = JournalReplay::default();
        for name in &journal_files.conflicts {
            self.retry_conflict(files, name, &mut report)?;
        }

        // Without `commit-journals`, no acknowledged record depends on the journals.
        let short_file =
            if journal_files.is_counted { ShortFile::IsDamage } else { ShortFile::IsAccepted };
        for journal in &mut journal_files.journals {
            if journal.is_retired {
                report.journals.push(Replayed::empty(journal.superblock.shard));
                continue;
            }
            journal.await_late_writes(files)?;
            let file = files.open(&file_name(journal.superblock.shard)).map_err(disk_error)?;
            let replayed =
                self.replay_journal(files, file, journal, short_file, &mut report.conflicts)?;
            report.journals.push(replayed);
            files.close(file).map_err(disk_error)?;
        }

        self.refuse_swapped_folders(&report)?;
        name_kept_journals(files, &mut report).map_err(disk_error)?;
        self.clean_up(files, &journal_files, &report).map_err(disk_error)?;
        Ok(report)
    }

    /// Tries to write the entries of an earlier conflict again, and removes their file if they fit.
    fn retry_conflict(
        &self,
        files: &mut Files<'_>,
        file_name: &str,
        report: &mut JournalReplay,
    ) -> Result<(), JournalError> {
        let disk_error = |error| JournalError::disk(&self.root, error);
        let ConflictFile { mut source, name, first_offset, entry_count } =
            ConflictFile::read(files, file_name)?;
        let OpenJournal { file, path } = source.journal.clone();
        let folders = Folders::read(files, &[name.partition].into()).map_err(disk_error)?;
        let folder = folders.find(name, &path)?.map(Path::to_owned);
        if folder.is_some() {
            remove_clean_marker(files).map_err(disk_error)?;
        }

        let mut replayed = Replayed::empty(0);
        let conflicts = place_entries(files, &mut source, &mut replayed, Attempt::Retry)?;
        files.close(file).map_err(disk_error)?;

        let offset = if let Some(conflict) = conflicts.last() {
            conflict.offset
        } else if let Some(&(_, hole_offset)) = replayed.holes.first() {
            hole_offset
        } else if replayed.deleted == entry_count {
            // The partition was out of service, so this program's retention cannot have deleted
            // the last segment. The entries are still needed.
            first_offset
        } else {
            // The entries fit, so the conflict has ended.
            files.remove(file_name).map_err(disk_error)?;
            if let Some(folder) = folder {
                report.resolved.push(folder);
            }
            return Ok(());
        };
        report.conflicts.push(Conflict { name, file: path, folder, offset });
        Ok(())
    }

    /// Replays the journal that is open as `file`, and adds its conflicts to `all_conflicts`.
    fn replay_journal(
        &self,
        files: &mut Files<'_>,
        file: FileId,
        journal_file: &JournalFile,
        short_file: ShortFile,
        all_conflicts: &mut Vec<Conflict>,
    ) -> Result<Replayed, JournalError> {
        let disk_error = |error| JournalError::disk(&self.root, error);
        let JournalFile { superblock, length, .. } = *journal_file;
        let path = self.root.join(file_name(superblock.shard));
        let journal = OpenJournal { file, path: path.clone() };
        let mut source = ScannedJournal::scan(
            files,
            journal,
            superblock,
            length,
            short_file,
            self.part_bytes_max,
        )
        .map_err(disk_error)?;

        // Without the newer superblock, there is no way to tell which records are valid.
        if source.records.has_newer_generation {
            return Err(JournalError::Superblock { path, error: SuperblockError::Checksum });
        }
        if source.records.is_corrected {
            logger::warn!("{}: a record has a flipped bit, which is corrected", path.display());
        }
        let mut replayed = Replayed {
            records: source.usable_count,
            damaged: source.first_damaged,
            dropped: dropped::find(files, &mut source).map_err(disk_error)?,
            ..Replayed::empty(superblock.shard)
        };
        if !replayed.is_uneventful() {
            remove_clean_marker(files).map_err(disk_error)?;
        }

        let mut new_conflicts = place_entries(files, &mut source, &mut replayed, Attempt::First)?;
        conflicts::write_conflict_files(files, &mut source, &mut new_conflicts)?;
        // An interrupted replay may have written the same conflict files before.
        all_conflicts.retain(|old| new_conflicts.iter().all(|new| new.file != old.file));
        all_conflicts.append(&mut new_conflicts);
        Ok(replayed)
    }

    /// Stops the replay if two folders of one topic seem to have been swapped.
    ///
    /// After a swap, the longer log has a conflict, and the shorter log has a hole because it ends
    /// before its entries. Continuing would give those entries up, although they would fit once the
    /// folders are swapped back.
    fn refuse_swapped_folders(&self, report: &JournalReplay) -> Result<(), JournalError> {
        let topic_of = |folder: &Path| {
            let name = folder.file_name()?.to_str()?;
            let directory = PartitionDirectory::parse(name).ok()?;
            Some(directory.topic)
        };
        for replayed in &report.journals {
            for (folder, _) in &replayed.holes {
                for conflict in &report.conflicts {
                    let Some(other) = conflict.folder.as_deref() else { continue };
                    if other == folder || topic_of(other) != topic_of(folder) {
                        continue;
                    }
                    return Err(JournalError::Unplaced {
                        journal: self.root.join(file_name(replayed.shard)),
                        partition: folder.clone(),
                        why: format!("ends too early, and may have been swapped with {other:?}"),
                    });
                }
            }
        }
        Ok(())
    }

    /// Empties, renames or removes the journals, after all their entries have become durable in the
    /// segments.
    fn clean_up(
        &self,
        files: &mut Files<'_>,
        journal_files: &JournalFiles,
        report: &JournalReplay,
    ) -> Result<(), OpenError> {
        for (journal, replayed) in journal_files.journals.iter().zip(&report.journals) {
            if replayed.kept.is_none() && !journal.is_retired {
                for superblock in journal.superblock.emptied(self.nonce) {
                    write_superblock(files, &file_name(superblock.shard), &superblock)?;
                }
            }
        }
        // A start refuses a missing journal while `commit-journals` exists, so that file is removed
        // before any journal is renamed or removed.
        remove_count_and_guard(files)?;

        for name in &journal_files.invalid {
            let listing = files.list_journals()?;
            files.rename(name, &unused_damaged_name(&listing, name))?;
        }
        // The temporary files of an interrupted start would only waste space.
        for entry in files.list_journals()? {
            if is_temporary(&entry.name) {
                files.remove(&entry.name)?;
            }
        }
        for replayed in &report.journals {
            if let Some(kept_name) = &replayed.kept {
                files.rename(&file_name(replayed.shard), kept_name)?;
                files.sync_directory()?;
            } else if replayed.shard >= self.shards {
                files.remove(&file_name(replayed.shard))?;
            }
        }
        Ok(())
    }
}

/// Chooses a new name for each journal that could not be replayed completely. Such a journal is
/// kept for inspection.
fn name_kept_journals(files: &mut Files<'_>, report: &mut JournalReplay) -> Result<(), OpenError> {
    let listing = files.list_journals()?;
    for replayed in &mut report.journals {
        if replayed.damaged.is_some() || !replayed.holes.is_empty() {
            replayed.kept = Some(unused_damaged_name(&listing, &file_name(replayed.shard)));
        }
    }
    Ok(())
}

/// Durably removes the clean-shutdown marker. A partition that the replay writes to needs the same
/// recovery as after a crash.
fn remove_clean_marker(files: &mut Files<'_>) -> Result<(), OpenError> {
    files.remove(clean_shutdown::FILE_NAME)?;
    files.sync_directory()
}

/// Returns the first of `NAME.damaged-1`, `NAME.damaged-2` and so on that is not in the listing.
fn unused_damaged_name(listing: &[Listed], name: &str) -> String {
    let is_unused = |candidate: &String| listing.iter().all(|entry| entry.name != *candidate);
    let mut candidates = (1_u64..).map(|number| format!("{name}.damaged-{number}"));
    candidates.find(is_unused).expect("there are more numbers than files")
}

/// Whether `name` is the temporary name of a journal, a conflict file or `commit-journals`.
fn is_temporary(name: &str) -> bool {
    // The settings marker is named like a temporary journal, but it must stay.
    if name == journal_count::SETTINGS_MARKER_NAME {
        return false;
    }
    let Some(final_name) = name.strip_suffix(TEMPORARY_SUFFIX) else { return false };
    final_name.ends_with(SUFFIX) || final_name == journal_count::FILE_NAME
}
