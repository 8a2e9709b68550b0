//! A shard's server: its connections, and the service that answers them.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use slab::Slab;

use crate::internals::{Clocks, EngineInternals};
use crate::logger;
use crate::net::LOGGER;
use crate::net::accept::{Arrival, Arrivals, Dispatcher};
use crate::net::budget::Budget;
use crate::net::bulk::BulkQueue;
use crate::net::connection::{Connection, Course, Registration};
use crate::net::frames::FrameError;
use crate::net::info::ConnectionInfo;
use crate::net::limits::Permit;
use crate::net::listener_policy::Admission;
use crate::net::memory::{NetworkMemory, ResponseAccount, ResponseMemory, SocketBuffers};
use crate::net::passes;
use crate::net::read_ahead::{KeptBytes, ReadAhead};
use crate::net::ready::ReadyList;
use crate::net::reply::Reply;
use crate::net::revocation;
use crate::net::slow_senders::{self, Spill};
use crate::net::spill_file::DiskRoom;
use crate::net::tls_memory::TlsMemory;
use crate::net::transport::Transport;
use crate::shard::Engine;
use crate::shard::runtime::{self, Socket};
use crate::units::ByteCount;

/// The protocol that a server speaks. The broker implements it, and tests have smaller services.
pub trait Service: 'static {
    /// Whether the request may start while responses to earlier ones are still due. `frame` is the
    /// frame without its length, or as much of it as has come.
    fn is_pipelined(&self, frame: &[u8]) -> bool;

    /// Starts a request. A pipelined one has taken effect (its batches are appended) when this
    /// returns, or when a [`Reply::Blocking`] is over; the response may come later.
    fn call(self: &Rc<Self>, frame: BytesMut, connection: &ConnectionInfo, now: Clocks) -> Reply;

    /// Returns the state that the service of another shard needs when a connection moves there.
    fn pack(&self, _connection: &ConnectionInfo) -> Box<dyn Any + Send> {
        Box::new(())
    }

    /// Takes over a connection from another shard, with the result of [`Service::pack`] there.
    fn unpack(&self, _connection: &ConnectionInfo, _service_state: Box<dyn Any + Send>) {}

    /// Is called when a connection with a [`ConnectionInfo::token`] has ended and its requests are
    /// over.
    fn ended(self: &Rc<Self>, _token: u64) {}

    /// Completes when a [`Revocation`](super::Revocation) has been set since the last call.
    fn await_revocation(&self) -> impl Future<Output = ()> {
        std::future::pending()
    }

    /// Reports to the operator that a connection is closed because of what its client has sent.
    fn rejected(&self, peer: SocketAddr, reason: &str) {
        logger::warn!(target: LOGGER, %peer, reason, "connection closed");
    }
}

/// Limits of a shard's network side.
#[derive(Clone, Copy, Debug)]
pub struct NetworkOptions {
    /// `socket.request.max.bytes`.
    pub frame_bytes_max: ByteCount,
    /// The bytes of frames that all connections together may hold.
    pub frames_bytes_max: ByteCount,
    /// The network's portions of the memory budget, or `None` without a budget.
    pub memory: Option<NetworkMemory>,
    /// Whether a connection moves to the shard that serves nearly all of its requests.
    pub follows: bool,
    /// The shard stops reading from a connection with so many responses in flight. It is at least
    /// 1.
    pub pipeline_max: usize,
    /// `connections.max.idle.ms`.
    pub idle_ms: u64,
}

impl Default for NetworkOptions {
    fn default() -> Self {
        NetworkOptions {
            frame_bytes_max: ByteCount(100 << 20),
            frames_bytes_max: ByteCount(128 << 20),
            memory: None,
            follows: true,
            pipeline_max: 1024,
            idle_ms: 600_000,
        }
    }
}

/// While the budget is spent, a connection whose frame makes no progress for this long is closed,
/// so that it can't keep the others waiting, unless the shard can spill. So is one that does not
/// read its responses while the backlog fills the budget.
const STALLED_FRAME: Duration = Duration::from_secs(10);

/// While responses wait for memory, a client that takes nothing of a large one for this long is
/// closed.
const UNREAD_RESPONSE: Duration = Duration::from_secs(1);

/// The time that a stop waits for clients to take the responses that are ready.
pub const STOP_GRACE: Duration = Duration::from_secs(5);

/// The interval at which a stop checks whether all connections have ended.
const STOP_LOOK_EVERY: Duration = Duration::from_millis(2);

const LOGIN_FRAMES_BYTES_MAX: ByteCount = ByteCount(8 << 20);

/// The interval between two searches for idle connections.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Server<S> {
    pub engine: Engine,
    pub shard: usize,
    pub dispatcher: Dispatcher,
    pub service: Rc<S>,
    pub options: NetworkOptions,
    pub budget: Budget,
    /// The budget for large frames of clients that have not logged in.
    pub login_budget: Budget,
    pub kept_bytes: KeptBytes,
    pub bulk: Rc<BulkQueue>,
    pub response_memory: Option<Rc<ResponseMemory>>,
    pub tls_memory: Option<Rc<TlsMemory>>,
    /// The place for slow frames, or `None` without a memory budget.
    pub spill: Option<Rc<Spill>>,
    /// The buffer sizes of all connections' sockets; `None` while the kernel chooses it.
    socket_buffers: Cell<Option<SocketBuffers>>,
    /// All connections, by their indexes on the ready list. Only the passes add and remove them.
    pub connections: RefCell<Slab<Connection>>,
    /// The number of connections that are neither closed nor moved.
    open_count: Cell<usize>,
    next_id: Cell<u64>,
    stopping: Cell<bool>,
}

/// The connections of a shard, while they are served.
pub struct Serving<S>(pub(super) Rc<Server<S>>);

/// Serves the connections that are dispatched to this shard. Under a memory budget, slow requests
/// may arrive in a temporary file in `directory`.
pub fn serve<S: Service>(
    engine: &Engine,
    directory: &Path,
    Arrivals { shard, dispatcher, receiver }: Arrivals,
    service: Rc<S>,
    options: NetworkOptions,
) -> Serving<S> {
    let server = Server::new(engine.clone(), directory, shard, dispatcher, service, options);
    runtime::spawn(passes::run(server.clone(), receiver));
    runtime::spawn(sweep(server.clone()));
    runtime::spawn(revocation::watch(Rc::downgrade(&server), server.service.clone()));
    if let Some(spill) = server.spill.clone() {
        runtime::spawn(slow_senders::watch(server.clone(), spill));
    }
    Serving(server)
}

impl<S: Service> Serving<S> {
    /// Takes no further request, answers those that were taken, and closes all connections.
    /// Responses that have not left after `grace` are dropped.
    pub async fn stop(self, grace: Duration) {
        self.stop_after_storing(grace, Duration::ZERO).await;
    }

    /// As [`Serving::stop`], but `grace` begins when the service has done all pipelined requests,
    /// or after `storing_max`.
    pub async fn stop_after_storing(self, grace: Duration, storing_max: Duration) {
        let Serving(server) = self;
        let began = Instant::now();
        let mut deadline = began + grace;
        server.stopping.set(true);
        server.for_each_open(Connection::stop_reading);
        while 0 < server.open_count.get() && Instant::now() < deadline {
            let mut is_storing = false;
            server.for_each_open(|connection| is_storing |= connection.is_storing());
            let extends = is_storing && began.elapsed() < storing_max;
            tokio::time::sleep(STOP_LOOK_EVERY).await;
            if extends {
                deadline = Instant::now() + grace;
            }
        }
        let mut unanswered = Vec::new();
        server.for_each_open(|connection| {
            connection.give_up();
            unanswered.extend(connection.is_working().then_some(connection.info.peer));
        });
        if let Some(peer) = unanswered.first()
            && !grace.is_zero()
        {
            let others = unanswered.len() - 1;
            let seconds = grace.as_secs();
            logger::warn!(
                target: LOGGER, %peer, others,
                "connection closed: the stop could not send its responses within {seconds} s"
            );
        }
    }
}

impl<S: Service> Server<S> {
    /// Logs why a connection is closed. Only a fault of the client gets a warning.
    pub(super) fn reject(&self, peer: SocketAddr, error: &FrameError) {
        match error {
            FrameError::Length { .. }
            | FrameError::BeforeLogin { .. }
            | FrameError::Tls
            | FrameError::Http
            | FrameError::ProxyProtocol
            | FrameError::Spill(_)
            | FrameError::NoMemory(_) => self.service.rejected(peer, &error.to_string()),
            FrameError::Cut { .. } | FrameError::Socket(_) => {
                logger::info!(target: LOGGER, %peer, %error, "connection closed");
            }
        }
    }

    fn new(
        engine: Engine,
        directory: &Path,
        shard: usize,
        dispatcher: Dispatcher,
        service: Rc<S>,
        options: NetworkOptions,
    ) -> Rc<Server<S>> {
        let budget = if options.memory.is_some() { Budget::reserving } else { Budget::new };
        let login_share = options.memory.map_or(ByteCount(u64::MAX), |shares| shares.logins);
        let frames_budget = budget(options.frames_bytes_max);
        let spill = options.memory.map(|_| Spill::new(directory.to_owned(), frames_budget.clone()));
        Rc::new(Server {
            engine,
            shard,
            dispatcher,
            service,
            options,
            budget: frames_budget,
            login_budget: budget(LOGIN_FRAMES_BYTES_MAX.min(login_share)),
            kept_bytes: KeptBytes::default(),
            bulk: Rc::default(),
            response_memory: options.memory.map(ResponseMemory::new),
            tls_memory: options.memory.map(|shares| Rc::new(TlsMemory::new(shares.tls_records))),
            spill: spill.map(Rc::new),
            socket_buffers: Cell::new(None),
            connections: RefCell::default(),
            open_count: Cell::new(0),
            next_id: Cell::new(0),
            stopping: Cell::new(false),
        })
    }

    /// Makes a connection of an arrival, unless its socket cannot be registered.
    pub(super) fn admit(&self, arrival: Arrival, ready: &ReadyList) {
        let Arrival { stream, peer, head, tls, peer_state, permit, service_state } = arrival;
        let socket = match Socket::from_std(stream) {
            Ok(socket) => socket,
            Err(error) => {
                self.service.rejected(peer, &error.to_string());
                if let Some(token) = peer_state.token {
                    self.service.ended(token);
                }
                return self.dispatcher.left(self.shard);
            }
        };
        let id = self.next_id.replace(self.next_id.get() + 1);
        let guard = self.dispatcher.sockets(self.shard).insert(socket.descriptor().clone());
        let registration = Registration { permit, _socket: guard };
        let info = ConnectionInfo::new(peer, id, Rc::downgrade(socket.descriptor()), peer_state);
        let account = ResponseAccount::new(self.response_memory.clone());
        let transport = Transport::new(socket, tls, account, self.tls_memory.clone());
        let head = ReadAhead::new(head, &self.kept_bytes);
        let readiness = ready.readiness(self.connections.borrow().vacant_key());
        let mut connection = Connection::new(info, transport, registration, head, readiness);
        match service_state {
            Some(service_state) => {
                // The connection may have produced on the other shard.
                connection.habits.note_request(true, false);
                self.service.unpack(&connection.info, service_state);
            }
            None => self.engine.core().stats.connections_opened.add(1),
        }
        self.open_count.update(|count| count + 1);
        self.size_socket_buffers(&connection);
        // A connection that has moved here may still have responses on their way to its client, so
        // a stop closes it in order. So does a revocation that came while it was moving.
        if self.stopping.get() || connection.info.is_revoked() {
            connection.stop_reading();
        }
        connection.wake();
        self.connections.borrow_mut().insert(connection);
    }

    /// Divides the share for socket buffers anew, now that there is one more connection.
    fn size_socket_buffers(&self, newest: &Connection) {
        let Some(memory) = self.options.memory else { return };
        let size = SocketBuffers::of(memory.sockets, self.open_count.get());
        let previous_size = self.socket_buffers.replace(size);
        let Some(size) = size else { return };
        size.apply(&newest.transport.socket);
        if previous_size != Some(size) {
            self.for_each_open(|connection| size.apply(&connection.transport.socket));
        }
    }

    /// Samples the requests that wait for memory; it is called once a second.
    fn count_waiting(&self) {
        let waiting = self.budget.waiting()
            + self.login_budget.waiting()
            + self.tls_memory.as_ref().map_or(0, |memory| memory.waiting())
            + self.response_memory.as_ref().map_or(0, |memory| memory.waiting());
        self.engine.core().stats.memory_waiting_requests.set(waiting);
        self.engine.core().stats.memory_wait_seconds.add(u64::from(0 < waiting));
    }
}

impl<S> Server<S> {
    /// Stops counting a connection that is closed or moves. Returns its place within the limits.
    pub fn unregister(&self, connection: &mut Connection) -> Permit {
        self.open_count.update(|count| count - 1);
        self.dispatcher.left(self.shard);
        connection.registration.take().expect("a connection ends once").permit
    }

    /// Notes that a frame begins to wait for the budget, or for a permit for TLS records.
    pub fn note_memory_wait(&self) {
        if let Some(spill) = &self.spill {
            spill.note_wait();
        }
    }

    pub fn for_each_open(&self, mut visit: impl FnMut(&mut Connection)) {
        for (_, connection) in self.connections.borrow_mut().iter_mut() {
            if connection.registration.is_some() {
                visit(connection);
            }
        }
    }
}

/// Closes idle and stalled connections, and updates the statistics, once a second.
async fn sweep<S: Service>(server: Rc<Server<S>>) {
    while !server.stopping.get() {
        tokio::time::sleep(LOOK_EVERY).await;
        let refused = server.dispatcher.refused.swap(0, Ordering::Relaxed);
        server.engine.core().stats.connections_refused.add(refused);
        server.count_waiting();
        server.for_each_open(|connection| close_if_inactive(&server, connection));
    }
}

fn close_if_inactive<S: Service>(server: &Server<S>, connection: &mut Connection) {
    // A connection that is closing ends by itself, unless its client takes no responses.
    if connection.course != Course::Open && !connection.is_sending() {
        return;
    }
    let peer = connection.info.peer;
    let silence = connection.transport.last_progress.get().elapsed();
    let is_idle =
        Duration::from_millis(server.options.idle_ms) < silence && !connection.is_storing();
    let stalled = is_stalled(server, connection);
    if matches!(connection.info.admission(), Admission::Pending(end) if end < Instant::now()) {
        server.service.rejected(peer, "no login within uringlog.login.timeout.ms");
    } else if UNREAD_RESPONSE < silence && connection.transport.memory.keeps_others_waiting() {
        server.service.rejected(peer, "it does not read a large response, and memory is short");
    } else if is_idle || stalled {
        logger::info!(target: LOGGER, %peer, stalled, "connection closed: nothing moved");
    } else {
        return;
    }
    // The last response may never leave: the client does not read, or it is a long poll's.
    if connection.is_sending() || (connection.is_working() && !connection.is_storing()) {
        connection.give_up();
    } else {
        connection.stop_reading();
    }
}

/// Whether the client holds memory that others wait for, and neither sends nor reads.
fn is_stalled<S>(server: &Server<S>, connection: &Connection) -> bool {
    let transport = &connection.transport;
    let is_spent = server.options.frames_bytes_max <= server.budget.used();
    let can_spill = server.spill.as_ref().is_some_and(|spill| spill.room.get() == DiskRoom::Enough);
    let is_harmless = can_spill && (connection.is_in_frame() || transport.may_pause_in_record());
    let is_silent_in_record =
        transport.silence_in_scarce_record().is_some_and(|silence| STALLED_FRAME < silence);
    let holds_up = (is_spent && connection.is_in_frame() && !can_spill)
        || (server.budget.is_backlogged() && connection.is_acknowledging())
        || (connection.is_sending() && transport.has_scarce_record());
    (holds_up && STALLED_FRAME < connection.transport.last_progress.get().elapsed())
        || (is_silent_in_record && !is_harmless)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::response::{Response, ResponsePart, ResponseParts};
    use crate::shard::EngineKind;
    use crate::shard::EngineOptions;
    use crate::shard::Watchdog;
    use crate::shard::runtime::RuntimeKind;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::oneshot;

    /// Answers every request at once, although it isn't over before the sender has spoken.
    struct AnswersEarly(RefCell<Option<oneshot::Receiver<()>>>);

    impl Service for AnswersEarly {
        fn is_pipelined(&self, _frame: &[u8]) -> bool {
            true
        }

        fn call(self: &Rc<Self>, frame: BytesMut, _: &ConnectionInfo, _: Clocks) -> Reply {
            let over = self.0.borrow_mut().take().expect("the test sends one request");
            let parts = ResponseParts::from_iter([ResponsePart::Bytes(frame.freeze())]);
            let rest = Box::pin(async move { over.await.expect("the test tells") });
            Reply::Ready(Response::Early(parts, rest))
        }
    }

    /// Takes every request and answers none, as before a stalled disk.
    struct Stalls;

    impl Service for Stalls {
        fn is_pipelined(&self, _frame: &[u8]) -> bool {
            true
        }

        fn call(self: &Rc<Self>, _frame: BytesMut, _: &ConnectionInfo, _: Clocks) -> Reply {
            Reply::Later(Box::pin(std::future::pending()))
        }
    }

    /// A server with 10,000 bytes for frames, and its one client.
    async fn connected<S: Service>(
        directory: &Path,
        service: S,
    ) -> (Rc<Server<S>>, tokio::net::TcpStream) {
        let options = EngineOptions::new(directory, EngineKind::PlainFile);
        let engine = Engine::start(options).expect("plain files need nothing");
        let (dispatcher, mut arrivals) = Dispatcher::new(&[Watchdog::default()]);
        let options =
            NetworkOptions { frames_bytes_max: ByteCount(10_000), ..NetworkOptions::default() };
        let Serving(server) =
            serve(&engine, directory, arrivals.remove(0), Rc::new(service), options);
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = socket.local_addr().expect("bound");
        let client = tokio::net::TcpStream::connect(address).await.expect("accepted");
        let (stream, peer) = socket.accept().expect("it has connected");
        let permit = crate::net::ConnectionLimits::default().admit(0, peer.ip(), Instant::now());
        let arrival = Arrival::new(stream, peer, Default::default(), permit.expect("no limit"));
        dispatcher.dispatch(0, arrival);
        (server, client)
    }

    #[test]
    fn frames_that_were_read_ahead_wait_for_the_budget() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let (server, mut client) = connected(directory.path(), Stalls).await;
            let frame = [&1_000_i32.to_be_bytes()[..], &[0; 1_000]].concat();
            client.write_all(&frame.repeat(20)).await.expect("sent");
            while server.budget.waiting() == 0 && server.budget.used().0 < 20_000 {
                tokio::task::yield_now().await;
            }
            assert_eq!(server.budget.used(), ByteCount(10_000));
        });
        run.expect("a runtime");
    }

    /// During a stall of the disk, clients that try again after each timeout must not fill the
    /// memory.
    #[test]
    fn what_is_answered_early_stays_charged_until_it_is_over() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let (tell, over) = oneshot::channel();
            let (server, mut client) =
                connected(directory.path(), AnswersEarly(RefCell::new(Some(over)))).await;
            client.write_all(&[0, 0, 0, 4, 1, 2, 3, 4]).await.expect("sent");
            let mut response = [0; 4];
            client.read_exact(&mut response).await.expect("answered");
            assert_eq!(response, [1, 2, 3, 4]);
            while server.connections.borrow().iter().any(|(_, connection)| connection.is_working())
            {
                tokio::task::yield_now().await;
            }
            assert_eq!(server.budget.used(), ByteCount(4), "the answer has left, the bytes stay");
            tell.send(()).expect("somebody waits");
            while server.budget.used() != ByteCount(0) {
                tokio::task::yield_now().await;
            }
        });
        run.expect("a runtime");
    }
}
