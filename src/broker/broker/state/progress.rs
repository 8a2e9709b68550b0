//! How far a start has come with the partitions that it opens unasked.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::broker::state::commands::Opened;

/// Told by the shards, asked by whoever waits for the broker to be ready.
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
    /// One more is waited for. All are announced before clients are served.
    pub fn expect(&self) {
        self.lock().total += 1;
    }

    /// One is over, with what was found if it was opened.
    pub fn done(&self, opened: Option<Opened>) {
        let mut state = self.lock();
        state.done += 1;
        state.opened.extend(opened);
        if state.done == state.total {
            self.all_done.notify_all();
        }
    }

    /// How many are over, of how many.
    pub fn counts(&self) -> (usize, usize) {
        let state = self.lock();
        (state.done, state.total)
    }

    /// What was found, once; `None` when not all are over within so long.
    pub fn wait(&self, patience: Duration) -> Option<Vec<Opened>> {
        let waited =
            self.all_done.wait_timeout_while(self.lock(), patience, |it| it.done < it.total);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        (state.done == state.total).then(|| std::mem::take(&mut state.opened))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
