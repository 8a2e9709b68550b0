//! Turns committed batches and snapshots into the images that are published.

use std::sync::Arc;

use super::error::ObserverError;
use crate::broker::control::metadata_log::{Replay, State};
use crate::broker::metadata::features::METADATA_VERSION;
use crate::broker::metadata::image::Image;
use crate::format::batch::RecordBatch;
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::replica::observer::LogEnd;
use crate::units::Offset;

/// The metadata at the high watermark.
#[derive(Clone, Debug)]
pub struct Published {
    /// The image. If only NoOp records have come since the last publication, this is the same `Arc`
    /// as then, and its `log_end` is stale.
    pub image: Arc<Image>,
    /// The offset after the last record that has taken effect. It stands still inside a metadata
    /// transaction.
    pub end: Offset,
}

/// The metadata that has been applied so far.
pub struct Applier {
    replay: Replay,
    end: LogEnd,
    published: Option<Arc<Image>>,
}

impl Default for Applier {
    fn default() -> Applier {
        Applier { replay: Replay::of_cluster(), end: LogEnd::default(), published: None }
    }
}

impl Applier {
    /// Replaces all metadata by a snapshot, which takes long for a large cluster. Unchanged topics
    /// keep their `Arc`, by which shards tell that they have nothing to do.
    ///
    /// # Errors
    /// When a record can't be read or applied.
    pub fn replaced_by(self, id: SnapshotId, snapshot: Snapshot) -> Result<Applier, ObserverError> {
        let mut replay = Replay::of_cluster_snapshot(id, snapshot)?;
        replay.state.image.inherit_from(self.replay.image());
        Ok(Applier { replay, end: LogEnd { offset: id.end, epoch: id.epoch }, published: None })
    }

    /// Applies the next batch.
    ///
    /// # Errors
    /// When it can't be read or applied. The image is wrong from then on.
    pub fn apply(&mut self, batch: &RecordBatch) -> Result<(), ObserverError> {
        let Some(end) = LogEnd::after(batch.header()) else {
            return Err(ObserverError::Inapplicable("a batch has no end".to_owned()));
        };
        self.end = end;
        Ok(self.replay.take(batch)?)
    }

    /// Returns the image, without the records of an open transaction. Returns `None` until the
    /// first controller has written the cluster's feature levels.
    pub fn publish(&mut self) -> Option<Published> {
        let current = self.replay.image();
        current.feature(METADATA_VERSION)?;
        // The last published image is reused unless the metadata has changed.
        self.published.take_if(|published| published.version != current.version);
        let image = self.published.get_or_insert_with(|| Arc::new(current.clone())).clone();
        Some(Published { image, end: current.log_end })
    }

    /// The image as far as it has been applied.
    pub fn image(&self) -> &Image {
        self.replay.image()
    }

    /// The end of the last batch or snapshot.
    pub fn end(&self) -> LogEnd {
        self.end
    }

    /// The id and the content of a snapshot at the current end. Returns `None` inside a
    /// transaction, where no snapshot may end.
    pub fn state(&self) -> Option<(SnapshotId, State)> {
        if self.replay.is_in_transaction() {
            return None;
        }
        let id = SnapshotId { end: self.end.offset, epoch: self.end.epoch };
        Some((id, self.replay.state.clone()))
    }
}
