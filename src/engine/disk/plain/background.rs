//! The steps that the plain-file disk hands to its thread pool. Their plan continues at a later
//! reap.
//!
//! These are direct writes, and the syncs, renames and removals that no acknowledgement waits for.
//! On request the syncs of appends go there too, which costs each of them two context switches.
//! The sync before a file is parked goes there in any lane, because one turn may park thousands.

use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::{Deleted, Deletion, PlainDisk, direct, outcome, rename, sync_directory, write_durable};
use crate::disk::pool::{Pool, Queue};
use crate::disk::writeback::{SyncRange, Writeback};
use crate::disk::{DiskError, Lane, Plan, Step, errors};

/// A plan, the step that it stood at, and how that went.
type Done = (Plan, usize, Result<(), (u64, DiskError)>);

#[derive(Debug)]
pub(super) struct Background {
    pub(super) pool: Pool<Done>,
    has_appends: bool,
}

impl PlainDisk {
    /// From now on plans may be over later than their submission. Returns what gives an edge of
    /// readability whenever one can go on.
    ///
    /// # Errors
    /// When no descriptor is left.
    pub fn work_in_background(&mut self, sync_range: SyncRange) -> io::Result<OwnedFd> {
        let pool = Pool::new(self.files_max, sync_range)?;
        let wakeup = pool.eventfd().try_clone()?;
        self.background = Some(Background { pool, has_appends: false });
        Ok(wakeup)
    }

    /// After [`PlainDisk::work_in_background`]: append plans that sync are over later, too.
    pub fn sync_appends_in_background(&mut self) {
        self.background.iter_mut().for_each(|it| it.has_appends = true);
    }

    /// That of its housekeeping syncs, after [`PlainDisk::work_in_background`].
    pub fn writeback(&self) -> Option<&Writeback> {
        self.background.as_ref().map(|it| &**it.pool.writeback())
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
        let faults = self.faults.clone().filter(|_| !delay.is_zero());
        let pool = &mut self.background.as_mut().expect("it was asked before").pool;
        let queue = match plan.tag.lane {
            _ if is_parking(&plan) => Queue::Awaited,
            Lane::Append | Lane::Read => Queue::Awaited,
            Lane::WriteOut => Queue::WriteOut,
            Lane::Housekeeping => Queue::Housekeeping,
        };
        let tail = match plan.steps[index] {
            Step::Sync { file } => pool.take_tail(file),
            _ => 0..0,
        };
        // Only housekeeping has the time to write a tail back in pieces.
        let tail = if queue == Queue::Housekeeping { tail } else { 0..0 };
        let writeback = pool.writeback().clone();
        let direct_bytes = self.direct_bytes.clone();
        pool.spawn(queue, move || {
            if let Some(faults) = &faults {
                faults.sleep(delay);
            }
            if let Some(deletion) = Deletion::at_start_of(&plan.steps[index..]) {
                let Deleted { passed, result } = deletion.run();
                return (plan, index + passed, result.map_err(|error| (0, error)));
            }
            let result =
                carry_out(&plan.steps[index], file, &writeback, tail, direct_bytes.as_deref());
            (plan, index, result)
        });
    }

    /// Lets one plan go on whose step is over; `false` when there is none.
    pub(super) fn reap_background(&mut self, wait: bool) -> bool {
        let done = self.background.as_mut().and_then(|it| it.pool.reap(wait));
        let Some((plan, index, result)) = done else { return false };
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
    writeback: &Writeback,
    tail: Range<u64>,
    direct_bytes: Option<&AtomicU64>,
) -> Result<(), (u64, DiskError)> {
    let file = || file.as_deref().ok_or((0, errors::not_open()));
    let whole = |result| outcome(step, result).map_err(|error| (0, error));
    let mut retries = 0;
    loop {
        let result = match step {
            Step::SyncDirectory { directory } => whole(sync_directory(directory)),
            Step::Rename { from, to } => whole(rename(from, to)),
            Step::WriteDurable { at, buffer, .. } => write_durable(file()?, *at, buffer.bytes()),
            Step::WriteDirect { place, at, parts, .. } => {
                let count = direct_bytes.expect("buffered writes are not handed off");
                direct::write(file()?, place, *at, parts, count)
            }
            _ => whole(writeback.sync(file()?, tail.clone())),
        };
        match result {
            Err((done, error)) if errors::is_retried(step, done, error, retries) => retries += 1,
            result => return result,
        }
    }
}
