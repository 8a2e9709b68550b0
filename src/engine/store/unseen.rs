//! The failures of calls whose results were dropped. Each log keeps those of its own calls, and the
//! store keeps those of creations and deletions.
//!
//! The log counts these failures, and each handle knows the count up to which its flushes have
//! reported them. A flush reports the failures beyond that count, and all that were reported to
//! nobody. A report counts only once the caller has received it. A flush says nothing about later
//! calls, so their failures are counted only after it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Error;

/// A flush reports the first error that is new to it, or the oldest of this many.
const ERRORS_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Unseen {
    /// The number of failures so far. It changes only under the lock.
    count: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The newest errors, each with the count after its last repetition.
    errors: VecDeque<(u64, Error)>,
    /// The count up to which every failure was reported to somebody.
    reported: u64,
    flushes: Vec<RunningFlush>,
}

struct RunningFlush {
    number: u64,
    /// The earliest call that has failed among those between this flush and the next.
    later: Option<(u64, Error)>,
}

/// Records the failure of a call to the control thread, if its result was dropped.
pub(super) type NoteUnseen = Arc<dyn Fn(Error) + Send + Sync>;

/// The failures that one flush reports.
pub(super) struct Report {
    /// The count up to which the flush's handle has reported.
    watermark: Arc<AtomicU64>,
    from: u64,
    to: AtomicU64,
}

impl Unseen {
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Notes that the call with this number has failed.
    pub fn add(&self, call: u64, error: Error) {
        // Such a call came after the close, and every flush fails from then on.
        if error != Error::Closed {
            self.count_or_defer(&mut self.lock(), call, error);
        }
    }

    pub fn begin_flush(&self, number: u64, watermark: Arc<AtomicU64>) -> Report {
        let mut state = self.lock();
        state.flushes.push(RunningFlush { number, later: None });
        let from = watermark.load(Ordering::SeqCst).min(state.reported);
        Report { watermark, from, to: AtomicU64::new(from) }
    }

    /// Completes the report of a flush whose earlier calls all have their results.
    pub fn end_flush(&self, number: u64, report: &Report) -> Result<(), Error> {
        let mut state = self.lock();
        // The flushes of different threads may end in another order than their numbers have.
        for index in 0..state.flushes.len() {
            let earlier = state.flushes[index].later.take_if(|(call, _)| *call < number);
            if let Some((_, error)) = earlier {
                self.count_failure(&mut state, error);
            }
        }
        report.to.store(self.count(), Ordering::SeqCst);
        let result = state.first_error_after(report.from);

        let index = state.flushes.iter().position(|flush| flush.number == number);
        let flush = state.flushes.swap_remove(index.expect("the flush has begun"));
        if let Some((call, error)) = flush.later {
            self.count_or_defer(&mut state, call, error);
        }
        result
    }

    /// Notes that the caller has received the error of a flush.
    pub fn note_reported(&self, report: &Report) {
        let to = report.to.load(Ordering::SeqCst);
        report.watermark.fetch_max(to, Ordering::SeqCst);
        let mut state = self.lock();
        state.reported = state.reported.max(to);
    }

    /// Fails if a failure was reported to nobody.
    pub fn check_reported(&self) -> Result<(), Error> {
        let state = self.lock();
        state.first_error_after(state.reported)
    }

    fn count_or_defer(&self, state: &mut State, call: u64, error: Error) {
        let earlier_flushes = state.flushes.iter_mut().filter(|flush| flush.number < call);
        let Some(flush) = earlier_flushes.max_by_key(|flush| flush.number) else {
            return self.count_failure(state, error);
        };
        if flush.later.as_ref().is_none_or(|(other, _)| call < *other) {
            flush.later = Some((call, error));
        }
    }

    fn count_failure(&self, state: &mut State, error: Error) {
        let count = self.count.fetch_add(1, Ordering::SeqCst) + 1;
        state.errors.pop_back_if(|(_, last)| *last == error);
        if state.errors.len() == ERRORS_MAX {
            state.errors.pop_front();
        }
        state.errors.push_back((count, error));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn first_error_after(&self, count: u64) -> Result<(), Error> {
        let first = self.errors.iter().find(|(end, _)| count < *end);
        first.map_or(Ok(()), |(_, error)| Err(error.clone()))
    }
}
