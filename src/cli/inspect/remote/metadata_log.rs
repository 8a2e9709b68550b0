//! Changes the metadata of a standalone server that has stopped in order.
//!
//! The records go into a new segment of the metadata log. One rename adds it, so no kill leaves a
//! torn end, and the stop stays a clean one.

use std::path::Path;

use super::directory::metadata_folder;
use super::{RemoteError, failed};
use crate::broker::files::log_files::{LogFiles, SegmentReader};
use crate::disk::log_file::{LogFile, read_whole};
use crate::format::batch::Codec;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::index::TimeEntry;
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{FileKind, SegmentFile, TopicName};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::inspect::convert::root::{self, PUBLIC};
use crate::log::replication::epochs::LeaderEpochs;
use crate::shard::now;
use crate::units::ByteCount;

/// Keeps a batch far below the size that a controller reads.
const BATCH_RECORDS_MAX: usize = 1000;

/// Removes `remote.storage.enable` from the topics, of which there must be at least one.
pub(super) fn switch_off(root: &Path, topics: &[TopicName]) -> Result<(), RemoteError> {
    let removal = |topic: &TopicName| MetadataRecord::Config {
        resource: ConfigResource::Topic(topic.clone()),
        name: "remote.storage.enable".to_owned(),
        value: None,
    };
    append(root, &Vec::from_iter(topics.iter().map(removal)))
}

/// Appends all records or none. `records` must not be empty.
pub(super) fn append(root: &Path, records: &[MetadataRecord]) -> Result<(), RemoteError> {
    let folder = metadata_folder(root);
    let SnapshotId { end: base, epoch } = log_end(&folder)?;
    let time = now();
    let mut bytes = Vec::new();
    let mut next = base;
    for group in records.chunks(BATCH_RECORDS_MAX) {
        let mut builder = BatchBuilder::new(Codec::None);
        for record in group {
            builder.push(&NewRecord::value(time, &record.encode()));
        }
        let mut batch = builder.build();
        batch.assign(next, epoch);
        next = next + batch.offsets();
        bytes.extend_from_slice(batch.as_bytes());
    }
    let path = |kind| folder.join(SegmentFile::new(base, kind).to_string());
    root::write(&path(FileKind::Index), &[], PUBLIC)?;
    // A closed time index ends with the largest timestamp, which the first batch has already.
    let last = u32::try_from(records.len().min(BATCH_RECORDS_MAX) - 1).expect("a batch is small");
    let closing = TimeEntry { timestamp: time.0, relative_offset: last };
    root::write(&path(FileKind::TimeIndex), &closing.encode(), PUBLIC)?;
    Ok(root::write(&path(FileKind::Log), &bytes, PUBLIC)?)
}

/// The next offset of the log, and its newest epoch.
fn log_end(folder: &Path) -> Result<SnapshotId, RemoteError> {
    let files = LogFiles::list(folder).map_err(failed(folder))?;
    let mut found = files.snapshots.last().map(|snapshot| snapshot.0).unwrap_or_default();
    let epochs = read_whole(&folder.join(EPOCHS_NAME)).unwrap_or_default();
    if let Some(latest) = LeaderEpochs::from_text(&epochs).ok().and_then(|parsed| parsed.latest()) {
        found.epoch = found.epoch.max(latest.epoch);
    }
    let Some((base, path)) = files.segments.last() else { return Ok(found) };
    found.end = found.end.max(*base);
    let mut reader = SegmentReader::new(LogFile::open(path)?, ByteCount(u64::MAX));
    while let Some(batch) = reader.next_batch()? {
        found.end = found.end.max(batch.header().last_offset().map_or(*base, |last| last + 1));
        found.epoch = found.epoch.max(batch.header().leader_epoch);
    }
    Ok(found)
}
