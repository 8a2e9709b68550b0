//! Records that a shard has read into memory for another shard's response. They stay there until
//! the client takes them, so slow readers make the allowance of the next responses shrink.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};

use crate::internals::EngineInternals;
use crate::internals::LentSlice;
use crate::net::ResponsePart;
use crate::shard::Engine;
use crate::tiered::slice::RemoteSlice;
use crate::units::ByteCount;

/// For all responses together; one gets a quarter of what is left.
const COPIED_BYTES_MAX: u64 = 64 << 20;

/// What a response gets when nothing is left: as much as a connection gathers in any case.
const ALLOWANCE_MIN: u64 = 256 << 10;

/// Records on their way to the shard of the connection.
pub(crate) enum Transfer {
    /// A range of a file, to be spliced there.
    Lent(LentSlice),
    /// So few that they would be copied anyway.
    Copied(Bytes),
    /// Records from the bucket, whose cache all shards share.
    Remote(Box<RemoteSlice>),
}

/// The bytes of all such copies.
pub struct Copies {
    bytes: Arc<AtomicU64>,
    bytes_max: u64,
    allowance_min: u64,
}

/// The bytes of one copy, which count until this is dropped.
pub struct Charge {
    bytes: u64,
    all: Arc<AtomicU64>,
}

struct Charged {
    bytes: BytesMut,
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

    /// The records as the connection's shard sends them.
    pub fn receive(self, engine: &Engine) -> ResponsePart {
        match self {
            Transfer::Lent(lent) => ResponsePart::Slice(engine.borrow_slice(lent)),
            Transfer::Copied(bytes) => ResponsePart::Bytes(bytes),
            Transfer::Remote(slice) => ResponsePart::Remote(slice),
        }
    }
}

impl Copies {
    /// Copies within a share of the memory budget, if there is one. When such a share is used up,
    /// shards lend their files instead.
    pub fn new(share: Option<u64>) -> Copies {
        let share = share.filter(|it| *it < COPIED_BYTES_MAX);
        let (bytes_max, allowance_min) =
            share.map_or((COPIED_BYTES_MAX, ALLOWANCE_MIN), |it| (it, 0));
        Copies { bytes: Arc::default(), bytes_max, allowance_min }
    }

    /// What may be copied for the next response, besides a first batch of each shard.
    pub fn allowance(&self) -> u64 {
        (self.bytes_max.saturating_sub(self.bytes.load(Ordering::Relaxed)) / 4)
            .max(self.allowance_min)
    }

    /// Counts a copy before it is read, since many reads may wait for the disk at once.
    pub fn charge(&self, length: ByteCount) -> Charge {
        self.bytes.fetch_add(length.0, Ordering::Relaxed);
        Charge { bytes: length.0, all: self.bytes.clone() }
    }
}

impl Charge {
    /// The copy, counted until it is dropped.
    pub fn attach(self, bytes: BytesMut) -> Bytes {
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
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_readers_hold_is_missing_for_the_next_until_they_let_go() {
        let copies = Copies::new(None);
        let half = || copies.charge(ByteCount(32 << 20)).attach(BytesMut::new());
        let one = half();
        assert_eq!(copies.allowance(), 8 << 20);
        let others = [half(), half()];
        assert_eq!(copies.allowance(), ALLOWANCE_MIN);
        drop((one, others));
        assert_eq!(copies.allowance(), 16 << 20);
    }
}
