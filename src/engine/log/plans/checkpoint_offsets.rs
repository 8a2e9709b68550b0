//! The offsets of a running log that the next start needs from the checkpoint files.

use crate::format::checksums::OffsetCopy;
use crate::log::partition::PartitionLog;
use crate::units::Offset;

impl PartitionLog {
    /// Whether the log start needs a checkpoint, because it cannot be derived from the name of the
    /// first segment file. That is so in three cases:
    ///
    /// - The catalog of tiered storage may list earlier segments.
    /// - The log start lies inside a segment.
    /// - Deleted segments have not been renamed yet.
    pub fn needs_log_start_checkpoint(&self) -> bool {
        let has_catalog = self.catalog().is_some() || !self.is_catalog_stored();
        has_catalog || self.first_base() < self.cursors().log_start || self.is_renaming()
    }

    /// The checksummed copy of the log's offsets, with which the next start confirms the log's
    /// lines in the checkpoint files.
    pub fn offset_copy(&self) -> OffsetCopy {
        let log_start = self.needs_log_start_checkpoint().then_some(self.cursors().log_start);
        // Until deleted segments are renamed, the directory still has files before the first base.
        let first_base = if self.is_renaming() { Offset(0) } else { self.first_base() };
        let segments = self.segments().map(|segment| (segment.base, segment.size));
        OffsetCopy::new(self.topic_id, log_start, self.first_dirty(), first_base, segments)
    }
}
