//! A temporary file for requests that arrive too slowly to be kept in memory.
//!
//! The file lies in the data directory, has no name, and exists only while it holds a request. All
//! requests share it, so that each connection still needs only one descriptor. Worker threads do
//! all I/O.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use rustix::fs::{FallocateFlags, Mode, OFlags};
use tokio::sync::oneshot;

use crate::disk::workers::Workers;
use crate::units::u64_of;

/// The file stops growing when the disk has only so much more free space than the file takes.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// The file is synced after so many bytes, because a cgroup cannot reclaim dirty pages.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// Extents are multiples of this size, so that no two share a block.
const EXTENT_STEP_BYTES: u64 = 64 << 10;

/// With a second thread, a request can be read back during a sync.
const THREADS_MAX: usize = 2;

/// A handle to the file. It is cheap to clone.
#[derive(Clone)]
pub struct SpillFile {
    space: Arc<Space>,
    workers: Arc<Workers>,
}

/// One request's part of a [`SpillFile`]. Dropping it frees the disk space.
pub struct Extent {
    file: SpillFile,
    /// This is `None` only while the extent is being dropped.
    range: Option<Arc<Range>>,
    bytes: usize,
}

/// Whether the disk has room for the file to grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskRoom {
    /// The file may grow.
    Enough,
    /// The logs need the space that is left, or the file cannot be created.
    Short,
}

struct Space {
    directory: PathBuf,
    file: Mutex<Weak<File>>,
    /// The end of each range, by its start.
    ranges: Mutex<BTreeMap<u64, u64>>,
    stored_bytes: AtomicU64,
    unsynced_bytes: AtomicU64,
}

/// The positions of an extent. A write keeps them from being reused until it has ended.
struct Range {
    space: Arc<Space>,
    start: u64,
    end: u64,
    file: OnceLock<Arc<File>>,
    stored_bytes: AtomicU64,
}

impl SpillFile {
    /// Makes the handle. The file and the threads come with the first use.
    pub fn new(directory: PathBuf) -> SpillFile {
        let space = Space {
            directory,
            file: Mutex::default(),
            ranges: Mutex::default(),
            stored_bytes: AtomicU64::new(0),
            unsynced_bytes: AtomicU64::new(0),
        };
        SpillFile { space: Arc::new(space), workers: Arc::new(Workers::new("spill", THREADS_MAX)) }
    }

    /// Checks whether the file can take further requests.
    pub async fn room(&self) -> DiskRoom {
        let space = self.space.clone();
        let room = self.run(move || space.room(&*space.open()?)).await;
        room.unwrap_or(DiskRoom::Short)
    }

    /// Finds a place for at most so many bytes. Only those that are appended take disk space.
    pub fn extent(&self, bytes_max: usize) -> Extent {
        let length = u64_of(bytes_max.max(1)).next_multiple_of(EXTENT_STEP_BYTES);
        let mut ranges = lock(&self.space.ranges);
        let mut start = 0;
        for (&taken_start, &taken_end) in ranges.iter() {
            if start + length <= taken_start {
                break;
            }
            start = taken_end;
        }
        let end = start + length;
        ranges.insert(start, end);

        let space = self.space.clone();
        let range = Range { space, start, end, file: OnceLock::new(), stored_bytes: 0.into() };
        Extent { file: self.clone(), range: Some(Arc::new(range)), bytes: 0 }
    }

    #[cfg(test)]
    pub(super) fn is_unused(&self) -> bool {
        lock(&self.space.ranges).is_empty() && self.space.stored_bytes.load(Ordering::Relaxed) == 0
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have dropped its future.
        self.workers.run(move || drop(sender.send(work())));
        receiver.await.map_err(io::Error::other)?
    }
}

impl Extent {
    /// The number of bytes that were appended.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Writes the bytes after the earlier ones, and tells whether more may follow.
    ///
    /// # Errors
    /// The file cannot be created or written.
    pub async fn append(
        &mut self,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> io::Result<DiskRoom> {
        let range = self.range();
        let at = range.start + u64_of(self.bytes);
        self.bytes += bytes.as_ref().len();
        assert!(range.start + u64_of(self.bytes) <= range.end);
        self.file.run(move || range.write(bytes.as_ref(), at)).await
    }

    /// Reads all bytes back into an empty buffer.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn read(self, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let range = self.range();
        let length = self.bytes;
        let read = move || {
            buffer.resize(length, 0);
            range.file()?.read_exact_at(&mut buffer, range.start)?;
            Ok(buffer)
        };
        self.file.run(read).await
    }

    fn range(&self) -> Arc<Range> {
        self.range.clone().expect("only the drop takes it")
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        let range = self.range.take();
        self.file.workers.run(move || drop(range));
    }
}

impl Space {
    fn open(&self) -> io::Result<Arc<File>> {
        let mut shared = lock(&self.file);
        if let Some(file) = shared.upgrade() {
            return Ok(file);
        }
        let file = Arc::new(create_unnamed(&self.directory)?);
        *shared = Arc::downgrade(&file);
        Ok(file)
    }

    fn room(&self, file: &File) -> io::Result<DiskRoom> {
        let disk = rustix::fs::fstatvfs(file)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        let has_room = FREE_BYTES_MIN + self.stored_bytes.load(Ordering::Relaxed) < free_bytes;
        Ok(if has_room { DiskRoom::Enough } else { DiskRoom::Short })
    }
}

impl Range {
    fn file(&self) -> io::Result<&File> {
        let file = self.space.open()?;
        Ok(self.file.get_or_init(|| file))
    }

    fn write(&self, bytes: &[u8], at: u64) -> io::Result<DiskRoom> {
        let file = self.file()?;
        file.write_all_at(bytes, at)?;
        let count = u64_of(bytes.len());
        self.stored_bytes.fetch_add(count, Ordering::Relaxed);
        self.space.stored_bytes.fetch_add(count, Ordering::Relaxed);
        if UNSYNCED_BYTES_MAX <= self.space.unsynced_bytes.fetch_add(count, Ordering::Relaxed) {
            self.space.unsynced_bytes.store(0, Ordering::Relaxed);
            file.sync_data()?;
        }
        self.space.room(file)
    }
}

impl Drop for Range {
    fn drop(&mut self) {
        if let Some(file) = self.file.take() {
            // A file system without holes frees the space when the last extent closes the file.
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let _ = rustix::fs::fallocate(&*file, flags, self.start, self.end - self.start);
        }
        self.space.stored_bytes.fetch_sub(*self.stored_bytes.get_mut(), Ordering::Relaxed);
        lock(&self.space.ranges).remove(&self.start);
    }
}

fn create_unnamed(directory: &Path) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::CLOEXEC;
    let mode = Mode::RUSR | Mode::WUSR;
    match rustix::fs::open(directory, flags | OFlags::TMPFILE, mode) {
        Err(rustix::io::Errno::OPNOTSUPP) => {}
        opened => return Ok(opened?.into()),
    }

    // Some file systems, such as NFS, have no O_TMPFILE. The lock keeps two shards off one name.
    static NAME: Mutex<&str> = Mutex::new("uringlog-spill.tmp");
    let name = lock(&NAME);
    let path = directory.join(*name);
    let file = rustix::fs::open(&path, flags | OFlags::CREATE | OFlags::NOFOLLOW, mode)?;
    std::fs::remove_file(&path)?;
    Ok(file.into())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
