//! Adding, removing and finding the logs of a shard.

use std::mem::offset_of;

use super::{DroppedSummary, Entry, Logs, Summary, Usage};
use crate::log::{Journal, PartitionLog};
use crate::sys::prefetch::prefetch;

impl Logs {
    /// Adds a log under its number.
    pub fn insert(&mut self, log: PartitionLog) {
        self.entries.insert(log);
    }

    /// Removes a log that needs no journal record any more: it is deleted, or closed and synced.
    pub fn remove(&mut self, number: u32) -> Option<PartitionLog> {
        if let Some(journal) = &mut self.journal {
            journal.forget(number);
        }
        let mut entry = self.entries.remove(number)?;
        if let Some(due) = entry.alarm {
            self.alarms.remove(&(due, number));
        }
        self.scheduler.forget(&entry);
        self.compacted.remove(&number);
        self.backlog.forget(&mut entry);
        self.usage.exchange(entry.usage, Usage::default());
        self.write_behind.iter_mut().for_each(|it| it.forget(&mut entry));
        // A replica may come back under the same name, and its old points must not vouch for that.
        if entry.log.is_replica() {
            self.scheduler.drop_reached(entry.log.name());
        }
        Some(entry.log)
    }

    /// `None` if no log has this number.
    pub fn get(&self, number: u32) -> Option<&PartitionLog> {
        self.entries.get(number).map(|entry| &entry.log)
    }

    /// A log's offsets for its consumers; `None` if only the log itself can tell what they get.
    #[inline]
    pub fn summary(&self, number: u32) -> Option<Summary> {
        self.entries.summary(number)
    }

    /// Takes one of the summaries that changes have dropped. A log has another one here only after
    /// [`Logs::summary`] was asked for it again.
    #[inline]
    pub fn pop_dropped_summary(&mut self) -> Option<DroppedSummary> {
        self.entries.dropped_summaries.pop()
    }

    /// Has the processor fetch the fields of a log that an append uses. Among a thousand busy logs
    /// they are in no cache, and would otherwise be missed one after the other.
    pub fn prefetch(&self, number: u32) {
        if let Some(entry) = self.entries.get(number) {
            prefetch(entry, offset_of!(Entry, log.housekeeping));
        }
    }

    /// Has the processor fetch the memory that a log's next batch is copied to.
    pub fn prefetch_tail(&self, number: u32, bytes: usize) {
        self.get(number).iter().for_each(|log| log.cache.prefetch(bytes));
    }

    /// How many logs the last [`Logs::end`] put into the record without a plan.
    pub fn cached(&self) -> u64 {
        self.cached
    }

    /// The log with this number, which must exist.
    pub fn log(&self, number: u32) -> &PartitionLog {
        self.get(number).expect("the log was inserted")
    }

    /// Returns a log for operations that stage nothing, such as reads. Others use [`Logs::change`].
    pub fn log_mut(&mut self, number: u32) -> &mut PartitionLog {
        &mut self.entries.known(number).log
    }

    /// Whether appends wait for the end of this turn.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || (self.is_begun && !self.queue.is_empty())
    }

    /// Whether plans with this owner are the journal's.
    pub fn is_journal(&self, owner: u32) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.owner() == owner)
    }

    /// The commit journal, if the shard has one.
    pub fn journal(&self) -> Option<&Journal> {
        self.journal.as_ref()
    }

    /// Returns the journal for a change, which the end of this turn acts on.
    pub fn journal_mut(&mut self) -> Option<&mut Journal> {
        self.is_begun = true;
        self.journal.as_mut()
    }
}
