//! Notices when the wall clock is set. Coordinators write its time into records, but a session or a
//! rebalance lasts as long as it was meant to.

use std::cell::Cell;
use std::time::Instant;

use crate::shard::now;
use crate::units::Timestamp;

/// Less than this is rounding, or a delay between reading the two clocks.
const JUMP_MS_MIN: i64 = 250;

/// Both clocks as of the last jump.
pub struct Clock(Cell<(Instant, Timestamp)>);

impl Clock {
    pub fn new() -> Clock {
        Clock(Cell::new((Instant::now(), now())))
    }

    /// The time, and by how many milliseconds it has jumped since the last reading.
    pub fn read(&self) -> (Timestamp, Option<i64>) {
        let (since, then) = self.0.get();
        let instant = Instant::now();
        let now = now();
        let passed_ms = i64::try_from((instant - since).as_millis()).expect("an uptime");
        let jump_ms = Some(now.0 - then.0 - passed_ms).filter(|it| JUMP_MS_MIN <= it.abs());
        if jump_ms.is_some() {
            self.0.set((instant, now));
        }
        (now, jump_ms)
    }
}
