//! Syncs for the commit journal that end at a block boundary.
//!
//! A direct write takes whole blocks, and the remainder after them costs the device one more write.
//! The journal wants its oldest records back, while the remainder is in the newest. So its syncs
//! leave the remainder in the cache and in the journal, and the next write-out takes it along.
//!
//! ```text
//!         written                            synced    length  log end
//!            v                                  v        v        v
//! .log   ...|#:     |       |       |       |   :        |        :
//!           \------------- one direct write -------------/
//! ```

use super::partition::{LogState, PartitionLog, Target};
use crate::disk::aligned::whole_blocks;
use crate::disk::plan::Steps;
use crate::units::Position;

/// At most one part in so many of the unwritten bytes stays behind. More would hold so many records
/// that the log needed further syncs.
const REMAINDER_PARTS: u64 = 8;

/// A place between two journal records of a log.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordBoundary {
    /// The end of the batches in the earlier records.
    pub end: Target,
    /// The sequence of the record that has the next batches.
    pub next_record: u64,
}

/// How far a sync of whole blocks goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockSync {
    /// The batches before this boundary count as synced.
    pub boundary: RecordBoundary,
    /// The length of the `.log` afterwards, which may be inside a batch.
    length: Position,
}

/// What a log remembers for its syncs of whole blocks.
#[derive(Debug, Default)]
pub(super) struct BlockSyncs {
    /// The last boundary that is not after the start of the block in which the log ends.
    candidate: Option<RecordBoundary>,
    /// The boundary of the last such sync.
    synced: Option<RecordBoundary>,
    /// Whether anybody but the journal waits for the next sync, which then goes to the log end.
    pub needs_remainder: bool,
}

impl PartitionLog {
    /// Has the housekeeping lane sync at least the older batches that only the journal holds.
    pub(super) fn sync_for_journal(&mut self) {
        self.housekeeping.wants_segment_sync = true;
    }

    /// The first record that may have batches which the files lack, as far as a sync of whole
    /// blocks has shown that.
    pub(super) fn first_needed_record(&self) -> Option<u64> {
        let boundary = self.block_syncs.synced?;
        let is_on_file = boundary.end.next <= self.on_file_end();
        is_on_file.then_some(boundary.next_record)
    }

    /// The log end is about to move to `new_end`, because the log's newest record is durable.
    pub(super) fn note_record_boundary(&mut self, new_end: Target) {
        if self.end.at.0 <= whole_blocks(new_end.at.0) {
            let next_record = self.journaled.last().expect("a record has the batches");
            self.block_syncs.candidate = Some(RecordBoundary { end: self.end, next_record });
        }
    }

    /// The sync of whole blocks that can stand in for the wanted sync, if there is one.
    pub(super) fn block_sync(&self) -> Option<BlockSync> {
        let boundary = self.block_syncs.candidate?;
        let needs_remainder = self.block_syncs.needs_remainder
            || self.housekeeping.wants_write_out
            || self.has_checkpoint_after(boundary.end.next)
            || self.state != LogState::Serving;
        if needs_remainder || boundary.end.segment != self.end.segment {
            return None;
        }
        let from = self.cache.file_length(self.end.segment);
        let length = Position(whole_blocks(self.end.at.0));
        let is_direct = from + self.cache.direct_bytes_min() <= length;
        let left_bytes = self.end.at - boundary.end.at;
        let leaves_little = left_bytes.0 * REMAINDER_PARTS <= (self.end.at - from).0;
        let has_remainder = length < self.end.at;
        (is_direct && leaves_little && has_remainder).then_some(BlockSync { boundary, length })
    }

    pub(super) fn block_sync_steps(&mut self, sync: BlockSync) -> Steps {
        self.write_out_steps_to(sync.length, sync.boundary.end.next, true)
    }

    pub(super) fn block_sync_completed(&mut self, sync: BlockSync) {
        self.cache.advance_written(sync.boundary.end);
        self.cache.note_file_length(sync.length);
        self.active.steps_completed();
        if self.can_sync_segments() {
            self.segments_synced(sync.boundary.end);
            self.block_syncs.synced = Some(sync.boundary);
        }
    }
}
