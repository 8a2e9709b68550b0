//! *Inline* I/O: appends that the ring's own thread carries out by system call.
//!
//! ext4 cannot promise that a buffered write won't wait, so the ring hands each one to a kernel
//! worker. That costs two thread switches, for a copy of a few microseconds. On XFS the same
//! happens whenever a file's modification time changes, which with many partitions is nearly
//! always. On such file systems, a plan that only appends is written by system call. The price is
//! that the whole shard waits while the kernel throttles writers. A plan with a sync or a direct
//! write always goes through the ring, since it needs a worker anyway.
//!
//! Readers use the same descriptors for what the page cache has.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::disk::faults::{FaultHook, WriteFault};
use crate::disk::plain::{StepError, file_system_type, parts_bytes, write_at};
use crate::disk::pool::Pool;
use crate::disk::{FileId, Finished, Lane, Plan, Step, StepFailure, errors};
use crate::ring::disk::RingDisk;
use crate::ring::offload::JobOutcome;
use crate::ring::probe;
use crate::ring::writeback::sync_range;
use crate::units::u64_of;

/// The magic numbers of the file systems on which a buffered write waits for no other machine or
/// process, as it may on NFS and FUSE.
const LOCAL_FILE_SYSTEMS: [u32; 5] = [
    0x0000_ef53, // ext2 to ext4
    0x5846_5342, // XFS
    0x0102_1994, // tmpfs
    0x794c_7630, // overlayfs
    0xf2f5_2010, // F2FS
];

/// The way to write appends that need no sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writes {
    /// The ring's thread calls `pwritev`.
    Inline,
    /// The writes are submitted to the ring.
    Chains,
}

impl Writes {
    /// Parses the value of the setting.
    pub fn named(name: &str) -> Option<Writes> {
        match name {
            "inline" => Some(Writes::Inline),
            "chains" => Some(Writes::Chains),
            _ => None,
        }
    }

    /// Returns the faster way for the file system of this directory.
    pub fn best_in(directory: &Path) -> Writes {
        let is_local =
            file_system_type(directory).is_some_and(|magic| LOCAL_FILE_SYSTEMS.contains(&magic));
        if !is_local {
            return Writes::Chains;
        }
        match probe::punting(directory) {
            Ok(probe::Punting::Never) => Writes::Chains,
            // The probe fails on a full disk. That is no reason to use chains, which are usually
            // slower, until the next start.
            Ok(_) | Err(_) => Writes::Inline,
        }
    }
}

/// The plans that wait for [`RingDisk::run_inline`], and the descriptors for writing them.
#[derive(Default)]
pub(super) struct Inline {
    pub(super) plans: VecDeque<Plan>,
    /// Descriptors for files in the ring's table. Each is kept from the file's first inline plan
    /// until the file is closed.
    descriptors: FxHashMap<FileId, Arc<OwnedFd>>,
    /// The limit for `descriptors`. While it is 0, inline I/O is off.
    descriptors_max: usize,
    /// The threads that delete files and sync long tails. A file's *tail* is the range that was
    /// written inline since the file's last sync.
    pub(super) pool: Option<Pool<JobOutcome>>,
}

impl Inline {
    fn has_queued_write_to(&self, file: FileId) -> bool {
        let mut queued_steps = self.plans.iter().flat_map(|plan| &plan.steps);
        queued_steps.any(|step| buffered_write_target(step) == Some(file))
    }

    /// Drops the descriptor and the tail of a file that is being closed.
    pub(super) fn forget(&mut self, file: FileId) {
        self.descriptors.remove(&file);
        self.forget_tail(file);
    }

    fn forget_tail(&mut self, file: FileId) {
        if let Some(pool) = &mut self.pool {
            pool.take_tail(file);
        }
    }

    /// Extends the tails of the files that the plan has written to.
    fn note_dirty(&mut self, plan: &Plan) {
        let Some(pool) = &mut self.pool else { return };
        for step in &plan.steps {
            if let Step::Write { file, at, parts } = step {
                let end = at.0.saturating_add(parts_bytes(parts));
                pool.note_dirty(*file, at.0..end);
            }
        }
    }
}

impl RingDisk {
    /// Makes this thread write the appends that need no sync, from now on.
    ///
    /// Each file takes a descriptor for that. Once `descriptors_max` files have one, appends to
    /// further files go through the ring.
    pub fn write_inline(&mut self, descriptors_max: usize) {
        self.inline.descriptors_max = descriptors_max;
        if self.inline.pool.is_none() {
            // If no descriptor is left for the pool, the ring runs all syncs itself.
            self.inline.pool = Pool::new(self.files_max(), sync_range).ok();
        }
    }

    /// The number of files in the table that have a descriptor, either for inline I/O or because
    /// this kernel needs one.
    pub fn cached_descriptors(&self) -> usize {
        self.inline.descriptors.len() + self.descriptors.len()
    }

    /// Updates the state of inline I/O for a new plan. Returns whether the plan is to be written by
    /// [`RingDisk::run_inline`], in which case all its files now have descriptors.
    pub(super) fn prepare_inline(&mut self, plan: &Plan) -> bool {
        let descriptors_max = self.inline.descriptors_max;
        if descriptors_max == 0 {
            return false;
        }
        if let Some(writeback) = self.writeback() {
            writeback.note_appended(plan.steps.iter().map(bytes_written).sum());
        }

        let only_appends = plan.tag.lane == Lane::Append
            && plan.steps.iter().all(|step| matches!(step, Step::Write { .. }));
        if !only_appends {
            self.prepare_for_chain(plan);
            return false;
        }
        for file in plan.steps.iter().filter_map(buffered_write_target) {
            if !self.obtain_descriptor(file, descriptors_max) {
                return false;
            }
        }
        true
    }

    /// Updates the descriptors and tails of the files that a plan for the ring closes or syncs.
    fn prepare_for_chain(&mut self, plan: &Plan) {
        for step in &plan.steps {
            match *step {
                Step::Close { file } => {
                    if self.inline.has_queued_write_to(file) {
                        self.run_inline();
                    }
                    // This thread drops its descriptor before the ring closes the file, because the
                    // last close of a deleted file has the work of freeing all its pages.
                    self.inline.forget(file);
                }
                Step::Sync { file } if plan.tag.lane != Lane::Housekeeping => {
                    self.inline.forget_tail(file);
                }
                _ => {}
            }
        }
    }

    /// Returns a descriptor of an open file for a reader. Readers get only half of the limit on
    /// descriptors that are kept, so that sealed segments leave some for appends.
    ///
    /// The call may collect the outcomes of plans, so reap after it.
    pub(crate) fn reader_descriptor(&mut self, file: FileId) -> Option<Arc<OwnedFd>> {
        self.obtain_descriptor(file, self.inline.descriptors_max / 2);
        self.share_descriptor(file).ok()
    }

    /// Gets a descriptor for the file, unless `descriptors_max` are in use. Returns whether the
    /// file has one now.
    fn obtain_descriptor(&mut self, file: FileId, descriptors_max: usize) -> bool {
        if self.descriptor_of(file).is_some() {
            return true;
        }
        if descriptors_max <= self.inline.descriptors.len() {
            return false;
        }
        let Ok(descriptor) = self.lend(file) else { return false };
        self.inline.descriptors.insert(file, Arc::new(descriptor));
        true
    }

    pub(super) fn descriptor_of(&self, file: FileId) -> Option<&Arc<OwnedFd>> {
        self.inline.descriptors.get(&file).or_else(|| self.descriptors.get(&file))
    }

    /// Writes all queued inline plans.
    pub(super) fn run_inline(&mut self) {
        while let Some(plan) = self.inline.plans.pop_front() {
            let result = self.write_plan(&plan);
            self.inline.note_dirty(&plan);
            self.counters.inline_plans += 1;
            self.finished.push_back(Finished { plan, result });
        }
    }

    fn write_plan(&self, plan: &Plan) -> Result<(), StepFailure> {
        for (index, step) in plan.steps.iter().enumerate() {
            let mut retries = 0;
            while let Err(StepError { bytes_done, error }) = self.try_write(step) {
                if !errors::is_retried(step, bytes_done, error, retries) {
                    return Err(errors::failure(index, step, bytes_done, error));
                }
                retries += 1;
            }
        }
        Ok(())
    }

    /// Fails as [`write_at`] does, with the number of bytes that were written and the error.
    fn try_write(&self, step: &Step) -> Result<(), StepError> {
        let Step::Write { file, at, parts } = step else { unreachable!("only writes run inline") };
        let descriptor = self.descriptor_of(*file).ok_or(errors::not_open())?;
        let fault = self.options.faults.as_ref().map_or(WriteFault::None, FaultHook::before_write);
        match fault {
            WriteFault::None => write_at(descriptor, *at, parts, u64::MAX),
            WriteFault::Short { bytes, errno } => {
                write_at(descriptor, *at, parts, bytes)?;
                let bytes_done = parts_bytes(parts).min(bytes);
                Err(StepError { bytes_done, error: errors::classify(errno) })
            }
        }
    }
}

fn bytes_written(step: &Step) -> u64 {
    match step {
        Step::Write { parts, .. } => parts_bytes(parts),
        Step::WriteDirect { parts, .. } => parts_bytes(parts),
        Step::WriteDurable { buffer, .. } => u64_of(buffer.length()),
        _ => 0,
    }
}

/// Returns the file of a [`Step::Write`], and `None` for any other step.
fn buffered_write_target(step: &Step) -> Option<FileId> {
    match step {
        Step::Write { file, .. } => Some(*file),
        _ => None,
    }
}
