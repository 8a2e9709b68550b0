//! Runs the [truncation](crate::log::recovery::truncation) of a replica, or of a store's log.
//!
//! The step of a truncation that changes the files is the *cut*. A worker thread shortens and
//! recovers the files, and the partition's reads wait meanwhile.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tokio::sync::oneshot;

use super::Upkeep;
use crate::backoff::Backoff;
use crate::disk::plain::PlainDisk;
use crate::disk::{DiskError, errors};
use crate::format::journal::PartitionName;
use crate::log::recovery::{TruncatedLog, TruncationJob};
use crate::log::{AppendError, Cause, Completed, FileName, OpenError, RemoteStart, Truncation};
use crate::shard::directory::RecordedCut;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::{now, on, supervision};
use crate::units::{Offset, Position};

/// The number of partitions whose files one shard cuts at a time.
pub(super) const CUTS_MAX: usize = 4;

/// The longest time that a cut waits for its log's sync and for the log's abort entry in the commit
/// journal. A journal that another log keeps full or frozen never accepts that entry.
const PREPARATION_MAX: Duration = Duration::from_secs(60);

/// The pauses between the checks whether a log is ready for its cut.
const BACKOFF: Backoff = Backoff::from_millis(1, 50);

/// The reason why a log was not truncated.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TruncateError {
    /// The log is read-only, offline or closed.
    #[error("{}", .0.replica_message())]
    NotServing(#[from] AppendError),
    /// This broker has become the partition's leader since the truncation was requested.
    #[error("this broker leads the partition")]
    Leading,
    /// The truncation has failed, and has taken the log offline.
    #[error("the truncation has failed: {0}")]
    Failed(String),
}

/// Adds to a job what only the caller of a truncation knows.
type AdjustJob = Box<dyn FnOnce(&mut TruncationJob)>;

/// Runs when a step of a truncation has lacked space or descriptors, and says whether to repeat the
/// step. Otherwise the log goes offline.
pub(crate) type MakeRoom = Rc<dyn Fn(DiskError) -> Pin<Box<dyn Future<Output = bool>>>>;

/// A truncation with what its caller adds.
struct Request {
    truncation: Truncation,
    adjust: AdjustJob,
    make_room: MakeRoom,
}

impl Request {
    fn new(truncation: Truncation) -> Request {
        let make_room: MakeRoom = Rc::new(|_| Box::pin(async { false }));
        Request { truncation, adjust: Box::new(|_| {}), make_room }
    }
}

/// Truncates one partition.
#[derive(Clone)]
pub(crate) struct Truncator {
    upkeep: Rc<Upkeep>,
    cell: Rc<PartitionCell>,
}

/// A failure that takes a partition offline.
struct OfflineReason {
    /// The cause that the log records.
    cause: Cause,
    /// A longer description for the caller's error.
    message: String,
}

impl Upkeep {
    pub(crate) fn truncator(self: &Rc<Self>, cell: &Rc<PartitionCell>) -> Truncator {
        Truncator { upkeep: self.clone(), cell: cell.clone() }
    }
}

impl Truncator {
    /// Carries out a truncation, and returns the new end of the log.
    pub(crate) async fn truncate(&self, truncation: Truncation) -> Result<Offset, TruncateError> {
        self.spawn(Request::new(truncation)).await
    }

    /// Removes all batches, durably. The log continues after the segments that `remote` lists in
    /// the bucket.
    pub(crate) async fn restart_after(&self, remote: RemoteStart) -> Result<Offset, TruncateError> {
        let truncation = Truncation::RestartAt(remote.catalog.log_start);
        let adjust: AdjustJob = Box::new(|job| job.continue_after(remote));
        self.spawn(Request { adjust, ..Request::new(truncation) }).await
    }

    /// Makes a store's log end at `offset`. `place` is the segment and the position at which the
    /// last kept batch ends. Without it, no batch is kept.
    pub(crate) async fn cut(
        &self,
        offset: Offset,
        place: Option<(Offset, Position)>,
        make_room: MakeRoom,
    ) -> Result<Offset, TruncateError> {
        let request = match place {
            Some((segment, at)) => {
                let adjust: AdjustJob = Box::new(move |job| job.end_at(offset, segment, at));
                Request { truncation: Truncation::To(offset), adjust, make_room }
            }
            None => Request { make_room, ..Request::new(Truncation::RestartAt(offset)) },
        };
        self.spawn(request).await
    }

    /// Runs a truncation in a separate task, after the partition's earlier truncations.
    async fn spawn(&self, request: Request) -> Result<Offset, TruncateError> {
        let (sender, receiver) = oneshot::channel();
        let truncator = self.clone();
        supervision::spawn(async move {
            let _guard = truncator.cell.lock_cuts().await;
            let result = truncator.truncate_locked(request).await;
            // The caller may have been cancelled.
            let _ = sender.send(result);
        });
        receiver.await.expect("the task lives as long as its runtime")
    }

    /// Runs a truncation. The caller holds the partition's truncation lock.
    async fn truncate_locked(&self, request: Request) -> Result<Offset, TruncateError> {
        let Request { truncation, adjust, make_room } = request;
        self.upkeep.partitions.check_attached(&self.cell)?;
        if self.cell.log().is_replica() && self.cell.log().leadership().is_some() {
            return Err(TruncateError::Leading);
        }
        self.check_accepts_appends()?;
        if !self.cell.log().is_changed_by(truncation) {
            return Ok(self.cell.log().cursors().next);
        }

        self.upkeep.runner.in_turn(|logs| logs.begin_truncation(self.cell.number))?;
        self.cell.block_reads();
        let result = self.replace_log(truncation, adjust, &make_room).await;
        self.cell.unblock_reads();
        result?;

        self.record_cut(&make_room).await?;
        self.cell.log_mut().end_truncation();
        self.check_accepts_appends()?;
        Ok(self.cell.log().cursors().next)
    }

    fn check_accepts_appends(&self) -> Result<(), AppendError> {
        match self.cell.log().append_refusal() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Cuts the files, and replaces the log in memory with one that is recovered from them.
    async fn replace_log(
        &self,
        truncation: Truncation,
        adjust: AdjustJob,
        make_room: &MakeRoom,
    ) -> Result<(), TruncateError> {
        self.prepare_cut().await?;
        let mut job =
            self.upkeep.runner.in_turn(|logs| logs.start_cut(self.cell.number, truncation));
        adjust(&mut job);
        let truncated = match self.run_cut(job, make_room).await {
            Ok(truncated) => truncated,
            Err(reason) => return Err(self.take_offline(reason)),
        };

        let Truncator { upkeep, cell } = self;
        let old_files = upkeep.runner.in_turn(|logs| logs.replace_truncated(truncated));
        for file in old_files {
            upkeep.reading.close_after_readers(cell, file);
        }

        // Discard what the shard knew about the old log, and fail the waits for its offsets.
        upkeep.runner.sealed_files().forget(cell.number);
        cell.upkeep.headroom.set(None);
        upkeep.reading.reader(cell).distrust();
        cell.end_term(AppendError::Offline { reason: "it was truncated".to_owned() });
        cell.note_completion(&Completed::default(), &upkeep.stats);
        upkeep.runner.enter_and_reap();
        Ok(())
    }

    /// Waits until the log is ready for its cut. This returns in the same turn in which it finds
    /// the log ready, so the caller can start the cut before anything changes.
    async fn prepare_cut(&self) -> Result<(), TruncateError> {
        let began = Instant::now();
        let mut pause = BACKOFF.first;
        loop {
            self.upkeep.partitions.check_attached(&self.cell)?;
            let is_ready =
                self.upkeep.runner.in_turn(|logs| logs.prepare_cut(self.cell.number, now()))?;
            if is_ready && self.upkeep.reading.detach_pinned(&self.cell) {
                return Ok(());
            }
            if PREPARATION_MAX < began.elapsed() {
                let error = errors::classify(Errno::TIMEDOUT.raw_os_error());
                let reason =
                    OfflineReason::from_disk_error("waiting for its sync or the journal", error);
                return Err(self.take_offline(reason));
            }
            tokio::time::sleep(pause).await;
            pause = BACKOFF.after(pause);
        }
    }

    /// Runs the cut on a worker thread, and opens the resulting log's files on the shard's disk.
    async fn run_cut(
        &self,
        job: TruncationJob,
        make_room: &MakeRoom,
    ) -> Result<TruncatedLog, OfflineReason> {
        let job = Arc::new(job);
        let truncated = loop {
            let job = job.clone();
            let faults = self.upkeep.options.faults.clone();
            let cut = move || job.run(&mut PlainDisk::new(usize::MAX, faults), now());
            let error = match on(&self.upkeep.cutters, cut).await {
                Ok(truncated) => break truncated,
                Err(error) => error,
            };
            let may_repeat = match error.cause {
                Cause::Write { error, .. } => error.is_shortage() && make_room(error).await,
                _ => false,
            };
            if !may_repeat {
                return Err(OfflineReason { cause: error.cause, message: error.to_string() });
            }
        };

        while let Err(error) = self.upkeep.runner.move_in(truncated.log.move_in()).await {
            if !error.is_shortage() || !make_room(error).await {
                return Err(OfflineReason::from_disk_error("opening its last segment", error));
            }
        }
        Ok(truncated)
    }

    /// Updates the durable points and checkpoints. One from before the cut would mark the removed
    /// offsets as durable, although new batches will get those offsets.
    async fn record_cut(&self, make_room: &MakeRoom) -> Result<(), TruncateError> {
        let Some(name) = self.cell.log().name() else { return Ok(()) };
        match self.update_root_files(name, make_room).await {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) if self.upkeep.partitions.check_attached(&self.cell).is_ok() => {
                let message = error.to_string();
                let cause = Cause::Write { file: FileName::Other, error: errors::input_output() };
                Err(self.take_offline(OfflineReason { cause, message }))
            }
            // The server is stopping. The log refuses appends until it is closed, and the shutdown
            // writes the checkpoints.
            Some(Err(_)) | None => {
                let reason = "the server is being stopped".to_owned();
                Err(TruncateError::NotServing(AppendError::Offline { reason }))
            }
        }
    }

    async fn update_root_files(&self, name: PartitionName, make_room: &MakeRoom) -> RecordedCut {
        while let Err(error) = self.upkeep.void_points(name).await {
            let may_repeat = match error {
                OpenError::Disk { error, .. } => error.is_shortage() && make_room(error).await,
                _ => false,
            };
            if !may_repeat {
                return Some(Err(format!("writing durable-points: {error}").into()));
            }
        }
        let recording = self.upkeep.host.hooks().record_cut.as_ref().map(|record| record(name));
        match recording {
            Some(recording) => recording.await,
            None => Some(Ok(())),
        }
    }

    /// Takes the log offline after a failed truncation, and returns the error for the caller.
    fn take_offline(&self, reason: OfflineReason) -> TruncateError {
        let stopped = self.cell.log_mut().fail_truncation(reason.cause);
        let completed = Completed { stopped: Some(stopped), ..Completed::default() };
        self.cell.note_completion(&completed, &self.upkeep.stats);
        TruncateError::Failed(reason.message)
    }
}

impl OfflineReason {
    fn from_disk_error(action: &str, error: DiskError) -> OfflineReason {
        OfflineReason {
            cause: Cause::Write { file: FileName::Other, error },
            message: format!("{action}: {error}"),
        }
    }
}
