//! Finds the partitions of a standalone server that cannot be replicated.
//!
//! A standalone server skips damage and missing segments when it serves a log. Replicas must be
//! equal, so in a cluster such a log would wait for a sound copy that does not exist.

use std::collections::HashMap;
use std::path::Path;

use bytes::BytesMut;

use super::root::Root;
use crate::broker::files::catalog::{self, CatalogFault};
use crate::broker::files::directory::{PartitionKey, is_of_topic, look_into};
use crate::broker::files::log_files::is_unwritten;
use crate::broker::files::tiered::RemoteRecords;
use crate::broker::metadata::image::Topic;
use crate::disk::log_file::{LogFile, LogFileError, read_whole};
use crate::format::batch::{MAGIC_V2, RecordBatch};
use crate::format::checkpoint::{self, LOG_STARTS, RECOVERY_POINTS};
use crate::format::loss_report::{self, Loss, LossKind};
use crate::inspect::image::segments_of;
use crate::inspect::lost_catalog;
use crate::internals::losses::LossReport;
use crate::units::Offset;

/// The reason why the segments that a partition has in the bucket are unknown.
#[derive(Debug, thiserror::Error)]
enum CatalogProblem {
    #[error(transparent)]
    Unusable(#[from] CatalogFault),
    #[error(transparent)]
    Lost(RemoteRecords),
}

/// Returns one line for each partition that cannot be replicated, with the problem and its remedy.
/// This function reads every batch.
pub(super) fn find(root: &Root, topics: &[&Topic]) -> Vec<String> {
    let log_starts = read_checkpoint(root, LOG_STARTS);
    let recovery_points = read_checkpoint(root, RECOVERY_POINTS);

    let mut problems = Vec::new();
    for topic in topics {
        for number in topic.partitions() {
            let key = (topic.name.clone(), number);
            let folder = root.folder(&key);
            let problem = if is_of_topic(&folder, topic.id) {
                let log_start = log_starts.get(&key).copied().unwrap_or_default();
                check_log(&folder, topic, &key, log_start)
            } else {
                let recovery_point = recovery_points.get(&key).copied().unwrap_or_default();
                check_folder_without_topic_id(&folder, recovery_point)
            };
            if let Some(problem) = problem {
                problems.push(format!("{}-{number} {problem}", topic.name));
            }
        }
    }
    problems
}

fn read_checkpoint(root: &Root, name: &str) -> HashMap<PartitionKey, Offset> {
    let bytes = read_whole(&root.path.join(name)).unwrap_or_default();
    let lines = checkpoint::parse_offsets(&bytes).unwrap_or_default();
    lines.into_iter().map(|line| ((line.topic, line.partition), line.offset)).collect()
}

/// In a cluster, a folder without the topic's id would become a stray, and the partition would
/// begin empty. That is a problem if the partition has ever had records.
fn check_folder_without_topic_id(folder: &Path, recovery_point: Offset) -> Option<String> {
    let has_records = match look_into(folder) {
        Ok(contents) => contents.has_records,
        Err(error) if error.is_not_found() => false,
        Err(error) => return Some(format!("can't be read ({error})")),
    };
    if !has_records && recovery_point == Offset(0) {
        return None;
    }
    let problem = "has no folder with its topic's id; serve the directory standalone, read from \
                   the partition, and see what the log says";
    Some(problem.to_owned())
}

/// Describes the damage in a log, or the records that it has lost after `log_start`.
fn check_log(
    folder: &Path,
    topic: &Topic,
    key: &PartitionKey,
    log_start: Offset,
) -> Option<String> {
    let remote_gap_end = match last_remote_gap_end(folder) {
        Ok(end) => end,
        Err(error) => return Some(format!("can't be opened: {error}")),
    };
    let local_gap_end = match last_local_gap_end(folder, log_start) {
        Ok(end) => end,
        Err(error) => return Some(format!("is damaged ({error}); run `uringlog repair`")),
    };
    let end = local_gap_end.max(remote_gap_end)?;

    // If no loss was reported, the gap dates from a time when the topic was compacted.
    let has_loss_report = folder.join(loss_report::FILE_NAME).exists();
    let is_compacted =
        topic.overrides.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    if end <= log_start || is_compacted || !has_loss_report {
        return None;
    }
    let (name, number) = key;
    Some(format!(
        "lacks records before offset {end}; serve it standalone, copy what you need of the \
         earlier ones, and run `uringlog topic trim {name} --partition {number} --before {end}`, \
         which deletes them"
    ))
}

/// Returns the offset after the last gap in the segments that are only in the bucket. Only the loss
/// report shows a gap inside such a segment.
fn last_remote_gap_end(folder: &Path) -> Result<Option<Offset>, CatalogProblem> {
    let Some(stored) = catalog::read(folder)? else {
        return match lost_catalog::find(folder) {
            Some(remote_records) => Err(CatalogProblem::Lost(remote_records)),
            None => Ok(None),
        };
    };
    let is_gap = |loss: &&Loss| matches!(loss.kind, LossKind::Missing | LossKind::Quarantined);
    let report = LossReport::load(folder);
    let gap_ends = report.losses().filter(is_gap).filter_map(|loss| loss.to);
    Ok(gap_ends.filter(|end| *end <= stored.local_base).max())
}

/// Checks all batches of the segments that reach beyond `log_start`, and returns the offset after
/// the last gap between them.
fn last_local_gap_end(folder: &Path, log_start: Offset) -> Result<Option<Offset>, LogFileError> {
    let segments = segments_of(folder)?;
    let first = segments.iter().rposition(|(base, _)| *base <= log_start).unwrap_or(0);

    let mut gaps = GapFinder::default();
    for (base, path) in &segments[first..] {
        gaps.advance(Some(*base), Some(*base));
        let mut log = LogFile::open(path)?;
        let mut at = 0;
        while !is_unwritten(&mut log, at)? {
            let damaged = move || LogFileError::corrupt(path, format!("position {at}"));
            let frame = log.batch(at, log.length())?.ok_or_else(damaged)?;
            if frame.magic < MAGIC_V2 {
                // A batch of an old format is not decoded, so its offsets are unknown.
                gaps.advance(None, None);
            } else {
                let bytes = BytesMut::from(log.bytes(at, frame.size)?);
                let batch = RecordBatch::decode(bytes).map_err(|_| damaged())?;
                let header = batch.header();
                gaps.advance(header.base(), header.last_offset().map(|last| last + 1));
            }
            at = frame.end();
        }
    }
    Ok(gaps.last_gap_end)
}

/// Follows the offsets of a log, and remembers where the last gap ended.
#[derive(Default)]
struct GapFinder {
    /// The offset with which the log should go on, if that is known.
    next: Option<Offset>,
    last_gap_end: Option<Offset>,
}

impl GapFinder {
    /// Notes that the log goes on with the offsets `base..end`. An unknown offset is `None`.
    fn advance(&mut self, base: Option<Offset>, end: Option<Offset>) {
        if let (Some(next), Some(base)) = (self.next, base)
            && next < base
        {
            self.last_gap_end = Some(base);
        }
        self.next = end;
    }
}
