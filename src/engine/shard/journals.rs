//! Before the shards start: the journals of a data directory are replayed and made ready, if
//! writing to them in place is of any use there.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::disk::plain::{PlainDisk, file_system_type};
use crate::disk::plan::{Parts, Steps};
use crate::disk::reopening::Reopening;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{
    Aligned, BLOCK_BYTES, Disk, DiskError, FileId, Lane, Place, Plan, PlanTag, Step,
};
use crate::disk::{fs, thread_group};
use crate::format::journal::{Superblock, file_name};
use crate::format::properties::{self, DirectoryId};
use crate::log::journal::{
    Conflict, JournalLayout, REPLAY_PART_BYTES_MIN, Replay, are_retired, make, quarantine, retire,
};
use crate::log::{JournalError, JournalReplay};
use crate::logger;
use crate::ring::limits;
use crate::shard::error::EngineError;
use crate::shard::writeback_errors::recovery_disk;
use crate::units::{ByteCount, Position, TopicId, u64_of};

/// Whether a journal is wanted (`journal.enable`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalMode {
    /// Where it is faster than syncing each file.
    Auto,
    /// Wherever it is possible.
    Always,
    /// Not at all.
    Never,
}

/// How journals are made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalOptions {
    /// Whether.
    pub mode: JournalMode,
    /// Length of each shard's file.
    pub bytes: ByteCount,
    /// Larger plans sync their own files.
    pub plan_bytes_max: ByteCount,
}

impl Default for JournalOptions {
    fn default() -> JournalOptions {
        JournalOptions {
            mode: JournalMode::Auto,
            bytes: ByteCount(64 << 20),
            plan_bytes_max: ByteCount(128 << 10),
        }
    }
}

/// A journal that is ready to be written to.
#[derive(Clone, Debug)]
pub struct JournalFile {
    /// Where it lies.
    pub place: Place,
    /// What its beginning says.
    pub superblock: Superblock,
    /// Larger plans sync their own files.
    pub plan_bytes_max: ByteCount,
}

/// What the shards start with.
#[derive(Default)]
pub struct Journals {
    /// Whether the last run has left nothing to replay.
    pub were_empty: bool,
    /// What came of the replay.
    pub replayed: JournalReplay,
    /// One for each shard; none where journals aren't used.
    pub files: Vec<JournalFile>,
    /// How the device mode's acknowledgements are made durable here, in a line.
    pub line: String,
}

/// What the probe measured: the fastest try of each way, since a disturbance only ever adds time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalProbe {
    /// A block written in place, durably.
    pub in_place: Duration,
    /// A block appended to a file, and an fdatasync.
    pub appended: Duration,
}

impl JournalProbe {
    /// One write in place stands for the syncs of many files: near a tie the journal is taken. A
    /// directory that has journals keeps them unless they lose by far, so that the choice doesn't
    /// change from start to start with what else the disk has to do.
    fn is_in_place_slower(&self, has_journals: bool) -> bool {
        let limit = if has_journals { self.appended * 5 } else { self.appended * 5 / 4 };
        limit < self.in_place
    }

    fn best(self, other: JournalProbe) -> JournalProbe {
        let in_place = self.in_place.min(other.in_place);
        JournalProbe { in_place, appended: self.appended.min(other.appended) }
    }
}

/// Why small plans sync their own files.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoJournal {
    /// It isn't wanted.
    #[error("journal.enable is false")]
    Disabled,
    /// The file system never writes in place.
    #[error("{0} writes no block in place")]
    CopyOnWrite(&'static str),
    /// `O_DIRECT` is refused.
    #[error("the file system refuses direct writes ({0})")]
    Refused(DiskError),
    /// It can't be tried.
    #[error("it can't be tried: {0}")]
    Untried(DiskError),
    /// The probe says that it doesn't pay.
    #[error(
        "the fastest direct write took {} us, the fastest append {} us; journal.enable=true \
         uses the journal all the same",
        .0.in_place.as_micros(), .0.appended.as_micros()
    )]
    Slower(JournalProbe),
    /// The file can't be made.
    #[error("{0}")]
    Failed(#[from] JournalError),
}

/// Numbers of a disk's users that no log has: these disks are used for nothing else.
const OWNER: u32 = 0;
const PROBE: u32 = 1;
/// How often each way is tried in a round.
const PROBES: usize = 9;
const PROBE_ROUNDS_MAX: usize = 5;
const UNMEASURED: JournalProbe = JournalProbe { in_place: Duration::MAX, appended: Duration::MAX };
const FILES_MAX: usize = 1 << 16;

/// Replays the journals that are there, whatever the options say now, and makes one ready for each
/// shard. The caller holds the directory's lock.
///
/// # Errors
/// [`JournalError`]: records may be in a journal and nowhere else, so nothing may be served.
pub fn start(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    options: JournalOptions,
    part_bytes_max: usize,
) -> Result<Journals, JournalError> {
    let replayed = replay_within(root, directory, shards, part_bytes_max)?;
    let (files, line) = match prepare_journals(root, directory, shards, options) {
        Ok((files, probed)) => {
            let mib = options.bytes.0 >> 20;
            let direct = probed.in_place.as_micros();
            let append = probed.appended.as_micros();
            let line = format!(
                "small appends share one journal write, {mib} MiB per shard (a direct write takes \
                 {direct} us here, an append with fdatasync {append} us)"
            );
            (files, line)
        }
        Err(reason) => {
            // A replay for no shard removes them all.
            if let Err(error) = replay_journals(root, directory, 0) {
                logger::warn!("{}: empty journals can't be removed: {error}", root.display());
            }
            (Vec::new(), format!("each file is synced by itself; no journal: {reason}"))
        }
    };
    Ok(Journals { were_empty: replayed.is_uneventful(), replayed, files, line })
}

/// Replays all journals in a directory, whoever wrote them, leaves them empty, and logs what came
/// of it.
///
/// # Errors
/// [`JournalError`]: what is in the journals could not be put in place, and they are as they were.
pub fn replay_journals(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
) -> Result<JournalReplay, JournalError> {
    replay_within(root, directory, shards, REPLAY_PART_BYTES_MIN)
}

fn replay_within(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    part_bytes_max: usize,
) -> Result<JournalReplay, JournalError> {
    let mut disk =
        Reopening::new(recovery_disk(FILES_MAX, None), limits::read().descriptors_for_files());
    // Without, the files are synced one after the other.
    let _ = disk.below().work_in_background(crate::ring::sync_range);
    if let Some(writeback) = disk.below().writeback() {
        writeback.set_writeback_priority(WritebackPriority::Full);
    }
    let replay = Replay { root: root.into(), directory, shards, nonce: nonce(), part_bytes_max };
    let replayed = with_progress(|| replay.run(&mut disk, OWNER))?;
    if replayed.is_lossy() {
        logger::error!("{replayed}");
    } else if !replayed.is_uneventful() {
        logger::info!("{replayed}");
    }
    for conflict in replayed.conflicts.iter().filter(|it| it.folder.is_none()) {
        logger::warn!("{}", conflict.with_advice());
    }
    Ok(replayed)
}

/// Ends a conflict in favour of its folder, see [`quarantine`]. The caller holds the directory's
/// lock.
///
/// # Errors
/// [`JournalError`]: the conflict remains.
pub fn quarantine_conflict(conflict: &Conflict) -> Result<String, JournalError> {
    quarantine(&mut PlainDisk::new(FILES_MAX, None), OWNER, conflict)
}

/// A replay may wait long for a dead server's last write, and nothing else is logged meanwhile.
fn with_progress<T>(replay: impl FnOnce() -> T) -> T {
    const SAY_EVERY: Duration = Duration::from_secs(2);
    let (_under_way, over) = mpsc::channel::<()>();
    // Without a thread it is silent.
    let _ = thread_group::spawn(std::thread::Builder::new(), move || {
        while over.recv_timeout(SAY_EVERY) == Err(mpsc::RecvTimeoutError::Timeout) {
            logger::warn!("recovering: the commit journals are being replayed");
        }
    });
    replay()
}

/// Whether the journals are as a stop in order leaves them. Changes nothing.
///
/// # Errors
/// [`JournalError`]: one is missing, or another's.
pub fn are_journals_retired(root: &Path, directory: DirectoryId) -> Result<bool, JournalError> {
    let mut disk = PlainDisk::new(FILES_MAX, None);
    are_retired(&mut disk, OWNER, &root.into(), directory)
}

/// Every journal was emptied in a stop in order: none of them will be missed.
///
/// # Errors
/// [`JournalError`]: they will be, should they go.
pub fn retire_journals(root: &Path) -> Result<(), JournalError> {
    let mut disk = PlainDisk::new(FILES_MAX, None);
    retire(&mut disk, OWNER, &root.into())
}

/// Makes the journals of all shards ready, after [`replay_journals`].
///
/// # Errors
/// [`NoJournal`]: the engine does without then.
pub fn prepare_journals(
    root: &Path,
    directory: DirectoryId,
    shards: u32,
    options: JournalOptions,
) -> Result<(Vec<JournalFile>, JournalProbe), NoJournal> {
    let probed = try_journal(root, options.mode)?;
    let root: Arc<Path> = root.into();
    let mut disk = PlainDisk::new(FILES_MAX, None);
    let wanted = JournalLayout { directory, shards, length: options.bytes };
    let superblocks = make(&mut disk, OWNER, &root, wanted, &mut nonce)?;
    let place = |shard| Place { directory: root.clone(), name: file_name(shard).into() };
    let file = |(shard, superblock)| JournalFile {
        place: place(shard),
        superblock,
        plan_bytes_max: options.plan_bytes_max,
    };
    Ok(((0..).zip(superblocks).map(file).collect(), probed))
}

/// Whether a journal is of use in a directory, by trying; nothing is left there.
///
/// # Errors
/// [`NoJournal`]: why it isn't.
pub fn try_journal(root: &Path, mode: JournalMode) -> Result<JournalProbe, NoJournal> {
    if mode == JournalMode::Never {
        return Err(NoJournal::Disabled);
    }
    if let Some(name) = copy_on_write(root) {
        return Err(NoJournal::CopyOnWrite(name));
    }
    if mode == JournalMode::Always {
        return probe_journal(root);
    }
    choose(fs::is_file(root.join(file_name(0))), || probe_journal(root))
}

/// Measures again before it says no.
fn choose(
    has_journals: bool,
    mut probe: impl FnMut() -> Result<JournalProbe, NoJournal>,
) -> Result<JournalProbe, NoJournal> {
    let mut best = UNMEASURED;
    for _ in 0..PROBE_ROUNDS_MAX {
        best = best.best(probe()?);
        if !best.is_in_place_slower(has_journals) {
            return Ok(best);
        }
    }
    Err(NoJournal::Slower(best))
}

/// [`start`] for a directory that a program of its own works on, which cannot settle a conflict.
///
/// # Errors
/// [`EngineError::Journal`]: what was left can't be put in place; [`EngineError::Directory`] and
/// [`EngineError::Properties`]: whose journals they are can't be read.
pub(crate) fn for_shards(
    root: &Path,
    shards: u32,
    options: JournalOptions,
) -> Result<Journals, EngineError> {
    let mut journals = start(root, directory_id(root)?, shards, options, REPLAY_PART_BYTES_MIN)?;
    let mut conflicts = std::mem::take(&mut journals.replayed.conflicts).into_iter();
    if let Some(error) = conflicts.find_map(|Conflict { file: path, folder, offset, .. }| {
        Some(JournalError::Foreign { path, partition: folder?, offset })
    }) {
        return Err(error.into());
    }
    logger::debug!("{}", journals.line);
    Ok(journals)
}

/// Makes the journal ready for a directory that one engine works on; `None` where it does without.
///
/// # Errors
/// [`EngineError::Journal`], [`EngineError::Directory`], [`EngineError::Properties`].
pub fn of_directory(
    root: &Path,
    options: JournalOptions,
) -> Result<Option<JournalFile>, EngineError> {
    Ok(for_shards(root, 1, options)?.files.pop())
}

/// All zeros where there is no `meta.properties`: only a server makes one.
fn directory_id(root: &Path) -> Result<DirectoryId, EngineError> {
    let path = root.join(properties::FILE_NAME);
    let none = DirectoryId([0; 16]);
    match fs::read(&path) {
        Ok(bytes) => match properties::parse(&bytes) {
            Ok(found) => Ok(found.directory_id.unwrap_or(none)),
            Err(error) => Err(EngineError::Properties { path, error }),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(none),
        Err(error) => Err(EngineError::Directory { path, error }),
    }
}

/// Measures with two small files in a directory what a durable write in place costs, and what it is
/// compared with.
///
/// # Errors
/// [`NoJournal::Refused`], [`NoJournal::Untried`].
pub fn probe_journal(root: &Path) -> Result<JournalProbe, NoJournal> {
    let mut disk = PlainDisk::new(FILES_MAX, None);
    let place = |name: &str| Place { directory: root.into(), name: name.into() };
    let in_place = place("in-place.journal.tmp");
    let appended = place("appended.journal.tmp");
    let measured = measure(&mut disk, &in_place, &appended);
    // What failed may have made neither.
    let removed = [in_place, appended].map(|place| run(&mut disk, Step::Remove { place }));
    let measured = measured?;
    removed.into_iter().collect::<Result<(), _>>().map_err(NoJournal::Untried)?;
    Ok(measured)
}

/// Turn and turn about, so that a disturbance hits both.
fn measure(
    disk: &mut PlainDisk,
    in_place: &Place,
    appended: &Place,
) -> Result<JournalProbe, NoJournal> {
    let mut run = |step| run(disk, step).map_err(NoJournal::Untried);
    let refused = |error| match error {
        NoJournal::Untried(error) => NoJournal::Refused(error),
        other => other,
    };
    let written = file(0);
    let direct = file(1);
    let by_append = file(2);
    // What a copy has left under these names may be read-only, or a link.
    run(Step::Remove { place: in_place.clone() })?;
    run(Step::Remove { place: appended.clone() })?;
    run(Step::Create { file: written, place: in_place.clone() })?;
    let zeros = Parts::from_iter([vec![0; PROBES * BLOCK_BYTES].into()]);
    run(Step::Write { file: written, at: Position(0), parts: zeros })?;
    run(Step::Sync { file: written })?;
    run(Step::OpenDirect { file: direct, place: in_place.clone() }).map_err(refused)?;
    run(Step::Create { file: by_append, place: appended.clone() })?;
    let mut best = UNMEASURED;
    let block = bytes::Bytes::from(vec![0; BLOCK_BYTES]);
    for number in 0..PROBES {
        let mut buffer = Box::new(Aligned::new(BLOCK_BYTES));
        buffer.set_length(BLOCK_BYTES);
        let at = Position(u64_of(number * BLOCK_BYTES));
        let started = Instant::now();
        run(Step::WriteDurable { file: direct, at, buffer }).map_err(refused)?;
        let in_place = started.elapsed();
        let parts = Parts::from_iter([block.clone()]);
        let started = Instant::now();
        run(Step::Write { file: by_append, at, parts })?;
        run(Step::Sync { file: by_append })?;
        best = best.best(JournalProbe { in_place, appended: started.elapsed() });
    }
    Ok(best)
}

fn run(disk: &mut PlainDisk, step: Step) -> Result<(), DiskError> {
    let tag = PlanTag { owner: PROBE, lane: Lane::Append, number: 0 };
    disk.run(Plan { tag, steps: Steps::from_iter([step]) }).result.map_err(|failure| failure.error)
}

fn file(number: u32) -> FileId {
    FileId { owner: PROBE, number }
}

/// The name of a file system that puts what is overwritten elsewhere, so that "in place" costs what
/// an append costs, or more.
fn copy_on_write(root: &Path) -> Option<&'static str> {
    let kinds: [(u32, &str); 5] = [
        (0x9123_683e, "btrfs"),
        (0x2fc1_2fc1, "ZFS"),
        (0xca45_1a4e, "bcachefs"),
        (0xf2f5_2010, "F2FS"),
        (0x3434, "NILFS2"),
    ];
    let found = file_system_type(root)?;
    kinds.into_iter().find(|(kind, _)| *kind == found).map(|(_, name)| name)
}

/// A random number; see [`crate::format::journal::Generation`].
pub fn nonce() -> u64 {
    let random = TopicId::random();
    u64::from_be_bytes(*random.0.first_chunk().expect("16 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the journal is used when rounds measure these microseconds, the last one for good.
    fn check(has_journals: bool, rounds: &[(u64, u64)]) -> bool {
        let mut rounds = rounds.iter().chain(rounds.last().into_iter().cycle());
        let probe = || {
            let round = <[u64; 2]>::from(*rounds.next().expect("it cycles"));
            let [in_place, appended] = round.map(Duration::from_micros);
            Ok(JournalProbe { in_place, appended })
        };
        choose(has_journals, probe).is_ok()
    }

    #[test]
    fn a_disturbance_does_not_decide_against_the_journal() {
        assert!(check(false, &[(4_000, 1_200), (3_200, 1_300), (200, 2_800)]));
        assert!(!check(false, &[(4_000, 1_200), (4_000, 9_000)]));
    }

    #[test]
    fn a_directory_keeps_its_journals_unless_they_lose_by_far() {
        assert!(check(true, &[(4_000, 1_200)]));
        assert!(!check(true, &[(40_000, 1_200)]));
    }
}
