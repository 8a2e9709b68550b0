//! The parts that other shards have sent to this one, from their appends to their results.
//!
//! The parts wait in a table. One task polls those that were woken, so a part that is late holds up
//! no other. A part gets a task and a timer of its own only when its request's timeout is near.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use slab::Slab;
use tokio::time::Instant;

use super::append::{CheckedBatch, PartitionAppend};
use super::pending::{self, Pending, Pendings, WaitLimit};
use super::ready_keys::ReadyKeys;
use super::table::SHARED_TIMER_SPAN;
use super::transfer::{PartId, PartResult, SentBatch, Transfer, Transfers};
use crate::broker::state::BrokerShard;
use crate::format::batch::RecordBatch;
use crate::internals::Clocks;
use crate::log::AppendError;
use crate::net::FrameMemory;
use crate::shard::runtime;

/// The received parts whose batches are not due yet.
pub struct ReceivedParts {
    broker: Rc<BrokerShard>,
    transfers: Rc<Transfers>,
    parts: RefCell<Slab<ReceivedPart>>,
    ready: ReadyKeys,
    /// The memory for the batches that were copied into their transfers.
    buffer: RefCell<FrameMemory>,
}

struct ReceivedPart {
    /// The shard of the part's request.
    sender: usize,
    id: PartId,
    wait_limit: Option<WaitLimit>,
    pendings: Pendings,
    /// The number of batches at the start of `pendings` that are due.
    due_count: usize,
}

impl ReceivedParts {
    pub fn new(broker: Rc<BrokerShard>, transfers: Rc<Transfers>) -> ReceivedParts {
        ReceivedParts {
            broker,
            transfers,
            parts: RefCell::default(),
            ready: ReadyKeys::default(),
            buffer: RefCell::default(),
        }
    }

    /// Appends the batches in a transfer.
    pub fn receive(&self, transfer: &mut Transfer) {
        if transfer.parts.is_empty() {
            return;
        }
        let now = Clocks::read();
        let mut batches = transfer.batches.drain(..);
        for header in &transfer.parts {
            let mut pendings = Pendings::with_capacity(header.batch_count);
            for _ in 0..header.batch_count {
                let append = batches.next().expect("the parts' counts add up");
                prefetch(&self.broker, batches.as_slice());
                let append = append.map_batch(|batch| self.unpack(batch, &transfer.bytes));
                pendings.push(append.append(&self.broker, now));
            }

            let part = ReceivedPart {
                sender: transfer.sender,
                id: header.id,
                wait_limit: header.wait_limit,
                pendings,
                due_count: 0,
            };
            if part.needs_timer(now.steady.into()) {
                self.spawn(part);
            } else {
                let key = self.parts.borrow_mut().insert(part);
                self.respond_if_due(key);
            }
        }
    }

    /// Sends the results of the parts as they become due. Never returns.
    pub async fn respond_when_due(&self) {
        let mut keys = Vec::new();
        loop {
            self.ready.take(&mut keys).await;
            for key in keys.drain(..) {
                self.respond_if_due(key);
            }
        }
    }

    /// Gives the parts whose timeouts are near their own timers, and frees unused memory.
    pub fn tick(&self) {
        let now = Instant::now();
        let mut parts = self.parts.borrow_mut();
        let urgent = parts.iter().filter(|(_, part)| part.needs_timer(now));
        let urgent_keys: Vec<usize> = urgent.map(|(key, _)| key).collect();
        for key in urgent_keys {
            self.spawn(parts.remove(key));
        }
        parts.shrink_to_fit();
        self.ready.truncate(parts.capacity());
    }

    pub fn is_empty(&self) -> bool {
        self.parts.borrow().is_empty()
    }

    fn unpack(&self, batch: SentBatch, bytes: &[u8]) -> CheckedBatch {
        match batch {
            SentBatch::InFrame(batch) => batch,
            SentBatch::Copied(range) => {
                let copy = self.buffer.borrow_mut().copy(&bytes[range]);
                RecordBatch::decode(copy).map_err(AppendError::from)
            }
        }
    }

    fn respond_if_due(&self, key: usize) {
        let mut parts = self.parts.borrow_mut();
        let Some(part) = parts.get_mut(key) else { return };
        let poll = self
            .ready
            .with_waker(key, |waker| part.poll_due(&self.broker, &mut Context::from_waker(waker)));
        if poll.is_ready() {
            part.respond(&self.transfers);
            parts.remove(key);
        }
    }

    fn spawn(&self, part: ReceivedPart) {
        runtime::spawn(part.respond_within_limit(self.broker.clone(), self.transfers.clone()));
    }
}

impl ReceivedPart {
    /// Whether the shared timer is too coarse for the time that the request has left.
    fn needs_timer(&self, now: Instant) -> bool {
        self.wait_limit.is_some_and(|limit| limit.arrival + limit.timeout < now + SHARED_TIMER_SPAN)
    }

    fn poll_due(&mut self, broker: &BrokerShard, context: &mut Context<'_>) -> Poll<()> {
        for pending in &mut self.pendings[self.due_count..] {
            ready!(pending.poll_due(broker, context));
            self.due_count += 1;
        }
        Poll::Ready(())
    }

    /// Responds when every batch is due or has timed out. After a timeout, it also reports when the
    /// batches take no more memory.
    async fn respond_within_limit(mut self, broker: Rc<BrokerShard>, transfers: Rc<Transfers>) {
        if pending::wait(&broker, &mut self.pendings, self.wait_limit).await {
            self.due_count = self.pendings.len();
        }
        self.respond(&transfers);
        if self.has_batches_not_due() {
            pending::wait_until_released(&broker, self.pendings).await;
            transfers.send(self.sender, |transfer| transfer.released.push(self.id));
        }
    }

    /// Sends the result now. The batches that are not due have timed out.
    fn respond(&self, transfers: &Transfers) {
        let result = PartResult {
            id: self.id,
            response_count: self.pendings.len(),
            keeps_memory: self.has_batches_not_due(),
        };
        transfers.send(self.sender, |transfer| {
            transfer.results.push(result);
            transfer.responses.extend(self.pendings.iter().map(Pending::response));
        });
    }

    fn has_batches_not_due(&self) -> bool {
        self.due_count < self.pendings.len()
    }
}

/// Prepares the processor's caches for the next appends.
fn prefetch(broker: &BrokerShard, upcoming: &[PartitionAppend<SentBatch>]) {
    broker.prefetch(upcoming.iter().map(|append| {
        let bytes = match &append.batch {
            SentBatch::InFrame(batch) => batch.as_ref().map_or(0, |batch| batch.as_bytes().len()),
            SentBatch::Copied(range) => range.len(),
        };
        (append.location.id(), bytes)
    }));
}
