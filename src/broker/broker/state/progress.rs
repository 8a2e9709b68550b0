//! Counts the partitions that the start has to open before the broker is ready.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::broker::state::commands::Opened;

/// The shards update this, and threads that wait for the broker to be ready read it.
#[derive(Default)]
pub struct Progress {
    state: Mutex<State>,
    all_done: Condvar,
}

#[derive(Default)]
struct State {
    done: usize,
    total: usize,
    opened: Vec<Opened>,
}

impl Progress {
    /// Adds a partition to wait for. All are added before clients are served.
    pub fn expect(&self) {
        self.lock().total += 1;
    }

    /// Notes that a partition's opening has ended. `opened` has the report if a log was opened.
    pub fn done(&self, opened: Option<Opened>) {
        let mut state = self.lock();
        state.done += 1;
        if let Some(opened) = opened {
            state.opened.push(opened);
        }
        if state.done == state.total {
            self.all_done.notify_all();
        }
    }

    /// Returns the number of openings that have ended, and the number of all openings.
    pub fn counts(&self) -> (usize, usize) {
        let state = self.lock();
        (state.done, state.total)
    }

    /// Waits until all openings have ended, and takes their reports. Returns `None` after the
    /// timeout.
    pub fn wait(&self, timeout: Duration) -> Option<Vec<Opened>> {
        let is_unfinished = |state: &mut State| state.done < state.total;
        let wakeup = self.all_done.wait_timeout_while(self.lock(), timeout, is_unfinished);
        let (mut state, _) = wakeup.unwrap_or_else(PoisonError::into_inner);
        if state.done != state.total {
            return None;
        }
        Some(std::mem::take(&mut state.opened))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
