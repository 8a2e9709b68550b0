//! Remembers the exact positions of a few batches, at which readers are likely to continue.

use crate::disk::FileId;
use crate::log::partition::PartitionLog;
use crate::units::{Offset, Position};

/// The number of batch starts that [`Notes`] remembers in addition to the newest.
const NOTES_MAX: usize = 32;

/// The exact position of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct BatchStart {
    offset: Offset,
    /// The `.log` that holds the batch. The segment's base offset would not identify it, because
    /// compaction gives a segment a new file in which the batches have other positions.
    file: FileId,
    at: Position,
}

/// A small cache of exact batch positions, which spares a sequential reader the scan from an index
/// entry. It holds the positions at which the last append plans and the last fetches ended.
#[derive(Debug, Default)]
pub(in crate::log) struct Notes {
    /// The position that was noted last. A reader that keeps up with the log asks for this batch
    /// next.
    newest: Option<BatchStart>,
    /// A ring buffer of the earlier positions. It stays empty until the log is first read.
    earlier: Vec<BatchStart>,
    /// The index in `earlier` that is written next.
    next_index: usize,
    has_readers: bool,
}

impl Notes {
    fn note(&mut self, start: BatchStart) {
        let Some(previous) = self.newest.replace(start) else { return };
        if !self.has_readers || previous == start {
            return;
        }
        if self.earlier.len() < NOTES_MAX {
            self.earlier.push(previous);
        } else {
            self.earlier[self.next_index] = previous;
        }
        self.next_index = (self.next_index + 1) % NOTES_MAX;
    }

    /// Begins to keep the earlier positions too, because the log has a reader.
    pub fn note_reader(&mut self) {
        self.has_readers = true;
    }

    fn starts(&self) -> impl Iterator<Item = &BatchStart> {
        self.newest.iter().chain(&self.earlier)
    }

    pub fn start_of(&self, offset: Offset, file: FileId) -> Option<Position> {
        let start = self.starts().find(|start| start.offset == offset && start.file == file)?;
        Some(start.at)
    }

    /// The last known batch start in `file` at or before `limit`.
    pub fn floor(&self, file: FileId, limit: Position) -> Option<Position> {
        self.starts()
            .filter(|start| start.file == file && start.at <= limit)
            .map(|start| start.at)
            .max()
    }
}

impl PartitionLog {
    /// Remembers that the batch with `offset` starts exactly at `at`, for the fetch that follows.
    pub fn note(&mut self, offset: Offset, file: FileId, at: Position) {
        self.notes.note(BatchStart { offset, file, at });
    }

    /// The position of the boundary before `offset`, if an append or a fetch has ended there.
    pub(crate) fn noted_start(&self, offset: Offset, file: FileId) -> Option<Position> {
        self.notes.start_of(offset, file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_with_readers_keeps_more_than_its_newest_note() {
        let file = FileId { owner: 0, number: 0 };
        for (has_readers, kept) in [(false, 1), (true, NOTES_MAX + 1)] {
            let mut notes = Notes { has_readers, ..Notes::default() };
            for at in (0..100).flat_map(|at| [at, at]) {
                notes.note(BatchStart { offset: Offset(at), file, at: Position(at) });
            }
            let is_known = |at: &u64| notes.start_of(Offset(*at), file) == Some(Position(*at));
            assert_eq!((0..100).rev().take_while(is_known).count(), kept);
        }
    }
}
