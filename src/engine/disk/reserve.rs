//! `uringlog-reserve`: space that the server holds while it runs, and gives up itself. A stop, a
//! recovery and a deletion all write before they free anything.
//!
//! ```text
//! 0                        covered           + 1/8            + 1/2                  whole
//! | records that only the  | a stop or start | Need::Freeing  | also Need::Serving   |
//! | journals have          |                 |                |                      |
//! ```
//!
//! A running server gives the file up from its end, a piece at a time, because another program may
//! take whatever comes free. The covered part stays: a replay has to find room for those records,
//! and the shards leave no more unwritten than it covers.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{FallocateFlags, OFlags, fallocate};

use crate::disk::fs::{self, File};
use crate::disk::plain::file_system_type;
use crate::disk::{DiskError, errors};
use crate::format::root_files::RESERVE;
use crate::logger;
use crate::units::{ByteCount, Position};

/// With less free space than so many reserves, the space is needed for records and recovery.
const ROOM_FACTOR: u64 = 4;

/// What is given up or taken back at a time. XFS wants about 300 KiB free to create a file.
const PIECE_BYTES: u64 = 512 << 10;

/// With less free space the disk counts as full.
const FREE_BYTES_MIN: u64 = 2 << 20;

/// The disk is nearly full if less than this fraction of it is free, and less than these bytes.
const AMPLE_FRACTION: u64 = 8;
const AMPLE_BYTES: u64 = 4 << 30;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

const XFS: u32 = 0x5846_5342;

/// What space is needed for, which decides how much of the reserve it may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// A write without which no space can be freed.
    Freeing,
    /// A write that clients wait for. These must leave enough for the others.
    Serving,
}

/// The reserve of one data directory, shared by all threads.
#[derive(Debug)]
pub struct Reserve {
    root: PathBuf,
    /// Its size without the covered part; 0 turns it off.
    bytes: ByteCount,
    state: Mutex<State>,
    /// Whether `State::given_up` is not 0, for those who must not wait for the lock.
    is_given_up: AtomicBool,
    is_disk_full: AtomicBool,
    is_disk_nearly_full: AtomicBool,
    /// Whether a write has found no space since the last [`Reserve::look`].
    has_run_out: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The length of the file when nothing is given up.
    whole: u64,
    covered: u64,
    given_up: u64,
    /// Loans that have had a piece. Nothing is taken back while there is one.
    loans: usize,
}

/// One operation's use of the reserve. When it is dropped, what is still free is taken back.
#[derive(Debug)]
pub struct Loan {
    reserve: Arc<Reserve>,
    need: Need,
    purpose: &'static str,
    has_piece: bool,
}

impl Reserve {
    /// Holds nothing before [`Reserve::hold`].
    pub fn new(root: &Path, bytes: ByteCount) -> Arc<Reserve> {
        Arc::new(Reserve {
            root: root.to_owned(),
            bytes,
            state: Mutex::default(),
            is_given_up: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            is_disk_nearly_full: AtomicBool::new(false),
            has_run_out: AtomicBool::new(false),
        })
    }

    /// Whether the settings ask for a reserve.
    pub fn is_wanted(&self) -> bool {
        0 < self.bytes.0
    }

    /// Gives the file its size, and up to `extra` more, as far as there is room. Returns how much
    /// of `extra` it covers.
    ///
    /// # Errors
    /// Those of a file system that cannot hold a reserve; nothing is left of the file then.
    pub fn hold(&self, extra: ByteCount) -> io::Result<ByteCount> {
        self.take_back();
        let mut state = self.state();
        if 0 < state.given_up {
            return Ok(ByteCount(state.covered));
        }
        let mut held = match fs::symlink_metadata(self.path()) {
            // A copy may have made it sparse, or put something else in its place.
            Ok(found) if found.is_file() => found.len().min(found.blocks() * BLOCK_BYTES),
            Ok(_) => return Ok(ByteCount(0)),
            Err(_) => 0,
        };
        let wanted = self.bytes.0.saturating_add(extra.0).min(free_bytes(&self.root) / ROOM_FACTOR);
        if held < wanted && self.bytes.0.min(PIECE_BYTES) <= wanted {
            match self.allocate(wanted) {
                Ok(()) => held = wanted,
                // Records may depend on what it holds already, and a full disk passes.
                Err(error) if 0 < held || is_out_of_space(&error) => {}
                Err(error) => {
                    remove(&self.root);
                    return Err(error);
                }
            }
        }
        state.whole = held;
        state.covered = held.saturating_sub(self.bytes.0).min(extra.0);
        Ok(ByteCount(state.covered))
    }

    /// Gives up nothing before [`Loan::extend`]. `purpose` completes "it makes room for".
    pub fn loan(self: &Arc<Self>, need: Need, purpose: &'static str) -> Loan {
        Loan { reserve: self.clone(), need, purpose, has_piece: false }
    }

    /// Takes back what was given up, as far as there is room. Returns whether nothing is left
    /// to wait for.
    pub fn take_back(&self) -> bool {
        if !self.is_given_up.load(Ordering::Relaxed) {
            return true;
        }
        let mut state = self.state();
        if 0 < state.loans || state.given_up == 0 {
            return state.given_up == 0;
        }
        match self.refill(&mut state) {
            Ok(()) => logger::warn!("{RESERVE} has its space back"),
            // Somebody has removed it to free space, and the next `hold` begins anew.
            Err(error) if error.kind() == io::ErrorKind::NotFound => *state = State::default(),
            Err(error) if is_passing(&error) => return false,
            // Producers must not wait for what may never come. `hold` goes on trying.
            Err(error) => {
                logger::warn!("{RESERVE} stays smaller for now: {error}");
                state.whole -= std::mem::take(&mut state.given_up);
            }
        }
        self.is_given_up.store(false, Ordering::Relaxed);
        true
    }

    /// Whether all that this need may have is given up and cannot be taken back.
    pub fn is_spent(&self, need: Need) -> bool {
        !self.take_back() && self.state().available(need) == 0
    }

    /// A write has found no space, which under a quota the file system's figures do not show.
    pub fn note_no_space(&self) {
        self.has_run_out.store(true, Ordering::Relaxed);
    }

    /// Finds out whether the disk is full. It asks the file system, so no shard calls it.
    pub fn look(&self) -> bool {
        let space = fs::statvfs(&self.root).ok().filter(|it| 0 < it.f_blocks);
        let free = space.as_ref().map_or(u64::MAX, available_bytes);
        let size = space.map_or(0, |it| it.f_blocks.saturating_mul(it.f_frsize));
        let is_short = free < FREE_BYTES_MIN;
        let ample = AMPLE_BYTES.min(size / AMPLE_FRACTION);
        let is_full =
            self.has_run_out.swap(false, Ordering::Relaxed) || is_short || !self.take_back();
        self.is_disk_full.store(is_full, Ordering::Relaxed);
        self.is_disk_nearly_full.store(is_full || free < ample, Ordering::Relaxed);
        is_full
    }

    /// What the last [`Reserve::look`] found.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }

    /// Whether the last [`Reserve::look`] found the disk full, or so nearly full that tiered topics
    /// should make room.
    pub fn is_disk_nearly_full(&self) -> bool {
        self.is_disk_nearly_full.load(Ordering::Relaxed)
    }

    /// Removes the file, for a stop.
    pub fn release(&self) {
        let mut state = self.state();
        *state = State { loans: state.loans, ..State::default() };
        self.is_given_up.store(false, Ordering::Relaxed);
        remove(&self.root);
    }

    fn refill(&self, state: &mut State) -> io::Result<()> {
        let file = self.open(OFlags::empty())?;
        while 0 < state.given_up {
            let bytes = state.given_up.min(PIECE_BYTES);
            fallocate(&file, FallocateFlags::empty(), state.whole - state.given_up, bytes)?;
            state.given_up -= bytes;
        }
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let file = self.open(OFlags::CREATE)?;
        fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
        file.sync_all()?;
        fs::open(&self.root)?.sync_all()
    }

    fn shorten(&self, length: u64) -> io::Result<()> {
        let file = self.open(OFlags::empty())?;
        let is_xfs = file_system_type(&self.root) == Some(XFS);
        file.set_len(length)?;
        // Other file systems reuse freed blocks only after a commit. XFS offers them at once, to
        // every program, so a sync would only give those a lead.
        if is_xfs { Ok(()) } else { file.sync_all() }
    }

    fn open(&self, more: OFlags) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | more;
        Ok(fs::open_flags(self.path(), flags)?)
    }

    fn path(&self) -> PathBuf {
        self.root.join(RESERVE)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn available(&self, need: Need) -> u64 {
        let own = self.whole - self.covered;
        let kept = match need {
            Need::Freeing => own / 8,
            Need::Serving => own / 2,
        };
        (own - kept).saturating_sub(self.given_up)
    }
}

impl Loan {
    /// Gives up one more piece; `false` when this need may have no more, or has no use for it.
    pub fn extend(&mut self) -> bool {
        let mut state = self.reserve.state();
        let bytes = state.available(self.need).min(PIECE_BYTES);
        if bytes == 0 || lacks_only_inodes(&self.reserve.root) {
            return false;
        }
        if state.given_up == 0 {
            logger::warn!("the disk is full: {RESERVE} makes room for {}", self.purpose);
        }
        // Counted first, because a failed sync leaves the file shorter too.
        state.given_up += bytes;
        state.loans += usize::from(!std::mem::replace(&mut self.has_piece, true));
        self.reserve.is_given_up.store(true, Ordering::Relaxed);
        let shortened = self.reserve.shorten(state.whole - state.given_up);
        shortened.inspect_err(|error| logger::warn!("cannot use {RESERVE}: {error}")).is_ok()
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
/// write there needs no free space. `false` if there is no room for them. Any other failure counts
/// as success: the write itself will tell whether it matters.
pub fn allocate_ahead(path: &Path, at: Position, bytes: ByteCount) -> bool {
    let allocated = fs::open_flags(path, OFlags::WRONLY)
        .and_then(|file| fallocate(file, FallocateFlags::KEEP_SIZE, at.0, bytes.0));
    !allocated.is_err_and(|errno| is_out_of_space(&errno.into()))
}

/// Before a start writes anything.
pub fn release_if_short(root: &Path) {
    let found = fs::symlink_metadata(root.join(RESERVE));
    if found.is_ok_and(|it| it.is_file() && free_bytes(root) / ROOM_FACTOR < it.len()) {
        logger::warn!("the disk is nearly full: {RESERVE} makes room for this start");
        remove(root);
    }
}

/// Where this fails, so will the next write, and say why.
fn remove(root: &Path) {
    let path = root.join(RESERVE);
    if fs::symlink_metadata(&path).is_ok_and(|it| it.is_file()) {
        let _ = fs::remove_file(path);
    }
}

fn is_out_of_space(error: &io::Error) -> bool {
    errors::of_io(error) == Some(DiskError::NoSpace)
}

fn is_passing(error: &io::Error) -> bool {
    errors::of_io(error).is_some_and(|it| it.is_shortage() || matches!(it, DiskError::Transient(_)))
}

/// The kernel says "no space" for that too, but more free blocks would not help.
fn lacks_only_inodes(root: &Path) -> bool {
    fs::statvfs(root)
        .is_ok_and(|it| 0 < it.f_files && it.f_ffree == 0 && FREE_BYTES_MIN <= available_bytes(&it))
}

fn free_bytes(root: &Path) -> u64 {
    fs::statvfs(root).map_or(0, |it| available_bytes(&it))
}

fn available_bytes(found: &rustix::fs::StatVfs) -> u64 {
    found.f_bavail.saturating_mul(found.f_frsize)
}
