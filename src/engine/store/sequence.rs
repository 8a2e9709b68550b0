//! The *sequence* of a handle: its calls of [`Log::append_at`](super::Log::append_at), each of which
//! builds on those whose results the caller had not received when it made the call.
//!
//! A call needs to know only the newest of these, its *predecessor*, because that one fails if any
//! of the others does.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::Error;

/// The error of the calls that build on one call, once that has failed.
type Failure = Arc<OnceLock<Error>>;

#[derive(Default)]
pub(super) struct Sequence(Mutex<Calls>);

/// The calls that a new one builds on, by their numbers in the log's ledger.
#[derive(Default)]
pub(super) struct Calls {
    /// The calls whose results the caller can still receive.
    awaited: BTreeMap<u64, Failure>,
    /// The newest call. It stands for those whose results were dropped, until the caller has
    /// received an error.
    newest: Option<(u64, Failure)>,
}

/// A call's place in a sequence.
pub(super) struct Link {
    predecessor: Option<Failure>,
    own: Failure,
}

impl Sequence {
    /// The shard must check the calls in their order, so a call is queued under this lock.
    pub fn lock(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Calls {
    pub fn add(&mut self, number: u64) -> Link {
        let own = Failure::default();
        let newest = self.newest.replace((number, own.clone())).map(|(_, failure)| failure);
        let predecessor = newest.or_else(|| self.awaited.values().next_back().cloned());
        self.awaited.insert(number, own.clone());
        Link { predecessor, own }
    }

    /// Notes that the caller has received or dropped the result of a call.
    pub fn forget(&mut self, number: u64) {
        self.awaited.remove(&number);
    }

    /// Notes that the caller has received the error of a call, which may be a flush. The error of a
    /// flush says nothing about later calls.
    pub fn note_seen(&mut self, number: u64) {
        let is_own_call = self.awaited.contains_key(&number);
        self.newest.take_if(|(newest, _)| is_own_call || *newest < number);
    }
}

impl Link {
    /// Fails if the call builds on one that has failed.
    pub fn check(&self) -> Result<(), Error> {
        let failure = self.predecessor.as_ref().and_then(|failure| failure.get());
        failure.map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Fails the calls that build on this one.
    pub fn note_failure(&self, error: &Error) {
        self.own.get_or_init(|| error.for_later_appends());
    }
}
