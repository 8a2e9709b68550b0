//! Buffers for direct I/O, whose address and length are multiples of a block.

use std::alloc::{Layout, handle_alloc_error};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use memmap2::{Advice, MmapMut};
use rustix::io::Errno;

use crate::disk::errors;
use crate::disk::plan::DiskError;
use crate::units::{Position, u64_of};

/// The position, the memory address and the length of direct I/O are multiples of this size. A disk
/// with larger logical blocks refuses such writes, and gets no journal.
pub const BLOCK_BYTES: usize = 4096;

/// The [`Aligned::identity`] of the next buffer.
static NEXT_IDENTITY: AtomicU64 = AtomicU64::new(0);

/// A buffer of whole blocks, whose address is a multiple of [`BLOCK_BYTES`]. Its memory neither
/// moves nor grows. Only the first [`Aligned::length`] bytes are in use.
///
/// The memory is a mapping of its own, without huge pages. The kernel charges a registered buffer
/// for each huge page that it touches, in full, against the limit on locked memory.
pub struct Aligned {
    memory: MmapMut,
    /// The number of usable bytes. It is a multiple of [`BLOCK_BYTES`].
    capacity: usize,
    /// The number of bytes in use. It is a multiple of [`BLOCK_BYTES`], and at most `capacity`.
    length: usize,
    /// A number that no other buffer gets, not even a later one at the same address.
    identity: u64,
    /// The number under which a disk has registered the buffer.
    registration: Option<u16>,
    is_used: bool,
}

impl Aligned {
    /// Creates a zeroed buffer of length 0. Its capacity is `capacity_bytes`, rounded up to whole
    /// blocks. Pages that are never touched take no memory.
    pub fn new(capacity_bytes: usize) -> Aligned {
        let capacity = capacity_bytes.next_multiple_of(BLOCK_BYTES);
        let Ok(memory) = MmapMut::map_anon(capacity) else {
            handle_alloc_error(Layout::array::<u8>(capacity).expect("a buffer has a few MiB"));
        };
        // A kernel without huge pages refuses the advice.
        let _ = memory.advise(Advice::NoHugePage);
        let identity = NEXT_IDENTITY.fetch_add(1, Ordering::Relaxed);
        Aligned { memory, capacity, length: 0, identity, registration: None, is_used: false }
    }

    /// The number of bytes that the buffer can hold.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// The number of bytes in use.
    pub fn length(&self) -> usize {
        self.length
    }

    /// Sets the number of bytes in use.
    ///
    /// # Panics
    /// When `length` is no multiple of [`BLOCK_BYTES`], or above the capacity.
    pub fn set_length(&mut self, length: usize) {
        assert!(length.is_multiple_of(BLOCK_BYTES), "direct I/O moves whole blocks: {length}");
        assert!(length <= self.capacity, "{length} of {} bytes", self.capacity);
        self.length = length;
    }

    /// The bytes in use.
    pub fn bytes(&self) -> &[u8] {
        &self.memory[..self.length]
    }

    /// The buffer's whole capacity, including the bytes that are not in use.
    pub fn memory_mut(&mut self) -> &mut [u8] {
        &mut self.memory[..self.capacity]
    }

    /// The number under which a disk has registered the buffer, if any has.
    pub fn registration(&self) -> Option<u16> {
        self.registration
    }

    /// Notes that a disk that registers buffers writes this one. Returns whether it is the first
    /// time, so that a refused registration is not tried for each write.
    pub(crate) fn note_use(&mut self) -> bool {
        !std::mem::replace(&mut self.is_used, true)
    }

    /// Records the registration. Only the disk that registers the buffer calls this.
    pub(crate) fn set_registration(&mut self, number: Option<u16>) {
        self.registration = number;
    }

    /// A number that distinguishes the buffer from all others of this process, even dropped ones.
    pub(crate) fn identity(&self) -> u64 {
        self.identity
    }
}

/// Rounds `bytes` down to a multiple of [`BLOCK_BYTES`].
pub(crate) fn whole_blocks(bytes: u64) -> u64 {
    bytes - bytes % u64_of(BLOCK_BYTES)
}

/// Fails with `EINVAL` if `at` is not a multiple of [`BLOCK_BYTES`]. All disks use this check, so
/// the result doesn't depend on the block size of a device.
pub(crate) fn check_alignment(at: Position) -> Result<(), DiskError> {
    if whole_blocks(at.0) != at.0 {
        return Err(errors::of_errno(Errno::INVAL));
    }
    Ok(())
}

/// Compares only the bytes in use.
impl PartialEq for Aligned {
    fn eq(&self, other: &Aligned) -> bool {
        self.bytes() == other.bytes()
    }
}

/// Leaves out the bytes, which would fill screens.
impl fmt::Debug for Aligned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Aligned")
            .field("length", &self.length)
            .field("capacity", &self.capacity)
            .field("registration", &self.registration)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_aligned_zeroed_and_of_whole_blocks() {
        for (requested, capacity) in
            [(0, 0), (1, 4096), (4096, 4096), (4097, 8192), (1 << 20, 1 << 20)]
        {
            let mut buffer = Aligned::new(requested);
            assert_eq!((buffer.capacity(), buffer.length()), (capacity, 0));
            buffer.set_length(capacity);
            assert_eq!(buffer.bytes(), vec![0; capacity]);
            assert_eq!(buffer.bytes().as_ptr().addr() % BLOCK_BYTES, 0);
            let before = buffer.bytes().as_ptr();
            let mut moved = Box::new(buffer);
            assert_eq!(moved.memory_mut().as_ptr(), before, "its bytes stay where they are");
        }
    }

    #[test]
    fn it_has_no_huge_pages() {
        let mut buffer = Aligned::new(4 << 20);
        let address = buffer.memory_mut().as_ptr().addr();
        let holds_buffer = |line: &str| {
            let parse = |hex| usize::from_str_radix(hex, 16).ok();
            let (start, end) = line.split_once(' ')?.0.split_once('-')?;
            Some((parse(start)?..parse(end)?).contains(&address))
        };
        let maps = std::fs::read_to_string("/proc/self/smaps").expect("/proc is mounted");
        let mut lines = maps.lines().skip_while(|line| holds_buffer(line) != Some(true));
        let flags = lines.find(|line| line.starts_with("VmFlags:")).expect("its mapping");
        let has_huge_pages = std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists();
        assert!(flags.contains(" nh") || !has_huge_pages, "{flags}");
    }

    #[test]
    fn only_the_bytes_that_count_are_compared() {
        let mut large = Aligned::new(8192);
        let mut small = Aligned::new(4096);
        assert_ne!(large.identity(), small.identity());
        large.set_length(4096);
        small.set_length(4096);
        large.memory_mut()[4096] = 1;
        assert_eq!(large, small);
        large.memory_mut()[4095] = 1;
        assert_ne!(large, small);
    }

    #[test]
    #[should_panic(expected = "whole blocks")]
    fn a_part_of_a_block_is_refused() {
        Aligned::new(8192).set_length(100);
    }

    #[test]
    #[should_panic(expected = "of 4096 bytes")]
    fn a_length_above_the_capacity_is_refused() {
        Aligned::new(4096).set_length(8192);
    }
}
