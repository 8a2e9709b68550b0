//! Cuts of a log. The engine's [truncation](crate::log::recovery::truncation) takes many steps, and
//! a crash may leave any of them. So a cut is first noted in the log's config, and whoever opens a
//! log with such a note completes the cut. No append is stored before the note is gone.
//!
//! A lack of space or descriptors refuses a cut only before the note. After it, a step that finds
//! no space borrows from the reserve. If that has no more, or the step lacks descriptors, the cut
//! *stalls*: its caller has its result, and the log's calls fail until the step succeeds.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::Error;
use super::open_log::OpenLog;
use super::shard::Shard;
use crate::disk::plain::PlainDisk;
use crate::disk::reserve::{Loan, Need};
use crate::disk::{DiskError, fs};
use crate::format::journal::PartitionName;
use crate::format::store_files::{CONFIG_NAME, Cut, StoredConfig};
use crate::format::{clean_shutdown, loss_report, stored};
use crate::log::recovery::truncate_files;
use crate::log::{AppendError, LogState, Truncation};
use crate::shard::directory::{DurablePoints, LossReport};
use crate::shard::runtime::on;
use crate::shard::upkeep::{MakeRoom, TruncateError};
use crate::shard::{EngineError, now};
use crate::units::{ByteCount, Offset, PartitionId, Position};

/// Offsets are signed on disk, and a log needs room to grow.
const RESTART_OFFSET_MAX: u64 = 1 << 62;
/// The pause between the attempts of a stalled cut.
const STALL_PAUSE: Duration = Duration::from_millis(200);

/// The cuts of a log since its opening, by which followers learn that their records are gone.
#[derive(Default)]
pub(super) struct CutHistory {
    count: AtomicU64,
    /// The number and the offset of each cut that no later one has undercut.
    lowest: Mutex<Vec<(u64, u64)>>,
}

impl CutHistory {
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// The lowest offset of the cuts after the first `count`.
    pub fn lowest_since(&self, count: u64) -> Option<u64> {
        let lowest = self.lowest.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, offset) = lowest.get(lowest.partition_point(|(number, _)| *number < count))?;
        Some(*offset)
    }

    fn add(&self, offset: u64) {
        let mut lowest = self.lowest.lock().unwrap_or_else(PoisonError::into_inner);
        let lower_count = lowest.partition_point(|(_, other)| *other < offset);
        lowest.truncate(lower_count);
        lowest.push((self.count.fetch_add(1, Ordering::SeqCst), offset));
    }
}

impl OpenLog {
    /// Carries out a cut. All earlier appends have their results, and all later ones wait.
    pub async fn cut(self: &Rc<Self>, shard: &Shard, mut cut: Cut) -> Result<(), Error> {
        if !self.options.borrow().is_truncatable {
            return Err(Error::InvalidOption(
                "only a log created as truncatable can be cut".to_owned(),
            ));
        }
        let mut place = None;
        match cut {
            Cut::Truncate(offset) if offset.0 == self.check_offset(offset.0)? => {
                return self.sync().await;
            }
            Cut::Truncate(offset) if offset == self.partition.cursors().log_start => {
                cut = Cut::Restart(offset)
            }
            Cut::Truncate(offset) => place = Some(self.end_of_append_before(offset).await?),
            Cut::Restart(offset) if RESTART_OFFSET_MAX < offset.0 => {
                return Err(Error::InvalidOption(format!("the offset {offset} is above 2^62")));
            }
            Cut::Restart(_) => {}
        }
        // The records that stay must be durable before the note says where they end.
        let loan = Rc::new(RefCell::new(shard.reserve.loan(Need::Freeing, "a cut of a log")));
        self.sync_files(&loan).await?;
        let noted = self.store(shard, move |config| config.extras.cut = Some(cut)).await;
        if let Err(error) = &noted
            && self.is_config_unchanged(shard, error).await
        {
            return noted;
        }

        // A range that is made from now on must not reach beyond the cut.
        self.handle.lower_end(cut.end().0);
        self.handle.cuts().add(cut.end().0);
        self.is_being_cut.set(true);
        self.cut_changed.notify_waiters();
        let result =
            if noted.is_ok() { self.cut_files(shard, cut, place, &loan).await } else { noted };
        let result = result.map_err(|error| {
            Error::Io(format!("the log is offline until the store is opened again: {error}"))
        });
        self.is_cut_stalled.set(false);
        self.failure.replace(result.clone().err());
        self.size.forget_start();
        self.refresh().await;
        self.is_being_cut.set(false);
        self.cut_changed.notify_waiters();
        result
    }

    /// Waits while a cut changes the files, and returns the number of cuts so far.
    pub async fn between_cuts(&self) -> Result<u64, Error> {
        while self.is_being_cut.get() && self.failure.borrow().is_none() {
            self.cut_changed.notified().await;
        }
        self.failure.borrow().clone().map_or(Ok(self.handle.cuts().count()), Err)
    }

    pub async fn until_cut_stalls(&self) {
        while !self.is_cut_stalled.get() {
            self.cut_changed.notified().await;
        }
    }

    /// Whether a write of the config that has failed with this error has left the file as it was.
    async fn is_config_unchanged(&self, shard: &Shard, error: &Error) -> bool {
        // Such a write ends before its rename, and the file could not be read now.
        if matches!(error.shortage(), Some(DiskError::TooManyFiles(_))) {
            return true;
        }
        let config = self.config.clone();
        on(&shard.openers, move || config.is_as_on_disk()).await
    }

    /// Brings the log into service, with all its records synced in its own files.
    async fn sync_files(&self, loan: &RefCell<Loan>) -> Result<(), Error> {
        while !self.partition.sync_files().await {
            if !self.partition.core.upkeep.resume_for_cut(&self.partition.cell, loan).await {
                return Err(self.refusal());
            }
        }
        Ok(())
    }

    /// Runs when a step of a noted cut has met a shortage. Returns whether to try the step again.
    async fn make_room(&self, cut: Cut, loan: &RefCell<Loan>, shortage: DiskError) -> bool {
        if matches!(self.partition.state(), LogState::Offline(_)) {
            return false;
        }
        let lacks_space = shortage == DiskError::NoSpace;
        if lacks_space && loan.borrow_mut().extend() {
            return true;
        }
        if self.is_being_deleted.get() || self.handle.queue().is_closed() {
            return false;
        }
        if let Cut::Restart(offset) = cut {
            self.handle.publish(offset..offset, 0);
        }
        let failure = if lacks_space {
            Error::DiskFull("a cut of the log waits for room".to_owned())
        } else {
            Error::Io(format!("a cut of the log waits for descriptors: {shortage}"))
        };
        self.failure.replace(Some(failure));
        self.is_cut_stalled.set(true);
        self.cut_changed.notify_waiters();
        tokio::time::sleep(STALL_PAUSE).await;
        true
    }

    /// Repeats a step of a noted cut for as long as it lacks space or descriptors.
    async fn with_room<T>(
        &self,
        cut: Cut,
        loan: &RefCell<Loan>,
        step: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            let result = step().await;
            let Some(shortage) = result.as_ref().err().and_then(Error::shortage) else {
                return result;
            };
            if !self.make_room(cut, loan, shortage).await {
                return result;
            }
        }
    }

    /// Returns the segment and the position at which an append ends with this offset.
    async fn end_of_append_before(&self, offset: Offset) -> Result<(Offset, Position), Error> {
        let last = offset.0 - 1;
        let damaged = || Error::Damaged { offsets: last..offset.0 };
        let located = self.partition.locate(Offset(last), ByteCount(1), true).await;
        let slice = located.map_err(Error::from_read)?.ok_or_else(damaged)?;
        let bytes = slice.bytes().await.map_err(Error::from_read)?;
        let header = stored::header(&bytes).map_err(|_| damaged())?;
        let batch =
            header.base_offset.unsigned_abs()..header.last_offset().ok_or_else(damaged)?.0 + 1;
        if !batch.contains(&last) {
            return Err(damaged());
        }
        if batch.end != offset.0 {
            return Err(Error::InsideBatch { offset: offset.0, batch });
        }
        Ok((slice.segment().expect("the slice is this shard's"), slice.at + header.size))
    }

    async fn cut_files(
        self: &Rc<Self>,
        shard: &Shard,
        cut: Cut,
        place: Option<(Offset, Position)>,
        loan: &Rc<RefCell<Loan>>,
    ) -> Result<(), Error> {
        let borrower = (self.clone(), loan.clone());
        let make_room: MakeRoom = Rc::new(move |shortage| {
            let (log, loan) = borrower.clone();
            Box::pin(async move { log.make_room(cut, &loan, shortage).await })
        });
        let truncate = async || {
            self.sync_files(loan).await?;
            let truncated =
                self.partition.truncator().cut(cut.end(), place, make_room.clone()).await;
            truncated.map_err(|error| match error {
                TruncateError::NotServing(AppendError::NoSpace { reason }) => {
                    Error::DiskFull(reason)
                }
                other => Error::Io(other.to_string()),
            })
        };
        let end = self.with_room(cut, loan, truncate).await?;
        if end != cut.end() {
            return Err(Error::Damaged { offsets: end.0..cut.end().0 });
        }
        let cell = &self.partition.cell;
        self.partition.core.runner.change(cell, |log| log.become_leader(log.leader_epoch(), now()));

        let forget = async || {
            let folder = cell.directory.clone();
            let forgotten = on(&shard.openers, move || forget_losses(&folder, cut)).await;
            forgotten.map_err(|error| Error::from_file(&cell.directory, &error))
        };
        self.with_room(cut, loan, forget).await?;
        self.with_room(cut, loan, async || self.store(shard, StoredConfig::end_cut).await).await
    }
}

/// Completes the cut that is noted in a log's config, if there is one, and removes the note. The
/// journals must have been replayed, and the log must not be open. This blocks.
///
/// # Errors
/// A file cannot be changed, or the log is damaged before the cut.
pub fn complete_cut(
    folder: &Path,
    config: &mut StoredConfig,
    points: &DurablePoints,
) -> Result<(), EngineError> {
    let failed = |error| EngineError::Directory { path: folder.to_owned(), error };
    // After a kill, the note or its removal may not be durable yet.
    if config.extras.is_truncatable {
        fs::sync_directory(folder).map_err(failed)?;
    }
    let Some(cut) = config.extras.cut else { return Ok(()) };
    // The indexes need a recovery, even if the store was closed in order after the cut had failed.
    remove(folder.parent().expect("a log is in a store"), clean_shutdown::FILE_NAME)
        .map_err(failed)?;
    let is_short = true;
    points.opened(PartitionName { topic: config.topic, partition: PartitionId(0) }, is_short)?;

    let truncation = match cut {
        Cut::Truncate(offset) => Truncation::To(offset),
        Cut::Restart(offset) => Truncation::RestartAt(offset),
    };
    truncate_files(&mut PlainDisk::new(usize::MAX, None), folder.into(), truncation)?;
    forget_losses(folder, cut).map_err(failed)?;
    config.end_cut();
    fs::replace(&folder.join(CONFIG_NAME), ".tmp", config.print().as_bytes()).map_err(failed)
}

/// Removes a report of losses beyond the cut, for which the next opening would skip offsets.
/// Earlier losses are found again, because every gap in such a log is one.
fn forget_losses(folder: &Path, cut: Cut) -> io::Result<()> {
    if Some(cut.end()) < LossReport::try_load(folder)?.furthest_offset() {
        remove(folder, loss_report::FILE_NAME)?;
    }
    Ok(())
}

fn remove(folder: &Path, name: &str) -> io::Result<()> {
    // A lack of descriptors must not come between the removal and its sync.
    let directory = fs::open(folder)?;
    match fs::remove_file(folder.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| directory.sync_all()),
    }
}
