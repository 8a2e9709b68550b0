//! A shard's thread and async runtime, with its tasks, messages, clocks, counters and sockets.
//! Nothing here knows a log. The runtime is either tokio-uring or plain tokio.
//!
//! The server's shards and those of a `Store` run on plain tokio, so their only ring is the
//! engine's. A program on the low-level API may choose [`RuntimeKind::Uring`] instead. Its accepts,
//! its receives and its long sends are then operations of tokio-uring's ring, the *network ring*,
//! which is separate from the engine's. A build without the feature `tokio-uring` always uses plain
//! tokio. The server uses tokio-uring only to accept, on a thread of its own (`AcceptRing`).
//!
//! tokio-uring 0.5 has no maintainer, so its use is confined to this module.

mod alarm;
pub(crate) mod channel;
pub(crate) mod clock;
pub(crate) mod mailbox;
pub(crate) mod sockets;
pub(crate) mod stats;
pub(crate) mod supervision;
pub(crate) mod thread;
pub(crate) mod watchdog;

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::task::Poll;
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use self::supervision::Task;
use crate::disk::thread_group;
#[cfg(feature = "tokio-uring")]
use crate::logger;
use crate::ring::memlock;

#[cfg(feature = "tokio-uring")]
#[doc(hidden)]
pub use self::sockets::AcceptRing;
pub use self::sockets::{Listener, Socket};
pub(crate) use self::{alarm::Alarm, clock::Clocks, clock::now, stats::Stats, supervision::on};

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

/// The longest time for which housekeeping yields to other tasks between two plans.
const YIELD_MAX: Duration = Duration::from_millis(20);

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
    crate::disk::blocking::finish_blocking(Duration::MAX);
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

/// Lets the other tasks run, but only for a limited time: a program that embeds the engine may have
/// a task that is always ready.
pub(crate) async fn yield_briefly() {
    let _ = tokio::time::timeout(YIELD_MAX, yield_to_reactor()).await;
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
