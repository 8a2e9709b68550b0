//! Failed appends that the commit journal still has. An abort entry in a later record keeps a
//! replay from bringing them back.

use super::Logs;
use crate::log::{Journal, LogState};

impl Logs {
    /// Whether a log is read-only and may resume now. A failed append must be aborted in the
    /// journal before its offsets are assigned again.
    pub fn may_resume(&mut self, number: u32) -> bool {
        self.list_abort(number);
        let log = self.log(number);
        let is_busy = log.is_in_flight() || log.is_swap_interrupted() || log.is_truncating();
        matches!(log.state(), LogState::ReadOnly(_)) && !log.awaits_abort() && !is_busy
    }

    pub(super) fn list_abort(&mut self, number: u32) {
        let Some(tail) = self.journal.as_ref().map(Journal::tail) else { return };
        let log = self.log_mut(number);
        log.note_journal_tail(tail);
        if log.abort_wanted().is_some() && !self.aborts.contains(&number) {
            self.aborts.push(number);
            self.is_begun = true;
        }
    }

    /// Abort entries go into a record first, because under load its data would leave them no room.
    pub(super) fn roll_back(&mut self) {
        let Some(journal) = &mut self.journal else { return };
        self.aborts.retain(|number| {
            self.entries.get_mut(*number).is_some_and(|entry| !journal.roll_back(&mut entry.log))
        });
    }
}
