//! One connection: a task that receives requests, and a task that sends their responses in order.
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

/// Login frames up to this size count against the usual budget. Larger ones have a budget of their
/// own, so that anonymous clients cannot delay ordinary logins with them.
const USUAL_TOKEN_BYTES: usize = 16 << 10;

/// The shard stops reading from a connection whose unfinished requests have so many bytes. This is
/// enough to keep a disk busy while the next plan is received. More would only be evicted from the
/// processor's caches before it is written.
const UNANSWERED_BYTES_MAX: u64 = 8 << 20;

/// The shard also stops reading at so many *early* responses. Those have left while their request
/// is still being worked on, as happens to a Produce request that times out.
const EARLY_MAX: usize = 1024;

/// After a request that has taken so long, the shard reaps the disk's completions. The runtime
/// would first serve all ready connections, and the device would be idle during a burst.
const LONG_CALL: Duration = Duration::from_micros(100);

/// The state that the two tasks of a connection share.
pub(crate) struct Connection {
    pub info: ConnectionInfo,
    pub(super) transport: Transport,
    /// The connection's place within the limits. It is `None` after the end or a move.
    pub(super) permit: Cell<Option<Permit>>,
    /// The replies in the order of their requests.
    queue: RefCell<VecDeque<Pending>>,
    /// The number of responses that have not left yet, including the one that is being sent.
    unsent: Cell<usize>,
    /// The bytes of all unfinished requests: those with unsent responses, and the early ones.
    unfinished_bytes: Cell<u64>,
    /// The number of requests that are still being worked on although their responses have left.
    early_responses: Cell<usize>,
    /// Raised when the queue gets a reply, or when it will get no more.
    reply_queued: Signal,
    /// Raised when a response has left or a request has finished.
    room_made: Signal,
    /// Whether the receiving task has ended.
    has_stopped_receiving: Cell<bool>,
    /// Whether no further response can be sent.
    is_broken: Cell<bool>,
    /// Whether the connection continues on another shard.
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
    /// Raised to end the receiving task, wherever it waits.
    interrupted: Signal,
    closing: Closing,
}

/// At most so many further responses join one that is being sent.
const JOINED_MAX: usize = 255;

/// The memory of the requests whose responses have joined another one.
type Joined = SmallVec<[Held; 4]>;

/// A request whose response has not left yet.
struct Pending {
    reply: Reply,
    /// The request's bytes, which return to the budget when the request has finished.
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
            unfinished_bytes: Cell::new(0),
            early_responses: Cell::new(0),
            reply_queued: Signal::default(),
            room_made: Signal::default(),
            has_stopped_receiving: Cell::new(false),
            is_broken: Cell::new(false),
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

    /// Takes no further request, and ends the connection after the responses that are due. A
    /// request that has only partly arrived is discarded.
    pub fn stop_reading(self: &Rc<Self>) {
        if !self.closing.begin() {
            return;
        }
        self.in_frame.set(false);
        // A request that may have taken effect needs its response. The receiving task then ends by
        // itself after the call.
        if !self.is_calling.get() {
            self.interrupted.raise();
        }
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

    /// Appends the following responses to `parts`, as long as they are ready and consist of bytes
    /// alone. One plan makes many responses due at once, and so they leave in one send.
    fn join_due(&self, parts: &mut ResponseParts) -> Joined {
        let mut joined = Joined::new();
        while joined.len() < JOINED_MAX {
            let Some(Pending { reply, held }) = self.queue.borrow_mut().pop_front() else { break };
            match reply.by_now() {
                Reply::Ready(Response::Parts(more)) if response::is_bytes(&more) => {
                    let still_joinable = self.queue.borrow().len().min(JOINED_MAX - joined.len());
                    parts.reserve(more.len() + still_joinable);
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

    /// Ends the connection without the responses that are due. Every wait on its socket completes.
    pub fn give_up(&self) {
        self.is_broken.set(true);
        self.transport.shut_down();
        self.reply_queued.raise();
        self.room_made.raise();
        if !self.is_calling.get() {
            self.interrupted.raise();
        }
    }

    fn push(&self, reply: Reply, held: Held) {
        self.unsent.set(self.unsent.get() + 1);
        self.unfinished_bytes.set(self.unfinished_bytes.get() + held.bytes());
        self.queue.borrow_mut().push_back(Pending { reply, held });
        self.reply_queued.raise();
    }

    /// Waits until fewer than `limit` responses are unsent, and the connection is within its other
    /// limits. Returns `false` if it has broken.
    async fn wait_for_room(&self, limit: usize) -> bool {
        while !self.is_broken.get() && self.is_full(limit) {
            self.room_made.raised().await;
        }
        !self.is_broken.get()
    }

    fn is_full(&self, limit: usize) -> bool {
        limit <= self.unsent.get()
            || UNANSWERED_BYTES_MAX <= self.unfinished_bytes.get()
            || EARLY_MAX <= self.early_responses.get()
    }

    fn note_sent(&self) {
        self.unsent.set(self.unsent.get() - 1);
        self.transport.coalescing.response_left(self.unsent.get());
        self.room_made.raise();
    }

    fn release(&self, held: Held) {
        self.unfinished_bytes.set(self.unfinished_bytes.get() - held.bytes());
        drop(held);
        self.room_made.raise();
    }

    /// Releases the bytes of a request with an early response when the `rest` of its work is done.
    fn release_after(self: &Rc<Self>, rest: Rest, held: Held) {
        self.early_responses.set(self.early_responses.get() + 1);
        let connection = self.clone();
        runtime::spawn(async move {
            rest.await;
            connection.early_responses.set(connection.early_responses.get() - 1);
            connection.release(held);
        });
    }
}

/// Serves one connection to its end.
pub(crate) fn start<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>, head: Vec<u8>) {
    runtime::spawn(send_responses(server.clone(), connection.clone()));
    runtime::spawn(receive_requests(server, connection, head));
}

/// The receiving task. `head` has the bytes that were received before the connection came here.
async fn receive_requests<S: Service>(
    server: Rc<Server<S>>,
    connection: Rc<Connection>,
    head: Vec<u8>,
) {
    // A receive that is dropped may swallow bytes, which would be discarded anyway.
    tokio::select! {
        biased;
        () = connection.interrupted.raised() => {}
        () = receive(&server, &connection, head) => {}
    }
    connection.transport.end_receiving();
    connection.has_stopped_receiving.set(true);
    connection.reply_queued.raise();
}

async fn receive<S: Service>(server: &Server<S>, connection: &Rc<Connection>, head: Vec<u8>) {
    let limit = server.options.frame_bytes_max;
    let mut reader = FrameReader::new(&connection.transport, head, &server.read_buffers, limit);
    while !connection.is_closing() {
        if connection.info.admission() == Admission::Refused {
            return connection.stop_reading();
        }
        connection.info.unmuted().await;
        // No limit counts the bytes that a moving connection takes along. A server with little
        // memory therefore moves none that has read far ahead.
        let must_stay = server.budget.reserves() && reader.is_far_ahead();
        if !must_stay && let Some((shard, stream)) = moving::better_shard(server, connection).await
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
        let is_usable = call_service(server, connection, frame, held).await;
        if !is_usable {
            break;
        }
    }
}

/// Reads the next frame, or returns `None` if the client has closed the connection. Before its
/// login a client may send only small frames.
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
        if let Some(limit) = policy.login_bytes_max
            && limit < byte_count(length)
        {
            tokio::time::sleep(policy.refusal_delay).await;
            return Err(FrameError::BeforeLogin { length, limit: limit.0 });
        }
        if USUAL_TOKEN_BYTES < length {
            budget = &server.login_budget;
        }
    }
    let is_pipelined = |head: &[u8]| server.service.is_pipelined(head);
    reader.frame(length, budget, is_pipelined, progress).await.map(Some)
}

/// Hands one frame to the service, and queues its reply. Returns `false` if the connection broke.
async fn call_service<S: Service>(
    server: &Server<S>,
    connection: &Rc<Connection>,
    frame: BytesMut,
    mut held: Held,
) -> bool {
    let stats = &server.engine.core().stats;
    stats.requests.add(1);
    let is_pipelined = server.service.is_pipelined(&frame)
        && !matches!(connection.info.admission(), Admission::Pending(_));
    if is_pipelined {
        held.join_backlog();
        connection.closing.note_producing();
    }
    if connection.is_working() {
        connection.closing.note_pipelining();
    }
    let unsent_limit = if is_pipelined { server.options.pipeline_max } else { 1 };
    if !connection.wait_for_room(unsent_limit).await {
        return false;
    }
    connection.transport.memory.release_spliced();
    connection.transport.coalescing.request_taken(frame.len());
    let started = Instant::now();
    connection.is_calling.set(true);
    let reply = server.service.call(frame, &connection.info);
    held.add_overhead(connection.info.state.request_memory.take());
    let took = started.elapsed();
    if is_pipelined {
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
    if is_pipelined {
        return true;
    }
    // A barrier lasts until its own response has left.
    connection.wait_for_room(1).await
}

/// The sending task. It also cleans up when the connection has ended.
async fn send_responses<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>) {
    while !connection.is_broken.get() {
        let pending = connection.queue.borrow_mut().pop_front();
        let Some(pending) = pending else {
            if connection.has_stopped_receiving.get() {
                break;
            }
            connection.reply_queued.raised().await;
            continue;
        };
        respond(&server, &connection, pending).await;
    }
    if !connection.has_moved.get() {
        close(&server, &connection).await;
    }
}

/// Waits for the response to one request and sends it, together with those that can join it.
async fn respond<S: Service>(server: &Server<S>, connection: &Rc<Connection>, pending: Pending) {
    let Pending { reply, held } = pending;
    let is_pipelined = held.is_backlog();
    if !is_pipelined {
        connection.transport.memory.room_for_response().await;
    }
    connection.is_storing.set(is_pipelined);
    let response = reply.response().await;
    connection.is_storing.set(false);

    let mut joined = Joined::new();
    let mut remaining_work = None;
    connection.is_acknowledging.set(is_pipelined);
    let is_sent = match response {
        Response::Parts(mut parts) => {
            if response::is_bytes(&parts) {
                joined = connection.join_due(&mut parts);
            }
            send(server, connection, parts).await
        }
        Response::Early(parts, rest) => {
            remaining_work = Some(rest);
            send(server, connection, parts).await
        }
        Response::Nothing => true,
        Response::Close(reason) => {
            server.service.rejected(connection.info.peer, &reason);
            server.engine.core().stats.connections_refused.add(1);
            // Later requests may have taken effect already, and still get their responses.
            connection.stop_reading();
            true
        }
    };
    connection.is_acknowledging.set(false);

    if !is_sent && is_pipelined {
        connection.give_up();
    } else if !is_sent {
        // The cause may be a file rather than the socket. No response follows this one, but the
        // client may not have read the earlier ones yet.
        connection.stop_reading();
    }

    match remaining_work {
        Some(rest) => connection.release_after(rest, held),
        None => connection.release(held),
    }
    connection.note_sent();
    for held in joined {
        connection.release(held);
        connection.note_sent();
    }
}

/// Closes the socket, and tells the service once the last requests have finished.
async fn close<S: Service>(server: &Server<S>, connection: &Rc<Connection>) {
    // Closing a socket with unread input resets it, and the client would lose its last responses.
    // A socket pair is never reset.
    let may_be_reset = connection.closing.has_begun() && !connection.info.policy().is_in_process;
    if may_be_reset && !connection.is_broken.get() {
        connection.closing.linger(&connection.transport, connection.last_progress()).await;
    }
    server.forget(connection);
    server.engine.core().stats.connections_closed.add(1);
    connection.permit.take();
    connection.transport.shut_down();
    let queue = std::mem::take(&mut *connection.queue.borrow_mut());
    finish_unanswered(queue).await;
    let token = connection.info.token().take();
    if let Some(token) = token {
        server.service.ended(token);
    }
}

/// Waits for the requests of a broken connection. They get no responses, but their work goes on,
/// and their bytes count until it is done.
async fn finish_unanswered(queue: VecDeque<Pending>) {
    for Pending { reply, held } in queue {
        if let Response::Early(_, rest) = reply.response().await {
            rest.await;
        }
        drop(held);
    }
}

/// Sends one response. Returns `false` if that has failed, and the connection must be closed.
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
