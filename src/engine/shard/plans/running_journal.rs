//! The shard's commit journal while the engine runs: opening it, reporting its state, and emptying
//! it at a clean stop. `directory/journal_preparation` prepares the file before that.

use super::write_behind::check_direct_writes;
use super::{EngineKind, PlanRunner};
use crate::disk::DiskError;
use crate::disk::plain::path_of;
use crate::log::manager::journal::JournalState;
use crate::log::{Journal, JournalError, Logs};
use crate::logger;
use crate::shard::directory::{CloseError, JournalFile, JournalOptions, nonce};
use crate::shard::runtime::stats::JournalStats;

/// The interval between evictions of a journal that takes records.
const EVICT_EVERY_US: u64 = 1_000_000;

/// The reason why a clean stop has left a journal that the next start needs.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseJournalError {
    /// Some of the journal's batches are not yet durable in their segments.
    #[error("it has records of partitions that are not synced")]
    UnsyncedPartitions,
    /// The write that empties the journal has failed.
    #[error(transparent)]
    Empty(DiskError),
    /// The journal is empty, but could not be retired.
    #[error(transparent)]
    Retire(CloseError),
}

impl PlanRunner {
    /// Opens the journal. This must happen before the shard gets its first log.
    pub fn use_journal(&self, file: JournalFile) -> Result<(), JournalError> {
        assert!(self.partitions.cells().is_empty(), "a log would be lost");
        let owner = self.partitions.next_number();
        let path = path_of(&file.place);
        let is_auto = file.plan_bytes_max == JournalOptions::PLAN_BYTES_AUTO;
        let journal = self.blocking(owner, |disk| file.open(disk, owner))?;
        let write_behind_plan = journal.write_behind_plan();
        let mut logs = Logs::new(Some(journal));
        if let Some(write_behind) = self.write_behind
            && check_direct_writes(&path).is_ok()
        {
            // The plan creates a folder. A full disk may have no room for that, and must not keep
            // the shard from starting.
            let finished = self.blocking(owner, |disk| disk.run(write_behind_plan));
            match finished.result {
                Ok(()) => logs.write_behind(write_behind.limits()),
                Err(failure) => logger::warn!(
                    "{}: {}; segments are written through the page cache until the next start",
                    path.display(),
                    failure.error
                ),
            }
        }
        self.records.chooses_plan_bytes.set(is_auto && logs.cache_stats().is_some());
        *self.partitions.logs_mut() = logs;
        self.apply_unwritten_limit();
        Ok(())
    }

    /// Drops the journal from the page cache, where its creation, a replay or a backup has put it.
    ///
    /// While a file has any cached page, the kernel completes a direct write from the ring on a
    /// worker of the system, which on a busy core runs only at the next tick.
    pub(super) fn evict_journal_if_due(&self) {
        let now_us = self.scheduler().now_us();
        if self.kind != EngineKind::Ring || now_us < self.next_eviction_us.get() {
            return;
        }
        self.next_eviction_us.set(now_us + EVICT_EVERY_US);
        let eviction = self.partitions.logs().journal().map(Journal::eviction);
        if let Some(step) = eviction {
            self.submit(self.unowned_plan(step));
        }
    }

    /// Logs a line if the journal has gone out of use or come back since the last call.
    pub(super) fn log_journal_state_change(&self) {
        let logs = self.partitions.logs();
        let Some(journal) = logs.journal() else { return };
        let is_frozen = matches!(journal.state(), JournalState::Frozen(_));
        let was_frozen = self.is_journal_frozen.replace(is_frozen);
        if is_frozen == was_frozen {
            return;
        }
        let path = journal.place().directory.join(&*journal.place().name);
        let path = path.display();
        match journal.state() {
            JournalState::Frozen(error) => {
                logger::error!("{path}: {error}; each append is synced until it works again");
            }
            JournalState::Serving => logger::warn!("{path}: the journal is in use again"),
            JournalState::Closed => {}
        }
    }

    /// Empties and closes the journal at a clean stop. The file is closed even if it could not be
    /// emptied.
    pub(crate) async fn close_journal(&self) -> Result<(), CloseJournalError> {
        // A write to the journal may be planned, and is submitted only at the end of this turn.
        while self.partitions.logs().wants_end() {
            tokio::task::yield_now().await;
        }
        let Some(owner) = self.partitions.logs().journal().map(Journal::owner) else {
            return Ok(());
        };
        while self.partitions.logs().journal().is_some_and(Journal::is_writing) {
            let wait = true;
            let Some(finished) = self.blocking(owner, |disk| disk.reap(wait)) else { break };
            self.complete(finished);
        }

        let result = self.empty_journal(owner);

        // Closing the file releases its lock, which the next engine of this process may wait for.
        let Some(close_plan) = self.partitions.logs().journal().map(Journal::close_plan) else {
            return Ok(());
        };
        self.blocking(owner, |disk| disk.run(close_plan));
        result
    }

    fn empty_journal(&self, owner: u32) -> Result<(), CloseJournalError> {
        let Some(plan) = self.in_turn(|logs| logs.journal_mut()?.close(nonce())) else {
            return Err(CloseJournalError::UnsyncedPartitions);
        };
        let finished = self.blocking(owner, |disk| disk.run(plan));
        let result = finished.result.map_err(|failure| CloseJournalError::Empty(failure.error));
        self.complete(finished);
        result
    }

    /// The journal's state, or `None` if the shard has no journal.
    pub(super) fn journal_stats(&self) -> Option<JournalStats> {
        let logs = self.partitions.logs();
        let journal = logs.journal()?;
        let used = journal.used();
        let capacity = journal.capacity();
        let is_serving = journal.state() == JournalState::Serving;
        Some(JournalStats { counters: journal.counters(), used, capacity, is_serving })
    }
}
