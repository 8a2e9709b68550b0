//! Large journal writes on a thread, where the device [needs a flush](super::needs_flush).
//!
//! The kernel leaves the flush of a ring's write to a worker on the core of the device's interrupt,
//! where it may wait for a time slice. A thread asks for its flush at once. It computes little, so
//! it stays on the shard's core. Small writes stay in the ring, where waking a thread costs more.

use crate::disk::plain::write_durable;
use crate::disk::workers::Workers;
use crate::disk::{Aligned, FileId, Step};
use crate::ring::disk::RingDisk;
use crate::ring::offload::Done;

/// The thread takes a write of at least this many bytes.
const BYTES_MIN: usize = 32 << 10;
/// The journal has few writes in flight.
const THREADS_MAX: usize = 2;

impl RingDisk {
    /// Has threads carry out large durable writes from now on, if appends are
    /// [written inline](RingDisk::write_inline).
    pub fn offload_durable_writes(&mut self) {
        let has_pool = self.inline.pool.is_some();
        self.inline.near = has_pool.then(|| Workers::near("shard-sync", THREADS_MAX));
    }

    pub(super) fn offload_write(&mut self, index: usize, file: FileId) -> bool {
        let Some(descriptor) = self.descriptor_of(file).cloned() else { return false };
        let slot = self.slots.get(index);
        let Step::WriteDurable { at, buffer, .. } = &mut slot.plan.steps[slot.progress.step] else {
            unreachable!("a durable write")
        };
        if buffer.length() < BYTES_MIN {
            return false;
        }
        let (at, buffer) = (*at, std::mem::replace(buffer, Box::new(Aligned::new(0))));
        let job = self.pool().reporting(move || {
            let result = write_durable(&descriptor, at, buffer.bytes()).map_err(|(_, error)| error);
            Done { slot: index, result, buffer: Some(buffer) }
        });
        self.inline.near.as_ref().expect("only then are writes offered").run(job);
        self.counters.durable_writes += 1;
        self.counters.offloaded_writes += 1;
        true
    }

    pub(super) fn return_buffer(&mut self, index: usize, taken: Option<Box<Aligned>>) {
        let slot = self.slots.get(index);
        if let (Step::WriteDurable { buffer, .. }, Some(taken)) =
            (&mut slot.plan.steps[slot.progress.step], taken)
        {
            *buffer = taken;
        }
    }
}
