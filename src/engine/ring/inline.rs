//! Appends and warm reads that the ring's own thread carries out.
//!
//! ext4 cannot promise that a buffered write won't wait, so the ring hands each one to a kernel
//! worker: two switches of threads, for a copy of a few microseconds. XFS does so whenever a file's
//! time changes, which with many partitions is nearly always. There, a plan that only appends is
//! written by system call. A plan with a sync or a direct write is always a chain, since it needs
//! a worker anyway. The price: while the kernel throttles writers, the whole shard waits.
//!
//! Reads that the page cache can answer use system calls too; only the others enter the ring.

use std::collections::VecDeque;
use std::io::IoSliceMut;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use rustix::io::{ReadWriteFlags, preadv2};

use crate::disk::faults::{FaultHook, WriteFault};
use crate::disk::plain::{file_system_type, parts_bytes, write_at};
use crate::disk::plan::Parts;
use crate::disk::pool::Pool;
use crate::disk::{DiskError, FileId, Finished, Lane, Plan, Step, StepFailure, errors};
use crate::ring::disk::RingDisk;
use crate::ring::offload::Done;
use crate::ring::probe;
use crate::ring::writeback::sync_range;
use crate::units::{Position, u64_of};

/// ext2 to ext4, XFS, tmpfs, overlayfs and F2FS, where a buffered write waits for no other machine
/// or process, as it may on NFS and FUSE.
const LOCAL_FILE_SYSTEMS: [u32; 5] = [0xef53, 0x5846_5342, 0x0102_1994, 0x794c_7630, 0xf2f5_2010];

/// Who writes appends that need no sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writes {
    /// The ring's thread, by `pwritev`.
    Inline,
    /// The ring.
    Chains,
}

impl Writes {
    /// By the word of the setting.
    pub fn named(name: &str) -> Option<Writes> {
        match name {
            "inline" => Some(Writes::Inline),
            "chains" => Some(Writes::Chains),
            _ => None,
        }
    }

    /// What is faster in this directory.
    pub fn best_in(directory: &Path) -> Writes {
        let is_local =
            file_system_type(directory).is_some_and(|it| LOCAL_FILE_SYSTEMS.contains(&it));
        // A full disk refuses the probe, and is no reason to be slow until the next start.
        let is_punted = || probe::punting(directory) != Ok(probe::Punting::Never);
        if is_local && is_punted() { Writes::Inline } else { Writes::Chains }
    }
}

/// The plans that wait for [`RingDisk::run_inline`], and what they are written through.
#[derive(Default)]
pub(super) struct Inline {
    pub(super) plans: VecDeque<Plan>,
    /// Descriptors for files of the table, kept from a file's first inline plan until its close.
    descriptors: FxHashMap<FileId, Arc<OwnedFd>>,
    descriptors_max: usize,
    /// Syncs long tails of what was written here, and deletes files.
    pub(super) pool: Option<Pool<Done>>,
}

impl Inline {
    fn is_about_to_write(&self, file: FileId) -> bool {
        self.plans.iter().flat_map(|plan| &plan.steps).filter_map(written).any(|it| it.0 == file)
    }

    pub(super) fn forget(&mut self, file: FileId) {
        self.descriptors.remove(&file);
        self.drop_tail(file);
    }

    fn drop_tail(&mut self, file: FileId) {
        if let Some(pool) = &mut self.pool {
            pool.take_tail(file);
        }
    }
}

impl RingDisk {
    /// Has appends without a sync written on this thread from now on. Each file takes a descriptor
    /// for that; appends to further files stay chains.
    pub fn write_inline(&mut self, descriptors_max: usize) {
        self.inline.descriptors_max = descriptors_max;
        // Without a descriptor for it, the ring syncs.
        let files_max = self.files_max();
        self.inline.pool =
            self.inline.pool.take().or_else(|| Pool::new(files_max, sync_range).ok());
    }

    /// How many files of the table have a descriptor, for that or because the kernel needs one.
    pub fn cached_descriptors(&self) -> usize {
        self.inline.descriptors.len() + self.descriptors.len()
    }

    /// Whether the plan is for [`RingDisk::run_inline`]; its files have descriptors then.
    pub(super) fn prepare_inline(&mut self, plan: &Plan) -> bool {
        if self.inline.descriptors_max == 0 {
            return false;
        }
        if let Some(writeback) = self.writeback() {
            writeback.note_appended(plan.steps.iter().map(bytes_written).sum());
        }
        if plan.tag.lane == Lane::Append && plan.steps.iter().all(|step| written(step).is_some()) {
            let most = self.inline.descriptors_max;
            let mut files = plan.steps.iter().filter_map(written).map(|(file, _)| file);
            return files.all(|file| self.obtain_descriptor(file, most));
        }
        for step in &plan.steps {
            match *step {
                Step::Close { file } => {
                    // Ours goes first: the last to let go of a deleted file frees all its pages.
                    if self.inline.is_about_to_write(file) {
                        self.run_inline();
                    }
                    self.inline.forget(file);
                }
                Step::Sync { file } if plan.tag.lane != Lane::Housekeeping => {
                    self.inline.drop_tail(file)
                }
                // For the next one. Sealed segments must leave descriptors for appends.
                Step::Read { file, .. } if plan.tag.lane == Lane::Read => {
                    self.obtain_descriptor(file, self.inline.descriptors_max / 2);
                }
                _ => {}
            }
        }
        false
    }

    /// Whether the file has a descriptor, and the page cache had all of these bytes.
    pub fn read_cached(&self, file: FileId, at: Position, bytes: &mut [u8]) -> bool {
        let descriptor = self.descriptor_of(file).filter(|_| 0 < self.inline.descriptors_max);
        descriptor.is_some_and(|it| read_without_waiting(it, at.0, bytes))
    }

    fn obtain_descriptor(&mut self, file: FileId, most: usize) -> bool {
        if self.descriptor_of(file).is_some() {
            return true;
        }
        self.inline.descriptors.len() < most
            && self.lend(file).map(|it| self.inline.descriptors.insert(file, it.into())).is_ok()
    }

    pub(super) fn descriptor_of(&self, file: FileId) -> Option<&Arc<OwnedFd>> {
        self.inline.descriptors.get(&file).or_else(|| self.descriptors.get(&file))
    }

    /// Writes the plans that wait for it.
    pub(super) fn run_inline(&mut self) {
        while let Some(plan) = self.inline.plans.pop_front() {
            let write = |(index, step)| self.write_step(index, step);
            let result = plan.steps.iter().enumerate().try_for_each(write);
            for step in &plan.steps {
                if let (Some(pool), Step::Write { file, at, parts }) = (&mut self.inline.pool, step)
                {
                    pool.note_dirty(*file, at.0..at.0.saturating_add(parts_bytes(parts)));
                }
            }
            self.counters.inline_plans += 1;
            self.finished.push_back(Finished { plan, result });
        }
    }

    fn write_step(&self, index: usize, step: &Step) -> Result<(), StepFailure> {
        let mut retries = 0;
        while let Err((done, error)) = self.attempt(step) {
            if !errors::is_retried(step, done, error, retries) {
                return Err(errors::failure(index, step, done, error));
            }
            retries += 1;
        }
        Ok(())
    }

    fn attempt(&self, step: &Step) -> Result<(), (u64, DiskError)> {
        let Step::Write { file, at, parts } = step else { unreachable!("only writes run inline") };
        let descriptor = self.descriptor_of(*file).ok_or((0, errors::not_open()))?;
        match self.options.faults.as_ref().map_or(WriteFault::None, FaultHook::before_write) {
            WriteFault::None => write_at(descriptor, *at, parts, u64::MAX),
            WriteFault::Short { bytes, errno } => {
                write_at(descriptor, *at, parts, bytes)?;
                Err((parts_bytes(parts).min(bytes), errors::classify(errno)))
            }
        }
    }
}

fn read_without_waiting(file: &OwnedFd, at: u64, bytes: &mut [u8]) -> bool {
    let length = bytes.len();
    preadv2(file, &mut [IoSliceMut::new(bytes)], at, ReadWriteFlags::NOWAIT) == Ok(length)
}

fn bytes_written(step: &Step) -> u64 {
    match step {
        Step::Write { parts, .. } => parts_bytes(parts),
        Step::WriteDirect { parts, .. } => parts_bytes(parts),
        Step::WriteDurable { buffer, .. } => u64_of(buffer.length()),
        _ => 0,
    }
}

fn written(step: &Step) -> Option<(FileId, &Parts)> {
    match step {
        Step::Write { file, parts, .. } => Some((*file, parts)),
        _ => None,
    }
}
