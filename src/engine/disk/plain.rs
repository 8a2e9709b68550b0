//! The plain-file disk: a loop over the steps, one system call each.
//!
//! It is what the reports compare the ring with, and what serves where io_uring is refused. A plan
//! runs to its end inside [`Disk::submit`], so [`Disk::reap`] only hands out what is over. The
//! exception is a plan whose sync a [`FaultHook`] holds: it is parked, and goes on at a later
//! [`Disk::reap`] (see [`PlainDisk::is_holding`]), and so does one that waits for another
//! thread ([`PlainDisk::work_in_background`]).

mod background;
mod deletion;
mod direct;
mod listing;
mod unwritten;

pub(crate) use unwritten::Extents;

use std::collections::VecDeque;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rustc_hash::FxHashMap;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags, Timespec, Timestamps};
use rustix::io::{Errno, ReadWriteFlags};
use smallvec::SmallVec;

pub(crate) use self::deletion::{Deleted, Deletion};
pub(crate) use self::listing::entry_length;
pub use self::listing::list_directory;
use crate::disk::aligned::{check_alignment, whole_blocks};
use crate::disk::dirfd::resolve;
use crate::disk::faults::{FaultHook, SyncFault, WriteFault};
use crate::disk::listed::Listed;
use crate::disk::plan::{Disk, DiskError, FileId, Finished, Place, Plan, Step, StepFailure};
use crate::disk::{errors, fs};
use crate::units::{ByteCount, Position, byte_count, u64_of, usize_of};

/// Most buffers that one `pwritev` takes (`IOV_MAX`).
pub const WRITE_PARTS_MAX: usize = 1024;

/// How often a held plan is looked at while [`Disk::reap`] waits for nothing else.
const HELD_POLL: Duration = Duration::from_millis(1);

/// Permissions of new files, before the umask.
pub const FILE_MODE: u32 = 0o644;

/// Permissions of new directories, before the umask.
pub const DIRECTORY_MODE: u32 = 0o755;

/// Runs plans with ordinary system calls.
#[derive(Debug)]
pub struct PlainDisk {
    /// First, so that its jobs end before the files are closed and their locks are freed.
    background: Option<background::Background>,
    files: FxHashMap<FileId, Arc<OwnedFd>>,
    /// Never more entries in `files` than this.
    files_max: usize,
    finished: VecDeque<Finished>,
    /// Plans whose next step is a sync that the fault hook holds, and that step's number.
    held: Vec<(Plan, usize)>,
    faults: Option<FaultHook>,
    /// The bytes written with `O_DIRECT`; `None` while [`Step::WriteDirect`] is a buffered write.
    direct_bytes: Option<Arc<AtomicU64>>,
    extents: Option<Extents>,
}

/// What to do after one step.
enum After {
    Next,
    Park,
    /// To another thread, with the delay that the fault hook wants.
    HandOff(Duration),
    Fail {
        done: u64,
        error: DiskError,
    },
}

impl PlainDisk {
    /// A disk that keeps at most `files_max` files open; one more fails with
    /// [`DiskError::TooManyFiles`].
    pub fn new(files_max: usize, faults: Option<FaultHook>) -> PlainDisk {
        assert!(0 < files_max, "a disk without files is of no use");
        PlainDisk {
            files: FxHashMap::default(),
            files_max,
            finished: VecDeque::new(),
            held: Vec::new(),
            faults,
            background: None,
            direct_bytes: None,
            extents: None,
        }
    }

    /// Whether a plan waits for the fault hook. Its owner must then call [`Disk::reap`] from time
    /// to time; without faults this is never so.
    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// A descriptor of an open file; it stays good when the file is closed, renamed or removed.
    ///
    /// # Errors
    /// The file isn't open, or no descriptor is left.
    pub fn lend(&self, file: FileId) -> Result<OwnedFd, DiskError> {
        let duplicate = rustix::io::fcntl_dupfd_cloexec(self.file(file)?, 0);
        duplicate.map_err(|errno| errors::classify(errno.raw_os_error()))
    }

    /// The descriptor of an open file itself, which costs no further one.
    pub fn share(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        self.files.get(&file).cloned()
    }

    /// How many files are open.
    pub fn files_open(&self) -> usize {
        self.files.len()
    }

    /// Runs `plan` from step `from` on; `resumed` says that the fault hook has let that one go.
    fn run_from(&mut self, mut plan: Plan, from: usize, mut resumed: bool) {
        for index in from..plan.steps.len() {
            let is_handed_off = self.is_for_background(&plan, index);
            let after = self.guarded(is_handed_off, &mut plan.steps[index], resumed);
            resumed = false;
            match after {
                After::Next => {}
                After::HandOff(delay) => return self.hand_off(plan, index, delay),
                After::Park => return self.park(plan, index),
                After::Fail { done, error } => {
                    let failure = errors::failure(index, &plan.steps[index], done, error);
                    return self.finish(plan, Err(failure));
                }
            }
        }
        self.finish(plan, Ok(()));
    }

    fn park(&mut self, plan: Plan, index: usize) {
        self.faults.as_ref().expect("only a fault hook parks plans").sync_waits();
        self.held.push((plan, index));
    }

    fn finish(&mut self, plan: Plan, result: Result<(), StepFailure>) {
        self.finished.push_back(Finished { plan, result });
    }

    /// Resumes the held plans when the hook lets them go.
    fn resume_held(&mut self) {
        let Some(faults) = self.faults.clone() else { return };
        if faults.is_holding() {
            return;
        }
        for (plan, index) in std::mem::take(&mut self.held) {
            faults.sync_goes_on();
            self.run_from(plan, index, true);
        }
    }

    /// One step, after the fault hook was asked about it.
    fn guarded(&mut self, is_handed_off: bool, step: &mut Step, resumed: bool) -> After {
        let Some(faults) = self.faults.clone() else { return self.step(is_handed_off, step) };
        let syncs = matches!(step, Step::Sync { .. } | Step::WriteDurable { .. });
        if syncs && !resumed {
            match faults.before_sync() {
                SyncFault::None => {}
                SyncFault::Hold => return After::Park,
                SyncFault::Fail(errno) => {
                    return After::Fail { done: 0, error: errors::classify(errno) };
                }
                SyncFault::Delay(by) if is_handed_off => {
                    return After::HandOff(by);
                }
                SyncFault::Delay(by) => faults.sleep(by),
            }
        }
        let writes = matches!(
            step,
            Step::Write { .. } | Step::WriteDirect { .. } | Step::WriteDurable { .. }
        );
        match if writes { faults.before_write() } else { WriteFault::None } {
            WriteFault::None => self.step(is_handed_off, step),
            WriteFault::Short { bytes, errno } => self.short_write(step, bytes, errno),
        }
    }

    /// Writes `bytes_max` bytes at most, and then fails.
    fn short_write(&mut self, step: &Step, bytes_max: u64, errno: i32) -> After {
        let (written, bytes) = match step {
            Step::Write { file, at, parts } => {
                (self.write(*file, *at, parts, bytes_max), parts_bytes(parts).min(bytes_max))
            }
            Step::WriteDirect { file, at, parts, .. } => {
                let bytes = whole_blocks(parts_bytes(parts).min(bytes_max));
                (self.write(*file, *at, parts, bytes), bytes)
            }
            Step::WriteDurable { file, at, buffer } => {
                let bytes = whole_blocks(bytes_max.min(u64_of(buffer.length())));
                (self.write_durable(*file, *at, &buffer.bytes()[..usize_of(bytes)]), bytes)
            }
            _ => unreachable!("only writes are cut"),
        };
        match written {
            Ok(()) => After::Fail { done: bytes, error: errors::classify(errno) },
            Err((done, error)) => After::Fail { done, error },
        }
    }

    fn step(&mut self, is_handed_off: bool, step: &mut Step) -> After {
        if is_handed_off {
            return After::HandOff(Duration::ZERO);
        }
        let mut retries = 0;
        loop {
            match self.attempt(step) {
                Ok(()) => return After::Next,
                Err((done, error)) if errors::is_retried(step, done, error, retries) => {
                    retries += 1;
                }
                Err((done, error)) => return After::Fail { done, error },
            }
        }
    }

    /// Carries a step out; a failure says how many bytes of it were carried out before.
    fn attempt(&mut self, step: &mut Step) -> Result<(), (u64, DiskError)> {
        match step {
            Step::Write { file, at, parts } => self.write(*file, *at, parts, u64::MAX),
            Step::WriteDirect { file, place, at, parts } => match &self.direct_bytes {
                Some(count) => {
                    let file = self.file(*file).map_err(|error| (0, error))?;
                    direct::write(file, place, *at, parts, count)
                }
                None => self.write(*file, *at, parts, u64::MAX),
            },
            Step::WriteDurable { file, at, buffer } => {
                self.write_durable(*file, *at, buffer.bytes())
            }
            Step::Read { file, at, bytes } => self.read(*file, *at, bytes),
            _ => self.attempt_whole(step).map_err(|error| (0, error)),
        }
    }

    /// Steps that happen as a whole or not at all.
    fn attempt_whole(&mut self, step: &Step) -> Result<(), DiskError> {
        match step {
            Step::Create { file, place } => self.open(*file, place, OFlags::CREATE),
            Step::Open { file, place } => self.open(*file, place, OFlags::empty()),
            Step::OpenDirect { file, place } => self.open(*file, place, OFlags::DIRECT),
            Step::Close { file } => self.close(*file),
            Step::Allocate { file, length } | Step::Truncate { file, length } => {
                outcome(step, rustix::fs::ftruncate(self.file(*file)?, length.0))
            }
            Step::Sync { file } => outcome(step, rustix::fs::fdatasync(self.file(*file)?)),
            Step::Forget { file, from } => outcome(step, forget(self.file(*file)?, *from)),
            Step::Lock { file, is_exclusive } => lock(self.file(*file)?, *is_exclusive),
            Step::CreateDirectory { place } => outcome(step, create_directory(place)),
            Step::Rename { from, to } => outcome(step, rename(from, to)),
            Step::SetModified { place, modified_ms } => {
                outcome(step, set_modified(&path_of(place), *modified_ms))
            }
            Step::Remove { place } => outcome(step, unlink(place, AtFlags::empty())),
            Step::RemoveDirectory { place } => outcome(step, unlink(place, AtFlags::REMOVEDIR)),
            Step::SyncDirectory { directory } => outcome(step, sync_directory(directory)),
            Step::Write { .. }
            | Step::WriteDirect { .. }
            | Step::WriteDurable { .. }
            | Step::Read { .. } => {
                unreachable!("these may be done in part")
            }
        }
    }

    fn file(&self, file: FileId) -> Result<&OwnedFd, DiskError> {
        self.files.get(&file).map(Arc::as_ref).ok_or_else(errors::not_open)
    }

    fn open(&mut self, file: FileId, place: &Place, more: OFlags) -> Result<(), DiskError> {
        assert!(!self.files.contains_key(&file), "a file's number is given once");
        if self.files_max <= self.files.len() {
            return Err(errors::table_full());
        }
        self.files.insert(file, Arc::new(open_place(place, more)?));
        Ok(())
    }

    fn close(&mut self, file: FileId) -> Result<(), DiskError> {
        if let Some(background) = &mut self.background {
            background.pool.take_tail(file);
        }
        self.files.remove(&file).map(drop).ok_or_else(errors::not_open)
    }

    fn write(
        &mut self,
        file: FileId,
        at: Position,
        parts: &[impl AsRef<[u8]>],
        bytes_max: u64,
    ) -> Result<(), (u64, DiskError)> {
        if let Some(background) = &mut self.background {
            let bytes = parts_bytes(parts);
            background.pool.writeback().note_appended(bytes);
            background.pool.note_dirty(file, at.0..at.0.saturating_add(bytes));
        }
        let file = self.file(file).map_err(|error| (0, error))?;
        write_at(file, at, parts, bytes_max)?;
        let Some(extents) = self.extents else { return Ok(()) };
        let bytes = parts_bytes(parts).min(bytes_max);
        unwritten::replace_stale_pages(file, at.0..at.0 + bytes, extents, || {
            write_at(file, at, parts, bytes_max).map_err(|it| it.1)
        })
        .map_err(|error| (bytes, error))
    }

    fn write_durable(
        &self,
        file: FileId,
        at: Position,
        bytes: &[u8],
    ) -> Result<(), (u64, DiskError)> {
        write_durable(self.file(file).map_err(|error| (0, error))?, at, bytes)
    }

    fn read(&self, file: FileId, at: Position, bytes: &mut [u8]) -> Result<(), (u64, DiskError)> {
        let file = self.file(file).map_err(|error| (0, error))?;
        match (read_at(file, at, bytes), self.extents) {
            (Err((_, error)), Some(extents)) if error == errors::input_output() => {
                unwritten::read(file, at, bytes, extents)
            }
            (read, _) => read,
        }
    }
}

/// Overwrites `bytes` at a place, durably. A short write goes on at the last whole block, which
/// direct I/O can only write as a whole; an error ends it, whatever was written before.
fn write_durable(descriptor: &OwnedFd, at: Position, bytes: &[u8]) -> Result<(), (u64, DiskError)> {
    check_alignment(at).map_err(|error| (0, error))?;
    let mut done = 0;
    let mut stalls = 0;
    while done < bytes.len() {
        let from = (at + byte_count(done)).0;
        let rest = [IoSlice::new(&bytes[done..])];
        let written = rustix::io::pwritev2(descriptor, &rest, from, ReadWriteFlags::DSYNC)
            .map_err(|errno| (u64_of(done), errors::classify(errno.raw_os_error())))?;
        let blocks = usize_of(whole_blocks(u64_of(written)));
        done += blocks;
        stalls += u32::from(blocks == 0);
        if errors::TRANSIENT_RETRIES_MAX < stalls {
            return Err((u64_of(done), errors::input_output()));
        }
    }
    Ok(())
}

/// Writes the first `bytes_max` bytes of `parts`, going on after short writes.
///
/// # Errors
/// How many bytes were written, and why no more.
pub(crate) fn write_at(
    descriptor: &OwnedFd,
    at: Position,
    parts: &[impl AsRef<[u8]>],
    bytes_max: u64,
) -> Result<(), (u64, DiskError)> {
    let total = parts_bytes(parts).min(bytes_max);
    let mut done = 0;
    while done < total {
        let slices = slices_from(parts, done, total - done);
        match rustix::io::pwritev(descriptor, &slices, (at + ByteCount(done)).0) {
            Ok(0) => return Err((done, errors::input_output())),
            Ok(written) => done += u64_of(written),
            // Bytes were written before, so the step as a whole can't be tried again.
            Err(Errno::INTR) if done != 0 => {}
            Err(errno) => return Err((done, errors::classify(errno.raw_os_error()))),
        }
    }
    Ok(())
}

/// Fills `bytes` from a position of a file on.
///
/// # Errors
/// How many bytes came, and why no more.
pub(crate) fn read_at(
    descriptor: &OwnedFd,
    at: Position,
    bytes: &mut [u8],
) -> Result<(), (u64, DiskError)> {
    let mut done = 0;
    while done < bytes.len() {
        let from = (at + ByteCount(u64_of(done))).0;
        match rustix::io::pread(descriptor, &mut bytes[done..], from) {
            Ok(0) => return Err((u64_of(done), DiskError::UnexpectedEnd)),
            Ok(count) => done += count,
            Err(Errno::INTR) => {}
            Err(errno) => {
                return Err((u64_of(done), errors::classify(errno.raw_os_error())));
            }
        }
    }
    Ok(())
}

impl Disk for PlainDisk {
    fn submit(&mut self, plan: Plan) {
        assert!(!plan.steps.is_empty(), "a plan has at least one step");
        self.run_from(plan, 0, false);
    }

    /// Does nothing: plans run when they are submitted.
    fn enter(&mut self) {}

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        loop {
            self.resume_held();
            while self.finished.is_empty() && self.reap_background(wait) {}
            let finished = self.finished.pop_front();
            if finished.is_some() || !wait || self.held.is_empty() {
                return finished;
            }
            std::thread::sleep(HELD_POLL);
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

/// Opens a file as the steps do; without further flags as [`Step::Open`].
pub(crate) fn open_place(place: &Place, more: OFlags) -> Result<OwnedFd, DiskError> {
    let open = |access| {
        let opened = fs::open_flags(path_of(place), access | more);
        opened.map(OwnedFd::from).map_err(|errno| errors::classify(errno.raw_os_error()))
    };
    match open(OFlags::RDWR) {
        Err(DiskError::Denied(_)) if more.is_empty() => open(OFlags::RDONLY),
        opened => opened,
    }
}

/// Makes a directory and those above it that are missing, every new name durable.
///
/// # Errors
/// As the system says; a link that leads nowhere is named as that.
pub fn create_directories(path: &Path) -> std::io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<&Path> = path.ancestors().take_while(|it| !fs::exists(it)).collect();
    if let Some(error) = missing.iter().find_map(|it| broken_link(it)) {
        return Err(error);
    }
    // On a file system that has failed, `mkdir` says only that the name exists.
    if let Err(error) = fs::metadata(&path)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        return Err(error);
    }
    fs::create_dir_all(&path)?;
    Ok(missing.iter().filter_map(|it| it.parent()).try_for_each(sync_directory)?)
}

/// The error for a symbolic link that leads nowhere. It must not pass for a name that is free: what
/// it leads to may lie on a disk that is not mounted.
pub fn broken_link(path: &Path) -> Option<std::io::Error> {
    let target = fs::read_link(path).ok()?;
    let why = fs::metadata(path).err()?;
    Some(std::io::Error::other(format!("the link to {target:?} leads nowhere ({why})")))
}

/// The magic number of the file system that a directory lies on.
pub fn file_system_type(directory: &Path) -> Option<u32> {
    let found = loop {
        match fs::with_path(directory, rustix::fs::statfs) {
            Err(Errno::INTR) => {}
            other => break other.ok()?,
        }
    };
    // A magic number has 32 bits, whatever type the platform gives it.
    u32::try_from(found.f_type & 0xffff_ffff).ok()
}

/// A place as a path.
pub fn path_of(place: &Place) -> PathBuf {
    place.directory.join(&*place.name)
}

/// How many bytes a write writes.
pub fn parts_bytes(parts: &[impl AsRef<[u8]>]) -> u64 {
    parts.iter().map(|part| u64_of(part.as_ref().len())).sum()
}

/// Carries out a [`Step::Lock`].
pub(crate) fn lock(file: &OwnedFd, is_exclusive: bool) -> Result<(), DiskError> {
    let operation =
        if is_exclusive { FlockOperation::LockExclusive } else { FlockOperation::LockShared };
    match rustix::io::retry_on_intr(|| rustix::fs::flock(file, operation)) {
        Ok(()) | Err(Errno::NOLCK | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(()),
        Err(errno) => Err(errors::classify(errno.raw_os_error())),
    }
}

/// Drops clean pages from a position on. A folio that begins before the range stays, but most are
/// small, and each that is dropped for nothing costs time now and a read later.
fn forget(file: &OwnedFd, from: Position) -> rustix::io::Result<()> {
    const NEAR_BYTES: u64 = 128 << 10;
    let drop_from = |at| rustix::fs::fadvise(file, at, None, rustix::fs::Advice::DontNeed);
    let near = from.0 - from.0 % NEAR_BYTES;
    drop_from(near)?;
    if near <= folio_start(from) {
        return Ok(());
    }
    let byte = &mut [0];
    match rustix::io::preadv2(file, &mut [IoSliceMut::new(byte)], from.0, ReadWriteFlags::NOWAIT) {
        Err(Errno::AGAIN) => Ok(()),
        _ => drop_from(folio_start(from)),
    }
}

/// No later than where the folio of a position begins.
fn folio_start(at: Position) -> u64 {
    at.0 - at.0 % folio_bytes_max()
}

/// No folio is larger than what a page of the page table maps.
fn folio_bytes_max() -> u64 {
    let page = rustix::param::page_size();
    u64_of(page / size_of::<usize>() * page)
}

/// Opens a directory, makes its names durable, closes it.
fn sync_directory(directory: &Path) -> rustix::io::Result<()> {
    rustix::fs::fsync(fs::open_flags(directory, OFlags::RDONLY | OFlags::DIRECTORY)?)
}

fn create_directory(place: &Place) -> rustix::io::Result<()> {
    let at = resolve(&path_of(place));
    rustix::fs::mkdirat(at.descriptor(), &at.path, Mode::from(DIRECTORY_MODE))
}

fn rename(from: &Place, to: &Place) -> rustix::io::Result<()> {
    let [from, to] = [from, to].map(|place| resolve(&path_of(place)));
    rustix::fs::renameat(from.descriptor(), &from.path, to.descriptor(), &to.path)
}

fn unlink(place: &Place, flags: AtFlags) -> rustix::io::Result<()> {
    let at = resolve(&path_of(place));
    rustix::fs::unlinkat(at.descriptor(), &at.path, flags)
}

/// Sets a file's time of modification; that of access stays.
pub fn set_modified(path: &Path, modified_ms: i64) -> rustix::io::Result<()> {
    const MS_PER_SECOND: i64 = 1_000;
    const NS_PER_MS: i64 = 1_000_000;
    let last_modification = Timespec {
        tv_sec: modified_ms.div_euclid(MS_PER_SECOND),
        tv_nsec: modified_ms.rem_euclid(MS_PER_SECOND) * NS_PER_MS,
    };
    let last_access = Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_OMIT };
    let times = Timestamps { last_access, last_modification };
    let at = resolve(path);
    rustix::fs::utimensat(at.descriptor(), &at.path, &times, AtFlags::empty())
}

fn outcome(step: &Step, result: rustix::io::Result<()>) -> Result<(), DiskError> {
    match result {
        Err(errno) if !errors::is_fine(step, errno.raw_os_error()) => {
            Err(errors::classify(errno.raw_os_error()))
        }
        _ => Ok(()),
    }
}

/// The next `bytes` bytes of `parts` after the first `done`, in pieces that one call takes.
pub(crate) fn slices_from(
    parts: &[impl AsRef<[u8]>],
    done: u64,
    bytes: u64,
) -> SmallVec<[IoSlice<'_>; 8]> {
    let mut slices = SmallVec::new();
    let mut skip = usize_of(done);
    let mut left = usize_of(bytes);
    for part in parts.iter().map(AsRef::as_ref) {
        let piece = &part[skip.min(part.len())..];
        skip -= part.len() - piece.len();
        let piece = &piece[..left.min(piece.len())];
        left -= piece.len();
        if !piece.is_empty() {
            slices.push(IoSlice::new(piece));
        }
        if left == 0 || slices.len() == WRITE_PARTS_MAX {
            break;
        }
    }
    slices
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use smallvec::smallvec;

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
        let parts: Parts = smallvec![Bytes::from_static(b"ab"), Bytes::new(), "cde".into()];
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
            write(0, smallvec![Bytes::from_static(b"abc")]),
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
        hook.hold_syncs();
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
        let parts: Parts = smallvec!["abc".into(), Bytes::new(), "de".into(), "fgh".into()];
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
