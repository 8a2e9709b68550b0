//! What a [truncation](crate::log::truncation) needs of the shard's journal, write cache and
//! scheduler.

use super::Logs;
use crate::disk::FileId;
use crate::log::recovery::{TruncatedLog, TruncationJob};
use crate::log::{AppendError, Truncation};
use crate::units::Timestamp;

impl Logs {
    /// The log takes no further batch, and begins no background work.
    ///
    /// # Errors
    /// It does not serve, or is being truncated.
    ///
    /// # Panics
    /// When it is no replica, or leads.
    pub fn begin_truncation(&mut self, number: u32) -> Result<(), AppendError> {
        self.log_mut(number).begin_truncation()
    }

    /// Starts the plans that the cut waits for. To be called until it returns `true`.
    ///
    /// # Errors
    /// The log has stopped serving. Nothing was cut, and the truncation is over.
    pub fn prepare_cut(&mut self, number: u32, now: Timestamp) -> Result<bool, AppendError> {
        // The log has to know the journal's tail.
        self.list_abort(number);
        let is_ready = self.log_mut(number).prepare_cut()?;
        if !is_ready {
            self.follow_up(number, now);
        }
        Ok(is_ready)
    }

    /// The work on the files, right after [`Logs::prepare_cut`] has returned `true`. The log counts
    /// as in flight until [`Logs::replace_truncated`], or until it fails the truncation.
    pub fn start_cut(&mut self, number: u32, truncation: Truncation) -> TruncationJob {
        self.tell_journal(number);
        let name = self.log(number).name();
        self.scheduler.drop_reached(name);
        self.log_mut(number).truncation_job(truncation)
    }

    /// The new log takes the place of the old one. Returns the old one's open files, to be closed
    /// when no reader needs them.
    pub fn replace_truncated(&mut self, truncated: TruncatedLog) -> Vec<FileId> {
        let TruncatedLog { mut log, first_file, keeps_records } = truncated;
        let entry = self.entries.known(log.number());
        assert_eq!(entry.log.files, first_file, "the old log has opened nothing meanwhile");
        self.write_behind.iter_mut().for_each(|it| it.forget(entry));
        log.succeed(&entry.log, keeps_records);
        std::mem::replace(&mut entry.log, log).open_files().collect()
    }
}
