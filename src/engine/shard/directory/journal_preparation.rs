//! Prepares the commit journals of a data directory before the shards start.
//!
//! The journals of the last run are replayed first. A directory that has journals keeps them. In
//! any other, a probe measures whether a durable write in place is faster than an append with a
//! sync. If it is, each shard gets a journal.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;

use super::error::EngineError;
use super::writeback_errors::recovery_disk;
use crate::disk::plain::{PlainDisk, file_system_type};
use crate::disk::plan::{Parts, Steps};
use crate::disk::reopening::Reopening;
use crate::disk::sparse::is_sparse;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{
    Aligned, BLOCK_BYTES, Disk, DiskError, FileId, Lane, Place, Plan, PlanTag, Step, fs, reserve,
    thread_group,
};
use crate::format::journal::{Superblock, file_name};
use crate::format::journal_count;
use crate::format::properties::{self, DirectoryId};
use crate::log::manager::journal::{
    Conflict, JournalLayout, REPLAY_PART_BYTES_MIN, Replay, Replayed, are_retired, make,
    quarantine, retire,
};
use crate::log::{Journal, JournalError, JournalReplay};
use crate::logger;
use crate::ring::limits;
use crate::units::{ByteCount, Position, TopicId, u64_of};

/// Whether a journal is wanted (`journal.enable`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalMode {
    /// Use a journal where it is faster than syncing each file.
    Auto,
    /// Use a journal wherever that is possible.
    Always,
    /// Use no journal.
    Never,
}

/// The settings for the commit journals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalOptions {
    /// Whether journals are used.
    pub mode: JournalMode,
    /// The length of each shard's journal file.
    pub bytes: ByteCount,
    /// The largest append plan that goes through the journal. Larger plans sync their own files.
    /// The default is [`JournalOptions::PLAN_BYTES_AUTO`].
    pub plan_bytes_max: ByteCount,
}

impl JournalOptions {
    /// Lets small plans take the journal, and others while the device has bandwidth to spare.
    pub const PLAN_BYTES_AUTO: ByteCount = ByteCount(u64::MAX);
    /// The largest plan that counts as small.
    pub const SMALL_PLAN_BYTES_MAX: ByteCount = ByteCount(128 << 10);
}

impl Default for JournalOptions {
    fn default() -> JournalOptions {
        JournalOptions {
            mode: JournalMode::Auto,
            bytes: ByteCount(64 << 20),
            plan_bytes_max: JournalOptions::PLAN_BYTES_AUTO,
        }
    }
}

/// A journal that is ready to be written to.
#[derive(Clone, Debug)]
pub struct JournalFile {
    /// The file's directory and name.
    pub place: Place,
    /// The header at the beginning of the file.
    pub superblock: Superblock,
    /// The largest append plan that goes through the journal. Larger plans sync their own files.
    pub plan_bytes_max: ByteCount,
}

/// The result of [`start`].
#[derive(Default)]
pub struct Journals {
    /// Whether the last run has left nothing to replay.
    pub were_empty: bool,
    /// The result of the replay.
    pub replayed: JournalReplay,
    /// One file for each shard, or none if journals aren't used.
    pub files: Vec<JournalFile>,
    /// A line for the process's log that says how appends in the device mode are made durable.
    pub line: String,
}

/// The resources that a replay may take.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplayLimits {
    /// The part of the journals that is in memory at a time.
    pub part_bytes_max: usize,
    /// The number of open files.
    pub files_max: usize,
}

impl Default for ReplayLimits {
    fn default() -> ReplayLimits {
        let files_max = limits::descriptors_for_files();
        ReplayLimits { part_bytes_max: REPLAY_PART_BYTES_MIN, files_max }
    }
}

/// The times of two ways to write a block durably. Each is the fastest of several attempts, since
/// a disturbance only ever adds time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalProbe {
    /// The time of a durable write in place.
    pub in_place: Duration,
    /// The time of an append to a file, followed by an fdatasync.
    pub appended: Duration,
}

impl JournalProbe {
    /// Whether writing in place is too slow for a journal.
    ///
    /// One write in place replaces the syncs of many files, so it is allowed to take a quarter
    /// longer than an append.
    fn is_in_place_slower(&self) -> bool {
        self.in_place > self.appended * 5 / 4
    }

    /// Takes the shorter time for each way of writing.
    fn fastest(self, other: JournalProbe) -> JournalProbe {
        JournalProbe {
            in_place: self.in_place.min(other.in_place),
            appended: self.appended.min(other.appended),
        }
    }
}

/// The reason why no journal is used, so that even small plans sync their own files.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoJournal {
    /// The settings turn the journal off.
    #[error("journal.enable is false")]
    Disabled,
    /// The file system never writes in place.
    #[error("{0} writes no block in place")]
    CopyOnWrite(&'static str),
    /// `O_DIRECT` is refused.
    #[error("the file system refuses direct writes ({0})")]
    Refused(DiskError),
    /// The probe has failed for another reason.
    #[error("it can't be tried: {0}")]
    Untried(DiskError),
    /// The probe has found that a journal would be slower.
    #[error(
        "the fastest direct write took {} us, the fastest append {} us; journal.enable=true \
         uses the journal all the same",
        .0.in_place.as_micros(), .0.appended.as_micros()
    )]
    Slower(JournalProbe),
    /// The journals would leave no free space.
    #[error("the disk is full, and the reserve needs the journals' space")]
    DiskFull,
    /// A journal file can't be created.
    #[error("{0}")]
    Failed(#[from] JournalError),
}

// The owner numbers of this module's plans and files. They can't collide with the number of a log,
// because the disks here are used for nothing else.
const JOURNAL_OWNER: u32 = 0;
const PROBE_OWNER: u32 = 1;

/// The number of times that one probe tries each way of writing.
const ATTEMPTS_PER_PROBE: usize = 9;
/// The number of probes after which the journal is rejected as too slow.
const PROBE_ROUNDS_MAX: usize = 5;
/// The starting value for [`JournalProbe::fastest`].
const UNMEASURED: JournalProbe = JournalProbe { in_place: Duration::MAX, appended: Duration::MAX };
/// The limit on the open files of this module's disks.
const FILES_MAX: usize = 1 << 16;

/// Replays the existing journals, whatever the options say now, and prepares one for each shard.
/// The caller holds the directory's lock.
///
/// # Errors
/// [`JournalError`] if the replay fails. Records may then be only in a journal, so nothing may be
/// served.
pub fn start(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    options: JournalOptions,
    part_bytes_max: usize,
) -> Result<Journals, JournalError> {
    let limits = ReplayLimits { part_bytes_max, ..ReplayLimits::default() };
    start_within(root, directory, shards, options, limits)
}

/// Like [`start`], with a limit on open files too.
pub(super) fn start_within(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    options: JournalOptions,
    limits: ReplayLimits,
) -> Result<Journals, JournalError> {
    let replayed = replay_within(root, directory, shards, limits)?;
    let were_empty = replayed.is_uneventful();

    match prepare_journals(root, directory, shards, options) {
        Ok((files, probe)) => {
            let mib = options.bytes.0 >> 20;
            let mut line = format!("small appends share one journal write, {mib} MiB per shard");
            if let Some(probe) = probe {
                let direct_us = probe.in_place.as_micros();
                let append_us = probe.appended.as_micros();
                line += &format!(
                    " (a direct write takes {direct_us} us here, an append with fdatasync \
                     {append_us} us)"
                );
            }
            Ok(Journals { were_empty, replayed, files, line })
        }
        Err(reason) => {
            // A replay for zero shards removes all journals.
            if let Err(error) = replay_journals(root, directory, 0) {
                logger::warn!("{}: empty journals can't be removed: {error}", root.display());
            }
            let line = format!("each file is synced by itself; no journal: {reason}");
            if matches!(reason, NoJournal::DiskFull | NoJournal::Failed(_)) {
                logger::warn!(
                    "this run has no commit journals, so small durable appends are slower: \
                     {reason}. The next start with enough room makes them again"
                );
            }
            Ok(Journals { were_empty, replayed, files: Vec::new(), line })
        }
    }
}

/// Replays all journals in a directory, whoever wrote them, and logs the result. The journals are
/// empty afterwards.
///
/// # Errors
/// [`JournalError`] if the journals' batches could not be written to their segments. The journals
/// are unchanged then.
pub fn replay_journals(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
) -> Result<JournalReplay, JournalError> {
    replay_within(root, directory, shards, ReplayLimits::default())
}

/// Like [`replay_journals`], with other limits.
fn replay_within(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    ReplayLimits { part_bytes_max, files_max }: ReplayLimits,
) -> Result<JournalReplay, JournalError> {
    let plain_disk = recovery_disk(FILES_MAX, None);
    let mut disk = Reopening::new(plain_disk, files_max);
    // If this fails, the files are synced one after the other.
    let _ = disk.below().work_in_background(crate::ring::sync_range);
    if let Some(writeback) = disk.below().writeback() {
        writeback.set_writeback_priority(WritebackPriority::Full);
    }
    let replay = Replay { root: root.into(), directory, shards, nonce: nonce(), part_bytes_max };
    // A clean stop removes the count, and leaves nothing to recover.
    let has_records = fs::exists(root.join(journal_count::FILE_NAME));
    let mut run = || with_reserve(root, || replay.run(&mut disk, JOURNAL_OWNER));
    let replayed = if has_records { with_progress_lines(run) } else { run() }?;

    if replayed.is_lossy() {
        logger::error!("{replayed}");
    } else if !replayed.is_uneventful() {
        logger::info!("{replayed}");
    }
    for journal in &replayed.journals {
        log_dropped(journal);
    }
    for conflict in &replayed.conflicts {
        if conflict.folder.is_none() {
            logger::warn!("{}", conflict.with_advice());
        }
    }
    Ok(replayed)
}

/// Repeats a replay that lacks space, with twice as much of the reserve each time. The replay gets
/// no more than it needs, because another program may take the rest.
fn with_reserve(
    root: &Path,
    mut replay: impl FnMut() -> Result<JournalReplay, JournalError>,
) -> Result<JournalReplay, JournalError> {
    let mut step_bytes = 512 << 10;
    loop {
        let result = replay();
        let lacks_space = matches!(
            result,
            Err(JournalError::Disk { error: DiskError::NoSpace, .. }
                | JournalError::Replay { error: DiskError::NoSpace, .. })
        );
        if !lacks_space
            || reserve::lacks_only_inodes(root)
            || reserve::give_up(root, step_bytes) == 0
        {
            return result;
        }
        step_bytes *= 2;
    }
}

fn log_dropped(journal: &Replayed) {
    let name = file_name(journal.shard);
    let remark = match journal.damaged {
        Some(_) => "They may have been acknowledged",
        None => "After a power cut they were never acknowledged; otherwise the journal is damaged",
    };
    for dropped in &journal.dropped {
        logger::warn!("{name}: {dropped} follow a missing record, and are dropped. {remark}");
    }
}

/// Resolves a conflict between a journal and a partition's folder in favour of the folder. See
/// [`quarantine`]. The caller holds the directory's lock.
///
/// # Errors
/// [`JournalError`]. The conflict remains then.
pub fn quarantine_conflict(conflict: &Conflict) -> Result<String, JournalError> {
    quarantine(&mut PlainDisk::new(FILES_MAX, None), JOURNAL_OWNER, conflict)
}

/// Runs `replay` while another thread logs a line every few seconds. A replay may wait long for a
/// dead server's last write, and nothing else is logged meanwhile.
fn with_progress_lines<T>(replay: impl FnOnce() -> T) -> T {
    const LINE_INTERVAL: Duration = Duration::from_secs(2);
    // The thread ends when the sender is dropped at the end of this function.
    let (_sender, receiver) = mpsc::channel::<()>();
    // If the thread can't be started, the replay runs without these lines.
    let _ = thread_group::spawn(std::thread::Builder::new(), move || {
        while receiver.recv_timeout(LINE_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
            logger::warn!("recovering: the commit journals are being replayed");
        }
    });
    replay()
}

/// Whether the journals are as a clean stop leaves them. Changes nothing.
///
/// # Errors
/// [`JournalError`] if a journal is missing or belongs to another directory.
pub fn are_journals_retired(root: &Path, directory: DirectoryId) -> Result<bool, JournalError> {
    let mut disk = PlainDisk::new(FILES_MAX, None);
    are_retired(&mut disk, JOURNAL_OWNER, &root.into(), directory)
}

/// Records that a clean stop has emptied every journal, so that the next start does not treat a
/// missing journal as an error.
///
/// # Errors
/// [`JournalError`]. The next start then still expects the journals.
pub fn retire_journals(root: &Path) -> Result<(), JournalError> {
    let mut disk = PlainDisk::new(FILES_MAX, None);
    retire(&mut disk, JOURNAL_OWNER, &root.into())
}

/// Prepares the journals of all shards, and returns the probe's times if the journals are new. Call
/// it after [`replay_journals`].
///
/// # Errors
/// [`NoJournal`]. The engine then runs without journals.
pub fn prepare_journals(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    options: JournalOptions,
) -> Result<(Vec<JournalFile>, Option<JournalProbe>), NoJournal> {
    check_allowed(root, options.mode)?;
    let probe =
        if has_usable_journal(root) { None } else { Some(try_journal(root, options.mode)?) };

    remove_sparse_journals(root, shards);
    let root: Arc<Path> = root.into();
    let mut disk = PlainDisk::new(FILES_MAX, None);
    let layout = JournalLayout { directory, shards, length: options.bytes };
    let superblocks = make(&mut disk, JOURNAL_OWNER, &root, layout, &mut nonce)?;
    let are_new = probe.is_some();
    if reserve::is_full(&root) && (are_new || !reserve::is_usable(&root)) {
        return Err(NoJournal::DiskFull);
    }

    let mut files = Vec::new();
    for (shard, superblock) in (0..).zip(superblocks) {
        let place = Place { directory: root.clone(), name: file_name(shard).into() };
        files.push(JournalFile { place, superblock, plan_bytes_max: options.plan_bytes_max });
    }
    Ok((files, probe))
}

/// Removes the empty journals that a copy of the directory has made sparse, so that they are made
/// anew. A write into a hole changes metadata, and fails on a full disk.
fn remove_sparse_journals(root: &Path, shards: u32) {
    for path in (0..shards).map(|shard| root.join(file_name(shard))) {
        if fs::symlink_metadata(&path)
            .is_ok_and(|file| file.is_file() && is_sparse(file.len(), file.blocks()))
        {
            // A journal that stays still works.
            let _ = fs::remove_file(path);
        }
    }
}

/// Finds out by a probe whether a journal should be used in a directory. Leaves no file there.
///
/// # Errors
/// [`NoJournal`] with the reason against a journal.
pub fn try_journal(root: &Path, mode: JournalMode) -> Result<JournalProbe, NoJournal> {
    check_allowed(root, mode)?;
    if mode == JournalMode::Always || has_usable_journal(root) {
        return probe_journal(root);
    }
    choose(|| probe_journal(root))
}

/// Fails if the settings or the kind of file system rule a journal out.
fn check_allowed(root: &Path, mode: JournalMode) -> Result<(), NoJournal> {
    if mode == JournalMode::Never {
        return Err(NoJournal::Disabled);
    }
    match copy_on_write_file_system(root) {
        Some(name) => Err(NoJournal::CopyOnWrite(name)),
        None => Ok(()),
    }
}

/// Whether the directory has a journal that takes direct I/O in whole blocks. The directory may
/// have been copied to a file system that does not.
fn has_usable_journal(root: &Path) -> bool {
    let path = root.join(file_name(0));
    if !fs::is_file(&path) {
        return false;
    }
    let Ok(file) = fs::open_flags(&path, OFlags::RDONLY | OFlags::DIRECT) else { return false };
    let mut block = Aligned::new(BLOCK_BYTES);
    rustix::io::pread(&file, block.memory_mut(), 0) == Ok(BLOCK_BYTES)
}

/// Accepts the journal as soon as the fastest times so far favour it. Rejects it only after
/// [`PROBE_ROUNDS_MAX`] probes.
fn choose(
    mut probe: impl FnMut() -> Result<JournalProbe, NoJournal>,
) -> Result<JournalProbe, NoJournal> {
    let mut fastest = UNMEASURED;
    for _ in 0..PROBE_ROUNDS_MAX {
        fastest = fastest.fastest(probe()?);
        if !fastest.is_in_place_slower() {
            return Ok(fastest);
        }
    }
    Err(NoJournal::Slower(fastest))
}

impl JournalFile {
    /// Opens a prepared journal on a disk that is idle. `owner` is the number that identifies the
    /// journal's files and plans on that disk.
    ///
    /// # Errors
    /// [`JournalError::Disk`]. The caller must not continue without the journal, because its use
    /// has already been announced.
    pub fn open(self, disk: &mut dyn Disk, owner: u32) -> Result<Journal, JournalError> {
        let JournalFile { place, superblock, plan_bytes_max } = self;
        let plan_bytes_max = match plan_bytes_max {
            JournalOptions::PLAN_BYTES_AUTO => JournalOptions::SMALL_PLAN_BYTES_MAX,
            given => given,
        };
        let directory = place.directory.to_path_buf();
        let name = place.name.clone();
        let (journal, plan) = Journal::new(owner, place, superblock, plan_bytes_max);
        disk.run(plan).result.map_err(|failure| {
            let what = format!("open {name} for direct writing");
            JournalError::Disk { directory, what, error: failure.error }
        })?;
        Ok(journal)
    }
}

impl Journals {
    /// Fails if a journal conflicts with a partition's folder. A program that embeds the engine
    /// cannot resolve that.
    pub(crate) fn refuse_conflicts(mut self) -> Result<Journals, JournalError> {
        for conflict in std::mem::take(&mut self.replayed.conflicts) {
            if let Some(partition) = conflict.folder {
                let path = conflict.file;
                return Err(JournalError::Foreign { path, partition, offset: conflict.offset });
            }
        }
        logger::debug!("{}", self.line);
        Ok(self)
    }
}

/// Prepares the journal of a directory that has a single engine. Returns `None` if the engine is to
/// run without a journal.
///
/// # Errors
/// [`EngineError::Journal`], [`EngineError::Directory`], [`EngineError::Properties`].
pub fn of_directory(
    root: &Path,
    options: JournalOptions,
) -> Result<Option<JournalFile>, EngineError> {
    let journals = start(root, directory_id(root)?, 1, options, REPLAY_PART_BYTES_MIN)?;
    Ok(journals.refuse_conflicts()?.files.pop())
}

/// Reads the directory's id from `meta.properties`. Only a server writes that file, and without it
/// the id is all zeros.
pub(crate) fn directory_id(root: &Path) -> Result<DirectoryId, EngineError> {
    const NO_ID: DirectoryId = DirectoryId([0; 16]);
    let path = root.join(properties::FILE_NAME);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(NO_ID),
        Err(error) => return Err(EngineError::Directory { path, error }),
    };
    match properties::parse(&bytes) {
        Ok(meta_properties) => Ok(meta_properties.directory_id.unwrap_or(NO_ID)),
        Err(error) => Err(EngineError::Properties { path, error }),
    }
}

/// Times a durable write in place and an append with a sync, using two small files in `root`.
///
/// # Errors
/// [`NoJournal::Refused`], [`NoJournal::Untried`].
pub fn probe_journal(root: &Path) -> Result<JournalProbe, NoJournal> {
    let mut disk = PlainDisk::new(FILES_MAX, None);
    let place = |name: &str| Place { directory: root.into(), name: name.into() };
    let overwritten = place("in-place.journal.tmp");
    let appended = place("appended.journal.tmp");
    let measurement = measure(&mut disk, &overwritten, &appended);

    // A failed measurement may not have created the files, so its error takes precedence.
    let first_removal = run_step(&mut disk, Step::Remove { place: overwritten });
    let second_removal = run_step(&mut disk, Step::Remove { place: appended });
    let probe = measurement?;
    first_removal.map_err(NoJournal::Untried)?;
    second_removal.map_err(NoJournal::Untried)?;
    Ok(probe)
}

/// Alternates between the two ways of writing, so that a disturbance affects both.
fn measure(
    disk: &mut PlainDisk,
    overwritten: &Place,
    appended: &Place,
) -> Result<JournalProbe, NoJournal> {
    let run = |disk: &mut PlainDisk, step| run_step(disk, step).map_err(NoJournal::Untried);
    let run_direct = |disk: &mut PlainDisk, step| run_step(disk, step).map_err(NoJournal::Refused);
    // The overwritten file is opened twice: once to fill it, and once for direct writes.
    let buffered_file = probe_file(0);
    let direct_file = probe_file(1);
    let appended_file = probe_file(2);

    // A copy of the directory may have left read-only files or links under these names.
    run(disk, Step::Remove { place: overwritten.clone() })?;
    run(disk, Step::Remove { place: appended.clone() })?;

    run(disk, Step::Create { file: buffered_file, place: overwritten.clone() })?;
    let zeros = Parts::from_iter([vec![0; ATTEMPTS_PER_PROBE * BLOCK_BYTES].into()]);
    run(disk, Step::Write { file: buffered_file, at: Position(0), parts: zeros })?;
    run(disk, Step::Sync { file: buffered_file })?;
    run_direct(disk, Step::OpenDirect { file: direct_file, place: overwritten.clone() })?;
    run(disk, Step::Create { file: appended_file, place: appended.clone() })?;

    let mut fastest = UNMEASURED;
    let block = bytes::Bytes::from(vec![0; BLOCK_BYTES]);
    for attempt in 0..ATTEMPTS_PER_PROBE {
        let at = Position(u64_of(attempt * BLOCK_BYTES));

        let mut buffer = Box::new(Aligned::new(BLOCK_BYTES));
        buffer.set_length(BLOCK_BYTES);
        let started = Instant::now();
        run_direct(disk, Step::WriteDurable { file: direct_file, at, buffer })?;
        let in_place_time = started.elapsed();

        let parts = Parts::from_iter([block.clone()]);
        let started = Instant::now();
        run(disk, Step::Write { file: appended_file, at, parts })?;
        run(disk, Step::Sync { file: appended_file })?;
        let append_time = started.elapsed();

        fastest = fastest.fastest(JournalProbe { in_place: in_place_time, appended: append_time });
    }
    Ok(fastest)
}

fn run_step(disk: &mut PlainDisk, step: Step) -> Result<(), DiskError> {
    let tag = PlanTag { owner: PROBE_OWNER, lane: Lane::Append, number: 0 };
    let finished = disk.run(Plan { tag, steps: Steps::from_iter([step]) });
    finished.result.map_err(|failure| failure.error)
}

fn probe_file(number: u32) -> FileId {
    FileId { owner: PROBE_OWNER, number }
}

/// Returns the name of the directory's file system if that puts overwritten blocks elsewhere. A
/// write in place then costs as much as an append, or more.
fn copy_on_write_file_system(root: &Path) -> Option<&'static str> {
    let names_by_magic: [(u32, &str); 5] = [
        (0x9123_683e, "btrfs"),
        (0x2fc1_2fc1, "ZFS"),
        (0xca45_1a4e, "bcachefs"),
        (0xf2f5_2010, "F2FS"),
        (0x3434, "NILFS2"),
    ];
    let root_magic = file_system_type(root)?;
    let (_, name) = names_by_magic.into_iter().find(|&(magic, _)| magic == root_magic)?;
    Some(name)
}

/// A random number; see [`crate::format::journal::Generation`].
pub fn nonce() -> u64 {
    let random = TopicId::random();
    u64::from_be_bytes(*random.0.first_chunk().expect("16 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the journal is chosen when the probes measure these times, in microseconds, for a
    /// write in place and for an append. The last pair repeats for ever.
    fn check(rounds: &[(u64, u64)]) -> bool {
        let mut rounds = rounds.iter().chain(rounds.last().into_iter().cycle());
        let probe = || {
            let &(in_place_us, appended_us) = rounds.next().expect("it cycles");
            Ok(JournalProbe {
                in_place: Duration::from_micros(in_place_us),
                appended: Duration::from_micros(appended_us),
            })
        };
        choose(probe).is_ok()
    }

    #[test]
    fn a_disturbance_does_not_decide_against_the_journal() {
        assert!(check(&[(4_000, 1_200), (3_200, 1_300), (200, 2_800)]));
        assert!(!check(&[(4_000, 1_200), (4_000, 9_000)]));
    }
}
