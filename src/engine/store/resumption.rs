//! Carries a reader's knowledge of cuts from a stream that has failed to the one that replaces it.
//! Otherwise a cut between the two would leave the reader with records that the log no longer has.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Readers that never resume must not take memory without bound.
const STREAMS_MAX: usize = 1024;

/// The streams of one handle that have ended with an error, oldest first.
#[derive(Default)]
pub(super) struct Resumptions(Mutex<VecDeque<Ended>>);

struct Ended {
    /// The offset at which the reader should go on.
    offset: u64,
    /// The number of cuts that it knows of.
    cuts: u64,
    is_range: bool,
}

impl Resumptions {
    pub fn add(&self, offset: u64, cuts: u64, is_range: bool) {
        let mut streams = self.lock();
        if streams.len() == STREAMS_MAX {
            streams.pop_front();
        }
        streams.push_back(Ended { offset, cuts, is_range });
    }

    /// Returns the number of cuts that a reader knows of, if it resumes a stream at this offset.
    /// Several such readers cannot be told apart, so each counts as the one that knows least. A
    /// range never resumes a follower.
    pub fn take(&self, offset: u64, is_range: bool) -> Option<u64> {
        let mut streams = self.lock();
        let is_resumed = |ended: &Ended| ended.offset == offset && (ended.is_range || !is_range);
        let matching = streams.iter().enumerate().filter(|(_, ended)| is_resumed(ended));
        let cuts = matching.clone().map(|(_, ended)| ended.cuts).min();
        let (best_informed, _) = matching.max_by_key(|(_, ended)| ended.cuts)?;
        streams.remove(best_informed);
        cuts
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Ended>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
