//! The data path between shards. The messages of one turn leave as one *bundle* for each
//! recipient, and a recipient is woken only if it sleeps.
//!
//! Messages from one shard to another arrive in order. An inbox is never locked and never refuses
//! a message. Instead, a sender that finds it full stops reading from the socket that the messages
//! come from.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use tokio::sync::Notify;
use tokio::task::LocalSet;

use super::stats::Count;
use crate::shard::runtime;
use crate::units::u64_of;

/// An inbox with this many messages is full.
pub const CHANNEL_MESSAGES_MAX: usize = 4096;

/// The shard will check its inbox before it sleeps.
const AWAKE: u8 = 0;
/// The shard sleeps, so the sender of the next bundle has to wake it.
const ASLEEP: u8 = 1;
/// A bundle has arrived since the shard last checked its inbox.
const HAS_MESSAGES: u8 = 2;

/// The messages of one turn for one recipient.
struct Bundle<M> {
    messages: Vec<M>,
    /// The number of messages that were sent, including those that were merged into others.
    count: usize,
}

/// The part of a shard's channel that the other shards use. They all write to it, so it has a cache
/// line of its own.
#[repr(align(128))]
struct Endpoint<M> {
    bundles: mpsc::Sender<Bundle<M>>,
    /// The number of messages in the inbox.
    queued_messages: AtomicUsize,
    /// [`AWAKE`], [`ASLEEP`] or [`HAS_MESSAGES`].
    state: AtomicU8,
    /// A notification from another thread is a write to the eventfd that the shard's epoll watches.
    wakeup: Notify,
}

/// One shard's end of the channel between all shards.
pub struct Channel<M> {
    /// The index of this shard.
    shard: usize,
    /// The endpoints of all shards, by index.
    endpoints: Arc<[Endpoint<M>]>,
    inbox: mpsc::Receiver<Bundle<M>>,
    /// The messages of this turn, by recipient.
    outbox: RefCell<Vec<Bundle<M>>>,
    /// The emptied vector of the last bundle that arrived, for the next bundle that leaves.
    spare: Cell<Vec<M>>,
    has_outgoing: Cell<bool>,
    /// Whether [`Channel::receive`] is waiting for a wake-up.
    is_idle: Cell<bool>,
    /// The number of messages sent.
    pub messages: Count,
    /// The number of bundles sent.
    pub bundles: Count,
    /// The number of bundles whose recipient had to be woken.
    pub wakeups: Count,
}

impl<M> Bundle<M> {
    fn empty() -> Bundle<M> {
        Bundle { messages: Vec::new(), count: 0 }
    }
}

impl<M: 'static> Channel<M> {
    /// Returns one end for each shard, to be moved to that shard's thread.
    pub fn between(shards: usize) -> Vec<Channel<M>> {
        let mut endpoints = Vec::with_capacity(shards);
        let mut inboxes = Vec::with_capacity(shards);
        for _ in 0..shards {
            let (sender, inbox) = mpsc::channel();
            endpoints.push(Endpoint {
                bundles: sender,
                queued_messages: AtomicUsize::new(0),
                state: AtomicU8::new(AWAKE),
                wakeup: Notify::new(),
            });
            inboxes.push(inbox);
        }
        let endpoints: Arc<[Endpoint<M>]> = endpoints.into();

        let mut channels = Vec::with_capacity(shards);
        for (shard, inbox) in inboxes.into_iter().enumerate() {
            channels.push(Channel {
                shard,
                endpoints: endpoints.clone(),
                inbox,
                outbox: RefCell::new((0..shards).map(|_| Bundle::empty()).collect()),
                spare: Cell::default(),
                has_outgoing: Cell::new(false),
                is_idle: Cell::new(false),
                messages: Count::default(),
                bundles: Count::default(),
                wakeups: Count::default(),
            });
        }
        channels
    }

    /// Queues a message for shard `to`. It leaves once the tasks that are ready have run.
    pub fn send(&self, to: usize, message: M) {
        self.send_merged(to, |unsent| unsent.push(message));
    }

    /// Like [`Channel::send`], but `add` gets the unsent messages for shard `to`, and may merge its
    /// message into the last one. It still counts as a message of its own.
    pub fn send_merged(&self, to: usize, add: impl FnOnce(&mut Vec<M>)) {
        let bundle = &mut self.outbox.borrow_mut()[to];
        if bundle.count == 0 {
            bundle.messages = self.spare.take();
        }
        add(&mut bundle.messages);
        bundle.count += 1;
        self.has_outgoing.set(true);
    }

    /// Whether at least [`CHANNEL_MESSAGES_MAX`] messages wait for shard `to`.
    pub fn is_full(&self, to: usize) -> bool {
        let in_inbox = self.endpoints[to].queued_messages.load(Ordering::Relaxed);
        let in_outbox = self.outbox.borrow()[to].count;
        in_inbox + in_outbox >= CHANNEL_MESSAGES_MAX
    }

    /// Passes each message that arrives to `handle`. Never returns.
    pub async fn receive(&self, mut handle: impl FnMut(M)) {
        let endpoint = &self.endpoints[self.shard];
        let mut bundles = Vec::new();
        loop {
            loop {
                let previous_state = endpoint.state.swap(AWAKE, Ordering::AcqRel);
                if previous_state == HAS_MESSAGES {
                    break;
                }
                self.is_idle.set(true);
                endpoint.wakeup.notified().await;
                self.is_idle.set(false);
            }

            // Only the bundles that are there now are handled before the yield, so that a steady
            // stream of messages does not starve the shard's own sockets.
            bundles.extend(self.inbox.try_iter());
            for mut bundle in bundles.drain(..) {
                endpoint.queued_messages.fetch_sub(bundle.count, Ordering::Relaxed);
                for message in bundle.messages.drain(..) {
                    handle(message);
                }
                self.spare.set(bundle.messages);
            }
            runtime::yield_to_reactor().await;
        }
    }

    /// Runs `main` and all tasks that it starts, and sends their messages after each turn.
    ///
    /// The runtime doesn't report when its thread wakes, nor when it has run the tasks that were
    /// ready. So the tasks run in a nested `LocalSet`, whose polls mark both moments.
    pub async fn drive<T: 'static>(self: Rc<Self>, main: impl Future<Output = T> + 'static) -> T {
        if self.endpoints.len() == 1 {
            return main.await;
        }
        let driver = tokio::task::spawn_local(async move {
            let tasks = LocalSet::new();
            let mut running_tasks = pin!(tasks.run_until(main));
            poll_fn(|context| {
                self.change_state(ASLEEP, AWAKE);
                let outcome = running_tasks.as_mut().poll(context);
                self.send_bundles();
                self.sleep_if_idle();
                outcome
            })
            .await
        });
        driver.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Marks the shard as asleep if [`Channel::receive`] is waiting. If a bundle has arrived
    /// meanwhile, its sender has sent no wake-up, so the shard wakes itself instead.
    fn sleep_if_idle(&self) {
        if !self.is_idle.get() {
            return;
        }
        let is_asleep = self.change_state(AWAKE, ASLEEP);
        if !is_asleep {
            self.endpoints[self.shard].wakeup.notify_one();
        }
    }

    /// Sets this shard's state to `to` if it is `from`. Returns whether it was.
    fn change_state(&self, from: u8, to: u8) -> bool {
        let state = &self.endpoints[self.shard].state;
        state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Empties the outbox, and wakes the recipients that sleep.
    fn send_bundles(&self) {
        if !self.has_outgoing.get() {
            return;
        }
        self.has_outgoing.set(false);

        let mut outbox = self.outbox.borrow_mut();
        for (unsent, recipient) in outbox.iter_mut().zip(self.endpoints.iter()) {
            if unsent.count == 0 {
                continue;
            }
            let bundle = std::mem::replace(unsent, Bundle::empty());
            self.messages.add(u64_of(bundle.count));
            self.bundles.add(1);
            recipient.queued_messages.fetch_add(bundle.count, Ordering::Relaxed);
            // This fails only if the recipient is gone, which its watchdog reports.
            let _ = recipient.bundles.send(bundle);

            let previous_state = recipient.state.swap(HAS_MESSAGES, Ordering::AcqRel);
            if previous_state == ASLEEP {
                self.wakeups.add(1);
                recipient.wakeup.notify_one();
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
            for message in messages {
                one.send(1, message);
            }
            one.send_bundles();
            one.wakeups.get()
        };
        assert_eq!(turn(0..3), 0, "it is awake");
        assert!(!other.change_state(AWAKE, ASLEEP), "and doesn't fall asleep over its mail");
        assert!(other.change_state(HAS_MESSAGES, ASLEEP));
        assert_eq!((turn(3..5), turn(5..6)), (1, 1));
        let bundles: Vec<_> = other.inbox.try_iter().map(|bundle| bundle.messages).collect();
        assert_eq!(bundles, [vec![0, 1, 2], vec![3, 4], vec![5]]);
    }

    #[test]
    fn messages_of_this_turn_count_towards_a_full_channel() {
        let [one, _other] = pair();
        for _ in 1..CHANNEL_MESSAGES_MAX {
            one.send(1, 0);
        }
        one.send_bundles();
        assert!(!one.is_full(1));
        one.send(1, 0);
        assert!(one.is_full(1));
    }

    #[test]
    fn merged_messages_count_like_separate_ones() {
        let [one, _other] = pair();
        one.send(1, 0);
        for _ in 1..CHANNEL_MESSAGES_MAX {
            one.send_merged(1, |unsent| unsent[0] += 1);
        }
        assert!(one.is_full(1));
        one.send_bundles();
        assert!(one.is_full(1));
        assert_eq!(one.messages.get(), u64_of(CHANNEL_MESSAGES_MAX));
    }

    /// Nothing else wakes these two shards, so one lost wake-up would stop both.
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
                    let handle = |count| {
                        if count == LAST {
                            over.notify_one();
                        } else {
                            channel.send(other, count + 1);
                        }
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
