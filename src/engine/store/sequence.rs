//! The *sequence* of a handle: its calls of [`Log::append_at`](super::Log::append_at), and those of
//! their failures that fail later calls. Calls have their numbers from the log's ledger.
//!
//! A call that fails by itself is a *cause*, and fails every call that is made before its error is
//! received. A call that fails for that reason is an *effect*. It fails only the calls with higher
//! offsets, which may build on its records. Otherwise tasks that share a handle and try again would
//! keep failing each other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Error;
use crate::units::Offset;

#[derive(Default)]
pub(super) struct Sequence {
    /// The shard must check the calls in the order of their numbers, so a call is numbered and
    /// queued under this lock.
    submission: Mutex<()>,
    failures: Mutex<Failures>,
}

/// The failures of a sequence, each with the error for the later calls.
#[derive(Default)]
pub(super) struct Failures {
    causes: BTreeMap<u64, Error>,
    effects: BTreeMap<(Offset, u64), Error>,
    /// The causes whose results were dropped. The next error that is received stands for theirs.
    dropped: BTreeSet<u64>,
    /// The failures that the caller knows of, each with the first call that it no longer fails.
    known: VecDeque<(u64, Known)>,
}

enum Known {
    Cause(u64),
    Effect((Offset, u64)),
}

#[derive(Clone, Copy)]
pub(super) struct Call {
    pub number: u64,
    /// A call without an offset can be failed by the sequence, but fails no other.
    pub offset: Option<Offset>,
}

impl Sequence {
    pub fn begin_submission(&self) -> MutexGuard<'_, ()> {
        self.submission.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Failures {
    /// Fails if an earlier failure fails this call, which is then noted as an effect.
    pub fn check(&mut self, call: Call) -> Result<(), Error> {
        while let Some((_, known)) = self.known.pop_front_if(|(end, _)| *end <= call.number) {
            match known {
                Known::Cause(number) => self.causes.remove(&number),
                Known::Effect(key) => self.effects.remove(&key),
            };
        }

        let cause = self.causes.range(..call.number).map(|(_, error)| error).next();
        let lower_effect = || Some(self.effects.range(..(call.offset?, 0)).next()?.1);
        let Some(error) = cause.or_else(lower_effect).cloned() else { return Ok(()) };
        if let Some(offset) = call.offset {
            self.effects.insert((offset, call.number), error.clone());
        }
        Err(error)
    }

    /// Notes that a call has failed.
    pub fn add(&mut self, call: Call, error: &Error) {
        if call.offset.is_some_and(|offset| !self.effects.contains_key(&(offset, call.number))) {
            self.causes.entry(call.number).or_insert_with(|| error.for_later_appends());
        }
    }

    /// Notes that the caller has received the error of a call before it made the call `next`.
    pub fn note_seen(&mut self, call: Call, next: u64) {
        if call.offset.is_some() {
            self.known.push_back((next, Known::Cause(call.number)));
        }
        self.note_dropped(call, next);
    }

    /// Notes that this error has also told the caller that the dropped calls before it have failed.
    pub fn note_dropped_seen(&mut self, call: Call, next: u64) {
        for number in self.dropped.extract_if(..call.number, |_| true) {
            self.known.push_back((next, Known::Cause(number)));
        }
    }

    /// Notes that the result of a call was dropped before the call `next` was made. If the call is
    /// or becomes an effect, the error of its cause tells the caller of that.
    pub fn note_dropped(&mut self, call: Call, next: u64) {
        if let Some(offset) = call.offset {
            self.known.push_back((next, Known::Effect((offset, call.number))));
        }
    }

    /// Notes that a call has failed, and that its result was dropped.
    pub fn note_unseen(&mut self, call: Call) {
        if self.causes.contains_key(&call.number) {
            self.dropped.insert(call.number);
        }
    }
}
