//! The receiving half of a connection: from its socket to a request that the service has started.
//!
//! The passes start the requests that have arrived whole and need not wait. Every other frame gets
//! a future: one that is large, encrypted or part of a login, and one that meets a limit.

use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use bytes::BytesMut;

use crate::internals::{Clocks, EngineInternals};
use crate::net::budget::Held;
use crate::net::connection::{Connection, Pending, RequestKind, Wait};
use crate::net::frames::{self, FrameError, FrameReader, SMALL_BYTES_MAX};
use crate::net::listener_policy::Admission;
use crate::net::moving;
use crate::net::read_ahead::{FIRST_READ_BYTES, ReadAhead};
use crate::net::reply::Reply;
use crate::net::response::Response;
use crate::net::server::{Server, Service};
use crate::shard::runtime;
use crate::units::byte_count;

/// A producer of small requests gets a read of this size, which usually brings all of them.
const LONG_READ_BYTES: usize = 64 << 10;
/// The buffer of a pass, which is small enough to stay in the processor's cache.
const INPUT_BYTES: usize = 2 * LONG_READ_BYTES;
/// The memory of a copied frame is a multiple of this size, so that similar frames can reuse it.
const FRAME_STEP_BYTES: usize = 512;

/// Login frames up to this size count against the usual budget. Larger ones have a budget of their
/// own, so that anonymous clients cannot delay ordinary logins with them.
const USUAL_TOKEN_BYTES: usize = 16 << 10;

/// After requests that have taken so long, the shard reaps the disk's completions. The runtime
/// would first serve all ready connections, and the device would be idle during a burst.
const LONG_CALL: Duration = Duration::from_micros(100);

/// The receiving half of one connection.
#[derive(Default)]
pub(super) struct Receiver {
    wait: Option<Wait>,
    /// Whether a pass has received for the connection, so that nothing would wake it for more.
    has_received: bool,
}

/// The bytes that a pass has received from its connections.
#[derive(Default)]
pub(super) struct Input {
    buffer: Vec<u8>,
    received: Vec<(Rc<Connection>, Range<usize>)>,
    frames: FrameMemory,
}

/// The memory of the last pipelined frame. The write cache copies a batch when it is appended, so
/// this memory is usually free again for the next frame.
#[derive(Default)]
struct FrameMemory {
    spare: BytesMut,
    capacity: usize,
}

impl Receiver {
    /// Does all that must precede the next receive. The result is ready if the pass should receive.
    pub fn poll_readable<S: Service>(
        &mut self,
        server: &Rc<Server<S>>,
        connection: &Rc<Connection>,
    ) -> Poll<()> {
        if let Some(blocked) = connection.blocked.take() {
            self.wait = Some(Box::pin(queue_when_unblocked(connection.clone(), *blocked)));
        }
        loop {
            // A request that may have taken effect needs its response. A receive that is dropped
            // may swallow bytes, which would be discarded anyway.
            let is_interrupted = connection.is_closing() && !connection.is_calling.get();
            if is_interrupted || connection.has_stopped_receiving.get() {
                self.stop(connection);
                return Poll::Pending;
            }
            if self.wait.is_some() {
                ready!(connection.poll_wait(&mut self.wait));
                continue;
            }
            if connection.last_request.get() == RequestKind::Barrier {
                ready!(connection.poll_room(1));
            }

            let transport = &connection.transport;
            let has_head = !connection.head.borrow().bytes().is_empty();
            if has_head || transport.has_had_its_turn() || !is_ordinary(server, connection) {
                self.wait = Some(Box::pin(receive_request(server.clone(), connection.clone())));
            } else if transport.is_coalescing() {
                self.wait = Some(Box::pin(coalesce(server.clone(), connection.clone())));
            } else if let Err(error) = ready!(transport.poll_readable(&mut connection.context())) {
                reject(server, connection, &error.into());
            } else if runtime::is_ring_starved() {
                self.wait = Some(Box::pin(runtime::yield_to_reactor()));
            } else {
                self.has_received = true;
                return Poll::Ready(());
            }
        }
    }

    /// Makes sure that a connection whose received requests have started is woken for further ones.
    pub fn wait_again<S: Service>(&mut self, server: &Rc<Server<S>>, connection: &Rc<Connection>) {
        if self.has_received && self.poll_readable(server, connection).is_ready() {
            connection.wake();
        }
        self.has_received = false;
    }

    pub fn is_done(&self) -> bool {
        self.wait.is_none()
    }

    fn stop(&mut self, connection: &Connection) {
        self.wait = None;
        connection.head.take();
        connection.transport.end_receiving();
        connection.has_stopped_receiving.set(true);
    }
}

impl Input {
    /// Receives once, without waiting.
    pub fn receive<S: Service>(&mut self, server: &Server<S>, connection: &Rc<Connection>) {
        if INPUT_BYTES < self.filled() + LONG_READ_BYTES {
            self.start_requests(server);
        }
        let expects_many = connection.last_request.get() == RequestKind::SmallPipelined;
        let reads_ahead = expects_many && server.kept_bytes.has_room();
        let start = self.filled();
        let end = start + if reads_ahead { LONG_READ_BYTES } else { FIRST_READ_BYTES };
        if self.buffer.is_empty() {
            self.buffer = vec![0; INPUT_BYTES];
        }
        match connection.transport.receive_into(&mut self.buffer[start..end]) {
            Ok(None) => {}
            Ok(Some(0)) => connection.has_stopped_receiving.set(true),
            Ok(Some(count)) => self.received.push((connection.clone(), start..start + count)),
            Err(error) => reject(server, connection, &error.into()),
        }
    }

    /// Starts the received requests that need not wait. The connections keep the other bytes.
    pub fn start_requests<S: Service>(&mut self, server: &Server<S>) {
        if self.received.is_empty() {
            return;
        }
        let now = Clocks::read();
        let mut pipelined_count = 0;
        for (connection, range) in self.received.drain(..) {
            connection.note_received(now.steady, true);
            let mut bytes = &self.buffer[range];
            while let Some((frame, rest)) =
                frames::split_whole(bytes, server.options.frame_bytes_max)
            {
                let is_pipelined = server.service.is_pipelined(frame);
                if !may_start(server, &connection, is_pipelined) {
                    break;
                }
                let Some(mut held) = server.budget.try_hold(frame.len()) else { break };
                note_frame(server, &connection, &mut held, is_pipelined);
                let frame = if is_pipelined { self.frames.copy(frame) } else { frame.into() };
                connection.blocked.set(start_request(server, &connection, frame, held, now));
                pipelined_count += u32::from(is_pipelined);
                bytes = rest;
            }
            if !bytes.is_empty() {
                connection.head.replace(ReadAhead::new(bytes.to_vec(), &server.kept_bytes));
            }
        }
        note_started(server, pipelined_count, now.steady);
    }

    fn filled(&self) -> usize {
        self.received.last().map_or(0, |(_, range)| range.end)
    }
}

impl FrameMemory {
    fn copy(&mut self, frame: &[u8]) -> BytesMut {
        // A short frame in a long buffer would hold memory that the budget does not count.
        let capacity = frame.len().next_multiple_of(FRAME_STEP_BYTES);
        if capacity != self.capacity || !self.spare.try_reclaim(capacity) {
            *self = FrameMemory { spare: BytesMut::with_capacity(capacity), capacity };
        }
        self.spare.extend_from_slice(frame);
        self.spare.split()
    }
}

/// Whether a pass can receive the connection's next frame.
fn is_ordinary<S>(server: &Server<S>, connection: &Connection) -> bool {
    matches!(connection.info.admission(), Admission::Granted | Admission::Until(_))
        && !connection.transport.is_encrypted()
        && !connection.info.is_muted()
        && moving::wanted_shard(server, connection).is_none()
}

/// Whether the connection's next request can start at once.
fn may_start<S>(server: &Server<S>, connection: &Connection, is_pipelined: bool) -> bool {
    let follows_barrier = connection.last_request.get() == RequestKind::Barrier;
    !connection.is_closing()
        && !connection.is_calling.get()
        && !connection.is_full(unsent_max(server, is_pipelined && !follows_barrier))
        && is_ordinary(server, connection)
}

/// The number of unsent responses at which a request has to wait.
fn unsent_max<S>(server: &Server<S>, is_pipelined: bool) -> usize {
    if is_pipelined { server.options.pipeline_max } else { 1 }
}

async fn coalesce<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>) {
    if let Err(error) = connection.transport.readable().await {
        reject(&server, &connection, &error.into());
    }
}

/// Waits for the next frame and for all that may hold it up, and starts its request.
async fn receive_request<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>) {
    if connection.info.admission() == Admission::Refused {
        return connection.stop_reading();
    }
    connection.info.unmuted().await;
    let head = connection.head.take();
    // A connection could take more bytes to another shard than that one has room for. A server with
    // little memory therefore moves none that has read far ahead.
    let must_stay = server.budget.reserves() && FIRST_READ_BYTES < head.bytes().len();
    if !must_stay && let Some((shard, stream)) = moving::better_shard(&server, &connection).await {
        moving::depart(&server, &connection, shard, stream, head.bytes().to_vec());
        return connection.has_stopped_receiving.set(true);
    }

    let limit = server.options.frame_bytes_max;
    let mut reader = FrameReader { transport: &connection.transport, head, limit };
    let (frame, mut held) = match next_frame(&server, &connection, &mut reader).await {
        Ok(Some(frame)) => frame,
        Ok(None) => return connection.has_stopped_receiving.set(true),
        Err(error) => return reject(&server, &connection, &error),
    };
    connection.head.replace(reader.head);

    let is_pipelined = server.service.is_pipelined(&frame)
        && !matches!(connection.info.admission(), Admission::Pending(_));
    note_frame(&server, &connection, &mut held, is_pipelined);
    if !connection.wait_for_room(unsent_max(&server, is_pipelined)).await {
        return;
    }
    let now = Clocks::read();
    let blocked = start_request(&server, &connection, frame, held, now);
    note_started(&server, u32::from(is_pipelined), now.steady);
    if let Some(blocked) = blocked {
        queue_when_unblocked(connection.clone(), *blocked).await;
    }
}

/// Reads the next frame, or returns `None` if the client has closed the connection. Before its
/// login a client may send only small frames.
async fn next_frame<S: Service>(
    server: &Server<S>,
    connection: &Connection,
    reader: &mut FrameReader<'_>,
) -> Result<Option<(BytesMut, Held)>, FrameError> {
    let progress = |in_frame| connection.note_received(Instant::now(), in_frame);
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

fn reject<S: Service>(server: &Server<S>, connection: &Rc<Connection>, error: &FrameError) {
    server.reject(connection.info.peer, error);
    server.engine.core().stats.connections_refused.add(1);
    connection.stop_reading();
}

/// Notes a frame that has arrived whole.
fn note_frame<S>(server: &Server<S>, connection: &Connection, held: &mut Held, is_pipelined: bool) {
    connection.in_frame.set(false);
    server.engine.core().stats.requests.add(1);
    if is_pipelined {
        held.join_backlog();
        connection.closing.note_producing();
    }
    if connection.is_working() {
        connection.closing.note_pipelining();
    }
}

/// Hands a frame to the service, and queues its reply. Returns the request instead if it has not
/// taken effect yet.
fn start_request<S: Service>(
    server: &Server<S>,
    connection: &Rc<Connection>,
    frame: BytesMut,
    mut held: Held,
    now: Clocks,
) -> Option<Box<Pending>> {
    connection.transport.memory.release_spliced();
    connection.transport.coalescing.request_taken(frame.len());
    connection.last_request.set(match frame.len() {
        _ if !held.is_backlog() => RequestKind::Barrier,
        ..=SMALL_BYTES_MAX => RequestKind::SmallPipelined,
        _ => RequestKind::LargePipelined,
    });
    connection.is_calling.set(true);
    let reply = server.service.call(frame, &connection.info, now);
    held.add_overhead(connection.info.state.request_memory.take());
    if matches!(reply, Reply::Blocking(_)) {
        return Some(Box::new(Pending { reply, held }));
    }
    queue(connection, reply, held);
    None
}

async fn queue_when_unblocked(connection: Rc<Connection>, Pending { reply, held }: Pending) {
    let reply = reply.unblocked().await;
    queue(&connection, reply, held);
}

fn queue(connection: &Rc<Connection>, reply: Reply, held: Held) {
    // The requests after this one could not be answered, so they must have no effect.
    if matches!(reply, Reply::Ready(Response::Close(_))) {
        connection.stop_reading();
    }
    connection.push(Pending { reply, held });
    connection.is_calling.set(false);
}

/// Records the mean time of the pipelined requests that have started since `began`.
fn note_started<S>(server: &Server<S>, pipelined_count: u32, began: Instant) {
    let core = server.engine.core();
    let took = began.elapsed();
    if let Some(mean) = took.checked_div(pipelined_count) {
        core.stats.parse.record_many(mean, pipelined_count.into());
    }
    if LONG_CALL < took {
        core.enter_and_reap();
    }
}
