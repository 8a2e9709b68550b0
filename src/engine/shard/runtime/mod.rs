//! The async runtime of a shard and its sockets, on top of either tokio-uring or plain tokio.
//!
//! The server's shards and those of a `Store` run on plain tokio, so their only ring is the
//! engine's. A program on the low-level API may choose [`RuntimeKind::Uring`] instead. Its accepts,
//! its receives and its long sends are then operations of tokio-uring's ring, the *network ring*,
//! which is separate from the engine's. A build without the feature `tokio-uring` always uses plain
//! tokio. The server uses tokio-uring only to accept, on a thread of its own (`AcceptRing`).
//!
//! Both runtimes mostly use epoll to wait for data on an empty socket. The thread sleeps in epoll
//! anyway, so a receive through the ring would be a detour.
//!
//! tokio-uring 0.5 has no maintainer, so its use is confined to this module. Two of its properties
//! affect the callers:
//!
//! - A receive that is dropped may lose bytes, so a `select` may race it only against a stop.
//! - A connection is ended by `shutdown(2)`, which completes all operations that wait on it.

#[cfg(feature = "tokio-uring")]
#[path = "sockets/accept_ring.rs"]
mod accept_ring;

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
#[cfg(feature = "tokio-uring")]
use tokio_uring::buf::BoundedBuf;

use crate::disk::errors::without_restart_code;
use crate::disk::thread_group;
#[cfg(feature = "tokio-uring")]
use crate::logger;
use crate::ring::memlock;
use crate::ring::{SharedDescriptor, set_receive_low_water, undelivered_bytes};
use crate::shard::supervision::{self, Task};

#[cfg(feature = "tokio-uring")]
#[doc(hidden)]
pub use self::accept_ring::AcceptRing;

// The names of release 0.1.0, which stay usable.
pub use self::{RuntimeKind as EdgeKind, yield_to_reactor as give_way};

/// The library on which a shard's runtime is built.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RuntimeKind {
    /// tokio-uring, or plain tokio in a build without the feature `tokio-uring`.
    Uring,
    /// Plain tokio, whose sockets use epoll and system calls. The engine may still use io_uring.
    Tokio,
}

/// The size of the network ring's submission queue. The completion queue is eight times as large.
const NETWORK_SQ_ENTRIES: u32 = 1024;
const NETWORK_CQ_ENTRIES: u32 = 8 * NETWORK_SQ_ENTRIES;

/// The warning for a program that has asked for [`RuntimeKind::Uring`] and gets plain tokio.
#[doc(hidden)]
pub const EPOLL_WARNING: &str = "locked memory is short, so sockets use epoll instead of io_uring; \
    a higher limit (ulimit -l, systemd: LimitMEMLOCK=) makes room for their ring";

/// Responses up to this size are sent by a direct system call, because a send through the ring
/// waits until the thread has nothing else to do. For the pieces of a long response that wait is
/// useful: it lets the other connections run.
const SEND_NOW_BYTES_MAX: usize = 160 << 10;

/// tokio-uring submits its entries only when the thread goes idle, and sockets that epoll keeps
/// reporting as ready could prevent that for ever. After this many epoll waits while an entry may
/// be unsubmitted, each further wait first lets the thread go idle.
const EPOLL_WAITS_MAX: u32 = 32;

/// Tracks whether the network ring may have entries that are not submitted yet. Operations are
/// numbered in the order in which they start.
#[derive(Clone, Copy)]
struct Submissions {
    /// The number of operations that were started.
    started: u64,
    /// The newest operation that has completed. All earlier ones have entered the kernel.
    submitted: u64,
    /// The number of epoll waits since `submitted` last advanced. It is reset when `submitted` has
    /// reached `started`.
    epoll_waits: u32,
}

thread_local! {
    static SUBMISSIONS: Cell<Submissions> =
        const { Cell::new(Submissions { started: 0, submitted: 0, epoll_waits: 0 }) };
    /// The kind of runtime that this thread is running.
    #[cfg(feature = "tokio-uring")]
    static CURRENT_KIND: Cell<RuntimeKind> = const { Cell::new(RuntimeKind::Tokio) };
}

/// Runs `main` to its end on a single-threaded runtime of the given kind. If the kernel has no
/// memory for the network ring, that runtime is plain tokio.
///
/// # Errors
/// The runtime could not be built. For tokio-uring, this is the error of `io_uring_setup`. If a
/// task or a thread of an engine panics, `main` is dropped, and the error wraps
/// `Poisoned`.
pub fn run<F: Future>(kind: RuntimeKind, main: F) -> io::Result<F::Output> {
    let inherited_group = thread_group::current();
    let group = inherited_group.clone().unwrap_or_default();
    let _membership = group.enter();
    let outcome = block_on(kind, supervision::until_poisoned(&group, Box::pin(main)));
    crate::disk::blocking::finish_blocking(std::time::Duration::MAX);
    if inherited_group.is_none() && group.is_poisoned() {
        // The caller may open the directory again at once, so no worker may still be writing.
        group.join();
    }
    outcome
}

#[cfg_attr(not(feature = "tokio-uring"), expect(unused_variables, reason = "one kind is left"))]
fn block_on<T>(kind: RuntimeKind, main: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    #[cfg(feature = "tokio-uring")]
    if kind == RuntimeKind::Uring {
        match uring_runtime() {
            Ok(runtime) => {
                let _charge = memlock::Charge::for_ring(network_ring_bytes());
                CURRENT_KIND.set(RuntimeKind::Uring);
                let outcome = runtime.block_on(main);
                CURRENT_KIND.set(RuntimeKind::Tokio);
                return outcome;
            }
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                logger::warn!("{EPOLL_WARNING}")
            }
            Err(error) => return Err(error),
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, main)
}

#[cfg(feature = "tokio-uring")]
fn uring_runtime() -> io::Result<tokio_uring::Runtime> {
    let mut ring = tokio_uring::uring_builder();
    ring.setup_single_issuer().setup_coop_taskrun().setup_cqsize(NETWORK_CQ_ENTRIES);
    let mut builder = tokio_uring::builder();
    builder.entries(NETWORK_SQ_ENTRIES).uring_builder(&ring);
    tokio_uring::Runtime::new(&builder)
}

/// The locked memory that the network ring takes on a kernel that counts rings.
#[doc(hidden)]
pub fn network_ring_bytes() -> u64 {
    memlock::ring_bytes(NETWORK_SQ_ENTRIES, NETWORK_CQ_ENTRIES)
}

/// Starts a task on the thread's runtime.
pub fn spawn<F: Future<Output = ()> + 'static>(task: F) {
    let task: Task = Box::pin(task);
    if supervision::is_thread_dedicated() {
        supervision::spawn_boxed(task);
    } else {
        tokio::task::spawn_local(task);
    }
}

/// Lets all other tasks and the network I/O run. Long computations call this between their steps.
///
/// tokio-uring enters the kernel only when the thread has nothing left to do. With `yield_now` that
/// never happens, so receives and sends would wait until the whole computation is over. This
/// function awaits a no-op of the ring instead, which completes only after the earlier entries were
/// submitted.
pub async fn yield_to_reactor() {
    #[cfg(feature = "tokio-uring")]
    if CURRENT_KIND.get() == RuntimeKind::Uring {
        let result = on_ring(tokio_uring::no_op()).await;
        if result.is_ok() {
            return;
        }
    }
    tokio::task::yield_now().await;
}

/// Lets the tasks that are ready run, without the system call that would look for further events.
#[doc(hidden)]
pub async fn yield_to_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A listening socket.
pub enum Listener {
    /// A listener of tokio-uring.
    #[cfg(feature = "tokio-uring")]
    Uring(tokio_uring::net::TcpListener),
    /// A listener of plain tokio.
    Tokio(tokio::net::TcpListener),
}

impl Listener {
    /// Takes over a bound socket. The calling thread must be running a runtime of this `kind`.
    ///
    /// # Errors
    /// When the socket can't be registered.
    pub fn from_std(kind: RuntimeKind, socket: std::net::TcpListener) -> io::Result<Listener> {
        match kind {
            #[cfg(feature = "tokio-uring")]
            RuntimeKind::Uring if CURRENT_KIND.get() == kind => {
                socket.set_nonblocking(false)?;
                Ok(Listener::Uring(tokio_uring::net::TcpListener::from_std(socket)))
            }
            RuntimeKind::Uring | RuntimeKind::Tokio => {
                socket.set_nonblocking(true)?;
                Ok(Listener::Tokio(tokio::net::TcpListener::from_std(socket)?))
            }
        }
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// As accept(2). Errors such as `EMFILE` are temporary: they end when descriptors become free.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        let (stream, peer) = match self {
            #[cfg(feature = "tokio-uring")]
            Listener::Uring(listener) => {
                let (stream, peer) = on_ring(listener.accept()).await?;
                (Stream::from_uring(stream)?, peer)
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
    #[cfg(feature = "tokio-uring")]
    Uring(AsyncFd<SharedDescriptor<tokio_uring::net::TcpStream>>),
    Tokio(SharedDescriptor<tokio::net::TcpStream>),
}

impl Stream {
    #[cfg(feature = "tokio-uring")]
    fn from_uring(stream: tokio_uring::net::TcpStream) -> io::Result<Stream> {
        watch(SharedDescriptor::new(stream)).map(Stream::Uring)
    }

    /// The descriptor for the calls that bypass the runtime, such as splices.
    fn descriptor(&self) -> &Rc<OwnedFd> {
        match self {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => stream.get_ref().handle(),
            Stream::Tokio(stream) => stream.handle(),
        }
    }

    /// Clears the readiness that the runtime has cached for the socket. Call this right after a
    /// system call has found the socket empty or full. The cached readiness is older than that
    /// call, and epoll will still report any event that has come since.
    fn clear_readiness(&self, interest: Interest) {
        // tokio clears the readiness when the closure of `try_io` reports `WouldBlock`.
        let would_block = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = match self {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => stream.try_io(interest, |_| would_block()),
            Stream::Tokio(stream) => stream.stream().try_io(interest, would_block),
        };
    }

    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => {
                stream.poll_read_ready(context).map_ok(|mut guard| guard.retain_ready())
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
    /// Registers a connection with this thread's runtime. Another thread has accepted or served it
    /// so far.
    ///
    /// # Errors
    /// When the socket can't be registered.
    pub fn from_std(stream: std::net::TcpStream) -> io::Result<Socket> {
        stream.set_nonblocking(true)?;
        #[cfg(feature = "tokio-uring")]
        if CURRENT_KIND.get() == RuntimeKind::Uring {
            let stream = tokio_uring::net::TcpStream::from_std(stream);
            return Socket::new(Stream::from_uring(stream)?);
        }
        let stream = tokio::net::TcpStream::from_std(stream)?;
        Socket::new(Stream::Tokio(SharedDescriptor::new(stream)))
    }

    fn new(stream: Stream) -> io::Result<Socket> {
        let descriptor = stream.descriptor();
        // On a non-blocking socket that is full, a splice fails with EAGAIN instead of blocking a
        // kernel worker. The network ring's receives and sends still wait, by polling the socket.
        let flags = fcntl_getfl(descriptor)?;
        fcntl_setfl(descriptor, flags | OFlags::NONBLOCK)?;
        match rustix::net::sockopt::set_tcp_nodelay(descriptor, true) {
            // A connection from inside the process is a socket pair, which delays nothing.
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOPROTOOPT) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Socket { stream: Rc::new(stream) })
    }

    /// The socket's descriptor, for splices on the ring for files.
    pub fn descriptor(&self) -> &Rc<OwnedFd> {
        self.stream.descriptor()
    }

    /// Receives into the spare capacity of `buffer`, which must have some. Returns the number of
    /// bytes received, and the buffer with those bytes appended. Zero means the end of the stream.
    pub async fn receive(&self, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        assert!(buffer.len() < buffer.capacity());
        match &*self.stream {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => self.receive_by_ring(stream.get_ref().stream(), buffer).await,
            Stream::Tokio(stream) => receive_by_tokio(stream.stream(), buffer).await,
        }
    }

    /// Receives the bytes that have already arrived, without waiting. Returns `None` if there are
    /// none.
    ///
    /// # Errors
    /// As recv(2).
    pub fn receive_now(&self, buffer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        self.try_receive(buffer.capacity() - buffer.len(), || {
            let spare = rustix::buffer::spare_capacity(buffer);
            rustix::net::recv(self, spare, RecvFlags::DONTWAIT)
        })
    }

    /// Like [`Socket::receive_now`], into the start of a slice.
    #[doc(hidden)]
    pub fn receive_into(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        self.try_receive(buffer.len(), || {
            rustix::net::recv(self, &mut *buffer, RecvFlags::DONTWAIT)
        })
    }

    fn try_receive(
        &self,
        room: usize,
        receive: impl FnMut() -> rustix::io::Result<(usize, usize)>,
    ) -> io::Result<Option<usize>> {
        let received = match rustix::io::retry_on_intr(receive) {
            Ok((received, _)) => Some(received),
            Err(rustix::io::Errno::AGAIN) => None,
            Err(error) => return Err(error.into()),
        };
        // A receive that leaves room in the buffer has emptied the socket.
        if received.unwrap_or(0) < room {
            self.stream.clear_readiness(Interest::READABLE);
        }
        Ok(received)
    }

    /// Receives like [`Socket::receive`], but waits by epoll first. Use this after
    /// [`Socket::receive_now`] has emptied the socket without filling its buffer.
    pub async fn receive_more(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        loop {
            if let Err(error) = self.readable().await {
                return (Err(error), buffer);
            }
            match self.receive_now(&mut buffer) {
                Ok(Some(count)) => return (Ok(count), buffer),
                Ok(None) => {}
                Err(error) => return (Err(error), buffer),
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

    /// Polls for the event of [`Socket::readable`]. On [`RuntimeKind::Uring`], the caller must
    /// heed [`is_ring_starved`].
    #[doc(hidden)]
    pub fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_readable(context)
    }

    /// Waits until `count` bytes have arrived, the stream has ended, or `otherwise` completes.
    /// Fewer bytes do not wake the thread, but the call may return early.
    ///
    /// Call this right after the socket was found empty.
    #[doc(hidden)]
    pub async fn await_bytes(&self, count: u16, otherwise: impl Future) -> io::Result<()> {
        if is_ring_starved() {
            yield_to_reactor().await;
            return Ok(());
        }
        if set_receive_low_water(self.descriptor(), count).is_err() {
            return Ok(());
        }

        let _reset = LowWaterReset(self.descriptor());
        tokio::select! {
            biased;
            readiness = poll_fn(|context| self.stream.poll_readable(context)) => readiness,
            _ = otherwise => Ok(()),
        }
    }

    /// Returns whether the socket has `count` bytes, has no room for so many, or has ended. If not,
    /// [`Socket::poll_readable`] waits for that until [`Socket::expect_any_byte`] is called.
    #[doc(hidden)]
    pub fn expect_bytes(&self, count: u16) -> bool {
        if set_receive_low_water(self.descriptor(), count).is_err() {
            return true;
        }
        self.stream.clear_readiness(Interest::READABLE);
        let is_ready = poll(&mut [PollFd::new(self, PollFlags::IN)], Some(&Timespec::default()));
        if is_ready == Ok(0) {
            return false;
        }
        self.expect_any_byte();
        true
    }

    /// Ends the effect of [`Socket::expect_bytes`].
    #[doc(hidden)]
    pub fn expect_any_byte(&self) {
        drop(LowWaterReset(self.descriptor()));
    }

    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// As send(2). The connection cannot be used after an error.
    pub async fn send(&self, mut bytes: Bytes) -> io::Result<()> {
        if bytes.len() <= SEND_NOW_BYTES_MAX {
            self.send_now(&mut bytes, SendFlags::empty())?;
        }
        while !bytes.is_empty() {
            let (sent, rest) = match &*self.stream {
                #[cfg(feature = "tokio-uring")]
                Stream::Uring(stream) => {
                    on_ring(stream.get_ref().stream().write(bytes).submit()).await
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

    /// Sends the first part of a response whose records follow by splice. `MSG_MORE` lets both
    /// parts share TCP segments.
    ///
    /// # Errors
    /// As [`Socket::send`].
    pub async fn send_before_splice(&self, mut bytes: Bytes) -> io::Result<()> {
        self.send_now(&mut bytes, SendFlags::MORE)?;
        self.send(bytes).await
    }

    /// Sends as much as the socket has room for, without waiting, and advances `bytes` past it.
    #[doc(hidden)]
    pub fn send_now(&self, bytes: &mut impl Buf, flags: SendFlags) -> io::Result<()> {
        if !bytes.has_remaining() {
            return Ok(());
        }
        let flags = flags | SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        match rustix::net::send(self.descriptor(), bytes.chunk(), flags) {
            Ok(count) => bytes.advance(count),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Ends the connection in both directions; a receive that waits completes with zero bytes.
    pub fn shut_down(&self) {
        // The call fails with ENOTCONN if the peer has ended the connection first.
        let _ = rustix::net::shutdown(self, rustix::net::Shutdown::Both);
    }

    /// Returns the number of sent bytes that the peer has not acknowledged, or 0 if the kernel does
    /// not tell.
    pub fn undelivered_bytes(&self) -> i32 {
        undelivered_bytes(self.descriptor()).unwrap_or(0)
    }

    /// Waits until the socket has room again.
    #[doc(hidden)]
    pub async fn writable(&self) -> io::Result<()> {
        self.wait(Interest::WRITABLE, PollFlags::OUT).await
    }

    /// Waits by epoll until the socket is ready, in the rare case that an operation has failed with
    /// EAGAIN. `interest` and `flags` name the same event, for tokio and for poll(2).
    async fn wait(&self, interest: Interest, flags: PollFlags) -> io::Result<()> {
        // The event may have come since the call that failed, so the kernel is asked again.
        self.stream.clear_readiness(interest);
        let poll_now = || poll(&mut [PollFd::new(self, flags)], Some(&Timespec::default()));
        let is_ready = rustix::io::retry_on_intr(poll_now)? != 0;
        if is_ready {
            return Ok(());
        }
        match &*self.stream {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => stream.ready(interest).await.map(drop),
            Stream::Tokio(stream) => stream.stream().ready(interest).await.map(drop),
        }
    }

    #[cfg(feature = "tokio-uring")]
    async fn receive_by_ring(
        &self,
        stream: &tokio_uring::net::TcpStream,
        mut buffer: Vec<u8>,
    ) -> (io::Result<usize>, Vec<u8>) {
        loop {
            let filled = buffer.len();
            let (result, slice) = on_ring(stream.read(buffer.slice(filled..))).await;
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

/// Lets one byte wake a socket's reader again, however the wait for more has ended.
struct LowWaterReset<'a>(&'a OwnedFd);

impl Drop for LowWaterReset<'_> {
    fn drop(&mut self) {
        // The same call has just succeeded with another value.
        let _ = set_receive_low_water(self.0, 1);
    }
}

/// Registers a descriptor with the runtime's epoll. `T` must own the descriptor, alone or shared.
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

/// Like [`watch`], for a descriptor that is always writable. Otherwise each of its wake-ups would
/// end an `epoll_wait`, even if it is no longer readable by then.
#[expect(deprecated, reason = "as for `watch`")]
pub(super) fn watch_readable(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(descriptor, Interest::READABLE)
}

fn is_interrupted(error: &io::Error) -> bool {
    error.raw_os_error().map(without_restart_code) == Some(libc::EINTR)
}

fn is_would_block(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Runs an operation of the network ring, and records its start and its end in [`Submissions`].
#[cfg(feature = "tokio-uring")]
async fn on_ring<F: Future>(operation: F) -> F::Output {
    let number = SUBMISSIONS.get().started + 1;
    SUBMISSIONS.set(Submissions { started: number, ..SUBMISSIONS.get() });

    let outcome = operation.await;

    let submissions = SUBMISSIONS.get();
    if submissions.submitted < number {
        SUBMISSIONS.set(Submissions { submitted: number, epoll_waits: 0, ..submissions });
    }
    outcome
}

/// Counts a wait by epoll. Returns whether an entry of the network ring may have stayed unsubmitted
/// during more than `EPOLL_WAITS_MAX` such waits.
#[doc(hidden)]
pub fn is_ring_starved() -> bool {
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
        // The read must not exceed the spare capacity. Callers size it to fit one frame, so that
        // they never get bytes of the next frame.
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
