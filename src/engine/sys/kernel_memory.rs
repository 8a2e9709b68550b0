//! An estimate of the kernel's memory that the process holds for its open files and sockets.
//!
//! A cgroup is charged for that memory, but its figures cannot replace the estimate: they mix it
//! with caches that the kernel drops when it needs to, and with other processes.

use std::sync::atomic::{AtomicU64, Ordering};

static CHARGED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Counts towards the estimate until it is dropped.
#[derive(Debug)]
pub struct KernelMemory {
    bytes: u64,
}

impl KernelMemory {
    /// Charges the inodes, directory entries and open files of a partition.
    pub fn of_partition() -> KernelMemory {
        KernelMemory::charge(8 << 10)
    }

    /// Charges a socket without its buffers.
    pub fn of_socket() -> KernelMemory {
        KernelMemory::charge(5 << 10)
    }

    /// The sum of all charges.
    pub fn total_bytes() -> u64 {
        CHARGED_BYTES.load(Ordering::Relaxed)
    }

    fn charge(bytes: u64) -> KernelMemory {
        CHARGED_BYTES.fetch_add(bytes, Ordering::Relaxed);
        KernelMemory { bytes }
    }
}

impl Drop for KernelMemory {
    fn drop(&mut self) {
        CHARGED_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
