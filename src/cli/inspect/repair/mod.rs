//! `uringlog repair`: repairs a log directory without a server. It works either on a copy, or in
//! place after it has backed up every partition.
//!
//! The work is that of a server's start which trusts nothing. Every checksum is computed, torn
//! tails are cut off, damaged ranges are set aside in files of their own, and indexes and producer
//! snapshots are rebuilt. The report says exactly what was lost, and is saved as [`REPORT_FILE`]
//! with the copy or with the backup.

pub mod args;
mod checkpoints;
mod copy;
mod journals;

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use checkpoints::Repaired;

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::{catalog, member, metadata_segments, tiered};
use crate::config::{ServerConfig, TopicConfigs};
use crate::disk::lock::{DirectoryLock, LockError};
use crate::disk::log_file::read_whole;
use crate::disk::plain::{broken_link, list_directory};
use crate::disk::{Disk, Place, Step};
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::loss_report::LossKind;
use crate::format::names::{CLUSTER_METADATA, DirectoryState};
use crate::format::{clean_shutdown, partition_metadata, root_files};
use crate::inspect::explain;
use crate::inspect::lock_owner;
use crate::inspect::lost_catalog;
use crate::inspect::places::{backup_of, named, parent, partition_of, root_of};
use crate::inspect::reached::{Reached, topic_id_of};
use crate::inspect::restored;
use crate::inspect::words::plural;
use crate::internals::coordinator_log;
use crate::internals::losses::LossReport;
use crate::internals::writeback_errors;
use crate::log::recovery::{CoordinatorLog, MarkerSource, OpenOptions, packed_segments};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::{JournalError, JournalReplay, LogSpec, OpenError, PartitionLog, RecoveryReport};
use crate::sorting::DynSort;
use crate::units::{LeaderEpoch, Offset, Timestamp, TopicId};

/// The most files that are open at the same time.
const FILES_MAX: usize = 64;
/// The exit status if a partition could not be repaired, or if the repair could not run at all.
pub const NOT_REPAIRED: u8 = 2;
/// The name of the file that keeps the printed report. Kafka ignores unknown files at the root of a
/// log directory.
pub const REPORT_FILE: &str = root_files::REPAIR_REPORT;

/// The options of `uringlog repair`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairOptions {
    /// A log directory, or the folder of one partition.
    pub directory: PathBuf,
    /// The path of the repaired copy. `None` repairs in place.
    pub to: Option<PathBuf>,
    /// The time of the repair, in ms since 1970.
    pub now: i64,
}

/// The reason why a repair ends early.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// An operation on a file or folder has failed.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// The operation as a verb, such as "read" or "copy".
        what: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The path for the copy or the backup exists, so old and new files would be mixed.
    #[error("{} is there already: move it away, or give --to a new folder", .0.display())]
    Exists(PathBuf),
    /// The path for the copy lies inside the directory that is copied.
    #[error(
        "{} lies inside of the directory that is repaired: name a place outside of it",
        .0.display()
    )]
    Inside(PathBuf),
    /// The directory belongs to a cluster's broker, whose replicas heal from their leaders. It is
    /// not repaired in place.
    #[error(
        "{} belongs to a broker of a cluster, so no record was changed; only its claim of a clean \
         stop is withdrawn. If another broker leads a damaged partition, move its folder out of \
         the directory and start: it is fetched again. Otherwise that may drop the last copy of \
         its records, so repair with --to", .0.display()
    )]
    Member(PathBuf),
    /// A server runs on the directory.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// A file at the root can't be written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The commit journals can't be replayed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The commit journals of the copy can't be replayed.
    #[error("{0}. The copy is made and not repaired: mend it, then repair it with --in-place")]
    CopiedJournal(JournalError),
    /// The directory has no logs to repair.
    #[error(
        "{} is no log directory and no folder of a partition: there is no .log file in it, nor in \
         a folder named like a partition (topic-0); name one with",
        .0.display()
    )]
    NoLogs(PathBuf),
    /// Standard output can't be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Returns a function for `map_err` that adds the operation and the path to an I/O error.
fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RepairError {
    move |error| RepairError::Io { what, path: path.to_owned(), error }
}

/// The overall result of a repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// The number of partitions that have lost records. Losses in the journals count as one more.
    pub lossy: usize,
    /// The number of partitions that could not be repaired.
    pub failed: usize,
}

impl Outcome {
    /// Returns an exit status like that of `verify`: 0 when nothing is lost, 1 when something is,
    /// and 2 when a partition could not be repaired.
    pub fn exit_status(self) -> u8 {
        match self {
            Outcome { failed: 1.., .. } => NOT_REPAIRED,
            Outcome { lossy: 1.., .. } => 1,
            Outcome { lossy: 0, failed: 0 } => 0,
        }
    }
}

/// The kind of folder that the user has named.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    LogDirectory,
    Partition,
}

impl Scope {
    /// Refuses a directory without logs, before the directory is locked or copied.
    fn of(source: &Path) -> Result<Scope, RepairError> {
        if partition_of(source).is_some() && has_log(source) {
            return Ok(Scope::Partition);
        }
        if list_partitions(source).is_ok_and(|folders| folders.is_empty()) {
            return Err(RepairError::NoLogs(source.to_owned()));
        }
        Ok(Scope::LogDirectory)
    }
}

/// The result of one partition's repair.
#[derive(Default)]
struct PartitionOutcome {
    /// The offsets of the repaired log, to which the checkpoints are clamped.
    repaired: Option<Repaired>,
    is_lossy: bool,
    has_failed: bool,
}

/// Repairs a directory, and reports what was done to each partition.
///
/// # Errors
/// [`RepairError`].
pub fn run(options: &RepairOptions, out: &mut dyn Write) -> Result<Outcome, RepairError> {
    let source = &options.directory;
    let scope = Scope::of(source)?;
    let source_root = match scope {
        Scope::Partition => root_of(source),
        Scope::LogDirectory => source.clone(),
    };
    // These offsets are read before the copy is made. A server may be running, and the copy must
    // contain every offset that was read here.
    let reached = Reached::read(&source_root);

    let mut report = Vec::new();
    let mut lock = None;
    let target = if let Some(to) = &options.to {
        let copy = make_copy(source, to, scope)?;
        warn_of_lock_owner(source, scope, &mut report)?;
        copy
    } else {
        lock = Some(DirectoryLock::acquire(&source_root)?);
        source.clone()
    };
    let folders = match scope {
        Scope::Partition => vec![target.clone()],
        Scope::LogDirectory => list_partitions(&target)?,
    };
    if folders.is_empty() {
        return Err(RepairError::NoLogs(source.clone()));
    }
    if member::is_member(&source_root) {
        keep_out_of_cluster(&source_root, &target, lock.as_ref(), &mut report)?;
    }

    let replayed = match options.to {
        None => back_up_and_replay(&source_root, &folders)?,
        Some(_) => replay_in_copy(&source_root, &target, scope, &mut report)?,
    };
    if !replayed.is_uneventful() {
        writeln!(report, "{replayed}")?;
    }
    if scope == Scope::LogDirectory {
        // The next start must check every log, since some partitions may remain unrepaired.
        remove_if_present(&target.join(clean_shutdown::FILE_NAME))?;
    }

    let log_directory = match scope {
        Scope::Partition => &source_root,
        Scope::LogDirectory => &target,
    };
    let mut outcome = Outcome::default();
    let mut repaired = Vec::new();
    for folder in &folders {
        let had_conflicts = journals::resolve_conflicts(folder, &replayed, &mut report)?;
        let partition = repair_partition(folder, options, &reached, log_directory, &mut report)?;
        outcome.lossy += usize::from(had_conflicts || partition.is_lossy);
        outcome.failed += usize::from(partition.has_failed);
        repaired.extend(partition.repaired);
    }

    // The report is saved with the copy, or else with the backup.
    let report_folder = options.to.clone().unwrap_or_else(|| backup_root(&folders));
    if scope == Scope::LogDirectory {
        let backup = options.to.is_none().then_some(report_folder.as_path());
        for line in checkpoints::clamp_all(&target, &repaired, backup)? {
            writeln!(report, "{line}")?;
        }
    }
    writeln!(report, "{}", summary(folders.len(), outcome, &replayed))?;
    print_and_save(&report, &report_folder.join(REPORT_FILE), out)?;
    drop(lock);

    outcome.lossy += usize::from(replayed.is_lossy());
    Ok(outcome)
}

/// Copies the source, and returns the path of the folder that is to be repaired.
fn make_copy(source: &Path, to: &Path, scope: Scope) -> Result<PathBuf, RepairError> {
    copy::check(source, to)?;
    let target = match scope {
        // The copy keeps the folder's name, because the name identifies the partition.
        Scope::Partition => to.join(named(source).file_name().unwrap_or_default()),
        Scope::LogDirectory => to.to_owned(),
    };
    if let Err(error) = copy::tree(source, &target) {
        // `to` did not exist before, and half a copy would be in the way of the next attempt.
        let _ = std::fs::remove_dir_all(to);
        return Err(error);
    }
    if target.join(root_files::BACKUP_MANIFEST).exists() {
        restored::mark(&target)?;
    }
    Ok(target)
}

/// Adds a warning to the report if a process holds the lock of the directory that was copied.
fn warn_of_lock_owner(source: &Path, scope: Scope, report: &mut Vec<u8>) -> io::Result<()> {
    let warning = match scope {
        Scope::Partition => lock_owner::of_partition(source),
        Scope::LogDirectory => lock_owner::of(source),
    };
    if let Some(warning) = warning {
        writeln!(report, "{}: {warning}", source.display())?;
    }
    Ok(())
}

/// Keeps repaired logs out of a cluster. A replica has to equal its leader's log, and a repair
/// leaves gaps and markers of its own.
///
/// A repair in place, for which `lock` is held, is refused. A copy loses the file that would let it
/// join.
fn keep_out_of_cluster(
    root: &Path,
    copy: &Path,
    lock: Option<&DirectoryLock>,
    report: &mut Vec<u8>,
) -> Result<(), RepairError> {
    if let Some(lock) = lock {
        // The operator doubts the records, but the broker epoch in the marker of the clean stop
        // would assure the controllers that no record is lost.
        lock.take_clean_marker().map_err(io_error("write to", root))?;
        return Err(RepairError::Member(root.to_owned()));
    }

    remove_if_present(&copy.join(member::FILE_NAME))?;
    let what = "a cluster's member: the copy may differ from the other replicas, and must not join";
    writeln!(report, "{}: {what}", root.display())?;
    Ok(())
}

/// Prepares a repair in place: backs up the partitions and the journals, then replays the journals.
fn back_up_and_replay(root: &Path, folders: &[PathBuf]) -> Result<JournalReplay, RepairError> {
    let are_journals_live = journals::are_live(root)?;
    for folder in folders {
        let backup = backup_of(folder);
        if backup.exists() {
            return Err(RepairError::Exists(backup));
        }
    }
    for folder in folders {
        copy::tree(folder, &backup_of(folder))?;
    }

    if !are_journals_live {
        return Ok(JournalReplay::default());
    }
    journals::back_up(root, &backup_root(folders))?;
    Ok(journals::replay(root)?)
}

/// Returns the folder that contains the backups of these partitions. There must be at least one.
fn backup_root(folders: &[PathBuf]) -> PathBuf {
    parent(&backup_of(&folders[0]))
}

/// Replays the journals in a copy. The copy of a single partition has none, so the report gets a
/// warning instead.
fn replay_in_copy(
    source_root: &Path,
    copy: &Path,
    scope: Scope,
    report: &mut Vec<u8>,
) -> Result<JournalReplay, RepairError> {
    if journals::are_live(source_root) == Ok(false) {
        return Ok(JournalReplay::default());
    }
    if scope == Scope::Partition {
        let what = "commit journals may hold records that this copy lacks: repair all of it";
        writeln!(report, "{}: {what}", source_root.display())?;
        return Ok(JournalReplay::default());
    }
    journals::replay(copy).map_err(RepairError::CopiedJournal)
}

/// Repairs one partition, and writes its lines of the report. `root` is the log directory that has
/// the transaction coordinator's log.
fn repair_partition(
    folder: &Path,
    options: &RepairOptions,
    reached: &Reached,
    root: &Path,
    out: &mut dyn Write,
) -> Result<PartitionOutcome, RepairError> {
    let name = folder.display();
    let failure = PartitionOutcome { has_failed: true, ..PartitionOutcome::default() };
    if options.to.is_none() {
        writeln!(out, "{name}: copied to {} first", backup_of(folder).display())?;
    }
    if partition_of(folder).is_some_and(|partition| partition.topic.as_str() == CLUSTER_METADATA) {
        for mended in metadata_segments::mend(folder, Offset(0)) {
            writeln!(out, "{name}: {} {}", mended.file, mended.finding)?;
        }
    }
    // Without the catalog, recovery would remove the producer snapshot and the leader epochs that
    // describe the records in the bucket.
    if let Some(remote_records) = lost_catalog::find(folder) {
        writeln!(out, "{name}: not repaired: {remote_records}")?;
        return Ok(failure);
    }

    let coordinator = coordinator_log::of(root, &named(folder));
    let Recovery { report, lost_end } =
        match open_and_close(folder, reached, &coordinator, Timestamp(options.now)) {
            Ok(recovery) => recovery,
            Err(error) => {
                writeln!(out, "{name}: not repaired: {error}")?;
                return Ok(failure);
            }
        };
    writeln!(out, "{name}: {report}")?;
    if let Some(Range { start, end }) = &lost_end {
        writeln!(out, "{name}: offsets {start} to before {end} are gone from its end")?;
    }
    for removed in &report.removed {
        writeln!(out, "{name}: {removed} was a leftover or damaged, and is gone")?;
    }

    // The log of a tiered topic starts before its first local segment.
    let is_tiered =
        explain::configs(folder).is_some_and(|configs| tiered::switch(&configs).is_some());
    let start = if is_tiered { Offset(0) } else { report.log_start };
    let end = report.log_end;
    Ok(PartitionOutcome {
        repaired: partition_of(folder).map(|partition| Repaired { partition, start, end }),
        is_lossy: report.is_lossy() || lost_end.is_some(),
        has_failed: false,
    })
}

/// The result of recovering a log.
struct Recovery {
    report: RecoveryReport,
    /// The offsets that the log had reached and that are gone from its end.
    lost_end: Option<Range<Offset>>,
}

/// Opens a log with a recovery that trusts nothing, and closes the log cleanly.
fn open_and_close(
    folder: &Path,
    reached: &Reached,
    coordinator: &CoordinatorLog,
    now: Timestamp,
) -> Result<Recovery, OpenError> {
    let server = ServerConfig::defaults();
    let overrides = explain::configs(folder).unwrap_or_default();
    let config = TopicConfigs::new(&server).resolve(&overrides);
    let topic_id = topic_id_of(folder).or_else(|| topic_id_in_catalog(folder));
    let directory: Arc<Path> =
        std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned()).into();
    let spec = LogSpec {
        number: 0,
        directory,
        topic_id: topic_id.unwrap_or_else(TopicId::random),
        config,
        leader_epoch: LeaderEpoch(0),
        jitter_seed: 0,
    };

    let evidence = reached.of(folder);
    writeback_errors::collect(folder, evidence.checkpoint);
    let mut disk = writeback_errors::recovery_disk(FILES_MAX, None);
    // The epoch is read first, because recovery forgets an epoch that has no records.
    let epoch_before_recovery = latest_epoch(folder);
    let markers = MarkerSource { log: coordinator, report_doubts: LossReport::report_doubts };
    let options = OpenOptions { coordinator: Some(markers), ..OpenOptions::SALVAGE };
    let (mut log, mut report) = PartitionLog::open(&mut disk, spec, options, now)?;

    let epoch = epoch_before_recovery.max(log.epoch_of(report.log_end));
    let mut losses = LossReport::after_recovery(&mut log, &report, evidence, epoch);
    let end_loss = report.end_loss(evidence);
    losses.end_transactions(&mut log, &mut disk, &mut report, end_loss, coordinator)?;
    let truncation = losses.added().find(|loss| loss.kind == LossKind::Truncated);
    let lost_end = truncation.and_then(|loss| Some(loss.from?..loss.to?));

    let mut plan = log.close(now);
    if topic_id.is_none() {
        // The file has the random id from above, which would make the folder a stray of its topic.
        let place = Place { directory: folder.into(), name: partition_metadata::FILE_NAME.into() };
        plan.steps.insert(0, Step::Remove { place });
    }
    let finished = disk.run(plan);
    if let Err(failure) = &finished.result {
        let what = "close the repaired log".to_owned();
        return Err(OpenError::Disk { what, error: failure.error });
    }
    log.complete(finished, now);
    Ok(Recovery { report, lost_end })
}

fn topic_id_in_catalog(folder: &Path) -> Option<TopicId> {
    let Ok(Some(stored)) = catalog::read(folder) else { return None };
    Some(stored.catalog.partition.topic_id)
}

/// Reads the last epoch in a folder's `leader-epoch-checkpoint`.
fn latest_epoch(folder: &Path) -> Option<LeaderEpoch> {
    let text = read_whole(&folder.join(EPOCHS_NAME)).ok()?;
    let epochs = LeaderEpochs::from_text(&text).ok()?;
    Some(epochs.latest()?.epoch)
}

fn summary(count: usize, Outcome { lossy, failed }: Outcome, replayed: &JournalReplay) -> String {
    let partitions = plural(count, "partition");
    let journal_losses = if replayed.is_lossy() { "; a commit journal has losses" } else { "" };
    format!("{partitions}: {lossy} with losses, {failed} not repaired{journal_losses}")
}

fn print_and_save(report: &[u8], path: &Path, out: &mut dyn Write) -> Result<(), RepairError> {
    out.write_all(report)?;
    std::fs::write(path, report).map_err(io_error("write", path))?;
    writeln!(out, "this report is saved in {}", path.display())?;
    Ok(())
}

/// Lists the folders of the partitions that have a log, without deleted ones, strays and copies. A
/// partition's folder that can't be read is an error.
fn list_partitions(root: &Path) -> Result<Vec<PathBuf>, RepairError> {
    let mut folders = Vec::new();
    for entry in std::fs::read_dir(root).map_err(io_error("read", root))? {
        let path = entry.map_err(io_error("read", root))?.path();
        let is_live = partition_of(&path).is_some_and(|name| name.state == DirectoryState::Live);
        if !is_live || path.is_file() {
            continue;
        }
        if let Err(error) = std::fs::read_dir(&path) {
            let error = broken_link(&path).unwrap_or(error);
            return Err(RepairError::Io { what: "read", path, error });
        }
        if has_log(&path) {
            folders.push(path);
        }
    }
    folders.dyn_sort();
    Ok(folders)
}

/// Whether a folder has a `.log` file, or a segment that somebody has compressed.
fn has_log(folder: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(folder) else { return false };
    let mut paths = entries.flatten().map(|entry| entry.path());
    if paths.any(|path| path.extension().is_some_and(|extension| extension == "log")) {
        return true;
    }
    list_directory(folder).is_ok_and(|listing| !packed_segments(&listing).is_empty())
}

fn remove_if_present(path: &Path) -> Result<(), RepairError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(io_error("remove", path)),
    }
}
