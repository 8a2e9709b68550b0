//! What a shard does while the disk is full: it deletes what it may without waiting, and spends the
//! reserve on the few writes that freeing space and reading depend on.

use std::rc::Rc;
use std::time::Duration;

use crate::disk::DiskError;
use crate::disk::reserve::{Loan, Need, allocate_ahead};
use crate::log::{Cause, LogState, OpenError, RemoteUse};
use crate::logger;
use crate::shard::engine::Core;
use crate::shard::engine::now;
use crate::shard::partition::Partition;
use crate::shard::partition::PartitionCell;
use crate::units::{ByteCount, Timestamp, u64_of};

/// Blocks that are allocated beyond the end of a log which has to take appends on a full disk. No
/// other program can take these. They are renewed when half are used.
const HEADROOM_BYTES: u64 = 128 << 10;

/// A coordinator's log gets as much as it has, but at least this: most are hardly used.
const HEADROOM_BYTES_MIN: u64 = 16 << 10;

/// After so many looks at a full disk, retention no longer waits for `log.initial.task.delay.ms`.
/// That is the time to correct a wrong retention, which a short lack of space must not end.
pub(super) const FULL_LOOKS_MAX: u32 = 10;

impl Core {
    /// Runs about once a second. While the disk is full, retention does not wait for its interval,
    /// nor deleted files for their delay.
    pub(super) fn relieve_full_disk(&self, now: Timestamp) {
        let cells = self.active_cells();
        let reserve = self.background.reserve.get();
        let has_run_out = cells.iter().any(|cell| lacks_space(cell));
        if let Some(reserve) = reserve.filter(|_| has_run_out) {
            reserve.note_no_space();
        }
        let is_full = has_run_out || reserve.is_some_and(|it| it.is_disk_full());
        let looks = if is_full { self.background.full_looks.get().saturating_add(1) } else { 0 };
        let was_full = 0 < self.background.full_looks.replace(looks);
        let cells = if is_full || was_full { self.cells() } else { cells };
        if FULL_LOOKS_MAX <= looks && !self.background.has_retained.get() {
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
                self.change(cell, |log| log.roll_if_unreadable(now));
                self.delete_expired(cell, !self.background.has_retained.get(), now);
            }
        }
        if let Some(reserve) = reserve.filter(|it| is_full && it.is_wanted()) {
            let mut loan = reserve.loan(Need::Serving, "groups and transactions");
            for cell in cells.iter().filter(|cell| cell.is_coordinators.get()) {
                self.keep_writable(cell, &mut loan, now);
            }
        }
    }

    /// Takes back what was given up of the reserve; whether that was all of it.
    pub(super) fn take_back_reserve(&self) -> bool {
        self.background.reserve.get().is_none_or(|it| it.take_back())
    }

    /// Deletes all segments of a read-only log, which cannot roll.
    pub(super) fn delete_all(&self, cell: &Rc<PartitionCell>, now: Timestamp) {
        let count = u64_of(cell.log().segments().filter(|it| 0 < it.size.0).count());
        let start = cell.log().cursors().log_start;
        if cell.log().remote_use() != RemoteUse::Off {
            let end = cell.log().cursors().log_end;
            // Records beyond the high watermark are refused, and the start then moves afterwards.
            let _ = cell.log_mut().advance_log_start(end);
            self.store_log_start(cell);
        }
        let mut loan = self.loan(Need::Freeing, "the deletion of an active segment");
        while self.in_turn(|logs| logs.may_resume(cell.number)) {
            match self.blocking(cell.number, |disk| cell.log_mut().delete_all(disk, now)) {
                Ok(()) => {
                    self.stats.segments_deleted.add(count);
                    self.sealed.borrow_mut().forget(cell.number);
                    break;
                }
                Err(OpenError::Disk { error, .. })
                    if error.is_shortage() && cell.log().can_sync_segments() =>
                {
                    if error != DiskError::NoSpace || !loan.as_mut().is_some_and(Loan::extend) {
                        break;
                    }
                }
                Err(error) => {
                    let partition = cell.directory.display();
                    logger::error!(%partition, %error, "cannot delete expired segments");
                    self.note_unsynced(cell);
                    break;
                }
            }
        }
        let offsets = cell.log().cursors().log_start.0 - start.0;
        self.background.retention_log.borrow_mut().note(cell, offsets);
        self.in_turn(|logs| logs.follow_up(cell.number, now));
        self.queue_housekeeping(cell);
    }

    /// Readers of a compaction's segments wait until all its names are changed.
    fn finish_swap(&self, cell: &PartitionCell) {
        if !cell.log().is_swap_interrupted() {
            return;
        }
        let Some(mut loan) = self.loan(Need::Freeing, "the end of a compaction") else { return };
        while cell.log().can_continue_swap() && loan.extend() {
            let plan = cell.log_mut().continue_swap();
            self.complete(self.blocking(cell.number, |disk| disk.run(plan)));
        }
    }

    /// A tiered log deletes no segment until its epochs say where it starts.
    fn store_log_start(&self, cell: &PartitionCell) {
        if !cell.log().has_unwritten_log_start() {
            return;
        }
        let Some(mut loan) = self.loan(Need::Freeing, "the start of a tiered log") else { return };
        while cell.log().has_unwritten_log_start() && loan.extend() {
            let plan = cell.log_mut().retry_epochs();
            self.complete(self.blocking(cell.number, |disk| disk.run(plan)));
        }
    }

    /// Uploaded segments stay on the disk until the catalog lists them.
    fn store_catalog(&self, cell: &PartitionCell) {
        if !cell.log().catalog_lacks_room() {
            return;
        }
        let Some(mut loan) = self.loan(Need::Freeing, "the catalog of a bucket") else { return };
        while cell.log().catalog_lacks_room() && loan.extend() {
            let plan = cell.log_mut().retry_catalog();
            self.complete(self.blocking(cell.number, |disk| disk.run(plan)));
        }
    }

    /// A group cannot form or commit without its coordinator's log, so its consumers would stop.
    /// The headroom comes before the first failure if it can: a resume writes several files, and
    /// may lose each piece of the reserve to another program.
    fn keep_writable(&self, cell: &Rc<PartitionCell>, loan: &mut Loan, now: Timestamp) {
        if lacks_space(cell) {
            self.resume_on(cell, loan, ByteCount(0), now);
        } else if cell.log().state() == LogState::Serving {
            while !cell.allocate_headroom(ByteCount(0)) && loan.extend() {}
        }
    }

    /// Resumes a read-only log in space from the reserve, with headroom for so many bytes. Returns
    /// whether it serves.
    fn resume_on(
        &self,
        cell: &Rc<PartitionCell>,
        loan: &mut Loan,
        bytes: ByteCount,
        now: Timestamp,
    ) -> bool {
        let is_serving = || cell.log().state() == LogState::Serving;
        while self.in_turn(|logs| logs.may_resume(cell.number)) && loan.extend() {
            if self.resume_one(cell, now) != Some(DiskError::NoSpace) {
                break;
            }
        }
        while is_serving() && !cell.allocate_headroom(bytes) && loan.extend() {}
        is_serving()
    }

    fn loan(&self, need: Need, purpose: &'static str) -> Option<Loan> {
        self.background.reserve.get().map(|it| it.loan(need, purpose))
    }
}

impl PartitionCell {
    /// Whether the blocks for so many more bytes are allocated.
    fn allocate_headroom(&self, bytes: ByteCount) -> bool {
        let headroom = match self.is_coordinators.get() {
            true => self.log().size().0.clamp(HEADROOM_BYTES_MIN, HEADROOM_BYTES),
            false => HEADROOM_BYTES,
        };
        let growth = self.log().growth(ByteCount(bytes.0 + headroom));
        let (log, at, length) = growth[0];
        let needed = at + ByteCount(bytes.0 + headroom / 2);
        if self.headroom.get().is_some_and(|(base, end)| base == log.base && needed <= end) {
            return true;
        }
        let is_allocated = growth.into_iter().all(|(file, at, length)| {
            allocate_ahead(&self.directory.join(file.to_string()), at, length)
        });
        if is_allocated {
            self.headroom.set(Some((log.base, at + length)));
        }
        is_allocated
    }
}

fn lacks_space(cell: &PartitionCell) -> bool {
    matches!(cell.log().state(), LogState::ReadOnly(Cause::Write { error: DiskError::NoSpace, .. }))
}

/// A failed append is aborted in the journal before its log resumes. That is awaited in so many
/// pauses of this length, at most.
const ABORT_PAUSES_MAX: u32 = 500;
const ABORT_PAUSE: Duration = Duration::from_millis(10);

impl Partition {
    /// Marks the log as a coordinator's, which takes appends at the reserve's cost.
    pub(crate) fn keep_writable(&self) {
        self.cell.is_coordinators.set(true);
    }

    /// Allocates the blocks for so many more bytes and the headroom, as far as there is space.
    pub(crate) fn allocate_headroom(&self, bytes: ByteCount, loan: &mut Loan) {
        while !self.cell.allocate_headroom(bytes) && loan.extend() {}
    }

    /// After an append of so many bytes has found no space: makes room for another attempt.
    /// Returns whether that is worthwhile.
    pub(crate) async fn make_room(&self, bytes: ByteCount, loan: &mut Loan) -> bool {
        let Partition { core, cell, .. } = self;
        for _ in 0..ABORT_PAUSES_MAX {
            if core.is_stopped() || cell.is_removed() {
                return false;
            }
            if !lacks_space(cell) {
                return cell.log().append_refusal().is_none() && loan.extend();
            }
            if core.in_turn(|logs| logs.may_resume(cell.number)) {
                return core.resume_on(cell, loan, bytes, now());
            }
            tokio::time::sleep(ABORT_PAUSE).await;
        }
        false
    }
}
