//! Cross-shard calls: a closure runs on the shard that owns a partition or coordinator, and its
//! result comes back.
//!
//! A call owns what it takes along, so nothing mutable is shared. Calls of one shard for
//! another begin in their order. A shard that is silent for [`SILENCE_MAX`] is unresponsive: its
//! calls fail, and new ones at once, until it is back.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::broker::state::BrokerShard;
use crate::internals::EngineInternals;
use crate::logger;
use crate::shard::{Channel, Watchdog, runtime};

/// Longer than any pause of a sound shard, and well within the 30 s that clients wait.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// What a shard is sent: something to do on its thread.
pub type Message = Box<dyn FnOnce(&Rc<BrokerShard>) + Send>;

/// The shard doesn't answer. It may run the call all the same, when it is back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unresponsive;

/// One shard's way to all shards.
pub struct Peers {
    shard: usize,
    broker: Weak<BrokerShard>,
    pub(crate) channel: Rc<Channel<Message>>,
    peers: Vec<Peer>,
    tickets: Cell<u64>,
}

struct Peer {
    watchdog: Watchdog,
    /// Looks in a row that found it silent.
    silent_looks: Cell<u32>,
    /// Who waits for calls there, by ticket: each a `oneshot::Sender` of its outcome's type.
    waiting: RefCell<BTreeMap<u64, Box<dyn Any>>>,
}

/// The outcome of a call, to come.
pub enum Asked<T> {
    /// The call runs on this shard.
    Here(Pin<Box<dyn Future<Output = T>>>),
    /// The call was sent to another shard.
    There(oneshot::Receiver<T>),
    /// The other shard is unresponsive, so the call was not sent and never runs.
    Unsent,
}

impl Peers {
    /// Those of a shard that is about to be made.
    pub fn new(
        shard: usize,
        broker: Weak<BrokerShard>,
        channel: Rc<Channel<Message>>,
        watchdogs: &[Watchdog],
    ) -> Peers {
        let peer =
            |watchdog| Peer { watchdog, silent_looks: Cell::new(0), waiting: RefCell::default() };
        let peers = watchdogs.iter().cloned().map(peer).collect();
        Peers { shard, broker, channel, peers, tickets: Cell::new(0) }
    }

    /// Has a shard, this one or another, run `call`. Closures are invoked in the order in
    /// which they were sent; the futures that they return run concurrently.
    pub fn ask<T, F>(
        &self,
        shard: usize,
        call: impl FnOnce(Rc<BrokerShard>) -> F + Send + 'static,
    ) -> Asked<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        if shard == self.shard {
            return Asked::Here(Box::pin(call(self.broker.upgrade().expect("it owns its peers"))));
        }
        if self.peers[shard].is_unresponsive() {
            return Asked::Unsent;
        }
        let (sender, receiver) = oneshot::channel::<T>();
        let asker = self.shard;
        let ticket = self.tickets.replace(self.tickets.get() + 1);
        self.peers[shard].waiting.borrow_mut().insert(ticket, Box::new(sender));
        self.tell(shard, move |broker| {
            let running = call(broker.clone());
            let broker = broker.clone();
            runtime::spawn(async move {
                let outcome = running.await;
                broker
                    .peers
                    .tell(asker, move |broker| broker.peers.peers[shard].answered(ticket, outcome));
            });
        });
        Asked::There(receiver)
    }

    /// As [`Peers::ask`] of another shard, for a call that may wait for long: it is dropped
    /// there when this future is dropped here.
    ///
    /// # Errors
    /// [`Unresponsive`].
    pub async fn ask_while_wanted<T, F>(
        &self,
        shard: usize,
        call: impl FnOnce(Rc<BrokerShard>) -> F + Send + 'static,
    ) -> Result<T, Unresponsive>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        if self.peers[shard].is_unresponsive() {
            return Err(Unresponsive);
        }
        let (wanted, unwanted) = oneshot::channel();
        let mut cancel = CancelOnDrop { peers: self, shard, wanted: Some(wanted) };
        let asked = self.ask(shard, |broker| async move {
            tokio::select! { biased; _ = unwanted => None, outcome = call(broker) => Some(outcome) }
        });
        let outcome = asked.await?;
        cancel.wanted = None;
        outcome.ok_or(Unresponsive)
    }

    /// Has another shard do something that needs no response.
    pub fn tell(&self, shard: usize, message: impl FnOnce(&Rc<BrokerShard>) + Send + 'static) {
        self.channel.send(shard, Box::new(message));
    }

    /// Whether a shard has been silent for too long.
    pub fn is_unresponsive(&self, shard: usize) -> bool {
        self.peers[shard].is_unresponsive()
    }

    /// Waits until these shards have opened all that this one has sent them, or are unresponsive.
    pub async fn caught_up(&self, shards: impl Iterator<Item = usize>) {
        for asked in Vec::from_iter(shards.map(|shard| self.ask(shard, |_| async {}))) {
            let _ = asked.await;
        }
    }
}

/// Cancels a call by a message. Dropping its sender here would wake the other shard directly,
/// bypassing the channel.
struct CancelOnDrop<'a> {
    peers: &'a Peers,
    shard: usize,
    wanted: Option<oneshot::Sender<()>>,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(wanted) = self.wanted.take() {
            self.peers.tell(self.shard, move |_| drop(wanted));
        }
    }
}

impl Peer {
    /// One look is not enough: after a pause of the whole process everybody seems silent.
    fn is_unresponsive(&self) -> bool {
        2 <= self.silent_looks.get() && SILENCE_MAX < self.watchdog.silence()
    }

    fn answered<T: 'static>(&self, ticket: u64, outcome: T) {
        // Whoever asked may have been told that the shard is unresponsive, or be gone.
        let Some(waiting) = self.waiting.borrow_mut().remove(&ticket) else { return };
        let sender: Box<oneshot::Sender<T>> = waiting.downcast().expect("a ticket has one type");
        let _ = sender.send(outcome);
    }
}

impl<T> Future for Asked<T> {
    type Output = Result<T, Unresponsive>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Asked::Here(running) => running.as_mut().poll(context).map(Ok),
            Asked::There(receiver) => Pin::new(receiver).poll(context).map_err(|_| Unresponsive),
            Asked::Unsent => Poll::Ready(Err(Unresponsive)),
        }
    }
}

/// Carries out what other shards ask. Not before this shard serves: a topic that it doesn't show
/// yet would be taken for a deleted one, and a transaction for finished whose marker is missing.
pub async fn serve_calls(broker: Rc<BrokerShard>) {
    broker.served().await;
    broker.peers.channel.receive(|message| message(&broker)).await;
}

/// Gives signs of life, and ends the wait for shards that give none.
pub async fn watch(broker: Rc<BrokerShard>) {
    let Peers { shard: own, peers, .. } = &broker.peers;
    loop {
        peers[*own].watchdog.beat();
        *peers[*own].watchdog.writes() = broker.engine.core().pending_writes.borrow_mut().beat();
        for (shard, peer) in peers.iter().enumerate() {
            let is_silent = broker.is_serving() && SILENCE_MAX < peer.watchdog.silence();
            let looks = if is_silent { peer.silent_looks.get().saturating_add(1) } else { 0 };
            match (peer.silent_looks.replace(looks), looks) {
                (1, 2) => logger::error!(
                    "shard {shard} doesn't answer shard {own}, its disk may hang: requests for its \
                     partitions and groups are told to try again"
                ),
                (2.., 0) => logger::warn!("shard {shard} answers shard {own} again"),
                _ => {}
            }
            if peer.is_unresponsive() {
                peer.waiting.take();
            }
        }
        tokio::time::sleep(Watchdog::EVERY).await;
    }
}
