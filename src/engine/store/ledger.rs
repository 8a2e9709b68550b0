//! The failures of a log's appends that matter beyond their own results.
//!
//! Calls are numbered. A failure whose result was dropped is kept for the next flush. In a log that
//! forbids holes, a failure also fails every later append, until the caller has taken one of these
//! errors, which may be that of a flush.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::pending::Reply;
use super::{Error, Log, Pending};

#[derive(Default)]
pub(super) struct Ledger {
    next_number: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The appends that fail because of the call just before them.
    barred: Vec<Failure>,
    /// The first failure whose result was dropped, and a range that has all of them.
    unseen: Option<Failure>,
    /// The flushes that were under way when one of them reported such a failure.
    reported: Option<Failure>,
}

struct Failure {
    calls: Range<u64>,
    error: Error,
}

/// Identifies a write. Its caller has one receipt, and its shard another.
#[derive(Clone)]
pub(super) struct Receipt {
    pub log: Log,
    pub number: u64,
    /// The memory that the call holds until it has its result.
    bytes: isize,
}

/// The shard's end of a write.
pub(super) struct Ticket<T> {
    pub receipt: Receipt,
    reply: Reply<T>,
}

impl Ledger {
    /// Fails if an earlier failure bars the append with this number.
    pub fn check(&self, number: u64) -> Result<(), Error> {
        let mut state = self.lock();
        state.barred.retain(|failure| number < failure.calls.end);
        match state.barred.iter().find(|failure| failure.calls.contains(&number)) {
            Some(failure) => Err(failure.error.clone()),
            None => Ok(()),
        }
    }

    /// Lets the appends pass that are called from now on, if only a lack of room has barred them.
    pub fn note_room(&self) {
        for failure in &mut self.lock().barred {
            if matches!(failure.error, Error::Full { .. } | Error::DiskFull(_)) {
                failure.calls.end = failure.calls.end.min(self.next_number.load(Ordering::SeqCst));
            }
        }
    }

    /// Reports to a flush whether an earlier call has failed whose result was dropped.
    pub fn take_unseen(&self, number: u64) -> Result<(), Error> {
        let mut state = self.lock();
        if let Some(Failure { calls, error }) =
            state.unseen.take_if(|unseen| unseen.calls.start < number)
        {
            if number < calls.end {
                state.unseen = Some(Failure { calls: number..calls.end, error: error.clone() });
            }
            let flushes = calls.start..self.next_number.load(Ordering::SeqCst);
            state.reported = Some(Failure { calls: flushes, error });
        }
        match &state.reported {
            Some(failure) if failure.calls.contains(&number) => Err(failure.error.clone()),
            Some(_) | None => Ok(()),
        }
    }

    pub fn next_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::SeqCst)
    }

    fn bar_later_appends(&self, number: u64, error: &Error) {
        let mut state = self.lock();
        if state.barred.iter().any(|failure| failure.calls.contains(&number)) {
            return;
        }
        let error = match error {
            Error::Full { .. } | Error::DiskFull(_) | Error::Backlog => error.clone(),
            _ => Error::AfterFailure(error.to_string()),
        };
        state.barred.push(Failure { calls: number + 1..u64::MAX, error });
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Receipt {
    /// Notes that the caller has taken the call's error, so that its next appends know of it.
    pub fn note_seen(&self) {
        let ledger = self.log.ledger();
        ledger.lock().barred.retain_mut(|failure| {
            if failure.calls.start <= self.number + 1 {
                failure.calls.end =
                    failure.calls.end.min(ledger.next_number.load(Ordering::SeqCst));
            }
            !failure.calls.is_empty()
        });
    }

    /// Notes that the call has failed, and that its result was dropped.
    pub fn note_unseen(&self, error: Error) {
        let own = self.number..self.number + 1;
        let mut state = self.log.ledger().lock();
        let calls = &mut state.unseen.get_or_insert(Failure { calls: own.clone(), error }).calls;
        *calls = calls.start.min(own.start)..calls.end.max(own.end);
    }

    /// Notes that the result was dropped before it had arrived.
    pub fn note_dropped(&self) {
        self.log.dropped_bytes().fetch_add(self.bytes, Ordering::Relaxed);
    }
}

impl<T> Ticket<T> {
    pub fn new(log: &Log, bytes: usize) -> (Ticket<T>, Pending<T>) {
        let number = log.ledger().next_number();
        let receipt = Receipt { log: log.clone(), number, bytes: bytes.cast_signed() };
        let (reply, pending) = Pending::new();
        let pending = pending.with_receipt(receipt.clone());
        (Ticket { receipt, reply }, pending)
    }

    /// Fails a write, and the appends behind it if its log forbids holes.
    pub fn refuse(self, error: Error) {
        let Receipt { log, number, .. } = &self.receipt;
        if log.options().forbids_holes() {
            log.ledger().bar_later_appends(*number, &error);
        }
        self.finish(Err(error));
    }

    pub fn finish(self, result: Result<T, Error>) {
        let Ticket { receipt, reply } = self;
        let Some(unwanted) = reply.send_or_return(result) else { return };
        receipt.log.dropped_bytes().fetch_sub(receipt.bytes, Ordering::Relaxed);
        if let Err(error) = unwanted {
            receipt.note_unseen(error);
        }
    }
}
