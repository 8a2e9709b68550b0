//! The file `uringlog-reserve`, which holds disk space that the server frees when the disk is full.
//! The server needs it because a stop, a recovery and a deletion all write before they free space.
//!
//! ```text
//! 0                        covered           + 1/8            + 1/2            full length
//! | records that only the  | a stop or start | Need::Freeing  | also Need::Serving   |
//! | journals have          |                 |                |                      |
//! ```
//!
//! The first part of the file *covers* the records that are in the journals but not yet in their
//! segments. A running server keeps that part, because a replay has to find room for those records.
//! The shards leave no more bytes unwritten than that part covers. The fractions in the diagram
//! refer to the rest of the file.
//!
//! The file is given up from its end, one piece at a time, because another program may take
//! whatever space comes free. For the same reason it stays across a stop. While any of it is given
//! up, producers are refused, so they never get its space.

mod file;
mod space;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{FallocateFlags, OFlags, fallocate};
use rustix::io::Errno;

use crate::disk::{BLOCK_BYTES, DiskError, errors};
use crate::format::root_files::RESERVE;
use crate::logger;
use crate::units::{ByteCount, u64_of};

pub use file::make_room_to_start;
pub(crate) use file::{give_up, is_usable};
pub(crate) use space::is_full;
use space::{DiskSpace, FREE_BYTES_MIN, free_bytes, is_out_of_space};
pub use space::{NO_INODES, allocate_ahead, disk_bytes, lacks_only_inodes};

/// The reserve takes this much, or half of its base size, even if records then have no room.
const ESSENTIAL_BYTES_MAX: u64 = 2 << 20;

/// Up to this size, the reserve grows into all free space except [`RECORDS_ROOM_BYTES`].
const CORE_BYTES_MAX: u64 = 16 << 20;
const RECORDS_ROOM_BYTES: u64 = 2 * FREE_BYTES_MIN;

/// Beyond its core, the reserve may be as large as the free space divided by this number. The rest
/// is needed for records and recovery.
const FREE_SPACE_DIVISOR: u64 = 4;

/// The amount that is given up or taken back at a time. XFS needs about 300 KiB of free space to
/// create a file.
const PIECE_BYTES: u64 = 512 << 10;

/// The disk is nearly full if its free space is less than its size divided by this number, and
/// also less than [`NEARLY_FULL_FREE_BYTES`].
const NEARLY_FULL_DIVISOR: u64 = 8;
const NEARLY_FULL_FREE_BYTES: u64 = 4 << 30;

/// The kind of write that needs space. It decides how much of the reserve the write may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// A write without which no space can be freed.
    Freeing,
    /// A write that clients wait for. Such writes must leave enough for [`Need::Freeing`].
    Serving,
}

/// The reserve of one data directory, shared by all threads.
#[derive(Debug)]
pub struct Reserve {
    root: PathBuf,
    /// The configured size, without the covered part. A size of 0 turns the reserve off.
    base_size: ByteCount,
    /// The part of the base size that the reserve takes even from a nearly full disk.
    core_bytes: u64,
    state: Mutex<State>,
    /// Whether `State::given_up` is above 0, for threads that must not wait for the lock.
    is_given_up: AtomicBool,
    /// Whether a live loan has freed space that [`Need::Serving`] may not have.
    is_lent_for_freeing: AtomicBool,
    is_disk_full: AtomicBool,
    is_disk_nearly_full: AtomicBool,
    free_bytes: AtomicU64,
    /// Whether a write has found no space since the last [`Reserve::look`].
    has_run_out: AtomicBool,
    /// The number of pieces that loans have ever freed.
    pieces_freed: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The length of the file when nothing is given up.
    full_length: u64,
    /// The length of the part that covers records which only the journals have.
    covered: u64,
    /// The number of bytes that were cut off the end of the file.
    given_up: u64,
    /// The number of live loans that have freed a piece of the file. The reserve takes no space
    /// back while there is such a loan.
    loans: usize,
    /// The number of those loans that are for [`Need::Freeing`].
    freeing_loans: usize,
}

/// One operation's use of the reserve. When the loan is dropped, the reserve takes back the space
/// that is still free.
#[derive(Debug)]
pub struct Loan {
    reserve: Arc<Reserve>,
    need: Need,
    purpose: &'static str,
    has_piece: bool,
    /// `Reserve::pieces_freed` before the operation's latest attempt.
    pieces_seen: u64,
}

impl Reserve {
    /// Creates a reserve of `base_size` bytes, which takes no space before [`Reserve::adopt`].
    pub fn new(root: &Path, base_size: ByteCount) -> Arc<Reserve> {
        let core_bytes_max = match disk_bytes(root) {
            Some(disk_size) => CORE_BYTES_MAX.min(disk_size.0 / FREE_SPACE_DIVISOR),
            None => CORE_BYTES_MAX,
        };
        Arc::new(Reserve {
            root: root.to_owned(),
            base_size,
            core_bytes: base_size.0.min(core_bytes_max),
            state: Mutex::default(),
            is_given_up: AtomicBool::new(false),
            is_lent_for_freeing: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            is_disk_nearly_full: AtomicBool::new(false),
            free_bytes: AtomicU64::new(DiskSpace::of(root).free_bytes),
            has_run_out: AtomicBool::new(false),
            pieces_freed: AtomicU64::new(0),
        })
    }

    /// Whether the settings ask for a reserve.
    pub fn is_wanted(&self) -> bool {
        0 < self.base_size.0
    }

    /// Takes over the file of the last run, which held `found` bytes before this start. The rest of
    /// the start has room until the returned loan is dropped.
    pub fn adopt(self: &Arc<Self>, found: ByteCount) -> Loan {
        let mut loan = self.loan(Need::Freeing, "this start");
        if !self.is_wanted() {
            file::remove(&self.root);
            return loan;
        }
        // The replay may have used up the room that was made for it.
        file::make_room(&self.root, 0, 0);
        let Some(reserved_bytes) = file::reserved_bytes(&self.root) else { return loan };

        // Serving spends only half of a complete reserve. So a file of about that size was complete
        // once, and the last run would have refilled it before it took records again.
        let was_complete = self.base_size.0 / 8 * 3 <= found.0;
        let least_bytes = if was_complete { self.base_size.0 } else { self.essential_bytes() };
        let mut state = self.state();
        state.full_length = least_bytes.max(found.0).max(reserved_bytes);
        state.given_up = state.full_length - reserved_bytes;
        if state.given_up + RECORDS_ROOM_BYTES <= free_bytes(&self.root) {
            // `maintain` reports a file system that refuses the reserve.
            let _ = self.refill(&mut state);
            state.forgive();
        }
        if 0 < state.given_up {
            loan.begin(&mut state);
        }
        self.publish(&state);
        loan
    }

    /// Brings the file to its base size plus `extra`, as far as there is room. `extra` is the most
    /// bytes of records that may be only in the journals. Returns the part of `extra` that the file
    /// covers.
    ///
    /// # Errors
    /// The file system cannot hold a reserve. The file is removed in that case.
    pub fn maintain(&self, extra: ByteCount) -> io::Result<ByteCount> {
        self.take_back();
        let mut state = self.state();
        if 0 < state.given_up || 0 < state.loans {
            return Ok(ByteCount(state.covered));
        }
        let Some(found_bytes) = file::reserved_bytes(&self.root) else { return Ok(ByteCount(0)) };
        let reserved_bytes = self.resize(found_bytes, self.base_size.0.saturating_add(extra.0))?;

        state.full_length = reserved_bytes;
        state.covered = reserved_bytes.saturating_sub(self.base_size.0).min(extra.0);
        if reserved_bytes < self.essential_bytes() && !lacks_only_inodes(&self.root) {
            state.full_length = self.essential_bytes();
            state.given_up = state.full_length - reserved_bytes;
        }
        self.publish(&state);
        Ok(ByteCount(state.covered))
    }

    /// Frees the space that a stop needs, if the disk lacks it. The file does not grow until the
    /// returned loan is dropped.
    pub fn lend_for_stop(self: &Arc<Self>) -> Loan {
        let mut loan = self.loan(Need::Freeing, "this stop");
        let mut state = self.state();
        loan.begin(&mut state);
        // A stop that fails loses nothing, whereas the next start depends on some room.
        let freed_bytes = file::make_room(&self.root, state.covered, self.essential_bytes() / 2);
        state.given_up += freed_bytes.min(state.file_length());
        state.covered = state.covered.saturating_sub(freed_bytes);
        self.publish(&state);
        loan
    }

    /// Begins a loan, which frees no space before [`Loan::extend`]. `purpose` completes the log
    /// message "... makes room for".
    pub fn loan(self: &Arc<Self>, need: Need, purpose: &'static str) -> Loan {
        let pieces_seen = self.pieces_freed.load(Ordering::Relaxed);
        Loan { reserve: self.clone(), need, purpose, has_piece: false, pieces_seen }
    }

    /// Takes back the space that was given up, as far as there is room. Returns `false` if some of
    /// it is still missing and may come back later.
    pub fn take_back(&self) -> bool {
        if !self.is_given_up.load(Ordering::Relaxed) {
            return true;
        }
        let mut state = self.state();
        if state.given_up == 0 {
            return true;
        }
        if 0 < state.loans {
            return false;
        }

        match self.refill(&mut state) {
            Ok(()) => logger::warn!("{RESERVE} has its space back"),
            // Somebody has removed the file to free space. The next `maintain` creates it anew.
            Err(error) if error.kind() == io::ErrorKind::NotFound => *state = State::default(),
            Err(error) if is_temporary(&error) && !lacks_only_inodes(&self.root) => {
                // Producers need not wait for space that covers no records.
                let needed_length = state.covered + self.base_size.0;
                let unneeded_bytes = state.full_length.saturating_sub(needed_length);
                let forgiven_bytes = unneeded_bytes.min(state.given_up);
                state.full_length -= forgiven_bytes;
                state.given_up -= forgiven_bytes;
            }
            // Producers must not wait for space that may never come. `maintain` goes on trying.
            Err(error) => {
                logger::warn!("{RESERVE} stays smaller for now: {error}");
                state.forgive();
            }
        }
        self.publish(&state);
        state.given_up == 0
    }

    /// Whether all the space that `need` may have is given up, and cannot be taken back.
    pub fn is_spent(&self, need: Need) -> bool {
        let is_restored = self.take_back();
        !is_restored && self.available(&self.state(), need) == 0
    }

    /// Whether space that is free now belongs to the reserve, so that producers must not have it.
    pub fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::Relaxed)
    }

    /// Whether space that is free now is for [`Need::Freeing`], so that groups must not have it.
    pub fn is_lent_for_freeing(&self) -> bool {
        self.is_lent_for_freeing.load(Ordering::Relaxed)
    }

    /// Records that a write has found no space. Under a quota, `statvfs` does not show that.
    pub fn note_no_space(&self) {
        self.has_run_out.store(true, Ordering::Relaxed);
    }

    /// Checks whether the disk is full, and returns `true` if so. The check asks the file system
    /// and may block, so no shard calls it.
    pub fn look(&self) -> bool {
        let DiskSpace { free_bytes, disk_bytes } = DiskSpace::of(&self.root);
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        let has_run_out = self.has_run_out.swap(false, Ordering::Relaxed);
        // The disk counts as full until the reserve has its space back.
        let is_full = !self.take_back() || has_run_out || free_bytes < FREE_BYTES_MIN;
        let is_low = free_bytes < NEARLY_FULL_FREE_BYTES.min(disk_bytes / NEARLY_FULL_DIVISOR);
        self.is_disk_full.store(is_full, Ordering::Relaxed);
        self.is_disk_nearly_full.store(is_full || is_low, Ordering::Relaxed);
        is_full
    }

    /// The free space at the last [`Reserve::look`], or else at the start.
    pub fn free_space(&self) -> ByteCount {
        ByteCount(self.free_bytes.load(Ordering::Relaxed))
    }

    /// Whether the last [`Reserve::look`] found the disk full, or the reserve lacks space now.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed) || self.is_given_up()
    }

    /// Whether the last [`Reserve::look`] found the disk full, or so nearly full that logs should
    /// make room.
    pub fn is_disk_nearly_full(&self) -> bool {
        self.is_disk_nearly_full.load(Ordering::Relaxed)
    }

    /// The size without which freeing is not safe.
    fn essential_bytes(&self) -> u64 {
        ESSENTIAL_BYTES_MAX.min(self.core_bytes.div_ceil(2))
    }

    /// The length that the file keeps against `need`. For [`Need::Serving`] it does not fall with
    /// the length of the file, or each run would spend half of what the last one has left.
    fn kept_length(&self, state: &State, need: Need) -> u64 {
        let base_bytes = (state.full_length - state.covered).min(self.base_size.0);
        let kept_bytes = match need {
            Need::Freeing => base_bytes / 8,
            Need::Serving => base_bytes.max(self.core_bytes) / 2,
        };
        state.covered + kept_bytes
    }

    /// The number of bytes that may still be given up for `need`.
    fn available(&self, state: &State, need: Need) -> u64 {
        state.file_length().saturating_sub(self.kept_length(state, need))
    }

    /// Shows a changed state to the threads that must not wait for the lock.
    fn publish(&self, state: &State) {
        let is_given_up = 0 < state.given_up;
        let is_beyond_serving = state.file_length() < self.kept_length(state, Need::Serving);
        let is_lent_for_freeing = is_given_up && 0 < state.freeing_loans && is_beyond_serving;
        self.is_given_up.store(is_given_up, Ordering::Relaxed);
        self.is_lent_for_freeing.store(is_lent_for_freeing, Ordering::Relaxed);
    }

    /// Brings a file that holds `reserved_bytes` towards `requested_bytes`, and returns what it
    /// holds.
    fn resize(&self, reserved_bytes: u64, requested_bytes: u64) -> io::Result<u64> {
        // The last run may have had other settings.
        if requested_bytes < reserved_bytes {
            return Ok(reserved_bytes - give_up(&self.root, reserved_bytes - requested_bytes));
        }

        let free_bytes = free_bytes(&self.root);
        let spare_bytes =
            reserved_bytes.saturating_add(free_bytes).saturating_sub(RECORDS_ROOM_BYTES);
        let least_bytes = spare_bytes.clamp(self.essential_bytes(), self.core_bytes);
        let target_bytes = requested_bytes.min(least_bytes.max(free_bytes / FREE_SPACE_DIVISOR));
        if target_bytes <= reserved_bytes {
            return Ok(reserved_bytes);
        }
        match file::allocate(&self.root, target_bytes) {
            Ok(()) => Ok(target_bytes),
            // The file stays: records may depend on the space that it holds already, and a full
            // disk is a temporary condition.
            Err(error) if 0 < reserved_bytes || is_out_of_space(&error) => Ok(reserved_bytes),
            Err(error) => {
                file::remove(&self.root);
                Err(error)
            }
        }
    }

    /// Grows the file back to its full length, one piece at a time. The pieces shrink to what is
    /// free, or other programs would get the rest of a piece.
    fn refill(&self, state: &mut State) -> io::Result<()> {
        if state.given_up == 0 {
            return Ok(());
        }
        let flags = if state.file_length() == 0 { OFlags::CREATE } else { OFlags::empty() };
        let file = file::open(&self.root, flags)?;
        let mut piece_bytes = PIECE_BYTES;
        while 0 < state.given_up {
            let bytes = state.given_up.min(piece_bytes);
            match fallocate(&file, FallocateFlags::empty(), state.file_length(), bytes) {
                Ok(()) => state.given_up -= bytes,
                Err(Errno::NOSPC | Errno::DQUOT) if u64_of(BLOCK_BYTES) < piece_bytes => {
                    piece_bytes /= 2;
                }
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn file_length(&self) -> u64 {
        self.full_length - self.given_up
    }

    /// Takes the present length of the file as its full length.
    fn forgive(&mut self) {
        self.full_length = self.file_length();
        self.covered = self.covered.min(self.full_length);
        self.given_up = 0;
    }
}

impl Loan {
    /// Makes room for another attempt. It frees one more piece of the reserve, or else shares those
    /// that other loans have freed since the last attempt began. Returns `false` if the loan's
    /// [`Need`] may have no more, if free blocks would not help, or if the file cannot be
    /// shortened.
    pub fn extend(&mut self) -> bool {
        let reserve = self.reserve.clone();
        let mut state = reserve.state();
        let piece_bytes = reserve.available(&state, self.need).min(PIECE_BYTES);
        if piece_bytes == 0 {
            return self.share(&mut state);
        }
        if lacks_only_inodes(&reserve.root) {
            return false;
        }
        if state.given_up == 0 {
            logger::warn!("the disk is full: {RESERVE} makes room for {}", self.purpose);
        }

        // The piece is counted first, because the file is shorter even if its sync fails.
        state.given_up += piece_bytes;
        self.begin(&mut state);
        reserve.publish(&state);

        if let Err(error) = file::shorten(&reserve.root, state.file_length()) {
            logger::warn!("cannot use {RESERVE}: {error}");
            return false;
        }
        self.pieces_seen = reserve.pieces_freed.fetch_add(1, Ordering::Relaxed) + 1;
        true
    }

    /// Operations that fail together each ask for a piece, and there may be more of them than
    /// pieces. The last ones then get none, although the others have just made room for all.
    fn share(&mut self, state: &mut State) -> bool {
        let pieces_freed = self.reserve.pieces_freed.load(Ordering::Relaxed);
        let is_for_this_need = self.reserve.kept_length(state, self.need) <= state.file_length();
        if self.pieces_seen == pieces_freed || !is_for_this_need {
            return false;
        }
        self.pieces_seen = pieces_freed;
        self.begin(state);
        self.reserve.publish(state);
        true
    }

    /// Frees the part of the file that covers these unwritten bytes, which the caller writes next.
    /// That space does not come back with the end of the loan.
    pub(crate) fn uncover(&mut self, unwritten: ByteCount) {
        let mut state = self.reserve.state();
        let bytes = unwritten.0.min(state.covered).min(state.file_length());
        if bytes == 0 {
            return;
        }
        state.covered -= bytes;
        state.full_length -= bytes;
        if let Err(error) = file::shorten(&self.reserve.root, state.file_length()) {
            logger::warn!("cannot use {RESERVE}: {error}");
        }
    }

    /// Keeps the reserve from taking space back until the loan is dropped.
    fn begin(&mut self, state: &mut State) {
        if !self.has_piece {
            self.has_piece = true;
            state.loans += 1;
            state.freeing_loans += usize::from(self.need == Need::Freeing);
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if !self.has_piece {
            return;
        }
        let mut state = self.reserve.state();
        state.loans -= 1;
        state.freeing_loans -= usize::from(self.need == Need::Freeing);
        drop(state);
        self.reserve.take_back();
        self.reserve.publish(&self.reserve.state());
    }
}

fn is_temporary(error: &io::Error) -> bool {
    let Some(error) = errors::of_io(error) else { return false };
    error.is_shortage() || matches!(error, DiskError::Transient(_))
}
