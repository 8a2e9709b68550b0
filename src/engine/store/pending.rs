//! The result of a call that another thread carries out: a future with a blocking form.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Error;
use super::ledger::Receipt;
use super::liveness::Liveness;
use super::polling::POLL_US_MAX;
use super::queue::Queue;
use super::unseen::NoteUnseen;
use crate::disk::thread_group::{self, GroupId};
use crate::sys::process::Process;
use crate::tasks;

/// The sending half of a [`Pending`], which a thread of the store holds. If it is dropped without a
/// result, the caller gets [`Error::Poisoned`] after a panic, and [`Error::Closed`] otherwise.
pub(super) struct Reply<T> {
    /// This is `None` once the result is sent.
    sender: Option<oneshot::Sender<Result<T, Error>>>,
}

/// The result of a call that is under way. Await it on any executor, or block with
/// [`wait`](Pending::wait).
///
/// The work starts with the call, not with the first poll. Dropping the `Pending` ends a read. Any
/// other call goes on, so a timeout is no cancellation.
#[must_use = "only the result says whether the call has succeeded"]
pub struct Pending<T> {
    /// Only the destructor takes the receiver out.
    result: Option<oneshot::Receiver<Result<T, Error>>>,
    caller: Process,
    /// The threads of the store. A call that has failed at once has none.
    threads: Option<GroupId>,
    /// A value that is dropped when the caller receives the result, or drops the `Pending`.
    guard: Option<Box<dyn Send + Sync>>,
    /// A write has this until the caller has received its result.
    receipt: Option<Receipt>,
    /// A read has this, to see whether its shard polls.
    queue: Option<Arc<Queue>>,
    /// A change to the catalog has this in place of a receipt.
    note_unseen: Option<NoteUnseen>,
}

impl<T> Pending<T> {
    pub(super) fn new(store: &Liveness) -> (Reply<T>, Pending<T>) {
        Pending::from_threads(Some(store.threads.id()))
    }

    fn from_threads(threads: Option<GroupId>) -> (Reply<T>, Pending<T>) {
        let (sender, receiver) = oneshot::channel();
        let pending = Pending {
            result: Some(receiver),
            caller: Process::current(),
            threads,
            guard: None,
            receipt: None,
            queue: None,
            note_unseen: None,
        };
        (Reply { sender: Some(sender) }, pending)
    }

    pub(super) fn failed(error: Error) -> Pending<T> {
        let (reply, pending) = Pending::from_threads(None);
        reply.send(Err(error));
        pending
    }

    pub(super) fn with_guard(mut self, guard: impl Send + Sync + 'static) -> Pending<T> {
        self.guard = Some(Box::new(guard));
        self
    }

    pub(super) fn with_receipt(mut self, receipt: Receipt) -> Pending<T> {
        self.receipt = Some(receipt);
        self
    }

    pub(super) fn with_queue(mut self, queue: Arc<Queue>) -> Pending<T> {
        self.queue = Some(queue);
        self
    }

    pub(super) fn with_note_unseen(mut self, note_unseen: NoteUnseen) -> Pending<T> {
        self.note_unseen = Some(note_unseen);
        self
    }

    /// Blocks the calling thread until the result has arrived.
    ///
    /// # Errors
    /// The errors of the call that returned this `Pending`. [`Error::WouldDeadlock`] on one of the
    /// store's own threads, where a `tracing` subscriber or a waker may run.
    pub fn wait(self) -> Result<T, Error> {
        if self.threads.is_none() || self.threads != thread_group::current_id() {
            self.poll_beside_shard();
            return match &self.receipt {
                Some(receipt) => receipt.log.queue().waiters.clone().block_on(self),
                None => block_on(self),
            };
        }
        let future = pin!(tokio::task::unconstrained(self));
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(Error::WouldDeadlock),
        }
    }

    /// Keeps a [lone caller](super::polling) awake for as long as its shard polls.
    fn poll_beside_shard(&self) {
        let queue = self.queue.as_ref().or_else(|| Some(self.receipt.as_ref()?.log.queue()));
        let Some((queue, result)) =
            queue.filter(|queue| queue.is_polled()).zip(self.result.as_ref())
        else {
            return;
        };
        // The limit is for a shard that hangs, or that is missing in a forked child.
        let end = Instant::now() + Duration::from_micros(POLL_US_MAX);
        while result.is_empty() && queue.is_polled() && Instant::now() < end {
            thread::yield_now();
        }
    }

    /// Blocks the control thread, for which no shard ever waits.
    pub(super) fn wait_for_shard(self) -> Result<T, Error> {
        block_on(self)
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if !self.caller.is_current() {
            return Poll::Ready(Err(Error::Forked));
        }
        let receiver = self.result.as_mut().expect("it is not dropped");
        let result =
            ready!(Pin::new(receiver).poll(context)).expect("a reply always sends a result");
        self.guard = None;
        self.note_unseen = None;
        if let Some(receipt) = self.receipt.take()
            && let Err(error) = &result
        {
            receipt.note_seen(error);
        }
        Poll::Ready(result)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        // In a forked child, these values would wake the parent's threads and take their locks.
        if !self.caller.is_current() {
            std::mem::forget(self.result.take());
            std::mem::forget(self.guard.take());
            std::mem::forget(self.receipt.take());
            std::mem::forget(self.queue.take());
            std::mem::forget(self.note_unseen.take());
        }
        if let (Some(note_unseen), Some(receiver)) = (&self.note_unseen, &mut self.result) {
            receiver.close();
            if let Ok(Err(error)) = receiver.try_recv() {
                note_unseen(error);
            }
        }
        if let (Some(receipt), Some(receiver)) = (&self.receipt, &mut self.result) {
            receiver.close();
            receipt.note_unwanted();
            match receiver.try_recv() {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => receipt.note_unseen(error),
                Err(_) => receipt.note_dropped(),
            }
        }
    }
}

impl<T> Reply<T> {
    /// Sends the result. It is no error if the caller has dropped its [`Pending`].
    pub fn send(mut self, result: Result<T, Error>) {
        self.send_once(result);
    }

    /// Waits until the caller has dropped its [`Pending`].
    pub async fn closed(&mut self) {
        self.sender.as_mut().expect("sending consumes the reply").closed().await;
    }

    /// Sends the result, or returns it if the caller has dropped its [`Pending`].
    pub fn send_or_return(mut self, result: Result<T, Error>) -> Option<Result<T, Error>> {
        self.send_once(result)
    }

    fn send_once(&mut self, result: Result<T, Error>) -> Option<Result<T, Error>> {
        let sender = self.sender.take()?;
        // Sending runs the caller's waker, which may panic, even while this thread unwinds.
        thread_group::contain_panic(|| sender.send(result))?.err()
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        if self.sender.is_none() {
            return;
        }
        // The store is poisoned before the caller hears of it, so that its next call fails too.
        if thread::panicking() {
            thread_group::poison();
        }
        let error = if thread_group::is_poisoned() { Error::Poisoned } else { Error::Closed };
        self.send_once(Err(error));
    }
}

/// Runs a future on the calling thread.
pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    // In a tokio task that has used up its budget, a channel would otherwise never become ready.
    let mut future = pin!(tokio::task::unconstrained(future));
    let waker = tasks::unparking_waker();
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
