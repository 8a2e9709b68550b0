//! Heals a damaged replica: truncates it before the damage, so that the rest is fetched again.
//!
//! A standalone log skips its damage and raises its leader epoch. A replica must not let readers
//! skip records, because its leader still has them. So all reads fail until the replica is
//! truncated. Its `lost.jsonl` remembers the damage across a restart, and is removed after the
//! truncation.

use std::time::Duration;

use super::engine::Engine;
use super::partition::Partition;
use crate::log::LogState;
use crate::shard::directory::LossReport;
use crate::shard::reading::ReadError;
use crate::shard::runtime::on;
use crate::shard::upkeep::TruncateError;
use crate::units::{ByteCount, Offset};

/// The journal's *tail* is the record at which a replay begins. The wait for it to advance takes at
/// most this many pauses of [`TAIL_PAUSE`].
const TAIL_PAUSES_MAX: u32 = 100;
const TAIL_PAUSE: Duration = Duration::from_millis(10);

impl Partition {
    /// The offset at which the replica has to be truncated before it follows or serves again.
    pub(crate) fn damaged_from(&self) -> Option<Offset> {
        self.cell.damaged_from()
    }

    /// Whether the replica has and serves all its records, as far as is known. It may be read-only.
    pub(crate) fn is_intact(&self) -> bool {
        self.damaged_from().is_none() && !matches!(self.state(), LogState::Offline(_))
    }

    /// Truncates the replica at an offset below its high watermark.
    ///
    /// A compacted replica is emptied instead. Its leader may have dropped markers and tombstones
    /// after that offset, so the earlier records would keep transactions open and deleted keys
    /// alive.
    pub(crate) async fn truncate_committed(&self, to: Offset) -> Result<Offset, TruncateError> {
        let is_compacted = self.cell.log().is_or_was_compacted();
        let log_start = self.cursors().log_start;
        let new_end = if is_compacted { log_start.min(to) } else { to };
        self.truncate_to(new_end).await
    }

    /// The total size of the batches that hold `offset` or a later one.
    pub(crate) async fn stored_bytes_from(&self, offset: Offset) -> Result<ByteCount, ReadError> {
        let at_least_one = true;
        let Some(first_batch) = self.locate_stored(offset, ByteCount(1), at_least_one).await?
        else {
            return Ok(ByteCount(0));
        };

        let log = self.cell.log();
        let first_base = first_batch.pin().expect("a slice of this log").segment;
        let segments = log.segments().filter(|segment| segment.base >= first_base);
        let segment_bytes: u64 = segments.map(|segment| segment.size.0).sum();
        Ok(ByteCount(segment_bytes.saturating_sub(first_batch.at.0)))
    }

    /// Truncates the replica before its damage. The caller must ensure that nobody still relies on
    /// the offsets that this replica has confirmed.
    pub(crate) async fn heal(&self) -> Result<(), TruncateError> {
        let Some(offset) = self.damaged_from() else { return Ok(()) };
        self.truncate_committed(offset).await?;

        // Damage at an earlier offset may have been found during the truncation.
        if self.damaged_from() == Some(offset) && !self.cell.is_removed() {
            self.core.partitions.set_damaged_from(&self.cell, None);
            // The cleaner may have given the log up because of the damage.
            self.cell.set_uncleanable(false);
            let directory = self.cell.directory.clone();
            on(self.core.host.reporter(), move || LossReport::remove(&directory)).await;
        }
        Ok(())
    }

    /// Takes an offline log out of the engine, and leaves its folder as a crash would. Batches that
    /// are only in the journal or the write cache are given up.
    pub(crate) async fn abandon(&self) {
        let Partition { core, cell, .. } = self;
        core.runner.drained(cell).await;
        let open_files = cell.log_mut().abandon();
        core.runner.forget(cell);
        for file in open_files {
            core.reading.close_after_readers(cell, file);
        }
        core.runner.enter_and_reap();
    }

    /// The newest journal record that may have batches of this partition.
    pub(crate) fn last_record(&self) -> Option<u64> {
        self.cell.log().last_record()
    }
}

impl Engine {
    /// Asks the journal to move its tail past a record, so that no replay reads the record. Returns
    /// whether the tail is already past it.
    pub(crate) fn pass_record(&self, record: u64) -> bool {
        self.core.runner.in_turn(|logs| {
            let Some(journal) = logs.journal_mut() else { return true };
            journal.pass(record);
            record < journal.tail()
        })
    }

    /// Waits a moment for the journal's tail to pass a record, and returns whether it has. A failed
    /// sync of another log may hold the tail back.
    pub(crate) async fn await_record(&self, record: u64) -> bool {
        for _ in 0..TAIL_PAUSES_MAX {
            if self.pass_record(record) {
                return true;
            }
            tokio::time::sleep(TAIL_PAUSE).await;
        }
        false
    }
}
