//! One reader's wait for many partitions of a shard.
//!
//! All partitions share one signal, so the wait needs no future and no waker for each of them.
//! After a wake-up it looks only at the logs that have sent the signal.

use std::rc::Rc;

use tokio::sync::Notify;

use super::partition::Partition;
use crate::log::ReadLimit;
use crate::shard::partitions::{PartitionCell, ReaderEnd, Wakeup};
use crate::units::Offset;

/// The partitions that a reader waits for. Dropping the watch ends the wait.
pub struct Watch {
    end: ReaderEnd,
    signal: Rc<Notify>,
    partitions: Vec<WatchedPartition>,
    /// Whether one of the partitions has ended the wait.
    is_over: bool,
}

struct WatchedPartition {
    cell: Rc<PartitionCell>,
    /// The number that identifies this reader among those that wait on the partition.
    place: u64,
    /// The end of the log as the reader last saw it.
    seen_end: Offset,
    /// Whether the partition has changed, so that the reader must look at it again.
    has_moved: bool,
}

impl Watch {
    /// Makes an empty watch with room for `capacity` partitions.
    pub fn new(end: ReaderEnd, capacity: usize) -> Watch {
        let partitions = Vec::with_capacity(capacity);
        Watch { end, signal: Rc::default(), partitions, is_over: false }
    }

    /// Adds a partition whose end the reader last saw at `seen_end`. That offset is compared with
    /// the log here, so a move since then is not missed.
    pub fn add(&mut self, partition: Partition, seen_end: Offset) {
        let summary = partition.core.partitions.summary(partition.number);
        let cell = partition.cell;
        let place = cell.waiting().new_place();
        let mut watched = WatchedPartition { cell, place, seen_end, has_moved: false };

        if let Some(summary) = summary
            && self.end.of_summary(&summary) == Some(seen_end)
        {
            // The summary shows that the end has not moved, which saves a look at the log.
            let wakeup = Wakeup::Watch(self.signal.clone());
            let mut waiting = watched.cell.waiting();
            waiting.wake_beyond(place, ReadLimit::HighWatermark, summary.high_watermark, wakeup);
        } else {
            let keeps_waiting = watched.register(self.end, &self.signal);
            if !keeps_waiting {
                watched.has_moved = true;
                self.is_over = true;
            }
        }
        self.partitions.push(watched);
    }

    /// Waits until a partition's end has moved, or the partition stops serving, or it has a new
    /// leader or epoch.
    pub async fn wait(&mut self) {
        while !self.is_over {
            self.signal.notified().await;
            for watched in &mut self.partitions {
                // A partition removes the reader when it sends the signal.
                let has_signalled = !watched.cell.waiting().has_reader(watched.place);
                if has_signalled {
                    watched.has_moved = true;
                    let keeps_waiting = watched.register(self.end, &self.signal);
                    self.is_over |= !keeps_waiting;
                }
            }
        }
    }

    /// Returns the partitions that have moved, numbered in the order in which they were added.
    pub fn moved(&self) -> impl Iterator<Item = usize> {
        let numbered = self.partitions.iter().enumerate();
        numbered.filter(|(_, watched)| watched.has_moved).map(|(index, _)| index)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        for watched in &self.partitions {
            watched.cell.waiting().forget(watched.place);
        }
    }
}

impl WatchedPartition {
    /// Asks for a signal at the partition's next move. Returns `false`, and asks for nothing, if
    /// the wait is over already.
    fn register(&self, end: ReaderEnd, signal: &Rc<Notify>) -> bool {
        let log = self.cell.log();
        let mut waiting = self.cell.waiting();
        if self.seen_end < end.of(&log) || log.check_readable().is_err() {
            return false;
        }
        if waiting.is_interrupted(self.place) {
            return false;
        }
        // Only a leader serves followers.
        if end == ReaderEnd::Stored && log.leadership().is_none() {
            return false;
        }

        let (limit, beyond) = match end {
            ReaderEnd::HighWatermark => (ReadLimit::HighWatermark, self.seen_end),
            // The last stable offset can move only when the high watermark does.
            ReaderEnd::LastStable => (ReadLimit::HighWatermark, log.cursors().high_watermark),
            ReaderEnd::Stored => (ReadLimit::Stored, self.seen_end),
        };
        waiting.wake_beyond(self.place, limit, beyond, Wakeup::Watch(signal.clone()));
        true
    }
}
