//! One reader's wait for many partitions of a shard. It needs no future and no waker for each
//! partition, and after a wake-up it looks only at the logs that have moved.

use std::rc::Rc;

use tokio::sync::Notify;

use crate::log::{PartitionLog, ReadLimit, Summary};
use crate::shard::partition::{Partition, PartitionCell};
use crate::shard::waiting::Wakeup;
use crate::units::Offset;

/// The offset at which a log ends for a reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReaderEnd {
    /// For consumers.
    HighWatermark,
    /// For consumers of committed records.
    LastStable,
    /// For followers.
    Stored,
}

/// The partitions that a reader waits for. Dropping it ends the wait.
pub struct Watch {
    end: ReaderEnd,
    signal: Rc<Notify>,
    watched: Vec<Watched>,
    is_over: bool,
}

struct Watched {
    cell: Rc<PartitionCell>,
    /// The reader's place among those that wait on the partition.
    place: u64,
    beyond: Offset,
    has_moved: bool,
}

impl ReaderEnd {
    /// Where this end is in a summary, which has only those of consumers.
    pub fn of_summary(self, summary: &Summary) -> Option<Offset> {
        match self {
            ReaderEnd::HighWatermark => Some(summary.high_watermark),
            ReaderEnd::LastStable => Some(summary.last_stable),
            ReaderEnd::Stored => None,
        }
    }

    /// Where this end is in a log.
    pub fn of(self, log: &PartitionLog) -> Offset {
        match self {
            ReaderEnd::HighWatermark => log.cursors().high_watermark,
            ReaderEnd::LastStable => log.last_stable(),
            ReaderEnd::Stored => log.stored_end(),
        }
    }
}

impl Partition {
    /// [`Logs::summary`](crate::log::Logs::summary), unless the replica waits to be healed.
    #[inline]
    pub(crate) fn summary(&self) -> Option<Summary> {
        let summary = self.core.logs.borrow().summary(self.number);
        summary.filter(|_| !self.core.damaged.borrow().contains(&self.number))
    }
}

impl Watch {
    /// An empty watch with room for so many partitions.
    pub fn new(end: ReaderEnd, partitions: usize) -> Watch {
        let watched = Vec::with_capacity(partitions);
        Watch { end, signal: Rc::default(), watched, is_over: false }
    }

    /// Adds a partition whose end the reader last saw at `beyond`. The end is compared with the log
    /// here, so a move since then is not missed.
    pub fn add(&mut self, partition: Partition, beyond: Offset) {
        let unmoved = partition.summary().filter(|it| self.end.of_summary(it) == Some(beyond));
        let cell = partition.cell;
        let place = cell.waiting.borrow_mut().place();
        let mut watched = Watched { cell, place, beyond, has_moved: false };
        if let Some(Summary { high_watermark, .. }) = unmoved {
            let limit = ReadLimit::HighWatermark;
            let wakeup = Wakeup::Watch(self.signal.clone());
            watched.cell.waiting.borrow_mut().for_more(place, limit, high_watermark, wakeup);
        } else {
            watched.has_moved = !watched.register(self.end, &self.signal);
        }
        self.is_over |= watched.has_moved;
        self.watched.push(watched);
    }

    /// Waits until a partition's end has moved, it stops serving, or it has a new leader or epoch.
    pub async fn wait(&mut self) {
        while !self.is_over {
            self.signal.notified().await;
            for watched in &mut self.watched {
                if !watched.cell.waiting.borrow().has_reader(watched.place) {
                    watched.has_moved = true;
                    self.is_over |= !watched.register(self.end, &self.signal);
                }
            }
        }
    }

    /// The partitions that have moved, numbered in the order in which they were added.
    pub fn moved(&self) -> impl Iterator<Item = usize> {
        self.watched.iter().enumerate().filter(|(_, it)| it.has_moved).map(|(at, _)| at)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.watched.iter().for_each(|it| it.cell.waiting.borrow_mut().forget(it.place));
    }
}

impl Watched {
    /// Asks for a signal at the partition's next move. Returns `false` if the wait is over.
    fn register(&self, end: ReaderEnd, signal: &Rc<Notify>) -> bool {
        let log = self.cell.log();
        let mut waiting = self.cell.waiting.borrow_mut();
        let goes_on = end.of(&log) <= self.beyond
            && log.check_readable().is_ok()
            && !waiting.is_interrupted(self.place)
            && (end != ReaderEnd::Stored || log.leadership().is_some());
        let (limit, beyond) = match end {
            ReaderEnd::HighWatermark => (ReadLimit::HighWatermark, self.beyond),
            // The last stable offset moves only when the high watermark passes a marker.
            ReaderEnd::LastStable => (ReadLimit::HighWatermark, log.cursors().high_watermark),
            ReaderEnd::Stored => (ReadLimit::Stored, self.beyond),
        };
        if goes_on {
            waiting.for_more(self.place, limit, beyond, Wakeup::Watch(signal.clone()));
        }
        goes_on
    }
}
