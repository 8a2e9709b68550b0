//! The steps that the plain-file disk hands to its thread pool. The plan of such a step continues
//! at a later reap.
//!
//! The pool gets these steps:
//!
//! - Direct writes.
//! - The syncs, renames and removals that no acknowledgement waits for.
//! - On request, the syncs of appends. That costs each of them two context switches.
//! - In any lane, the sync before a file is *parked*, which means closed to free its descriptor
//!   (see [`reopening`](crate::disk::reopening)). One turn of a shard's loop may park thousands.

use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::{
    Deleted, Deletion, Executor, PlainDisk, Start, StepError, direct, rename, step_result,
    sync_directory, write_durable,
};
use crate::disk::pool::{Pool, Queue};
use crate::disk::writeback::{SyncRange, Writeback};
use crate::disk::{Lane, Plan, Step, errors};

/// The result of a job of the pool.
pub(super) struct Completion {
    plan: Plan,
    /// The index of the last step that the job has run.
    index: usize,
    /// The result of that step.
    result: Result<(), StepError>,
}

#[derive(Debug)]
pub(super) struct Background {
    pub(super) pool: Pool<Completion>,
    /// Whether the pool also runs the syncs and removals that a client waits for.
    syncs_appends: bool,
}

impl PlainDisk {
    /// Gives the disk a thread pool, so that a plan may finish after [`submit`] has returned.
    ///
    /// Returns an eventfd that is written to whenever a plan can continue. Nobody reads it, so it
    /// has to be polled edge-triggered.
    ///
    /// # Errors
    /// When no descriptor is left.
    ///
    /// [`submit`]: crate::disk::Disk::submit
    pub fn work_in_background(&mut self, sync_range: SyncRange) -> io::Result<OwnedFd> {
        let pool = Pool::new(self.files_max, sync_range)?;
        let wakeup = pool.eventfd().try_clone()?;
        self.background = Some(Background { pool, syncs_appends: false });
        Ok(wakeup)
    }

    /// Hands the syncs of append plans to the pool too. This has no effect before
    /// [`PlainDisk::work_in_background`].
    pub fn sync_appends_in_background(&mut self) {
        if let Some(background) = &mut self.background {
            background.syncs_appends = true;
        }
    }

    /// Limits the threads for write-outs.
    pub(crate) fn limit_write_outs(&self, threads: usize) {
        if let Some(background) = &self.background {
            background.pool.limit_write_outs(threads);
        }
    }

    /// The pacing of the housekeeping syncs. It is `None` before [`PlainDisk::work_in_background`].
    pub fn writeback(&self) -> Option<&Writeback> {
        let background = self.background.as_ref()?;
        Some(background.pool.writeback())
    }

    /// Decides which thread runs step number `index` of a plan.
    pub(super) fn executor_of(&self, plan: &Plan, index: usize) -> Executor {
        let Some(background) = &self.background else { return Executor::Caller };
        let is_unawaited = matches!(plan.tag.lane, Lane::Housekeeping | Lane::WriteOut);
        let is_for_pool = match plan.steps[index] {
            Step::Sync { .. } if parks_file(plan) => true,
            // A rename can be slow, because it frees the blocks of the file that it replaces.
            Step::Rename { .. } => is_unawaited,
            Step::Sync { .. } | Step::SyncDirectory { .. } | Step::Remove { .. } => {
                is_unawaited || background.syncs_appends
            }
            Step::WriteDurable { .. } => background.syncs_appends,
            Step::WriteDirect { .. } => self.direct_bytes.is_some(),
            _ => false,
        };
        if is_for_pool { Executor::Pool } else { Executor::Caller }
    }

    /// Has the pool run step number `index` of a plan, after the fault hook's `delay`.
    pub(super) fn hand_off(&mut self, plan: Plan, index: usize, delay: Duration) {
        let descriptor = match &plan.steps[index] {
            Step::Sync { file }
            | Step::WriteDirect { file, .. }
            | Step::WriteDurable { file, .. } => self.files.get(file).cloned(),
            _ => None,
        };
        let delaying_hook = if delay.is_zero() { None } else { self.faults.clone() };
        let pool = &mut self.background.as_mut().expect("it was asked before").pool;
        let queue = queue_of(&plan);

        // Every sync takes the file's dirty range, but only housekeeping has the time to write it
        // back in pieces.
        let dirty_range = match plan.steps[index] {
            Step::Sync { file } => pool.take_tail(file),
            _ => 0..0,
        };
        let paced_range = if queue == Queue::Housekeeping { dirty_range } else { 0..0 };

        let writeback = pool.writeback().clone();
        let direct_bytes = self.direct_bytes.clone();
        pool.spawn(queue, move || {
            if let Some(faults) = &delaying_hook {
                faults.sleep(delay);
            }
            if let Some(deletion) = Deletion::at_start_of(&plan.steps[index..]) {
                let Deleted { passed, result } = deletion.run();
                let result = result.map_err(StepError::from);
                return Completion { plan, index: index + passed, result };
            }
            let step = &plan.steps[index];
            let direct_bytes = direct_bytes.as_deref();
            let result = run_step(step, descriptor, &writeback, paced_range, direct_bytes);
            Completion { plan, index, result }
        });
    }

    /// Continues one plan whose step the pool has finished. Returns `false` if there is none.
    pub(super) fn reap_background(&mut self, wait: bool) -> bool {
        let Some(background) = &mut self.background else { return false };
        let Some(Completion { plan, index, result }) = background.pool.reap(wait) else {
            return false;
        };
        match result {
            Ok(()) => self.run_from(plan, Start::At(index + 1)),
            Err(error) => {
                let failure = error.in_plan(&plan, index);
                self.finish(plan, Err(failure));
            }
        }
        true
    }
}

/// Whether the plan only syncs and closes a file, as the plan that parks a dirty file does.
fn parks_file(plan: &Plan) -> bool {
    matches!(plan.steps[..], [Step::Sync { .. }, Step::Close { .. }])
}

fn queue_of(plan: &Plan) -> Queue {
    if parks_file(plan) {
        return Queue::Awaited;
    }
    match plan.tag.lane {
        Lane::Append | Lane::Read => Queue::Awaited,
        Lane::WriteOut => Queue::WriteOut,
        Lane::Housekeeping => Queue::Housekeeping,
    }
}

/// Runs a step on a thread of the pool, and retries transient failures. A sync first writes
/// `paced_range` back in pieces.
fn run_step(
    step: &Step,
    descriptor: Option<Arc<OwnedFd>>,
    writeback: &Writeback,
    paced_range: Range<u64>,
    direct_bytes: Option<&AtomicU64>,
) -> Result<(), StepError> {
    let file = || descriptor.as_deref().ok_or_else(errors::not_open);
    let check = |syscall_result| step_result(step, syscall_result).map_err(StepError::from);
    let mut retries = 0;
    loop {
        let result = match step {
            Step::SyncDirectory { directory } => check(sync_directory(directory)),
            Step::Rename { from, to } => check(rename(from, to)),
            Step::WriteDurable { at, buffer, .. } => write_durable(file()?, *at, buffer.bytes()),
            Step::WriteDirect { place, at, parts, .. } => {
                let direct_bytes = direct_bytes.expect("buffered writes are not handed off");
                direct::write(file()?, place, *at, parts, direct_bytes)
            }
            // Only `Step::Sync` is left, because a removal runs as a `Deletion`.
            _ => check(writeback.sync(file()?, paced_range.clone())),
        };
        match result {
            Err(error) if error.is_retried(step, retries) => retries += 1,
            result => return result,
        }
    }
}
