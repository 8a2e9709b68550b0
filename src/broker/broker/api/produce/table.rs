//! The table in which a shard's Produce requests wait for their batches.
//!
//! Nearly all requests are answered long before their timeouts, so they share one coarse timer. A
//! request that outlasts it, or whose timeout is too short for it, goes on with a timer of its own.
//! The shared timer also serves the parts of requests that this shard has sent and received.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rustc_hash::FxHashMap;
use slab::Slab;

use super::received_parts::ReceivedParts;
use super::sent_parts::SentParts;
use super::transfer::{Transfer, Transfers};
use super::unanswered::Unanswered;
use crate::broker::state::BrokerShard;
use crate::net::{Reply, Table, Ticket};
use crate::shard::runtime;
use crate::units::TopicId;
use crate::wire::StrBytes;
use crate::wire::topics::TopicKey;

/// The interval of the shared timer.
const TICK: Duration = Duration::from_millis(400);
/// A request relies on the shared timer for so many ticks, of which the first may come at once.
const TICKS_MAX: u32 = 2;
/// A timeout that is nearer than this needs a timer of its own.
pub const SHARED_TIMER_SPAN: Duration = TICK.saturating_mul(TICKS_MAX);

/// The Produce requests of one shard that are not answered yet.
pub struct ProduceTable {
    pub(super) broker: Rc<BrokerShard>,
    entries: RefCell<Slab<Entry>>,
    pub(super) transfers: Rc<Transfers>,
    pub(super) sent: Rc<SentParts>,
    received: ReceivedParts,
    /// The names of the topics that were written to since the last tick.
    names: RefCell<FxHashMap<TopicId, StrBytes>>,
    has_timer: Cell<bool>,
}

struct Entry {
    request: Unanswered,
    /// The ticks until the request needs a timer of its own.
    ticks_left: u32,
    /// The request's connection, once no earlier response holds this one up.
    waker: Option<Waker>,
}

impl ProduceTable {
    /// Creates the empty table of a shard.
    pub fn new(broker: Rc<BrokerShard>) -> Rc<ProduceTable> {
        let transfers = Rc::new(Transfers::new(broker.clone()));
        Rc::new(ProduceTable {
            received: ReceivedParts::new(broker.clone(), transfers.clone()),
            broker,
            entries: RefCell::default(),
            transfers,
            sent: Rc::default(),
            names: RefCell::default(),
            has_timer: Cell::new(false),
        })
    }

    /// Takes the batches and results that another shard's table has sent.
    pub fn receive(self: &Rc<Self>, message: Box<dyn Any + Send>) {
        let mut transfer = message.downcast::<Transfer>().expect("only transfers are gathered");
        self.sent.receive(&mut transfer);
        self.received.receive(&mut transfer);
        self.transfers.recycle(transfer);
        self.start_timer();
    }

    /// Sends other shards the results of their batches. Never returns.
    pub async fn respond_to_shards(&self) {
        self.received.respond_when_due().await;
    }

    /// Replaces a topic's name by a shared copy. As a slice of the frame, the name would keep the
    /// frame's memory from being reused until the response.
    pub(super) fn detach_name(&self, key: &mut TopicKey, topic: TopicId) {
        let TopicKey::Name(name) = key else { return };
        let mut names = self.names.borrow_mut();
        *name = names.entry(topic).or_insert_with(|| name.to_string().into()).clone();
    }

    pub(super) fn insert(self: &Rc<Self>, request: Unanswered) -> Reply {
        let is_urgent =
            request.terms.wait_limit.is_some_and(|limit| limit.timeout < SHARED_TIMER_SPAN);
        let ticks_left = if is_urgent { 0 } else { TICKS_MAX };
        let key = self.entries.borrow_mut().insert(Entry { request, ticks_left, waker: None });
        self.start_timer();
        Reply::Waiting(Ticket::new(self.clone(), key))
    }

    fn start_timer(self: &Rc<Self>) {
        if !self.has_timer.replace(true) {
            runtime::spawn(self.clone().run_timer());
        }
    }

    async fn run_timer(self: Rc<Self>) {
        loop {
            tokio::time::sleep(TICK).await;
            self.names.take();
            self.transfers.free_spares();
            self.tick_entries();
            self.sent.tick(&self.broker.peers);
            self.received.tick();
            if self.entries.borrow().is_empty() && self.sent.is_empty() && self.received.is_empty()
            {
                return self.has_timer.set(false);
            }
        }
    }

    /// Wakes the requests that need timers of their own, and frees unused memory.
    fn tick_entries(&self) {
        let mut entries = self.entries.borrow_mut();
        entries.shrink_to_fit();
        for (_, entry) in entries.iter_mut() {
            entry.ticks_left = entry.ticks_left.saturating_sub(1);
            if entry.ticks_left == 0
                && let Some(waker) = entry.waker.take()
            {
                waker.wake();
            }
        }
    }
}

impl Table for ProduceTable {
    fn poll(&self, key: usize, context: &mut Context<'_>) -> Poll<Reply> {
        let mut entries = self.entries.borrow_mut();
        let entry = &mut entries[key];
        let is_due = entry.request.poll_due(&self.broker, context).is_ready();
        if !is_due && 0 < entry.ticks_left {
            entry.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        let request = entries.remove(key).request;
        Poll::Ready(if is_due {
            Reply::Ready(request.respond(&self.broker))
        } else {
            Reply::Later(Box::pin(request.respond_within_limit(self.broker.clone())))
        })
    }

    fn forget(&self, key: usize) {
        self.entries.borrow_mut().remove(key);
    }
}
