//! The few connections that a server with full memory still accepts, for an operator's commands
//! and for clients that reconnect.
//!
//! A flood of connections must not take them all. So they have a low rate, and refused attempts
//! count against that rate too. If slow clients take them all, a further one replaces the oldest.

use std::collections::VecDeque;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The most spare connections that are open at a time.
const OPEN_MAX: usize = 64;
/// Each attempt moves the virtual clock ahead by this much.
const ATTEMPT_COST: Duration = Duration::from_millis(10);
/// The virtual clock may run this far ahead of the real time.
const BURST: Duration = Duration::from_millis(80);

#[derive(Default)]
pub(super) struct SpareConnections {
    /// The oldest comes first.
    open: VecDeque<Weak<TcpStream>>,
    paid_at: Option<Instant>,
}

impl SpareConnections {
    /// Counts an attempt to connect, and returns whether it is accepted.
    pub fn take(&mut self, now: Instant) -> bool {
        let paid_at = self.paid_at.map_or(now, |at| now.max(at)) + ATTEMPT_COST;
        self.paid_at = Some(paid_at.min(now + BURST));
        paid_at <= now + BURST
    }

    /// Adds an accepted connection, which counts for as long as `socket` lives.
    pub fn add(&mut self, socket: &Arc<TcpStream>) {
        self.open.retain(|socket| 0 < socket.strong_count());
        if OPEN_MAX <= self.open.len()
            && let Some(oldest) = self.open.pop_front().and_then(|oldest| oldest.upgrade())
        {
            // The shard still sends the responses that are due, and then closes the connection.
            let _ = oldest.shutdown(Shutdown::Read);
        }
        self.open.push_back(Arc::downgrade(socket));
    }

    /// Notes that an accepted connection has ended.
    pub fn give_back(&mut self) {
        self.paid_at = self.paid_at.and_then(|at| at.checked_sub(ATTEMPT_COST));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the accepted ones of 1,000 attempts that come at this interval.
    fn accepted(spare: &mut SpareConnections, from: Instant, interval_ms: u64) -> usize {
        let times = (0..1_000).map(|number| from + Duration::from_millis(number * interval_ms));
        times.filter(|time| spare.take(*time)).count()
    }

    #[test]
    fn a_flood_is_refused_and_slow_clients_are_not() {
        let mut spare = SpareConnections::default();
        let start = Instant::now();
        assert_eq!(accepted(&mut spare, start, 1), 8);
        assert_eq!(accepted(&mut spare, start + Duration::from_secs(2), 10), 1_000);
    }
}
