//! What keeps a partition of a standalone server from being replicated.
//!
//! A standalone server serves around damage and missing segments. Replicas must be equal, so in a
//! cluster such a log would wait for a sound copy that does not exist.

use std::path::Path;

use bytes::BytesMut;

use super::root::Root;
use crate::broker::files::catalog;
use crate::broker::files::directory::{PartitionKey, is_of_topic, look_into};
use crate::broker::files::log_files::is_unwritten;
use crate::broker::metadata::image::Topic;
use crate::disk::log_file::{LogFile, LogFileError, read_whole};
use crate::format::batch::RecordBatch;
use crate::format::checkpoint::{self, LOG_STARTS, RECOVERY_POINTS};
use crate::format::loss_report::{self, Loss, LossKind};
use crate::inspect::image::segments_of;
use crate::inspect::lost_catalog;
use crate::internals::losses::LossReport;
use crate::units::Offset;

type Lines = std::collections::HashMap<PartitionKey, Offset>;

/// A line for each such partition, with its remedy. It reads every batch.
pub(super) fn find(root: &Root, topics: &[&Topic]) -> Vec<String> {
    let starts = lines(root, LOG_STARTS);
    let points = lines(root, RECOVERY_POINTS);
    let of = |lines: &Lines, key: &PartitionKey| lines.get(key).copied().unwrap_or_default();
    let mut found = Vec::new();
    for topic in topics {
        for key in topic.partitions().map(|number| (topic.name.clone(), number)) {
            let folder = root.folder(&key);
            let fault = match is_of_topic(&folder, topic.id) {
                true => hole(&folder, topic, &key, of(&starts, &key)),
                false => stranger(&folder, of(&points, &key)),
            };
            found.extend(fault.map(|it| format!("{}-{} {it}", key.0, key.1)));
        }
    }
    found
}

fn lines(root: &Root, name: &str) -> Lines {
    let bytes = read_whole(&root.path.join(name)).unwrap_or_default();
    let entries = checkpoint::parse_offsets(&bytes).unwrap_or_default();
    entries.into_iter().map(|it| ((it.topic, it.partition), it.offset)).collect()
}

/// A folder without the topic's id would become a stray, and the partition would begin empty.
fn stranger(folder: &Path, reached: Offset) -> Option<String> {
    let has_records = match look_into(folder) {
        Ok(found) => found.has_records,
        Err(error) if error.is_not_found() => false,
        Err(error) => return Some(format!("can't be read ({error})")),
    };
    (has_records || Offset(0) < reached).then(|| {
        "has no folder with its topic's id; serve the directory standalone, read from the \
         partition, and see what the log says"
            .to_owned()
    })
}

fn hole(folder: &Path, topic: &Topic, key: &PartitionKey, start: Offset) -> Option<String> {
    // Without a reported loss, a gap is that of a time when the topic was compacted.
    let has_loss = folder.join(loss_report::FILE_NAME).exists();
    let is_compacted =
        topic.overrides.get("cleanup.policy").is_some_and(|it| it.contains("compact"));
    let in_bucket = match last_remote_gap_end(folder) {
        Ok(end) => end,
        Err(why) => return Some(format!("can't be opened: {why}")),
    };
    match last_gap_end(folder, start).map(|local| local.max(in_bucket)) {
        Err(error) => Some(format!("is damaged ({error}); run `uringlog repair`")),
        Ok(Some(end)) if start < end && has_loss && !is_compacted => Some(format!(
            "lacks records before offset {end}; serve it standalone, copy what you need of the \
             earlier ones, and run `uringlog topic trim {} --partition {} --before {end}`, which \
             deletes them",
            key.0, key.1
        )),
        Ok(_) => None,
    }
}

/// Only the report shows a gap inside a segment that is in the bucket.
fn last_remote_gap_end(folder: &Path) -> Result<Option<Offset>, String> {
    let Some(stored) = catalog::read(folder).map_err(|it| it.to_string())? else {
        return lost_catalog::find(folder).map_or(Ok(None), |it| Err(it.to_string()));
    };
    let is_gap = |it: &&Loss| matches!(it.kind, LossKind::Missing | LossKind::Quarantined);
    let report = LossReport::load(folder);
    let ends = report.losses().filter(is_gap).filter_map(|it| it.to);
    Ok(ends.filter(|it| *it <= stored.local_base).max())
}

/// Checks all batches of the segments that reach beyond `start`.
fn last_gap_end(folder: &Path, start: Offset) -> Result<Option<Offset>, LogFileError> {
    let segments = segments_of(folder)?;
    let first = segments.iter().rposition(|(base, _)| *base <= start).unwrap_or(0);
    let mut next = None;
    let mut gap_end = None;
    let mut reach = |base: Option<Offset>, end: Option<Offset>| {
        if next.is_some() && next < base {
            gap_end = base;
        }
        next = end;
    };
    for (base, path) in &segments[first..] {
        reach(Some(*base), Some(*base));
        let mut log = LogFile::open(path)?;
        let mut at = 0;
        while !is_unwritten(&mut log, at)? {
            let damaged = move || LogFileError::corrupt(path, format!("position {at}"));
            let found = log.batch(at, log.length())?.ok_or_else(damaged)?;
            if found.magic < 2 {
                reach(None, None);
            } else {
                let batch = RecordBatch::decode(BytesMut::from(log.bytes(at, found.size)?));
                let header = *batch.map_err(|_| damaged())?.header();
                reach(header.base(), header.last_offset().map(|it| it + 1));
            }
            at = found.end();
        }
    }
    Ok(gap_end)
}
