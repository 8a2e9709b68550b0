//! The amount of state that the logs of a shard keep in memory, as running totals.

use super::Logs;
use super::table::{Entry, Timer};
use crate::log::partition::PartitionLog;
use crate::units::ByteCount;

/// The amount of state that one log, or all logs of a shard, keep in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The number of producers that are remembered.
    pub producers: usize,
    /// The number of local segments.
    pub segments: usize,
    /// The size of the indexes of active segments.
    pub active_index_bytes: ByteCount,
}

/// The producers that the logs have forgotten to make room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForgottenProducers {
    pub count: u64,
    /// The number of the last log that has forgotten any.
    pub last_log: u32,
}

impl ForgottenProducers {
    /// Moves a log's count into the shard's `total`.
    pub(super) fn collect(total: &mut Option<ForgottenProducers>, log: &mut PartitionLog) {
        let count = log.producers.take_forgotten();
        if count > 0 {
            let earlier = total.map_or(0, |total| total.count);
            *total = Some(ForgottenProducers { count: earlier + count, last_log: log.number() });
        }
    }
}

impl Logs {
    /// Takes the count of forgotten producers, as of the last tick.
    pub(crate) fn take_forgotten_producers(&mut self) -> Option<ForgottenProducers> {
        self.forgotten_producers.take()
    }

    /// Returns the usage of all logs. Only the logs that were changed since the last tick are
    /// counted anew.
    pub fn usage(&self) -> Usage {
        let mut total = self.usage;
        for entry in self.entries.active(Timer::Housekeeping) {
            total.replace_part(entry.usage, Usage::of(&entry.log));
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
        self.replace_part(entry.usage, new);
        entry.usage = new;
    }

    /// Replaces one log's part of this total.
    pub(super) fn replace_part(&mut self, old: Usage, new: Usage) {
        self.producers = self.producers - old.producers + new.producers;
        self.segments = self.segments - old.segments + new.segments;
        self.active_index_bytes.0 -= old.active_index_bytes.0;
        self.active_index_bytes.0 += new.active_index_bytes.0;
    }
}
