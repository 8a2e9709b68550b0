//! The clocks, which a shard reads for its logs.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::units::Timestamp;

/// Reads the wall clock. A log never does that itself, but gets the time as an argument.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// One reading of both clocks, which all batches of a request share.
#[derive(Clone, Copy)]
pub struct Clocks {
    /// The wall clock, for timestamps.
    pub wall: Timestamp,
    /// The monotonic clock, for latencies.
    pub steady: Instant,
}

impl Clocks {
    /// Reads both clocks.
    pub fn read() -> Clocks {
        Clocks { wall: now(), steady: Instant::now() }
    }
}
