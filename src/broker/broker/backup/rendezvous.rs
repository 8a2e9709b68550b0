//! A barrier with a timeout. Each shard looks at its logs and then changes nothing until all have
//! looked, so what they saw was all true at one instant.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// How long a shard waits for the others. Its clients wait as long.
const PAUSE_MAX: Duration = Duration::from_millis(15);

pub struct Rendezvous {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    missing: usize,
    /// Whether one has gone on before the last had looked.
    has_failed: bool,
}

impl Rendezvous {
    pub fn new(shards: usize) -> Rendezvous {
        let state = Mutex::new(State { missing: shards, has_failed: false });
        Rendezvous { state, changed: Condvar::new() }
    }

    /// What `look` saw; `None` for all shards if one came too late.
    pub fn meet<T>(&self, look: impl FnOnce() -> T) -> Option<T> {
        let seen = look();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.missing -= 1;
        let waits = |it: &mut State| 0 < it.missing && !it.has_failed;
        let waited = self.changed.wait_timeout_while(state, PAUSE_MAX, waits);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.has_failed |= 0 < state.missing;
        self.changed.notify_all();
        (!state.has_failed).then_some(seen)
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
