//! The result of a call that another thread carries out: a future with a blocking form.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use std::thread::{self, Thread};

use tokio::sync::oneshot;

use super::Error;

/// The sending half of a [`Pending`], which a thread of the store holds. If it is dropped without a
/// result, the caller gets [`Error::Closed`].
pub(super) type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// The result of a call that is under way. Await it on any executor, or block with
/// [`wait`](Pending::wait).
///
/// The work starts with the call, not with the first poll. If the `Pending` is dropped, the work is
/// done either completely or not at all.
#[must_use = "only the result says whether the call has succeeded"]
pub struct Pending<T> {
    result: oneshot::Receiver<Result<T, Error>>,
    /// A value that is dropped when the caller receives the result, or drops the `Pending`.
    guard: Option<Box<dyn Send + Sync>>,
}

impl<T> Pending<T> {
    pub(super) fn new() -> (Reply<T>, Pending<T>) {
        let (reply, result) = oneshot::channel();
        (reply, Pending { result, guard: None })
    }

    pub(super) fn failed(error: Error) -> Pending<T> {
        let (reply, pending) = Pending::new();
        send_result(reply, Err(error));
        pending
    }

    pub(super) fn with_guard(self, guard: impl Send + Sync + 'static) -> Pending<T> {
        Pending { guard: Some(Box::new(guard)), ..self }
    }

    /// Blocks the calling thread until the result has arrived.
    ///
    /// # Errors
    /// The errors of the call that returned this `Pending`.
    pub fn wait(self) -> Result<T, Error> {
        block_on(self)
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(Pin::new(&mut self.result).poll(context));
        self.guard = None;
        Poll::Ready(result.unwrap_or(Err(Error::Closed)))
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

/// Sends a result to the caller. It is no error if the caller has dropped its [`Pending`].
pub(super) fn send_result<T>(reply: Reply<T>, result: Result<T, Error>) {
    let _ = reply.send(result);
}

/// Runs a future on the calling thread.
pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    // In a tokio task that has used up its budget, a channel would otherwise never become ready.
    let mut future = pin!(tokio::task::unconstrained(future));
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// A waker that unparks the thread which waits in [`block_on`].
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
