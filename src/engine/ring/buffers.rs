//! Registered buffers: memory that the kernel pins once, not for each direct write.
//!
//! A write names such memory by its number in the ring's table, so a number must never stand for
//! other memory than it was given for. Addresses can't ensure that, because they are reused:
//!
//! - A buffer of the journal ([`Aligned`]) carries its number, and the table notes its identity,
//!   which no two buffers of a process share. It stays registered for the life of the ring.
//! - A mapping of the write cache is known by its `Arc`. The table holds a `Weak`, which keeps
//!   that address from being reused and tells when the mapping is gone.
//!
//! Memory without a number is written by the ordinary operation.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};

use io_uring::IoUring;
use rustc_hash::FxHashMap;

use crate::disk::mmap::Mapping;
use crate::disk::plan::Blocks;
use crate::disk::{Aligned, Plan, Step};
use crate::logger;
use crate::ring::limits;
use crate::units::u64_of;

/// Journal buffers that one ring can register in its life; nothing tells it when one is dropped.
const BUFFERS_MAX: u16 = 8;
/// Mappings that are registered at a time. Their numbers follow those of the journal's buffers.
const MAPPINGS_MAX: u16 = 1024;
/// A smaller mapping is written too rarely to repay a registration.
const MAPPING_BYTES_MIN: usize = 256 << 10;
/// Mappings take at most one part in so many of `RLIMIT_MEMLOCK`. The limit is shared by all
/// processes of the user, and some kernels refuse a new ring once it is used up.
const MEMLOCK_SHARE: u64 = 4;

/// The bytes of the registered mappings of all rings.
static PINNED_BYTES: AtomicU64 = AtomicU64::new(0);

/// A ring's table of registered buffers.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    /// The journal's buffers, by number.
    registered: Vec<Registered>,
    /// By the address of their `Arc`.
    mappings: FxHashMap<usize, Pinned>,
    /// Numbers of mappings that were released.
    free: Vec<u16>,
    /// A mapping was refused, and none has been released since: asking again would fail again.
    is_full: bool,
    has_table: bool,
}

#[derive(Clone, Copy, Debug)]
struct Registered {
    identity: u64,
    address: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Pinned {
    mapping: Weak<Mapping>,
    number: u16,
    _charge: Charge,
}

/// Bytes that count in [`PINNED_BYTES`].
#[derive(Debug)]
struct Charge(u64);

impl Buffers {
    /// The number that the kernel knows this buffer by, if it does.
    pub(super) fn number_of(&self, buffer: &Aligned) -> Option<u16> {
        let number = buffer.registration()?;
        let registered = self.registered.get(usize::from(number))?;
        if registered.identity != buffer.identity() {
            // Another ring gave it that number.
            return None;
        }
        assert_eq!(registered.address, buffer.bytes().as_ptr().addr(), "a buffer never moves");
        assert!(buffer.length() <= registered.bytes, "a buffer never grows");
        Some(number)
    }

    /// The number of the registered buffer that holds a direct write's data, if there is one. A
    /// fixed write takes only a single part.
    pub(super) fn number_of_blocks(&self, parts: &Blocks) -> Option<u16> {
        let [part] = &parts[..] else { return None };
        self.mappings.get(&Arc::as_ptr(part.mapping()).addr()).map(|it| it.number)
    }

    /// Registers a buffer of the journal, if the kernel allows it.
    pub(super) fn register(&mut self, ring: &IoUring, buffer: &mut Aligned) {
        if self.number_of(buffer).is_some() || buffer.capacity() == 0 {
            return;
        }
        let number = u16::try_from(self.registered.len()).expect("at most BUFFERS_MAX");
        let start = buffer.memory_mut().as_ptr();
        let bytes = buffer.capacity();
        let result = match number < BUFFERS_MAX {
            true => self.update(ring, number, start, bytes),
            false => Err(table_full()),
        };
        if let Err(why) = result {
            return report(bytes, &why);
        }
        self.registered.push(Registered {
            identity: buffer.identity(),
            address: start.addr(),
            bytes,
        });
        buffer.set_registration(Some(number));
    }

    /// Registers the mappings that the plan's direct writes can name, if the kernel allows it.
    pub(super) fn register_mappings(&mut self, ring: &IoUring, plan: &Plan) {
        for step in &plan.steps {
            if let Step::WriteDirect { parts, .. } = step
                && let [part] = &parts[..]
                && MAPPING_BYTES_MIN <= part.mapping().length()
                && !self.is_full
                && self.number_of_blocks(parts).is_none()
                && let Err(why) = self.register_mapping(ring, part.mapping())
            {
                self.is_full = true;
                report(part.mapping().length(), &why);
            }
        }
    }

    /// Unpins the mappings that were dropped. No write names them: it would hold a slice.
    pub(super) fn unregister_dropped(&mut self, ring: &IoUring) {
        let dropped = self.mappings.extract_if(|_, it| it.mapping.strong_count() == 0);
        for (_, pinned) in Vec::from_iter(dropped) {
            // If this fails, the pages stay pinned until the number is given again.
            let _ = self.update(ring, pinned.number, std::ptr::null(), 0);
            self.free.push(pinned.number);
            self.is_full = false;
        }
    }

    fn register_mapping(&mut self, ring: &IoUring, mapping: &Arc<Mapping>) -> io::Result<()> {
        // The cache may have traded them for this one, and no longer counts their memory.
        self.unregister_dropped(ring);
        let in_use = u16::try_from(self.mappings.len()).expect("at most MAPPINGS_MAX");
        if in_use == MAPPINGS_MAX {
            return Err(table_full());
        }
        let charge = Charge::take(u64_of(mapping.length()))?;
        let number = self.free.last().copied().unwrap_or(BUFFERS_MAX + in_use);
        self.update(ring, number, mapping.start(), mapping.length())?;
        self.free.pop();
        let pinned = Pinned { mapping: Arc::downgrade(mapping), number, _charge: charge };
        self.mappings.insert(Arc::as_ptr(mapping).addr(), pinned);
        Ok(())
    }

    /// Sets one entry of the kernel's table; no bytes empty it.
    fn update(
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
        // SAFETY: the caller borrows the memory for this call, in which the kernel pins its pages;
        // from then on the kernel holds them itself, whoever frees the memory. It only reads them,
        // and only in writes whose slot owns the memory until their last completion. The crate asks
        // for memory that outlives the ring because a fixed read would write to it; none is made.
        unsafe { ring.submitter().register_buffers_update(u32::from(number), &[vector], None) }
    }
}

/// Says it once for all rings. It is a warning if the limit is too low for any mapping.
fn report(bytes: usize, why: &io::Error) {
    static REPORTED: Once = Once::new();
    REPORTED.call_once(|| {
        let message = format!(
            "a write buffer of {bytes} bytes can't be registered with io_uring ({why}); it is \
             pinned for each write instead, which costs some CPU. A higher memlock limit \
             (`ulimit -l`) helps when memory is what was refused"
        );
        match PINNED_BYTES.load(Ordering::Relaxed) {
            0 => logger::warn!("{message}"),
            _ => logger::info!("{message}"),
        }
    });
}

impl Charge {
    fn take(bytes: u64) -> io::Result<Charge> {
        static LIMIT: OnceLock<Option<u64>> = OnceLock::new();
        let limit = LIMIT.get_or_init(limits::pinned_bytes_max);
        let before = PINNED_BYTES.fetch_add(bytes, Ordering::Relaxed);
        let charge = Charge(bytes);
        match limit.is_none_or(|limit| before + bytes <= limit / MEMLOCK_SHARE) {
            true => Ok(charge),
            false => Err(io::Error::other("the write cache has used its share of locked memory")),
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        PINNED_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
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
        let registered = Registered {
            identity: ours.identity(),
            address: ours.bytes().as_ptr().addr(),
            bytes: ours.capacity(),
        };
        let buffers = Buffers { registered: vec![registered], ..Buffers::default() };
        assert_eq!(buffers.number_of(&ours), Some(0));
        let mut foreign = Aligned::new(BLOCK_BYTES);
        assert_eq!(buffers.number_of(&foreign), None);
        for number in [0, 1] {
            foreign.set_registration(Some(number));
            assert_eq!(buffers.number_of(&foreign), None, "another ring gave it {number}");
        }
    }
}
