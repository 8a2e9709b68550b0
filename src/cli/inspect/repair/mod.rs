//! `uringlog repair`: a log directory brought in order without a server, in a copy, or in place
//! with a backup of every partition that is changed.
//!
//! The work is that of a start which trusts nothing: every checksum is
//! computed, torn tails are cut off, damaged ranges set aside in files of their own, indexes and
//! producer snapshots rebuilt. What was lost is said exactly, and stays as [`REPORT_FILE`] with the
//! copy, or with the backup.

pub mod args;
mod checkpoints;
mod copy;
mod journals;

use std::io::{self, Write};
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
use crate::inspect::holder;
use crate::inspect::lost_catalog;
use crate::inspect::places::{backup_of, named, parent, partition_of, root_of};
use crate::inspect::reached::{Reached, topic_id_of};
use crate::inspect::restored;
use crate::internals::coordinator_log;
use crate::internals::losses::LossReport;
use crate::internals::writeback_errors;
use crate::log::epochs::LeaderEpochs;
use crate::log::recovery::{CoordinatorLog, MarkerSource, OpenOptions, packed_segments};
use crate::log::{JournalError, JournalReplay, LogSpec, OpenError, PartitionLog, RecoveryReport};
use crate::sorting::DynSort;
use crate::units::{LeaderEpoch, Offset, Timestamp, TopicId};

/// Files that are open at the same time, at most.
const FILES_MAX: usize = 64;
/// Exit status when something could not be repaired, or nothing at all.
pub const NOT_REPAIRED: u8 = 2;
/// What was done, as it was printed. Kafka passes over files in a log directory's root.
pub const REPORT_FILE: &str = root_files::REPAIR_REPORT;

/// What the command line says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairOptions {
    /// A log directory, or the folder of one partition.
    pub directory: PathBuf,
    /// Where the repaired copy goes; `None` repairs in place.
    pub to: Option<PathBuf>,
    /// The time of the repair, in ms since 1970.
    pub now: i64,
}

/// Why a repair ends early.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// A file or folder.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// Read, copy, ...
        what: &'static str,
        /// Which.
        path: PathBuf,
        /// As the system says.
        error: io::Error,
    },
    /// The copy would be mixed with what is there.
    #[error("{} is there already: move it away, or give --to a new folder", .0.display())]
    Exists(PathBuf),
    /// A copy inside of what is copied.
    #[error(
        "{} lies inside of the directory that is repaired: name a place outside of it",
        .0.display()
    )]
    Inside(PathBuf),
    /// Its replicas heal from their leaders.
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
    /// Those of a copy can't.
    #[error("{0}. The copy is made and not repaired: mend it, then repair it with --in-place")]
    CopiedJournal(JournalError),
    /// Nothing to repair.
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

/// What came out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// Partitions of which something is lost; the journals count as one.
    pub lossy: usize,
    /// Partitions that could not be repaired.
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

/// Repairs, and says what was done to each partition.
///
/// # Errors
/// [`RepairError`].
pub fn run(options: &RepairOptions, out: &mut dyn Write) -> Result<Outcome, RepairError> {
    let source = &options.directory;
    let is_single = is_one_partition(source)?;
    let root = if is_single { root_of(source) } else { source.clone() };
    // Before the copy: a server may be running, and what this promises must be there.
    let reached = Reached::read(&root);
    let (target, lock) = match &options.to {
        Some(to) => (copied(source, to, is_single)?, None),
        None => (source.clone(), Some(DirectoryLock::acquire(&root)?)),
    };
    let held = match (&options.to, is_single) {
        (None, _) => None,
        (Some(_), true) => holder::of_partition(source),
        (Some(_), false) => holder::of(source),
    };
    let folders = if is_single { vec![target.clone()] } else { partitions(&target)? };
    if folders.is_empty() {
        return Err(RepairError::NoLogs(source.clone()));
    }
    let mut outcome = Outcome::default();
    let mut report = Vec::new();
    let mut repaired = Vec::new();
    if let Some(held) = held {
        writeln!(report, "{}: {held}", source.display())?;
    }
    if member::is_member(&root) {
        keep_out_of_cluster(&root, &target, lock.as_ref(), &mut report)?;
    }
    let replayed = match options.to {
        None => prepare_in_place(&root, &folders)?,
        Some(_) if journals::are_live(&root) == Ok(false) => JournalReplay::default(),
        Some(_) if is_single => {
            let what = "commit journals may hold records that this copy lacks: repair all of it";
            writeln!(report, "{}: {what}", root.display())?;
            JournalReplay::default()
        }
        Some(_) => journals::replay(&target).map_err(RepairError::CopiedJournal)?,
    };
    if !replayed.is_uneventful() {
        writeln!(report, "{replayed}")?;
    }
    if !is_single {
        // The next start must look for itself: partitions may have been left as they are.
        remove(&target.join(clean_shutdown::FILE_NAME))?;
    }
    let log_directory = if is_single { &*root } else { &*target };
    for folder in &folders {
        let lossy = outcome.lossy + usize::from(journals::settle(folder, &replayed, &mut report)?);
        let one = repair(folder, options, &reached, log_directory, &mut outcome, &mut report)?;
        repaired.extend(one);
        outcome.lossy = outcome.lossy.max(lossy);
    }
    // Beside what was saved, or beside what was made.
    let backups = backup_of(&folders[0]);
    let backups = options.to.is_none().then(|| parent(&backups));
    if !is_single {
        for what in checkpoints::clamp_all(&target, &repaired, backups.as_deref())? {
            writeln!(report, "{what}")?;
        }
    }
    writeln!(report, "{}", summary(folders.len(), outcome, &replayed))?;
    out.write_all(&report)?;
    let beside = backups.or_else(|| options.to.clone()).unwrap_or_default();
    let path = beside.join(REPORT_FILE);
    let failed = |error| RepairError::Io { what: "write", path: path.clone(), error };
    std::fs::write(&path, &report).map_err(failed)?;
    writeln!(out, "this report is saved in {}", path.display())?;
    drop(lock);
    Ok(Outcome { lossy: outcome.lossy + usize::from(replayed.is_lossy()), ..outcome })
}

/// Refuses a directory without logs, before it is locked or copied.
fn is_one_partition(source: &Path) -> Result<bool, RepairError> {
    let is_single = partition_of(source).is_some() && has_log(source);
    if !is_single && partitions(source).is_ok_and(|folders| folders.is_empty()) {
        return Err(RepairError::NoLogs(source.to_owned()));
    }
    Ok(is_single)
}

/// A replica has to equal its leader's log, and a repair leaves gaps and markers of its own. So
/// only a copy is repaired, and that can't join. `lock` is held for a repair in place.
fn keep_out_of_cluster(
    root: &Path,
    copy: &Path,
    lock: Option<&DirectoryLock>,
    report: &mut Vec<u8>,
) -> Result<(), RepairError> {
    if let Some(lock) = lock {
        // Whoever repairs doubts the records, and its epoch would promise that none is lost.
        let failed = |error| RepairError::Io { what: "write to", path: root.to_owned(), error };
        lock.take_clean_marker().map_err(failed)?;
        return Err(RepairError::Member(root.to_owned()));
    }
    remove(&copy.join(member::FILE_NAME))?;
    let what = "a cluster's member: the copy may differ from the other replicas, and must not join";
    Ok(writeln!(report, "{}: {what}", root.display())?)
}

fn summary(count: usize, Outcome { lossy, failed }: Outcome, replayed: &JournalReplay) -> String {
    let partitions = if count == 1 { "partition" } else { "partitions" };
    let more = if replayed.is_lossy() { "; a commit journal has losses" } else { "" };
    format!("{count} {partitions}: {lossy} with losses, {failed} not repaired{more}")
}

/// Makes the copy that is to be repaired.
fn copied(source: &Path, to: &Path, is_single: bool) -> Result<PathBuf, RepairError> {
    copy::check(source, to)?;
    // The name of a partition's folder says what it is.
    let target = match is_single {
        true => to.join(named(source).file_name().unwrap_or_default()),
        false => to.to_owned(),
    };
    copy::tree(source, &target).inspect_err(|_| {
        // Nothing was there before; half a copy would be in the way of the next try.
        let _ = std::fs::remove_dir_all(to);
    })?;
    if target.join(root_files::BACKUP_MANIFEST).exists() {
        restored::mark(&target)?;
    }
    Ok(target)
}

/// Makes the backups, then replays the journals.
fn prepare_in_place(root: &Path, folders: &[PathBuf]) -> Result<JournalReplay, RepairError> {
    let are_live = journals::are_live(root)?;
    if let Some(backup) = folders.iter().map(|it| backup_of(it)).find(|it| it.exists()) {
        return Err(RepairError::Exists(backup));
    }
    folders.iter().try_for_each(|folder| copy::tree(folder, &backup_of(folder)))?;
    if !are_live {
        return Ok(JournalReplay::default());
    }
    journals::back_up(root, &parent(&backup_of(&folders[0])))?;
    Ok(journals::replay(root)?)
}

/// One partition.
fn repair(
    folder: &Path,
    options: &RepairOptions,
    reached: &Reached,
    root: &Path,
    outcome: &mut Outcome,
    out: &mut dyn Write,
) -> Result<Option<Repaired>, RepairError> {
    let name = folder.display();
    if options.to.is_none() {
        writeln!(out, "{name}: copied to {} first", backup_of(folder).display())?;
    }
    if partition_of(folder).is_some_and(|it| it.topic.as_str() == CLUSTER_METADATA) {
        for it in metadata_segments::mend(folder, Offset(0)) {
            writeln!(out, "{name}: {} {}", it.file, it.finding)?;
        }
    }
    // Recovery would remove the snapshot and the epochs that stand for the records in the bucket.
    if let Some(records) = lost_catalog::find(folder) {
        outcome.failed += 1;
        writeln!(out, "{name}: not repaired: {records}")?;
        return Ok(None);
    }
    let coordinator = coordinator_log::of(root, &named(folder));
    match open_and_close(folder, reached, &coordinator, Timestamp(options.now)) {
        Ok((report, former_end)) => {
            outcome.lossy += usize::from(report.is_lossy() || former_end.is_some());
            writeln!(out, "{name}: {report}")?;
            if let Some((from, to)) = former_end {
                writeln!(out, "{name}: offsets {from} to before {to} are gone from its end")?;
            }
            for removed in &report.removed {
                writeln!(out, "{name}: {removed} was a leftover or damaged, and is gone")?;
            }
            // The log of a tiered topic starts before its first local segment.
            let is_tiered =
                explain::configs(folder).is_some_and(|it| tiered::switch(&it).is_some());
            let start = if is_tiered { Offset(0) } else { report.log_start };
            let end = report.log_end;
            Ok(partition_of(folder).map(|partition| Repaired { partition, start, end }))
        }
        Err(error) => {
            outcome.failed += 1;
            writeln!(out, "{name}: not repaired: {error}")?;
            Ok(None)
        }
    }
}

/// A start that trusts nothing, and a clean stop. Also says which offsets its end has lost.
fn open_and_close(
    folder: &Path,
    reached: &Reached,
    coordinator: &CoordinatorLog,
    now: Timestamp,
) -> Result<(RecoveryReport, Option<(Offset, Offset)>), OpenError> {
    let server = ServerConfig::defaults();
    let overrides = explain::configs(folder).unwrap_or_default();
    let config = TopicConfigs::new(&server).resolve(&overrides);
    let listed_id = || Some(catalog::read(folder).ok()??.catalog.partition.topic_id);
    let topic_id = topic_id_of(folder).or_else(listed_id);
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
    // Recovery forgets an epoch that has no records.
    let epochs = read_whole(&folder.join(EPOCHS_NAME)).ok();
    let latest = epochs.and_then(|text| LeaderEpochs::from_text(&text).ok()?.latest());
    let source = MarkerSource { log: coordinator, report_doubts: LossReport::report_doubts };
    let options = OpenOptions { coordinator: Some(source), ..OpenOptions::SALVAGE };
    let (mut log, mut report) = PartitionLog::open(&mut disk, spec, options, now)?;
    let epoch = latest.map(|it| it.epoch).max(log.epoch_of(report.log_end));
    let mut losses = LossReport::after_recovery(&mut log, &report, evidence, epoch);
    let end_loss = report.end_loss(evidence);
    losses.end_transactions(&mut log, &mut disk, &mut report, end_loss, coordinator)?;
    let truncated = losses.added().find(|it| it.kind == LossKind::Truncated);
    let former_end = truncated.and_then(|it| it.from.zip(it.to));
    let mut plan = log.close(now);
    if topic_id.is_none() {
        // With an id that was made up, the folder would be a stray to its own topic.
        let place = Place { directory: folder.into(), name: partition_metadata::FILE_NAME.into() };
        plan.steps.insert(0, Step::Remove { place });
    }
    let finished = disk.run(plan);
    if let Err(failure) = &finished.result {
        let what = "close the repaired log".to_owned();
        let error = failure.error;
        return Err(OpenError::Disk { what, error });
    }
    log.complete(finished, now);
    Ok((report, former_end))
}

fn partitions(root: &Path) -> Result<Vec<PathBuf>, RepairError> {
    let unreadable = |error| RepairError::Io { what: "read", path: root.to_owned(), error };
    let mut folders = Vec::new();
    for entry in std::fs::read_dir(root).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let is_live = partition_of(&path).is_some_and(|it| it.state == DirectoryState::Live);
        if is_live
            && !path.is_file()
            && let Err(error) = std::fs::read_dir(&path)
        {
            let error = broken_link(&path).unwrap_or(error);
            return Err(RepairError::Io { what: "read", path, error });
        }
        if is_live && has_log(&path) {
            folders.push(path);
        }
    }
    folders.dyn_sort();
    Ok(folders)
}

fn has_log(folder: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(folder) else { return false };
    entries.flatten().any(|it| it.path().extension().is_some_and(|it| it == "log"))
        || list_directory(folder).is_ok_and(|listed| !packed_segments(&listed).is_empty())
}

fn remove(path: &Path) -> Result<(), RepairError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(RepairError::Io { what: "remove", path: path.to_owned(), error })
        }
        _ => Ok(()),
    }
}
