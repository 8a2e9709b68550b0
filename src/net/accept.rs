//! Which shard gets a connection.
//!
//! One thread accepts for all, and deals to the shard that has the fewest. SO_REUSEPORT would deal
//! by a hash: two connections would often share a shard while others idle, a shard that hangs would
//! go on getting its part, and a second server could bind the same port unnoticed.

use std::any::Any;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::mpsc;

use crate::net::LOGGER;
use crate::net::entrance::{Entrance, Guest};
use crate::net::handshake::{self, Handshakes};
use crate::net::limits::{ConnectionLimits, Excess, Permit};
use crate::net::transport::TlsSession;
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

/// A listening socket.
pub struct Door {
    /// Bound and listening.
    pub listener: TcpListener,
    /// The shard that its connections begin on; `None`: whichever has the fewest.
    pub shard: Option<usize>,
    /// What it asks of clients.
    pub entrance: Arc<Entrance>,
}

/// A connection on its way to a shard: new, or from another shard at the end of a frame.
pub(super) struct Arrival {
    pub stream: TcpStream,
    pub peer: SocketAddr,
    /// Bytes of its next frames that were received already.
    pub head: Vec<u8>,
    pub tls: Option<Box<TlsSession>>,
    pub guest: Guest,
    pub permit: Permit,
    /// What the service remembers of it; `None` when it is new.
    pub luggage: Option<Box<dyn Any + Send>>,
}

impl Arrival {
    pub fn new(stream: TcpStream, peer: SocketAddr, by: Arc<Entrance>, permit: Permit) -> Arrival {
        let guest = Guest::new(by);
        Arrival { stream, peer, head: Vec::new(), tls: None, guest, permit, luggage: None }
    }
}

/// The way to the network side of every shard; cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct Dealer {
    seats: Arc<[Seat]>,
    /// Connections that never came to a shard, and that none has counted yet.
    pub(super) refused: Arc<AtomicU64>,
    /// When the current second of warnings began, and how many it has had.
    warned: Arc<Mutex<(Instant, u32)>>,
}

struct Seat {
    /// Bounded by `max.connections`.
    arrivals: mpsc::UnboundedSender<Arrival>,
    connections: AtomicUsize,
    watchdog: Watchdog,
}

/// Where one shard's connections come from.
pub struct Arrivals {
    pub(super) shard: usize,
    pub(super) dealer: Dealer,
    pub(super) receiver: mpsc::UnboundedReceiver<Arrival>,
}

impl Dealer {
    /// For the shards with these pulses.
    pub fn new(watchdogs: &[Watchdog]) -> (Dealer, Vec<Arrivals>) {
        let seat = |watchdog: &Watchdog| {
            let (arrivals, receiver) = mpsc::unbounded_channel();
            (Seat { arrivals, connections: 0.into(), watchdog: watchdog.clone() }, receiver)
        };
        let (seats, receivers): (Vec<_>, Vec<_>) = watchdogs.iter().map(seat).unzip();
        let warned = Arc::new(Mutex::new((Instant::now(), 0)));
        let dealer = Dealer { seats: seats.into(), refused: Arc::default(), warned };
        let end = |(shard, receiver)| Arrivals { shard, dealer: dealer.clone(), receiver };
        let ends = receivers.into_iter().enumerate().map(end).collect();
        (dealer, ends)
    }

    pub(super) fn is_alive(&self, shard: usize) -> bool {
        let seat = &self.seats[shard];
        !seat.arrivals.is_closed() && seat.watchdog.silence() < SILENCE_MAX
    }

    /// The connection counts for this shard until [`Dealer::left`].
    pub(super) fn deal(&self, shard: usize, arrival: Arrival) {
        self.seats[shard].connections.fetch_add(1, Ordering::Relaxed);
        if self.seats[shard].arrivals.send(arrival).is_err() {
            self.left(shard);
        }
    }

    pub(super) fn left(&self, shard: usize) {
        self.seats[shard].connections.fetch_sub(1, Ordering::Relaxed);
    }

    fn connections(&self, shard: usize) -> usize {
        self.seats[shard].connections.load(Ordering::Relaxed)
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
            tracing::warn!(target: LOGGER, "{line}");
        }
    }

    pub(super) fn choose(&self, wanted: Option<usize>) -> usize {
        let rank = |it: &usize| (!self.is_alive(*it), wanted != Some(*it), self.connections(*it));
        (0..self.seats.len()).min_by_key(rank).expect("there is a shard")
    }
}

/// The thread that accepts. The doors close when this is dropped.
pub struct Acceptor {
    /// The thread ends when this end of its pipe is closed.
    running: Option<(io::PipeWriter, JoinHandle<()>)>,
}

impl Acceptor {
    /// Accepts at these doors, within the limits.
    ///
    /// # Errors
    /// No thread or no descriptor is left.
    pub fn start(
        doors: Vec<Door>,
        dealer: Dealer,
        limits: ConnectionLimits,
    ) -> io::Result<Acceptor> {
        doors.iter().try_for_each(|door| door.listener.set_nonblocking(true))?;
        let (stopped, stop) = io::pipe()?;
        let has_tls = doors.iter().any(|door| door.entrance.tls.is_some());
        let handshakes = has_tls.then(|| handshake::start(dealer.clone())).transpose()?;
        let porter = Porter { dealer, limits, handshakes, held: Vec::new() };
        let thread = std::thread::Builder::new().name("accept".to_owned());
        Ok(Acceptor { running: Some((stop, thread.spawn(move || porter.run(&doors, &stopped))?)) })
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

struct Porter {
    dealer: Dealer,
    limits: ConnectionLimits,
    handshakes: Option<Handshakes>,
    /// Each is closed at its time.
    held: Vec<(Instant, TcpStream)>,
}

impl Porter {
    fn run(mut self, doors: &[Door], stopped: &io::PipeReader) {
        loop {
            let now = Instant::now();
            self.held.retain(|(until, _)| now < *until);
            // Beyond a listener's rate, clients wait in the kernel's queue.
            let pauses = doors.iter().map(|it| (it, self.limits.pause(it.entrance.number, now)));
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
            for ((door, _), _) in open.iter().zip(&watched).filter(|it| !it.1.revents().is_empty())
            {
                self.accept(door);
            }
        }
    }

    fn accept(&mut self, door: &Door) {
        let (stream, peer) = match door.listener.accept() {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(error) => {
                self.dealer.warn(format_args!("accepting failed: {error}"));
                return std::thread::sleep(ACCEPT_RETRY);
            }
        };
        let now = Instant::now();
        let arrival = match self.limits.admit(door.entrance.number, peer.ip(), now) {
            Ok(permit) => Arrival::new(stream, peer, door.entrance.clone(), permit),
            Err(excess) => {
                if let (Excess::Rate(wait), ..HELD_MAX) = (&excess, self.held.len()) {
                    self.held.push((now + *wait, stream));
                }
                return self.dealer.refuse(format_args!("{peer}: refused: {excess}"));
            }
        };
        match self.handshakes.as_ref().filter(|_| door.entrance.tls.is_some()) {
            Some(handshakes) => drop(handshakes.send((arrival, door.shard))),
            None => self.dealer.deal(self.dealer.choose(door.shard), arrival),
        }
    }
}
