//! Deletions and background syncs of long page-cache tails, which the ring hands to the thread
//! pool.
//!
//! The thread that syncs a file also does its writeback, about 0.4 s of CPU for each GB. The ring's
//! workers share the shard's core, so a busy shard would lose that time. Short syncs stay in the
//! ring, and so does every sync outside the housekeeping lane.
//!
//! Renames and unlinks are mostly computation too. In the ring each would also end its chain,
//! because a missing file is no failure, and so wake the shard.

use std::os::fd::AsRawFd;

use io_uring::{opcode, types};
use rustix::event::PollFlags;

use crate::disk::plain::{Deleted, Deletion};
use crate::disk::pool::{Pool, Queue};
use crate::disk::writeback::Writeback;
use crate::disk::{DiskError, FileId, Step};
use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;
use crate::ring::syscall_fallback::classified;

/// A thread syncs a tail of at least this many bytes.
const TAIL_BYTES_MIN: u64 = 32 << 10;

/// How the step of a slot went on its thread.
pub(super) struct Done {
    slot: usize,
    /// How many steps the job has completed before the one that `result` is about.
    passed: usize,
    result: Result<(), DiskError>,
}

impl RingDisk {
    /// What paces its background syncs, if threads carry them out.
    pub fn writeback(&self) -> Option<&Writeback> {
        self.inline.pool.as_ref().map(|pool| &**pool.writeback())
    }

    /// Hands the next step of a slot to a thread; `false` if the ring has to run it.
    pub(super) fn offload_step(&mut self, index: usize) -> bool {
        let slot = self.slots.get(index);
        let is_taken = match slot.plan.steps[slot.progress.step] {
            Step::Sync { file } => self.offload_sync(index, file),
            _ => self.offload_deletion(index),
        };
        // The ring polls the eventfd for as long as any job is in flight.
        if is_taken && self.pool().in_flight() == 1 {
            self.poll_eventfd();
        }
        is_taken
    }

    /// Lets the plans continue whose steps have finished.
    pub(super) fn reap_offloaded(&mut self) {
        // Read the eventfd before draining, so that a later result signals it again.
        let _ = rustix::io::read(self.pool().eventfd(), &mut [0; size_of::<u64>()]);
        while let Some(done) = self.pool().reap(false) {
            self.slots.get(done.slot).progress.step += done.passed;
            self.step_is_over(done.slot, done.result);
        }
        if 0 < self.pool().in_flight() && !self.is_ending {
            self.poll_eventfd();
        }
    }

    fn pool(&mut self) -> &mut Pool<Done> {
        self.inline.pool.as_mut().expect("steps are offered only where there is a pool")
    }

    fn offload_sync(&mut self, slot: usize, file: FileId) -> bool {
        let is_long = TAIL_BYTES_MIN <= self.pool().tail_bytes(file);
        let Some(descriptor) = self.descriptor_of(file).filter(|_| is_long).cloned() else {
            return false;
        };
        let pool = self.pool();
        let tail = pool.take_tail(file);
        let writeback = pool.writeback().clone();
        // The job drops its descriptor before the plan can close the file. Otherwise the thread
        // might keep a deleted file's space in use.
        pool.spawn(Queue::Housekeeping, move || {
            let result = classified(writeback.sync(&descriptor, tail));
            Done { slot, passed: 0, result }
        });
        self.counters.syncs += 1;
        self.counters.offloaded_syncs += 1;
        true
    }

    fn offload_deletion(&mut self, index: usize) -> bool {
        let slot = self.slots.get(index);
        let rest = &slot.plan.steps[slot.progress.step..];
        let Some(deletion) = Deletion::at_start_of(rest) else { return false };
        self.pool().spawn(Queue::Deletion, move || {
            let Deleted { passed, result } = deletion.run();
            Done { slot: index, passed, result }
        });
        true
    }

    fn poll_eventfd(&mut self) {
        let eventfd = types::Fd(self.pool().eventfd().as_raw_fd());
        let entry = opcode::PollAdd::new(eventfd, PollFlags::IN.bits().into()).build();
        self.push(&[entry.user_data(Ticket::Eventfd.encode())]);
    }
}
