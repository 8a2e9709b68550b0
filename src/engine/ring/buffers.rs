//! Registered buffers: memory that the kernel pins once, not for each direct write.
//!
//! A write names such memory by its number in the ring's table, so a number must always stand for
//! the memory that it was assigned to. Addresses can't ensure that, because they are reused:
//!
//! - A buffer of the journal ([`Aligned`]) carries its number, and the table notes its identity,
//!   which no two buffers of a process share. The buffer stays registered for the life of the ring.
//! - A mapping of the write cache is identified by the address of its `Arc`. The table holds a
//!   `Weak`, which keeps that address from being reused and tells when the mapping is gone.
//!
//! Memory without a number is written by the ordinary operation.

use std::io;
use std::sync::{Arc, Once, Weak};

use io_uring::IoUring;
use rustc_hash::FxHashMap;

use crate::disk::mmap::Mapping;
use crate::disk::plan::Blocks;
use crate::disk::{Aligned, Plan, Step};
use crate::logger;
use crate::ring::memlock::{self, Charge};
use crate::units::u64_of;

/// The number of journal buffers that one ring can register in its life. Their numbers are never
/// reused, because nothing tells the ring when a buffer is dropped.
const BUFFERS_MAX: u16 = 8;
/// The number of mappings that can be registered at a time. In the table they come after the
/// journal's buffers.
const MAPPINGS_MAX: u16 = 1024;
/// A smaller mapping is written too rarely to repay a registration.
const MAPPING_BYTES_MIN: usize = 256 << 10;

/// A ring's table of registered buffers.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    /// The journal's buffers, indexed by their numbers.
    journal_buffers: Vec<RegisteredBuffer>,
    /// The write cache's mappings, keyed by the address of their `Arc`.
    mappings: FxHashMap<usize, RegisteredMapping>,
    /// The numbers of released mappings, which can be assigned again.
    free_numbers: Vec<u16>,
    /// A mapping was refused, and none has been released since, so another attempt would fail too.
    is_full: bool,
    /// Whether the kernel's table exists. The first registration creates it.
    has_table: bool,
}

#[derive(Debug)]
struct RegisteredBuffer {
    identity: u64,
    address: usize,
    bytes: usize,
    _charge: Charge,
}

#[derive(Debug)]
struct RegisteredMapping {
    mapping: Weak<Mapping>,
    number: u16,
    _charge: Charge,
}

impl Buffers {
    /// Returns the buffer's number, if the buffer is registered with this ring.
    pub(super) fn number_of(&self, buffer: &Aligned) -> Option<u16> {
        let number = buffer.registration()?;
        let registered = self.journal_buffers.get(usize::from(number))?;
        if registered.identity != buffer.identity() {
            // The buffer has its number from another ring.
            return None;
        }
        assert_eq!(registered.address, buffer.bytes().as_ptr().addr(), "a buffer never moves");
        assert!(buffer.length() <= registered.bytes, "a buffer never grows");
        Some(number)
    }

    /// Returns the number of the registered mapping that holds a direct write's data, if there is
    /// one. `WRITE_FIXED` takes only a single part.
    pub(super) fn number_of_blocks(&self, parts: &Blocks) -> Option<u16> {
        let [part] = &parts[..] else { return None };
        let address = Arc::as_ptr(part.mapping()).addr();
        self.mappings.get(&address).map(|registered| registered.number)
    }

    /// Registers the buffers that the plan's durable writes use for the first time, if the kernel
    /// allows it. Pinning all of a journal's buffers would take a tenth of a store's opening.
    pub(super) fn register_journal_buffers(&mut self, ring: &IoUring, plan: &mut Plan) {
        for step in &mut plan.steps {
            if let Step::WriteDurable { buffer, .. } = step
                && buffer.note_use()
                && let Err(error) = self.register_buffer(ring, buffer)
            {
                log_refusal_once(buffer.capacity(), &error);
            }
        }
    }

    fn register_buffer(&mut self, ring: &IoUring, buffer: &mut Aligned) -> io::Result<()> {
        let number = u16::try_from(self.journal_buffers.len()).expect("at most BUFFERS_MAX");
        let start = buffer.memory_mut().as_ptr();
        let bytes = buffer.capacity();
        if BUFFERS_MAX <= number {
            return Err(table_full());
        }
        let charge = Charge::for_buffer(u64_of(bytes))?;
        self.update_table(ring, number, start, bytes)?;

        self.journal_buffers.push(RegisteredBuffer {
            identity: buffer.identity(),
            address: start.addr(),
            bytes,
            _charge: charge,
        });
        buffer.set_registration(Some(number));
        Ok(())
    }

    /// Registers the mappings that hold the data of the plan's direct writes, if the kernel allows
    /// it. A write of several parts is skipped, because `WRITE_FIXED` takes only one.
    pub(super) fn register_mappings(&mut self, ring: &IoUring, plan: &Plan) {
        for step in &plan.steps {
            let Step::WriteDirect { parts, .. } = step else { continue };
            let [part] = &parts[..] else { continue };
            let mapping = part.mapping();
            if mapping.length() < MAPPING_BYTES_MIN || self.is_full {
                continue;
            }
            if self.number_of_blocks(parts).is_some() {
                continue;
            }
            if let Err(error) = self.register_mapping(ring, mapping) {
                self.is_full = true;
                log_refusal_once(mapping.length(), &error);
            }
        }
    }

    /// Unpins the mappings that were dropped. No write can still name one of them, because a write
    /// holds a slice that keeps its mapping alive.
    pub(super) fn unregister_dropped(&mut self, ring: &IoUring) {
        let dropped: Vec<_> = self
            .mappings
            .extract_if(|_, registered| registered.mapping.strong_count() == 0)
            .collect();
        for (_, registered) in dropped {
            // If this fails, the pages stay pinned until the number is assigned again.
            let _ = self.update_table(ring, registered.number, std::ptr::null(), 0);
            self.free_numbers.push(registered.number);
            self.is_full = false;
        }
    }

    fn register_mapping(&mut self, ring: &IoUring, mapping: &Arc<Mapping>) -> io::Result<()> {
        // The write cache may have dropped other mappings to make room for this one, and no longer
        // counts their memory.
        self.unregister_dropped(ring);

        let numbers_in_use = u16::try_from(self.mappings.len()).expect("at most MAPPINGS_MAX");
        if numbers_in_use == MAPPINGS_MAX {
            return Err(table_full());
        }
        let charge = Charge::for_buffer(u64_of(mapping.length()))?;

        // A free number leaves its list only once the kernel has accepted the mapping.
        let number = self.free_numbers.last().copied().unwrap_or(BUFFERS_MAX + numbers_in_use);
        self.update_table(ring, number, mapping.start(), mapping.length())?;
        self.free_numbers.pop();

        let registered =
            RegisteredMapping { mapping: Arc::downgrade(mapping), number, _charge: charge };
        self.mappings.insert(Arc::as_ptr(mapping).addr(), registered);
        Ok(())
    }

    /// Sets one entry of the kernel's table. A null `start` with 0 `bytes` empties the entry.
    fn update_table(
        &mut self,
        ring: &IoUring,
        number: u16,
        start: *const u8,
        bytes: usize,
    ) -> io::Result<()> {
        if !self.has_table {
            ring.submitter().register_buffers_sparse(u32::from(BUFFERS_MAX + MAPPINGS_MAX))?;
            self.has_table = true;
        }
        let vector = libc::iovec { iov_base: start.cast_mut().cast(), iov_len: bytes };
        // SAFETY: the caller borrows the memory for this call, in which the kernel pins its pages.
        // From then on the kernel holds the pages itself, even if the memory is freed. The kernel
        // only reads them, and only in writes whose slot owns the memory until their last
        // completion. The `io_uring` crate asks for memory that outlives the ring because
        // `READ_FIXED` would write to that memory, but this ring never submits `READ_FIXED`.
        unsafe { ring.submitter().register_buffers_update(u32::from(number), &[vector], None) }
    }
}

/// Logs the first refused registration of the process. The message is a warning if no buffer is
/// registered, as when the memlock limit is too low for any.
fn log_refusal_once(bytes: usize, error: &io::Error) {
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        let message = format!(
            "a write buffer of {bytes} bytes can't be registered with io_uring ({error}); it is \
             pinned for each write instead, which costs some CPU. A higher memlock limit \
             (`ulimit -l`) helps when memory is what was refused"
        );
        if memlock::buffer_bytes() == 0 {
            logger::warn!("{message}");
        } else {
            logger::info!("{message}");
        }
    });
}

fn table_full() -> io::Error {
    io::Error::other("io_uring's table of buffers is full")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::BLOCK_BYTES;

    #[test]
    fn a_number_counts_for_its_own_buffer_only() {
        let mut ours = Aligned::new(BLOCK_BYTES);
        ours.set_registration(Some(0));
        let registered = RegisteredBuffer {
            _charge: Charge::for_ring(0),
            identity: ours.identity(),
            address: ours.bytes().as_ptr().addr(),
            bytes: ours.capacity(),
        };
        let buffers = Buffers { journal_buffers: vec![registered], ..Buffers::default() };
        assert_eq!(buffers.number_of(&ours), Some(0));
        let mut foreign = Aligned::new(BLOCK_BYTES);
        assert_eq!(buffers.number_of(&foreign), None);
        for number in [0, 1] {
            foreign.set_registration(Some(number));
            assert_eq!(buffers.number_of(&foreign), None, "another ring gave it {number}");
        }
    }
}
