//! Failed appends that the commit journal still has. An *abort entry* in a later journal record
//! cancels such an append, so that a replay does not bring it back.

use super::Logs;
use crate::log::state::LogState;

impl Logs {
    /// Whether a log is read-only and may resume now. A failed append must be aborted in the
    /// journal before its offsets are assigned again.
    pub fn may_resume(&mut self, number: u32) -> bool {
        self.list_for_abort(number);

        let log = self.log(number);
        let is_read_only = matches!(log.state(), LogState::ReadOnly(_));
        let is_busy = log.is_in_flight() || log.is_swap_interrupted() || log.is_truncating();
        is_read_only && !log.awaits_abort() && !is_busy
    }

    /// Tells a log which journal record is the oldest that a replay would read. If the log then
    /// still needs an abort entry, it is listed for one.
    pub(super) fn list_for_abort(&mut self, number: u32) {
        let Some(journal) = &self.journal else { return };
        let tail = journal.tail();
        let log = self.log_mut(number);
        log.note_journal_tail(tail);
        if log.abort_wanted().is_some() && !self.aborts.contains(&number) {
            self.aborts.push(number);
            self.is_end_due = true;
        }
    }

    /// Adds the abort entries of the listed logs to the journal's next record. A log stays listed
    /// if the journal cannot take its entry now.
    ///
    /// This runs before any data is added, because under load the data would fill the record.
    pub(super) fn add_abort_entries(&mut self) {
        let Some(journal) = &mut self.journal else { return };
        self.aborts.retain(|&number| {
            let Some(entry) = self.entries.get_mut(number) else { return false };
            let is_added = journal.roll_back(&mut entry.log);
            !is_added
        });
    }
}
