//! The state of one connection, whose responses leave in the order of its requests.
//!
//! *Pipelined* requests (Produce) go to the service as fast as they are parsed, because group
//! commit needs many of them at once. Every other request is a barrier, as in Kafka's muted
//! channels: it starts when all earlier responses have left, and the next request starts when the
//! barrier's response has left.
//!
//! Between two frames, when nothing is in flight, the connection may move to another shard.
//! [`super::closing`] describes how the server ends it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use crate::net::budget::Held;
use crate::net::closing::Closing;
use crate::net::info::ConnectionInfo;
use crate::net::limits::Permit;
use crate::net::memory::SocketBuffers;
use crate::net::read_ahead::ReadAhead;
use crate::net::reply::Reply;
use crate::net::response::Rest;
use crate::net::transport::Transport;
use crate::shard::runtime;

/// The shard stops reading from a connection whose unfinished requests have so many bytes. This is
/// enough to keep a disk busy while the next plan is received. More would only be evicted from the
/// processor's caches before it is written.
const UNANSWERED_BYTES_MAX: u64 = 8 << 20;

/// The shard also stops reading at so many *early* responses. Those have left while their request
/// is still being worked on, as happens to a Produce request that times out.
const EARLY_MAX: usize = 1024;

/// A wait of one half of a connection, which is polled whenever the connection is woken.
pub(super) type Wait = Pin<Box<dyn Future<Output = ()>>>;

/// The state that the receiving and the sending half of a connection share.
pub(crate) struct Connection {
    pub info: ConnectionInfo,
    pub(super) transport: Transport,
    /// Gets the connection into the next passes.
    waker: Waker,
    /// The connection's place within the limits. It is `None` after the end or a move.
    pub(super) permit: Cell<Option<Permit>>,
    pub(super) head: RefCell<ReadAhead>,
    pub(super) last_request: Cell<RequestKind>,
    /// A request that has not taken effect yet, until the receiving half begins to wait for it.
    pub(super) blocked: Cell<Option<Box<Pending>>>,
    /// The replies in the order of their requests.
    pub(super) queue: RefCell<VecDeque<Pending>>,
    /// The number of responses that have not left yet, including those that are being sent.
    unsent: Cell<usize>,
    /// The bytes of all unfinished requests: those with unsent responses, and the early ones.
    unfinished_bytes: Cell<u64>,
    /// The number of requests that are still being worked on although their responses have left.
    early_responses: Cell<usize>,
    /// Whether the receiving half waits for a response to leave or for a request to finish.
    awaits_room: Cell<bool>,
    /// Whether the queue will get no further reply.
    pub(super) has_stopped_receiving: Cell<bool>,
    /// Whether no further response can be sent.
    pub(super) is_broken: Cell<bool>,
    /// Whether the connection continues on another shard.
    pub(super) has_moved: Cell<bool>,
    pub(super) last_progress: Cell<Instant>,
    pub(super) in_frame: Cell<bool>,
    /// Whether the response to a pipelined request waits for room in the socket.
    pub is_acknowledging: Cell<bool>,
    /// Whether any response is on its way into the socket.
    pub(super) is_sending: Cell<bool>,
    /// Whether the service has a request whose reply is not in the queue yet.
    pub(super) is_calling: Cell<bool>,
    pub(super) closing: Closing,
}

/// The properties of a request that decide how the next one is received.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// The next request waits until this one's response has left.
    Barrier,
    /// Many more such requests may be in the socket, and are received together.
    SmallPipelined,
    /// The next frame is likely to be large too, and should be received without a copy.
    LargePipelined,
}

/// A request whose response has not left yet.
pub(super) struct Pending {
    pub reply: Reply,
    /// The request's bytes, which return to the budget when the request has finished.
    pub held: Held,
}

impl Connection {
    pub(super) fn new(
        info: ConnectionInfo,
        transport: Transport,
        permit: Permit,
        head: ReadAhead,
        waker: Waker,
    ) -> Connection {
        Connection {
            info,
            transport,
            waker,
            permit: Cell::new(Some(permit)),
            head: RefCell::new(head),
            last_request: Cell::new(RequestKind::Barrier),
            blocked: Cell::new(None),
            queue: RefCell::default(),
            unsent: Cell::new(0),
            unfinished_bytes: Cell::new(0),
            early_responses: Cell::new(0),
            awaits_room: Cell::new(false),
            has_stopped_receiving: Cell::new(false),
            is_broken: Cell::new(false),
            has_moved: Cell::new(false),
            last_progress: Cell::new(Instant::now()),
            in_frame: Cell::new(false),
            is_acknowledging: Cell::new(false),
            is_sending: Cell::new(false),
            is_calling: Cell::new(false),
            closing: Closing::default(),
        }
    }

    /// Takes no further request, and ends the connection after the responses that are due. A
    /// request that has only partly arrived is discarded.
    pub fn stop_reading(self: &Rc<Self>) {
        if !self.closing.begin() {
            return;
        }
        self.in_frame.set(false);
        self.wake();
        let connection = self.clone();
        let is_working = self.is_working() || self.is_calling.get();
        runtime::spawn(async move {
            connection.closing.discard(&connection.transport.socket, is_working).await;
        });
    }

    /// Notes that the connection has come from another shard, where it may have produced.
    pub fn note_moved_here(&self) {
        self.closing.note_producing();
    }

    /// Whether the connection takes no further request.
    pub fn is_closing(&self) -> bool {
        self.closing.has_begun() || self.is_broken.get()
    }

    /// Whether the service is at work on a pipelined request.
    pub fn is_storing(&self) -> bool {
        let is_next_pipelined =
            self.queue.borrow().front().is_some_and(|next| next.held.is_backlog());
        (is_next_pipelined && !self.is_sending.get()) || self.is_calling.get()
    }

    /// Whether a response is on its way into the socket.
    pub fn is_sending(&self) -> bool {
        self.is_sending.get()
    }

    /// Gives the socket's buffers this size.
    pub fn size_buffers(&self, buffers: SocketBuffers) {
        buffers.apply(&self.transport.socket);
    }

    /// The time at which bytes last moved in either direction.
    pub fn last_progress(&self) -> Instant {
        self.last_progress.get()
    }

    /// Whether part of a frame has come, and the rest has not.
    pub fn is_in_frame(&self) -> bool {
        self.in_frame.get()
    }

    /// Whether a request is being worked on, as a long poll is.
    pub fn is_working(&self) -> bool {
        self.unsent.get() != 0
    }

    /// Waits until all responses have left. Returns whether nothing is in flight then.
    pub async fn comes_to_rest(&self) -> bool {
        self.wait_for_room(1).await && self.early_responses.get() == 0
    }

    /// Ends the connection without the responses that are due. Every wait on its socket completes.
    pub fn give_up(&self) {
        self.is_broken.set(true);
        self.transport.shut_down();
        self.wake();
    }

    pub(super) fn wake(&self) {
        self.waker.wake_by_ref();
    }

    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// Polls a half's wait, if it has one, and removes the wait when it is over.
    pub(super) fn poll_wait(&self, wait: &mut Option<Wait>) -> Poll<()> {
        if let Some(future) = wait {
            ready!(future.as_mut().poll(&mut self.context()));
            *wait = None;
        }
        Poll::Ready(())
    }

    /// Notes that bytes have come, and whether the server waits for the rest of their frame.
    pub(super) fn note_received(&self, now: Instant, in_frame: bool) {
        self.last_progress.set(now);
        self.in_frame.set(in_frame);
    }

    /// Queues a reply. The connection need not be woken, because each pass that starts requests is
    /// followed by one that polls their replies.
    pub(super) fn push(&self, pending: Pending) {
        self.unsent.update(|count| count + 1);
        self.unfinished_bytes.update(|bytes| bytes + pending.held.bytes());
        self.queue.borrow_mut().push_back(pending);
    }

    /// Waits until fewer than `limit` responses are unsent, and the connection is within its other
    /// limits. Returns `false` if it has broken.
    pub(super) async fn wait_for_room(&self, limit: usize) -> bool {
        poll_fn(|_| self.poll_room(limit)).await;
        !self.is_broken.get()
    }

    /// Polls for the event of [`Connection::wait_for_room`], which wakes the connection.
    pub(super) fn poll_room(&self, limit: usize) -> Poll<()> {
        let must_wait = !self.is_broken.get() && self.is_full(limit);
        self.awaits_room.set(must_wait);
        if must_wait { Poll::Pending } else { Poll::Ready(()) }
    }

    pub(super) fn is_full(&self, limit: usize) -> bool {
        limit <= self.unsent.get()
            || UNANSWERED_BYTES_MAX <= self.unfinished_bytes.get()
            || EARLY_MAX <= self.early_responses.get()
    }

    pub(super) fn note_sent(&self, responses: usize) {
        self.unsent.update(|count| count - responses);
        self.transport.coalescing.response_left(self.unsent.get());
        self.note_room();
    }

    pub(super) fn release(&self, held: Held) {
        self.unfinished_bytes.update(|bytes| bytes - held.bytes());
        drop(held);
        self.note_room();
    }

    fn note_room(&self) {
        if self.awaits_room.take() {
            self.wake();
        }
    }

    /// Releases the bytes of a request with an early response when the `rest` of its work is done.
    pub(super) fn release_after(self: &Rc<Self>, rest: Rest, held: Held) {
        self.early_responses.set(self.early_responses.get() + 1);
        let connection = self.clone();
        runtime::spawn(async move {
            rest.await;
            connection.early_responses.set(connection.early_responses.get() - 1);
            connection.release(held);
        });
    }
}
