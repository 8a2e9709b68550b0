//! A wake-up between two tasks of a connection. Unlike tokio's `Notify`, it takes no lock.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Wakes the one task that waits for it, or else ends that task's next wait at once.
#[derive(Default)]
pub(super) struct Signal {
    is_raised: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Signal {
    pub fn raise(&self) {
        self.is_raised.set(true);
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    pub fn raised(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.is_raised.take() {
                return Poll::Ready(());
            }
            let known = self.waker.take().filter(|it| it.will_wake(context.waker()));
            self.waker.set(known.or_else(|| Some(context.waker().clone())));
            Poll::Pending
        })
    }
}
