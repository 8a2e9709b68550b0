//! Reads the contents of the previous backup and of the new one, for `comparison`.
//!
//! The source is judged by its finished copy, before the copy replaces the previous backup. So a
//! running, a stopped and a killed server are all compared in the same way, as of one instant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::comparison::{self, Comparison, Inventory, Log, Observation, Regression};
use super::error::BackupError;
use super::manifest::{Entry, Manifest, Piece};
use super::overlap::{self, Overlap};
use super::{Job, THREADS, files};
use crate::broker::files::directory::topic_id_in;
use crate::broker::files::member;
use crate::broker::metadata::image::Image;
use crate::format::id;
use crate::format::loss_report::Loss;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::inspect::image;
use crate::internals::losses::LossReport;
use crate::internals::parallel;
use crate::units::BrokerId;

/// The new backup, complete in the work folder.
pub struct StagedBackup {
    pub manifest: Manifest,
    /// The observations of each partition, by folder name. Their overlaps are still unknown.
    pub observations: BTreeMap<String, Observation>,
    /// See [`Comparison::checkpointed`].
    pub checkpointed: BTreeSet<String>,
    /// See [`Log::unrepaired`].
    pub unrepaired: BTreeMap<String, Vec<u64>>,
}

/// The previous backup.
#[derive(Clone, Copy)]
pub struct PreviousBackup<'a> {
    /// A directory that has at least the backup's metadata log and loss reports.
    pub root: &'a Path,
    /// `None` if the manifest is damaged.
    pub manifest: Option<&'a Manifest>,
    /// Given a folder name and an offset, compares the batches before that offset with those of
    /// the new backup.
    pub overlap: &'a (dyn Fn(&str, u64) -> Result<Overlap, BackupError> + Sync),
}

impl StagedBackup {
    pub fn new(manifest: Manifest, observations: BTreeMap<String, Observation>) -> StagedBackup {
        StagedBackup {
            manifest,
            observations,
            checkpointed: BTreeSet::new(),
            unrepaired: BTreeMap::new(),
        }
    }
}

/// Compares the new backup with the previous one, and warns of dropped topics.
pub fn regressions(
    job: &Job<'_>,
    previous_backup: PreviousBackup<'_>,
    staged: StagedBackup,
) -> Result<Vec<Regression>, BackupError> {
    let StagedBackup { manifest, mut observations, checkpointed, mut unrepaired } = staged;
    let node = job.identity.node_id;
    let previous = read(previous_backup.root, previous_backup.manifest, node)?;
    let mut next = read(&job.stage(), Some(&manifest), node)?;
    for (name, log) in &mut next.logs {
        log.unrepaired = unrepaired.remove(name).unwrap_or_default();
    }

    let old_logs = &previous.logs;
    let new_logs = &next.logs;
    parallel::try_map(observations.iter_mut(), THREADS, |(name, observation)| {
        observation.overlap = match (old_logs.get(name), new_logs.get(name)) {
            (Some(old), Some(new)) if shares_last_piece(old, new) => Overlap::Continues,
            (Some(old), Some(_)) => (previous_backup.overlap)(name, old.source_end)?,
            _ => Overlap::Unknown,
        };
        Ok::<(), BackupError>(())
    })?;

    let comparison = Comparison {
        previous: &previous,
        next: &next,
        observations: &observations,
        checkpointed: &checkpointed,
        restored_from: restored_since(job, previous_backup.manifest),
    };
    for topic in comparison.dropped_topics() {
        job.warn(format!(
            "topic {topic} of the previous backup is dropped: the source has deleted it, has moved \
             it to other brokers, or is an old copy that never had it"
        ));
    }
    Ok(comparison.regressions())
}

/// Returns the backup that the source was restored from, unless the `previous` backup was taken
/// after that restore.
fn restored_since<'a>(job: &'a Job<'_>, previous: Option<&Manifest>) -> Option<&'a Manifest> {
    let restored_from = job.restored_from.as_ref()?;
    // A manifest of an earlier release does not say whether it was taken after the restore.
    let lineage = previous?.source?;
    let is_previous_after_restore = lineage.restored_ms == Some(restored_from.time_ms);
    if is_previous_after_restore { None } else { Some(restored_from) }
}

/// Replays the metadata log in `root`. Returns `None` if the log is absent or can't be read.
pub fn image_in(root: &Path) -> Option<Image> {
    let folder = root.join(comparison::metadata_folder_name());
    if member::is_member(root) {
        image::read(&folder).ok().map(|replayed| replayed.image)
    } else {
        image::read_standalone(&folder).ok()
    }
}

/// The lines of a folder's `lost.jsonl`.
pub fn losses_in(folder: &Path) -> Vec<Loss> {
    LossReport::load(folder).losses().cloned().collect()
}

/// Whether the new log has the old log's last piece, and that piece reaches the old `source_end`.
/// This holds for most partitions, whose batches then need not be read.
fn shares_last_piece(old: &Log, new: &Log) -> bool {
    let Some(last) = old.pieces.iter().rfind(|piece| piece.bytes > 0) else { return false };
    let is_same = |piece: &Piece| {
        piece.base == last.base && piece.bytes == last.bytes && piece.crc == last.crc
    };
    old.source_end <= last.next && new.pieces.iter().any(is_same)
}

fn read(
    root: &Path,
    manifest: Option<&Manifest>,
    node: BrokerId,
) -> Result<Inventory, BackupError> {
    let member = member::is_member(root).then_some(node);
    let logs = match manifest {
        Some(manifest) => listed_logs(root, manifest, member),
        None => unlisted_logs(root)?,
    };
    Ok(Inventory { member, image: image_in(root), logs, journal_losses: losses_in(root) })
}

fn listed_logs(
    root: &Path,
    manifest: &Manifest,
    member: Option<BrokerId>,
) -> BTreeMap<String, Log> {
    // The backup of a running broker has a snapshot in place of the metadata log.
    let was_stopped = manifest.partitions.contains_key(&comparison::metadata_folder_name());
    // An earlier release did not note how much of a stopped replica was committed.
    let is_of_earlier_release = manifest.source.is_none();
    let is_commit_unknown = member.is_some() && was_stopped && is_of_earlier_release;

    let mut logs = BTreeMap::new();
    for (name, entry) in &manifest.partitions {
        let mut log = listed_log(&root.join(name), entry);
        if is_commit_unknown {
            log.source_end = 0;
        }
        logs.insert(name.clone(), log);
    }
    logs
}

fn listed_log(folder: &Path, entry: &Entry) -> Log {
    Log {
        topic_id: entry.topic_id.clone(),
        end: entry.log_end,
        source_end: entry.source_end.unwrap_or(entry.log_end),
        pieces: entry.pieces.clone(),
        losses: losses_in(folder),
        unrepaired: Vec::new(),
    }
}

/// Finds the logs in the folders themselves, because a damaged manifest must not leave the backup
/// unprotected.
fn unlisted_logs(root: &Path) -> Result<BTreeMap<String, Log>, BackupError> {
    let mut logs = BTreeMap::new();
    for name in files::names(root)? {
        let is_live = PartitionDirectory::parse(&name)
            .is_ok_and(|directory| directory.state == DirectoryState::Live);
        if !is_live {
            continue;
        }
        let folder = root.join(&name);
        let Some(end) = overlap::end_of(&folder) else { continue };
        let topic_id = topic_id_in(&folder).map(|topic_id| id::encode(topic_id.0));
        let losses = losses_in(&folder);
        logs.insert(name, Log { topic_id, end, source_end: end, losses, ..Log::default() });
    }
    Ok(logs)
}
