//! The data path between shards: letters of one turn leave as one bundle for each addressee, and
//! only a shard that sleeps is woken.
//!
//! Letters from one shard to another arrive in their order. A mailbox is never locked, and never
//! refuses: whoever finds it full stops reading the socket that the letters come from.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::shard::edge;
use crate::shard::stats::Count;
use crate::units::u64_of;

/// A mailbox with so many letters is full.
pub const LETTERS_MAX: usize = 4096;

/// The shard will look into its mailbox before it sleeps.
const AWAKE: u8 = 0;
/// It sleeps: whoever brings a bundle rings.
const ASLEEP: u8 = 1;
/// A bundle has come since it looked.
const HAS_MAIL: u8 = 2;

/// A cache line of its own, since every other shard writes to it.
#[repr(align(128))]
struct Address<L> {
    bundles: mpsc::Sender<Vec<L>>,
    letters: AtomicUsize,
    state: AtomicU8,
    /// From another thread this is a write to the eventfd that the shard's epoll watches.
    bell: Notify,
}

/// One shard's end of the post.
pub struct Post<L> {
    shard: usize,
    addresses: Arc<[Address<L>]>,
    inbox: mpsc::Receiver<Vec<L>>,
    /// Letters of this turn, by addressee.
    outbox: RefCell<Vec<Vec<L>>>,
    has_outgoing: Cell<bool>,
    /// Whether [`Post::deliver`] waits for the bell.
    is_idle: Cell<bool>,
    /// Letters sent.
    pub letters: Count,
    /// The bundles that they left in.
    pub bundles: Count,
    /// Bundles whose addressee had to be woken.
    pub bells: Count,
}

impl<L: 'static> Post<L> {
    /// The ends of so many shards, each to be moved to its thread.
    pub fn between(shards: usize) -> Vec<Post<L>> {
        let (senders, inboxes): (Vec<_>, Vec<_>) = (0..shards).map(|_| mpsc::channel()).unzip();
        let address = |bundles| Address {
            bundles,
            letters: 0.into(),
            state: AWAKE.into(),
            bell: Notify::new(),
        };
        let addresses: Arc<[_]> = senders.into_iter().map(address).collect();
        let end = |(shard, inbox)| Post {
            shard,
            addresses: addresses.clone(),
            inbox,
            outbox: RefCell::new((0..shards).map(|_| Vec::new()).collect()),
            has_outgoing: Cell::new(false),
            is_idle: Cell::new(false),
            letters: Count::default(),
            bundles: Count::default(),
            bells: Count::default(),
        };
        inboxes.into_iter().enumerate().map(end).collect()
    }

    /// The letter leaves when the tasks that are ready have run.
    pub fn send(&self, to: usize, letter: L) {
        self.outbox.borrow_mut()[to].push(letter);
        self.has_outgoing.set(true);
    }

    /// Whether a shard is [`LETTERS_MAX`] behind.
    pub fn is_full(&self, to: usize) -> bool {
        let waiting = self.addresses[to].letters.load(Ordering::Relaxed);
        LETTERS_MAX <= waiting + self.outbox.borrow()[to].len()
    }

    /// Opens the letters that come, for ever.
    pub async fn deliver(&self, mut open: impl FnMut(L)) {
        let own = &self.addresses[self.shard];
        let mut bundles = Vec::new();
        loop {
            while own.state.swap(AWAKE, Ordering::AcqRel) != HAS_MAIL {
                self.is_idle.set(true);
                own.bell.notified().await;
                self.is_idle.set(false);
            }
            // Only what is there now: a stream of mail must not starve the shard's own sockets.
            bundles.extend(self.inbox.try_iter());
            for bundle in bundles.drain(..) {
                own.letters.fetch_sub(bundle.len(), Ordering::Relaxed);
                bundle.into_iter().for_each(&mut open);
            }
            edge::give_way().await;
        }
    }

    /// Runs `main` and all tasks that it starts. The runtime doesn't say when its thread wakes and
    /// when it has done what was ready; a set of tasks inside one task of ours does.
    pub async fn attend<T: 'static>(self: Rc<Self>, main: impl Future<Output = T> + 'static) -> T {
        if self.addresses.len() == 1 {
            return main.await;
        }
        let attended = tokio::task::spawn_local(async move {
            let tasks = LocalSet::new();
            let mut all = pin!(tasks.run_until(main));
            poll_fn(|context| {
                self.shift(ASLEEP, AWAKE);
                let outcome = all.as_mut().poll(context);
                self.send_bundles();
                if self.is_idle.get() && !self.shift(AWAKE, ASLEEP) {
                    self.addresses[self.shard].bell.notify_one();
                }
                outcome
            })
            .await
        });
        attended.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn shift(&self, from: u8, to: u8) -> bool {
        let state = &self.addresses[self.shard].state;
        state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn send_bundles(&self) {
        if !self.has_outgoing.replace(false) {
            return;
        }
        for (letters, to) in self.outbox.borrow_mut().iter_mut().zip(&*self.addresses) {
            if letters.is_empty() {
                continue;
            }
            self.letters.add(u64_of(letters.len()));
            self.bundles.add(1);
            to.letters.fetch_add(letters.len(), Ordering::Relaxed);
            // That a shard is gone shows in its pulse.
            let _ = to.bundles.send(std::mem::take(letters));
            if to.state.swap(HAS_MAIL, Ordering::AcqRel) == ASLEEP {
                self.bells.add(1);
                to.bell.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::edge::EdgeKind;

    fn pair() -> [Post<u32>; 2] {
        Post::between(2).try_into().ok().expect("two ends")
    }

    #[test]
    fn a_turn_is_one_bundle_and_only_a_sleeper_is_woken_once() {
        let [one, other] = pair();
        let turn = |letters: std::ops::Range<u32>| {
            letters.for_each(|letter| one.send(1, letter));
            one.send_bundles();
            one.bells.get()
        };
        assert_eq!(turn(0..3), 0, "it is awake");
        assert!(!other.shift(AWAKE, ASLEEP), "and doesn't fall asleep over its mail");
        assert!(other.shift(HAS_MAIL, ASLEEP));
        assert_eq!((turn(3..5), turn(5..6)), (1, 1));
        assert_eq!(Vec::from_iter(other.inbox.try_iter()), [vec![0, 1, 2], vec![3, 4], vec![5]]);
    }

    #[test]
    fn letters_of_this_turn_count_towards_a_full_mailbox() {
        let [one, _other] = pair();
        (1..LETTERS_MAX).for_each(|_| one.send(1, 0));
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
        for post in pair() {
            let done = done.clone();
            std::thread::spawn(move || {
                let post = Rc::new(post);
                let play = post.clone().attend(async move {
                    let (other, over) = (1 - post.shard, Notify::new());
                    post.send(other, 0);
                    let open =
                        |it| if it == LAST { over.notify_one() } else { post.send(other, it + 1) };
                    tokio::select! { () = post.deliver(open) => {}, () = over.notified() => {} }
                });
                done.send(edge::run(EdgeKind::Tokio, play).is_ok())
            });
        }
        for _ in 0..2 {
            assert_eq!(ends.recv_timeout(std::time::Duration::from_secs(120)), Ok(true));
        }
    }
}
