//! A bounded pool of reused buffers, into which a shard loads ranges of segments.
//!
//! All buffers have one size, and a load takes as many as it needs. They return to the pool when
//! their [`Buffers`] is dropped, on any thread. So a buffer is never reused while the kernel or a
//! sender has it. The pool maps memory on demand, and none of it is locked.

use std::fmt;
use std::io::IoSliceMut;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::disk::mmap::{SLAB_BYTES, SlabPart};
use crate::sorting::DynSort;
use crate::units::{ByteCount, byte_count, usize_of};

/// The size of one buffer. It is a multiple of every block size that direct I/O is used with.
pub const BUFFER_BYTES: usize = 64 << 10;

const BUFFERS_PER_SLAB: usize = SLAB_BYTES / BUFFER_BYTES;
const _: () = assert!(SLAB_BYTES.is_multiple_of(BUFFER_BYTES));

/// The read buffers of one shard.
pub struct BufferPool {
    bytes_max: usize,
    /// There is a permit for each buffer that is free or not mapped yet.
    permits: Arc<Semaphore>,
    stock: Arc<Mutex<Stock>>,
}

/// Buffers of a pool, which are used as one sequence of bytes.
pub struct Buffers {
    parts: Vec<SlabPart>,
    stock: Arc<Mutex<Stock>>,
    /// The permits are dropped last, when the buffers are back in the stock.
    _permits: OwnedSemaphorePermit,
}

#[derive(Default)]
struct Stock {
    /// The buffer that was freed last is taken first, because the processor may still cache it.
    free: Vec<SlabPart>,
    /// The number of mapped buffers, free or in use.
    mapped: usize,
    /// The number of buffers that were taken since the last [`BufferPool::shrink`].
    taken: usize,
}

impl BufferPool {
    /// Creates a pool of at most `bytes_max`, which is rounded down to whole slabs, but not to 0.
    pub fn new(bytes_max: ByteCount) -> BufferPool {
        let slabs = (usize_of(bytes_max.0) / SLAB_BYTES).max(1);
        BufferPool {
            bytes_max: slabs * SLAB_BYTES,
            permits: Arc::new(Semaphore::new(slabs * BUFFERS_PER_SLAB)),
            stock: Arc::default(),
        }
    }

    /// The limit for all buffers together.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The bytes that [`BufferPool::take`] would give without a wait.
    pub fn available_bytes(&self) -> usize {
        self.permits.available_permits() * BUFFER_BYTES
    }

    /// The memory that the pool has now.
    pub fn mapped_bytes(&self) -> ByteCount {
        byte_count(lock(&self.stock).mapped * BUFFER_BYTES)
    }

    /// Takes buffers for so many bytes. Callers that have to wait are served in order.
    pub async fn take(&self, bytes: usize) -> Buffers {
        assert!(bytes <= self.bytes_max);
        let count = bytes.div_ceil(BUFFER_BYTES);
        let wanted = u32::try_from(count).expect("a pool has fewer buffers");
        let permits = self.permits.clone().acquire_many_owned(wanted).await;

        let mut stock = lock(&self.stock);
        while stock.free.len() < count {
            // A huge page is zeroed as a whole, which would delay a single small read.
            let is_huge = 0 < stock.mapped;
            stock.free.extend(SlabPart::of_new_slab(BUFFER_BYTES, is_huge));
            stock.mapped += BUFFERS_PER_SLAB;
        }
        stock.taken += count;
        let kept = stock.free.len() - count;
        Buffers {
            parts: stock.free.split_off(kept),
            stock: self.stock.clone(),
            _permits: permits.expect("the semaphore is never closed"),
        }
    }

    /// Unmaps the slabs whose buffers are all free, unless the pool has been busy since the last
    /// call.
    pub fn shrink(&self) {
        let mut stock = lock(&self.stock);
        if stock.mapped <= std::mem::take(&mut stock.taken) {
            return;
        }
        let mut free = std::mem::take(&mut stock.free);
        free.dyn_sort_by_key(|part| part.as_ptr());
        while let Some(last) = free.last() {
            let others = free.iter().rposition(|part| !part.shares_slab_with(last));
            let of_slab = free.split_off(others.map_or(0, |index| index + 1));
            if of_slab.len() == BUFFERS_PER_SLAB {
                stock.mapped -= BUFFERS_PER_SLAB;
            } else {
                stock.free.extend(of_slab);
            }
        }
    }
}

impl Buffers {
    /// Returns the bytes of a range, in order.
    pub fn parts(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let first = range.start / BUFFER_BYTES;
        self.parts[first..].iter().zip(cut_at_buffers(range)).map(|(part, within)| &part[within])
    }

    /// Returns the bytes of a range, for a read that fills them.
    pub fn vectors(&mut self, range: Range<usize>) -> Vec<IoSliceMut<'_>> {
        let first = range.start / BUFFER_BYTES;
        let parts = self.parts[first..].iter_mut().zip(cut_at_buffers(range));
        parts.map(|(part, within)| IoSliceMut::new(&mut part[within])).collect()
    }

    /// The number of buffers.
    pub(crate) fn count(&self) -> usize {
        self.parts.len()
    }
}

/// Returns, for each buffer that a range touches, the part of that buffer within the range.
fn cut_at_buffers(range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let first_start = range.start - range.start % BUFFER_BYTES;
    (first_start..range.end)
        .step_by(BUFFER_BYTES)
        .map(move |start| range.start.saturating_sub(start)..(range.end - start).min(BUFFER_BYTES))
}

fn lock(stock: &Mutex<Stock>) -> MutexGuard<'_, Stock> {
    stock.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for Buffers {
    fn drop(&mut self) {
        lock(&self.stock).free.append(&mut self.parts);
    }
}

/// Buffers are equal only to themselves.
impl PartialEq for Buffers {
    fn eq(&self, other: &Buffers) -> bool {
        std::ptr::eq(self, other)
    }
}

impl fmt::Debug for Buffers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffers({})", self.parts.len())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn a_range_is_read_back_across_buffers() {
        let pool = BufferPool::new(ByteCount(0));
        let mut buffers = pool.take(3 * BUFFER_BYTES).await;
        let range = 100..2 * BUFFER_BYTES + 7;
        for (number, mut vector) in (1..).zip(buffers.vectors(range.clone())) {
            vector.fill(number);
        }
        let parts = Vec::from_iter(buffers.parts(range).map(|part| (part.len(), part[0])));
        assert_eq!(parts, [(BUFFER_BYTES - 100, 1), (BUFFER_BYTES, 2), (7, 3)]);
    }

    #[tokio::test]
    async fn a_full_pool_makes_its_caller_wait_until_buffers_are_dropped() {
        let pool = BufferPool::new(byte_count(SLAB_BYTES + 1));
        let all = pool.take(SLAB_BYTES).await;
        let mut one = pin!(pool.take(1));
        assert!(one.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(all);
        one.await;
        assert_eq!(pool.mapped_bytes(), byte_count(SLAB_BYTES));
    }

    #[tokio::test]
    async fn an_idle_pool_keeps_only_the_slabs_that_are_in_use() {
        let pool = BufferPool::new(byte_count(4 * SLAB_BYTES));
        let one = pool.take(1).await;
        drop(pool.take(4 * SLAB_BYTES - BUFFER_BYTES).await);
        pool.shrink();
        assert_eq!(pool.mapped_bytes(), byte_count(4 * SLAB_BYTES), "it was busy");
        pool.shrink();
        assert_eq!(pool.mapped_bytes(), byte_count(SLAB_BYTES));
        drop(one);
        pool.shrink();
        assert_eq!(pool.mapped_bytes(), ByteCount(0));
    }
}
