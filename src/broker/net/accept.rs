//! Accepts connections, and chooses a shard for each.
//!
//! One thread accepts for all, and dispatches to the shard that has the fewest. SO_REUSEPORT would
//! choose by a hash: two connections would often share a shard while others idle, a shard that
//! hangs would go on getting its part, and a second server could bind the same port unnoticed.

use std::any::Any;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::mpsc;

use crate::internals::SocketSet;
use crate::logger;
use crate::net::LOGGER;
use crate::net::handshake::{self, Handshakes};
use crate::net::limits::{ConnectionLimits, Excess, Permit};
use crate::net::listener_policy::{ListenerPolicy, PeerState};
use crate::net::tls_session::TlsSession;
use crate::shard::Watchdog;
use crate::shard::runtime::{AcceptRing, RuntimeKind};

/// A shard that is silent for longer gets no connection while another one can take it.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The pause after a failed accept. The most likely cause is a lack of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The limit on log lines about refused connections.
const WARNINGS_PER_SECOND_MAX: u32 = 10;

/// So many connections beyond their address's rate stay open for a while before they are closed,
/// which keeps their clients from reconnecting at once. Further ones are closed without a delay.
const DELAYED_CLOSES_MAX: usize = 64;

/// The send buffer at each end of a socket pair, which unlike TCP doesn't grow its buffers.
const PAIR_BUFFER_BYTES: usize = 1 << 20;

/// A listening socket.
pub struct ListenSocket {
    /// The socket, which is already bound.
    pub listener: TcpListener,
    /// The listener's rules for TLS and logins.
    pub policy: Arc<ListenerPolicy>,
}

/// A connection on its way to a shard: new, or from another shard at the end of a frame.
pub(super) struct Arrival {
    pub stream: TcpStream,
    pub peer: SocketAddr,
    /// The bytes of the next frames that have already been received.
    pub head: Vec<u8>,
    pub tls: Option<Box<TlsSession>>,
    pub peer_state: PeerState,
    pub permit: Permit,
    /// The service's state of the connection. A new connection has none.
    pub service_state: Option<Box<dyn Any + Send>>,
}

impl Arrival {
    pub fn new(
        stream: TcpStream,
        peer: SocketAddr,
        policy: Arc<ListenerPolicy>,
        mut permit: Permit,
    ) -> Arrival {
        permit.attach(&stream);
        let peer_state = PeerState::new(policy);
        Arrival {
            stream,
            peer,
            head: Vec::new(),
            tls: None,
            peer_state,
            permit,
            service_state: None,
        }
    }
}

/// Passes connections to the shards. It is cheap to clone, and works on any thread.
#[derive(Clone)]
pub struct Dispatcher {
    queues: Arc<[ShardQueue]>,
    /// The refused connections that no shard has added to its statistics yet.
    pub(super) refused: Arc<AtomicU64>,
    warnings: Arc<Mutex<WarningRate>>,
}

/// The warnings of the current second.
struct WarningRate {
    second_began: Instant,
    count: u32,
}

/// Why a client inside the server's process gets no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// A limit on connections is reached.
    #[error("{0}")]
    Limit(Excess),
    /// The socket pair cannot be made.
    #[error(transparent)]
    Socket(#[from] io::Error),
}

struct ShardQueue {
    /// The channel needs no bound, because `max.connections` limits the arrivals.
    arrivals: mpsc::UnboundedSender<Arrival>,
    connections: AtomicUsize,
    watchdog: Watchdog,
}

/// The receiving end of one shard's queue of connections.
pub struct Arrivals {
    pub(super) shard: usize,
    pub(super) dispatcher: Dispatcher,
    pub(super) receiver: mpsc::UnboundedReceiver<Arrival>,
}

impl Dispatcher {
    /// Makes a queue for each shard, given by its watchdog, and returns their receiving ends too.
    pub fn new(watchdogs: &[Watchdog]) -> (Dispatcher, Vec<Arrivals>) {
        let mut queues = Vec::new();
        let mut receivers = Vec::new();
        for watchdog in watchdogs {
            let (arrivals, receiver) = mpsc::unbounded_channel();
            queues.push(ShardQueue { arrivals, connections: 0.into(), watchdog: watchdog.clone() });
            receivers.push(receiver);
        }
        let warnings = WarningRate { second_began: Instant::now(), count: 0 };
        let dispatcher = Dispatcher {
            queues: queues.into(),
            refused: Arc::default(),
            warnings: Arc::new(Mutex::new(warnings)),
        };

        let mut ends = Vec::new();
        for (shard, receiver) in receivers.into_iter().enumerate() {
            ends.push(Arrivals { shard, dispatcher: dispatcher.clone(), receiver });
        }
        (dispatcher, ends)
    }

    /// Hands a shard one end of a socket pair, as a connection of this principal from this address,
    /// and returns the other.
    ///
    /// # Errors
    /// A limit is reached, or no descriptor is left.
    pub fn connect(
        &self,
        principal: Arc<str>,
        peer: SocketAddr,
        policy: Arc<ListenerPolicy>,
        limits: &ConnectionLimits,
    ) -> Result<UnixStream, ConnectError> {
        let permit = match limits.admit(policy.number, peer.ip(), Instant::now()) {
            Ok(permit) => permit,
            Err(excess) => {
                self.refuse(format_args!("{peer}: refused: {excess}"));
                return Err(ConnectError::Limit(excess));
            }
        };
        let (ours, theirs) = UnixStream::pair()?;
        for end in [&ours, &theirs] {
            // If the kernel refuses, the smaller buffer only costs more wake-ups.
            let _ = rustix::net::sockopt::set_socket_send_buffer_size(end, PAIR_BUFFER_BYTES);
        }
        let mut arrival = Arrival::new(OwnedFd::from(ours).into(), peer, policy, permit);
        arrival.peer_state.principal = principal;
        self.dispatch(self.choose(), arrival);
        Ok(theirs)
    }

    pub(super) fn is_alive(&self, shard: usize) -> bool {
        let queue = &self.queues[shard];
        !queue.arrivals.is_closed() && queue.watchdog.silence() < SILENCE_MAX
    }

    /// Passes a connection to a shard, for which it counts until [`Dispatcher::left`].
    pub(super) fn dispatch(&self, shard: usize, arrival: Arrival) {
        self.queues[shard].connections.fetch_add(1, Ordering::Relaxed);
        if self.sockets(shard).is_refusing() {
            return self.left(shard);
        }
        let sent = self.queues[shard].arrivals.send(arrival);
        if sent.is_err() {
            self.left(shard);
        }
    }

    pub(super) fn sockets(&self, shard: usize) -> &SocketSet {
        &self.queues[shard].watchdog.sockets
    }

    pub(super) fn left(&self, shard: usize) {
        self.queues[shard].connections.fetch_sub(1, Ordering::Relaxed);
    }

    fn connections(&self, shard: usize) -> usize {
        self.queues[shard].connections.load(Ordering::Relaxed)
    }

    /// Counts and logs a refused connection.
    pub(super) fn refuse(&self, line: std::fmt::Arguments<'_>) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        self.warn(line);
    }

    fn warn(&self, line: std::fmt::Arguments<'_>) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if Duration::from_secs(1) <= warnings.second_began.elapsed() {
            *warnings = WarningRate { second_began: Instant::now(), count: 0 };
        }
        if warnings.count < WARNINGS_PER_SECOND_MAX {
            warnings.count += 1;
            logger::warn!(target: LOGGER, "{line}");
        }
    }

    /// Chooses the shard with the fewest connections among those that are alive.
    pub(super) fn choose(&self) -> usize {
        let rank = |&shard: &usize| {
            let is_silent = !self.is_alive(shard);
            (is_silent, self.connections(shard))
        };
        (0..self.queues.len()).min_by_key(rank).expect("there is a shard")
    }
}

/// The thread that accepts. The sockets close when this is dropped.
pub struct Acceptor {
    /// The thread ends when this end of its pipe is closed.
    running: Option<(io::PipeWriter, JoinHandle<()>)>,
}

impl Acceptor {
    /// Accepts at these sockets, within the limits. `runtime` says whether tokio-uring accepts.
    ///
    /// # Errors
    /// No thread or no descriptor is left.
    pub fn start(
        sockets: Vec<ListenSocket>,
        dispatcher: Dispatcher,
        limits: ConnectionLimits,
        runtime: RuntimeKind,
    ) -> io::Result<Acceptor> {
        for socket in &sockets {
            socket.listener.set_nonblocking(true)?;
        }
        let (stopped, stop) = io::pipe()?;
        let has_tls = sockets.iter().any(|socket| socket.policy.tls.is_some());
        let handshakes = if has_tls { Some(handshake::start(dispatcher.clone())?) } else { None };
        let thread = crate::threads::spawn("accept", move || {
            // `accept(2)` costs no more than the ring, so a refused ring needs no warning.
            let ring = if runtime == RuntimeKind::Uring { AcceptRing::new().ok() } else { None };
            let accept_loop =
                AcceptLoop { dispatcher, limits, handshakes, ring, delayed_closes: Vec::new() };
            accept_loop.run(&sockets, &stopped);
        })?;
        Ok(Acceptor { running: Some((stop, thread)) })
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // If the thread has panicked, it has already reported that.
            let _ = thread.join();
        }
    }
}

struct AcceptLoop {
    dispatcher: Dispatcher,
    limits: ConnectionLimits,
    handshakes: Option<Handshakes>,
    ring: Option<AcceptRing>,
    delayed_closes: Vec<DelayedClose>,
}

/// A refused connection that stays open for a while. See [`DELAYED_CLOSES_MAX`].
struct DelayedClose {
    until: Instant,
    /// Dropping the stream closes the connection.
    _stream: TcpStream,
}

impl AcceptLoop {
    fn run(mut self, sockets: &[ListenSocket], stopped: &io::PipeReader) {
        loop {
            let now = Instant::now();
            self.delayed_closes.retain(|connection| now < connection.until);
            let mut waits: Vec<_> =
                self.delayed_closes.iter().map(|close| close.until - now).collect();

            // A listener beyond its rate is not polled, so its clients wait in the kernel's queue.
            let mut open = Vec::new();
            for socket in sockets {
                let pause = self.limits.pause(socket.policy.number, now);
                if pause.is_zero() {
                    open.push(socket);
                } else {
                    waits.push(pause);
                }
            }

            let mut watched: Vec<_> =
                open.iter().map(|socket| PollFd::new(&socket.listener, PollFlags::IN)).collect();
            watched.push(PollFd::new(stopped, PollFlags::IN));
            let timeout = waits.into_iter().min().and_then(|wait| Timespec::try_from(wait).ok());
            if poll(&mut watched, timeout.as_ref()).is_err() {
                std::thread::sleep(ACCEPT_RETRY);
            }

            let is_stopped = !watched[open.len()].revents().is_empty();
            if is_stopped {
                return;
            }
            for (socket, polled) in open.iter().zip(&watched) {
                if !polled.revents().is_empty() {
                    self.accept(socket);
                }
            }
        }
    }

    fn accept(&mut self, socket: &ListenSocket) {
        let accepted = match &mut self.ring {
            Some(ring) => ring.accept(&socket.listener),
            None => socket.listener.accept(),
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(error) => {
                self.dispatcher.warn(format_args!("accepting failed: {error}"));
                return std::thread::sleep(ACCEPT_RETRY);
            }
        };
        // As in Kafka, the kernel's settings time the probes. Without them, a host that is gone is
        // only noticed later.
        let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
        let now = Instant::now();
        let arrival = match self.limits.admit(socket.policy.number, peer.ip(), now) {
            Ok(permit) => Arrival::new(stream, peer, socket.policy.clone(), permit),
            Err(excess) => {
                if let Excess::Rate(wait) = &excess
                    && self.delayed_closes.len() < DELAYED_CLOSES_MAX
                {
                    self.delayed_closes.push(DelayedClose { until: now + *wait, _stream: stream });
                }
                return self.dispatcher.refuse(format_args!("{peer}: refused: {excess}"));
            }
        };
        if socket.policy.tls.is_some()
            && let Some(handshakes) = &self.handshakes
        {
            drop(handshakes.send(arrival));
        } else {
            let shard = self.dispatcher.choose();
            self.dispatcher.dispatch(shard, arrival);
        }
    }
}
