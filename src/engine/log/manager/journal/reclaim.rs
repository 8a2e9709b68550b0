//! Decides when logs are synced so that the journal can reuse its space.
//!
//! A record is free only when all logs with data in it are synced. Under a load on many partitions,
//! that means every log. A journal that began to sync only when it was full would stall all
//! producers for that many syncs. Instead, each record adds to a *debt* of syncs, which is paid by
//! syncing the logs that need the oldest records:
//!
//! ```text
//! debt += logs in the journal * bytes of the record / (5/8 of the journal)
//! ```
//!
//! Under a steady load, each log is then synced once per *round*, in which five eighths of the
//! journal are written. If the device cannot keep up with the debt, producers wait for a few syncs
//! at a time.

use super::{Journal, JournalState};
use crate::log::partition::PartitionLog;
use crate::units::{u64_of, usize_of};

/// The debt is a fixed-point number, in which this value stands for one sync.
const ONE_SYNC: u64 = 1 << 20;
/// Each log is synced once in the time that it takes to write this many eighths of the journal.
const ROUND_EIGHTHS: u64 = 5;
/// Producers wait when the debt exceeds this many syncs plus an eighth of the number of logs.
const DEBT_SYNCS_MIN: u64 = 16;
/// The number of syncs that the journal may have in flight, indexed by the eighths of it that are
/// in use. The numbers are small, because the next record queues after these syncs at the device.
const SYNCS_MAX: [usize; 8] = [1, 2, 4, 8, 16, 32, 32, 32];
/// Producers wait for the debt only if this many eighths are in use. A shorter burst is never
/// slowed down.
const SLOWED_FROM: usize = 2;
/// If this many eighths are in use, logs are synced even without a debt.
const FILLING_FROM: usize = 6;

impl Journal {
    /// Whether a log's staged batches should wait, because the journal is full or its syncs lag too
    /// far behind.
    pub fn lacks_space(&mut self, log: &PartitionLog) -> bool {
        let Some(bytes) = self.accepted_bytes(log) else { return false };
        let record_bytes =
            self.building.builder.padded_length(bytes).min(self.in_flight.record_bytes_max());
        let is_behind = self.debt() > self.debt_max() && self.eighths_used() >= SLOWED_FROM;
        let is_full = self.place_data(record_bytes).is_none();
        is_full || is_behind
    }

    /// The number of logs that need a record.
    pub(in crate::log::manager) fn dependent_count(&self) -> usize {
        self.dependents.len()
    }

    /// Returns a log that needs the oldest record.
    pub fn oldest_dependent(&self) -> Option<u32> {
        self.dependents.oldest_dependent()
    }

    /// Picks the log to sync next, and notes that its sync begins. The caller must then call
    /// [`PartitionLog::sync_segments`]. Returns `None` if no sync is due, or enough are in flight.
    pub fn next_segment_sync(&mut self) -> Option<u32> {
        let owner = self.log_due_for_sync()?;
        let has_begun = self.begin_segment_sync(owner);
        has_begun.then_some(owner)
    }

    /// Returns the number of logs that have been asked to sync, and have not finished.
    pub fn syncs_in_flight(&self) -> usize {
        self.dependents.syncs_in_flight()
    }

    /// Whether [`Journal::next_segment_sync`] would return a log.
    pub fn wants_sync(&mut self) -> bool {
        self.log_due_for_sync().is_some()
    }

    /// Notes that a log is asked to sync its files. Returns `false` if it is syncing already.
    pub fn begin_segment_sync(&mut self, owner: u32) -> bool {
        if self.dependents.is_syncing(owner) {
            return false;
        }
        // Only the sync of the log with the oldest record pays debt, because the sync of another
        // log frees no space.
        if self.dependents.oldest_syncable() == Some(owner) {
            self.debt = self.debt().saturating_sub(ONE_SYNC);
        }
        self.dependents.begin_sync(owner);
        self.counters.segment_syncs += 1;
        true
    }

    /// Requests that the tail move past the record with this sequence number, even if the journal
    /// has room. The caller is about to change files that the record has data for.
    pub fn pass(&mut self, record: u64) {
        self.record_to_pass = self.record_to_pass.max(Some(record));
        self.forget_passed_record();
    }

    /// Requests that the tail move past all records that have data.
    pub fn pass_all(&mut self) {
        self.pass(self.last_with_data);
    }

    /// Drops the request of [`Journal::pass`] if the tail has moved past its record.
    pub(super) fn forget_passed_record(&mut self) {
        if self.record_to_pass.is_some_and(|record| record < self.tail) {
            self.record_to_pass = None;
        }
    }

    /// Adds the debt for a record that is about to be written.
    pub(super) fn add_debt(&mut self, record_bytes: u64) {
        let capacity = self.circle.capacity().0;
        let free_bytes = capacity - self.circle.used().0;
        // Rounds get shorter when the journal is nearly full. Logs that need old records and get
        // no further batches can bring that about.
        let round_bytes = (capacity / 8 * ROUND_EIGHTHS).min(4 * free_bytes);
        let debt_per_log = ONE_SYNC * record_bytes / round_bytes;
        self.debt = self.debt() + debt_per_log * u64_of(self.dependents.len());
        if self.eighths_used() < SLOWED_FROM {
            self.debt = self.debt.min(self.debt_max());
        }
    }

    /// Whether a record should be written just to move the tail. Space that no log needs any more
    /// becomes free only when the tail of a confirmed record says so.
    pub(super) fn should_move_tail(&self) -> bool {
        let new_tail = self.dependents.oldest_record().unwrap_or(self.next_sequence);
        if new_tail <= self.tail || self.is_writing() {
            return false;
        }
        let freed_records = self.tail..new_tail;
        self.is_filling()
            || self.record_to_pass.is_some_and(|record| freed_records.contains(&record))
    }

    fn log_due_for_sync(&mut self) -> Option<u32> {
        // A frozen journal syncs at the highest pace, since it restarts only when no log needs it.
        let is_frozen = matches!(self.state, JournalState::Frozen(_));
        let pace = if is_frozen { SYNCS_MAX.len() - 1 } else { self.eighths_used() };
        let syncs_in_flight = self.dependents.syncs_in_flight();
        if syncs_in_flight >= SYNCS_MAX[pace] {
            return None;
        }

        let needs_space = is_frozen || self.is_filling() || self.debt() >= ONE_SYNC;
        if needs_space || (syncs_in_flight == 0 && self.is_pass_blocked()) {
            self.dependents.oldest_syncable()
        } else {
            self.dependents.next_heavy()
        }
    }

    /// Returns the debt, capped at one sync for each log that needs records.
    fn debt(&self) -> u64 {
        self.debt.min(ONE_SYNC * u64_of(self.dependents.len()))
    }

    /// Returns the debt above which producers wait.
    fn debt_max(&self) -> u64 {
        ONE_SYNC * (DEBT_SYNCS_MIN + u64_of(self.dependents.len()) / 8)
    }

    /// Whether a log keeps the tail from moving as far as [`Journal::pass`] has requested.
    fn is_pass_blocked(&self) -> bool {
        let Some(record_to_pass) = self.record_to_pass else { return false };
        self.dependents.oldest_record().is_some_and(|oldest| oldest <= record_to_pass)
    }

    /// Whether the journal is full or nearly so.
    fn is_filling(&self) -> bool {
        self.was_full || self.eighths_used() >= FILLING_FROM
    }

    /// Returns the number of whole eighths of the journal that are in use, but at most 7.
    fn eighths_used(&self) -> usize {
        let eighths = 8 * self.circle.used().0 / self.circle.capacity().0;
        usize_of(eighths).min(7)
    }
}
