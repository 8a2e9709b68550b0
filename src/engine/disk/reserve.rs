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
//! A running server gives the file up from its end, one piece at a time, because another program
//! may take whatever space comes free.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{FallocateFlags, OFlags, StatVfs, fallocate};
use rustix::io::Errno;

use crate::disk::fs::{self, File};
use crate::disk::plain::file_system_type;
use crate::disk::{BLOCK_BYTES, DiskError, errors};
use crate::format::root_files::RESERVE;
use crate::logger;
use crate::units::{ByteCount, Position, u64_of};

/// The reserve may be as large as the free space divided by this number. The rest is needed for
/// records and recovery.
const FREE_SPACE_DIVISOR: u64 = 4;

/// The reserve takes this much even if records then have no room. Each start makes the reserve
/// anew, so it would otherwise dwindle on a disk that stays full.
const HELD_BYTES_MIN: u64 = 1 << 20;

/// The amount that is given up or taken back at a time. XFS needs about 300 KiB of free space to
/// create a file.
const PIECE_BYTES: u64 = 512 << 10;

/// With less free space than this, the disk counts as full.
const FREE_BYTES_MIN: u64 = 2 << 20;

/// The disk is nearly full if its free space is less than its size divided by this number, and
/// also less than [`NEARLY_FULL_FREE_BYTES`].
const NEARLY_FULL_DIVISOR: u64 = 8;
const NEARLY_FULL_FREE_BYTES: u64 = 4 << 30;

/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

const XFS_MAGIC: u32 = 0x5846_5342;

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
    state: Mutex<State>,
    /// Whether `State::given_up` is above 0, for threads that must not wait for the lock.
    is_given_up: AtomicBool,
    is_disk_full: AtomicBool,
    is_disk_nearly_full: AtomicBool,
    free_bytes: AtomicU64,
    /// Whether a write has found no space since the last [`Reserve::look`].
    has_run_out: AtomicBool,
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
}

struct DiskSpace {
    free_bytes: u64,
    disk_bytes: u64,
}

/// One operation's use of the reserve. When the loan is dropped, the reserve takes back the space
/// that is still free.
#[derive(Debug)]
pub struct Loan {
    reserve: Arc<Reserve>,
    need: Need,
    purpose: &'static str,
    has_piece: bool,
}

impl Reserve {
    /// Creates a reserve of `base_size` bytes, which takes no space before [`Reserve::hold`].
    pub fn new(root: &Path, base_size: ByteCount) -> Arc<Reserve> {
        Arc::new(Reserve {
            root: root.to_owned(),
            base_size,
            state: Mutex::default(),
            is_given_up: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            is_disk_nearly_full: AtomicBool::new(false),
            free_bytes: AtomicU64::new(DiskSpace::of(root).free_bytes),
            has_run_out: AtomicBool::new(false),
        })
    }

    /// Whether the settings ask for a reserve.
    pub fn is_wanted(&self) -> bool {
        0 < self.base_size.0
    }

    /// Grows the file to its base size plus `extra`, as far as there is room. `extra` is the most
    /// bytes of records that may be only in the journals. Returns the part of `extra` that the file
    /// covers.
    ///
    /// # Errors
    /// The file system cannot hold a reserve. The file is removed in that case.
    pub fn hold(&self, extra: ByteCount) -> io::Result<ByteCount> {
        self.take_back();
        let mut state = self.state();
        if 0 < state.given_up {
            return Ok(ByteCount(state.covered));
        }

        // A copy of the directory may have made the file sparse, or put something else there.
        let mut held_bytes = match fs::symlink_metadata(self.path()) {
            Ok(metadata) if metadata.is_file() => {
                metadata.len().min(metadata.blocks() * SECTOR_BYTES)
            }
            Ok(_) => return Ok(ByteCount(0)),
            Err(_) => 0,
        };

        let requested_bytes = self.base_size.0.saturating_add(extra.0);
        let free_bytes = free_bytes(&self.root);
        let least_bytes = HELD_BYTES_MIN.min(held_bytes.saturating_add(free_bytes));
        let target_bytes = requested_bytes.min(least_bytes.max(free_bytes / FREE_SPACE_DIVISOR));
        let useful_bytes_min = self.base_size.0.min(PIECE_BYTES);
        if held_bytes < target_bytes && useful_bytes_min <= target_bytes {
            match self.allocate(target_bytes) {
                Ok(()) => held_bytes = target_bytes,
                // The file stays: records may depend on the space that it holds already, and a
                // full disk is a temporary condition.
                Err(error) if 0 < held_bytes || is_out_of_space(&error) => {}
                Err(error) => {
                    remove(&self.root);
                    return Err(error);
                }
            }
        }

        state.full_length = held_bytes;
        state.covered = held_bytes.saturating_sub(self.base_size.0).min(extra.0);
        Ok(ByteCount(state.covered))
    }

    /// Begins a loan, which frees no space before [`Loan::extend`]. `purpose` completes the log
    /// message "... makes room for".
    pub fn loan(self: &Arc<Self>, need: Need, purpose: &'static str) -> Loan {
        Loan { reserve: self.clone(), need, purpose, has_piece: false }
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
            // Somebody has removed the file to free space. The next `hold` creates it anew.
            Err(error) if error.kind() == io::ErrorKind::NotFound => *state = State::default(),
            Err(error) if is_temporary(&error) => return false,
            // Producers must not wait for space that may never come. `hold` goes on trying.
            Err(error) => {
                logger::warn!("{RESERVE} stays smaller for now: {error}");
                state.full_length -= state.given_up;
                state.given_up = 0;
            }
        }
        self.is_given_up.store(false, Ordering::Relaxed);
        true
    }

    /// Whether all the space that `need` may have is given up, and cannot be taken back.
    pub fn is_spent(&self, need: Need) -> bool {
        let is_restored = self.take_back();
        !is_restored && self.state().available(need) == 0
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
        let is_full = if has_run_out || free_bytes < FREE_BYTES_MIN {
            true
        } else {
            // The disk counts as full until the reserve has its space back.
            !self.take_back()
        };
        let is_low = free_bytes < NEARLY_FULL_FREE_BYTES.min(disk_bytes / NEARLY_FULL_DIVISOR);
        self.is_disk_full.store(is_full, Ordering::Relaxed);
        self.is_disk_nearly_full.store(is_full || is_low, Ordering::Relaxed);
        is_full
    }

    /// The free space at the last [`Reserve::look`], or else at the start.
    pub fn free_space(&self) -> ByteCount {
        ByteCount(self.free_bytes.load(Ordering::Relaxed))
    }

    /// Whether the last [`Reserve::look`] found the disk full.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }

    /// Whether the last [`Reserve::look`] found the disk full, or so nearly full that logs should
    /// make room.
    pub fn is_disk_nearly_full(&self) -> bool {
        self.is_disk_nearly_full.load(Ordering::Relaxed)
    }

    /// Removes the file, so that the server has room to stop.
    pub fn release(&self) {
        let mut state = self.state();
        *state = State { loans: state.loans, ..State::default() };
        self.is_given_up.store(false, Ordering::Relaxed);
        remove(&self.root);
    }

    /// Grows the file back to its full length, one piece at a time. The pieces shrink to what is
    /// free, or other programs would get the rest of a piece.
    fn refill(&self, state: &mut State) -> io::Result<()> {
        let file = self.open(OFlags::empty())?;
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

    /// Creates the file if it is missing, and durably gives it the blocks for `length` bytes.
    fn allocate(&self, length: u64) -> io::Result<()> {
        let file = self.open(OFlags::CREATE)?;
        fallocate(&file, FallocateFlags::empty(), 0, length)?;
        file.sync_all()?;
        fs::sync_directory(&self.root)
    }

    fn shorten(&self, length: u64) -> io::Result<()> {
        let file = self.open(OFlags::empty())?;
        let is_xfs = file_system_type(&self.root) == Some(XFS_MAGIC);
        file.set_len(length)?;
        // Other file systems reuse freed blocks only after a commit. XFS offers them at once, so a
        // sync would only give other programs the time to take them.
        if is_xfs { Ok(()) } else { file.sync_all() }
    }

    fn open(&self, extra_flags: OFlags) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | extra_flags;
        Ok(fs::open_flags(self.path(), flags)?)
    }

    fn path(&self) -> PathBuf {
        self.root.join(RESERVE)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskSpace {
    /// A file system that tells no size counts as endless.
    fn of(root: &Path) -> DiskSpace {
        match fs::statvfs(root) {
            Ok(stats) if 0 < stats.f_blocks => DiskSpace {
                free_bytes: available_bytes(&stats),
                disk_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
            },
            _ => DiskSpace { free_bytes: u64::MAX, disk_bytes: 0 },
        }
    }
}

impl State {
    fn file_length(&self) -> u64 {
        self.full_length - self.given_up
    }

    /// The number of bytes that may still be given up for `need`.
    fn available(&self, need: Need) -> u64 {
        let base_bytes = self.full_length - self.covered;
        let kept_bytes = match need {
            Need::Freeing => base_bytes / 8,
            Need::Serving => base_bytes / 2,
        };
        (base_bytes - kept_bytes).saturating_sub(self.given_up)
    }
}

impl Loan {
    /// Frees one more piece of the reserve. Returns `false` if the loan's [`Need`] may have no
    /// more, if free blocks would not help, or if the file cannot be shortened.
    pub fn extend(&mut self) -> bool {
        let mut state = self.reserve.state();
        let piece_bytes = state.available(self.need).min(PIECE_BYTES);
        if piece_bytes == 0 || lacks_only_inodes(&self.reserve.root) {
            return false;
        }
        if state.given_up == 0 {
            logger::warn!("the disk is full: {RESERVE} makes room for {}", self.purpose);
        }

        // The piece is counted first, because the file is shorter even if its sync fails.
        state.given_up += piece_bytes;
        if !self.has_piece {
            self.has_piece = true;
            state.loans += 1;
        }
        self.reserve.is_given_up.store(true, Ordering::Relaxed);

        if let Err(error) = self.reserve.shorten(state.file_length()) {
            logger::warn!("cannot use {RESERVE}: {error}");
            return false;
        }
        true
    }

    /// Frees the part of the file that covers these unwritten bytes, which the caller writes next.
    /// That space does not come back with the end of the loan.
    pub(crate) fn uncover(&mut self, unwritten: ByteCount) {
        let mut state = self.reserve.state();
        let bytes = unwritten.0.min(state.covered);
        if bytes == 0 {
            return;
        }
        state.covered -= bytes;
        state.full_length -= bytes;
        if let Err(error) = self.reserve.shorten(state.file_length()) {
            logger::warn!("cannot use {RESERVE}: {error}");
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if self.has_piece {
            self.reserve.state().loans -= 1;
            self.reserve.take_back();
        }
    }
}

/// Gives a file the blocks of a range without changing its length or its bytes, so that a later
/// write there needs no free space.
///
/// Returns `false` if there is no room for the blocks. Any other failure counts as success, because
/// the write itself will show whether that failure matters.
pub fn allocate_ahead(path: &Path, at: Position, bytes: ByteCount) -> bool {
    let result = fs::open_flags(path, OFlags::WRONLY)
        .and_then(|file| fallocate(file, FallocateFlags::KEEP_SIZE, at.0, bytes.0));
    match result {
        Ok(()) => true,
        Err(errno) => !is_out_of_space(&errno.into()),
    }
}

/// The size of a directory's file system, if that tells one.
pub fn disk_bytes(directory: &Path) -> Option<ByteCount> {
    let DiskSpace { disk_bytes, .. } = DiskSpace::of(directory);
    (0 < disk_bytes).then_some(ByteCount(disk_bytes))
}

/// Removes the reserve's file if the disk has too little free space for it. A starting server calls
/// this before it writes anything.
pub fn release_if_short(root: &Path) {
    let Ok(metadata) = fs::symlink_metadata(root.join(RESERVE)) else { return };
    if metadata.is_file() && free_bytes(root) / FREE_SPACE_DIVISOR < metadata.len() {
        logger::warn!("the disk is nearly full: {RESERVE} makes room for this start");
        remove(root);
    }
}

/// Whether a directory's file system has too little free space for any reserve.
pub(crate) fn is_full(root: &Path) -> bool {
    DiskSpace::of(root).free_bytes < FREE_BYTES_MIN
}

/// Removes the reserve's file. An error is ignored: the next write fails too, and reports why.
fn remove(root: &Path) {
    let path = root.join(RESERVE);
    if fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_file()) {
        let _ = fs::remove_file(path);
    }
}

fn is_out_of_space(error: &io::Error) -> bool {
    errors::of_io(error) == Some(DiskError::NoSpace)
}

fn is_temporary(error: &io::Error) -> bool {
    let Some(error) = errors::of_io(error) else { return false };
    error.is_shortage() || matches!(error, DiskError::Transient(_))
}

/// Whether the file system has free blocks but no free inode. The kernel reports that as `ENOSPC`
/// too, but more free blocks would not help.
fn lacks_only_inodes(root: &Path) -> bool {
    let Ok(stats) = fs::statvfs(root) else { return false };
    let lacks_inodes = 0 < stats.f_files && stats.f_ffree == 0;
    lacks_inodes && FREE_BYTES_MIN <= available_bytes(&stats)
}

/// The free space for a reserve. A file system that cannot tell has none.
fn free_bytes(root: &Path) -> u64 {
    fs::statvfs(root).map_or(0, |stats| available_bytes(&stats))
}

fn available_bytes(stats: &StatVfs) -> u64 {
    stats.f_bavail.saturating_mul(stats.f_frsize)
}
