//! Long syncs, on threads that any core may run.
//!
//! Whoever syncs does the writeback, about 0.4 s of CPU for each GB. The ring's workers share the
//! shard's core, so a shard that is flat out would lose that time. Short syncs stay in the ring.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, mpsc};

use io_uring::{opcode, types};
use rustix::event::{EventfdFlags, PollFlags, eventfd};

use crate::disk::workers::Workers;
use crate::disk::{FileId, Step};
use crate::ring::detours::classified;
use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;

/// A sync is long when its file has grown by this much.
pub(super) const LONG_BYTES: u64 = 256 << 10;
const THREADS_MAX: usize = 32;

/// A slot, and how its sync went.
type Done = (usize, rustix::io::Result<()>);

pub(super) struct Beside {
    workers: Workers,
    done: (mpsc::Sender<Done>, mpsc::Receiver<Done>),
    /// The ring polls it while `under_way` is not 0.
    bell: Arc<OwnedFd>,
    under_way: usize,
    /// The length that a file had at its last long sync.
    lengths: HashMap<FileId, u64>,
}

impl Beside {
    pub(super) fn new() -> io::Result<Beside> {
        Ok(Beside {
            workers: Workers::new("sync", THREADS_MAX),
            done: mpsc::channel(),
            bell: Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
            under_way: 0,
            lengths: HashMap::new(),
        })
    }

    pub(super) fn forget(&mut self, file: FileId) {
        self.lengths.remove(&file);
    }

    /// The file's descriptor and length, if its sync is for a thread. One that an answer waits for
    /// is known to be long, and had better be the ring's than stand in line.
    fn long(
        &self,
        file: FileId,
        descriptor: &Arc<OwnedFd>,
        is_awaited: bool,
    ) -> Option<(Arc<OwnedFd>, u64)> {
        let length = u64::try_from(rustix::fs::fstat(descriptor).ok()?.st_size).ok()?;
        let grown = length.saturating_sub(self.lengths.get(&file).copied().unwrap_or(0));
        let is_taken = if is_awaited { self.under_way < THREADS_MAX } else { LONG_BYTES <= grown };
        is_taken.then(|| (descriptor.clone(), length))
    }
}

impl Drop for Beside {
    /// Their descriptors go with the disk: a directory may be unmounted next.
    fn drop(&mut self) {
        self.done.1.iter().take(self.under_way).for_each(drop);
    }
}

impl RingDisk {
    /// Hands the sync that is next in a slot to a thread; `false` when it is the ring's.
    pub(super) fn sync_beside(&mut self, index: usize) -> bool {
        let slot = self.slots.get(index);
        let Step::Sync { file } = slot.plan.steps[slot.progress.step] else { return false };
        let is_awaited = slot.is_written_inline;
        let both = self.inline.beside.as_ref().zip(self.descriptor_of(file));
        let long = both.and_then(|(beside, descriptor)| beside.long(file, descriptor, is_awaited));
        let Some(((descriptor, length), beside)) = long.zip(self.inline.beside.as_mut()) else {
            return false;
        };
        beside.lengths.insert(file, length);
        let (done, bell) = (beside.done.0.clone(), beside.bell.clone());
        beside.workers.run(move || {
            let result = rustix::fs::fdatasync(&descriptor);
            // Before the plan goes on and may close the file: the last to let go frees its pages.
            drop(descriptor);
            // The disk may be gone; a count of 64 bits never fills.
            let _ = done.send((index, result));
            let _ = rustix::io::write(&bell, &1_u64.to_ne_bytes());
        });
        beside.under_way += 1;
        if beside.under_way == 1 {
            self.await_bell();
        }
        self.counters.syncs += 1;
        self.counters.syncs_beside += 1;
        true
    }

    /// Lets the plans go on whose syncs are over.
    pub(super) fn bell_rang(&mut self) {
        let beside = self.inline.beside.as_mut().expect("its bell was polled");
        // First: who is done from here on rings again.
        let _ = rustix::io::read(&beside.bell, &mut [0; size_of::<u64>()]);
        let done = Vec::from_iter(beside.done.1.try_iter());
        beside.under_way -= done.len();
        if 0 < beside.under_way && !self.is_ending {
            self.await_bell();
        }
        for (index, result) in done {
            self.step_is_over(index, classified(result));
        }
    }

    fn await_bell(&mut self) {
        let bell = self.inline.beside.as_ref().expect("a sync is under way").bell.as_raw_fd();
        let entry = opcode::PollAdd::new(types::Fd(bell), PollFlags::IN.bits().into()).build();
        self.push(&[entry.user_data(Ticket::Bell.encode())]);
    }
}
