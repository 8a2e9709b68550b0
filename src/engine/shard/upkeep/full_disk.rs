//! Handles a full disk. The shard deletes what it may without the usual delays, and spends the
//! reserve on the few writes that are needed to free space and to keep consumers reading.
//!
//! The *reserve* is a file that only occupies space. A [`Loan`] shrinks that file piece by piece
//! until a write succeeds. The reserve takes the pieces back once there is space again. *Headroom*
//! is space that is allocated beyond the end of a log's files, where no other program can take it.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::retention::Deletable;
use super::{Upkeep, UpkeepState};
use crate::disk::reserve::{Loan, Need, allocate_ahead};
use crate::disk::{DiskError, Plan};
use crate::format::root_files::RESERVE;
use crate::log::{AppendError, Cause, LogState, OpenError, RemoteUse};
use crate::logger;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::now;
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of};

/// The headroom of a log that has to take appends on a full disk. It is renewed when half is used.
const HEADROOM_BYTES: u64 = 128 << 10;

/// The least headroom of a coordinator's log. Most of these logs are hardly used, so their headroom
/// follows their size, up to [`HEADROOM_BYTES`].
const HEADROOM_BYTES_MIN: u64 = 16 << 10;

/// After this many consecutive checks have found the disk full, retention no longer waits for
/// `log.initial.task.delay.ms`. That delay gives an operator time to correct a wrong retention
/// setting, so a brief lack of space must not end it.
pub(super) const FULL_CHECKS_MAX: u32 = 10;

/// A log resumes only after its failed append is aborted in the journal. The wait for that takes at
/// most this many pauses of [`ABORT_PAUSE`].
const ABORT_PAUSES_MAX: u32 = 500;
const ABORT_PAUSE: Duration = Duration::from_millis(10);

/// The extent of a log's headroom.
#[derive(Clone, Copy)]
pub(crate) struct Headroom {
    /// The base offset of the segment that has the headroom.
    segment: Offset,
    /// The end of the allocated blocks in the segment's `.log` file.
    end: Position,
}

impl UpkeepState {
    /// Marks the log as a coordinator's. On a full disk such a log gets space from the reserve.
    pub(crate) fn keep_writable(&self) {
        self.is_coordinator_log.set(true);
    }
}

impl Upkeep {
    /// Checks whether the disk is full, and frees space if it is. This runs about once a second.
    /// While the disk is full, retention does not wait for its interval, and deleted files do not
    /// wait for their delay.
    pub(super) fn relieve_full_disk(&self, now: Timestamp) {
        let active_cells = self.partitions.active_cells();
        let reserve = self.host.reserve();
        let reserve = reserve.as_ref();
        let has_failed_write = active_cells.iter().any(|cell| lacks_space(cell));
        if has_failed_write && let Some(reserve) = reserve {
            reserve.note_no_space();
        }
        let is_full = has_failed_write || reserve.is_some_and(|reserve| reserve.is_disk_full());

        let previous_full_checks = self.full_disk_checks.get();
        let was_full = previous_full_checks > 0;
        let full_checks = if is_full { previous_full_checks.saturating_add(1) } else { 0 };
        self.full_disk_checks.set(full_checks);

        // When the disk is no longer full, every log has to get its deletion delay back.
        let cells = if is_full || was_full { self.partitions.cells() } else { active_cells };
        if full_checks >= FULL_CHECKS_MAX && !self.retention.has_run() {
            self.retain(now);
        }
        for cell in &cells {
            cell.log_mut().skip_delete_delay(is_full);
            self.finish_swap(cell);
            if is_full {
                self.store_log_start(cell);
            }
            self.store_catalog(cell);
            if is_full {
                self.free_segments(cell, now);
            }
        }

        if is_full
            && let Some(reserve) = reserve
            && reserve.is_wanted()
            && !reserve.is_lent_for_freeing()
        {
            let mut loan = reserve.loan(Need::Serving, "groups and transactions");
            for cell in &cells {
                if cell.upkeep.is_coordinator_log.get() {
                    self.keep_writable(cell, &mut loan, now);
                }
            }
        }
    }

    /// Deletes a log's expired segments. Before the first retention pass, it deletes only the
    /// segments before the log start offset.
    fn free_segments(&self, cell: &Rc<PartitionCell>, now: Timestamp) {
        self.runner.change(cell, |log| log.roll_if_unreadable(now));
        let has_retained = self.retention.has_run();
        let deletable = if has_retained { Deletable::Expired } else { Deletable::Unreadable };
        self.delete_segments(cell, deletable, now);
    }

    /// Makes the read-only logs writable for a stop, as far as there is room. The reserve keeps the
    /// part that freeing needs, because a log that is not closed in order loses nothing.
    pub(crate) async fn resume_for_stop(&self) {
        let cells = self.partitions.cells();
        let is_aborting = |cell: &Rc<PartitionCell>| {
            lacks_space(cell) && !self.runner.in_turn(|logs| logs.may_resume(cell.number))
        };
        for _ in 0..ABORT_PAUSES_MAX {
            if !cells.iter().any(is_aborting) {
                break;
            }
            tokio::time::sleep(ABORT_PAUSE).await;
        }

        let mut loan = self.host.loan(Need::Serving, "this stop");
        for cell in &self.partitions.cells() {
            while self.runner.in_turn(|logs| logs.may_resume(cell.number)) {
                let lacks_space = self.resume_one(cell, now()) == Some(DiskError::NoSpace);
                if !lacks_space || !loan.as_mut().is_some_and(Loan::extend) {
                    break;
                }
            }
        }
    }

    /// Deletes all segments of a read-only log, which cannot roll.
    pub(super) fn delete_all(&self, cell: &Rc<PartitionCell>, now: Timestamp) {
        let segment_count = cell.log().segments().filter(|segment| segment.size.0 > 0).count();
        let old_log_start = cell.log().cursors().log_start;
        if cell.log().remote_use() != RemoteUse::Off {
            let log_end = cell.log().cursors().log_end;
            // This fails if there are records beyond the high watermark. The error is ignored,
            // because the deletion below then moves the log start offset.
            let _ = cell.log_mut().advance_log_start(log_end);
            self.store_log_start(cell);
        }

        let mut loan = self.host.loan(Need::Freeing, "the deletion of an active segment");
        while self.runner.in_turn(|logs| logs.may_resume(cell.number)) {
            match self.runner.blocking(cell.number, |disk| cell.log_mut().delete_all(disk, now)) {
                Ok(()) => {
                    self.stats.segments_deleted.add(u64_of(segment_count));
                    self.runner.sealed_files().forget(cell.number);
                    break;
                }
                Err(OpenError::Disk { error, .. })
                    if error.is_shortage() && cell.log().can_sync_segments() =>
                {
                    // The reserve helps only against a lack of space.
                    if error != DiskError::NoSpace {
                        break;
                    }
                    let has_more_space = loan.as_mut().is_some_and(Loan::extend);
                    if !has_more_space {
                        break;
                    }
                }
                Err(error) => {
                    let partition = cell.directory.display();
                    logger::error!(%partition, %error, "cannot delete expired segments");
                    self.partitions.note_unsynced(cell);
                    break;
                }
            }
        }

        let deleted_offsets = cell.log().cursors().log_start.0 - old_log_start.0;
        self.partitions.note_deletion(cell, deleted_offsets);
        self.runner.in_turn(|logs| logs.follow_up(cell.number, now));
        self.partitions.queue_housekeeping(cell);
    }

    /// Finishes the renames of an interrupted compaction. Readers of its segments wait until all
    /// files have their new names.
    fn finish_swap(&self, cell: &PartitionCell) {
        if !cell.log().is_swap_interrupted() {
            return;
        }
        let Some(mut loan) = self.host.loan(Need::Freeing, "the end of a compaction") else {
            return;
        };
        while cell.log().can_continue_swap() && loan.extend() {
            let plan = cell.log_mut().continue_swap();
            self.run_and_complete(cell, plan);
        }
    }

    /// Writes the `leader-epoch-checkpoint` of a tiered log, with space from the reserve. Such a
    /// log deletes no segment until that file records the log start offset.
    fn store_log_start(&self, cell: &PartitionCell) {
        if !cell.log().has_unwritten_log_start() {
            return;
        }
        let Some(mut loan) = self.host.loan(Need::Freeing, "the start of a tiered log") else {
            return;
        };
        while cell.log().has_unwritten_log_start() && loan.extend() {
            let plan = cell.log_mut().retry_epochs();
            self.run_and_complete(cell, plan);
        }
    }

    /// Writes a tiered log's catalog, the list of its segments in the bucket, if the last attempt
    /// found no space. Uploaded segments stay on the disk until the catalog lists them.
    fn store_catalog(&self, cell: &PartitionCell) {
        if !cell.log().catalog_lacks_room() {
            return;
        }
        let Some(mut loan) = self.host.loan(Need::Freeing, "the catalog of a bucket") else {
            return;
        };
        while cell.log().catalog_lacks_room() && loan.extend() {
            let plan = cell.log_mut().retry_catalog();
            self.run_and_complete(cell, plan);
        }
    }

    /// Runs a log's plan while the shard blocks, and hands the outcome to the log.
    fn run_and_complete(&self, cell: &PartitionCell, plan: Plan) {
        let finished = self.runner.blocking(cell.number, |disk| disk.run(plan));
        self.runner.complete(finished);
    }

    /// Keeps a coordinator's log writable. Without that log a group cannot form or commit, so its
    /// consumers would stop.
    ///
    /// If possible, the headroom is allocated before an append fails. Resuming a log writes several
    /// files, and meanwhile another program may take each piece that the reserve gives up.
    fn keep_writable(&self, cell: &Rc<PartitionCell>, loan: &mut Loan, now: Timestamp) {
        if lacks_space(cell) {
            self.resume_with_loan(cell, loan, ByteCount(0), now);
        } else if cell.log().state() == LogState::Serving {
            allocate_headroom(cell, ByteCount(0), loan);
        }
    }

    /// Resumes a read-only log with space from the reserve, and allocates `bytes` plus the
    /// headroom. Returns whether the log serves.
    fn resume_with_loan(
        &self,
        cell: &Rc<PartitionCell>,
        loan: &mut Loan,
        bytes: ByteCount,
        now: Timestamp,
    ) -> bool {
        while self.runner.in_turn(|logs| logs.may_resume(cell.number)) && loan.extend() {
            let shortage = self.resume_one(cell, now);
            if shortage != Some(DiskError::NoSpace) {
                break;
            }
        }

        let is_serving = cell.log().state() == LogState::Serving;
        if is_serving {
            allocate_headroom(cell, bytes, loan);
        }
        is_serving
    }
}

/// Allocates `bytes` plus the headroom. Extends the loan until that succeeds or the reserve
/// gives no more.
pub(crate) fn allocate_headroom(cell: &PartitionCell, bytes: ByteCount, loan: &mut Loan) {
    while !try_allocate_headroom(cell, bytes) {
        if !loan.extend() {
            return;
        }
    }
}

/// Allocates `bytes` plus the headroom beyond the end of the log, unless `bytes` plus half the
/// headroom are still allocated. Returns `false` if there is no space.
fn try_allocate_headroom(cell: &PartitionCell, bytes: ByteCount) -> bool {
    let headroom_bytes = if cell.upkeep.is_coordinator_log.get() {
        cell.log().size().0.clamp(HEADROOM_BYTES_MIN, HEADROOM_BYTES)
    } else {
        HEADROOM_BYTES
    };
    // The first range is in the `.log` file, and the others are in the indexes.
    let ranges = cell.log().growth(ByteCount(bytes.0 + headroom_bytes));
    let (log_file, log_file_end, log_file_growth) = ranges[0];

    let needed_end = log_file_end + ByteCount(bytes.0 + headroom_bytes / 2);
    if let Some(headroom) = cell.upkeep.headroom.get()
        && headroom.segment == log_file.base
        && needed_end <= headroom.end
    {
        return true;
    }

    for (file, at, length) in ranges {
        let path = cell.directory.join(file.to_string());
        if !allocate_ahead(&path, at, length) {
            return false;
        }
    }
    let headroom = Headroom { segment: log_file.base, end: log_file_end + log_file_growth };
    cell.upkeep.headroom.set(Some(headroom));
    true
}

/// Whether the log is read-only because a write has found no space.
fn lacks_space(cell: &PartitionCell) -> bool {
    matches!(cell.log().state(), LogState::ReadOnly(Cause::Write { error: DiskError::NoSpace, .. }))
}

impl Upkeep {
    /// Refuses an append that would take space from the reserve. A log is read-only only after its
    /// own write has failed, so each log that a start opens would otherwise get some of that space.
    pub(crate) fn check_reserve(&self, cell: &Rc<PartitionCell>) -> Result<(), AppendError> {
        let Some(directory) = self.host.directory() else { return Ok(()) };
        let reserve = &directory.reserve;
        let is_refused = if cell.upkeep.is_coordinator_log.get() {
            reserve.is_lent_for_freeing()
        } else {
            reserve.is_given_up()
        };
        if !is_refused {
            return Ok(());
        }
        let reason = format!("{RESERVE} is refilled first: {}", DiskError::NoSpace);
        Err(cell.log().append_refusal().unwrap_or(AppendError::NoSpace { reason }))
    }

    /// Makes room after an append of `bytes` has found no space. Returns whether another attempt is
    /// worthwhile.
    pub(crate) async fn make_room(
        &self,
        cell: &Rc<PartitionCell>,
        bytes: ByteCount,
        loan: &mut Loan,
    ) -> bool {
        if !self.until_resumable(cell).await {
            return false;
        }
        if lacks_space(cell) {
            return self.resume_with_loan(cell, loan, bytes, now());
        }
        cell.log().append_refusal().is_none() && loan.extend()
    }

    /// Resumes a read-only log with space from the reserve. Returns whether the log serves.
    pub(crate) async fn resume_for_cut(
        &self,
        cell: &Rc<PartitionCell>,
        loan: &RefCell<Loan>,
    ) -> bool {
        if !self.until_resumable(cell).await {
            return false;
        }
        if lacks_space(cell) {
            let mut loan = loan.borrow_mut();
            loan.uncover(cell.log().unwritten_bytes());
            while self.resume_one(cell, now()) == Some(DiskError::NoSpace) {
                if !self.runner.in_turn(|logs| logs.may_resume(cell.number)) || !loan.extend() {
                    break;
                }
            }
        }
        cell.log().state() == LogState::Serving
    }

    /// Waits until the log may resume, or no longer lacks space. Returns `false` if it never does.
    async fn until_resumable(&self, cell: &Rc<PartitionCell>) -> bool {
        for _ in 0..ABORT_PAUSES_MAX {
            if self.partitions.is_stopped() || cell.is_removed() {
                return false;
            }
            if !lacks_space(cell) || self.runner.in_turn(|logs| logs.may_resume(cell.number)) {
                return true;
            }
            tokio::time::sleep(ABORT_PAUSE).await;
        }
        false
    }
}
