//! One connection: a task that receives and a task that answers, in order.
//!
//! Pipelined requests (Produce) are handed on as fast as they parse, or group commit would die;
//! their responses are sent in the order of the requests. Every other request is a barrier: it is
//! handed on when all responses before it have left, and the next one when its own has, as Kafka's
//! muted channels do. Between two frames, when nothing is in flight, it may move to another shard.
//! [`super::closing`] describes how the server ends it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use smallvec::SmallVec;

use crate::internals::EngineInternals;
use crate::logger;
use crate::net::budget::Held;
use crate::net::closing::Closing;
use crate::net::frames::{FrameError, FrameReader};
use crate::net::info::ConnectionInfo;
use crate::net::limits::Permit;
use crate::net::listener_policy::Admission;
use crate::net::memory::SocketBuffers;
use crate::net::response::{self, Reply, Response, ResponseParts, Rest};
use crate::net::server::{Server, Service};
use crate::net::signal::Signal;
use crate::net::transport::Transport;
use crate::net::{LOGGER, moving};
use crate::shard::runtime;
use crate::units::byte_count;

/// Logins with frames up to this size never wait for strangers who send larger ones.
const USUAL_TOKEN_BYTES: usize = 16 << 10;

/// Bytes of requests of one connection whose responses haven't left, or that left early; beyond
/// that, too, the shard stops reading. Enough to keep a disk busy while the next plan is received;
/// more would only leave the processor's caches before it is written.
const UNANSWERED_BYTES_MAX: u64 = 8 << 20;

/// Requests of one connection that were answered before everything was done, as Produce is after
/// its timeout; beyond that the shard stops reading.
const EARLY_MAX: usize = 1024;

/// The disk's completions are taken after a request that has taken so long. The runtime looks for
/// them only after all ready connections, and the device would stand idle during a burst.
const LONG_CALL: Duration = Duration::from_micros(100);

pub(crate) struct Connection {
    pub info: ConnectionInfo,
    pub(super) transport: Transport,
    /// Gone when it has ended, or moved on.
    pub(super) permit: Cell<Option<Permit>>,
    queue: RefCell<VecDeque<Pending>>,
    /// Responses that have not left yet, the one being sent included.
    unsent: Cell<usize>,
    /// Bytes of the requests that these belong to.
    unsent_bytes: Cell<u64>,
    /// Requests whose responses left early; their bytes are in `unsent_bytes`.
    early: Cell<usize>,
    /// Told when something is put into the queue, or nothing more will be.
    arrived: Signal,
    /// Told when a response has left.
    departed: Signal,
    /// No further request will come.
    ended: Cell<bool>,
    /// No further answer can be sent.
    broken: Cell<bool>,
    /// It goes on on another shard.
    pub(super) has_moved: Cell<bool>,
    last_progress: Cell<Instant>,
    in_frame: Cell<bool>,
    /// Whether the response to a pipelined request is being sent.
    pub is_acknowledging: Cell<bool>,
    /// Whether the response to a pipelined request is being waited for.
    is_storing: Cell<bool>,
    /// Whether any response is being sent.
    is_sending: Cell<bool>,
    /// Whether the service has a request whose reply is not in the queue yet.
    is_calling: Cell<bool>,
    /// Told when the task that receives is to end wherever it waits.
    interrupted: Signal,
    closing: Closing,
}

/// Responses that leave with the one before them, at most.
const JOINED_MAX: usize = 255;

/// What the requests of joined answers hold.
type Joined = SmallVec<[Held; 4]>;

struct Pending {
    reply: Reply,
    // Given back when the response has left, and the rest is over.
    held: Held,
}

impl Connection {
    pub(super) fn new(info: ConnectionInfo, transport: Transport, permit: Permit) -> Connection {
        Connection {
            info,
            transport,
            permit: Cell::new(Some(permit)),
            queue: RefCell::default(),
            unsent: Cell::new(0),
            unsent_bytes: Cell::new(0),
            early: Cell::new(0),
            arrived: Signal::default(),
            departed: Signal::default(),
            ended: Cell::new(false),
            broken: Cell::new(false),
            has_moved: Cell::new(false),
            last_progress: Cell::new(Instant::now()),
            in_frame: Cell::new(false),
            is_acknowledging: Cell::new(false),
            is_storing: Cell::new(false),
            is_sending: Cell::new(false),
            is_calling: Cell::new(false),
            interrupted: Signal::default(),
            closing: Closing::default(),
        }
    }

    /// Takes no further request, and ends the connection after the responses that are due. What has
    /// come of a request is discarded.
    pub fn stop_reading(self: &Rc<Self>) {
        if !self.closing.begin() {
            return;
        }
        self.in_frame.set(false);
        // A request that may have taken effect has to be answered; its task ends by itself then.
        if !self.is_calling.get() {
            self.interrupted.raise();
        }
        let connection = self.clone();
        let is_working = self.is_working() || self.is_calling.get();
        runtime::spawn(async move {
            connection.closing.discard(&connection.transport.socket, is_working).await;
        });
    }

    /// The connection has come from another shard, where it may have produced.
    pub fn note_moved_here(&self) {
        self.closing.note_producing();
    }

    /// Whether the connection takes no further request.
    pub fn is_closing(&self) -> bool {
        self.closing.has_begun() || self.broken.get()
    }

    /// Whether the service is at work on a pipelined request.
    pub fn is_storing(&self) -> bool {
        self.is_storing.get() || self.is_calling.get()
    }

    /// Whether a response is on its way into the socket.
    pub fn is_sending(&self) -> bool {
        self.is_sending.get()
    }

    /// Gives the socket's buffers this size.
    pub fn size_buffers(&self, buffers: SocketBuffers) {
        buffers.apply(&self.transport.socket);
    }

    /// When bytes last moved in either direction.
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

    /// Waits until all responses have left; says whether nothing is in flight then.
    pub async fn comes_to_rest(&self) -> bool {
        self.below(1).await && self.early.get() == 0
    }

    /// Adds the responses that follow and are due by now, as long as they are bytes alone: one plan
    /// makes many answers due at once, and they leave in one send.
    fn join_due(&self, parts: &mut ResponseParts) -> Joined {
        let mut joined = Joined::new();
        while joined.len() < JOINED_MAX {
            let Some(Pending { reply, held }) = self.queue.borrow_mut().pop_front() else { break };
            match reply.by_now() {
                Reply::Ready(Response::Parts(more)) if response::is_bytes(&more) => {
                    parts.reserve(
                        more.len() + self.queue.borrow().len().min(JOINED_MAX - joined.len()),
                    );
                    parts.extend(more);
                    joined.push(held);
                }
                reply => {
                    self.queue.borrow_mut().push_front(Pending { reply, held });
                    break;
                }
            }
        }
        joined
    }

    /// Ends the connection without the due answers: whatever waits on its socket completes.
    pub fn give_up(&self) {
        self.broken.set(true);
        self.transport.shut_down();
        self.arrived.raise();
        self.departed.raise();
        if !self.is_calling.get() {
            self.interrupted.raise();
        }
    }

    fn push(&self, reply: Reply, held: Held) {
        self.unsent.set(self.unsent.get() + 1);
        self.unsent_bytes.set(self.unsent_bytes.get() + held.bytes());
        self.queue.borrow_mut().push_back(Pending { reply, held });
        self.arrived.raise();
    }

    /// Waits until fewer than `limit` answers are unsent; `false` when the connection broke.
    async fn below(&self, limit: usize) -> bool {
        while !self.broken.get() && self.is_full(limit) {
            self.departed.raised().await;
        }
        !self.broken.get()
    }

    fn is_full(&self, limit: usize) -> bool {
        limit <= self.unsent.get()
            || UNANSWERED_BYTES_MAX <= self.unsent_bytes.get()
            || EARLY_MAX <= self.early.get()
    }

    fn sent(&self) {
        self.unsent.set(self.unsent.get() - 1);
        self.transport.coalescing.response_left(self.unsent.get());
        self.departed.raise();
    }

    fn release(&self, held: Held) {
        self.unsent_bytes.set(self.unsent_bytes.get() - held.bytes());
        drop(held);
        self.departed.raise();
    }

    /// The response has left; the request's bytes are given back when the rest is over, too.
    fn release_after(self: &Rc<Self>, rest: Rest, held: Held) {
        self.early.set(self.early.get() + 1);
        let connection = self.clone();
        runtime::spawn(async move {
            rest.await;
            connection.early.set(connection.early.get() - 1);
            connection.release(held);
        });
    }
}

/// Serves one connection to its end.
pub(crate) fn start<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>, head: Vec<u8>) {
    runtime::spawn(send_responses(server.clone(), connection.clone()));
    runtime::spawn(requests(server, connection, head));
}

async fn requests<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>, head: Vec<u8>) {
    // A receive that is dropped may swallow bytes, which would be discarded anyway.
    tokio::select! {
        biased;
        () = connection.interrupted.raised() => {}
        () = receive(&server, &connection, head) => {}
    }
    connection.transport.end_receiving();
    connection.ended.set(true);
    connection.arrived.raise();
}

async fn receive<S: Service>(server: &Server<S>, connection: &Rc<Connection>, head: Vec<u8>) {
    let limit = server.options.frame_bytes_max;
    let mut reader = FrameReader::new(&connection.transport, head, &server.read_buffers, limit);
    while !connection.is_closing() {
        if connection.info.admission() == Admission::Refused {
            return connection.stop_reading();
        }
        connection.info.unmuted().await;
        // No limit counts the bytes that a connection takes along, which matters with little
        // memory.
        if !(server.budget.reserves() && reader.is_far_ahead())
            && let Some((shard, stream)) = moving::better_shard(server, connection).await
        {
            return moving::depart(server, connection, shard, stream, reader.into_head());
        }
        let (frame, held) = match next_frame(server, connection, &mut reader).await {
            Ok(Some(frame)) => frame,
            Ok(None) => break,
            Err(error) => {
                server.reject(connection.info.peer, &error);
                server.engine.core().stats.connections_refused.add(1);
                return connection.stop_reading();
            }
        };
        connection.in_frame.set(false);
        if !take(server, connection, frame, held).await {
            break;
        }
    }
}

/// Before its login a client gets little memory, and for large frames not that of the others.
async fn next_frame<S: Service>(
    server: &Server<S>,
    connection: &Connection,
    reader: &mut FrameReader<'_>,
) -> Result<Option<(BytesMut, Held)>, FrameError> {
    let progress = |in_frame| {
        connection.last_progress.set(Instant::now());
        connection.in_frame.set(in_frame);
    };
    let Some(length) = reader.length(&progress).await? else { return Ok(None) };
    let mut budget = &server.budget;
    if let Admission::Pending(_) = connection.info.admission() {
        let policy = connection.info.policy();
        if let Some(limit) = policy.login_bytes_max.filter(|it| *it < byte_count(length)) {
            tokio::time::sleep(policy.refusal_delay).await;
            return Err(FrameError::BeforeLogin { length, limit: limit.0 });
        }
        budget = if length <= USUAL_TOKEN_BYTES { budget } else { &server.login_budget };
    }
    let is_pipelined = |head: &[u8]| server.service.is_pipelined(head);
    reader.frame(length, budget, is_pipelined, progress).await.map(Some)
}

/// Hands one frame to the service; `false` when the connection broke.
async fn take<S: Service>(
    server: &Server<S>,
    connection: &Rc<Connection>,
    frame: BytesMut,
    mut held: Held,
) -> bool {
    let stats = &server.engine.core().stats;
    stats.requests.add(1);
    let pipelined = server.service.is_pipelined(&frame)
        && !matches!(connection.info.admission(), Admission::Pending(_));
    if pipelined {
        held.join_backlog();
        connection.closing.note_producing();
    }
    if connection.is_working() {
        connection.closing.note_pipelining();
    }
    if !connection.below(if pipelined { server.options.pipeline_max } else { 1 }).await {
        return false;
    }
    connection.transport.memory.release_spliced();
    connection.transport.coalescing.request_taken(frame.len());
    let started = Instant::now();
    connection.is_calling.set(true);
    let reply = server.service.call(frame, &connection.info);
    held.add_overhead(connection.info.state.request_memory.take());
    let took = started.elapsed();
    if pipelined {
        stats.parse.record(took);
    }
    let reply = reply.unblocked().await;
    // The requests after this one could not be answered, so they must have no effect.
    if matches!(reply, Reply::Ready(Response::Close(_))) {
        connection.stop_reading();
    }
    connection.push(reply, held);
    connection.is_calling.set(false);
    if LONG_CALL < took {
        server.engine.core().enter_and_reap();
    }
    pipelined || connection.below(1).await
}

async fn send_responses<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>) {
    while !connection.broken.get() {
        let pending = connection.queue.borrow_mut().pop_front();
        let Some(pending) = pending else {
            if connection.ended.get() {
                break;
            }
            connection.arrived.raised().await;
            continue;
        };
        let Pending { reply, held } = pending;
        let mut joined = Joined::new();
        if !held.is_backlog() {
            connection.transport.memory.room_for_response().await;
        }
        connection.is_storing.set(held.is_backlog());
        let response = reply.response().await;
        connection.is_storing.set(false);
        connection.is_acknowledging.set(held.is_backlog());
        let (sent, rest) = match response {
            Response::Parts(mut parts) => {
                if response::is_bytes(&parts) {
                    joined = connection.join_due(&mut parts);
                }
                (send(&server, &connection, parts).await, None)
            }
            Response::Early(parts, rest) => (send(&server, &connection, parts).await, Some(rest)),
            Response::Nothing => (true, None),
            Response::Close(reason) => {
                server.service.rejected(connection.info.peer, &reason);
                server.engine.core().stats.connections_refused.add(1);
                // Later requests may have taken effect already, and are still answered.
                connection.stop_reading();
                (true, None)
            }
        };
        connection.is_acknowledging.set(false);
        match sent {
            true => {}
            false if held.is_backlog() => connection.give_up(),
            // A file may have failed. No response follows this one, but earlier ones may be unread.
            false => connection.stop_reading(),
        }
        match rest {
            Some(rest) => connection.release_after(rest, held),
            None => connection.release(held),
        }
        connection.sent();
        for held in joined {
            connection.release(held);
            connection.sent();
        }
    }
    if connection.has_moved.get() {
        return;
    }
    // A socket pair is never reset.
    let may_be_reset = connection.closing.has_begun() && !connection.info.policy().is_in_process;
    if may_be_reset && !connection.broken.get() {
        connection.closing.linger(&connection.transport, connection.last_progress()).await;
    }
    server.forget(&connection);
    server.engine.core().stats.connections_closed.add(1);
    connection.permit.take();
    connection.transport.shut_down();
    let queue = std::mem::take(&mut *connection.queue.borrow_mut());
    unheard(queue).await;
    let token = connection.info.token().take();
    token.into_iter().for_each(|it| server.service.ended(it));
}

/// Nobody hears the responses of a broken connection, but what its requests asked for is in flight
/// and counts until it is over.
async fn unheard(queue: VecDeque<Pending>) {
    for Pending { reply, held } in queue {
        if let Response::Early(_, rest) = reply.response().await {
            rest.await;
        }
        drop(held);
    }
}

/// Sends one response; `false` when the connection is to be closed.
async fn send<S: Service>(
    server: &Server<S>,
    connection: &Connection,
    mut parts: ResponseParts,
) -> bool {
    let peer = connection.info.peer;
    let due = Instant::now();
    connection.last_progress.set(due);
    let progress = || connection.last_progress.set(Instant::now());
    connection.is_sending.set(true);
    // The general future is large, and would otherwise be part of every connection's task.
    let sent = match response::take_small(&mut parts) {
        Some(bytes) => connection.transport.send(bytes).await.map_err(Into::into),
        None => Box::pin(response::send(&connection.transport, parts, progress)).await,
    };
    connection.is_sending.set(false);
    match sent {
        Ok(()) => {
            progress();
            server.engine.core().stats.answer.record(connection.last_progress() - due);
            true
        }
        Err(error) => {
            logger::debug!(target: LOGGER, %peer, %error, "connection closed during an answer");
            false
        }
    }
}
