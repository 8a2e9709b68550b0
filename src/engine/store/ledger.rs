//! The failures of a log's appends that matter beyond their own results.
//!
//! Calls are numbered. A failure whose result was dropped is [kept for flushes](super::unseen). In
//! a log that forbids holes, a failure also fails every later append, until the caller has taken
//! one of these errors, which may be that of a flush.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::pending::Reply;
use super::sequence::{Call, Sequence};
use super::unseen::{Report, Unseen};
use super::{Error, Log, Pending};
use crate::units::Offset;

#[derive(Default)]
pub(super) struct Ledger {
    next_number: AtomicU64,
    /// The appends that fail because of the call just before them.
    barred: Mutex<Vec<Failure>>,
    pub unseen: Unseen,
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
    /// Only a flush has this.
    report: Option<Arc<Report>>,
    /// The sequence of the call's handle, if that can fail the call, or the call is a flush.
    sequence: Option<Arc<Sequence>>,
    /// The offset that the first record of an append must get, if the caller has named one.
    pub offset: Option<Offset>,
}

/// The shard's end of a write.
pub(super) struct Ticket<T> {
    pub receipt: Receipt,
    reply: Reply<T>,
}

impl Ledger {
    /// Fails if an earlier failure bars the append with this number.
    pub fn check(&self, number: u64) -> Result<(), Error> {
        let mut barred = self.barred();
        barred.retain(|failure| number < failure.calls.end);
        match barred.iter().find(|failure| failure.calls.contains(&number)) {
            Some(failure) => Err(failure.error.clone()),
            None => Ok(()),
        }
    }

    /// Lets the appends pass that are called from now on, if only a lack of room has barred them.
    pub fn note_room(&self) {
        for failure in &mut *self.barred() {
            if matches!(failure.error, Error::Full { .. } | Error::DiskFull(_)) {
                failure.calls.end = failure.calls.end.min(self.next_number.load(Ordering::SeqCst));
            }
        }
    }

    pub fn next_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::SeqCst)
    }

    fn bar_later_appends(&self, number: u64, error: &Error) {
        let mut barred = self.barred();
        if barred.iter().any(|failure| failure.calls.contains(&number)) {
            return;
        }
        barred.push(Failure { calls: number + 1..u64::MAX, error: error.for_later_appends() });
    }

    fn barred(&self) -> MutexGuard<'_, Vec<Failure>> {
        self.barred.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Receipt {
    /// Notes that the caller has taken the call's error, so that its next appends know of it.
    pub fn note_seen(&self, error: &Error) {
        let ledger = self.log.ledger();
        if let Some(report) = &self.report {
            ledger.unseen.note_reported(report);
        }
        if let Some(sequence) = &self.sequence {
            let mut failures = sequence.failures();
            let next = ledger.next_number.load(Ordering::SeqCst);
            failures.note_seen(self.call(), next);
            // An append gets this error without regard to the calls before it.
            if self.report.is_some() || *error != Error::Backlog {
                failures.note_dropped_seen(self.call(), next);
            }
        }
        ledger.barred().retain_mut(|failure| {
            if failure.calls.start <= self.number + 1 {
                failure.calls.end =
                    failure.calls.end.min(ledger.next_number.load(Ordering::SeqCst));
            }
            !failure.calls.is_empty()
        });
    }

    /// Fails if a failure in the handle's sequence fails this append too.
    pub fn check_sequence(&self) -> Result<(), Error> {
        self.sequence.as_ref().map_or(Ok(()), |sequence| sequence.failures().check(self.call()))
    }

    /// Lets the failure of this call fail later ones in its handle's sequence.
    pub fn note_failure(&self, error: &Error) {
        if let Some(sequence) = &self.sequence {
            sequence.failures().add(self.call(), error);
        }
    }

    /// Notes that the call has failed, and that its result was dropped. The next flush finds the
    /// error of a dropped flush by itself.
    pub fn note_unseen(&self, error: Error) {
        if let Some(sequence) = &self.sequence {
            sequence.failures().note_unseen(self.call());
        }
        if self.report.is_none() {
            self.log.ledger().unseen.add(self.number, error);
        }
    }

    /// Notes that the result was dropped, whether it had arrived or not.
    pub fn note_unwanted(&self) {
        if let Some(sequence) = &self.sequence {
            let mut failures = sequence.failures();
            failures
                .note_dropped(self.call(), self.log.ledger().next_number.load(Ordering::SeqCst));
        }
    }

    /// Notes that the result was dropped before it had arrived.
    pub fn note_dropped(&self) {
        self.log.add_to_backlog(self.bytes);
    }

    fn call(&self) -> Call {
        Call { number: self.number, offset: self.offset }
    }
}

impl<T> Ticket<T> {
    /// Numbers a write.
    pub fn new(
        log: &Log,
        bytes: usize,
        offset: Option<Offset>,
        sequence: Option<Arc<Sequence>>,
    ) -> (Ticket<T>, Pending<T>) {
        let number = log.ledger().next_number();
        let bytes = bytes.cast_signed();
        Ticket::with(Receipt { log: log.clone(), number, bytes, report: None, sequence, offset })
    }

    /// Numbers a flush. `watermark` and `sequence` belong to the flush's handle.
    pub fn for_flush(
        log: &Log,
        watermark: Arc<AtomicU64>,
        sequence: Option<Arc<Sequence>>,
    ) -> (Ticket<T>, Pending<T>) {
        let number = log.ledger().next_number();
        let report = Some(Arc::new(log.ledger().unseen.begin_flush(number, watermark)));
        Ticket::with(Receipt { log: log.clone(), number, bytes: 0, report, sequence, offset: None })
    }

    fn with(receipt: Receipt) -> (Ticket<T>, Pending<T>) {
        let (reply, pending) = Pending::new(receipt.log.liveness());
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

    pub fn finish(self, mut result: Result<T, Error>) {
        let Ticket { receipt, reply } = self;
        if let Err(error) = &result {
            receipt.note_failure(error);
        }
        if let Some(report) = &receipt.report {
            let earlier_calls = receipt.log.ledger().unseen.end_flush(receipt.number, report);
            result = earlier_calls.and(result);
        }
        let Some(unwanted) = reply.send_or_return(result) else { return };
        receipt.log.add_to_backlog(-receipt.bytes);
        if let Err(error) = unwanted {
            receipt.note_unseen(error);
        }
    }
}
