//! Cross-shard calls: a closure runs on the shard that owns a partition or coordinator, and its
//! result comes back.
//!
//! A call owns its data, so nothing mutable is shared. The calls from one shard to another begin in
//! the order in which they were made. A shard that is silent for [`SILENCE_MAX`] is *unresponsive*:
//! the calls that wait for it fail, and new calls fail at once, until it is back.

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

/// The silence after which a shard is unresponsive. It is longer than any pause of a healthy shard,
/// and well within the 30 s that clients wait.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A closure that is sent to a shard, and runs on that shard's thread.
pub type Call = Box<dyn FnOnce(&Rc<BrokerShard>) + Send>;

/// A message from one shard to another.
pub enum Message {
    /// A call, or the outcome of one.
    Call(Call),
    /// The plain data that [`Peers::gather`] has collected. Its type belongs to a higher layer.
    Gathered(Box<dyn Any + Send>),
}

/// The other shard does not respond. It may still run the call when it is back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unresponsive;

/// Makes calls from one shard to any shard.
pub struct Peers {
    shard: usize,
    broker: Weak<BrokerShard>,
    pub(crate) channel: Rc<Channel<Message>>,
    /// All shards by their numbers, including this one.
    peers: Vec<Peer>,
    /// A ticket is the number that matches an outcome to its call.
    next_ticket: Cell<u64>,
}

struct Peer {
    watchdog: Watchdog,
    /// The number of consecutive checks that have found the shard silent.
    silent_checks: Cell<u32>,
    /// The callers that wait for this shard, by ticket. Each value is a `oneshot::Sender` of the
    /// call's outcome.
    waiting: RefCell<BTreeMap<u64, Box<dyn Any>>>,
}

/// The future outcome of a call.
pub enum Asked<T> {
    /// The call runs on this shard.
    Here(Pin<Box<dyn Future<Output = T>>>),
    /// The call was sent to another shard.
    There(oneshot::Receiver<T>),
    /// The other shard is unresponsive, so the call was not sent and never runs.
    Unsent,
}

impl Peers {
    /// Creates the peers of a shard that is being constructed.
    pub fn new(
        shard: usize,
        broker: Weak<BrokerShard>,
        channel: Rc<Channel<Message>>,
        watchdogs: &[Watchdog],
    ) -> Peers {
        let new_peer = |watchdog: &Watchdog| Peer {
            watchdog: watchdog.clone(),
            silent_checks: Cell::new(0),
            waiting: RefCell::default(),
        };
        let peers = watchdogs.iter().map(new_peer).collect();
        Peers { shard, broker, channel, peers, next_ticket: Cell::new(0) }
    }

    /// Runs `call` on a shard, which may be this one. Closures are invoked in the order in which
    /// they were sent. The futures that they return run concurrently.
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
            let broker = self.broker.upgrade().expect("it owns its peers");
            return Asked::Here(Box::pin(call(broker)));
        }
        if self.peers[shard].is_unresponsive() {
            return Asked::Unsent;
        }

        let ticket = self.next_ticket.get();
        self.next_ticket.set(ticket + 1);
        let (sender, receiver) = oneshot::channel::<T>();
        self.peers[shard].waiting.borrow_mut().insert(ticket, Box::new(sender));

        let calling_shard = self.shard;
        self.tell(shard, move |callee| {
            let future = call(callee.clone());
            let callee = callee.clone();
            runtime::spawn(async move {
                let outcome = future.await;
                callee.peers.tell(calling_shard, move |caller| {
                    caller.peers.peers[shard].deliver(ticket, outcome);
                });
            });
        });
        Asked::There(receiver)
    }

    /// Like [`Peers::ask`], for a call to another shard that may wait for long. Dropping the
    /// returned future also drops the call on that shard.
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

        let (cancel_sender, cancelled) = oneshot::channel();
        let mut guard = CancelOnDrop { peers: self, shard, cancel_sender: Some(cancel_sender) };
        let cancellable_call = |broker| async move {
            tokio::select! {
                biased;
                _ = cancelled => None,
                outcome = call(broker) => Some(outcome),
            }
        };
        let outcome = self.ask(shard, cancellable_call).await?;

        // The call has ended, so the guard need not send a message.
        guard.cancel_sender = None;
        outcome.ok_or(Unresponsive)
    }

    /// Runs a closure on another shard, without waiting for it.
    pub fn tell(&self, shard: usize, message: impl FnOnce(&Rc<BrokerShard>) + Send + 'static) {
        self.channel.send(shard, Message::Call(Box::new(message)));
    }

    /// Lets `add` put an item into the last unsent message for another shard, if that is a `T`.
    /// Otherwise `begin` makes a new message. So items and calls keep their order. Neither closure
    /// may send anything.
    pub fn gather<T: Any + Send>(
        &self,
        shard: usize,
        begin: impl FnOnce() -> Box<T>,
        add: impl FnOnce(&mut T),
    ) {
        self.channel.send_merged(shard, |unsent| {
            if let Some(Message::Gathered(last)) = unsent.last_mut()
                && let Some(gathered) = last.downcast_mut()
            {
                return add(gathered);
            }
            let mut gathered = begin();
            add(&mut gathered);
            unsent.push(Message::Gathered(gathered));
        });
    }

    /// Whether a shard has been silent for too long.
    pub fn is_unresponsive(&self, shard: usize) -> bool {
        self.peers[shard].is_unresponsive()
    }

    /// Waits until these shards have received all messages that this shard has sent them, or are
    /// unresponsive.
    pub async fn caught_up(&self, shards: impl Iterator<Item = usize>) {
        let empty_calls: Vec<_> = shards.map(|shard| self.ask(shard, |_| async {})).collect();
        for call in empty_calls {
            let _ = call.await;
        }
    }
}

/// Cancels a call by sending `cancel_sender` to the other shard, which drops it. Dropping it here
/// would wake the other shard directly, bypassing the channel.
struct CancelOnDrop<'a> {
    peers: &'a Peers,
    shard: usize,
    cancel_sender: Option<oneshot::Sender<()>>,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(cancel_sender) = self.cancel_sender.take() {
            self.peers.tell(self.shard, move |_| drop(cancel_sender));
        }
    }
}

impl Peer {
    /// Whether the shard has been found silent by two checks in a row, and still is. One check is
    /// not enough, because every shard seems silent after a pause of the whole process.
    fn is_unresponsive(&self) -> bool {
        2 <= self.silent_checks.get() && SILENCE_MAX < self.watchdog.silence()
    }

    /// Passes the outcome of a call to its caller.
    fn deliver<T: 'static>(&self, ticket: u64, outcome: T) {
        // The caller may have been told that the shard is unresponsive, or may have given up.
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

/// Runs the calls of other shards, but only once this shard serves. Before that, a topic that the
/// shard does not show yet would seem deleted, and a transaction would be finished without its
/// marker. The messages of [`Peers::gather`] go to `receive_gathered`.
pub async fn serve_calls(broker: &Rc<BrokerShard>, receive_gathered: impl Fn(Box<dyn Any + Send>)) {
    broker.served().await;
    let handle = |message| match message {
        Message::Call(call) => call(broker),
        Message::Gathered(gathered) => receive_gathered(gathered),
    };
    broker.peers.channel.receive(handle).await;
}

/// Updates this shard's watchdog periodically, and fails the calls to unresponsive shards.
pub async fn watch(broker: Rc<BrokerShard>) {
    let this_shard = broker.peers.shard;
    let peers = &broker.peers.peers;
    let watchdog = &peers[this_shard].watchdog;
    loop {
        watchdog.beat();
        *watchdog.writes() = broker.engine.core().runner.beat();

        for (shard, peer) in peers.iter().enumerate() {
            let is_silent = broker.is_serving() && SILENCE_MAX < peer.watchdog.silence();
            let earlier_checks = peer.silent_checks.get();
            if is_silent {
                peer.silent_checks.set(earlier_checks.saturating_add(1));
                if earlier_checks == 1 {
                    logger::error!(
                        "shard {shard} doesn't answer shard {this_shard}, its disk may hang: \
                         requests for its partitions and groups are told to try again"
                    );
                }
            } else {
                peer.silent_checks.set(0);
                if 2 <= earlier_checks {
                    logger::warn!("shard {shard} answers shard {this_shard} again");
                }
            }

            if peer.is_unresponsive() {
                // Dropping the senders fails the calls.
                drop(peer.waiting.take());
            }
        }
        tokio::time::sleep(Watchdog::EVERY).await;
    }
}
