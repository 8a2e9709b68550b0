//! The parts of a takeover that a repair needs too, when a folder has lost all of its segments.

use std::path::Path;

use super::continuation::last_known_start;
use super::new_folder::write_segment;
use super::origin::Origin;
use super::producers::{Aborted, ProducerState};
use crate::bucket::BucketError;
use crate::format::remote::Catalog;
use crate::inspect::remote::RemoteError;
use crate::inspect::remote::directory::Folder;
use crate::log::LogConfig;
use crate::tiered::objects::Objects;
use crate::units::{LeaderEpoch, Offset};

/// The highest log start that the directory's record of deletions or the last uploaded segment has
/// recorded.
pub fn known_start(
    root: &Path,
    objects: Objects<'_>,
    catalog: &Catalog,
) -> Result<Offset, BucketError> {
    let recorded = Origin::read(root).deleted_before(objects.partition);
    let [first, ..] = catalog.segments.as_slice() else { return Ok(recorded) };
    // Messages of the old formats have no epochs, so a log with those begins before its epochs do.
    let first_batch = objects.batch_from(first, first.base)?;
    if first_batch.is_some_and(|header| header.leader_epoch == LeaderEpoch::NONE) {
        return Ok(recorded);
    }
    let uploaded = last_known_start(objects, catalog.segments.iter())?;
    Ok(recorded.max(uploaded.unwrap_or_default()))
}

/// Begins the local log after the catalog, with the bucket's producers. Returns the transactions
/// that it has aborted, because their markers were only on the disk.
pub fn begin(
    objects: Objects<'_>,
    folder: &Folder,
    catalog: &Catalog,
    own_epoch: LeaderEpoch,
    config: &LogConfig,
) -> Result<Vec<Aborted>, RemoteError> {
    let epoch = catalog.epochs.last().map_or(own_epoch, |last| last.epoch.max(own_epoch));
    let producers = ProducerState::read(objects, catalog, &folder.path, config)?;
    write_segment(folder, catalog.end, epoch, &producers, config)?;
    Ok(producers.open_transactions())
}
