//! Background syncs of long page-cache tails, which the ring hands to threads.
//!
//! The thread that syncs a file also does its writeback, about 0.4 s of CPU for each GB. The ring's
//! workers share the shard's core, so a busy shard would lose that time. Short syncs stay in the
//! ring, and so does every sync that an acknowledgement waits for.
//!
//! Large journal writes go to a thread too where the device [needs a flush](super::needs_flush).
//! The kernel leaves the flush of a ring's write to a worker on the core of the device's interrupt,
//! where it may wait for a time slice; a thread asks for its flush at once.

use std::io;
use std::mem::replace;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, mpsc};

use io_uring::{opcode, types};
use rustc_hash::FxHashMap;
use rustix::event::{EventfdFlags, PollFlags, eventfd};

use crate::disk::plain::{parts_bytes, write_durable};
use crate::disk::workers::Workers;
use crate::disk::writeback::{Writeback, length_of};
use crate::disk::{Aligned, DiskError, FileId, Plan, Step};
use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;
use crate::ring::syscall_fallback::classified;
use crate::ring::writeback::sync_range;
use crate::units::u64_of;

/// A thread takes a step of at least this many bytes.
const LARGE_BYTES: u64 = 32 << 10;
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
        self.writeback.note_appended(bytes.sum());
    }

    /// The file's descriptor and what it has grown by, if its sync is for a thread.
    fn long(&self, file: FileId, descriptor: &Arc<OwnedFd>) -> Option<(Arc<OwnedFd>, Range<u64>)> {
        let length = length_of(descriptor);
        let before = self.lengths.get(&file).copied().unwrap_or(0);
        (LARGE_BYTES <= length.saturating_sub(before)).then(|| (descriptor.clone(), before..length))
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
        let both = self.inline.offload.as_ref().zip(self.descriptor_of(file));
        let long = both.and_then(|(offload, descriptor)| offload.long(file, descriptor));
        let Some(((descriptor, tail), offload)) = long.zip(self.inline.offload.as_mut()) else {
            return false;
        };
        offload.lengths.insert(file, tail.end);
        let writeback = offload.writeback.clone();
        self.spawn_step(index, Cores::Any, move || {
            (classified(writeback.sync(&descriptor, tail)), None)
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
        if u64_of(buffer.length()) < LARGE_BYTES {
            return false;
        }
        let (at, buffer) = (*at, replace(buffer, Box::new(Aligned::new(0))));
        self.spawn_step(index, Cores::Own, move || {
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
