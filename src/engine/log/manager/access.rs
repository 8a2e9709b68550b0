//! Adding, removing and finding the logs of a shard.

use std::mem::offset_of;

use super::SpaceClaim;
use super::journal::Journal;
use super::{DroppedSummary, Entry, Logs, Summary, Usage};
use crate::log::partition::PartitionLog;
use crate::sys::prefetch::prefetch;

impl Logs {
    /// Adds a log under its number.
    pub fn insert(&mut self, log: PartitionLog) {
        self.entries.insert(log);
    }

    /// Removes a log. The log must not depend on a journal record any more: it is either deleted,
    /// or closed and synced.
    pub fn remove(&mut self, number: u32) -> Option<PartitionLog> {
        if let Some(journal) = &mut self.journal {
            journal.forget(number);
        }
        let mut entry = self.entries.remove(number)?;

        if let Some(alarm) = entry.alarm {
            self.alarms.remove(&(alarm, number));
        }
        self.scheduler.forget(&entry);
        self.compacted.remove(&number);
        self.backlog.forget(&mut entry);
        self.usage.replace_part(entry.usage, Usage::default());
        self.space_claim.replace_part(entry.size.claim, SpaceClaim::default());
        self.oversized.remove(&number);
        if let Some(cache) = &mut self.write_behind {
            cache.forget(&mut entry);
        }

        // A replica may be created again under the same name. The durable points of the old log
        // must not be taken for points of the new one.
        if entry.log.is_replica() {
            self.scheduler.drop_reached_points(entry.log.name());
        }
        Some(entry.log)
    }

    /// Returns the log with this number, if there is one.
    pub fn get(&self, number: u32) -> Option<&PartitionLog> {
        self.entries.get(number).map(|entry| &entry.log)
    }

    /// Returns the offsets that a fetch reports for a log. If this is `None`, the caller has to ask
    /// the log itself, which may be missing, unreadable or damaged.
    #[inline]
    pub fn summary(&self, number: u32) -> Option<Summary> {
        self.entries.summary(number)
    }

    /// Takes one of the summaries that were dropped because their logs changed. The same log
    /// appears here again only after another call of [`Logs::summary`] for it.
    #[inline]
    pub fn pop_dropped_summary(&mut self) -> Option<DroppedSummary> {
        self.entries.dropped_summaries.pop()
    }

    /// Prefetches the fields of a log that an append uses. Among a thousand busy logs these fields
    /// are in none of the processor's caches, and the misses would otherwise come one by one.
    pub fn prefetch(&self, number: u32) {
        if let Some(entry) = self.entries.get(number) {
            // The fields that an append uses are those before `housekeeping`.
            prefetch(entry, offset_of!(Entry, log.housekeeping));
        }
    }

    /// Prefetches the memory of the write cache that a log's next batch is copied to.
    pub fn prefetch_tail(&self, number: u32, bytes: usize) {
        if let Some(log) = self.get(number) {
            log.cache.prefetch(bytes);
        }
    }

    /// The number of logs that the last [`Logs::end`] put into the journal record without a plan
    /// of their own. Their batches wait in the write cache.
    pub fn cached(&self) -> u64 {
        self.cached_logs
    }

    /// Returns the log with this number, which must exist.
    pub fn log(&self, number: u32) -> &PartitionLog {
        self.get(number).expect("the log was inserted")
    }

    /// Returns a log for an operation that stages nothing, such as a read. Any other operation has
    /// to go through [`Logs::change`].
    pub fn log_mut(&mut self, number: u32) -> &mut PartitionLog {
        &mut self.entries.expect_mut(number).log
    }

    /// Whether appends wait for the end of this turn.
    pub fn is_dirty(&self) -> bool {
        let is_queue_due = self.is_end_due && !self.queue.is_empty();
        !self.dirty.is_empty() || is_queue_due
    }

    /// Whether the plans whose tag has this owner belong to the journal.
    pub fn is_journal(&self, owner: u32) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.owner() == owner)
    }

    /// The commit journal, if the shard has one.
    pub fn journal(&self) -> Option<&Journal> {
        self.journal.as_ref()
    }

    /// Returns the journal for a change. The end of this turn acts on that change.
    pub fn journal_mut(&mut self) -> Option<&mut Journal> {
        self.is_end_due = true;
        self.journal.as_mut()
    }
}
