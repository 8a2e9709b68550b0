//! The timers of a state machine, ordered by their deadlines.

use std::collections::{BTreeMap, BTreeSet};

use crate::units::Timestamp;

/// A set of timers. Each key has at most one timer.
#[derive(Clone, Debug)]
pub struct Timers<K> {
    // Both collections hold the same timers.
    by_key: BTreeMap<K, Timestamp>,
    by_time: BTreeSet<(Timestamp, K)>,
}

impl<K> Default for Timers<K> {
    fn default() -> Timers<K> {
        Timers { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Timers<K> {
    /// Starts or restarts a timer. The timer runs for at least 1 ms, so a timer that is started
    /// while due timers are being handled does not fire in the same pass.
    pub fn start(&mut self, key: K, now: Timestamp, after_ms: i64) {
        self.cancel(&key);
        let deadline = Timestamp(now.0.saturating_add(after_ms.max(1)));
        self.by_time.insert((deadline, key.clone()));
        self.by_key.insert(key, deadline);
    }

    /// Stops a timer, if it runs.
    pub fn cancel(&mut self, key: &K) {
        if let Some(deadline) = self.by_key.remove(key) {
            let was_there = self.by_time.remove(&(deadline, key.clone()));
            assert!(was_there);
        }
    }

    /// Moves the deadlines of all timers.
    pub fn shift(&mut self, by_ms: i64) {
        for deadline in self.by_key.values_mut() {
            deadline.0 = deadline.0.saturating_add(by_ms);
        }
        self.by_time = self.by_key.iter().map(|(key, deadline)| (*deadline, key.clone())).collect();
    }

    /// Whether this key has a running timer.
    pub fn runs(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    /// The earliest deadline of all timers.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the earliest timer and returns its key, if that timer is due.
    pub fn take_due(&mut self, now: Timestamp) -> Option<K> {
        let (deadline, _) = self.by_time.first()?;
        if now < *deadline {
            return None;
        }
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_due_in_their_order_and_a_second_start_replaces_the_first() {
        let mut timers = Timers::default();
        let start = Timestamp(1_000);
        timers.start("a", start, 30);
        timers.start("b", start, 20);
        timers.start("c", start, 10);
        timers.start("c", start, 40);
        timers.cancel(&"b");
        assert_eq!(timers.deadline(), Some(Timestamp(1_030)));
        assert_eq!(timers.take_due(Timestamp(1_029)), None);
        assert_eq!(timers.take_due(Timestamp(1_040)), Some("a"));
        assert_eq!(timers.take_due(Timestamp(1_040)), Some("c"));
        assert_eq!((timers.deadline(), timers.runs(&"c")), (None, false));
    }
}
