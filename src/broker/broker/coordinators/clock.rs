//! Notices when the wall clock is set. Coordinators write wall-clock times into their records, but
//! a session or a rebalance must last as long as it was meant to, even if that clock jumps.

use std::cell::Cell;
use std::time::Instant;

use crate::shard::now;
use crate::units::Timestamp;

/// A smaller difference is due to rounding, or to a delay between reading the two clocks.
const JUMP_MS_MIN: i64 = 250;

/// Compares the wall clock with the monotonic clock.
pub struct Clock {
    last_jump: Cell<BothClocks>,
}

#[derive(Clone, Copy)]
struct BothClocks {
    monotonic: Instant,
    wall: Timestamp,
}

/// A reading of the wall clock.
pub struct Reading {
    pub now: Timestamp,
    /// The milliseconds by which the clock has jumped since the last reading, if it has.
    pub jump_ms: Option<i64>,
}

impl BothClocks {
    fn read() -> BothClocks {
        BothClocks { monotonic: Instant::now(), wall: now() }
    }
}

impl Clock {
    pub fn new() -> Clock {
        Clock { last_jump: Cell::new(BothClocks::read()) }
    }

    /// Reads the wall clock. Each jump is reported once.
    pub fn read(&self) -> Reading {
        let earlier = self.last_jump.get();
        let current = BothClocks::read();

        let elapsed = current.monotonic - earlier.monotonic;
        let elapsed_ms = i64::try_from(elapsed.as_millis()).expect("an uptime");
        let jump_ms = current.wall.0 - earlier.wall.0 - elapsed_ms;
        if jump_ms.abs() < JUMP_MS_MIN {
            return Reading { now: current.wall, jump_ms: None };
        }

        self.last_jump.set(current);
        Reading { now: current.wall, jump_ms: Some(jump_ms) }
    }
}
