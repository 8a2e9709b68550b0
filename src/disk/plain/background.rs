//! Syncs, renames and removals of the housekeeping lane, on other threads: each may take seconds,
//! and no append waits for them. Their plan stands still meanwhile, and goes on at a later reap. On
//! request the syncs of appends go there too, which costs each two switches of threads.
//!
//! The sync before a file is parked goes to a thread in any lane: one turn may park thousands.

use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rustc_hash::FxHashMap;
use rustix::event::{EventfdFlags, eventfd};

use super::{PlainDisk, direct, outcome, path_of, sync_directory, write_durable};
use crate::disk::workers::Workers;
use crate::disk::writeback::{SyncRange, Writeback, length_of};
use crate::disk::{DiskError, FileId, Lane, Plan, Step, errors};

/// As many as the ring has for its files.
const THREADS_MAX: usize = 32;
/// Enough to share the device's flushes.
const PARKERS_MAX: usize = 8;
/// Each may hold a directory open, so there are fewer where descriptors are scarce.
const FILES_PER_THREAD: usize = 8;

/// A plan, the step that it stood at, and how that went.
type Done = (Plan, usize, Result<(), (u64, DiskError)>);

#[derive(Debug)]
pub(super) struct Background {
    workers: Workers,
    /// Appends and reads wait for these, so they don't queue behind housekeeping.
    parkers: Workers,
    done: (mpsc::Sender<Done>, mpsc::Receiver<Done>),
    wakeup: Arc<OwnedFd>,
    in_flight: usize,
    has_appends: bool,
    writeback: Arc<Writeback>,
    /// The length that a file had at its last housekeeping sync.
    lengths: FxHashMap<FileId, u64>,
}

impl Background {
    pub(super) fn forget(&mut self, file: FileId) {
        self.lengths.remove(&file);
    }

    /// What the file has grown by, if the step is a sync that may go in pieces; else nothing.
    fn tail(&mut self, lane: Lane, step: &Step, descriptor: Option<&OwnedFd>) -> Range<u64> {
        let (Lane::Housekeeping, Step::Sync { file }, Some(descriptor)) = (lane, step, descriptor)
        else {
            return 0..0;
        };
        let length = length_of(descriptor);
        self.lengths.insert(*file, length).unwrap_or(0)..length
    }
}

impl PlainDisk {
    /// From now on plans may be over later than their submission. Returns what gives an edge of
    /// readability whenever one can go on.
    ///
    /// # Errors
    /// When no descriptor is left.
    pub fn work_in_background(&mut self, sync_range: SyncRange) -> io::Result<OwnedFd> {
        let wakeup = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        self.background = Some(Background {
            workers: Workers::new(
                "sync",
                (self.files_max / FILES_PER_THREAD).clamp(1, THREADS_MAX),
            ),
            parkers: Workers::new("park", PARKERS_MAX),
            done: mpsc::channel(),
            wakeup: Arc::new(wakeup.try_clone()?),
            in_flight: 0,
            has_appends: false,
            writeback: Arc::new(Writeback::new(sync_range)),
            lengths: FxHashMap::default(),
        });
        Ok(wakeup)
    }

    /// After [`PlainDisk::work_in_background`]: append plans that sync are over later, too.
    pub fn sync_appends_in_background(&mut self) {
        self.background.iter_mut().for_each(|it| it.has_appends = true);
    }

    /// That of its housekeeping syncs, after [`PlainDisk::work_in_background`].
    pub fn writeback(&self) -> Option<&Writeback> {
        self.background.as_ref().map(|it| &*it.writeback)
    }

    pub(super) fn is_for_background(&self, plan: &Plan, index: usize) -> bool {
        let Some(background) = &self.background else { return false };
        let is_unawaited = matches!(plan.tag.lane, Lane::Housekeeping | Lane::WriteOut);
        match plan.steps[index] {
            Step::Sync { .. } if is_parking(plan) => true,
            // It frees the blocks of the file that it replaces.
            Step::Rename { .. } => is_unawaited,
            Step::Sync { .. } | Step::SyncDirectory { .. } | Step::Remove { .. } => {
                is_unawaited || background.has_appends
            }
            Step::WriteDurable { .. } => background.has_appends,
            Step::WriteDirect { .. } => self.direct_bytes.is_some(),
            _ => false,
        }
    }

    pub(super) fn hand_off(&mut self, plan: Plan, index: usize, delay: Duration) {
        let file = match &plan.steps[index] {
            Step::Sync { file }
            | Step::WriteDirect { file, .. }
            | Step::WriteDurable { file, .. } => self.files.get(file).cloned(),
            _ => None,
        };
        let background = self.background.as_mut().expect("it was asked before");
        let (done, wakeup) = (background.done.0.clone(), background.wakeup.clone());
        let tail = background.tail(plan.tag.lane, &plan.steps[index], file.as_deref());
        let (workers, tail) = match is_parking(&plan) {
            true => (&background.parkers, 0..0),
            false => (&background.workers, tail),
        };
        let writeback = background.writeback.clone();
        let direct_bytes = self.direct_bytes.clone();
        background.in_flight += 1;
        workers.run(move || {
            std::thread::sleep(delay);
            let result =
                carry_out(&plan.steps[index], file, (&writeback, tail), direct_bytes.as_deref());
            // The disk may be gone; a count of 64 bits never fills.
            let _ = done.send((plan, index, result));
            let _ = rustix::io::write(&wakeup, &1_u64.to_ne_bytes());
        });
    }

    /// Lets one plan go on whose step is over; `false` when there is none.
    pub(super) fn reap_background(&mut self, wait: bool) -> bool {
        let Some(it) = self.background.as_mut().filter(|it| 0 < it.in_flight) else { return false };
        let done = if wait { it.done.1.recv().ok() } else { it.done.1.try_recv().ok() };
        let Some((plan, index, result)) = done else { return false };
        it.in_flight -= 1;
        let step = &plan.steps[index];
        match result.map_err(|(done, error)| errors::failure(index, step, done, error)) {
            Ok(()) => self.run_from(plan, index + 1, false),
            failed => self.finish(plan, failed),
        }
        true
    }
}

fn is_parking(plan: &Plan) -> bool {
    matches!(plan.steps[..], [Step::Sync { .. }, Step::Close { .. }])
}

fn carry_out(
    step: &Step,
    file: Option<Arc<OwnedFd>>,
    (writeback, tail): (&Writeback, Range<u64>),
    direct_bytes: Option<&AtomicU64>,
) -> Result<(), (u64, DiskError)> {
    let file = || file.as_deref().ok_or((0, errors::not_open()));
    let whole = |result| outcome(step, result).map_err(|error| (0, error));
    let mut retries = 0;
    loop {
        let result = match step {
            Step::SyncDirectory { directory } => whole(sync_directory(directory)),
            Step::Rename { from, to } => whole(rustix::fs::rename(path_of(from), path_of(to))),
            Step::Remove { place } => whole(rustix::fs::unlink(path_of(place))),
            Step::WriteDurable { at, buffer, .. } => write_durable(file()?, *at, buffer.bytes()),
            Step::WriteDirect { place, at, parts, .. } => {
                let count = direct_bytes.expect("buffered writes are not handed off");
                direct::write((file()?, place), *at, parts, count)
            }
            _ => whole(writeback.sync(file()?, tail.clone())),
        };
        match result {
            Err((done, error)) if errors::is_retried(step, done, error, retries) => retries += 1,
            result => return result,
        }
    }
}
