//! The network edge: one module, two faces.
//!
//! Where io_uring works, a shard's runtime is tokio-uring's: accept, receive and send are
//! completions of its ring. Where io_uring is refused, tokio-uring cannot start either, and the
//! same calls go to plain tokio. Nothing outside this module names either. Both mostly wait for an
//! empty socket by epoll, where the thread sleeps anyway: a receive of the ring would be a detour.
//!
//! tokio-uring 0.5 has no maintainer, which is why it ends here. Two of its traits shape the
//! callers: a dropped receive may swallow bytes, so only a stop races one in a `select`; and a
//! connection is ended by `shutdown(2)`, which completes whatever waits on it.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio_uring::buf::BoundedBuf;

use crate::disk::errors::without_restart_code;
use crate::ring::{SharedDescriptor, set_receive_low_water, undelivered_bytes};

// The names of release 0.1.0, which stay usable.
pub use self::{RuntimeKind as EdgeKind, yield_to_reactor as give_way};

/// Which face a shard's runtime has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RuntimeKind {
    /// tokio-uring.
    Uring,
    /// Plain tokio, for hosts that refuse io_uring.
    Tokio,
}

/// Submission entries of the edge's own ring; completions get eight times as many.
const NETWORK_SQ_ENTRIES: u32 = 1024;
const NETWORK_CQ_ENTRIES: u32 = 8 * NETWORK_SQ_ENTRIES;

/// Answers up to this size leave at once: an entry of the ring would wait until the thread has
/// nothing else to do. For the pieces of a long answer, that wait is the others' turn.
const SEND_NOW_BYTES_MAX: usize = 160 << 10;

/// Waits by epoll could keep a busy thread from ever going idle, which is when tokio-uring submits.
/// After so many of them beside an unsubmitted entry, further ones let the thread run dry first.
const EPOLL_WAITS_MAX: u32 = 32;

/// How far the edge's ring is known to have been submitted.
#[derive(Clone, Copy)]
struct Submissions {
    /// The number of operations that were started.
    started: u64,
    /// The newest operation that has completed. All earlier ones have entered the kernel.
    submitted: u64,
    epoll_waits: u32,
}

thread_local! {
    static SUBMISSIONS: Cell<Submissions> =
        const { Cell::new(Submissions { started: 0, submitted: 0, epoll_waits: 0 }) };
    /// The face of the runtime that this thread is in.
    static RUNNING: Cell<RuntimeKind> = const { Cell::new(RuntimeKind::Tokio) };
}

/// Runs `main` to its end on a single-threaded runtime of the given kind.
///
/// # Errors
/// When the runtime can't be made: for tokio-uring whatever `io_uring_setup` says.
pub fn run<F: Future>(kind: RuntimeKind, main: F) -> io::Result<F::Output> {
    match kind {
        RuntimeKind::Uring => {
            let mut ring = tokio_uring::uring_builder();
            ring.setup_single_issuer().setup_coop_taskrun().setup_cqsize(NETWORK_CQ_ENTRIES);
            let mut builder = tokio_uring::builder();
            builder.entries(NETWORK_SQ_ENTRIES).uring_builder(&ring);
            let runtime = tokio_uring::Runtime::new(&builder)?;
            RUNNING.set(RuntimeKind::Uring);
            let outcome = runtime.block_on(main);
            RUNNING.set(RuntimeKind::Tokio);
            Ok(outcome)
        }
        RuntimeKind::Tokio => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(tokio::task::LocalSet::new().block_on(&runtime, main))
        }
    }
}

/// Starts a task on the thread's runtime.
pub fn spawn<F: Future<Output = ()> + 'static>(task: F) {
    // Boxed futures share one copy of tokio's task machinery.
    let task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(task);
    tokio::task::spawn_local(task);
}

/// Lets every other task and the network have their turn; long work does so between its pieces.
///
/// tokio-uring enters the kernel only when the thread has nothing left to do, and `yield_now` never
/// lets it come to that: receives and sends would wait until all the work is over. An empty
/// operation of its ring comes back only after the others were submitted.
pub async fn yield_to_reactor() {
    if RUNNING.get() == RuntimeKind::Tokio || by_ring(tokio_uring::no_op()).await.is_err() {
        tokio::task::yield_now().await;
    }
}

/// A listening socket.
pub enum Listener {
    /// tokio-uring's.
    Uring(tokio_uring::net::TcpListener),
    /// tokio's.
    Tokio(tokio::net::TcpListener),
}

impl Listener {
    /// Takes a bound listener over; must run on a runtime of that kind.
    ///
    /// # Errors
    /// When the socket can't be registered.
    pub fn from_std(kind: RuntimeKind, socket: std::net::TcpListener) -> io::Result<Listener> {
        match kind {
            RuntimeKind::Uring => {
                socket.set_nonblocking(false)?;
                Ok(Listener::Uring(tokio_uring::net::TcpListener::from_std(socket)))
            }
            RuntimeKind::Tokio => {
                socket.set_nonblocking(true)?;
                Ok(Listener::Tokio(tokio::net::TcpListener::from_std(socket)?))
            }
        }
    }

    /// The next connection.
    ///
    /// # Errors
    /// As accept(2); `EMFILE` and the like pass when descriptors come free.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        let (stream, peer) = match self {
            Listener::Uring(listener) => {
                let (stream, peer) = by_ring(listener.accept()).await?;
                (Stream::of_ring(stream)?, peer)
            }
            Listener::Tokio(listener) => {
                let (stream, peer) = listener.accept().await?;
                (Stream::Tokio(SharedDescriptor::new(stream)), peer)
            }
        };
        Ok((Socket::new(stream)?, peer))
    }
}

enum Stream {
    Uring(AsyncFd<SharedDescriptor<tokio_uring::net::TcpStream>>),
    Tokio(SharedDescriptor<tokio::net::TcpStream>),
}

impl Stream {
    fn of_ring(stream: tokio_uring::net::TcpStream) -> io::Result<Stream> {
        watch(SharedDescriptor::new(stream)).map(Stream::Uring)
    }

    /// The descriptor for the calls that bypass the runtime, such as splices.
    fn descriptor(&self) -> &Rc<OwnedFd> {
        match self {
            Stream::Uring(stream) => stream.get_ref().handle(),
            Stream::Tokio(stream) => stream.handle(),
        }
    }

    /// Right after the socket was found empty, or full. What the runtime has heard of it is older
    /// than that, and is forgotten; what has come since, epoll has yet to tell.
    fn forget(&self, interest: Interest) {
        let blocks = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = match self {
            Stream::Uring(stream) => stream.try_io(interest, |_| blocks()),
            Stream::Tokio(stream) => stream.stream().try_io(interest, blocks),
        };
    }

    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Stream::Uring(stream) => {
                stream.poll_read_ready(context).map_ok(|mut it| it.retain_ready())
            }
            Stream::Tokio(stream) => stream.stream().poll_read_ready(context),
        }
    }
}

/// A connection. Receiving and sending may be in flight together, each from one task.
#[derive(Clone)]
pub struct Socket {
    stream: Rc<Stream>,
}

impl Socket {
    /// Takes a connection over that another thread has accepted or served, on this thread's
    /// runtime.
    ///
    /// # Errors
    /// When the socket can't be registered.
    pub fn from_std(stream: std::net::TcpStream) -> io::Result<Socket> {
        stream.set_nonblocking(true)?;
        Socket::new(match RUNNING.get() {
            RuntimeKind::Uring => Stream::of_ring(tokio_uring::net::TcpStream::from_std(stream))?,
            RuntimeKind::Tokio => {
                Stream::Tokio(SharedDescriptor::new(tokio::net::TcpStream::from_std(stream)?))
            }
        })
    }

    fn new(stream: Stream) -> io::Result<Socket> {
        let descriptor = stream.descriptor();
        // Non-blocking from here on: a splice to a full socket then says EAGAIN instead of parking
        // a kernel worker. Receives and sends of the edge's ring are poll-armed all the same.
        let flags = fcntl_getfl(descriptor)?;
        fcntl_setfl(descriptor, flags | OFlags::NONBLOCK)?;
        match rustix::net::sockopt::set_tcp_nodelay(descriptor, true) {
            // A connection from inside the process is a socket pair, which delays nothing.
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOPROTOOPT) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Socket { stream: Rc::new(stream) })
    }

    /// The socket as the storage ring's splices take it.
    pub fn descriptor(&self) -> &Rc<OwnedFd> {
        self.stream.descriptor()
    }

    /// Receives into the spare capacity of `buffer`, which comes back longer by what arrived.
    /// Zero bytes are the end of the stream. The spare capacity must not be empty.
    pub async fn receive(&self, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        assert!(buffer.len() < buffer.capacity());
        match &*self.stream {
            Stream::Uring(stream) => self.receive_by_ring(stream.get_ref().stream(), buffer).await,
            Stream::Tokio(stream) => receive_by_tokio(stream.stream(), buffer).await,
        }
    }

    /// Takes what has arrived already, without waiting: `None` when that is nothing.
    ///
    /// # Errors
    /// As recv(2).
    pub fn receive_now(&self, buffer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let receive = || {
            let spare = rustix::buffer::spare_capacity(buffer);
            rustix::net::recv(self.descriptor(), spare, RecvFlags::DONTWAIT)
        };
        let received = match rustix::io::retry_on_intr(receive) {
            Ok((received, _)) => Some(received),
            Err(rustix::io::Errno::AGAIN) => None,
            Err(error) => return Err(error.into()),
        };
        if buffer.len() < buffer.capacity() {
            self.stream.forget(Interest::READABLE);
        }
        Ok(received)
    }

    /// As [`Socket::receive`], after [`Socket::receive_now`] has found too little to fill its
    /// buffer.
    pub async fn receive_more(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        loop {
            let waited = self.readable().await;
            if let Some(received) = waited.and_then(|()| self.receive_now(&mut buffer)).transpose()
            {
                return (received, buffer);
            }
        }
    }

    /// Waits by epoll until bytes may have come since [`Socket::receive_now`] emptied the socket.
    #[doc(hidden)]
    pub async fn readable(&self) -> io::Result<()> {
        if is_ring_starved() {
            yield_to_reactor().await;
        }
        poll_fn(|context| self.stream.poll_readable(context)).await
    }

    /// Waits for so many bytes, the stream's end or `otherwise`, right after the socket was found
    /// empty; fewer bytes don't wake the thread. It may end earlier, and must not be cancelled.
    #[doc(hidden)]
    pub async fn await_bytes(&self, count: u16, otherwise: impl Future) -> io::Result<()> {
        if is_ring_starved() {
            yield_to_reactor().await;
            return Ok(());
        }
        if set_receive_low_water(self.descriptor(), count).is_err() {
            return Ok(());
        }
        let waited = tokio::select! {
            biased;
            waited = poll_fn(|context| self.stream.poll_readable(context)) => waited,
            _ = otherwise => Ok(()),
        };
        set_receive_low_water(self.descriptor(), 1).and(waited)
    }

    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// As send(2); the connection is of no more use then.
    pub async fn send(&self, mut bytes: Bytes) -> io::Result<()> {
        if bytes.len() <= SEND_NOW_BYTES_MAX {
            self.send_now(&mut bytes, SendFlags::empty())?;
        }
        while !bytes.is_empty() {
            let (sent, rest) = match &*self.stream {
                Stream::Uring(stream) => {
                    by_ring(stream.get_ref().stream().write(bytes).submit()).await
                }
                Stream::Tokio(stream) => send_by_tokio(stream.stream(), bytes).await,
            };
            bytes = rest;
            match sent {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => drop(bytes.split_to(count)),
                Err(error) if is_would_block(&error) => self.writable().await?,
                Err(error) if is_interrupted(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Hands the kernel the first part of an answer whose records follow by splice, so that both
    /// leave in the same segments (`MSG_MORE`).
    ///
    /// # Errors
    /// As [`Socket::send`].
    pub async fn send_before_splice(&self, mut bytes: Bytes) -> io::Result<()> {
        self.send_now(&mut bytes, SendFlags::MORE)?;
        self.send(bytes).await
    }

    /// Takes off `bytes` what the socket has room for.
    fn send_now(&self, bytes: &mut Bytes, flags: SendFlags) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let flags = flags | SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        match rustix::net::send(self.descriptor(), bytes, flags) {
            Ok(count) => bytes.advance(count),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Ends the connection in both directions; a receive that waits completes with zero bytes.
    pub fn shut_down(&self) {
        // ENOTCONN is the peer having been faster.
        let _ = rustix::net::shutdown(self, rustix::net::Shutdown::Both);
    }

    /// The bytes that were sent and that the peer has not acknowledged; 0 if the kernel won't say.
    pub fn undelivered_bytes(&self) -> i32 {
        undelivered_bytes(self.descriptor()).unwrap_or(0)
    }

    /// Waits until the socket has room again.
    #[doc(hidden)]
    pub async fn writable(&self) -> io::Result<()> {
        self.wait(Interest::WRITABLE, PollFlags::OUT).await
    }

    /// Waits by epoll for the rare cases that no ring waits for.
    async fn wait(&self, interest: Interest, flags: PollFlags) -> io::Result<()> {
        // The event may have come since the call that failed, so the kernel is asked again.
        self.stream.forget(interest);
        let now = || poll(&mut [PollFd::new(self, flags)], Some(&Timespec::default()));
        if rustix::io::retry_on_intr(now)? != 0 {
            return Ok(());
        }
        match &*self.stream {
            Stream::Uring(stream) => stream.ready(interest).await.map(drop),
            Stream::Tokio(stream) => stream.stream().ready(interest).await.map(drop),
        }
    }

    async fn receive_by_ring(
        &self,
        stream: &tokio_uring::net::TcpStream,
        mut buffer: Vec<u8>,
    ) -> (io::Result<usize>, Vec<u8>) {
        loop {
            let filled = buffer.len();
            let (result, slice) = by_ring(stream.read(buffer.slice(filled..))).await;
            buffer = slice.into_inner();
            match result {
                Err(error) if is_interrupted(&error) => {}
                Err(error) if is_would_block(&error) => {
                    if let Err(error) = self.wait(Interest::READABLE, PollFlags::IN).await {
                        return (Err(error), buffer);
                    }
                }
                other => return (other, buffer),
            }
        }
    }
}

/// Has the runtime's epoll watch a descriptor that is owned, alone or shared.
///
/// # Errors
/// As `epoll_ctl(2)`.
#[expect(
    deprecated,
    reason = "its successor is for types that may lend a closed descriptor; OwnedFd never does"
)]
pub fn watch<T: AsRawFd>(descriptor: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(descriptor, Interest::READABLE | Interest::WRITABLE)
}

fn is_interrupted(error: &io::Error) -> bool {
    error.raw_os_error().map(without_restart_code) == Some(libc::EINTR)
}

fn is_would_block(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Runs an operation of the edge's ring, and keeps [`Submissions`].
async fn by_ring<F: Future>(operation: F) -> F::Output {
    let started = SUBMISSIONS.get().started + 1;
    SUBMISSIONS.set(Submissions { started, ..SUBMISSIONS.get() });
    let outcome = operation.await;
    if SUBMISSIONS.get().submitted < started {
        SUBMISSIONS.set(Submissions { submitted: started, epoll_waits: 0, ..SUBMISSIONS.get() });
    }
    outcome
}

/// Counts a wait by epoll, and returns whether an entry of the ring may have waited for too many.
fn is_ring_starved() -> bool {
    let Submissions { started, submitted, epoll_waits } = SUBMISSIONS.get();
    let epoll_waits = if submitted < started { epoll_waits.saturating_add(1) } else { 0 };
    SUBMISSIONS.set(Submissions { started, submitted, epoll_waits });
    EPOLL_WAITS_MAX < epoll_waits
}

async fn receive_by_tokio(
    stream: &tokio::net::TcpStream,
    mut buffer: Vec<u8>,
) -> (io::Result<usize>, Vec<u8>) {
    loop {
        if let Err(error) = stream.readable().await {
            return (Err(error), buffer);
        }
        // The spare capacity is exact, so that a frame never takes bytes of the next one.
        let mut limited = bytes::BufMut::limit(&mut buffer, usize::MAX);
        let room = limited.get_ref().capacity() - limited.get_ref().len();
        limited.set_limit(room);
        match stream.try_read_buf(&mut limited) {
            Err(error) if is_would_block(&error) => {}
            other => return (other, buffer),
        }
    }
}

async fn send_by_tokio(stream: &tokio::net::TcpStream, bytes: Bytes) -> (io::Result<usize>, Bytes) {
    if let Err(error) = stream.writable().await {
        return (Err(error), bytes);
    }
    (stream.try_write(&bytes), bytes)
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor().as_fd()
    }
}
