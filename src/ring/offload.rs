//! Long syncs and large durable writes, on threads beside the shard.
//!
//! Whoever syncs does the writeback, about 0.4 s of CPU for each GB. The ring's workers share the
//! shard's core, so a shard that is flat out would lose that time. Tiny syncs stay in the ring.
//!
//! Where a durable write [needs a flush](super::needs_flush), the kernel leaves that of a ring's
//! write to a worker on the core of the device's interrupt. While that core is busy, the flush
//! waits for a time slice; a thread asks for its own at once. Small writes stay in the ring, where
//! waking a thread costs more, unless large ones around them show that the machine is busy. The
//! thread computes little, and stays on the shard's core unless the shard has much left to write.
//! A producer that sends one batch at a time keeps no core busy, so its writes stay in the ring.

use std::io;
use std::mem::{replace, take};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, mpsc};

use io_uring::{opcode, types};
use rustc_hash::FxHashMap;
use rustix::event::{EventfdFlags, PollFlags, eventfd};

use crate::disk::plain::{parts_bytes, write_durable};
use crate::disk::workers::Workers;
use crate::disk::writeback::{Writeback, length_of};
use crate::disk::{Aligned, DiskError, FileId, Lane, Plan, Step};
use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;
use crate::ring::syscall_fallback::classified;
use crate::ring::writeback::sync_range;
use crate::units::u64_of;

/// A plan that appends this much is written inline, and its sync is for a thread.
pub(super) const LONG_BYTES: u64 = 256 << 10;
/// From here on a durable write is for a thread, and so is the background sync of a file's growth.
const LARGE_BYTES: u64 = 32 << 10;
/// So many durable writes after a large plan are for threads too. A burst begins with a small one.
const BUSY_WRITES: u32 = 8;
/// With no more plans left to write, the shard's core is about to be free for a durable write.
const NEAR_PLANS_MAX: usize = 4;
const THREADS_MAX: usize = 32;

/// How a step went, and the buffer that was taken out of it.
type Outcome = (Result<(), DiskError>, Option<Box<Aligned>>);
/// With its slot.
type Done = (usize, Outcome);

/// Where a step's thread may run.
#[derive(Clone, Copy)]
enum Cores {
    Own,
    Any,
}

pub(super) struct Offload {
    workers: Workers,
    /// On the shard's core; `workers` run on any.
    near: Workers,
    done: (mpsc::Sender<Done>, mpsc::Receiver<Done>),
    /// The ring polls it while `in_flight` is not 0.
    wakeup: Arc<OwnedFd>,
    in_flight: usize,
    /// The length that a file had at its last long sync.
    lengths: FxHashMap<FileId, u64>,
    writeback: Arc<Writeback>,
    /// Durable writes since the last large plan, the one at hand included.
    writes_since_large: u32,
    /// Batches appended since the last durable write, which is submitted before those it covers.
    batches: usize,
    /// Durable writes in a row before that one that had a single batch.
    lone_writes: u32,
    /// Whether large durable writes are for these threads.
    pub(super) takes_writes: bool,
}

impl Offload {
    pub(super) fn new() -> io::Result<Offload> {
        Ok(Offload {
            workers: Workers::new("sync", THREADS_MAX),
            near: Workers::near("shard-sync", THREADS_MAX),
            done: mpsc::channel(),
            wakeup: Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
            in_flight: 0,
            lengths: FxHashMap::default(),
            writeback: Arc::new(Writeback::new(sync_range)),
            writes_since_large: u32::MAX,
            batches: 0,
            lone_writes: 0,
            takes_writes: false,
        })
    }

    pub(super) fn forget(&mut self, file: FileId) {
        self.lengths.remove(&file);
    }

    pub(super) fn note_written(&mut self, plan: &Plan) {
        let bytes = plan.steps.iter().map(|step| match step {
            Step::Write { parts, .. } => parts_bytes(parts),
            Step::WriteDurable { buffer, .. } => u64_of(buffer.length()),
            _ => 0,
        });
        let bytes = bytes.sum();
        self.writeback.note_appended(bytes);
        if LARGE_BYTES <= bytes {
            self.writes_since_large = 0;
        } else if plan.steps.iter().any(|it| matches!(it, Step::WriteDurable { .. })) {
            self.writes_since_large = self.writes_since_large.saturating_add(1);
        }
        match (plan.tag.lane, &plan.steps[0]) {
            (Lane::Append, Step::Write { parts, .. }) => self.batches += parts.len(),
            (_, Step::WriteDurable { .. }) => {
                let was_lone = take(&mut self.batches) == 1;
                self.lone_writes = if was_lone { self.lone_writes.saturating_add(1) } else { 0 };
            }
            _ => {}
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        let is_lone = self.batches == 1 && BUSY_WRITES <= self.lone_writes;
        self.writes_since_large <= BUSY_WRITES && !is_lone
    }

    /// The file's descriptor and what it has grown by, if its sync is for a thread. One that an
    /// answer waits for is known to be long, and had better be the ring's than stand in line.
    fn long(
        &self,
        file: FileId,
        descriptor: &Arc<OwnedFd>,
        is_awaited: bool,
    ) -> Option<(Arc<OwnedFd>, Range<u64>)> {
        let length = length_of(descriptor);
        let before = self.lengths.get(&file).copied().unwrap_or(0);
        let is_long = LARGE_BYTES <= length.saturating_sub(before);
        let is_taken = if is_awaited { self.in_flight < THREADS_MAX } else { is_long };
        is_taken.then(|| (descriptor.clone(), before..length))
    }
}

impl Drop for Offload {
    /// Their descriptors go with the disk: a directory may be unmounted next.
    fn drop(&mut self) {
        self.done.1.iter().take(self.in_flight).for_each(drop);
    }
}

impl RingDisk {
    /// Has threads carry out large durable writes from now on, if appends are
    /// [written inline](RingDisk::write_inline).
    pub fn offload_durable_writes(&mut self) {
        self.inline.offload.iter_mut().for_each(|it| it.takes_writes = true);
    }

    /// That of its background syncs, if threads carry them out.
    pub fn writeback(&self) -> Option<&Writeback> {
        self.inline.offload.as_ref().map(|it| &*it.writeback)
    }

    /// Hands the step that is next in a slot to a thread; `false` when it is the ring's.
    pub(super) fn offload_step(&mut self, index: usize) -> bool {
        let slot = self.slots.get(index);
        match slot.plan.steps[slot.progress.step] {
            Step::Sync { file } => self.offload_sync(index, file),
            Step::WriteDurable { file, .. } => self.offload_write(index, file),
            _ => false,
        }
    }

    fn offload_sync(&mut self, index: usize, file: FileId) -> bool {
        let is_awaited = self.slots.get(index).is_written_inline;
        let both = self.inline.offload.as_ref().zip(self.descriptor_of(file));
        let long =
            both.and_then(|(offload, descriptor)| offload.long(file, descriptor, is_awaited));
        let Some(((descriptor, tail), offload)) = long.zip(self.inline.offload.as_mut()) else {
            return false;
        };
        offload.lengths.insert(file, tail.end);
        let writeback = (!is_awaited).then(|| offload.writeback.clone());
        self.spawn_step(index, Cores::Any, move || {
            let result = match writeback {
                Some(writeback) => writeback.sync(&descriptor, tail),
                None => rustix::fs::fdatasync(&descriptor),
            };
            (classified(result), None)
        });
        self.counters.syncs += 1;
        self.counters.offloaded_syncs += 1;
        true
    }

    fn offload_write(&mut self, index: usize, file: FileId) -> bool {
        // An answer waits for it, so it must not stand in line.
        let has_thread = self.inline.offload.as_ref().is_some_and(|it| it.in_flight < THREADS_MAX);
        let Some(descriptor) = self.descriptor_of(file).filter(|_| has_thread).cloned() else {
            return false;
        };
        let slot = self.slots.get(index);
        let Step::WriteDurable { at, buffer, .. } = &mut slot.plan.steps[slot.progress.step] else {
            unreachable!("a durable write")
        };
        let (at, buffer) = (*at, replace(buffer, Box::new(Aligned::new(0))));
        let cores = if self.inline.plans.len() <= NEAR_PLANS_MAX { Cores::Own } else { Cores::Any };
        self.spawn_step(index, cores, move || {
            let result = write_durable(&descriptor, at, buffer.bytes());
            (result.map_err(|(_, error)| error), Some(buffer))
        });
        self.counters.durable_writes += 1;
        self.counters.offloaded_writes += 1;
        true
    }

    /// The job's descriptor is gone before its plan goes on and may close the file: the last to let
    /// go frees the file's pages.
    fn spawn_step(
        &mut self,
        index: usize,
        cores: Cores,
        job: impl FnOnce() -> Outcome + Send + 'static,
    ) {
        let offload = self.inline.offload.as_mut().expect("it has taken the step");
        let (done, wakeup) = (offload.done.0.clone(), offload.wakeup.clone());
        let workers = match cores {
            Cores::Own => &offload.near,
            Cores::Any => &offload.workers,
        };
        workers.run(move || {
            // The disk may be gone; a count of 64 bits never fills.
            let _ = done.send((index, job()));
            let _ = rustix::io::write(&wakeup, &1_u64.to_ne_bytes());
        });
        offload.in_flight += 1;
        if offload.in_flight == 1 {
            self.poll_eventfd();
        }
    }

    /// Lets the plans go on whose steps are over.
    pub(super) fn reap_offloaded(&mut self) {
        let offload = self.inline.offload.as_mut().expect("its bell was polled");
        // First: who is done from here on rings again.
        let _ = rustix::io::read(&offload.wakeup, &mut [0; size_of::<u64>()]);
        let done = Vec::from_iter(offload.done.1.try_iter());
        offload.in_flight -= done.len();
        if 0 < offload.in_flight && !self.is_ending {
            self.poll_eventfd();
        }
        for (index, (result, taken)) in done {
            let slot = self.slots.get(index);
            if let (Step::WriteDurable { buffer, .. }, Some(taken)) =
                (&mut slot.plan.steps[slot.progress.step], taken)
            {
                *buffer = taken;
            }
            self.step_is_over(index, result);
        }
    }

    fn poll_eventfd(&mut self) {
        let wakeup = self.inline.offload.as_ref().expect("a step is under way").wakeup.as_raw_fd();
        let entry = opcode::PollAdd::new(types::Fd(wakeup), PollFlags::IN.bits().into()).build();
        self.push(&[entry.user_data(Ticket::Eventfd.encode())]);
    }
}
