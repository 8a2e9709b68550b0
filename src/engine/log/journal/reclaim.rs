//! The pace at which the journal has logs synced to get its space back.
//!
//! A record is free only when all logs in it are synced, and under a wide load that is every log. A
//! journal that began to sync when it was full would stop all producers for as many syncs. So each
//! record adds to a *debt* of syncs, which is paid oldest log first:
//!
//! ```text
//! debt += logs in the journal * bytes of the record / (5/8 of the journal)
//! ```
//!
//! Under a steady load each log is then synced once while five eighths of the journal are written.
//! If the device cannot pay the debt, producers wait for a few syncs at a time.

use super::{Journal, JournalState};
use crate::log::PartitionLog;
use crate::units::{u64_of, usize_of};

/// One sync, in the units of the debt.
const SYNC: u64 = 1 << 20;
/// Each log is synced once while so many eighths of the journal are written.
const ROUND_EIGHTHS: u64 = 5;
/// Producers wait when the debt exceeds so many syncs and an eighth of the logs.
const DEBT_SYNCS_MIN: u64 = 16;
/// How many syncs may be in flight for the journal's sake, by how many eighths of it are in use.
/// They are few, because a record waits behind them at the device.
const SYNCS_MAX: [usize; 8] = [1, 2, 4, 8, 16, 32, 32, 32];
/// From so many eighths on, producers wait for the debt. A shorter burst is never slowed.
const SLOWED_FROM: usize = 2;
/// From so many eighths on, logs are synced without a debt.
const FILLING_FROM: usize = 6;

impl Journal {
    /// Whether a log's staged batches find the journal full, or its syncs too far behind.
    pub fn lacks_space(&mut self, log: &PartitionLog) -> bool {
        let Some(bytes) = self.bytes_taken(log) else { return false };
        let padded = self.building.builder.padded_length(bytes).min(self.record_bytes_max);
        let is_behind = self.debt_max() < self.debt() && SLOWED_FROM <= self.eighths();
        self.place_data(padded).is_none() || is_behind
    }

    /// The log that needs the oldest record.
    pub fn oldest_holder(&self) -> Option<u32> {
        self.holders.first_owner()
    }

    /// The log whose files are to be synced next ([`PartitionLog::sync_segments`]); `None` while
    /// there is no hurry or enough is in flight.
    pub fn next_segment_sync(&mut self) -> Option<u32> {
        self.due_holder().filter(|owner| self.begin_segment_sync(*owner))
    }

    /// Whether [`Journal::next_segment_sync`] has a log.
    pub fn wants_sync(&mut self) -> bool {
        self.due_holder().is_some()
    }

    /// Notes that a log is asked to sync its files; `false` if it is doing that already.
    pub fn begin_segment_sync(&mut self, owner: u32) -> bool {
        if self.holders.is_syncing(owner) {
            return false;
        }
        // The sync of another log frees no space.
        if self.holders.oldest() == Some(owner) {
            self.debt = self.debt().saturating_sub(SYNC);
        }
        self.holders.sync_begins(owner);
        self.counters.segment_syncs += 1;
        true
    }

    /// Wants the tail to pass a record, although there may be room: somebody is about to change
    /// files that it has data of.
    pub fn pass(&mut self, record: u64) {
        self.passing = self.passing.max(Some(record)).filter(|record| self.tail <= *record);
    }

    /// Wants the tail to pass all records that have data.
    pub fn pass_all(&mut self) {
        self.pass(self.last_with_data);
    }

    /// Adds the debt for a record that is about to take so many bytes.
    pub(super) fn add_debt(&mut self, bytes: u64) {
        let free = self.circle.capacity().0 - self.circle.used().0;
        // The pace rises near the end, which logs that got no further batch can bring about.
        let round_bytes = (self.circle.capacity().0 / 8 * ROUND_EIGHTHS).min(4 * free);
        self.debt = self.debt() + SYNC * bytes / round_bytes * u64_of(self.holders.len());
        if self.eighths() < SLOWED_FROM {
            self.debt = self.debt.min(self.debt_max());
        }
    }

    /// Whether space is held only because no durable record says yet that it is free.
    pub(super) fn wants_tail(&self) -> bool {
        let first = self.holders.first().unwrap_or(self.next);
        let is_passed = |record: u64| self.tail <= record && record < first;
        self.tail < first && (self.is_filling() || self.passing.is_some_and(is_passed))
    }

    fn due_holder(&mut self) -> Option<u32> {
        let is_frozen = matches!(self.state, JournalState::Frozen(_));
        let syncing = self.holders.syncing();
        let eighths = if is_frozen { 7 } else { self.eighths() };
        if SYNCS_MAX[eighths] <= syncing {
            return None;
        }
        let is_due = is_frozen || self.is_filling() || SYNC <= self.debt();
        if is_due || (syncing == 0 && self.is_passing()) {
            return self.holders.oldest();
        }
        self.holders.heaviest()
    }

    /// No more syncs are owed than there are logs to sync.
    fn debt(&self) -> u64 {
        self.debt.min(SYNC * u64_of(self.holders.len()))
    }

    fn debt_max(&self) -> u64 {
        SYNC * (DEBT_SYNCS_MIN + u64_of(self.holders.len()) / 8)
    }

    /// Whether a log needs a record that is wanted to be passed.
    fn is_passing(&self) -> bool {
        let first = self.holders.first();
        self.passing.zip(first).is_some_and(|(record, first)| first <= record)
    }

    fn is_filling(&self) -> bool {
        self.was_full || FILLING_FROM <= self.eighths()
    }

    fn eighths(&self) -> usize {
        usize_of(8 * self.circle.used().0 / self.circle.capacity().0).min(7)
    }
}
