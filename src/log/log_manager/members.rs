//! Adding, removing and finding the logs of a shard.

use super::{Entry, Logs};
use crate::log::{Journal, PartitionLog};

impl Logs {
    /// Adds a log under its number.
    pub fn insert(&mut self, log: PartitionLog) {
        let (since, account) = Default::default();
        let entry = Box::new(Entry { log, is_listed: false, since, account });
        let former = self.entries.insert(entry.log.number(), entry);
        assert!(former.is_none(), "a number is given once");
    }

    /// Removes a log that needs no journal record any more: it is deleted, or closed and synced.
    pub fn remove(&mut self, number: u32) -> Option<PartitionLog> {
        if let Some(journal) = &mut self.journal {
            journal.forget(number);
        }
        let mut entry = self.entries.remove(&number)?;
        self.write_behind.iter_mut().for_each(|it| it.forget(&mut entry));
        // A replica may come back under the same name, and its old points must not vouch for that.
        if entry.log.is_replica() {
            self.scheduler.drop_reached(entry.log.name());
        }
        Some(entry.log)
    }

    /// `None` if no log has this number.
    pub fn get(&self, number: u32) -> Option<&PartitionLog> {
        self.entries.get(&number).map(|entry| &entry.log)
    }

    /// The logs whose batches the last [`Logs::end`] put into the record without a plan.
    pub fn cached(&self) -> &[u32] {
        &self.cached
    }

    /// The log with this number, which must exist.
    pub fn log(&self, number: u32) -> &PartitionLog {
        &self.entries[&number].log
    }

    /// Returns a log for operations that stage nothing, such as reads. Others use [`Logs::change`].
    pub fn log_mut(&mut self, number: u32) -> &mut PartitionLog {
        &mut self.entries.get_mut(&number).expect("the log was inserted").log
    }

    /// Whether appends wait for the end of this turn.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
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
