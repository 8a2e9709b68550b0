//! Plans: the file operations that the log needs, as plain data.
//!
//! A [`Plan`] is a list of steps. The code that builds a plan is its *planner*, and a [`Disk`] runs
//! it. The disk runs the steps in order and stops at the first failure. The steps before the failed
//! step are then complete, the failed step may be partial, and the later steps never ran.
//!
//! Nothing in this file opens a file, reads a clock or blocks.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::disk::aligned::Aligned;
use crate::disk::listed::Listed;
use crate::disk::mmap::ChunkSlice;
use crate::disk::read_buffers::Buffers;
use crate::units::{ByteCount, Position};

/// The handle of an open file. The planner chooses it, so a plan can open a file and write to it
/// without waiting for a descriptor. A handle is never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct FileId {
    /// The number of the log, or other user of the disk, that opens the file. No two users of a
    /// disk have the same number.
    pub owner: u32,
    /// The file's number, which is unique among the files of its owner.
    pub number: u32,
}

/// A name in a directory.
#[derive(Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Place {
    /// The directory. All places in one directory share this allocation.
    pub directory: Arc<Path>,
    /// The entry's name, without a slash.
    pub name: Box<str>,
}

/// One operation on a file or a name.
#[derive(PartialEq, Debug)]
pub enum Step {
    /// Creates a directory. It is not an error if the directory exists.
    CreateDirectory {
        /// The directory and name of the entry.
        place: Place,
    },
    /// Opens a file for reading and writing, and creates it if it does not exist (`O_CREAT`).
    Create {
        /// The handle by which later steps name the file.
        file: FileId,
        /// The directory and name of the entry.
        place: Place,
    },
    /// Opens an existing file for reading, and also for writing if that is permitted. The files of
    /// sealed segments may be read-only. Use [`Step::Create`] if a read-only file is to be an
    /// error.
    Open {
        /// The handle by which later steps name the file.
        file: FileId,
        /// The directory and name of the entry.
        place: Place,
    },
    /// Opens an existing file with `O_RDWR | O_DIRECT`, so that its I/O bypasses the page cache and
    /// must be in whole blocks. A file system without direct I/O refuses with `EINVAL`, which is
    /// reported as [`DiskError::Io`]`(22)`.
    OpenDirect {
        /// The handle by which later steps name the file.
        file: FileId,
        /// The directory and name of the entry.
        place: Place,
    },
    /// Extends a file to `length` bytes (`ftruncate`). The new part is a hole that reads as zeros.
    Allocate {
        /// The file that the step acts on.
        file: FileId,
        /// The new length, which is at least the current length.
        length: ByteCount,
    },
    /// Writes `parts` to the page cache, one after the other, starting at `at` (`pwritev`).
    Write {
        /// The file that the step acts on.
        file: FileId,
        /// The position of the first byte in the file.
        at: Position,
        /// The bytes to write. The parts are reference-counted, so planning copies no bytes.
        parts: Parts,
    },
    /// Writes whole blocks of the write cache with direct I/O. The file may grow. As after
    /// [`Step::Write`], the bytes are durable only after a [`Step::Sync`] of `file`.
    ///
    /// The disk opens `place` with `O_DIRECT` for this step alone, so that a partition needs no
    /// second descriptor. The disk writes the same bytes to `file` instead if `place` is gone or
    /// names another file, or if direct I/O is refused (`EINVAL`) or switched off.
    ///
    /// A failure of this step always counts as partial, because any of its sectors may have been
    /// written. A direct write may reach the device after its process was killed; see
    /// [`Step::Lock`].
    WriteDirect {
        /// The handle under which the file is open for buffered I/O.
        file: FileId,
        /// The name by which `file` was opened.
        place: Place,
        /// The position of the first byte in the file, a multiple of [`BLOCK_BYTES`].
        ///
        /// [`BLOCK_BYTES`]: crate::disk::BLOCK_BYTES
        at: Position,
        /// The bytes to write. The address and the length of each part are multiples of the block
        /// size.
        parts: Blocks,
    },
    /// Writes [`Aligned::bytes`] at `at`, and completes when the bytes are durable. The commit
    /// journal uses this step to overwrite blocks of a file from [`Step::OpenDirect`]. Overwriting
    /// changes no metadata, so the step takes one write, and at most a flush of the device's cache.
    ///
    /// After a power failure each sector is either old or new. The same holds if the step fails,
    /// since the error may be that of the write or of the flush. So a failure always counts as
    /// partial and is never retried. An unaligned `at` fails with `EINVAL`.
    WriteDurable {
        /// The file that the step acts on.
        file: FileId,
        /// The position of the first byte in the file, a multiple of [`BLOCK_BYTES`].
        ///
        /// [`BLOCK_BYTES`]: crate::disk::BLOCK_BYTES
        at: Position,
        /// The bytes to write. The finished plan returns the buffer for reuse.
        buffer: Box<Aligned>,
    },
    /// Fills all of `bytes` from the file, starting at `at`. The step fails if the file ends before
    /// the buffer is full.
    Read {
        /// The file that the step acts on.
        file: FileId,
        /// The position of the first byte in the file.
        at: Position,
        /// The buffer, which the finished plan returns.
        bytes: BytesMut,
    },
    /// Fills read buffers from the file, past the page cache or through it. The step fails if the
    /// file ends before the range does.
    Load {
        /// The handle under which the file is open for buffered I/O.
        file: FileId,
        /// The range and the buffers, which the finished plan returns.
        load: Box<Load>,
    },
    /// Shortens a file to `length` bytes (`ftruncate`).
    Truncate {
        /// The file that the step acts on.
        file: FileId,
        /// The new length, which is at most the current length.
        length: ByteCount,
    },
    /// Makes a file's data and length durable (`fdatasync`).
    Sync {
        /// The file that the step acts on.
        file: FileId,
    },
    /// Evicts a file's clean pages from the page cache (`POSIX_FADV_DONTNEED`), so that the next
    /// read shows what the device holds. Recovery needs this because, after a failed writeback,
    /// Linux marks pages as clean that never reached the device.
    ///
    /// - Dirty pages and pages under writeback stay, so plan a [`Step::Sync`] first.
    /// - Mapped pages stay. So do pages that a splice left in a pipe or a socket, even if the
    ///   splicing process has exited. The kernel does not report that pages stayed.
    /// - A disk may evict more, up to the whole file, because the kernel would keep a large folio
    ///   that the range covers only in part.
    /// - The file's length is not read again, since it is in the inode.
    /// - Nothing happens on tmpfs, where the pages are the file, or with DAX, which has no page
    ///   cache.
    Forget {
        /// The file that the step acts on.
        file: FileId,
        /// The first position to evict. The range extends to the end of the file.
        from: Position,
    },
    /// Waits for an advisory lock (flock(2)) and holds it until the file is closed. The ring of a
    /// killed process keeps its files open until all of its writes have finished. So a writing
    /// process takes a shared lock on any one of its files, and the next process waits for an
    /// exclusive lock on that file.
    ///
    /// The wait blocks the disk's thread. On a file system without such locks nothing happens.
    Lock {
        /// The file that the step acts on.
        file: FileId,
        /// Whether the lock is exclusive, so that the step also waits for holders of shared locks.
        is_exclusive: bool,
    },
    /// Sets a file's modification time, so that a compacted segment keeps the age of the segments
    /// that it replaces, as in Kafka's `LogSegment#setLastModified`. The step takes a path because
    /// a file in a ring's table has no descriptor. The change is not synced.
    SetModified {
        /// The file that the step acts on.
        place: Place,
        /// The new time, in milliseconds since the Unix epoch.
        modified_ms: i64,
    },
    /// Renames a file or a directory within its file system, replacing any entry of the new name. A
    /// missing source is not an error if it is an index or a snapshot that is being renamed to
    /// `.deleted`.
    Rename {
        /// The current name.
        from: Place,
        /// The new name.
        to: Place,
    },
    /// Unlinks a file. A missing file is not an error, because recovery repeats removals.
    Remove {
        /// The entry to remove.
        place: Place,
    },
    /// Removes an empty directory. A missing directory is not an error.
    RemoveDirectory {
        /// The entry to remove.
        place: Place,
    },
    /// Makes the entries of a directory durable (`fsync` of the directory).
    SyncDirectory {
        /// The directory to sync.
        directory: Arc<Path>,
    },
    /// Closes a file.
    Close {
        /// The file that the step acts on.
        file: FileId,
    },
}

/// The read of a [`Step::Load`].
#[derive(PartialEq, Debug)]
pub struct Load {
    /// The position of the first byte in the file. For a direct load it is a multiple of
    /// [`BLOCK_BYTES`](crate::disk::BLOCK_BYTES).
    pub at: Position,
    /// The number of bytes.
    pub length: usize,
    /// The file's name, if the disk is to open it with `O_DIRECT` for this step alone. If that is
    /// refused, the disk reads through the page cache. The bytes may be another file's unless the
    /// file has had this name throughout the step.
    pub direct: Option<Place>,
    /// The buffers for at least `length` bytes.
    pub buffers: Buffers,
}

/// The buffers of one write. Up to four need no heap allocation.
pub type Parts = SmallVec<Bytes, 4>;

/// The buffers of one direct write.
pub type Blocks = SmallVec<ChunkSlice, 2>;

/// The steps of one plan. A write, two index writes and a sync need no heap allocation.
pub type Steps = SmallVec<Step, 4>;

/// The kind of work that a plan does. An owner has at most one plan in flight in each lane, except
/// in [`Lane::Read`]. A disk gives priority to the lanes that clients wait for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub enum Lane {
    /// Appends to the active segment. Acknowledgements wait for them.
    Append,
    /// Writes from the write cache to the active segment, with or without a sync. No
    /// acknowledgement waits for them. They never overlap with an append plan of the same log.
    WriteOut,
    /// Background work: deletions, checkpoints, compaction, and syncs of the page cache.
    Housekeeping,
    /// Reads on behalf of fetches; any number may be in flight.
    Read,
}

/// Identifies a plan to its planner. The disk returns it unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct PlanTag {
    /// The number of the log that built the plan.
    pub owner: u32,
    /// The lane in which the plan runs.
    pub lane: Lane,
    /// A number that the planner chooses, to tell apart reads that are in flight together.
    pub number: u64,
}

/// An ordered list of steps with one outcome.
#[derive(PartialEq, Debug)]
pub struct Plan {
    /// The plan's owner and lane.
    pub tag: PlanTag,
    /// The operations, in order. A submitted plan has at least one.
    pub steps: Steps,
}

/// A plan that has completed or failed. The planner gets its buffers back in either case.
#[derive(Debug)]
pub struct Finished {
    /// The plan as it was submitted, with the buffers of its reads filled.
    pub plan: Plan,
    /// Success, or the step that failed and its error.
    pub result: Result<(), StepFailure>,
}

/// The step at which a plan stopped, and the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StepFailure {
    /// The index of the failed step in [`Plan::steps`].
    pub step: usize,
    /// Whether the failed step may have taken effect in part, as after a short write.
    pub partial: bool,
    /// The error of the failed step.
    pub error: DiskError,
}

/// The error of a failed step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DiskError {
    /// `ENOSPC` or `EDQUOT`: the file system or the quota is full.
    #[error("no space left on the device")]
    NoSpace,
    /// `EAGAIN`, `EINTR` or `ENOMEM`: the same step may well succeed when tried again.
    #[error("transient failure (errno {0})")]
    Transient(i32),
    /// `ENOENT`.
    #[error("no such file or directory")]
    NotFound,
    /// `EACCES`, `EPERM` or `EROFS`.
    #[error("permission denied or read-only file system (errno {0})")]
    Denied(i32),
    /// `EMFILE` or `ENFILE`: out of file descriptors.
    #[error("too many open files (errno {0}); raise the nofile limit")]
    TooManyFiles(i32),
    /// A read reached the end of the file before its buffer was full.
    #[error("the file ends before the bytes wanted")]
    UnexpectedEnd,
    /// Any other errno, most often `EIO`.
    #[error("{} (errno {})", super::errors::words(*.0), .0)]
    Io(i32),
}

/// Runs plans. As with io_uring, the caller submits several, enters once, and reaps the results.
pub trait Disk {
    /// Takes a plan and its buffers. The io_uring disk queues the plan until [`Disk::enter`]; other
    /// disks may run it at once.
    fn submit(&mut self, plan: Plan);

    /// Hands all plans submitted since the last call to the kernel, in one system call.
    fn enter(&mut self);

    /// Returns a finished plan. Plans finish in any order. With `wait` the call blocks until a plan
    /// has finished, and `None` then means that no plan is in flight.
    fn reap(&mut self, wait: bool) -> Option<Finished>;

    /// Unregisters the chunks of the write cache that were dropped since the last call. The kernel
    /// keeps their pages pinned until then.
    fn unregister_dropped(&mut self) {}

    /// Lists the entries of a directory, sorted by name. The call blocks, so it is meant for
    /// start-up and tools.
    ///
    /// # Errors
    /// [`DiskError::NotFound`] if there is no such directory, or any other error of the file
    /// system.
    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError>;

    /// Lists the entries whose names contain `part`. A disk need not `stat` the other entries.
    ///
    /// # Errors
    /// As [`Disk::list`].
    fn list_with(&mut self, directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
        let mut entries = self.list(directory)?;
        entries.retain(|entry| entry.name.contains(part));
        Ok(entries)
    }

    /// Returns the length of the entry `name`, or 0 if it does not exist. A disk need not list the
    /// other entries.
    ///
    /// # Errors
    /// As [`Disk::list`].
    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        let entries = self.list_with(directory, name)?;
        let entry = entries.iter().find(|entry| entry.name == name);
        Ok(entry.map_or(ByteCount(0), |entry| entry.length))
    }

    /// Reads `length` bytes from each of `places`, which are pairs of a file name in `directory`
    /// and a position. The call blocks.
    ///
    /// This is a shortcut for disks that can read faster than with one plan for each file. Where
    /// the result is `None`, the caller reads with a plan, which reports any error.
    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        let _ = (directory, length);
        vec![None; places.len()]
    }

    /// Runs one plan to its end. No other plan may be in flight, so this is meant for start-up,
    /// tools and tests.
    fn run(&mut self, plan: Plan) -> Finished {
        self.submit(plan);
        self.enter();
        self.reap(true).expect("a plan was just submitted")
    }
}
