//! The state of one connection, whose responses leave in the order of its requests.
//!
//! *Pipelined* requests (Produce) go to the service as fast as they are parsed, because group
//! commit needs many of them at once. Every other request is a barrier, as in Kafka's muted
//! channels: it starts when all earlier responses have left, and the next request starts when the
//! barrier's response has left.
//!
//! Each half of a connection is a state machine, [`Receiving`] and [`Sending`], which only the
//! passes advance. A pass ends with [`Connection::settle`], so the halves need not wake each other.

use std::cell::Cell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use crate::internals::SocketGuard;
use crate::net::budget::Claim;
use crate::net::closing::ClientHabits;
use crate::net::info::ConnectionInfo;
use crate::net::limits::Permit;
use crate::net::read_ahead::ReadAhead;
use crate::net::ready::Readiness;
use crate::net::receiving::Receiving;
use crate::net::reply::Reply;
use crate::net::response::Rest;
use crate::net::sending::Sending;
use crate::net::server::{Server, Service};
use crate::net::transport::Transport;
use crate::shard::runtime;

/// The shard stops reading from a connection whose unfinished requests have so many bytes. This is
/// enough to keep a disk busy while the next plan is received. More would only be evicted from the
/// processor's caches before it is written.
const UNANSWERED_BYTES_MAX: u64 = 8 << 20;

/// The shard also stops reading at so many *early* responses. Those have left while their request
/// is still being worked on, as happens to a Produce request that times out.
const EARLY_MAX: usize = 1024;

/// A wait of one half of a connection, which is polled whenever the connection is woken. It must
/// not own the server, which owns the connection.
pub(super) type Wait<T = ()> = Pin<Box<dyn Future<Output = T>>>;

pub(super) struct Connection {
    pub info: ConnectionInfo,
    pub transport: Rc<Transport>,
    pub readiness: Arc<Readiness>,
    /// Gets the connection into the next passes.
    pub waker: Waker,
    /// This is `None` once the connection is closed or has moved.
    pub registration: Option<Registration>,
    pub course: Course,
    pub receiving: Receiving,
    pub sending: Sending,
    /// The bytes that were received, and that no frame has taken yet.
    pub head: ReadAhead,
    pub last_request: RequestKind,
    /// The replies in the order of their requests.
    pub queue: VecDeque<Pending>,
    /// The number of responses that have not left yet, including those that are being sent.
    unsent: usize,
    /// The bytes of the requests that have no response yet.
    unanswered_bytes: u64,
    early: Rc<Cell<EarlyRequests>>,
    pub habits: ClientHabits,
}

/// An open connection's place within the limits, and among the sockets of its shard.
pub(super) struct Registration {
    pub permit: Permit,
    pub _socket: SocketGuard,
}

/// The way in which a connection goes on. It only ever changes to a later variant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Course {
    Open,
    /// The connection takes no further request, and ends after the responses that are due.
    Closing,
    /// No further response can be sent.
    Broken,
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
    pub claim: Claim,
}

/// The requests that are still being worked on although their responses have left.
#[derive(Clone, Copy, Default)]
struct EarlyRequests {
    count: usize,
    bytes: u64,
}

impl Connection {
    pub fn new(
        info: ConnectionInfo,
        transport: Transport,
        registration: Registration,
        head: ReadAhead,
        readiness: Arc<Readiness>,
    ) -> Connection {
        Connection {
            info,
            transport: Rc::new(transport),
            waker: Waker::from(readiness.clone()),
            readiness,
            registration: Some(registration),
            course: Course::Open,
            receiving: Receiving::HasBytes,
            sending: Sending::Idle,
            head,
            last_request: RequestKind::Barrier,
            queue: VecDeque::new(),
            unsent: 0,
            unanswered_bytes: 0,
            early: Rc::default(),
            habits: ClientHabits::default(),
        }
    }

    /// Ends the connection's pass. Afterwards each half waits for an event that wakes the
    /// connection, or for the other half, or else the connection is on the ready list again.
    pub fn settle<S: Service>(&mut self, server: &Server<S>) {
        assert!(!matches!(self.sending, Sending::Encoded(_)), "the pass has sent its output");
        assert!(self.queue.len() <= self.unsent);
        let has_input = self.poll_receiving(server).is_ready();
        if has_input || self.must_end() {
            self.wake();
        }
    }

    /// Whether both halves have ended.
    pub fn is_done(&self) -> bool {
        matches!(self.receiving, Receiving::Stopped) && matches!(self.sending, Sending::Ended)
    }

    /// Takes no further request, and ends the connection after the responses that are due. A
    /// request that has only partly arrived is discarded.
    pub fn stop_reading(&mut self) {
        if self.course == Course::Open {
            self.course = Course::Closing;
            self.habits.note_closing(self.is_working() || self.is_calling());
            self.follow_course();
        }
    }

    /// Ends the connection without the responses that are due. Every wait on its socket completes.
    pub fn give_up(&mut self) {
        self.course = Course::Broken;
        self.shut_down();
        self.follow_course();
    }

    /// Ends both directions of the socket. TLS's `close_notify` must not interrupt a record.
    pub fn shut_down(&self) {
        if matches!(self.sending, Sending::Idle | Sending::AwaitingMemory(_) | Sending::Building) {
            self.transport.notify_close();
        }
        self.transport.socket.shut_down();
    }

    /// Whether the service is at work on a pipelined request.
    pub fn is_storing(&self) -> bool {
        let is_next_pipelined = self.queue.front().is_some_and(|next| next.claim.is_backlog());
        (is_next_pipelined && !self.is_sending()) || self.is_calling()
    }

    /// Whether a request is being worked on, as a long poll is.
    pub fn is_working(&self) -> bool {
        self.unsent != 0
    }

    pub fn has_early_requests(&self) -> bool {
        self.early.get().count != 0
    }

    /// Whether `unsent_max` responses are unsent, or the connection is at one of its other limits.
    pub fn is_full(&self, unsent_max: usize) -> bool {
        let early = self.early.get();
        unsent_max <= self.unsent
            || UNANSWERED_BYTES_MAX <= self.unanswered_bytes + early.bytes
            || EARLY_MAX <= early.count
    }

    pub fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Queues the reply of a request that has taken effect.
    pub fn push(&mut self, pending: Pending) {
        assert!(!matches!(pending.reply, Reply::Blocking(_)));
        self.unsent += 1;
        self.unanswered_bytes += pending.claim.bytes();
        self.queue.push_back(pending);
    }

    pub fn note_sent(&mut self, responses: usize) {
        self.unsent -= responses;
        self.transport.coalescing.response_left(self.unsent);
    }

    /// Returns the bytes of an answered request to the budget, once the `rest` of its work is done.
    pub fn release(&mut self, claim: Claim, rest: Option<Rest>) {
        let bytes = claim.bytes();
        self.unanswered_bytes -= bytes;
        let Some(rest) = rest else { return };

        let early = self.early.clone();
        let waker = self.waker.clone();
        early.update(|early| EarlyRequests { count: early.count + 1, bytes: early.bytes + bytes });
        runtime::spawn(async move {
            rest.await;
            early.update(|early| EarlyRequests {
                count: early.count - 1,
                bytes: early.bytes - bytes,
            });
            drop(claim);
            waker.wake();
        });
    }
}
