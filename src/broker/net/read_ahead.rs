//! The bytes that a connection has received, and that no request has taken yet.
//!
//! Whole requests usually start in the pass that has received them, so most connections keep no
//! bytes. The budget for frames does not count the kept ones, which have a limit of their own.

use std::cell::Cell;
use std::rc::Rc;

/// The size of a frame's first read. It brings the length and the header, and a small request
/// whole.
pub const FIRST_READ_BYTES: usize = 512;

/// While a shard's connections keep so much beyond their first reads, none reads further ahead.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// Counts the memory that a shard's connections keep beyond their first reads.
#[derive(Clone, Default)]
pub struct KeptBytes(Rc<Cell<usize>>);

/// The bytes that one connection keeps.
#[derive(Default)]
pub(super) struct ReadAhead {
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that requests have taken.
    taken: usize,
    /// The count that includes `buffer`, if that is longer than a first read.
    counted_in: Option<KeptBytes>,
}

impl KeptBytes {
    pub fn has_room(&self) -> bool {
        self.0.get() < KEPT_BYTES_MAX
    }

    #[cfg(test)]
    pub fn is_unused(&self) -> bool {
        self.0.get() == 0
    }
}

impl ReadAhead {
    pub fn new(buffer: Vec<u8>, kept: &KeptBytes) -> ReadAhead {
        if buffer.len() <= FIRST_READ_BYTES {
            return ReadAhead::short(buffer);
        }
        kept.0.update(|bytes| bytes + buffer.len());
        ReadAhead { buffer, taken: 0, counted_in: Some(kept.clone()) }
    }

    /// Keeps no more bytes than a first read brings.
    pub fn short(buffer: Vec<u8>) -> ReadAhead {
        ReadAhead { buffer, taken: 0, counted_in: None }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.taken..]
    }

    /// Drops the first bytes, and frees the memory if none are left.
    pub fn consume(&mut self, count: usize) {
        self.taken += count;
        if self.bytes().is_empty() {
            *self = ReadAhead::default();
        }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        if let Some(kept) = &self.counted_in {
            kept.0.update(|bytes| bytes - self.buffer.len());
        }
    }
}
