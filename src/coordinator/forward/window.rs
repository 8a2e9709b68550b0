//! The number of bytes in flight to the hub, for all partitions together.
//!
//! The window follows the link's speed, so that an answer takes five to ten seconds at most. An
//! alarm then waits no longer than that for a backlog, and a cut link wastes no more.

const INITIAL_BYTES: usize = 16 << 10;
const BYTES_MIN: usize = 4 << 10;

/// An answer within this time lets the window grow, and a later one halves it.
const QUICK_MS: u64 = 5_000;

/// The time that the hub may take for an answer once it has the request. The request itself gives
/// the hub 30 s for its replicas.
pub const ANSWER_MS_MAX: u64 = 45_000;

/// The limit, and its use.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    bytes: usize,
    bytes_max: usize,
    in_flight_bytes: usize,
}

/// One batch's part of the window.
#[derive(PartialEq, Eq, Debug)]
pub struct Flight {
    bytes: usize,
    /// The bytes that the link has to carry until this batch has arrived.
    queued_bytes: usize,
}

impl Window {
    /// A window that never grows beyond `bytes_max`.
    pub fn new(bytes_max: usize) -> Window {
        Window { bytes: INITIAL_BYTES, bytes_max: bytes_max.max(INITIAL_BYTES), in_flight_bytes: 0 }
    }

    /// The size of the next batch, if `contenders` partitions have records. `None` means that the
    /// window is full.
    pub fn share(&self, contenders: usize) -> Option<usize> {
        let free_bytes = self.bytes.checked_sub(self.in_flight_bytes).filter(|free| 0 < *free)?;
        Some((self.bytes / contenders.max(1)).min(free_bytes).max(self.share_min()))
    }

    /// The smallest share. Small batches compress badly, so partitions take turns instead.
    pub fn share_min(&self) -> usize {
        self.bytes.min(INITIAL_BYTES)
    }

    /// Counts a batch as in flight. It may exceed its share, because a plan can't be divided.
    pub fn take(&mut self, bytes: usize) -> Flight {
        self.in_flight_bytes += bytes;
        Flight { bytes, queued_bytes: self.in_flight_bytes }
    }

    /// The silence after which a request that is sent now is given up. It grows with the bytes in
    /// flight, so that a large record gets through a slow link.
    pub fn patience_ms(&self) -> u64 {
        let windows = crate::units::u64_of(self.in_flight_bytes.div_ceil(self.bytes));
        ANSWER_MS_MAX + windows * 2 * QUICK_MS
    }

    /// Ends a flight that says nothing about the link's speed.
    pub fn release(&mut self, flight: Flight) {
        self.in_flight_bytes -= flight.bytes;
    }

    /// Ends a flight that was answered. Only a load that has been carried counts, or a trickle of
    /// small batches would open the window wide.
    pub fn answered(&mut self, flight: Flight, elapsed_ms: u64) {
        let bytes = if elapsed_ms < QUICK_MS {
            self.bytes.max(flight.queued_bytes * 2)
        } else {
            self.bytes.min(flight.queued_bytes / 2)
        };
        self.bytes = bytes.clamp(BYTES_MIN, self.bytes_max);
        self.release(flight);
    }

    /// Ends a flight that was given up. The link may have become much slower.
    pub fn timed_out(&mut self, flight: Flight) {
        self.bytes = (self.bytes / 2).clamp(BYTES_MIN, INITIAL_BYTES);
        self.release(flight);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::u64_of;

    const MIB: usize = 1 << 20;

    /// Sends full shares over a link with round trips of 600 ms, and returns the slowest answer.
    fn saturate(window: &mut Window, bytes_per_second: u64) -> u64 {
        let mut slowest_ms = 0;
        for _ in 0..20 {
            let share = window.share(1).expect("nothing is in flight");
            let flight = window.take(share);
            let elapsed_ms = 600 + u64_of(share) * 1000 / bytes_per_second;
            slowest_ms = slowest_ms.max(elapsed_ms);
            window.answered(flight, elapsed_ms);
        }
        slowest_ms
    }

    #[test]
    fn the_window_follows_the_link() {
        let mut window = Window::new(4 * MIB);
        assert_eq!(saturate(&mut window, 8_000), 8_792);
        saturate(&mut window, 10_000_000);
        assert_eq!(window.share(1), Some(4 * MIB));
        assert_eq!(window.share(8), Some(MIB / 2));
        assert_eq!(window.share(8000), Some(INITIAL_BYTES));
    }

    #[test]
    fn a_trickle_does_not_open_the_window() {
        let mut window = Window::new(4 * MIB);
        for _ in 0..100 {
            let flight = window.take(200);
            window.answered(flight, 10);
        }
        assert_eq!(window.share(1), Some(INITIAL_BYTES));
    }

    #[test]
    fn after_a_timeout_a_large_plan_gets_the_time_that_a_slow_link_needs() {
        let mut window = Window::new(4 * MIB);
        saturate(&mut window, 10_000_000);
        let flight = window.take(MIB);
        assert_eq!(window.patience_ms(), 55_000);
        window.timed_out(flight);
        window.take(MIB);
        assert_eq!(window.patience_ms(), 685_000);
        assert_eq!(window.share(1), None);
    }
}
