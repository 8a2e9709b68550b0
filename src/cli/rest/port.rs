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
use super::gateway::{COMPUTE_THREADS_MAX, Gateway, ServerPhase};
use super::login::Login;
use super::{connection, router};
use crate::broker::listeners::Bound;
use crate::client::Security;
use crate::config::MemoryUse;
use crate::logger;
use crate::net::{STOP_GRACE, SocketBuffers};
use crate::security::principal::ANONYMOUS;
use crate::server::in_process::InProcess;
use crate::units::ByteCount;

const SWEEP_EVERY: Duration = Duration::from_millis(500);
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The interval at which a shutdown checks whether requests are still in progress.
const STOP_LOOK_EVERY: Duration = Duration::from_millis(2);

/// The number of connections above the limit that get a 503. Further ones are just closed.
const REFUSED_CONNECTIONS_MAX: usize = 128;

/// The least idle time before a connection is closed to make room for a new one. Without it, new
/// connections would evict one another.
const IDLE_BEFORE_EVICTION: Duration = Duration::from_secs(1);

/// The threads that verify logins: one for passwords and one for tokens.
const LOGIN_THREADS: usize = 2;

/// A handle to the running REST port. Dropping it also ends the port's thread.
pub struct RestPort {
    stage: watch::Sender<ServerPhase>,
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
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("rest-compute")
            .max_blocking_threads(COMPUTE_THREADS_MAX + LOGIN_THREADS)
            .build()?;
        let (arrive, arrivals) = mpsc::channel(1);
        for (_, socket) in sockets {
            let _inside = runtime.enter();
            socket.set_nonblocking(true)?;
            runtime.spawn(accept(TcpListener::from_std(socket)?, arrive.clone()));
        }
        let (stage, told) = watch::channel(ServerPhase::Starting);
        let gateway = Gateway::new(broker, to_brokers, told);
        let in_progress = gateway.shared.in_progress.clone();
        let router = router(gateway.clone());
        let tasks = JoinSet::new();
        let connections = Connections { gateway, router, tasks, open: Vec::new() };
        let work = move || runtime.block_on(connections.serve(arrivals));
        let thread = std::thread::Builder::new().name("rest".to_owned()).spawn(work)?;
        Ok(RestPort { stage, in_progress, thread })
    }

    /// Tells the port that the broker has started, so that requests are served.
    pub fn say_ready(&self) {
        self.stage.send_replace(ServerPhase::Serving);
    }

    /// Refuses new requests, ends the streams, and returns when no request needs the broker, which
    /// must serve until then. A client that is slow to read holds up only [`RestPort::stop`].
    pub fn drain(&self) {
        self.stage.send_replace(ServerPhase::Stopping);
        // The thread ends at its deadline.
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

async fn accept(socket: TcpListener, arrive: mpsc::Sender<(TcpStream, SocketAddr)>) {
    while !arrive.is_closed() {
        match socket.accept().await {
            Ok(accepted) => drop(arrive.send(accepted).await),
            // Out of descriptors, most likely.
            Err(_) => tokio::time::sleep(ACCEPT_AGAIN_AFTER).await,
        }
    }
}

struct Connections {
    gateway: Gateway,
    router: Router,
    tasks: JoinSet<()>,
    open: Vec<Open>,
}

struct Open {
    task: AbortHandle,
    activity: Activity,
    peer: SocketAddr,
    /// Whether the connection is above the limit, and only gets a 503.
    is_refused: bool,
}

impl Connections {
    async fn serve(mut self, mut arrivals: mpsc::Receiver<(TcpStream, SocketAddr)>) {
        let mut stopping = std::pin::pin!(self.gateway.stopping());
        let mut sweeps = tokio::time::interval(SWEEP_EVERY);
        let mut deadline = None::<Instant>;
        while deadline.is_none_or(|at| !self.open.is_empty() && Instant::now() < at) {
            tokio::select! {
                biased;
                () = &mut stopping, if deadline.is_none() => {
                    deadline = Some(self.gateway.stop_began().into_std() + STOP_GRACE);
                }
                _ = sweeps.tick() => self.sweep(),
                Some(_) = self.tasks.join_next() => self.open.retain(|it| !it.task.is_finished()),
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

    fn admit(&mut self, stream: TcpStream, peer: SocketAddr) {
        let refused = self.open.iter().filter(|it| it.is_refused).count();
        let most = self.gateway.limits.connections_max;
        let mut identity = Ok(Login::lasting(ANONYMOUS));
        if most <= self.open.len() - refused && !self.evict() {
            let why = format!("uringlog.rest.connections.max is reached ({most})");
            self.gateway.shared.logins.complain(|| format!("{peer}: refused: {why}"));
            if REFUSED_CONNECTIONS_MAX <= refused {
                return;
            }
            identity = Err(RestError::unavailable(why));
        }
        let portion = self.gateway.shared.broker.config().memory.portion(MemoryUse::Sockets);
        let buffers = portion.and_then(|it| SocketBuffers::of(ByteCount(it), self.open.len() + 1));
        buffers.inspect(|it| it.apply(&stream));
        let gateway = self.gateway.clone();
        let router = self.router.clone();
        let activity = Activity::begin();
        let is_refused = identity.is_err();
        let served = Peer { gateway, router, address: peer, activity: activity.clone(), identity };
        let task = self.tasks.spawn(connection::serve(stream, served));
        self.open.push(Open { task, activity, peer, is_refused });
    }

    /// Closes the connection that has been idle the longest. Returns `false` if none qualifies.
    fn evict(&mut self) -> bool {
        let counted = self.open.iter().enumerate().filter(|it| !it.1.is_refused);
        let idle = counted.filter_map(|(at, it)| Some((it.activity.state().idle_since()?, at)));
        let oldest = idle.min().filter(|(since, _)| IDLE_BEFORE_EVICTION <= since.elapsed());
        oldest.map(|(_, at)| self.open.swap_remove(at).task.abort()).is_some()
    }

    fn sweep(&self) {
        self.gateway.shared.links.sweep();
        for Open { task, activity, peer, .. } in &self.open {
            let overdue = activity.state().overdue(&self.gateway.limits);
            if let Some(what) = overdue {
                logger::info!(%peer, "REST connection closed: it waited too long for {what}");
                task.abort();
            }
        }
    }
}
