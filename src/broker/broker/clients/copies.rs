//! Limits the records that a shard has read into memory for another shard's response. Such a copy
//! stays in memory until the client takes it, so slow readers reduce the allowance of later
//! responses.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::internals::EngineInternals;
use crate::internals::LentSlice;
use crate::net::ResponsePart;
use crate::shard::Engine;
use crate::tiered::slice::RemoteSlice;
use crate::units::ByteCount;

/// The limit for all responses together. One response gets a quarter of what is left.
const COPIED_BYTES_MAX: u64 = 64 << 20;

/// The allowance of a response when nothing is left. A connection buffers that much in any case.
const ALLOWANCE_MIN: u64 = 256 << 10;

/// Records on their way to the shard of the connection.
pub(crate) enum Transfer {
    /// A range of a file, which the connection's shard sends.
    Lent(LentSlice),
    /// Records that are so small that they would be copied anyway.
    Copied(Bytes),
    /// Records from the bucket, whose cache all shards share.
    Remote(Box<RemoteSlice>),
}

/// Counts the bytes of all copies that are in memory.
pub struct Copies {
    bytes: Arc<AtomicU64>,
    bytes_max: u64,
    allowance_min: u64,
}

/// The bytes of one copy, which count until this is dropped.
pub struct Charge {
    bytes: u64,
    total: Arc<AtomicU64>,
}

/// Owns a copy together with its charge.
struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl Transfer {
    /// Keeps only a range of the bytes.
    pub fn narrow(self, range: Range<usize>) -> Transfer {
        match self {
            Transfer::Lent(lent) => Transfer::Lent(lent.narrow(range)),
            Transfer::Copied(bytes) => Transfer::Copied(bytes.slice(range)),
            Transfer::Remote(slice) => Transfer::Remote(Box::new(slice.narrow(range))),
        }
    }

    /// Converts the records into the form in which the connection's shard sends them.
    pub fn receive(self, engine: &Engine) -> ResponsePart {
        match self {
            Transfer::Lent(lent) => ResponsePart::Slice(engine.borrow_slice(lent)),
            Transfer::Copied(bytes) => ResponsePart::Bytes(bytes),
            Transfer::Remote(slice) => ResponsePart::Remote(slice),
        }
    }
}

impl Copies {
    /// Creates a counter that keeps the copies within a portion of the memory budget, if there is
    /// one. When that portion is used up, shards lend their files instead.
    pub fn new(portion: Option<u64>) -> Copies {
        let bytes = Arc::default();
        match portion {
            Some(portion) if portion < COPIED_BYTES_MAX => {
                Copies { bytes, bytes_max: portion, allowance_min: 0 }
            }
            _ => Copies { bytes, bytes_max: COPIED_BYTES_MAX, allowance_min: ALLOWANCE_MIN },
        }
    }

    /// The bytes that may be copied for the next response, besides a first batch of each shard.
    pub fn allowance(&self) -> u64 {
        let unused = self.bytes_max.saturating_sub(self.bytes.load(Ordering::Relaxed));
        (unused / 4).max(self.allowance_min)
    }

    /// Counts a copy before it is read, since many reads may wait for the disk at once.
    pub fn charge(&self, length: ByteCount) -> Charge {
        self.bytes.fetch_add(length.0, Ordering::Relaxed);
        Charge { bytes: length.0, total: self.bytes.clone() }
    }
}

impl Charge {
    /// Ties the charge to its copy, which then counts until the returned bytes are dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Charged { bytes, _charge: self })
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_readers_hold_is_missing_for_the_next_until_they_let_go() {
        let copies = Copies::new(None);
        let half = || copies.charge(ByteCount(32 << 20)).attach(Bytes::new());
        let one = half();
        assert_eq!(copies.allowance(), 8 << 20);
        let others = [half(), half()];
        assert_eq!(copies.allowance(), ALLOWANCE_MIN);
        drop((one, others));
        assert_eq!(copies.allowance(), 16 << 20);
    }
}
