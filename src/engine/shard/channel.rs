//! The data path between shards: messages of one turn leave as one bundle for each addressee, and
//! only a shard that sleeps is woken.
//!
//! Messages from one shard to another arrive in their order. A mailbox is never locked, and never
//! refuses: whoever finds it full stops reading the socket that the messages come from.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::shard::runtime;
use crate::shard::stats::Count;
use crate::units::u64_of;

/// A mailbox with so many messages is full.
pub const CHANNEL_MESSAGES_MAX: usize = 4096;

/// The shard will look into its mailbox before it sleeps.
const AWAKE: u8 = 0;
/// It sleeps: whoever brings a bundle rings.
const ASLEEP: u8 = 1;
/// A bundle has come since it looked.
const HAS_MESSAGES: u8 = 2;

/// A cache line of its own, since every other shard writes to it.
#[repr(align(128))]
struct Endpoint<L> {
    bundles: mpsc::Sender<Vec<L>>,
    messages: AtomicUsize,
    state: AtomicU8,
    /// From another thread this is a write to the eventfd that the shard's epoll watches.
    wakeup: Notify,
}

/// One shard's end of the post.
pub struct Channel<L> {
    shard: usize,
    endpoints: Arc<[Endpoint<L>]>,
    inbox: mpsc::Receiver<Vec<L>>,
    /// Messages of this turn, by addressee.
    outbox: RefCell<Vec<Vec<L>>>,
    has_outgoing: Cell<bool>,
    /// Whether [`Channel::receive`] waits for the bell.
    is_idle: Cell<bool>,
    /// Messages sent.
    pub messages: Count,
    /// The bundles that they left in.
    pub bundles: Count,
    /// Bundles whose addressee had to be woken.
    pub wakeups: Count,
}

impl<L: 'static> Channel<L> {
    /// The ends of so many shards, each to be moved to its thread.
    pub fn between(shards: usize) -> Vec<Channel<L>> {
        let (senders, inboxes): (Vec<_>, Vec<_>) = (0..shards).map(|_| mpsc::channel()).unzip();
        let endpoint = |bundles| Endpoint {
            bundles,
            messages: 0.into(),
            state: AWAKE.into(),
            wakeup: Notify::new(),
        };
        let endpoints: Arc<[_]> = senders.into_iter().map(endpoint).collect();
        let end = |(shard, inbox)| Channel {
            shard,
            endpoints: endpoints.clone(),
            inbox,
            outbox: RefCell::new((0..shards).map(|_| Vec::new()).collect()),
            has_outgoing: Cell::new(false),
            is_idle: Cell::new(false),
            messages: Count::default(),
            bundles: Count::default(),
            wakeups: Count::default(),
        };
        inboxes.into_iter().enumerate().map(end).collect()
    }

    /// The message leaves when the tasks that are ready have run.
    pub fn send(&self, to: usize, message: L) {
        self.outbox.borrow_mut()[to].push(message);
        self.has_outgoing.set(true);
    }

    /// Whether a shard is [`CHANNEL_MESSAGES_MAX`] behind.
    pub fn is_full(&self, to: usize) -> bool {
        let waiting = self.endpoints[to].messages.load(Ordering::Relaxed);
        CHANNEL_MESSAGES_MAX <= waiting + self.outbox.borrow()[to].len()
    }

    /// Opens the messages that come, for ever.
    pub async fn receive(&self, mut handle: impl FnMut(L)) {
        let own = &self.endpoints[self.shard];
        let mut bundles = Vec::new();
        loop {
            while own.state.swap(AWAKE, Ordering::AcqRel) != HAS_MESSAGES {
                self.is_idle.set(true);
                own.wakeup.notified().await;
                self.is_idle.set(false);
            }
            // Only what is there now: a stream of mail must not starve the shard's own sockets.
            bundles.extend(self.inbox.try_iter());
            for bundle in bundles.drain(..) {
                own.messages.fetch_sub(bundle.len(), Ordering::Relaxed);
                bundle.into_iter().for_each(&mut handle);
            }
            runtime::yield_to_reactor().await;
        }
    }

    /// Runs `main` and all tasks that it starts. The runtime doesn't say when its thread wakes and
    /// when it has done what was ready; a set of tasks inside one task of ours does.
    pub async fn drive<T: 'static>(self: Rc<Self>, main: impl Future<Output = T> + 'static) -> T {
        if self.endpoints.len() == 1 {
            return main.await;
        }
        let driven = tokio::task::spawn_local(async move {
            let tasks = LocalSet::new();
            let mut all = pin!(tasks.run_until(main));
            poll_fn(|context| {
                self.shift(ASLEEP, AWAKE);
                let outcome = all.as_mut().poll(context);
                self.send_bundles();
                if self.is_idle.get() && !self.shift(AWAKE, ASLEEP) {
                    self.endpoints[self.shard].wakeup.notify_one();
                }
                outcome
            })
            .await
        });
        driven.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn shift(&self, from: u8, to: u8) -> bool {
        let state = &self.endpoints[self.shard].state;
        state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn send_bundles(&self) {
        if !self.has_outgoing.replace(false) {
            return;
        }
        for (messages, to) in self.outbox.borrow_mut().iter_mut().zip(&*self.endpoints) {
            if messages.is_empty() {
                continue;
            }
            self.messages.add(u64_of(messages.len()));
            self.bundles.add(1);
            to.messages.fetch_add(messages.len(), Ordering::Relaxed);
            // That a shard is gone shows in its watchdog.
            let _ = to.bundles.send(std::mem::take(messages));
            if to.state.swap(HAS_MESSAGES, Ordering::AcqRel) == ASLEEP {
                self.wakeups.add(1);
                to.wakeup.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::runtime::RuntimeKind;

    fn pair() -> [Channel<u32>; 2] {
        Channel::between(2).try_into().ok().expect("two ends")
    }

    #[test]
    fn a_turn_is_one_bundle_and_only_a_sleeper_is_woken_once() {
        let [one, other] = pair();
        let turn = |messages: std::ops::Range<u32>| {
            messages.for_each(|message| one.send(1, message));
            one.send_bundles();
            one.wakeups.get()
        };
        assert_eq!(turn(0..3), 0, "it is awake");
        assert!(!other.shift(AWAKE, ASLEEP), "and doesn't fall asleep over its mail");
        assert!(other.shift(HAS_MESSAGES, ASLEEP));
        assert_eq!((turn(3..5), turn(5..6)), (1, 1));
        assert_eq!(Vec::from_iter(other.inbox.try_iter()), [vec![0, 1, 2], vec![3, 4], vec![5]]);
    }

    #[test]
    fn messages_of_this_turn_count_towards_a_full_channel() {
        let [one, _other] = pair();
        (1..CHANNEL_MESSAGES_MAX).for_each(|_| one.send(1, 0));
        one.send_bundles();
        assert!(!one.is_full(1));
        one.send(1, 0);
        assert!(one.is_full(1));
    }

    /// Nothing else wakes these two, so one wake-up that is lost ends the game.
    #[test]
    fn no_wake_up_is_lost() {
        const LAST: u32 = 20_000;
        let (done, ends) = mpsc::channel();
        for channel in pair() {
            let done = done.clone();
            std::thread::spawn(move || {
                let channel = Rc::new(channel);
                let play = channel.clone().drive(async move {
                    let other = 1 - channel.shard;
                    let over = Notify::new();
                    channel.send(other, 0);
                    let handle = |it| {
                        if it == LAST { over.notify_one() } else { channel.send(other, it + 1) }
                    };
                    tokio::select! {
                        () = channel.receive(handle) => {}
                        () = over.notified() => {}
                    }
                });
                done.send(runtime::run(RuntimeKind::Tokio, play).is_ok())
            });
        }
        for _ in 0..2 {
            assert_eq!(ends.recv_timeout(std::time::Duration::from_secs(120)), Ok(true));
        }
    }
}
