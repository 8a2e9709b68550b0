//! Runs the [truncation](crate::log::truncation) of a replica. Another thread cuts and recovers the
//! files, and the partition's reads wait meanwhile. This is no part of the library's interface.

use std::cell::{Cell, OnceCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tokio::sync::{Mutex, oneshot};

use crate::backoff::Backoff;
use crate::disk::plain::PlainDisk;
use crate::disk::workers::Workers;
use crate::disk::{DiskError, Finished, Plan, StepFailure, errors};
use crate::format::journal::PartitionName;
use crate::log::recovery::{TruncatedLog, TruncationJob};
use crate::log::{AppendError, Cause, Completed, FileName, RemoteStart, Truncation};
use crate::shard::create::left_open;
use crate::shard::engine::{now, on};
use crate::shard::partition::{Partition, PartitionCell};
use crate::shard::runtime;
use crate::units::Offset;

/// Partitions of one shard whose files are cut at a time.
const CUTS_MAX: usize = 4;

/// How long a cut waits for its log's sync and abort entry. A journal that another log keeps full
/// or frozen never takes that entry.
const PREPARATION_MAX: Duration = Duration::from_secs(60);

/// Meanwhile it looks at these intervals, each twice as long as the one before.
const BACKOFF: Backoff = Backoff::from_millis(1, 50);

/// Why a log was not truncated.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TruncateError {
    /// The log is read-only, offline or closed.
    #[error("{}", .0.replica_message())]
    NotServing(#[from] AppendError),
    /// The log has been elected since the truncation was asked for.
    #[error("this broker leads the partition")]
    Leading,
    /// The log is offline now.
    #[error("the truncation has failed: {0}")]
    Failed(String),
}

/// Makes durable outside a partition's folder that it was cut: the checkpoint files follow its
/// cursors, and its durable points are void. `None` if the server stops first.
pub type RecordCut =
    Box<dyn Fn(PartitionName) -> Pin<Box<dyn Future<Output = Option<Result<(), String>>>>>>;

/// What a shard needs for truncations.
pub struct Truncations {
    workers: Workers,
    /// An engine without it has no checkpoints.
    pub record: OnceCell<RecordCut>,
}

/// The truncations of one partition.
#[derive(Default)]
pub(super) struct Cuts {
    /// Held from the beginning of one to its end.
    turn: Mutex<()>,
    begun: Cell<u64>,
    blocks_reads: Cell<bool>,
    /// The flag of the next one, if anybody has asked for it.
    next: Cell<Option<CutFlag>>,
}

/// Tells readers on any shard that a truncation has begun. It is set before a file changes, so
/// what was read while it is still clear is from before the cut.
#[derive(Clone, Default)]
pub(super) struct CutFlag(Arc<AtomicBool>);

/// Why a partition goes offline, and the same in more words.
struct OfflineReason(Cause, String);

impl Default for Truncations {
    fn default() -> Truncations {
        Truncations { workers: Workers::new("truncation", CUTS_MAX), record: OnceCell::new() }
    }
}

#[doc(hidden)]
impl Partition {
    /// Cuts the batches that have `offset` or a later one, durably. Returns where the log ends,
    /// which is before `offset` if that lies inside a batch or a gap. Once begun it is carried out,
    /// even if whoever wants it gives up.
    ///
    /// # Errors
    /// [`TruncateError`].
    pub async fn truncate_to(&self, offset: Offset) -> Result<Offset, TruncateError> {
        self.truncate(Truncation::To(offset), None).await
    }

    /// Removes all batches, durably. The log begins anew at `offset`.
    ///
    /// # Errors
    /// [`TruncateError`].
    pub async fn restart_at(&self, offset: Offset) -> Result<Offset, TruncateError> {
        self.truncate(Truncation::RestartAt(offset), None).await
    }

    /// The offset to truncate to, so that no damage is left that reads go around.
    pub fn first_damage(&self) -> Option<Offset> {
        self.cell.log().first_damage()
    }
}

impl Partition {
    /// Removes all batches, durably. The log continues after these segments in the bucket.
    pub(crate) async fn restart_after(&self, remote: RemoteStart) -> Result<Offset, TruncateError> {
        self.truncate(Truncation::RestartAt(remote.catalog.log_start), Some(remote)).await
    }

    async fn truncate(
        &self,
        truncation: Truncation,
        remote: Option<RemoteStart>,
    ) -> Result<Offset, TruncateError> {
        let (outcome, truncated) = oneshot::channel();
        let partition = self.clone();
        runtime::spawn(async move {
            let _turn = partition.cell.cuts.turn.lock().await;
            // Whoever waited may have given up.
            let _ = outcome.send(partition.truncate_alone(truncation, remote).await);
        });
        truncated.await.expect("the task lives as long as its runtime")
    }

    async fn truncate_alone(
        &self,
        truncation: Truncation,
        remote: Option<RemoteStart>,
    ) -> Result<Offset, TruncateError> {
        self.check_attached()?;
        if self.leadership().is_some() {
            return Err(TruncateError::Leading);
        }
        self.cell.log().append_refusal().map_or(Ok(()), Err)?;
        if !self.cell.log().is_changed_by(truncation) {
            return Ok(self.cursors().next);
        }
        self.core.in_turn(|logs| logs.begin_truncation(self.cell.number))?;
        if let Some(CutFlag(flag)) = self.cell.cuts.next.take() {
            flag.store(true, Ordering::SeqCst);
        }
        self.cell.block_reads(true);
        let replaced = self.replace_log(truncation, remote).await;
        self.cell.block_reads(false);
        replaced?;
        self.record_cut().await?;
        self.cell.log_mut().end_truncation();
        self.cell.log().append_refusal().map_or(Ok(()), Err)?;
        Ok(self.cursors().next)
    }

    async fn replace_log(
        &self,
        truncation: Truncation,
        remote: Option<RemoteStart>,
    ) -> Result<(), TruncateError> {
        self.prepare_cut().await?;
        let mut job = self.core.in_turn(|logs| logs.start_cut(self.cell.number, truncation));
        if let Some(remote) = remote {
            job.continue_after(remote);
        }
        let truncated = self.run_cut(job).await.map_err(|failure| self.fail(failure))?;
        let Partition { core, cell, .. } = self;
        for file in core.in_turn(|logs| logs.replace_truncated(truncated)) {
            core.close_after_readers(cell, file);
        }
        core.sealed.borrow_mut().forget(cell.number);
        cell.headroom.set(None);
        self.distrust();
        cell.end_term(AppendError::Offline { reason: "it was truncated".to_owned() });
        cell.moved(&Completed::default(), &core.stats);
        core.enter_and_reap();
        Ok(())
    }

    /// Returns in the turn in which the log has become ready.
    async fn prepare_cut(&self) -> Result<(), TruncateError> {
        let began = Instant::now();
        let mut pause = BACKOFF.first;
        loop {
            self.check_attached()?;
            let is_ready = self.core.in_turn(|logs| logs.prepare_cut(self.cell.number, now()))?;
            if is_ready && self.detach_pinned() {
                return Ok(());
            }
            if PREPARATION_MAX < began.elapsed() {
                let error = errors::classify(Errno::TIMEDOUT.raw_os_error());
                return Err(
                    self.fail(OfflineReason::of("waiting for its sync or the journal", error))
                );
            }
            tokio::time::sleep(pause).await;
            pause = BACKOFF.after(pause);
        }
    }

    /// The cut gives names to other files, and the shard's disk does not see that. So no file that
    /// a reader holds may be opened by its name again. `false` while one is being opened.
    fn detach_pinned(&self) -> bool {
        let mut storage = self.core.storage.borrow_mut();
        self.cell.pins.borrow().keys().all(|file| storage.forget_name(*file))
    }

    async fn run_cut(&self, job: TruncationJob) -> Result<TruncatedLog, OfflineReason> {
        let faults = self.core.options.faults.clone();
        let cut = move || job.run(&mut PlainDisk::new(usize::MAX, faults), now());
        let truncated = on(&self.core.truncations.workers, cut).await;
        let truncated = truncated.map_err(|error| OfflineReason(error.cause, error.to_string()))?;
        let Finished { plan, result } = self.core.run(truncated.log.move_in()).await;
        let Err(StepFailure { step, error, .. }) = result else { return Ok(truncated) };
        if 0 < step {
            self.core.run(Plan { tag: plan.tag, steps: left_open(&plan.steps[..step]) }).await;
        }
        Err(OfflineReason::of("opening its last segment", error))
    }

    /// A checkpoint from before the cut would vouch for the batches that take its place.
    async fn record_cut(&self) -> Result<(), TruncateError> {
        let name = self.cell.log().name();
        let Some((record, name)) = self.core.truncations.record.get().zip(name) else {
            return Ok(());
        };
        match record(name).await {
            Some(Ok(())) => Ok(()),
            Some(Err(reason)) if self.check_attached().is_ok() => {
                let cause = Cause::Write { file: FileName::Other, error: errors::input_output() };
                Err(self.fail(OfflineReason(cause, reason)))
            }
            // The log refuses appends until it is closed, and the stop writes the checkpoints.
            Some(Err(_)) | None => {
                Err(AppendError::Offline { reason: "the server is being stopped".to_owned() }
                    .into())
            }
        }
    }

    fn fail(&self, OfflineReason(cause, reason): OfflineReason) -> TruncateError {
        let stopped = self.cell.log_mut().fail_truncation(cause);
        let completed = Completed { stopped: Some(stopped), ..Completed::default() };
        self.cell.moved(&completed, &self.core.stats);
        TruncateError::Failed(reason)
    }
}

impl PartitionCell {
    /// How many truncations have begun. What was read of the files counts only if this is the same
    /// before and after.
    pub fn cuts_begun(&self) -> u64 {
        self.cuts.begun.get()
    }

    /// The flag that the next truncation sets.
    pub(super) fn next_cut(&self) -> CutFlag {
        let flag = self.cuts.next.take().unwrap_or_default();
        self.cuts.next.set(Some(flag.clone()));
        flag
    }

    /// Waits until no truncation keeps reads waiting; returns [`PartitionCell::cuts_begun`].
    pub(super) async fn between_cuts(&self) -> u64 {
        while self.cuts.blocks_reads.get() {
            self.loaded.notified().await;
        }
        self.cuts_begun()
    }

    fn block_reads(&self, blocks: bool) {
        self.cuts.begun.set(self.cuts_begun() + u64::from(blocks));
        self.cuts.blocks_reads.set(blocks);
        self.loaded.notify_waiters();
    }
}

impl CutFlag {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

impl OfflineReason {
    fn of(what: &str, error: DiskError) -> OfflineReason {
        OfflineReason(Cause::Write { file: FileName::Other, error }, format!("{what}: {error}"))
    }
}
