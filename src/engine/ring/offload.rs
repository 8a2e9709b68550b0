//! Hands deletions, and background syncs of long tails, to the thread pool. A file's *tail* is the
//! range that is dirty in the page cache.
//!
//! The thread that syncs a file also does its writeback, about 0.4 s of CPU for each GB. The ring's
//! workers share the shard's core, so a busy shard would lose that time. Short syncs stay in the
//! ring, and so does every sync that is not part of a [`Lane::Housekeeping`] plan.
//!
//! Renames and unlinks are mostly computation too. In the ring, each of them would also end its
//! chain and so wake the shard, because a missing file must not cancel the steps that follow.
//!
//! [`Lane::Housekeeping`]: crate::disk::Lane::Housekeeping

use std::os::fd::AsRawFd;

use io_uring::{opcode, types};
use rustix::event::PollFlags;

use crate::disk::plain::{Deleted, Deletion};
use crate::disk::pool::{Pool, Queue};
use crate::disk::writeback::Writeback;
use crate::disk::{DiskError, FileId, Step};
use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;
use crate::ring::syscall_fallback::classify_errno;

/// The pool syncs a file only if its tail has at least this many bytes.
const TAIL_BYTES_MIN: u64 = 32 << 10;

/// The outcome of a job of the pool, which runs one or more steps of a plan.
pub(super) struct JobOutcome {
    slot_index: usize,
    /// The number of steps that succeeded before the job's last step.
    earlier_steps: usize,
    /// The result of the last step that the job ran.
    result: Result<(), DiskError>,
}

impl RingDisk {
    /// Returns the state that paces the background syncs, if a thread pool carries them out.
    pub fn writeback(&self) -> Option<&Writeback> {
        let pool = self.inline.pool.as_ref()?;
        Some(pool.writeback().as_ref())
    }

    /// Hands the next step of a plan to the pool. Returns `false` if the ring has to run the step.
    pub(super) fn try_offload_step(&mut self, slot_index: usize) -> bool {
        let is_offloaded = match *self.slots.get(slot_index).next_step() {
            Step::Sync { file } => self.try_offload_sync(slot_index, file),
            _ => self.try_offload_deletion(slot_index),
        };
        // The first job starts the poll of the eventfd, which is renewed while jobs are in flight.
        if is_offloaded && self.pool().in_flight() == 1 {
            self.poll_eventfd();
        }
        is_offloaded
    }

    /// Continues the plans whose jobs have finished.
    pub(super) fn reap_offloaded(&mut self) {
        // Reset the eventfd before taking the pool's results, so that a later result signals it
        // again.
        let _ = rustix::io::read(self.pool().eventfd(), &mut [0; size_of::<u64>()]);

        let wait = false;
        while let Some(outcome) = self.pool().reap(wait) {
            self.slots.get(outcome.slot_index).progress.step += outcome.earlier_steps;
            self.complete_off_chain_step(outcome.slot_index, outcome.result);
        }

        if 0 < self.pool().in_flight() {
            self.poll_eventfd();
        }
    }

    fn pool(&mut self) -> &mut Pool<JobOutcome> {
        self.inline.pool.as_mut().expect("steps are offered only where there is a pool")
    }

    fn try_offload_sync(&mut self, slot_index: usize, file: FileId) -> bool {
        if self.pool().tail_bytes(file) < TAIL_BYTES_MIN {
            return false;
        }
        let Some(descriptor) = self.descriptor_of(file).cloned() else { return false };

        let pool = self.pool();
        let tail = pool.take_tail(file);
        let writeback = pool.writeback().clone();
        // The job drops its descriptor before the plan can close the file. Otherwise the thread
        // might keep a deleted file's space in use.
        pool.spawn(Queue::Housekeeping, move || {
            let result = classify_errno(writeback.sync(&descriptor, tail));
            JobOutcome { slot_index, earlier_steps: 0, result }
        });

        self.counters.syncs += 1;
        self.counters.offloaded_syncs += 1;
        true
    }

    fn try_offload_deletion(&mut self, slot_index: usize) -> bool {
        let steps = self.slots.get(slot_index).remaining_steps();
        let Some(deletion) = Deletion::at_start_of(steps) else { return false };
        self.pool().spawn(Queue::Deletion, move || {
            let Deleted { passed, result } = deletion.run();
            JobOutcome { slot_index, earlier_steps: passed, result }
        });
        true
    }

    fn poll_eventfd(&mut self) {
        let eventfd = types::Fd(self.pool().eventfd().as_raw_fd());
        let entry = opcode::PollAdd::new(eventfd, PollFlags::IN.bits().into()).build();
        self.push(&[entry.user_data(Ticket::Eventfd.encode())]);
    }
}
