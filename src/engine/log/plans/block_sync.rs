//! Block syncs: syncs of a segment that end at a block boundary, to free space in the journal.
//!
//! A direct write takes whole blocks, and the *remainder* after the last whole block costs the
//! device one more write. The commit journal only needs to free its oldest records, while the
//! remainder is in its newest. So a sync for the journal leaves the remainder in the write cache
//! and in the journal, and the next write from the cache includes it.
//!
//! In this picture `|` is a block boundary and `:` is a boundary between batches:
//!
//! ```text
//!         written                            synced    length  log end
//!            v                                  v        v        v
//! .log   ...|#:     |       |       |       |   :        |        :
//!           \------------- one direct write -------------/
//! ```

use crate::disk::aligned::whole_blocks;
use crate::disk::plan::Steps;
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::state::LogState;
use crate::units::Position;

/// A block sync leaves at most `1 / REMAINDER_PARTS` of the unwritten bytes unsynced. A larger
/// share would keep so many journal records in use that the log would need further syncs.
const REMAINDER_PARTS: u64 = 8;

/// The boundary in a log between the batches of two consecutive journal records.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordBoundary {
    /// The end of the batches in the earlier records.
    pub end: Target,
    /// The sequence number of the record that has the next batches.
    pub next_record: u64,
}

/// The extent of one block sync.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockSync {
    /// The batches before this boundary count as synced.
    pub boundary: RecordBoundary,
    /// The length of the `.log` after the sync. The file may then end inside a batch.
    length: Position,
}

/// A log's state for its block syncs.
#[derive(Debug, Default)]
pub(in crate::log) struct BlockSyncs {
    /// The boundary that the next block sync would reach: the last one at or before the start of
    /// the block in which the log ends.
    candidate: Option<RecordBoundary>,
    /// The boundary that the last block sync has reached.
    synced: Option<RecordBoundary>,
    /// Whether anything other than the journal waits for the next sync. That sync must then reach
    /// the log end.
    pub(super) needs_remainder: bool,
}

impl PartitionLog {
    /// Requests a background sync of the batches that only the journal holds durably. The sync may
    /// leave out the newest of them.
    pub(in crate::log) fn sync_for_journal(&mut self) {
        self.housekeeping.wants_segment_sync = true;
    }

    /// The first journal record that may have batches which the segment files lack, according to
    /// the last block sync. Returns `None` if there was no block sync, or if the files are not
    /// known to be synced up to its boundary.
    pub(in crate::log) fn first_needed_record(&self) -> Option<u64> {
        let boundary = self.block_syncs.synced?;
        let is_on_file = boundary.end.next <= self.files_synced_end();
        is_on_file.then_some(boundary.next_record)
    }

    /// Notes the log end as a boundary for block syncs. Called when the journal has confirmed
    /// `next_record`, just before the log end moves to `new_end`.
    pub(super) fn note_record_boundary(&mut self, new_end: Target, next_record: u64) {
        let end = self.boundaries.end();
        let last_block_start = Position(whole_blocks(new_end.at.0));
        if end.at <= last_block_start {
            self.block_syncs.candidate = Some(RecordBoundary { end, next_record });
        }
    }

    /// Returns a block sync that can replace the requested full sync, if that is allowed and saves
    /// a write.
    pub(super) fn block_sync(&self) -> Option<BlockSync> {
        let end = self.boundaries.end();
        let boundary = self.block_syncs.candidate?;
        let needs_remainder = self.block_syncs.needs_remainder
            || self.housekeeping.wants_write_out
            || self.has_durable_point_after(boundary.end.next)
            || self.state != LogState::Serving;
        if needs_remainder || boundary.end.segment != end.segment {
            return None;
        }

        // The write would extend the file from `old_length` to `length`.
        let old_length = self.cache.file_length(end.segment);
        let length = Position(whole_blocks(end.at.0));
        let is_direct_write = old_length + self.cache.direct_bytes_min() <= length;
        let has_remainder = length < end.at;

        let unwritten_bytes = end.at - old_length;
        let bytes_left_unsynced = end.at - boundary.end.at;
        let leaves_little = bytes_left_unsynced.0 * REMAINDER_PARTS <= unwritten_bytes.0;

        let is_worthwhile = is_direct_write && has_remainder && leaves_little;
        is_worthwhile.then_some(BlockSync { boundary, length })
    }

    /// The steps that write the whole blocks and sync the file.
    pub(super) fn block_sync_steps(&mut self, sync: BlockSync) -> Steps {
        let is_synced = true;
        self.write_out_steps_to(sync.length, sync.boundary.end.next, is_synced)
    }

    /// Records that the steps of a block sync have succeeded.
    pub(super) fn block_sync_completed(&mut self, sync: BlockSync) {
        self.advance_written(sync.boundary.end);
        self.cache.note_file_length(sync.length);
        self.active.steps_completed();
        if self.can_sync_segments() {
            self.segments_synced(sync.boundary.end);
            self.block_syncs.synced = Some(sync.boundary);
        }
    }
}
