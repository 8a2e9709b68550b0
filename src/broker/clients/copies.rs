//! Records that a shard has read into memory for another shard's answer. They stay there until the
//! client takes them, so slow readers make the allowance of the next answers shrink.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};

use crate::units::u64_of;

/// For all answers together; one gets a quarter of what is left.
const COPIED_BYTES_MAX: u64 = 64 << 20;

/// What an answer gets when nothing is left: as much as a connection gathers in any case.
const ALLOWANCE_MIN: u64 = 256 << 10;

/// The bytes of all such copies.
#[derive(Default)]
pub struct Copies(Arc<AtomicU64>);

struct Charged {
    bytes: BytesMut,
    all: Arc<AtomicU64>,
}

impl Copies {
    /// What may be copied for the next answer, besides a first batch of each shard.
    pub fn allowance(&self) -> u64 {
        (COPIED_BYTES_MAX.saturating_sub(self.0.load(Ordering::Relaxed)) / 4).max(ALLOWANCE_MIN)
    }

    /// The same bytes, counted until they are dropped.
    pub fn charge(&self, bytes: BytesMut) -> Bytes {
        self.0.fetch_add(u64_of(bytes.len()), Ordering::Relaxed);
        Bytes::from_owner(Charged { bytes, all: self.0.clone() })
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        self.all.fetch_sub(u64_of(self.bytes.len()), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_readers_hold_is_missing_for_the_next_until_they_let_go() {
        let copies = Copies::default();
        let half = || copies.charge(BytesMut::zeroed(32 << 20));
        let one = half();
        assert_eq!(copies.allowance(), 8 << 20);
        let others = [half(), half()];
        assert_eq!(copies.allowance(), ALLOWANCE_MIN);
        drop((one, others));
        assert_eq!(copies.allowance(), 16 << 20);
    }
}
