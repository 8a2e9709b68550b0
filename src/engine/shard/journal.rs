//! The file of the shard's commit journal while the engine runs: opened, watched, emptied.

use crate::disk::Disk;
use crate::disk::plain::path_of;
use crate::log::journal::{JournalCounters, JournalState};
use crate::log::{Journal, JournalError, Logs};
use crate::logger;
use crate::shard::engine::Core;
use crate::shard::journals::{JournalFile, nonce};
use crate::shard::write_behind::check_direct_writes;
use crate::units::ByteCount;

/// How the journal is, for whoever asks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalStats {
    /// What it has done.
    pub counters: JournalCounters,
    /// Bytes that a replay would look at.
    pub used: ByteCount,
    /// Bytes that the journal can hold.
    pub capacity: ByteCount,
    /// Whether it takes plans.
    pub is_serving: bool,
}

impl JournalFile {
    /// Opens a journal that was made ready, as user `owner` of a disk that is idle.
    ///
    /// # Errors
    /// [`JournalError::Disk`]; it must not be left aside then, having been announced.
    pub fn open(self, disk: &mut dyn Disk, owner: u32) -> Result<Journal, JournalError> {
        let JournalFile { place, superblock, plan_bytes_max } = self;
        let directory = place.directory.to_path_buf();
        let name = place.name.clone();
        let (mut journal, plan) = Journal::new(owner, place, superblock, plan_bytes_max);
        if let Some(buffer) = journal.buffer() {
            disk.register(buffer);
        }
        disk.run(plan).result.map_err(|failure| {
            let what = format!("open {name} for direct writing");
            JournalError::Disk { directory, what, error: failure.error }
        })?;
        Ok(journal)
    }
}

impl Core {
    /// Opens the journal; before the first log.
    pub fn use_journal(&self, file: JournalFile) -> Result<(), JournalError> {
        assert!(self.cells().is_empty(), "a log would be lost");
        let owner = self.next_number();
        let path = path_of(&file.place);
        let journal = self.blocking(owner, |disk| file.open(disk, owner))?;
        let preparation = journal.write_behind_plan();
        let mut logs = Logs::new(Some(journal));
        if let Some(wanted) = self.options.write_behind
            && check_direct_writes(&path).is_ok()
        {
            // A full disk may have no room for a folder, and must not keep the shard from starting.
            match self.blocking(owner, |disk| disk.run(preparation)).result {
                Ok(()) => logs.write_behind(wanted.limits()),
                Err(failure) => logger::warn!(
                    "{}: {}; segments are written through the page cache until the next start",
                    path.display(),
                    failure.error
                ),
            }
        }
        *self.logs.borrow_mut() = logs;
        Ok(())
    }

    /// Says so when the journal has gone out of use, or is back.
    pub(crate) fn say_frozen(&self) {
        let logs = self.logs.borrow();
        let Some(journal) = logs.journal() else { return };
        let is_frozen = matches!(journal.state(), JournalState::Frozen(_));
        if self.is_journal_frozen.replace(is_frozen) == is_frozen {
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

    /// Empties the journal at a clean stop. Says why it could not be.
    pub(crate) async fn close_journal(&self) -> Option<String> {
        // A write of it may be planned, and leave with the end of this turn only.
        while self.logs.borrow().wants_end() {
            tokio::task::yield_now().await;
        }
        let (owner, is_writing) =
            self.logs.borrow().journal().map(|it| (it.owner(), it.is_writing()))?;
        if is_writing && let Some(finished) = self.blocking(owner, |disk| disk.reap(true)) {
            self.complete(finished);
        }
        let failure = self.empty_journal(owner);
        // This ends the lock, which the next engine of this process may wait for.
        let close = self.logs.borrow().journal()?.close_plan();
        self.blocking(owner, |disk| disk.run(close));
        failure
    }

    fn empty_journal(&self, owner: u32) -> Option<String> {
        let Some(plan) = self.in_turn(|logs| logs.journal_mut()?.close(nonce())) else {
            return Some("it has records of partitions that are not synced".to_owned());
        };
        let finished = self.blocking(owner, |disk| disk.run(plan));
        let failure = finished.result.err().map(|failure| failure.error.to_string());
        self.complete(finished);
        failure
    }

    /// How the journal is; `None` where there is none.
    pub(crate) fn journal_stats(&self) -> Option<JournalStats> {
        let logs = self.logs.borrow();
        let journal = logs.journal()?;
        let (used, capacity) = journal.fill();
        let is_serving = journal.state() == JournalState::Serving;
        Some(JournalStats { counters: journal.counters(), used, capacity, is_serving })
    }
}
