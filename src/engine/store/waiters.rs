//! The threads that block for the results of a shard's writes. They sleep on one futex, so that one
//! system call wakes all whose appends were in a journal record.
//!
//! Waking them one by one takes the shard longer than the record did, because the other cores fall
//! idle after each thread, and need an interrupt for the next.

use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::task::{Context, Poll, Wake, Waker};

use rustix::thread::futex::{self, Flags};

#[derive(Default)]
pub(super) struct Waiters {
    /// The futex, which counts the wake-ups.
    wake_ups: AtomicU32,
    /// A thread sleeps on the bit of the newest *group*. The threads of a group have made their
    /// calls at about the same time, so few wake in vain.
    group: AtomicU32,
    /// The bits of the groups that have results and are not woken yet.
    due: AtomicU32,
    is_deferred: AtomicBool,
}

/// Wakes the threads that have got their results during its life.
pub(super) struct Deferral(Arc<Waiters>);

struct Waiter {
    waiters: Arc<Waiters>,
    bit: NonZeroU32,
}

impl Waiters {
    /// Runs a future on the calling thread.
    pub fn block_on<F: Future>(self: Arc<Self>, future: F) -> F::Output {
        // In a tokio task that has used up its budget, a channel would never become ready.
        let mut future = pin!(tokio::task::unconstrained(future));
        let bit = NonZeroU32::new(1 << (self.group.load(SeqCst) % u32::BITS)).expect("one is set");
        let waker = Waker::from(Arc::new(Waiter { waiters: self.clone(), bit }));
        loop {
            let wake_ups = self.wake_ups.load(SeqCst);
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
            // The call fails if a wake-up or a signal has come, and the loop then polls again.
            let _ = futex::wait_bitset(&self.wake_ups, Flags::PRIVATE, wake_ups, None, bit);
        }
    }

    pub fn begin_group(&self) {
        self.group.fetch_add(1, SeqCst);
    }

    /// Holds wake-ups back, unless that is the case already.
    pub fn defer(self: &Arc<Self>) -> Option<Deferral> {
        (!self.is_deferred.swap(true, SeqCst)).then(|| Deferral(self.clone()))
    }

    fn wake_due(&self) {
        let Some(bits) = NonZeroU32::new(self.due.swap(0, SeqCst)) else { return };
        self.wake_ups.fetch_add(1, SeqCst);
        futex::wake_bitset(&self.wake_ups, Flags::PRIVATE, i32::MAX.cast_unsigned(), bits)
            .expect("the futex is valid");
    }
}

impl Wake for Waiter {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.waiters.due.fetch_or(self.bit.get(), SeqCst);
        if !self.waiters.is_deferred.load(SeqCst) {
            self.waiters.wake_due();
        }
    }
}

impl Drop for Deferral {
    fn drop(&mut self) {
        self.0.is_deferred.store(false, SeqCst);
        self.0.wake_due();
    }
}
