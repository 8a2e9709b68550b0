//! A partition as a follower uses it: the leader's batches, high watermark and log start go in.
//! None of this is part of the library's interface.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use crate::format::batch::RecordBatch;
use crate::log::recovery::ReplicaOpening;
use crate::log::{
    AppendError, LogState, OpenOptions, Opening, PartitionLog, RecoveryReport, ReplicateError,
};
use crate::shard::engine::{Engine, PartitionSpec, now};
use crate::shard::error::EngineError;
use crate::shard::partition::{HighWatermarkWait, Partition, PartitionCell, Term};
use crate::units::{ByteCount, LeaderEpoch, Offset, u64_of};

/// The future of [`Partition::wait_until_stored`].
#[doc(hidden)]
pub struct StoredWait {
    cell: Rc<PartitionCell>,
    due: Offset,
    term: Term,
    /// Who is woken already when it is due.
    waker: Option<Waker>,
}

#[doc(hidden)]
impl Engine {
    /// [`Engine::create`] for a replica.
    ///
    /// # Errors
    /// As [`Engine::create`].
    pub async fn create_replica(&self, spec: PartitionSpec) -> Result<Partition, EngineError> {
        self.create_with(spec, PartitionLog::create_replica).await
    }

    /// [`Engine::open`] for a replica whose checkpoint has this high watermark.
    ///
    /// # Errors
    /// As [`Engine::open`].
    pub fn open_replica(
        &self,
        spec: PartitionSpec,
        opening: Opening,
        high_watermark: Offset,
    ) -> Result<(Partition, RecoveryReport), EngineError> {
        let replica = Some(ReplicaOpening::new(high_watermark));
        self.open_with(spec, OpenOptions { replica, ..OpenOptions::new(opening) })
    }
}

#[doc(hidden)]
impl Partition {
    /// Appends a leader's batches as they are; they are written at the end of this turn. Returns
    /// the offset after the last one, for [`Partition::wait_until_stored`].
    ///
    /// # Errors
    /// [`ReplicateError`]; no batch is appended then.
    pub fn append_replicated(&self, batches: Vec<RecordBatch>) -> Result<Offset, ReplicateError> {
        self.check_attached()?;
        let count = u64_of(batches.len());
        let bytes = ByteCount(batches.iter().map(|it| it.size().0).sum());
        let records = batches.iter().map(|it| u64::try_from(it.header().record_count).unwrap_or(0));
        let records = records.sum();
        let number = self.cell.number;
        let end = self.core.in_turn(|logs| logs.append_replicated(number, batches, now()))?;
        if 0 < count {
            self.count_staged(count, bytes, records, Instant::now());
        }
        Ok(end)
    }

    /// Waits until the batches before `due` are as durable as the mode promises, whatever the high
    /// watermark does. Like [`Partition::wait_for_high_watermark`] it is to be called at once.
    ///
    /// # Errors
    /// The future's [`AppendError`] when the partition has dropped these batches before that.
    pub fn wait_until_stored(&self, due: Offset) -> StoredWait {
        StoredWait { cell: self.cell.clone(), due, term: self.cell.term(), waker: None }
    }

    /// First offset that is not as durable as the mode promises.
    pub fn stored_end(&self) -> Offset {
        self.cell.log().stored_end()
    }

    /// Takes the leader's high watermark, after the batches of the same answer. Readers get what
    /// lies before it as soon as that is stored.
    pub fn follow_high_watermark(&self, offset: Offset) {
        let moved = self.cell.log_mut().follow_high_watermark(offset);
        if let Some(high_watermark) = moved {
            self.cell.waiting.borrow_mut().release(high_watermark);
        }
    }

    /// Takes the leader's log start, as far as the high watermark allows.
    pub fn follow_log_start(&self, offset: Offset) {
        self.cell.log_mut().follow_log_start(offset);
    }

    /// Makes the stored records durable, in the page-cache mode too. Returns `false` if the log
    /// stops serving or is truncated first. It polls, so it suits only rare events.
    pub async fn sync_stored(&self) -> bool {
        const LOOK_EVERY: std::time::Duration = std::time::Duration::from_millis(10);
        let end = self.stored_end();
        while self.cursors().durable_end < end {
            if self.core.is_stopped()
                || self.state() != LogState::Serving
                || self.stored_end() < end
            {
                return false;
            }
            self.core.change(&self.cell, |log| log.sync_segments());
            tokio::time::sleep(LOOK_EVERY).await;
        }
        true
    }

    /// Another broker leads the partition in `epoch`, so this one [resigns](Partition::resign).
    pub fn become_follower(&self, epoch: LeaderEpoch) {
        self.resign();
        if self.leader_epoch() != epoch {
            self.cell.waiting.borrow_mut().interrupt_readers();
        }
        self.cell.log_mut().become_follower(epoch);
    }

    /// The newest entry of the epoch cache.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.cell.log().last_epoch()
    }

    /// Whether it was created or opened as a replica.
    pub fn is_replica(&self) -> bool {
        self.cell.log().is_replica()
    }
}

#[doc(hidden)]
impl HighWatermarkWait {
    /// The wait for the same batch that ends when it is stored, committed or not.
    pub fn only_stored(&self) -> StoredWait {
        StoredWait { cell: self.cell.clone(), due: self.due, term: self.term.clone(), waker: None }
    }
}

impl Future for StoredWait {
    type Output = Result<(), AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(outcome) = stored_outcome(&self.cell, &self.term, self.due) {
            return Poll::Ready(outcome);
        }
        if !self.waker.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
            self.cell.waiting.borrow_mut().for_store(self.due, context.waker());
            self.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

/// The outcome of a wait that began in this term, if it is decided.
fn stored_outcome(
    cell: &PartitionCell,
    term: &Term,
    due: Offset,
) -> Option<Result<(), AppendError>> {
    if let Some(stop) = term.get() {
        return Some(if due <= stop.stored_end { Ok(()) } else { Err(stop.error.clone()) });
    }
    let log = cell.log();
    if due <= log.stored_end() {
        return Some(Ok(()));
    }
    log.append_refusal().map(Err)
}
