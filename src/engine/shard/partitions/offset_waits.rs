//! The futures that wait until a partition has reached an offset.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::cell::{PartitionCell, Term};
use crate::log::{AppendError, PartitionLog, ReadLimit};
use crate::units::Offset;

/// The acknowledgement of an append; see [`crate::Partition::wait_for_high_watermark`].
pub struct HighWatermarkWait {
    cell: Rc<PartitionCell>,
    due: Offset,
    /// The term in which the batch was appended.
    term: Term,
    /// The waker that is registered in `Waiting`, if there is one.
    waker: Option<Waker>,
}

/// The future of [`crate::Partition::wait_until_stored`].
#[doc(hidden)]
pub struct StoredWait {
    cell: Rc<PartitionCell>,
    /// The offset after the awaited batches.
    due: Offset,
    /// The period of serving in which the batches were appended. A later period may assign their
    /// offsets again.
    term: Term,
    /// The waker that is registered with the partition, if the future has been polled.
    waker: Option<Waker>,
}

impl PartitionCell {
    pub(crate) fn wait_for_high_watermark(self: &Rc<Self>, due: Offset) -> HighWatermarkWait {
        HighWatermarkWait { cell: self.clone(), due, term: self.term(), waker: None }
    }

    pub(crate) fn wait_until_stored(self: &Rc<Self>, due: Offset) -> StoredWait {
        StoredWait { cell: self.clone(), due, term: self.term(), waker: None }
    }

    /// Waits until `awaited_offset` returns `None`. While it returns an offset, the task sleeps
    /// until `limit` has passed that offset, and then asks again. The wait also ends when the log
    /// is no longer readable, or when a replica gets a new leader or epoch.
    pub(crate) async fn wait_as_reader(
        &self,
        limit: ReadLimit,
        awaited_offset: impl Fn(&PartitionLog) -> Option<Offset>,
    ) {
        let place = self.waiting().new_place();
        let reader = WaitingReader { cell: self, place };
        poll_fn(|context| {
            let log = reader.cell.log();
            let mut waiting = reader.cell.waiting.borrow_mut();
            if log.check_readable().is_err() || waiting.is_interrupted(place) {
                return Poll::Ready(());
            }
            let Some(beyond) = awaited_offset(&log) else { return Poll::Ready(()) };
            waiting.wake_beyond(place, limit, beyond, context.waker());
            Poll::Pending
        })
        .await;
    }
}

/// A guard for a reader's place in `Waiting`. It frees the place however the wait ends.
struct WaitingReader<'a> {
    cell: &'a PartitionCell,
    place: u64,
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        self.cell.waiting.borrow_mut().forget(self.place);
    }
}

impl HighWatermarkWait {
    /// The outcome, if it is decided.
    pub fn outcome(&self) -> Option<Result<(), AppendError>> {
        let log = self.cell.log();
        if let Some(stop) = self.term.get() {
            let was_reached = self.due <= stop.high_watermark;
            return Some(if was_reached { Ok(()) } else { Err(stop.error.clone()) });
        }
        if self.due <= log.cursors().high_watermark {
            return Some(Ok(()));
        }
        log.append_refusal().map(Err)
    }
}

impl Drop for HighWatermarkWait {
    fn drop(&mut self) {
        if let Some(waker) = &self.waker {
            self.cell.waiting.borrow_mut().forget_ack(self.due, waker);
        }
    }
}

impl Future for HighWatermarkWait {
    type Output = Result<(), AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(outcome) = self.outcome() {
            self.waker = None;
            return Poll::Ready(outcome);
        }

        let waker = context.waker();
        let is_registered = self.waker.as_ref().is_some_and(|earlier| earlier.will_wake(waker));
        if !is_registered {
            // The earlier waker would stay queued for as long as the high watermark stands still.
            if let Some(earlier) = self.waker.replace(waker.clone()) {
                self.cell.waiting.borrow_mut().forget_ack(self.due, &earlier);
            }
            self.cell.waiting.borrow_mut().for_ack(self.due, waker);
        }
        Poll::Pending
    }
}

#[doc(hidden)]
impl HighWatermarkWait {
    /// Returns a wait for the same batch that ends when the batch is stored, committed or not.
    pub fn only_stored(&self) -> StoredWait {
        StoredWait { cell: self.cell.clone(), due: self.due, term: self.term.clone(), waker: None }
    }
}

impl Future for StoredWait {
    type Output = Result<(), AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(outcome) = stored_outcome(&self.cell, &self.term, self.due) {
            return Poll::Ready(outcome);
        }
        let is_registered =
            self.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker()));
        if !is_registered {
            self.cell.waiting.borrow_mut().for_store(self.due, context.waker());
            self.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

/// Returns the outcome of a wait for the batches before `due`, or `None` if the wait goes on.
fn stored_outcome(
    cell: &PartitionCell,
    term: &Term,
    due: Offset,
) -> Option<Result<(), AppendError>> {
    // Once the term has ended, only the batches that were stored by then count.
    if let Some(stop) = term.get() {
        return Some(if due <= stop.stored_end { Ok(()) } else { Err(stop.error.clone()) });
    }
    let log = cell.log();
    if due <= log.stored_end() {
        return Some(Ok(()));
    }
    log.append_refusal().map(Err)
}
