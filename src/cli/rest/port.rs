//! The port's thread, which accepts connections, enforces their limit and timeouts, and shuts down.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use axum::Router;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};

use super::activity::Activity;
use super::admission::Peer;
use super::error::RestError;
use super::gateway::{Gateway, ServerPhase};
use super::login::Login;
use super::{connection, router};
use crate::broker::listeners::Bound;
use crate::broker::process_memory;
use crate::client::Security;
use crate::config::MemoryUse;
use crate::logger;
use crate::net::Excess;
use crate::net::{STOP_GRACE, SocketBuffers};
use crate::security::principal::ANONYMOUS;
use crate::security::quoted;
use crate::server::in_process::InProcess;
use crate::units::ByteCount;

/// The interval between checks for idle links and for connections that have timed out.
const SWEEP_EVERY: Duration = Duration::from_millis(500);
/// The pause after a failed `accept`.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The interval at which a shutdown checks whether requests are still in progress.
const STOP_LOOK_EVERY: Duration = Duration::from_millis(2);

/// The number of connections above the limit that get a 503. Further ones are just closed.
const REFUSED_CONNECTIONS_MAX: usize = 128;
/// A server whose memory is full still serves this many connections.
const CONNECTIONS_MIN: usize = 16;

/// The least idle time before a connection is closed to make room for a new one. Without it, new
/// connections would evict one another.
const IDLE_BEFORE_EVICTION: Duration = Duration::from_secs(1);

/// A handle to the running REST port. Dropping it also ends the port's thread.
pub struct RestPort {
    server_phase: watch::Sender<ServerPhase>,
    in_progress: Arc<AtomicUsize>,
    thread: JoinHandle<()>,
}

impl RestPort {
    /// Starts serving on `sockets`. Requests get a 503 until [`RestPort::say_ready`]. In a cluster,
    /// `to_brokers` has the TLS settings for other brokers.
    ///
    /// # Errors
    /// The process is out of threads or file descriptors.
    pub fn start(
        sockets: Bound,
        broker: InProcess,
        to_brokers: Option<Security>,
    ) -> io::Result<RestPort> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (arrival_sender, arrivals) = mpsc::channel(1);
        for (_, socket) in sockets {
            let _runtime_context = runtime.enter();
            socket.set_nonblocking(true)?;
            runtime.spawn(accept(TcpListener::from_std(socket)?, arrival_sender.clone()));
        }

        let (server_phase, phase_receiver) = watch::channel(ServerPhase::Starting);
        let gateway = Gateway::new(broker, to_brokers, phase_receiver);
        let in_progress = gateway.shared.in_progress.clone();
        let router = router(gateway.clone());
        let tasks = JoinSet::new();
        let connections =
            Connections { gateway, router, tasks, open: Vec::new(), memory_refusals: 0 };
        let work = move || runtime.block_on(connections.serve(arrivals));
        let thread = crate::threads::spawn("rest", work)?;
        Ok(RestPort { server_phase, in_progress, thread })
    }

    /// Tells the port that the broker has started, so that requests are served.
    pub fn say_ready(&self) {
        self.server_phase.send_replace(ServerPhase::Serving);
    }

    /// Refuses new requests, ends the streams, and returns when no request needs the broker, which
    /// must serve until then. A client that is slow to read holds up only [`RestPort::stop`].
    pub fn drain(&self) {
        self.server_phase.send_replace(ServerPhase::Stopping);
        // This wait is bounded, because the port's thread ends after its grace period.
        while self.in_progress.load(Ordering::SeqCst) != 0 && !self.thread.is_finished() {
            std::thread::sleep(STOP_LOOK_EVERY);
        }
    }

    /// Stops the port, and waits until the last responses are sent or the grace period is over.
    pub fn stop(self) {
        self.drain();
        if self.thread.join().is_err() {
            logger::warn!("the thread of the REST port had panicked");
        }
    }
}

async fn accept(socket: TcpListener, arrivals: mpsc::Sender<(TcpStream, SocketAddr)>) {
    while !arrivals.is_closed() {
        match socket.accept().await {
            Ok(connection) => {
                // A send fails only if the channel is closed, which ends the loop.
                let _ = arrivals.send(connection).await;
            }
            // Most likely the process is out of file descriptors.
            Err(_) => tokio::time::sleep(ACCEPT_AGAIN_AFTER).await,
        }
    }
}

struct Connections {
    gateway: Gateway,
    router: Router,
    tasks: JoinSet<()>,
    open: Vec<OpenConnection>,
    /// The count of refused reservations at the last sweep.
    memory_refusals: u64,
}

struct OpenConnection {
    task: AbortHandle,
    activity: Activity,
    peer: SocketAddr,
    /// Whether the connection is above the limit, and only gets a 503.
    is_refused: bool,
}

impl Connections {
    /// Serves connections until the shutdown has closed them all, or its grace period is over.
    async fn serve(mut self, mut arrivals: mpsc::Receiver<(TcpStream, SocketAddr)>) {
        let mut stopping = std::pin::pin!(self.gateway.stopping());
        let mut sweeps = tokio::time::interval(SWEEP_EVERY);
        // The deadline is set when the shutdown begins.
        let mut deadline: Option<Instant> = None;
        while deadline.is_none_or(|deadline| !self.open.is_empty() && Instant::now() < deadline) {
            tokio::select! {
                biased;
                () = &mut stopping, if deadline.is_none() => {
                    deadline = Some(self.gateway.stop_began().into_std() + STOP_GRACE);
                }
                _ = sweeps.tick() => self.sweep(),
                Some(_) = self.tasks.join_next() => {
                    self.open.retain(|connection| !connection.task.is_finished());
                }
                Some((stream, peer)) = arrivals.recv() => self.admit(stream, peer),
            }
            self.gateway.shared.traffic.connections.store(self.open.len(), Ordering::Relaxed);
            if deadline.is_some() && self.waits_for_disk() {
                deadline = Some(Instant::now() + STOP_GRACE);
            }
        }
        let requests = self.gateway.shared.in_progress.load(Ordering::SeqCst);
        if requests != 0 {
            let seconds = self.gateway.stop_began().elapsed().as_secs();
            logger::warn!(
                requests,
                "REST port: the stop could not send its responses within {seconds} s"
            );
        }
    }

    /// Whether the shutdown still waits for a write that a slow disk is storing.
    fn waits_for_disk(&self) -> bool {
        let shared = &self.gateway.shared;
        shared.in_progress.load(Ordering::SeqCst) != 0
            && self.gateway.stop_began().elapsed() < shared.broker.config().disk_timeout
    }

    /// Starts a task for a new connection. Above the limit of connections, an idle one is closed to
    /// make room, or else the new one is refused.
    fn admit(&mut self, stream: TcpStream, peer: SocketAddr) {
        let refused_count = self.open.iter().filter(|connection| connection.is_refused).count();
        let excess = self.excess(self.open.len() - refused_count);
        let login = if let Some(why) = excess
            && !self.evict_idle()
        {
            self.gateway.shared.logins.warn_rate_limited(|| format!("{peer}: refused: {why}"));
            if REFUSED_CONNECTIONS_MAX <= refused_count {
                return;
            }
            Err(RestError::unavailable(why))
        } else {
            Ok(Login::lasting(ANONYMOUS))
        };

        let socket_memory = self.gateway.shared.broker.config().memory.portion(MemoryUse::Sockets);
        if let Some(bytes) = socket_memory
            && let Some(buffers) = SocketBuffers::of(ByteCount(bytes), self.open.len() + 1)
        {
            buffers.apply(&stream);
        }

        let activity = Activity::begin();
        let is_refused = login.is_err();
        let state = Peer {
            gateway: self.gateway.clone(),
            router: self.router.clone(),
            address: peer,
            activity: activity.clone(),
            login,
        };
        let task = self.tasks.spawn(connection::serve(stream, state));
        self.open.push(OpenConnection { task, activity, peer, is_refused });
    }

    /// The reason why no connection may be added to so many.
    fn excess(&self, open_count: usize) -> Option<String> {
        let limit = self.gateway.limits.connections_max;
        if limit <= open_count {
            return Some(format!("uringlog.rest.connections.max is reached ({limit})"));
        }
        let budget = self.gateway.shared.broker.config().memory;
        let lacks_memory = CONNECTIONS_MIN <= open_count && process_memory::is_full(&budget);
        lacks_memory.then(|| Excess::Memory.to_string())
    }

    /// Closes the connection that has been idle the longest. Returns `false` if none qualifies.
    fn evict_idle(&mut self) -> bool {
        let candidates = self.open.iter().enumerate().filter_map(|(index, connection)| {
            if connection.is_refused {
                return None;
            }
            let idle_since = connection.activity.state().idle_since()?;
            Some((idle_since, index))
        });
        let Some((idle_since, index)) = candidates.min() else { return false };
        if idle_since.elapsed() < IDLE_BEFORE_EVICTION {
            return false;
        }
        self.open.swap_remove(index).task.abort();
        true
    }

    /// Closes idle links, and the connections that have timed out or belong to a deleted user.
    fn sweep(&mut self) {
        self.gateway.shared.links.sweep();

        let refusals = self.gateway.shared.traffic.memory_refusals.load(Ordering::Relaxed);
        let has_refused = self.memory_refusals < refusals;
        self.memory_refusals = refusals;
        let is_memory_short = has_refused && self.gateway.do_readers_have_most();
        for OpenConnection { task, activity, peer, .. } in &self.open {
            let deleted_user = activity.state().deleted_user();
            if let Some(user) = deleted_user {
                let line =
                    || format!("{peer}: closed a REST connection of deleted {}", quoted(&user));
                self.gateway.shared.logins.warn_rate_limited(line);
                task.abort();
            }
            let overdue = activity.state().overdue(&self.gateway.limits, is_memory_short);
            if let Some(what) = overdue {
                logger::info!(%peer, "REST connection closed: it waited too long for {what}");
                task.abort();
            }
        }
    }
}
