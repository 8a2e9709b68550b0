//! Plans: the file operations that the log needs, as plain data.
//!
//! A [`Plan`] is a list of steps. A disk runs them in order and stops at the first failure.
//! The steps before that one are complete, the failing one may be partial, and the later ones never
//! ran. Nothing in this file opens a file, reads a clock or blocks.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::disk::aligned::Aligned;
use crate::disk::listed::Listed;
use crate::disk::mmap::ChunkSlice;
use crate::units::{ByteCount, Position};

/// The handle of an open file. The planner chooses it, so a plan can open a file and write to it
/// without waiting for a descriptor. A handle is never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct FileId {
    /// The number of the log, or other user of the disk, that opens the file. Unique for a disk.
    pub owner: u32,
    /// Unique among the files of that owner.
    pub number: u32,
}

/// A name in a directory.
#[derive(Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Place {
    /// The directory, shared by all places in it.
    pub directory: Arc<Path>,
    /// The entry's name, without a slash.
    pub name: Box<str>,
}

/// One operation on a file or a name.
#[derive(PartialEq, Debug)]
pub enum Step {
    /// Creates a directory. It is not an error if it exists.
    CreateDirectory {
        /// The path.
        place: Place,
    },
    /// Opens a file for reading and writing, and creates it if it does not exist (`O_CREAT`).
    Create {
        /// The handle by which later steps name the file.
        file: FileId,
        /// The path.
        place: Place,
    },
    /// Opens an existing file for reading, and also for writing if that is permitted, because
    /// sealed segments may be read-only. Use [`Step::Create`] to get an error in that case.
    Open {
        /// The handle by which later steps name the file.
        file: FileId,
        /// The path.
        place: Place,
    },
    /// Opens an existing file with `O_RDWR | O_DIRECT`, so that its I/O bypasses the page cache and
    /// must be in whole blocks. A file system without direct I/O refuses with `EINVAL`, which is
    /// reported as [`DiskError::Io`]`(22)`.
    OpenDirect {
        /// The handle by which later steps name the file.
        file: FileId,
        /// The path.
        place: Place,
    },
    /// Extends a file to `length` bytes (`ftruncate`). The new part is a hole that reads as zeros.
    Allocate {
        /// Which file.
        file: FileId,
        /// Its new length, not below the present one.
        length: ByteCount,
    },
    /// Writes `parts` to the page cache, one after the other, starting at `at` (`pwritev`).
    Write {
        /// Which file.
        file: FileId,
        /// Position of the first byte.
        at: Position,
        /// What to write. The parts are reference-counted, so planning copies no bytes.
        parts: Parts,
    },
    /// Writes whole blocks of the write cache with direct I/O. The file may grow. As after
    /// [`Step::Write`], the bytes are durable only after a [`Step::Sync`] of `file`.
    ///
    /// The disk opens `place` with `O_DIRECT` for this step alone, so that a partition needs no
    /// second descriptor. Where that name is gone or is another file's, or direct I/O is refused
    /// (`EINVAL`) or not wanted, it writes the same bytes to `file`.
    ///
    /// A failed one always counts as partial: any of its sectors may have been written.
    /// Such a write may land after its process was killed; see [`Step::Lock`].
    WriteDirect {
        /// The file, as it is open for buffered I/O.
        file: FileId,
        /// The name by which it was opened.
        place: Place,
        /// Position of the first byte, a multiple of [`BLOCK_BYTES`].
        ///
        /// [`BLOCK_BYTES`]: crate::disk::BLOCK_BYTES
        at: Position,
        /// What to write. The address and the length of each part are multiples of a block.
        parts: Blocks,
    },
    /// Writes [`Aligned::bytes`] at `at` with `RWF_DSYNC`, so it completes when they are durable.
    /// The commit journal uses it to overwrite blocks of a file from [`Step::OpenDirect`]. That
    /// changes no metadata, so one request does the work of a write and a sync.
    ///
    /// After a power failure each sector is either old or new. The same holds if the step fails,
    /// since the error may be that of the write or of the flush. So a failure always counts as
    /// partial and is never retried. An unaligned `at` fails with `EINVAL`.
    WriteDurable {
        /// Which file.
        file: FileId,
        /// Position of the first byte, a multiple of [`BLOCK_BYTES`].
        ///
        /// [`BLOCK_BYTES`]: crate::disk::BLOCK_BYTES
        at: Position,
        /// What to write. The finished plan returns it for reuse.
        buffer: Box<Aligned>,
    },
    /// Fills all of `bytes`, starting at `at`. It fails if the file ends before that.
    Read {
        /// Which file.
        file: FileId,
        /// Position of the first byte.
        at: Position,
        /// The buffer, which the finished plan returns.
        bytes: BytesMut,
    },
    /// Shortens a file to `length` bytes (`ftruncate`).
    Truncate {
        /// Which file.
        file: FileId,
        /// Its new length, not above the present one.
        length: ByteCount,
    },
    /// Makes a file's data and length durable (`fdatasync`).
    Sync {
        /// Which file.
        file: FileId,
    },
    /// Evicts a file's clean pages from the page cache (`POSIX_FADV_DONTNEED`), so that the next
    /// read shows what the device holds. Recovery needs this because, after a failed writeback,
    /// Linux marks pages as clean that never reached the device.
    ///
    /// - Dirty pages and pages under writeback stay, so plan a [`Step::Sync`] first.
    /// - Pages that are mapped stay, and so do those that a splice left in a pipe or a socket, even
    ///   if that process has exited. The kernel does not report this.
    /// - A disk may evict more, up to the whole file, because the kernel would keep a large folio
    ///   that the range covers only in part.
    /// - The file's length is not read again, since it is in the inode.
    /// - Nothing happens on tmpfs, whose pages are the file, or with DAX, which has none.
    Forget {
        /// Which file.
        file: FileId,
        /// The first position to evict. The range extends to the end of the file.
        from: Position,
    },
    /// Waits for an advisory lock (flock(2)) and holds it until the file is closed. A killed
    /// process's ring keeps its files open until all of its writes have landed. So a writer takes
    /// a shared lock on any one file, and its successor waits for an exclusive one.
    ///
    /// The wait blocks the disk's thread. On a file system without such locks nothing happens.
    /// The file must not be the directory's `.lock`: closing a descriptor frees that POSIX lock.
    Lock {
        /// Which file.
        file: FileId,
        /// Whether it also waits for shared locks.
        is_exclusive: bool,
    },
    /// Sets a file's modification time, so that a compacted segment keeps the age of those that it
    /// replaces, as in Kafka's `LogSegment#setLastModified`. It takes a path because a file in a
    /// ring's table has no descriptor. The change is not synced.
    SetModified {
        /// Which file.
        place: Place,
        /// Milliseconds since the epoch.
        modified_ms: i64,
    },
    /// Renames a file or a directory within its file system, replacing any entry of the new name.
    /// It is not an error if an index or a snapshot that is to become `.deleted` is missing.
    Rename {
        /// The present name.
        from: Place,
        /// The new name.
        to: Place,
    },
    /// Unlinks a file. It is not an error if it is missing, because recovery repeats removals.
    Remove {
        /// Which name.
        place: Place,
    },
    /// Removes an empty directory. It is not an error if it is missing.
    RemoveDirectory {
        /// Which name.
        place: Place,
    },
    /// Makes the entries of a directory durable (`fsync` of the directory).
    SyncDirectory {
        /// Which directory.
        directory: Arc<Path>,
    },
    /// Closes a file.
    Close {
        /// Which file.
        file: FileId,
    },
}

/// The buffers of one write. Up to four need no heap allocation.
pub type Parts = SmallVec<[Bytes; 4]>;

/// The buffers of one direct write.
pub type Blocks = SmallVec<[ChunkSlice; 2]>;

/// The steps of one plan. A write, two index writes and a sync need no heap allocation.
pub type Steps = SmallVec<[Step; 4]>;

/// The kind of work that a plan does. Except for reads, an owner has at most one plan of a lane in
/// flight. A disk gives priority to the lanes that clients wait for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub enum Lane {
    /// Appends to the active segment. Acknowledgements wait for them.
    Append,
    /// Writes of cached bytes to the active segment, with or without a sync. No acknowledgement
    /// waits for them, and none overlaps with a plan of the append lane.
    WriteOut,
    /// Background work: deletions, checkpoints, compaction, and syncs of the page cache.
    Housekeeping,
    /// Reads on behalf of fetches; any number may be in flight.
    Read,
}

/// Identifies a plan to its planner. The disk returns it unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct PlanTag {
    /// Number of the log that planned it.
    pub owner: u32,
    /// Which lane it runs in.
    pub lane: Lane,
    /// Chosen by the planner, to tell apart reads that are in flight together.
    pub number: u64,
}

/// An ordered list of steps with one outcome.
#[derive(PartialEq, Debug)]
pub struct Plan {
    /// The plan's owner and lane.
    pub tag: PlanTag,
    /// What to do, in order. Never empty when submitted.
    pub steps: Steps,
}

/// A plan that has completed or failed. It returns its buffers in either case.
#[derive(Debug)]
pub struct Finished {
    /// The plan as it was submitted, with the buffers of its reads filled.
    pub plan: Plan,
    /// Success, or where it stopped and why.
    pub result: Result<(), StepFailure>,
}

/// Where a plan stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StepFailure {
    /// Index of the failing step in the plan.
    pub step: usize,
    /// Whether the failing step may have taken effect in part (a short write, for one).
    pub partial: bool,
    /// Why.
    pub error: DiskError,
}

/// Why a step failed.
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
    /// A read met the end of the file.
    #[error("the file ends before the bytes wanted")]
    UnexpectedEnd,
    /// Everything else, `EIO` above all.
    #[error("{} (errno {})", super::errors::words(*.0), .0)]
    Io(i32),
}

/// Runs plans. As with io_uring, the caller submits several, enters once, and reaps the results.
pub trait Disk {
    /// Takes a plan and its buffers. The ring queues it until [`Disk::enter`]; the others may run
    /// it at once.
    fn submit(&mut self, plan: Plan);

    /// Hands everything submitted since the last call to the kernel, in one call.
    fn enter(&mut self);

    /// Returns a finished plan; plans finish in any order. With `wait` it blocks until one has
    /// finished, and `None` means that none is in flight.
    fn reap(&mut self, wait: bool) -> Option<Finished>;

    /// Registers a buffer of [`Step::WriteDurable`] with the kernel, which then need not pin its
    /// pages for each write. Only this disk may write from it afterwards. If the disk has no such
    /// feature, or the kernel refuses, the buffer still works.
    fn register(&mut self, buffer: &mut Aligned) {
        let _ = buffer;
    }

    /// Unregisters the chunks of the write cache that were dropped since the last call. The kernel
    /// keeps their pages pinned until then.
    fn unregister_dropped(&mut self) {}

    /// The entries of a directory, sorted by name. It blocks, so it is for start-up and tools.
    ///
    /// # Errors
    /// [`DiskError::NotFound`] when there is no such directory; others as the file system says.
    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError>;

    /// The entries whose names contain `part`. A disk need not `stat` the others.
    ///
    /// # Errors
    /// As [`Disk::list`].
    fn list_with(&mut self, directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
        Ok(self.list(directory)?.into_iter().filter(|it| it.name.contains(part)).collect())
    }

    /// The length of one entry, 0 if there is none. A disk need not list the others.
    ///
    /// # Errors
    /// As [`Disk::list`].
    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        let listed = self.list_with(directory, name)?;
        Ok(listed.iter().find(|it| it.name == name).map_or(ByteCount(0), |it| it.length))
    }

    /// Reads `length` bytes at a position of each of these files, if the disk can do that faster
    /// than with a plan for each. For a `None` the caller uses a plan, which reports any error. It
    /// blocks.
    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        let _ = (directory, length);
        vec![None; places.len()]
    }

    /// Runs one plan to its end while nothing else is in flight. For start-up, tools and tests.
    fn run(&mut self, plan: Plan) -> Finished {
        self.submit(plan);
        self.enter();
        self.reap(true).expect("a plan was just submitted")
    }
}
