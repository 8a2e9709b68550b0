//! A barrier with a timeout. Each shard reads the state of its logs, and then changes nothing until
//! all shards have read theirs. So all the readings were true at one instant.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// The longest time that a shard waits for the others. Its clients wait as long.
const PAUSE_MAX: Duration = Duration::from_millis(15);

pub struct Rendezvous {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    /// The number of shards that have not arrived yet.
    missing: usize,
    /// Whether a shard has stopped waiting before the last one arrived.
    has_failed: bool,
}

impl Rendezvous {
    pub fn new(shards: usize) -> Rendezvous {
        let state = Mutex::new(State { missing: shards, has_failed: false });
        Rendezvous { state, changed: Condvar::new() }
    }

    /// Calls `read`, and waits for the other shards. Returns the result of `read`, or `None` on all
    /// shards if one of them came too late.
    pub fn meet<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        let reading = read();

        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.missing -= 1;
        let must_wait = |state: &mut State| 0 < state.missing && !state.has_failed;
        let wakeup = self.changed.wait_timeout_while(state, PAUSE_MAX, must_wait);
        let (mut state, _) = wakeup.unwrap_or_else(PoisonError::into_inner);

        if 0 < state.missing {
            state.has_failed = true;
        }
        self.changed.notify_all();
        if state.has_failed { None } else { Some(reading) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_comes_late_fails_too() {
        let rendezvous = Rendezvous::new(2);
        assert_eq!(rendezvous.meet(|| 1), None);
        assert_eq!(rendezvous.meet(|| 2), None);
        assert_eq!(Rendezvous::new(1).meet(|| 3), Some(3));
    }
}
