//! The plain-file disk, which runs each step of a plan with ordinary system calls.
//!
//! It is the fallback where io_uring is refused, and the baseline with which the reports compare
//! the ring. A plan runs to its end inside [`Disk::submit`], so [`Disk::reap`] only hands out
//! finished plans. There are two exceptions, in which a plan continues at a later [`Disk::reap`]:
//!
//! - A [`FaultHook`] stalls the plan's sync (see [`PlainDisk::is_stalling`]).
//! - The plan waits for another thread (see [`PlainDisk::work_in_background`]).

mod background;
mod deletion;
mod direct;
mod listing;
mod load;
mod unwritten;

pub(crate) use self::load::load;

pub(crate) use unwritten::Extents;

use std::collections::VecDeque;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rustc_hash::FxHashMap;
use rustix::fs::{AtFlags, Mode, OFlags, Timespec, Timestamps};
use rustix::io::{Errno, ReadWriteFlags};
use smallvec::SmallVec;

pub(crate) use self::deletion::{Deleted, Deletion};
pub(crate) use self::listing::entry_length;
pub use self::listing::list_directory;
use crate::disk::aligned::{check_alignment, whole_blocks};
use crate::disk::dirfd::resolve;
use crate::disk::faults::{FaultHook, SyncFault, WriteFault};
use crate::disk::file_lock::FileLock;
use crate::disk::listed::Listed;
use crate::disk::plan::{Disk, DiskError, FileId, Finished, Place, Plan, Step, StepFailure};
use crate::disk::{errors, fs};
use crate::units::{ByteCount, Position, byte_count, u64_of, usize_of};

/// The largest number of buffers that one `pwritev` takes (`IOV_MAX`).
pub const WRITE_PARTS_MAX: usize = 1024;

/// The interval between checks of the stalled plans, while [`Disk::reap`] waits for nothing else.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Permissions of new files, before the umask.
pub const FILE_MODE: u32 = 0o644;

/// Permissions of new directories, before the umask.
pub const DIRECTORY_MODE: u32 = 0o755;

/// Runs plans with ordinary system calls.
#[derive(Debug)]
pub struct PlainDisk {
    /// The thread pool. This field is dropped first, so that the pool's jobs end before the files
    /// are closed and their locks are freed.
    background: Option<background::Background>,
    files: FxHashMap<FileId, Arc<OwnedFd>>,
    locks: FxHashMap<FileId, FileLock>,
    /// The limit on the number of entries in `files`.
    files_max: usize,
    finished: VecDeque<Finished>,
    stalled: Vec<StalledPlan>,
    faults: Option<FaultHook>,
    /// The number of bytes written with `O_DIRECT`. It is `None` while [`Step::WriteDirect`] is
    /// carried out as a buffered write.
    direct_bytes: Option<Arc<AtomicU64>>,
    /// The functions that query a file's extents. Only a disk for recovery has them: see
    /// [`PlainDisk::for_recovery`].
    extents: Option<Extents>,
}

/// A plan whose next step is a sync that the fault hook stalls.
#[derive(Debug)]
struct StalledPlan {
    plan: Plan,
    sync_index: usize,
}

/// The step at which a plan starts or continues.
#[derive(Clone, Copy)]
enum Start {
    /// The step with this index.
    At(usize),
    /// The sync with this index, which the fault hook has released and must not stall again.
    AtReleasedSync(usize),
}

/// The thread that makes a step's system calls.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Executor {
    Caller,
    Pool,
}

/// The outcome of a step, which decides how its plan continues.
enum StepOutcome {
    Done,
    /// The fault hook stalls the step, which is a sync.
    Stalled,
    /// The step goes to the thread pool, after the delay that the fault hook asks for.
    HandOff {
        delay: Duration,
    },
    Failed(StepError),
}

/// The failure of a step, which may have transferred some of its bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepError {
    pub bytes_done: u64,
    pub error: DiskError,
}

impl StepError {
    /// Whether `step`, which was already retried `retries` times, gets another attempt.
    fn is_retried(self, step: &Step, retries: u32) -> bool {
        errors::is_retried(step, self.bytes_done, self.error, retries)
    }

    /// Returns the failure of a plan whose step number `index` has failed with this error.
    fn in_plan(self, plan: &Plan, index: usize) -> StepFailure {
        errors::failure(index, &plan.steps[index], self.bytes_done, self.error)
    }
}

/// Converts the error of a step that has transferred no bytes.
impl From<DiskError> for StepError {
    fn from(error: DiskError) -> StepError {
        StepError { bytes_done: 0, error }
    }
}

impl PlainDisk {
    /// Creates a disk that keeps at most `files_max` files open. A step that opens one more fails
    /// with [`DiskError::TooManyFiles`].
    pub fn new(files_max: usize, faults: Option<FaultHook>) -> PlainDisk {
        assert!(0 < files_max, "a disk without files is of no use");
        PlainDisk {
            files: FxHashMap::default(),
            locks: FxHashMap::default(),
            files_max,
            finished: VecDeque::new(),
            stalled: Vec::new(),
            faults,
            background: None,
            direct_bytes: None,
            extents: None,
        }
    }

    /// Whether a plan waits for the fault hook. The disk's owner must then call [`Disk::reap`] from
    /// time to time. Without a fault hook this is always `false`.
    pub fn is_stalling(&self) -> bool {
        !self.stalled.is_empty()
    }

    /// Returns the descriptor of an open file.
    pub fn share(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        self.files.get(&file).cloned()
    }

    /// The number of open files.
    pub fn files_open(&self) -> usize {
        self.files.len()
    }

    /// Runs a plan until it ends or has to wait.
    fn run_from(&mut self, mut plan: Plan, start: Start) {
        let (Start::At(first_index) | Start::AtReleasedSync(first_index)) = start;
        for index in first_index..plan.steps.len() {
            let executor = self.executor_of(&plan, index);
            let step = &mut plan.steps[index];
            let is_released = index == first_index && matches!(start, Start::AtReleasedSync(_));
            let outcome = if is_released {
                self.run_with_write_fault(step, executor)
            } else {
                self.run_with_faults(step, executor)
            };

            match outcome {
                StepOutcome::Done => {}
                StepOutcome::HandOff { delay } => return self.hand_off(plan, index, delay),
                StepOutcome::Stalled => return self.stall(plan, index),
                StepOutcome::Failed(error) => {
                    let failure = error.in_plan(&plan, index);
                    return self.finish(plan, Err(failure));
                }
            }
        }
        self.finish(plan, Ok(()));
    }

    fn stall(&mut self, plan: Plan, sync_index: usize) {
        self.faults.as_ref().expect("only a fault hook parks plans").sync_waits();
        self.stalled.push(StalledPlan { plan, sync_index });
    }

    fn finish(&mut self, plan: Plan, result: Result<(), StepFailure>) {
        self.finished.push_back(Finished { plan, result });
    }

    /// Resumes the stalled plans, if the fault hook has released them.
    fn resume_stalled(&mut self) {
        let Some(faults) = self.faults.clone() else { return };
        if faults.is_stalling() {
            return;
        }
        for StalledPlan { plan, sync_index } in std::mem::take(&mut self.stalled) {
            faults.sync_goes_on();
            self.run_from(plan, Start::AtReleasedSync(sync_index));
        }
    }

    /// Runs a step, with the faults that are set to happen to its sync and to its write.
    fn run_with_faults(&mut self, step: &mut Step, executor: Executor) -> StepOutcome {
        if let Some(faults) = &self.faults
            && matches!(step, Step::Sync { .. } | Step::WriteDurable { .. })
        {
            match faults.before_sync() {
                SyncFault::None => {}
                SyncFault::Stall => return StepOutcome::Stalled,
                SyncFault::Fail(errno) => {
                    return StepOutcome::Failed(errors::classify(errno).into());
                }
                SyncFault::Delay(delay) => match executor {
                    Executor::Pool => return StepOutcome::HandOff { delay },
                    Executor::Caller => faults.sleep(delay),
                },
            }
        }
        self.run_with_write_fault(step, executor)
    }

    /// Runs a step, with the fault that is set to happen to its write.
    fn run_with_write_fault(&mut self, step: &mut Step, executor: Executor) -> StepOutcome {
        let is_write = matches!(
            step,
            Step::Write { .. } | Step::WriteDirect { .. } | Step::WriteDurable { .. }
        );
        let fault = match &self.faults {
            Some(faults) if is_write => faults.before_write(),
            _ => WriteFault::None,
        };
        let WriteFault::Short { bytes, errno } = fault else {
            return self.run_step(step, executor);
        };
        let error = match self.write_prefix(step, bytes) {
            Ok(bytes_done) => StepError { bytes_done, error: errors::classify(errno) },
            Err(real_error) => real_error,
        };
        StepOutcome::Failed(error)
    }

    /// Writes at most the first `bytes_max` bytes of a step, and returns their number.
    fn write_prefix(&mut self, step: &Step, bytes_max: u64) -> Result<u64, StepError> {
        match step {
            Step::Write { file, at, parts } => {
                self.write(*file, *at, parts, bytes_max)?;
                Ok(parts_bytes(parts).min(bytes_max))
            }
            Step::WriteDirect { file, at, parts, .. } => {
                let length = whole_blocks(parts_bytes(parts).min(bytes_max));
                self.write(*file, *at, parts, length)?;
                Ok(length)
            }
            Step::WriteDurable { file, at, buffer } => {
                let length = whole_blocks(bytes_max.min(u64_of(buffer.length())));
                let prefix = &buffer.bytes()[..usize_of(length)];
                write_durable(self.descriptor(*file)?, *at, prefix)?;
                Ok(length)
            }
            _ => unreachable!("only writes are cut"),
        }
    }

    /// Runs one step of another disk's plan. `file` is the file that the step works on, if any.
    pub(crate) fn run_alone(
        step: &mut Step,
        file: Option<(FileId, Arc<OwnedFd>)>,
    ) -> Result<(), StepError> {
        let mut disk = PlainDisk::new(1, None);
        disk.files.extend(file);
        disk.attempt_with_retries(step)
    }

    /// Runs a step, unless the step belongs to the thread pool.
    fn run_step(&mut self, step: &mut Step, executor: Executor) -> StepOutcome {
        if executor == Executor::Pool {
            return StepOutcome::HandOff { delay: Duration::ZERO };
        }
        match self.attempt_with_retries(step) {
            Ok(()) => StepOutcome::Done,
            Err(error) => StepOutcome::Failed(error),
        }
    }

    /// Repeats a step after transient failures.
    fn attempt_with_retries(&mut self, step: &mut Step) -> Result<(), StepError> {
        let mut retries = 0;
        loop {
            match self.attempt(step) {
                Err(error) if error.is_retried(step, retries) => retries += 1,
                outcome => return outcome,
            }
        }
    }

    /// Makes one attempt at a step.
    fn attempt(&mut self, step: &mut Step) -> Result<(), StepError> {
        match step {
            Step::Write { file, at, parts } => self.write(*file, *at, parts, u64::MAX),
            Step::WriteDirect { file, place, at, parts } => match &self.direct_bytes {
                Some(direct_bytes) => {
                    direct::write(self.descriptor(*file)?, place, *at, parts, direct_bytes)
                }
                None => self.write(*file, *at, parts, u64::MAX),
            },
            Step::WriteDurable { file, at, buffer } => {
                write_durable(self.descriptor(*file)?, *at, buffer.bytes())
            }
            Step::Read { file, at, bytes } => self.read(*file, *at, bytes),
            Step::Load { file, load } => Ok(load::load(self.descriptor(*file)?, load)?),
            _ => self.attempt_indivisible(step).map_err(StepError::from),
        }
    }

    /// Makes one attempt at a step that happens as a whole or not at all.
    fn attempt_indivisible(&mut self, step: &Step) -> Result<(), DiskError> {
        let syscall_result = match step {
            Step::Create { file, place } => return self.open(*file, place, OFlags::CREATE),
            Step::Open { file, place } => return self.open(*file, place, OFlags::empty()),
            Step::OpenDirect { file, place } => return self.open(*file, place, OFlags::DIRECT),
            Step::Close { file } => return self.close(*file),
            Step::Lock { file, is_exclusive } => return self.lock(*file, *is_exclusive),
            Step::Allocate { file, length } | Step::Truncate { file, length } => {
                rustix::fs::ftruncate(self.descriptor(*file)?, length.0)
            }
            Step::Sync { file } => rustix::fs::fdatasync(self.descriptor(*file)?),
            Step::Forget { file, from } => evict_clean_pages(self.descriptor(*file)?, *from),
            Step::CreateDirectory { place } => create_directory(place),
            Step::Rename { from, to } => rename(from, to),
            Step::SetModified { place, modified_ms } => set_modified(&path_of(place), *modified_ms),
            Step::Remove { place } => unlink(place, AtFlags::empty()),
            Step::RemoveDirectory { place } => unlink(place, AtFlags::REMOVEDIR),
            Step::SyncDirectory { directory } => sync_directory(directory),
            Step::Write { .. }
            | Step::WriteDirect { .. }
            | Step::WriteDurable { .. }
            | Step::Read { .. }
            | Step::Load { .. } => {
                unreachable!("these may be done in part")
            }
        };
        step_result(step, syscall_result)
    }

    fn descriptor(&self, file: FileId) -> Result<&OwnedFd, DiskError> {
        self.files.get(&file).map(Arc::as_ref).ok_or_else(errors::not_open)
    }

    fn open(&mut self, file: FileId, place: &Place, extra_flags: OFlags) -> Result<(), DiskError> {
        assert!(!self.files.contains_key(&file), "a file's number is given once");
        if self.files_max <= self.files.len() {
            return Err(errors::table_full());
        }
        let descriptor = open_place(place, extra_flags)?;
        self.files.insert(file, Arc::new(descriptor));
        Ok(())
    }

    fn lock(&mut self, file: FileId, is_exclusive: bool) -> Result<(), DiskError> {
        let descriptor = self.share(file).ok_or_else(errors::not_open)?;
        self.locks.remove(&file);
        self.locks.insert(file, FileLock::acquire(descriptor, is_exclusive)?);
        Ok(())
    }

    fn close(&mut self, file: FileId) -> Result<(), DiskError> {
        self.locks.remove(&file);
        if let Some(background) = &mut self.background {
            background.pool.take_tail(file);
        }
        match self.files.remove(&file) {
            Some(_descriptor) => Ok(()),
            None => Err(errors::not_open()),
        }
    }

    /// Writes at most the first `bytes_max` bytes of `parts` to the page cache.
    fn write(
        &mut self,
        file: FileId,
        at: Position,
        parts: &[impl AsRef<[u8]>],
        bytes_max: u64,
    ) -> Result<(), StepError> {
        if let Some(background) = &mut self.background {
            let length = parts_bytes(parts);
            background.pool.writeback().note_appended(length);
            background.pool.note_dirty(file, at.0..at.0.saturating_add(length));
        }

        let descriptor = self.descriptor(file)?;
        write_at(descriptor, at, parts, bytes_max)?;

        // During a recovery, the write may have gone into stale pages, which an earlier failed
        // write has left in the page cache.
        let Some(extents) = self.extents else { return Ok(()) };
        let bytes_done = parts_bytes(parts).min(bytes_max);
        let written = at.0..at.0 + bytes_done;
        let write_again =
            || write_at(descriptor, at, parts, bytes_max).map_err(|failure| failure.error);
        unwritten::replace_stale_pages(descriptor, written, extents, write_again)
            .map_err(|error| StepError { bytes_done, error })
    }

    fn read(&self, file: FileId, at: Position, bytes: &mut [u8]) -> Result<(), StepError> {
        let descriptor = self.descriptor(file)?;
        let Err(StepError { bytes_done, error }) = read_at(descriptor, at, bytes) else {
            return Ok(());
        };

        // During a recovery, `EIO` may come from a block whose first write has failed.
        if let Some(extents) = self.extents
            && error == errors::input_output()
        {
            return unwritten::read(descriptor, at, bytes, extents);
        }
        Err(StepError { bytes_done, error })
    }
}

/// Overwrites a file with `bytes` from position `at` on, durably.
///
/// Direct I/O writes only whole blocks, so after a short write the next call starts at the end of
/// the last whole block. Any error ends the write, even if there was progress before it.
fn write_durable(descriptor: &OwnedFd, at: Position, bytes: &[u8]) -> Result<(), StepError> {
    check_alignment(at)?;
    let mut done = 0;
    let mut calls_without_progress = 0;
    while done < bytes.len() {
        let position = at + byte_count(done);
        let rest = [IoSlice::new(&bytes[done..])];
        let written =
            rustix::io::pwritev2(descriptor, &rest, position.0, ReadWriteFlags::DSYNC).map_err(
                |errno| StepError { bytes_done: u64_of(done), error: errors::of_errno(errno) },
            )?;

        let progress = usize_of(whole_blocks(u64_of(written)));
        done += progress;
        if progress == 0 {
            calls_without_progress += 1;
        }
        if errors::TRANSIENT_RETRIES_MAX < calls_without_progress {
            return Err(StepError { bytes_done: u64_of(done), error: errors::input_output() });
        }
    }
    Ok(())
}

/// Writes at most the first `bytes_max` bytes of `parts`, and continues after short writes.
///
/// # Errors
/// The number of bytes that were written before the failure, and its cause.
pub(crate) fn write_at(
    descriptor: &OwnedFd,
    at: Position,
    parts: &[impl AsRef<[u8]>],
    bytes_max: u64,
) -> Result<(), StepError> {
    let total = parts_bytes(parts).min(bytes_max);
    let mut done = 0;
    while done < total {
        let slices = slices_from(parts, done, total - done);
        let position = at + ByteCount(done);
        match rustix::io::pwritev(descriptor, &slices, position.0) {
            Ok(0) => return Err(StepError { bytes_done: done, error: errors::input_output() }),
            Ok(written) => done += u64_of(written),
            // The caller doesn't retry a step that has written bytes, so this loop has to.
            Err(Errno::INTR) if done != 0 => {}
            Err(errno) => {
                return Err(StepError { bytes_done: done, error: errors::of_errno(errno) });
            }
        }
    }
    Ok(())
}

/// Fills `bytes` from position `at` of a file on.
///
/// # Errors
/// The number of bytes that were read before the failure, and its cause.
pub(crate) fn read_at(
    descriptor: &OwnedFd,
    at: Position,
    bytes: &mut [u8],
) -> Result<(), StepError> {
    let mut done = 0;
    while done < bytes.len() {
        let position = at + ByteCount(u64_of(done));
        match rustix::io::pread(descriptor, &mut bytes[done..], position.0) {
            Ok(0) => {
                return Err(StepError {
                    bytes_done: u64_of(done),
                    error: DiskError::UnexpectedEnd,
                });
            }
            Ok(count) => done += count,
            Err(Errno::INTR) => {}
            Err(errno) => {
                return Err(StepError { bytes_done: u64_of(done), error: errors::of_errno(errno) });
            }
        }
    }
    Ok(())
}

impl Disk for PlainDisk {
    fn submit(&mut self, plan: Plan) {
        assert!(!plan.steps.is_empty(), "a plan has at least one step");
        self.run_from(plan, Start::At(0));
    }

    /// Does nothing: plans run when they are submitted.
    fn enter(&mut self) {}

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        loop {
            self.resume_stalled();
            while self.finished.is_empty() {
                let has_continued = self.reap_background(wait);
                if !has_continued {
                    break;
                }
            }

            if let Some(finished) = self.finished.pop_front() {
                return Some(finished);
            }
            if !wait || self.stalled.is_empty() {
                return None;
            }
            std::thread::sleep(STALL_POLL_INTERVAL);
        }
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        list_directory(directory)
    }

    fn list_with(&mut self, directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
        listing::list_with(directory, part)
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        entry_length(directory, name)
    }

    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        listing::sample(directory, places, length)
    }
}

/// Opens a file for reading and writing. Without `extra_flags` this carries out a [`Step::Open`],
/// which opens the file read-only if writing is not permitted.
pub(crate) fn open_place(place: &Place, extra_flags: OFlags) -> Result<OwnedFd, DiskError> {
    let open = |access| {
        let file = fs::open_flags(path_of(place), access | extra_flags);
        file.map(OwnedFd::from).map_err(errors::of_errno)
    };
    match open(OFlags::RDWR) {
        Err(DiskError::Denied(_)) if extra_flags.is_empty() => open(OFlags::RDONLY),
        result => result,
    }
}

/// Creates a directory and its missing ancestors, and makes every new name durable.
///
/// # Errors
/// Those of the system calls, or that of [`broken_link`] if the path has a dangling link.
pub fn create_directories(path: &Path) -> std::io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<&Path> =
        path.ancestors().take_while(|ancestor| !fs::exists(ancestor)).collect();
    if let Some(error) = missing.iter().find_map(|ancestor| broken_link(ancestor)) {
        return Err(error);
    }
    // On a file system that has failed, `mkdir` says only that the name exists.
    if let Err(error) = fs::metadata(&path)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        return Err(error);
    }

    fs::create_dir_all(&path)?;
    for parent in missing.iter().filter_map(|directory| directory.parent()) {
        sync_directory(parent)?;
    }
    Ok(())
}

/// Returns an error if `path` is a dangling symbolic link. Such a link must not pass for a free
/// name, because its target may lie on a disk that is not mounted.
pub fn broken_link(path: &Path) -> Option<std::io::Error> {
    let target = fs::read_link(path).ok()?;
    let cause = fs::metadata(path).err()?;
    Some(std::io::Error::other(format!("the link to {target:?} leads nowhere ({cause})")))
}

/// The magic number of the file system that a directory lies on.
pub fn file_system_type(directory: &Path) -> Option<u32> {
    let stats = rustix::io::retry_on_intr(|| fs::with_path(directory, rustix::fs::statfs)).ok()?;
    // A magic number has 32 bits, whatever type the platform gives it.
    u32::try_from(stats.f_type & 0xffff_ffff).ok()
}

/// Joins a place's directory and name.
pub fn path_of(place: &Place) -> PathBuf {
    place.directory.join(&*place.name)
}

/// The total length of the buffers of a write.
pub fn parts_bytes(parts: &[impl AsRef<[u8]>]) -> u64 {
    parts.iter().map(|part| u64_of(part.as_ref().len())).sum()
}

/// Drops a file's clean pages from the page cache, from position `from` on.
///
/// The kernel keeps a folio (a group of pages) that begins before the given range, so the range has
/// to start earlier. But every page that is dropped needlessly costs time now and a read later.
/// Most folios are small, so the first attempt starts only a little earlier.
fn evict_clean_pages(file: &OwnedFd, from: Position) -> rustix::io::Result<()> {
    const SMALL_FOLIO_BYTES: u64 = 128 << 10;
    let evict_from = |at| rustix::fs::fadvise(file, at, None, rustix::fs::Advice::DontNeed);

    let small_folio_start = from.0 - from.0 % SMALL_FOLIO_BYTES;
    evict_from(small_folio_start)?;
    let largest_folio_start = from.0 - from.0 % folio_bytes_max();
    if small_folio_start <= largest_folio_start {
        return Ok(());
    }

    // A read that must not wait fails with `EAGAIN` if the byte has left the page cache.
    let mut byte = [0];
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    match rustix::io::preadv2(file, buffers, from.0, ReadWriteFlags::NOWAIT) {
        Err(Errno::AGAIN) => Ok(()),
        _ => evict_from(largest_folio_start),
    }
}

/// The size of the largest folio, which is the memory that one page of the page table maps.
fn folio_bytes_max() -> u64 {
    let page_bytes = rustix::param::page_size();
    let entries_per_page = page_bytes / size_of::<usize>();
    u64_of(entries_per_page * page_bytes)
}

/// Makes the names in a directory durable.
fn sync_directory(directory: &Path) -> rustix::io::Result<()> {
    let descriptor = fs::open_flags(directory, OFlags::RDONLY | OFlags::DIRECTORY)?;
    rustix::fs::fsync(descriptor)
}

fn create_directory(place: &Place) -> rustix::io::Result<()> {
    let resolved = resolve(&path_of(place));
    rustix::fs::mkdirat(resolved.descriptor(), &resolved.path, Mode::from(DIRECTORY_MODE))
}

fn rename(from: &Place, to: &Place) -> rustix::io::Result<()> {
    let from = resolve(&path_of(from));
    let to = resolve(&path_of(to));
    rustix::fs::renameat(from.descriptor(), &from.path, to.descriptor(), &to.path)
}

fn unlink(place: &Place, flags: AtFlags) -> rustix::io::Result<()> {
    let resolved = resolve(&path_of(place));
    rustix::fs::unlinkat(resolved.descriptor(), &resolved.path, flags)
}

/// Sets a file's modification time, and leaves its access time unchanged.
pub fn set_modified(path: &Path, modified_ms: i64) -> rustix::io::Result<()> {
    const MS_PER_SECOND: i64 = 1_000;
    const NS_PER_MS: i64 = 1_000_000;
    let last_modification = Timespec {
        tv_sec: modified_ms.div_euclid(MS_PER_SECOND),
        tv_nsec: modified_ms.rem_euclid(MS_PER_SECOND) * NS_PER_MS,
    };
    let last_access = Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_OMIT };
    let times = Timestamps { last_access, last_modification };
    let resolved = resolve(path);
    rustix::fs::utimensat(resolved.descriptor(), &resolved.path, &times, AtFlags::empty())
}

/// Turns the result of a step's system call into the result of the step. Some errors count as
/// success: see [`errors::is_harmless`].
fn step_result(step: &Step, syscall_result: rustix::io::Result<()>) -> Result<(), DiskError> {
    match syscall_result {
        Ok(()) => Ok(()),
        Err(errno) if errors::is_harmless(step, errno.raw_os_error()) => Ok(()),
        Err(errno) => Err(errors::of_errno(errno)),
    }
}

/// Returns the `bytes` bytes of `parts` that follow the first `done` bytes. It returns fewer if
/// they lie in more buffers than one `pwritev` takes.
pub(crate) fn slices_from(
    parts: &[impl AsRef<[u8]>],
    done: u64,
    bytes: u64,
) -> SmallVec<IoSlice<'_>, 8> {
    let mut slices = SmallVec::new();
    let mut to_skip = usize_of(done);
    let mut to_take = usize_of(bytes);
    for part in parts.iter().map(AsRef::as_ref) {
        let skipped = to_skip.min(part.len());
        let taken = to_take.min(part.len() - skipped);
        to_skip -= skipped;
        to_take -= taken;

        if taken != 0 {
            slices.push(IoSlice::new(&part[skipped..skipped + taken]));
        }
        if to_take == 0 || slices.len() == WRITE_PARTS_MAX {
            break;
        }
    }
    slices
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};

    use super::*;
    use crate::disk::plan::{Lane, Parts, PlanTag};

    const FILE: FileId = FileId { owner: 1, number: 7 };

    fn plan(steps: Vec<Step>) -> Plan {
        Plan { tag: PlanTag { owner: 1, lane: Lane::Append, number: 0 }, steps: steps.into() }
    }

    fn place(directory: &tempfile::TempDir, name: &str) -> Place {
        Place { directory: Arc::from(directory.path()), name: name.into() }
    }

    fn write(at: u64, parts: Parts) -> Step {
        Step::Write { file: FILE, at: Position(at), parts }
    }

    #[test]
    fn a_plan_is_carried_out_and_its_reads_come_home() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut disk = PlainDisk::new(4, None);
        let parts: Parts = [Bytes::from_static(b"ab"), Bytes::new(), "cde".into()].into();
        let finished = disk.run(plan(vec![
            Step::Create { file: FILE, place: place(&directory, "f") },
            write(1, parts),
            Step::Read { file: FILE, at: Position(0), bytes: BytesMut::zeroed(6) },
        ]));
        assert_eq!(finished.result, Ok(()));
        let Step::Read { bytes, .. } = &finished.plan.steps[2] else { panic!("a read") };
        assert_eq!(&bytes[..], b"\0abcde");
        let listed = disk.list(directory.path()).expect("it exists");
        assert_eq!(listed.len(), 1);
        assert_eq!((listed[0].name.as_str(), listed[0].length), ("f", ByteCount(6)));
    }

    #[test]
    fn a_read_beyond_the_end_fails() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut disk = PlainDisk::new(4, None);
        let finished = disk.run(plan(vec![
            Step::Create { file: FILE, place: place(&directory, "f") },
            write(0, [Bytes::from_static(b"abc")].into()),
            Step::Read { file: FILE, at: Position(1), bytes: BytesMut::zeroed(3) },
            Step::Close { file: FILE },
        ]));
        let failure = StepFailure { step: 2, partial: false, error: DiskError::UnexpectedEnd };
        assert_eq!(finished.result, Err(failure));
        assert_eq!(disk.files_open(), 1, "the steps behind the failure never ran");
    }

    #[test]
    fn the_file_table_is_bounded() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut disk = PlainDisk::new(1, None);
        let other = FileId { owner: 1, number: 8 };
        let finished = disk.run(plan(vec![
            Step::Create { file: FILE, place: place(&directory, "f") },
            Step::Create { file: other, place: place(&directory, "g") },
        ]));
        let failure = StepFailure { step: 1, partial: false, error: errors::table_full() };
        assert_eq!(finished.result, Err(failure));
    }

    #[test]
    fn a_held_sync_parks_its_plan_only() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let hook = FaultHook::new();
        let mut disk = PlainDisk::new(4, Some(hook.clone()));
        hook.stall_syncs();
        disk.submit(plan(vec![
            Step::Create { file: FILE, place: place(&directory, "f") },
            Step::Sync { file: FILE },
            Step::Close { file: FILE },
        ]));
        assert!(disk.reap(false).is_none());
        assert_eq!(hook.syncs_waiting(), 1);
        let other = disk.run(plan(vec![Step::Remove { place: place(&directory, "absent") }]));
        assert_eq!(other.result, Ok(()));
        hook.release_syncs();
        assert_eq!(disk.reap(true).expect("it was let go").result, Ok(()));
        assert_eq!((hook.syncs_waiting(), disk.files_open()), (0, 0));
    }

    #[test]
    fn slices_skip_what_is_done_and_stop_at_the_limit() {
        let parts: Parts = ["abc".into(), Bytes::new(), "de".into(), "fgh".into()].into();
        let check = |done, bytes, expected: &[&[u8]]| {
            let slices = slices_from(&parts, done, bytes);
            let got: Vec<&[u8]> = slices.iter().map(|slice| &slice[..]).collect();
            assert_eq!(got, expected);
        };
        check(0, 8, &[b"abc", b"de", b"fgh"]);
        check(4, 4, &[b"e", b"fgh"]);
        check(3, 1, &[b"d"]);
        check(1, 1, &[b"b"]);
    }
}
