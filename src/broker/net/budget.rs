//! One budget of memory for all frames of a shard's connections.
//!
//! The budget counts the bytes that have arrived, not those that a frame announces: 200 connections
//! that each announce 100 MB and send two bytes cost 400 bytes.
//!
//! - Over the budget, the shard stops reading. Only the frame that holds a *permit* reads on, so
//!   that some frame always becomes whole and frees its bytes again.
//! - Large frames have a permit of their own, which they keep until their bytes are freed. Whole
//!   frames that wait to be served can therefore not pile up.
//! - Whole pipelined frames are the *backlog*. While it fills the budget, as it does when the disk
//!   stalls, no further pipelined frame reads on.
//!
//! Each receiving connection can take one frame before the budget notices, which a server with
//! little memory cannot afford. There a frame *reserves* its length before it is read. A few slow
//! senders can then hold the whole budget, so small frames also have a permit of their own, and the
//! shard [spills](super::slow_senders) frames when others wait.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::{Notify, Semaphore};

use crate::units::{ByteCount, u64_of};

/// Frames above this size are large. A batch within the default limit is smaller.
const LARGE_BYTES: usize = 2 << 20;
/// Frames up to this size are small, as nearly all requests but Produce are.
const SMALL_BYTES: usize = 64 << 10;

/// A handle to the shard's budget. It is cheap to clone.
#[derive(Clone)]
pub struct Budget {
    inner: Rc<Inner>,
}

struct Inner {
    limit: u64,
    reserves: bool,
    /// The number of frames that wait for room.
    waiting: Cell<u64>,
    used: Cell<u64>,
    /// The one permit to read on while over the limit.
    overdraft: Semaphore,
    /// The one permit for a large frame to read on while over the limit.
    large: Semaphore,
    /// The one permit for a small frame to read on. Only a budget whose frames reserve their length
    /// uses it.
    small: Semaphore,
    /// Notified when `used` falls below the limit.
    freed: Notify,
    /// The part of `used` that whole pipelined frames have.
    backlog: Cell<u64>,
    /// Notified when the backlog falls below the limit.
    drained: Notify,
    /// Whether incomplete frames have to leave the budget.
    is_spilling: Cell<bool>,
    /// Notified when `is_spilling` is set.
    spill_began: Notify,
}

impl Budget {
    /// A budget of `limit` bytes.
    pub fn new(limit: ByteCount) -> Budget {
        Budget::with(limit, false)
    }

    /// A budget of `limit` bytes whose frames reserve their length.
    pub fn reserving(limit: ByteCount) -> Budget {
        Budget::with(limit, true)
    }

    fn with(limit: ByteCount, reserves: bool) -> Budget {
        let inner = Inner {
            limit: limit.0,
            reserves,
            waiting: Cell::new(0),
            used: Cell::new(0),
            overdraft: Semaphore::new(1),
            large: Semaphore::new(1),
            small: Semaphore::new(1),
            freed: Notify::new(),
            backlog: Cell::new(0),
            drained: Notify::new(),
            is_spilling: Cell::new(false),
            spill_began: Notify::new(),
        };
        Budget { inner: Rc::new(inner) }
    }

    /// Opens an empty charge for a frame that announces so many bytes.
    pub fn open(&self, bytes: usize) -> Charge {
        let size = match bytes {
            ..=SMALL_BYTES if self.inner.reserves => Size::Small,
            ..=LARGE_BYTES => Size::Usual,
            _ => Size::Large,
        };
        let claim =
            Claim { budget: self.clone(), bytes: 0, permit: Cell::new(None), is_backlog: false };
        Charge { claim, reserved: 0, size, needs_permit: false }
    }

    /// Opens a charge for a spilled frame. A large one always waits for its permit, because it does
    /// not return in steps that the budget could stop.
    pub fn reopen(&self, bytes: usize) -> Charge {
        Charge { needs_permit: LARGE_BYTES < bytes, ..self.open(bytes) }
    }

    pub fn is_spilling(&self) -> bool {
        self.inner.is_spilling.get()
    }

    pub fn set_spilling(&self, is_spilling: bool) {
        self.inner.is_spilling.set(is_spilling);
        if is_spilling {
            self.inner.spill_began.notify_waiters();
        }
    }

    /// Waits until incomplete frames have to leave the budget.
    pub async fn spilling(&self) {
        while !self.is_spilling() {
            self.inner.spill_began.notified().await;
        }
    }

    /// Whether frames reserve their length.
    pub fn reserves(&self) -> bool {
        self.inner.reserves
    }

    /// The number of frames that wait for room.
    pub fn waiting(&self) -> u64 {
        self.inner.waiting.get()
    }

    /// The bytes that all frames hold.
    pub fn used(&self) -> ByteCount {
        ByteCount(self.inner.used.get())
    }

    /// Whether pipelined frames have to wait.
    pub fn is_backlogged(&self) -> bool {
        self.inner.limit <= self.inner.backlog.get()
    }
}

impl Inner {
    fn permits(&self, size: Size) -> &Semaphore {
        match size {
            Size::Small => &self.small,
            Size::Usual => &self.overdraft,
            Size::Large => &self.large,
        }
    }
}

/// The class of a frame, which decides the permit that it waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    Small,
    Usual,
    Large,
}

/// The part of the budget that a frame holds while it is being received.
pub struct Charge {
    claim: Claim,
    /// The part of `claim` that has yet to arrive.
    reserved: usize,
    size: Size,
    /// Whether the frame waits for its permit even while the budget has room.
    needs_permit: bool,
}

impl Charge {
    /// Whether the frame has to wait for room or a permit before it takes more bytes.
    pub fn must_wait(&self) -> bool {
        let inner = &self.claim.budget.inner;
        self.reserved == 0
            && (inner.limit <= inner.used.get() || self.needs_permit)
            && self.claim.permit.get().is_none()
    }

    pub fn budget(&self) -> &Budget {
        &self.claim.budget
    }

    pub fn reserves(&self) -> bool {
        self.claim.budget.reserves()
    }

    /// Waits until a frame of this kind may take more bytes from its socket.
    pub async fn wait(&self, is_pipelined: bool) {
        let _counted = Waiting::begin(&self.claim.budget.inner.waiting);
        if is_pipelined {
            self.admit_pipelined().await;
        } else {
            self.admit().await;
        }
    }

    /// Counts a frame's bytes before they arrive, if the budget's frames reserve. A large frame
    /// reserves only its beginning, since a slow sender would hold too much.
    pub fn reserve(&mut self, length: usize) {
        let reserved = if self.reserves() { length.min(LARGE_BYTES) } else { 0 };
        self.add(reserved);
        self.reserved = reserved;
    }

    /// Waits until this frame has the permit, or the budget has room again. The holder of the
    /// permit may be slow, so the others must not wait for it once there is room.
    async fn admit(&self) {
        let inner = &self.claim.budget.inner;
        while self.must_wait() {
            tokio::select! {
                permit = inner.permits(self.size).acquire() => {
                    permit.expect("the semaphore is never closed").forget();
                    self.claim.permit.set(Some(self.size));
                }
                () = inner.freed.notified() => {}
            }
        }
    }

    /// Waits until a pipelined frame may read on. It gives up its permit while there is a backlog.
    async fn admit_pipelined(&self) {
        self.admit().await;
        while self.claim.budget.is_backlogged() {
            self.claim.return_permit();
            self.claim.budget.inner.drained.notified().await;
            self.admit().await;
        }
    }

    /// Counts bytes that arrived.
    pub fn add(&mut self, bytes: usize) {
        let inner = &self.claim.budget.inner;
        let unreserved = bytes.saturating_sub(self.reserved);
        self.reserved -= bytes - unreserved;
        inner.used.set(inner.used.get() + u64_of(unreserved));
        self.claim.bytes += u64_of(unreserved);
    }

    /// Ends the charge of a whole frame. Its bytes count until the returned value is dropped.
    pub fn finish(self) -> Claim {
        if self.size != Size::Large {
            self.claim.return_permit();
        }
        self.claim
    }
}

/// Counts a waiting frame until it is dropped.
pub(super) struct Waiting<'a>(&'a Cell<u64>);

impl Waiting<'_> {
    pub fn begin(count: &Cell<u64>) -> Waiting<'_> {
        count.update(|frames| frames + 1);
        Waiting(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.update(|frames| frames - 1);
    }
}

/// The bytes of a received frame. Dropping this returns them to the budget.
pub struct Claim {
    budget: Budget,
    bytes: u64,
    /// The permit to read on, which the frame returns when it is dropped at the latest.
    permit: Cell<Option<Size>>,
    is_backlog: bool,
}

impl Claim {
    /// Counts this pipelined frame as part of the backlog.
    pub fn join_backlog(&mut self) {
        self.is_backlog = true;
        self.budget.inner.backlog.update(|backlog| backlog + self.bytes);
    }

    /// Counts the memory that the request takes beside its frame. Only a budget whose frames
    /// reserve their length does so.
    pub fn add_overhead(&mut self, bytes: usize) {
        let inner = &self.budget.inner;
        if !inner.reserves {
            return;
        }
        let bytes = u64_of(bytes);
        self.bytes += bytes;
        inner.used.update(|used| used + bytes);
        if self.is_backlog {
            inner.backlog.update(|backlog| backlog + bytes);
        }
    }

    /// Whether the frame has joined the backlog.
    pub fn is_backlog(&self) -> bool {
        self.is_backlog
    }

    /// The bytes that the frame holds.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn return_permit(&self) {
        if let Some(size) = self.permit.take() {
            self.budget.inner.permits(size).add_permits(1);
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Inner { limit, used, freed, backlog, drained, .. } = &*self.budget.inner;
        if self.is_backlog {
            let before = backlog.replace(backlog.get() - self.bytes);
            if backlog.get() < *limit && *limit <= before {
                drained.notify_waiters();
            }
        }
        self.return_permit();
        let left = used.get().checked_sub(self.bytes).expect("only what was added is given back");
        let before = used.replace(left);
        if left < *limit && *limit <= before {
            freed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back_when_the_frame_is_dropped() {
        let budget = Budget::new(ByteCount(10));
        let mut charge = budget.open(10);
        charge.add(7);
        let claim = charge.finish();
        assert_eq!(budget.used(), ByteCount(7));
        drop(claim);
        assert_eq!(budget.used(), ByteCount(0));
    }

    #[tokio::test]
    async fn over_the_limit_one_frame_at_a_time_goes_on() {
        let budget = Budget::new(ByteCount(10));
        let mut first = budget.open(10);
        let second = budget.open(10);
        first.add(10);
        first.admit().await;
        let mut waits = Box::pin(second.admit());
        let waker = std::task::Waker::noop();
        let mut context = std::task::Context::from_waker(waker);
        assert!(waits.as_mut().poll(&mut context).is_pending());
        let claim = first.finish();
        // The first frame is whole, so the overdraft is free although its bytes are still held.
        assert!(waits.as_mut().poll(&mut context).is_ready());
        assert!(!second.must_wait());
        drop(claim);
    }

    #[tokio::test]
    async fn a_slow_frame_with_the_turn_stops_nobody_once_the_limit_holds() {
        let budget = Budget::new(ByteCount(10));
        let mut whole = budget.open(10);
        let slow = budget.open(10);
        let third = budget.open(10);
        whole.add(10);
        slow.admit().await;
        let mut waits = Box::pin(third.admit());
        let waker = std::task::Waker::noop();
        let mut context = std::task::Context::from_waker(waker);
        assert!(waits.as_mut().poll(&mut context).is_pending());
        drop(whole.finish());
        assert!(waits.as_mut().poll(&mut context).is_ready());
    }

    /// 100 MB each, whole and waiting to be served, would be all the memory there is.
    #[tokio::test]
    async fn large_frames_over_the_limit_become_whole_one_after_the_other_is_served() {
        let budget = Budget::new(ByteCount(10));
        let large = || budget.open(LARGE_BYTES + 1);
        let mut first = large();
        let second = large();
        let small = budget.open(10);
        first.add(10);
        first.admit().await;
        first.add(10);
        let claim = first.finish();
        let mut waits = Box::pin(second.admit());
        let waker = std::task::Waker::noop();
        let mut context = std::task::Context::from_waker(waker);
        assert!(waits.as_mut().poll(&mut context).is_pending(), "the first is not served yet");
        small.admit().await;
        drop(small.finish());
        assert!(waits.as_mut().poll(&mut context).is_pending(), "a small one has its own turn");
        drop(claim);
        assert!(waits.as_mut().poll(&mut context).is_ready());
    }
}
