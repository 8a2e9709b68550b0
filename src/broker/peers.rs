//! The hand-over: what a request wants of another shard's partition or coordinator runs there, and
//! its outcome comes back.
//!
//! An errand owns what it takes along, so nothing mutable is shared. Errands of one shard for
//! another begin in their order. A shard that is silent for [`SILENCE_MAX`] is away: its errands
//! fail, and new ones at once, until it is back.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::broker::node::Node;
use crate::shard::{Channel, Watchdog, runtime};

/// Longer than any pause of a sound shard, and well within the 30 s that clients wait.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// What a shard is sent: something to do on its thread.
pub type Message = Box<dyn FnOnce(&Rc<Node>) + Send>;

/// The shard doesn't answer. It may run the errand all the same, when it is back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Away;

/// One shard's way to all shards.
pub struct Peers {
    shard: usize,
    node: Weak<Node>,
    pub(crate) channel: Rc<Channel<Message>>,
    peers: Vec<Peer>,
    tickets: Cell<u64>,
}

struct Peer {
    watchdog: Watchdog,
    /// Looks in a row that found it silent.
    silent_looks: Cell<u32>,
    /// Who waits for errands there, by ticket: each a `oneshot::Sender` of its outcome's type.
    waiting: RefCell<BTreeMap<u64, Box<dyn Any>>>,
}

/// The outcome of an errand, to come.
pub enum Asked<T> {
    /// Of this shard.
    Here(Pin<Box<dyn Future<Output = T>>>),
    /// Of another.
    There(oneshot::Receiver<T>),
    /// Of one that is away: the errand was not sent, and never runs.
    Unsent,
}

impl Peers {
    /// Those of a node that is about to be made.
    pub fn new(
        shard: usize,
        node: Weak<Node>,
        channel: Rc<Channel<Message>>,
        watchdogs: &[Watchdog],
    ) -> Peers {
        let peer =
            |watchdog| Peer { watchdog, silent_looks: Cell::new(0), waiting: RefCell::default() };
        let peers = watchdogs.iter().cloned().map(peer).collect();
        Peers { shard, node, channel, peers, tickets: Cell::new(0) }
    }

    /// Has a shard, this one or another, run an errand. The call of `errand` is what keeps its
    /// place in the order; the futures of errands run beside one another.
    pub fn ask<T, F>(
        &self,
        shard: usize,
        errand: impl FnOnce(Rc<Node>) -> F + Send + 'static,
    ) -> Asked<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        if shard == self.shard {
            return Asked::Here(Box::pin(errand(self.node.upgrade().expect("it owns its peers"))));
        }
        if self.peers[shard].is_away() {
            return Asked::Unsent;
        }
        let (sender, receiver) = oneshot::channel::<T>();
        let (asker, ticket) = (self.shard, self.tickets.replace(self.tickets.get() + 1));
        self.peers[shard].waiting.borrow_mut().insert(ticket, Box::new(sender));
        self.tell(shard, move |node| {
            let (running, node) = (errand(node.clone()), node.clone());
            runtime::spawn(async move {
                let outcome = running.await;
                node.peers
                    .tell(asker, move |node| node.peers.peers[shard].answered(ticket, outcome));
            });
        });
        Asked::There(receiver)
    }

    /// As [`Peers::ask`] of another shard, for an errand that may wait for long: it is dropped
    /// there when this future is dropped here.
    ///
    /// # Errors
    /// [`Away`].
    pub async fn ask_while_wanted<T, F>(
        &self,
        shard: usize,
        errand: impl FnOnce(Rc<Node>) -> F + Send + 'static,
    ) -> Result<T, Away>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        if self.peers[shard].is_away() {
            return Err(Away);
        }
        let (wanted, unwanted) = oneshot::channel();
        let mut recall = Recall { peers: self, shard, wanted: Some(wanted) };
        let asked = self.ask(shard, |node| async move {
            tokio::select! { biased; _ = unwanted => None, outcome = errand(node) => Some(outcome) }
        });
        let outcome = asked.await?;
        recall.wanted = None;
        outcome.ok_or(Away)
    }

    /// Has another shard do something that needs no answer.
    pub fn tell(&self, shard: usize, message: impl FnOnce(&Rc<Node>) + Send + 'static) {
        self.channel.send(shard, Box::new(message));
    }

    /// Whether a shard has been silent for too long.
    pub fn is_away(&self, shard: usize) -> bool {
        self.peers[shard].is_away()
    }

    /// Waits until these shards have opened all that this one has sent them, or are away.
    pub async fn caught_up(&self, shards: impl Iterator<Item = usize>) {
        for asked in Vec::from_iter(shards.map(|shard| self.ask(shard, |_| async {}))) {
            let _ = asked.await;
        }
    }
}

/// Ends an errand by a letter: dropping its sender here would wake the other shard past the post.
struct Recall<'a> {
    peers: &'a Peers,
    shard: usize,
    wanted: Option<oneshot::Sender<()>>,
}

impl Drop for Recall<'_> {
    fn drop(&mut self) {
        if let Some(wanted) = self.wanted.take() {
            self.peers.tell(self.shard, move |_| drop(wanted));
        }
    }
}

impl Peer {
    /// One look is not enough: after a pause of the whole process everybody seems silent.
    fn is_away(&self) -> bool {
        2 <= self.silent_looks.get() && SILENCE_MAX < self.watchdog.silence()
    }

    fn answered<T: 'static>(&self, ticket: u64, outcome: T) {
        // Whoever asked may have been told that the shard is away, or be gone.
        let Some(waiting) = self.waiting.borrow_mut().remove(&ticket) else { return };
        let sender: Box<oneshot::Sender<T>> = waiting.downcast().expect("a ticket has one type");
        let _ = sender.send(outcome);
    }
}

impl<T> Future for Asked<T> {
    type Output = Result<T, Away>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Asked::Here(running) => running.as_mut().poll(context).map(Ok),
            Asked::There(receiver) => Pin::new(receiver).poll(context).map_err(|_| Away),
            Asked::Unsent => Poll::Ready(Err(Away)),
        }
    }
}

/// Carries out what other shards ask. Not before this shard serves: a topic that it doesn't show
/// yet would be taken for a deleted one, and a transaction for finished whose marker is missing.
pub async fn obey(node: Rc<Node>) {
    node.served().await;
    node.peers.channel.receive(|message| message(&node)).await;
}

/// Gives signs of life, and ends the wait for shards that give none.
pub async fn watch(node: Rc<Node>) {
    let Peers { shard: own, peers, .. } = &node.peers;
    loop {
        peers[*own].watchdog.beat();
        for (shard, peer) in peers.iter().enumerate() {
            let is_silent = node.is_serving() && SILENCE_MAX < peer.watchdog.silence();
            let looks = if is_silent { peer.silent_looks.get().saturating_add(1) } else { 0 };
            match (peer.silent_looks.replace(looks), looks) {
                (1, 2) => tracing::error!(
                    "shard {shard} doesn't answer shard {own}, its disk may hang: requests for its \
                     partitions and groups are told to try again"
                ),
                (2.., 0) => tracing::warn!("shard {shard} answers shard {own} again"),
                _ => {}
            }
            if peer.is_away() {
                peer.waiting.take();
            }
        }
        tokio::time::sleep(Watchdog::EVERY).await;
    }
}
