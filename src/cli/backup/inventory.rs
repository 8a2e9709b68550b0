//! Reads what the previous backup and the new one hold, for `comparison`.
//!
//! The source is judged by its finished copy, before that takes the previous backup's place. So a
//! running, a stopped and a killed server are all compared in the same way, as of one instant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::comparison::{self, Comparison, Inventory, Log, Observed, Regression};
use super::error::BackupError;
use super::manifest::{Entry, Manifest};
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
pub struct Staged {
    pub manifest: Manifest,
    /// For each partition. The overlaps are still unknown.
    pub observed: BTreeMap<String, Observed>,
    /// See [`Comparison::checkpointed`].
    pub checkpointed: BTreeSet<String>,
    /// See [`Log::unrepaired`].
    pub unrepaired: BTreeMap<String, Vec<u64>>,
}

/// The previous backup.
#[derive(Clone, Copy)]
pub struct Previous<'a> {
    /// A directory with its metadata log and its loss reports.
    pub root: &'a Path,
    /// `None` if it is damaged.
    pub manifest: Option<&'a Manifest>,
    /// Compares a partition's batches before an offset with those of the new backup.
    pub overlap: &'a (dyn Fn(&str, u64) -> Result<Overlap, BackupError> + Sync),
}

impl Staged {
    pub fn new(manifest: Manifest, observed: BTreeMap<String, Observed>) -> Staged {
        Staged { manifest, observed, checkpointed: BTreeSet::new(), unrepaired: BTreeMap::new() }
    }
}

/// Compares the new backup with the previous one, and warns of dropped topics.
pub fn regressions(
    job: &Job<'_>,
    before: Previous<'_>,
    staged: Staged,
) -> Result<Vec<Regression>, BackupError> {
    let Staged { manifest, mut observed, checkpointed, mut unrepaired } = staged;
    let previous = read(before.root, before.manifest, job.identity.node_id)?;
    let mut next = read(&job.stage(), Some(&manifest), job.identity.node_id)?;
    for (name, log) in &mut next.logs {
        log.unrepaired = unrepaired.remove(name).unwrap_or_default();
    }
    let old_logs = &previous.logs;
    let new_logs = &next.logs;
    parallel::try_map(observed.iter_mut(), THREADS, |(name, observed)| {
        observed.overlap = match old_logs.get(name).zip(new_logs.get(name)) {
            Some((old, new)) if has_last_piece(old, new) => Overlap::Continues,
            Some((old, _)) => (before.overlap)(name, old.source_end)?,
            None => Overlap::Unknown,
        };
        Ok::<(), BackupError>(())
    })?;
    // A manifest of an earlier release does not say whether it was taken after the restore.
    let lineage = before.manifest.and_then(|it| it.source);
    let is_earlier =
        |it: &&Manifest| lineage.is_some_and(|own| own.restored_ms != Some(it.time_ms));
    let restored_from = job.restored_from.as_ref().filter(is_earlier);
    let previous = &previous;
    let next = &next;
    let observed = &observed;
    let checkpointed = &checkpointed;
    let comparison = Comparison { previous, next, observed, checkpointed, restored_from };
    for topic in comparison.dropped_topics() {
        job.warn(format!(
            "topic {topic} of the previous backup is dropped: the source has deleted it, has moved \
             it to other brokers, or is an old copy that never had it"
        ));
    }
    Ok(comparison.regressions())
}

/// The image of a backup's metadata log; `None` if that is absent or can't be read.
pub fn image_in(root: &Path) -> Option<Image> {
    let folder = root.join(comparison::metadata_name());
    match member::is_member(root) {
        true => image::read(&folder).ok().map(|it| it.image),
        false => image::read_standalone(&folder).ok(),
    }
}

/// The lines of a folder's `lost.jsonl`.
pub fn losses_in(folder: &Path) -> Vec<Loss> {
    LossReport::load(folder).losses().cloned().collect()
}

/// Most partitions share their last segment with the previous backup, and need no reading.
fn has_last_piece(old: &Log, new: &Log) -> bool {
    let last = old.pieces.iter().rfind(|it| 0 < it.bytes).filter(|it| old.source_end <= it.next);
    last.is_some_and(|last| {
        new.pieces.iter().any(|it| (it.base, it.bytes, it.crc) == (last.base, last.bytes, last.crc))
    })
}

fn read(
    root: &Path,
    manifest: Option<&Manifest>,
    node: BrokerId,
) -> Result<Inventory, BackupError> {
    let member = member::is_member(root).then_some(node);
    let logs = match manifest {
        Some(manifest) => {
            // An earlier release did not note how much of a stopped replica was committed.
            let is_stopped = manifest.partitions.contains_key(&comparison::metadata_name());
            let is_uncertain = member.is_some() && is_stopped && manifest.source.is_none();
            let log = |(name, entry): (&String, &Entry)| {
                let log = listed_log(&root.join(name), entry);
                (name.clone(), if is_uncertain { Log { source_end: 0, ..log } } else { log })
            };
            manifest.partitions.iter().map(log).collect()
        }
        None => unlisted_logs(root)?,
    };
    Ok(Inventory { member, image: image_in(root), logs, journal_losses: losses_in(root) })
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

/// A damaged manifest must not leave the backup unprotected, so its folders speak for it.
fn unlisted_logs(root: &Path) -> Result<BTreeMap<String, Log>, BackupError> {
    let mut names = files::names(root)?;
    names.retain(|it| {
        PartitionDirectory::parse(it).is_ok_and(|it| it.state == DirectoryState::Live)
    });
    let log = |name: String| {
        let folder = root.join(&name);
        let end = overlap::end_of(&folder)?;
        let topic_id = topic_id_in(&folder).map(|it| id::encode(it.0));
        let losses = losses_in(&folder);
        Some((name, Log { topic_id, end, source_end: end, losses, ..Log::default() }))
    };
    Ok(names.into_iter().filter_map(log).collect())
}
