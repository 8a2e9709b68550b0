//! Sums over the logs of a shard of the state that they keep in memory.

use super::Logs;
use super::entries::{Entry, Timer};
use crate::log::PartitionLog;
use crate::units::ByteCount;

/// The state in memory of one log, or of all logs of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The producers that are remembered.
    pub producers: usize,
    /// The local segments.
    pub segments: usize,
    /// The indexes of active segments.
    pub active_index_bytes: ByteCount,
}

impl Logs {
    /// The usage of all logs. It visits only those that were changed since the last tick.
    pub fn usage(&self) -> Usage {
        let mut total = self.usage;
        for entry in self.entries.active(Timer::Housekeeping) {
            total.exchange(entry.usage, Usage::of(&entry.log));
        }
        total
    }
}

impl Usage {
    fn of(log: &PartitionLog) -> Usage {
        Usage {
            producers: log.producers().len(),
            segments: log.segment_count(),
            active_index_bytes: log.active_index_bytes(),
        }
    }

    /// Brings this total up to date with a log that may have changed.
    pub(super) fn recount(&mut self, entry: &mut Entry) {
        let new = Usage::of(&entry.log);
        self.exchange(entry.usage, new);
        entry.usage = new;
    }

    /// Replaces one log's part of this total.
    pub(super) fn exchange(&mut self, old: Usage, new: Usage) {
        self.producers = self.producers - old.producers + new.producers;
        self.segments = self.segments - old.segments + new.segments;
        self.active_index_bytes.0 -= old.active_index_bytes.0;
        self.active_index_bytes.0 += new.active_index_bytes.0;
    }
}
