//! What a shard does for a replica that has to be fetched again.
//!
//! A standalone log goes around its damage, and raises its epoch. A replica's leader still has the
//! records, so no reader may skip them: all reads fail until the log is cut before the damage. Its
//! `lost.jsonl` keeps the finding across a restart, and is removed with the cut.

use std::time::Duration;

use crate::disk::{DiskError, errors};
use crate::format::journal::PartitionName;
use crate::format::loss_report::{Loss, LossKind};
use crate::log::LogState;
use crate::shard::engine::Engine;
use crate::shard::engine::on;
use crate::shard::losses::LossReport;
use crate::shard::partition::Partition;
use crate::shard::reader::ReadError;
use crate::shard::truncation::TruncateError;
use crate::units::ByteCount;
use crate::units::Offset;

impl Partition {
    /// Notes from where on the replica is damaged, or that it is whole.
    pub(crate) fn set_damaged_from(&self, offset: Option<Offset>) {
        self.cell.damaged_from.set(offset);
        let mut damaged = self.core.damaged.borrow_mut();
        match offset.is_some() && !self.cell.is_removed() {
            true => damaged.insert(self.cell.number),
            false => damaged.remove(&self.cell.number),
        };
        self.notify_subscribers();
    }

    /// Marks a replica as damaged, and has the finding written.
    pub(super) fn keep_until_healed(&self, loss: Loss) -> impl Future<Output = ()> + use<> {
        let from = loss.from.unwrap_or_default();
        let is_first = self.cell.damaged_from.get().is_none_or(|known| from < known);
        if is_first {
            self.set_damaged_from(Some(from));
        }
        let core = self.core.clone();
        let directory = self.cell.directory.clone();
        async move {
            if is_first {
                let keep = move || LossReport::load(&directory).keep_until_healed(loss);
                on(&core.reporter, keep).await;
            }
        }
    }

    /// A sealed segment could not be loaded. In a replica, one that is gone counts as damage.
    pub(super) async fn note_failed_load(&self, segment: Offset, error: Option<DiskError>) {
        if error == Some(DiskError::NotFound) && self.is_replica() {
            let kind = LossKind::Unreadable;
            let from = Some(segment);
            self.keep_until_healed(Loss { kind, from, ..Loss::default() }).await;
        }
    }

    /// Damage in a segment has taken a marker. The leader still has it, so the transaction's end
    /// is not guessed. Returns the error for whoever needed it.
    pub(super) async fn note_lost_marker(&self, segment: Offset) -> ReadError {
        let kind = LossKind::Damaged;
        let from = Some(segment);
        self.keep_until_healed(Loss { kind, from, ..Loss::default() }).await;
        ReadError::Disk(errors::input_output())
    }

    /// Fails while the replica is damaged.
    pub(super) fn check_undamaged(&self) -> Result<(), ReadError> {
        match self.cell.damaged_from.get() {
            Some(_) => Err(ReadError::Disk(errors::input_output())),
            None => Ok(()),
        }
    }
}

/// The journal's tail is awaited in so many pauses of this length, at most.
const TAIL_PAUSES_MAX: u32 = 100;
const TAIL_PAUSE: Duration = Duration::from_millis(10);

impl Partition {
    /// Where the replica has to be cut before it follows or serves again.
    pub(crate) fn damaged_from(&self) -> Option<Offset> {
        self.cell.damaged_from.get()
    }

    /// Whether it is known to have and to serve all its records. It may be read-only.
    pub(crate) fn is_intact(&self) -> bool {
        self.damaged_from().is_none() && !matches!(self.state(), LogState::Offline(_))
    }

    /// Cuts the replica at an offset below its high watermark.
    ///
    /// A compacted replica is emptied. Its leader may have dropped the markers and tombstones
    /// after the cut, so what came before would keep open transactions and deleted keys.
    pub(crate) async fn truncate_committed(&self, to: Offset) -> Result<Offset, TruncateError> {
        let is_compacted = self.cell.log().is_or_was_compacted();
        let start = self.cursors().log_start;
        self.truncate_to(if is_compacted { start.min(to) } else { to }).await
    }

    /// The size of the batches that have `offset` or a later one.
    pub(crate) async fn stored_bytes_from(&self, offset: Offset) -> Result<ByteCount, ReadError> {
        let Some(first) = self.locate_stored(offset, ByteCount(1), true).await? else {
            return Ok(ByteCount(0));
        };
        let log = self.cell.log();
        let base = first.pin().expect("a slice of this log").segment;
        let bytes: u64 = log.segments().filter(|it| base <= it.base).map(|it| it.size.0).sum();
        Ok(ByteCount(bytes.saturating_sub(first.at.0)))
    }

    /// Cuts the replica before its damage. Nobody may count on what it has confirmed.
    pub(crate) async fn heal(&self) -> Result<(), TruncateError> {
        let Some(offset) = self.damaged_from() else { return Ok(()) };
        self.truncate_committed(offset).await?;
        // An earlier finding may have come meanwhile.
        if self.damaged_from() == Some(offset) && !self.cell.is_removed() {
            self.set_damaged_from(None);
            // The cleaner may have given up at the damage.
            self.cell.is_uncleanable.set(false);
            let directory = self.cell.directory.clone();
            on(&self.core.reporter, move || LossReport::remove(&directory)).await;
        }
        Ok(())
    }

    /// Takes an offline log out of the engine, and leaves its folder as a crash would. What
    /// only the journal or the write cache has of it is given up.
    pub(crate) async fn abandon(&self) {
        let Partition { core, cell, .. } = self;
        core.drained(cell).await;
        let files = cell.log_mut().abandon();
        core.forget(cell);
        files.into_iter().for_each(|file| core.close_after_readers(cell, file));
        core.enter_and_reap();
    }

    /// The newest journal record that may have batches of it.
    pub(crate) fn last_record(&self) -> Option<u64> {
        self.cell.log().last_record()
    }
}

impl Engine {
    /// The partitions that are damaged or out of service, among a few others.
    pub(crate) fn suspects(&self) -> Vec<PartitionName> {
        let logs = self.core.logs.borrow();
        let damaged = self.core.damaged.borrow();
        let numbers = logs.active().chain(damaged.iter().copied());
        numbers.filter_map(|number| logs.log(number).name()).collect()
    }

    /// Has the journal's tail pass a record; says whether it has, so that no replay reads it.
    pub(crate) fn pass_record(&self, record: u64) -> bool {
        self.core.in_turn(|logs| {
            logs.journal_mut().is_none_or(|journal| {
                journal.pass(record);
                record < journal.tail()
            })
        })
    }

    /// Waits a moment for the journal's tail to pass a record, and says whether it has. Another
    /// log's failed sync may hold the tail.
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
