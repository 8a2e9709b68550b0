//! Lets a backup *freeze* the names of a log's files while it opens them. Meanwhile no deleted
//! segment is renamed, compaction begins no swap, and the catalog of tiered storage is not written.

use crate::log::partition::PartitionLog;
use crate::log::state::LogState;

impl PartitionLog {
    /// Stops the renaming of segments until [`PartitionLog::thaw_names`]. Retention and
    /// compaction otherwise continue.
    ///
    /// Returns whether the names are stable already. They are not yet stable while compaction is in
    /// the middle of replacing segments with their cleaned copy.
    pub fn freeze_names(&mut self) -> bool {
        self.deletions.are_names_frozen = true;
        !self.cleaning.is_swapping() || matches!(self.state, LogState::Offline(_))
    }

    /// Allows renames again. Returns whether the names were still frozen, which they are not if the
    /// log has resumed after a failure in the meantime.
    pub fn thaw_names(&mut self) -> bool {
        std::mem::take(&mut self.deletions.are_names_frozen)
    }
}
