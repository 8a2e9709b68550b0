//! After a crash: what the journals have and the files may lack is put where it belongs.
//!
//! Runs before any log is opened, over all journals in the directory, however many shards wrote
//! them. Entries name segment and position, so writing them again changes nothing: a crash during
//! the replay is only another crash. When every file that an entry names is synced, the journal is
//! begun anew, and its records mean nothing from then on. The recovery of each log follows; it
//! brings the indexes up to date and cuts off what stands behind the last whole batch.
//!
//! A folder that has other batches in the place of entries is a [`Conflict`] of that partition
//! alone.

mod conflicts;
mod folders;
mod found;
mod kafka_start;
mod parts;
mod place;
mod placing;
mod records;
mod scan;
mod source;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file::{JournalError, forget_count, write_superblock};
use crate::disk::{Disk, FileId, Listed};
use crate::format::journal::{Generation, SUFFIX, Superblock, SuperblockError, file_name};
use crate::format::names::PartitionDirectory;
use crate::format::properties::DirectoryId;
use crate::format::{clean_shutdown, journal_count};
use crate::log::housekeeping::TEMPORARY_SUFFIX;
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::logger;
use crate::units::{ByteCount, Offset};
use conflicts::Kept;
pub(super) use conflicts::advice;
pub use conflicts::{Conflict, quarantine};
use folders::Folders;
use found::{Head, JournalFiles};
pub use parts::REPLAY_PART_BYTES_MIN;
use place::OpenJournal;
use placing::Attempt;
use source::ScannedJournal;

/// Holes that a report names one by one.
const HOLES_NAMED_MAX: usize = 8;

/// What became of one journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// The shard that wrote the journal.
    pub shard: u32,
    /// Records that a replay had to look at.
    pub records: u64,
    /// Bytes of batches that were not in place.
    pub written: ByteCount,
    /// Bytes of batches that were, as the page cache has it; they are written again.
    pub present: ByteCount,
    /// Entries that were taken back by later records.
    pub rolled_back: u64,
    /// Entries whose partition or segment was deleted.
    pub deleted: u64,
    /// Entries that don't fit their segment: directory and first offset. They were not put in
    /// place.
    pub holes: Vec<(PathBuf, Offset)>,
    /// First record that is damaged, when one is: it and all behind it were not put in place, but
    /// what they take back was.
    pub damaged: Option<u64>,
    /// The name under which the journal was kept, when not all of it could be used.
    pub kept: Option<String>,
}

impl Replayed {
    fn nothing(shard: u32) -> Replayed {
        Replayed {
            shard,
            records: 0,
            written: ByteCount(0),
            present: ByteCount(0),
            rolled_back: 0,
            deleted: 0,
            holes: Vec::new(),
            damaged: None,
            kept: None,
        }
    }

    fn is_uneventful(&self) -> bool {
        self.records == 0 && self.damaged.is_none()
    }
}

/// What the replay of a directory did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalReplay {
    /// One for each journal that was there.
    pub journals: Vec<Replayed>,
    /// The partitions that must not be served.
    pub conflicts: Vec<Conflict>,
    /// The folders that have got the entries which an earlier conflict kept from them.
    pub resolved: Vec<PathBuf>,
}

impl JournalReplay {
    /// Whether something that was acknowledged may be missing.
    pub fn is_lossy(&self) -> bool {
        self.journals.iter().any(|it| it.kept.is_some())
    }

    /// Whether there was nothing to do: no journal had records.
    pub fn is_uneventful(&self) -> bool {
        self.journals.iter().all(Replayed::is_uneventful)
            && self.resolved.is_empty()
            && self.conflicts.iter().all(|it| it.folder.is_none())
    }
}

impl fmt::Display for JournalReplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, it) in self.journals.iter().enumerate() {
            let Replayed { shard, records, written, present, .. } = it;
            let separator = if number == 0 { "" } else { "; " };
            write!(f, "{separator}{}: {records} records, ", file_name(*shard))?;
            write!(f, "{written} bytes written, {present} bytes were in place")?;
            if 0 < it.rolled_back {
                write!(f, ", {} entries taken back", it.rolled_back)?;
            }
            if 0 < it.deleted {
                write!(f, ", {} entries of what was deleted since", it.deleted)?;
            }
            for (partition, offset) in it.holes.iter().take(HOLES_NAMED_MAX) {
                let partition = partition.display();
                write!(f, ", offset {offset} of {partition} has no place: records are missing")?;
            }
            if let more @ 1.. = it.holes.len().saturating_sub(HOLES_NAMED_MAX) {
                write!(f, ", and {more} more places like these")?;
            }
            if let Some(record) = &it.damaged {
                write!(f, ", damaged from record {record} on: what was acknowledged last may be ")?;
                write!(f, "missing")?;
            }
            if let Some(kept) = &it.kept {
                write!(f, "; the journal is kept as {kept}")?;
            }
        }
        let resolved =
            self.resolved.iter().map(|it| format!("{} has its kept records", it.display()));
        let more = resolved.chain(self.conflicts.iter().map(Conflict::to_string));
        for (number, text) in (self.journals.len()..).zip(more) {
            write!(f, "{}{text}", if number == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

/// Replays every journal in a data directory and leaves them empty. `shards` is how many there will
/// be: journals of further ones are removed. `nonce` is a random number, `owner` a number that no
/// log of the disk has. The clean-shutdown marker goes before a partition's file is written to.
///
/// # Errors
/// [`JournalError`]. Nothing is lost by it: replaying again begins anew.
pub fn replay(
    disk: &mut dyn Disk,
    owner: u32,
    root: &Arc<Path>,
    directory: DirectoryId,
    shards: u32,
    nonce: u64,
) -> Result<JournalReplay, JournalError> {
    let part_bytes_max = REPLAY_PART_BYTES_MIN;
    Replay { root: root.clone(), directory, shards, nonce, part_bytes_max }.run(disk, owner)
}

/// Whether the journals are as a stop in order leaves them, so that [`replay`] would find nothing.
/// Reads their first blocks and changes nothing.
///
/// # Errors
/// As [`replay`]'s: one is missing, or another's.
pub fn are_retired(
    disk: &mut dyn Disk,
    owner: u32,
    root: &Arc<Path>,
    directory: DirectoryId,
) -> Result<bool, JournalError> {
    let mut files = Files::new(disk, root.clone(), owner);
    let found = JournalFiles::of(&mut files, directory);
    files.abandon();
    found.map(|found| found.conflicts.is_empty() && found.journals.iter().all(|it| it.is_retired))
}

/// The arguments of a [`replay`], and the memory that it may take.
pub struct Replay {
    /// The data directory.
    pub root: Arc<Path>,
    /// The id that its journals must have.
    pub directory: DirectoryId,
    /// How many journals there will be.
    pub shards: u32,
    /// A random number.
    pub nonce: u64,
    /// More entries are put in place in several parts, each of which syncs all its files.
    pub part_bytes_max: usize,
}

impl Replay {
    /// Carries the replay out.
    ///
    /// # Errors
    /// As [`replay`].
    pub fn run(&self, disk: &mut dyn Disk, owner: u32) -> Result<JournalReplay, JournalError> {
        let mut files = Files::new(disk, self.root.clone(), owner);
        let replayed = self.all(&mut files);
        if replayed.is_err() {
            files.abandon();
        }
        replayed
    }

    fn all(&self, files: &mut Files<'_>) -> Result<JournalReplay, JournalError> {
        let failed = |error| JournalError::disk(&self.root, error);
        let mut found = JournalFiles::of(files, self.directory)?;
        let mut report = JournalReplay::default();
        for name in &found.conflicts {
            self.retry(files, name, &mut report)?;
        }
        for head in &mut found.journals {
            if head.is_retired {
                report.journals.push(Replayed::nothing(head.superblock.shard));
                continue;
            }
            head.await_late_writes(files)?;
            let file = files.open(&file_name(head.superblock.shard)).map_err(failed)?;
            let one = self.one(files, file, *head, found.is_counted, &mut report.conflicts)?;
            report.journals.push(one);
            files.close(file).map_err(failed)?;
        }
        self.refuse_swapped(&report)?;
        Replay::name_kept(files, &mut report).map_err(failed)?;
        self.clear(files, &found, &report).map_err(failed)?;
        Ok(report)
    }

    /// When two folders are swapped, the longer has a conflict, and the shorter ends before its
    /// entries. Going on would give those entries up, although swapping back would place them.
    fn refuse_swapped(&self, report: &JournalReplay) -> Result<(), JournalError> {
        let topic =
            |it: &Path| Some(PartitionDirectory::parse(it.file_name()?.to_str()?).ok()?.topic);
        for one in &report.journals {
            for (folder, _) in &one.holes {
                let mut others = report.conflicts.iter().filter_map(|it| it.folder.as_deref());
                if let Some(other) = others.find(|it| it != folder && topic(it) == topic(folder)) {
                    let journal = self.root.join(file_name(one.shard));
                    let why = format!("ends too early, and may have been swapped with {other:?}");
                    return Err(JournalError::Unplaced { journal, partition: folder.clone(), why });
                }
            }
        }
        Ok(())
    }

    /// Everything is in place and durable: journals begin anew, and may go from then on. One that
    /// is kept is moved away when the others are done with.
    fn clear(
        &self,
        files: &mut Files<'_>,
        found: &JournalFiles,
        report: &JournalReplay,
    ) -> Result<(), OpenError> {
        for (head, one) in found.journals.iter().zip(&report.journals) {
            if one.kept.is_none() && !head.is_retired {
                self.empty(files, head.superblock)?;
            }
        }
        forget_count(files)?;
        for name in &found.others {
            let kept = free_name(&files.list_journals()?, name);
            files.rename(name, &kept)?;
        }
        // What a start that was cut short has left takes space for nothing.
        for entry in files.list_journals()?.iter().filter(|entry| is_temporary(&entry.name)) {
            files.remove(&entry.name)?;
        }
        for one in &report.journals {
            match &one.kept {
                Some(kept) => {
                    files.rename(&file_name(one.shard), kept)?;
                    files.sync_directory()?;
                }
                None if self.shards <= one.shard => files.remove(&file_name(one.shard))?,
                None => {}
            }
        }
        Ok(())
    }

    /// A journal whose newer superblock can't be read is refused: which of its records count is
    /// not known then.
    fn one(
        &self,
        files: &mut Files<'_>,
        file: FileId,
        Head { superblock, length, .. }: Head,
        is_counted: bool,
        all_conflicts: &mut Vec<Conflict>,
    ) -> Result<Replayed, JournalError> {
        let failed = |error| JournalError::disk(&self.root, error);
        let path = self.root.join(file_name(superblock.shard));
        let journal = OpenJournal { file, path: path.clone() };
        let source = ScannedJournal::scan(
            files,
            journal,
            superblock,
            length,
            is_counted,
            self.part_bytes_max,
        );
        let mut source = source.map_err(failed)?;
        if source.scanned.is_superseded {
            return Err(JournalError::Superblock { path, error: SuperblockError::Checksum });
        }
        if source.scanned.is_corrected {
            logger::warn!("{}: a record has a flipped bit, which is corrected", path.display());
        }
        let ScannedJournal { records, damaged, .. } = source;
        let mut report = Replayed { records, damaged, ..Replayed::nothing(superblock.shard) };
        if !report.is_uneventful() {
            remove_clean_marker(files).map_err(failed)?;
        }
        let mut found = placing::all(files, &mut source, &mut report, Attempt::First)?;
        conflicts::keep(files, &mut source, &mut found)?;
        all_conflicts.retain(|old| found.iter().all(|it| it.file != old.file));
        all_conflicts.append(&mut found);
        Ok(report)
    }

    /// Tries the entries of an earlier conflict again, and removes their file if they fit.
    fn retry(
        &self,
        files: &mut Files<'_>,
        file_name: &str,
        report: &mut JournalReplay,
    ) -> Result<(), JournalError> {
        let failed = |error| JournalError::disk(&self.root, error);
        let Kept { mut source, name, first, count } = Kept::open(files, file_name)?;
        let OpenJournal { file, path } = source.journal.clone();
        let folders = Folders::of(files, &[name.partition].into()).map_err(failed)?;
        let folder = folders.find(name, &path)?.map(Path::to_owned);
        if folder.is_some() {
            remove_clean_marker(files).map_err(failed)?;
        }
        let mut placed = Replayed::nothing(0);
        let foreign = placing::all(files, &mut source, &mut placed, Attempt::Again)?.pop();
        files.close(file).map_err(failed)?;
        // The partition was out of service, so no retention of ours has deleted the last segment.
        let gone = (placed.deleted == count).then_some(first);
        match foreign.map(|it| it.offset).or(placed.holes.first().map(|it| it.1)).or(gone) {
            Some(offset) => report.conflicts.push(Conflict { name, file: path, folder, offset }),
            None => {
                files.remove(file_name).map_err(failed)?;
                report.resolved.extend(folder);
            }
        }
        Ok(())
    }

    /// Those that could not be used up are kept for whoever wants to look.
    fn name_kept(files: &mut Files<'_>, report: &mut JournalReplay) -> Result<(), OpenError> {
        let listed = files.list_journals()?;
        for one in &mut report.journals {
            let is_used_up = one.damaged.is_none() && one.holes.is_empty();
            one.kept = (!is_used_up).then(|| free_name(&listed, &file_name(one.shard)));
        }
        Ok(())
    }

    /// Everything is in place and durable: begins the journal anew.
    fn empty(&self, files: &mut Files<'_>, superblock: Superblock) -> Result<(), OpenError> {
        let number = superblock.generation.number + 1;
        let generation = Generation { number, nonce: self.nonce };
        let next = Superblock { generation, ..superblock };
        write_superblock(files, &file_name(superblock.shard), &next)
    }
}

/// The partitions are as after a crash until they have been recovered.
fn remove_clean_marker(files: &mut Files<'_>) -> Result<(), OpenError> {
    files.remove(clean_shutdown::FILE_NAME)?;
    files.sync_directory()
}

/// A name that nothing has, for a journal that is no longer one.
fn free_name(listed: &[Listed], name: &str) -> String {
    let is_free = |kept: &String| listed.iter().all(|entry| entry.name != *kept);
    let mut names = (1_u64..).map(|number| format!("{name}.damaged-{number}"));
    names.find(is_free).expect("there are more numbers than files")
}

fn is_temporary(name: &str) -> bool {
    let written = name.strip_suffix(TEMPORARY_SUFFIX);
    let written = written.filter(|_| name != journal_count::SETTINGS_MARKER_NAME);
    written.is_some_and(|it| it.ends_with(SUFFIX) || it == journal_count::FILE_NAME)
}
