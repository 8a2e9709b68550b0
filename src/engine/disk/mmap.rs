//! Page-aligned memory for direct I/O: append-only *chunks* for the write cache, and the *slabs*
//! that are divided into read buffers.
//!
//! One [`Chunk`] appends while any number of [`ChunkSlice`]s read what it appended earlier, on any
//! thread or in the kernel. Appended bytes never change, so nobody takes a lock. A chunk is an
//! anonymous mapping of its own: that aligns it for direct I/O, and dropping it returns the memory
//! to the kernel, which an allocator does not promise.

use std::alloc::{Layout, handle_alloc_error};
use std::fmt;
use std::ops::{Deref, DerefMut, Range};
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use memmap2::{Advice, MmapMut, MmapRaw};

use crate::sys::prefetch::prefetch;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The size of a slab.
pub(super) const SLAB_BYTES: usize = HUGE_PAGE_BYTES;
/// The limit of [`Chunk::prefetch`]. In a longer copy the processor fetches ahead by itself.
const PREFETCHED_BYTES_MAX: usize = 1 << 10;

/// The only writer of a mapping.
pub struct Chunk {
    lease: Arc<Lease>,
    /// `start` and `capacity` are copies of the mapping's address and length, which never change.
    /// Without them an append would follow two pointers to memory that has left the CPU cache.
    start: AtomicPtr<u8>,
    capacity: usize,
    /// Slices cover only bytes before this index, and appends only bytes from it on.
    filled: usize,
}

/// Bytes of a chunk. The chunk's memory is neither reused nor unmapped while a slice exists.
#[derive(Clone)]
pub struct ChunkSlice {
    lease: Arc<Lease>,
    range: Range<usize>,
}

/// Refers to bytes of a chunk without keeping the chunk from being evicted, so that a slow reader
/// holds no memory.
#[derive(Clone, Debug)]
pub struct WeakSlice {
    lease: Weak<Lease>,
    range: Range<usize>,
}

/// The memory of a chunk. It outlives [`Chunk::reuse`], so a ring registers it only once.
#[derive(Debug)]
pub struct Mapping {
    raw: MmapRaw,
    /// The sum of the lengths of all mappings that count against one limit.
    total: Arc<AtomicUsize>,
}

/// One use of a mapping, which lasts until [`Chunk::reuse`]. Slices refer to the lease instead of
/// the mapping, so that a weak slice from an earlier use cannot be upgraded.
#[derive(Debug)]
struct Lease {
    mapping: Arc<Mapping>,
}

/// The only owner of a part of a slab. The slab is unmapped with the last of its parts.
pub(super) struct SlabPart {
    slab: Arc<MmapRaw>,
    /// No other part of the slab overlaps this range.
    range: Range<usize>,
}

impl Chunk {
    /// Maps an empty chunk, whose capacity counts in `total` until it is unmapped. Returns `None`
    /// if the kernel refuses the memory.
    pub fn new(capacity: usize, total: &Arc<AtomicUsize>) -> Option<Chunk> {
        let raw = MmapRaw::from(MmapMut::map_anon(capacity).ok()?);
        // A huge page costs one page fault instead of 512, and is contiguous for the device.
        // Smaller chunks must not share one, because registering any of them would lock all of it.
        let advice =
            if HUGE_PAGE_BYTES <= capacity { Advice::HugePage } else { Advice::NoHugePage };
        // The chunk also works if the kernel refuses.
        let _ = raw.advise(advice);
        total.fetch_add(raw.len(), Ordering::Relaxed);
        let start = AtomicPtr::new(raw.as_mut_ptr());
        let capacity = raw.len();
        let mapping = Arc::new(Mapping { raw, total: total.clone() });
        Some(Chunk { lease: Arc::new(Lease { mapping }), start, capacity, filled: 0 })
    }

    /// The number of bytes that the chunk can hold.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// The number of bytes that were appended or skipped.
    pub fn filled(&self) -> usize {
        self.filled
    }

    /// Moves past `count` bytes without writing them, so that the next append starts inside a
    /// block.
    pub fn skip(&mut self, count: usize) {
        assert!(count <= self.capacity() - self.filled);
        self.filled += count;
    }

    /// Appends as many of the bytes as fit, and returns their number.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.capacity() - self.filled);
        let destination = self.start.get_mut().wrapping_add(self.filled);
        // SAFETY: the lease keeps the mapping alive, and `count` bytes from `filled` on lie inside
        // it. No slice covers them, so they cannot overlap `bytes`, and `self` is the only writer.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), destination, count) };
        self.filled += count;
        count
    }

    /// Prefetches the start of the memory that an append of `count` bytes will write to.
    pub fn prefetch(&self, count: usize) {
        let destination = self.start.load(Ordering::Relaxed).wrapping_add(self.filled);
        let free_bytes = self.capacity - self.filled;
        prefetch(destination, count.min(free_bytes).min(PREFETCHED_BYTES_MAX));
    }

    /// All bytes that were appended or skipped.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the lease keeps the mapping alive, and `filled` bytes lie inside it. Only this
        // chunk writes to it, which the borrow prevents.
        unsafe { std::slice::from_raw_parts(self.start.load(Ordering::Relaxed), self.filled) }
    }

    /// Returns a slice of the bytes that were appended or skipped so far.
    pub fn slice(&self, range: Range<usize>) -> ChunkSlice {
        assert!(range.start <= range.end);
        assert!(range.end <= self.filled);
        ChunkSlice { lease: self.lease.clone(), range }
    }

    /// Empties the chunk for reuse. Returns `None` if a slice still reads it: the last slice then
    /// unmaps the memory.
    pub fn reuse(mut self) -> Option<Chunk> {
        let has_slices = Arc::get_mut(&mut self.lease).is_none();
        if has_slices {
            // Weak slices must not see the next contents, so the lease moves to a new `Arc`.
            let lease = Arc::try_unwrap(self.lease).ok()?;
            self.lease = Arc::new(lease);
        }
        Some(Chunk { filled: 0, ..self })
    }
}

impl ChunkSlice {
    /// The memory that the bytes lie in.
    pub fn mapping(&self) -> &Arc<Mapping> {
        &self.lease.mapping
    }

    /// Returns a part of the slice. `range` is relative to the slice's start.
    pub fn narrow(self, range: Range<usize>) -> ChunkSlice {
        assert!(range.start <= range.end);
        assert!(range.end <= self.range.len());
        let start = self.range.start;
        ChunkSlice { lease: self.lease, range: start + range.start..start + range.end }
    }

    /// Returns a reference to these bytes that does not keep their chunk from being evicted.
    pub fn downgrade(&self) -> WeakSlice {
        WeakSlice { lease: Arc::downgrade(&self.lease), range: self.range.clone() }
    }
}

impl WeakSlice {
    /// Returns the bytes, or `None` once their chunk has been reused or dropped.
    pub fn upgrade(&self) -> Option<ChunkSlice> {
        Some(ChunkSlice { lease: self.lease.upgrade()?, range: self.range.clone() })
    }
}

impl Mapping {
    /// The address of the first byte, which is aligned to a page.
    pub fn start(&self) -> *const u8 {
        self.raw.as_ptr()
    }

    /// The mapping's length in bytes.
    pub fn length(&self) -> usize {
        self.raw.len()
    }
}

impl SlabPart {
    /// Maps a slab, and divides it into parts of `part_bytes`. A huge page is contiguous for the
    /// device, and is pinned for a direct read in one step.
    pub fn of_new_slab(part_bytes: usize, is_huge: bool) -> impl Iterator<Item = SlabPart> {
        assert!(SLAB_BYTES.is_multiple_of(part_bytes));
        let Ok(memory) = MmapMut::map_anon(SLAB_BYTES) else {
            handle_alloc_error(Layout::new::<[u8; SLAB_BYTES]>());
        };
        // The slab also works if the kernel refuses.
        let _ = memory.advise(if is_huge { Advice::HugePage } else { Advice::NoHugePage });
        let slab = Arc::new(MmapRaw::from(memory));
        let starts = (0..SLAB_BYTES).step_by(part_bytes);
        starts.map(move |start| SlabPart { slab: slab.clone(), range: start..start + part_bytes })
    }

    pub fn shares_slab_with(&self, other: &SlabPart) -> bool {
        Arc::ptr_eq(&self.slab, &other.slab)
    }
}

impl Deref for SlabPart {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let start = self.slab.as_ptr().wrapping_add(self.range.start);
        // SAFETY: `self.slab` keeps the mapping alive, and the range lies inside it. Only this part
        // writes there, which the borrow prevents.
        unsafe { std::slice::from_raw_parts(start, self.range.len()) }
    }
}

impl DerefMut for SlabPart {
    fn deref_mut(&mut self) -> &mut [u8] {
        let start = self.slab.as_mut_ptr().wrapping_add(self.range.start);
        // SAFETY: `self.slab` keeps the mapping alive, and the range lies inside it. No other part
        // covers the range, and the borrow of this one is exclusive.
        unsafe { std::slice::from_raw_parts_mut(start, self.range.len()) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        self.total.fetch_sub(self.raw.len(), Ordering::Relaxed);
    }
}

impl Deref for ChunkSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let start = self.mapping().start().wrapping_add(self.range.start);
        // SAFETY: the lease keeps the mapping alive and prevents its reuse. The range lay before
        // `filled` when the slice was made, and the chunk never writes there again.
        unsafe { std::slice::from_raw_parts(start, self.range.len()) }
    }
}

impl AsRef<[u8]> for ChunkSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for ChunkSlice {
    fn eq(&self, other: &ChunkSlice) -> bool {
        **self == **other
    }
}

impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chunk({} of {})", self.filled, self.capacity())
    }
}

impl fmt::Debug for ChunkSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkSlice({:?})", self.range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::BLOCK_BYTES;

    #[test]
    fn a_slice_keeps_its_bytes_while_the_chunk_fills() {
        let mut chunk = Chunk::new(BLOCK_BYTES, &Arc::default()).expect("one page");
        chunk.skip(10);
        assert_eq!(chunk.append(b"abc"), 3);
        let slice = chunk.slice(10..13);
        assert_eq!(chunk.append(&[7; BLOCK_BYTES]), BLOCK_BYTES - 13);
        assert_eq!(&*slice, b"abc");
        assert_eq!(slice.as_ptr().addr() % BLOCK_BYTES, 10);
    }

    #[test]
    fn a_weak_slice_holds_no_memory_and_never_sees_a_later_filling() {
        let total = Arc::default();
        let mut chunk = Chunk::new(BLOCK_BYTES, &total).expect("one page");
        chunk.append(b"old");
        let weak = chunk.slice(0..3).downgrade();
        assert_eq!(weak.upgrade().as_deref(), Some(&b"old"[..]));
        let mut chunk = chunk.reuse().expect("nobody reads it");
        chunk.append(b"new");
        assert!(weak.upgrade().is_none());

        let slice = chunk.slice(0..3);
        assert!(chunk.reuse().is_none());
        assert_eq!((&*slice, total.load(Ordering::Relaxed)), (&b"new"[..], BLOCK_BYTES));
        drop(slice);
        assert_eq!(total.load(Ordering::Relaxed), 0);
    }
}
