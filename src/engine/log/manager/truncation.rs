//! The part of a [truncation](crate::log::recovery::truncation) that involves the shard's journal,
//! write cache and sync scheduler. The caller uses these methods in the order in which they stand
//! here.

use super::Logs;
use crate::disk::FileId;
use crate::log::error::AppendError;
use crate::log::recovery::truncation::Truncation;
use crate::log::recovery::{TruncatedLog, TruncationJob};
use crate::units::Timestamp;

impl Logs {
    /// Begins a truncation. From now on the log takes no batch, and begins no background work.
    ///
    /// # Errors
    /// The log does not serve, or is being truncated already.
    ///
    /// # Panics
    /// If the log is a replica that leads.
    pub fn begin_truncation(&mut self, number: u32) -> Result<(), AppendError> {
        self.log_mut(number).begin_truncation()
    }

    /// Starts the plans that must complete before the files are cut. Call this until it returns
    /// `true`.
    ///
    /// # Errors
    /// The log has stopped serving. Nothing was cut, and the truncation is over.
    pub fn prepare_cut(&mut self, number: u32, now: Timestamp) -> Result<bool, AppendError> {
        // This also tells the log the journal's tail, which decides whether it needs an abort.
        self.list_for_abort(number);
        let is_ready = self.log_mut(number).prepare_cut()?;
        if !is_ready {
            self.follow_up(number, now);
        }
        Ok(is_ready)
    }

    /// Returns the job that cuts the files. Call this right after [`Logs::prepare_cut`] has
    /// returned `true`. The log counts as in flight until [`Logs::replace_truncated`] or
    /// [`fail_truncation`](crate::log::partition::PartitionLog::fail_truncation).
    pub fn start_cut(&mut self, number: u32, truncation: Truncation) -> TruncationJob {
        self.report_synced_to_journal(number);
        let name = self.log(number).name();
        self.scheduler.drop_reached_points(name);
        self.log_mut(number).truncation_job(truncation)
    }

    /// Puts the log that the job has made in the place of the old log. Returns the old log's open
    /// files, which the caller closes when no reader needs them.
    pub fn replace_truncated(&mut self, truncated: TruncatedLog) -> Vec<FileId> {
        let TruncatedLog { log: mut new_log, first_file, keeps_records } = truncated;
        let entry = self.entries.expect_mut(new_log.number());
        assert_eq!(entry.log.files, first_file, "the old log has opened nothing meanwhile");

        if let Some(cache) = &mut self.write_behind {
            cache.forget(entry);
        }
        new_log.take_over_from(&entry.log, keeps_records);
        let old_log = std::mem::replace(&mut entry.log, new_log);
        old_log.open_files().collect()
    }
}
