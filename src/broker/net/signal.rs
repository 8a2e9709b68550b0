//! A wake-up between two futures of a connection. Unlike tokio's `Notify`, it takes no lock.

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
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub fn raised(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.is_raised.take() {
                return Poll::Ready(());
            }
            let waker = match self.waker.take() {
                Some(known) if known.will_wake(context.waker()) => known,
                _ => context.waker().clone(),
            };
            self.waker.set(Some(waker));
            Poll::Pending
        })
    }
}
