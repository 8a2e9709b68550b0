//! Which shard gets a connection.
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

/// A shard that is silent for longer gets no connection while another one can take it.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Pause after a failed accept: out of descriptors, most likely.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Lines about connections that are not taken.
const WARNINGS_PER_SECOND_MAX: u32 = 10;

/// Connections beyond their address's rate that are held before they are closed, so that their
/// clients don't come again at once. Further ones are closed without that.
const HELD_MAX: usize = 64;

/// Asked for in each direction of a socket pair, which unlike TCP doesn't grow its buffers.
const PAIR_BUFFER_BYTES: usize = 1 << 20;

/// A listening socket.
pub struct ListenSocket {
    /// Bound and listening.
    pub listener: TcpListener,
    /// The shard that its connections begin on; `None`: whichever has the fewest.
    pub shard: Option<usize>,
    /// What it asks of clients.
    pub policy: Arc<ListenerPolicy>,
}

/// A connection on its way to a shard: new, or from another shard at the end of a frame.
pub(super) struct Arrival {
    pub stream: TcpStream,
    pub peer: SocketAddr,
    /// Bytes of its next frames that were received already.
    pub head: Vec<u8>,
    pub tls: Option<Box<TlsSession>>,
    pub peer_state: PeerState,
    pub permit: Permit,
    /// What the service remembers of it; `None` when it is new.
    pub service_state: Option<Box<dyn Any + Send>>,
}

impl Arrival {
    pub fn new(
        stream: TcpStream,
        peer: SocketAddr,
        by: Arc<ListenerPolicy>,
        permit: Permit,
    ) -> Arrival {
        let peer_state = PeerState::new(by);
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

/// The way to the network side of every shard; cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct Dispatcher {
    queues: Arc<[ShardQueue]>,
    /// Connections that never came to a shard, and that none has counted yet.
    pub(super) refused: Arc<AtomicU64>,
    /// When the current second of warnings began, and how many it has had.
    warned: Arc<Mutex<(Instant, u32)>>,
}

struct ShardQueue {
    /// Bounded by `max.connections`.
    arrivals: mpsc::UnboundedSender<Arrival>,
    connections: AtomicUsize,
    watchdog: Watchdog,
}

/// Where one shard's connections come from.
pub struct Arrivals {
    pub(super) shard: usize,
    pub(super) dispatcher: Dispatcher,
    pub(super) receiver: mpsc::UnboundedReceiver<Arrival>,
}

impl Dispatcher {
    /// For the shards with these watchdogs.
    pub fn new(watchdogs: &[Watchdog]) -> (Dispatcher, Vec<Arrivals>) {
        let queue = |watchdog: &Watchdog| {
            let (arrivals, receiver) = mpsc::unbounded_channel();
            (ShardQueue { arrivals, connections: 0.into(), watchdog: watchdog.clone() }, receiver)
        };
        let (queues, receivers): (Vec<_>, Vec<_>) = watchdogs.iter().map(queue).unzip();
        let warned = Arc::new(Mutex::new((Instant::now(), 0)));
        let dispatcher = Dispatcher { queues: queues.into(), refused: Arc::default(), warned };
        let end = |(shard, receiver)| Arrivals { shard, dispatcher: dispatcher.clone(), receiver };
        let ends = receivers.into_iter().enumerate().map(end).collect();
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
    ) -> Result<UnixStream, String> {
        let permit = limits.admit(policy.number, peer.ip(), Instant::now()).map_err(|excess| {
            self.refuse(format_args!("{peer}: refused: {excess}"));
            excess.to_string()
        })?;
        let (ours, theirs) = UnixStream::pair().map_err(|it| it.to_string())?;
        for end in [&ours, &theirs] {
            // A smaller one only costs wake-ups.
            let _ = rustix::net::sockopt::set_socket_send_buffer_size(end, PAIR_BUFFER_BYTES);
        }
        let mut arrival = Arrival::new(OwnedFd::from(ours).into(), peer, policy, permit);
        arrival.peer_state.principal = principal;
        self.dispatch(self.choose(None), arrival);
        Ok(theirs)
    }

    pub(super) fn is_alive(&self, shard: usize) -> bool {
        let queue = &self.queues[shard];
        !queue.arrivals.is_closed() && queue.watchdog.silence() < SILENCE_MAX
    }

    /// The connection counts for this shard until [`Dispatcher::left`].
    pub(super) fn dispatch(&self, shard: usize, arrival: Arrival) {
        self.queues[shard].connections.fetch_add(1, Ordering::Relaxed);
        if self.sockets(shard).is_refusing() || self.queues[shard].arrivals.send(arrival).is_err() {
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

    /// Counts a connection that is not taken, and tells of it.
    pub(super) fn refuse(&self, line: std::fmt::Arguments<'_>) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        self.warn(line);
    }

    fn warn(&self, line: std::fmt::Arguments<'_>) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if Duration::from_secs(1) <= warned.0.elapsed() {
            *warned = (Instant::now(), 0);
        }
        if warned.1 < WARNINGS_PER_SECOND_MAX {
            warned.1 += 1;
            logger::warn!(target: LOGGER, "{line}");
        }
    }

    pub(super) fn choose(&self, wanted: Option<usize>) -> usize {
        let rank = |it: &usize| (!self.is_alive(*it), wanted != Some(*it), self.connections(*it));
        (0..self.queues.len()).min_by_key(rank).expect("there is a shard")
    }
}

/// The thread that accepts. The sockets close when this is dropped.
pub struct Acceptor {
    /// The thread ends when this end of its pipe is closed.
    running: Option<(io::PipeWriter, JoinHandle<()>)>,
}

impl Acceptor {
    /// Accepts at these sockets, within the limits.
    ///
    /// # Errors
    /// No thread or no descriptor is left.
    pub fn start(
        sockets: Vec<ListenSocket>,
        dispatcher: Dispatcher,
        limits: ConnectionLimits,
    ) -> io::Result<Acceptor> {
        sockets.iter().try_for_each(|socket| socket.listener.set_nonblocking(true))?;
        let (stopped, stop) = io::pipe()?;
        let has_tls = sockets.iter().any(|socket| socket.policy.tls.is_some());
        let handshakes = has_tls.then(|| handshake::start(dispatcher.clone())).transpose()?;
        let accept_loop = AcceptLoop { dispatcher, limits, handshakes, held: Vec::new() };
        let thread = std::thread::Builder::new().name("accept".to_owned());
        Ok(Acceptor {
            running: Some((stop, thread.spawn(move || accept_loop.run(&sockets, &stopped))?)),
        })
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic has been told where it happened.
            let _ = thread.join();
        }
    }
}

struct AcceptLoop {
    dispatcher: Dispatcher,
    limits: ConnectionLimits,
    handshakes: Option<Handshakes>,
    /// Each is closed at its time.
    held: Vec<(Instant, TcpStream)>,
}

impl AcceptLoop {
    fn run(mut self, sockets: &[ListenSocket], stopped: &io::PipeReader) {
        loop {
            let now = Instant::now();
            self.held.retain(|(until, _)| now < *until);
            // Beyond a listener's rate, clients wait in the kernel's queue.
            let pauses = sockets.iter().map(|it| (it, self.limits.pause(it.policy.number, now)));
            let (open, paused): (Vec<_>, Vec<_>) = pauses.partition(|it| it.1.is_zero());
            let waits = paused.iter().map(|it| it.1).chain(self.held.iter().map(|it| it.0 - now));
            let wait = waits.min().and_then(|it| Timespec::try_from(it).ok());
            let listeners = open.iter().map(|it| PollFd::new(&it.0.listener, PollFlags::IN));
            let mut watched =
                Vec::from_iter(listeners.chain([PollFd::new(stopped, PollFlags::IN)]));
            if poll(&mut watched, wait.as_ref()).is_err() {
                std::thread::sleep(ACCEPT_RETRY);
            }
            if !watched[open.len()].revents().is_empty() {
                return;
            }
            for ((socket, _), _) in
                open.iter().zip(&watched).filter(|it| !it.1.revents().is_empty())
            {
                self.accept(socket);
            }
        }
    }

    fn accept(&mut self, socket: &ListenSocket) {
        let (stream, peer) = match socket.listener.accept() {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(error) => {
                self.dispatcher.warn(format_args!("accepting failed: {error}"));
                return std::thread::sleep(ACCEPT_RETRY);
            }
        };
        let now = Instant::now();
        let arrival = match self.limits.admit(socket.policy.number, peer.ip(), now) {
            Ok(permit) => Arrival::new(stream, peer, socket.policy.clone(), permit),
            Err(excess) => {
                if let (Excess::Rate(wait), ..HELD_MAX) = (&excess, self.held.len()) {
                    self.held.push((now + *wait, stream));
                }
                return self.dispatcher.refuse(format_args!("{peer}: refused: {excess}"));
            }
        };
        match self.handshakes.as_ref().filter(|_| socket.policy.tls.is_some()) {
            Some(handshakes) => drop(handshakes.send((arrival, socket.shard))),
            None => self.dispatcher.dispatch(self.dispatcher.choose(socket.shard), arrival),
        }
    }
}
