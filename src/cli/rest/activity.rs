//! Tracks what each HTTP connection waits for, so that the port can close those that time out.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::gateway::Limits;
use super::login::Login;

/// The timeout for a request's line and headers, and for the TLS handshake.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);

/// The longest pause of a client whose response holds memory that other requests lack. By then its
/// stream has freed what it can, and the streams that wait for memory have not given up yet.
const PAUSE_WHILE_SHORT_MAX: Duration = Duration::from_secs(3);

/// The time for which a deleted user's connection stays open. It serves that user no more, but a
/// request that is under way gets a 401, which says more than a closed socket.
const DELETED_USER_GRACE: Duration = Duration::from_secs(2);

/// A handle to a connection's state, shared by its socket, its requests and the port.
#[derive(Clone)]
pub(super) struct Activity(Arc<Mutex<State>>);

pub(super) struct State {
    phase: Phase,
    /// The time at which the phase began, or at which a blocked write last went through.
    since: Instant,
    /// The time since which writes to the socket have been blocked.
    write_blocked_since: Option<Instant>,
    /// Whether the last request's body has not been read to its end.
    pub has_unread_body: bool,
    /// Whether the next flush checks if the client has disconnected. An idle stream sets this.
    pub wants_probe: bool,
    /// The login of the last request that had valid credentials.
    login: Option<Arc<Login>>,
    /// Whether that request writes records, and has not ended.
    is_writing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection is new, or part of a request's line and headers has arrived.
    Head,
    /// A request is being handled or its response is being sent. Both have their own timeouts.
    Busy,
    /// The connection waits for the next request.
    Idle,
}

impl Activity {
    pub fn begin() -> Activity {
        let state = State {
            phase: Phase::Head,
            since: Instant::now(),
            write_blocked_since: None,
            has_unread_body: false,
            wants_probe: false,
            login: None,
            is_writing: false,
        };
        Activity(Arc::new(Mutex::new(state)))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    pub fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.since = Instant::now();
        self.is_writing = false;
    }

    /// Notes whose request is being handled.
    pub fn note_login(&mut self, login: Arc<Login>, is_writing: bool) {
        self.login = Some(login);
        self.is_writing = is_writing;
    }

    /// Names the deleted user because of whom the connection has to be closed now. A write that has
    /// arrived whole may be stored already, so it gets its response first.
    pub fn deleted_user(&self) -> Option<Arc<str>> {
        let login = self.login.as_ref()?;
        let is_storing = self.is_writing && !self.has_unread_body;
        let is_due = DELETED_USER_GRACE < login.deleted_for()? && !is_storing;
        is_due.then(|| login.principal.clone())
    }

    /// Names the event that the connection waits for, if the wait has timed out.
    /// `is_memory_short` says that requests lack the memory that responses hold.
    pub fn overdue(&self, limits: &Limits, is_memory_short: bool) -> Option<&'static str> {
        if let Some(blocked_since) = self.write_blocked_since {
            if is_memory_short && PAUSE_WHILE_SHORT_MAX < blocked_since.elapsed() {
                return Some("the client to read, while memory is short");
            }
            let has_timed_out = limits.send_timeout < blocked_since.elapsed();
            return has_timed_out.then_some("the client to read");
        }
        let (timeout, event) = match self.phase {
            Phase::Head => (HEAD_TIME_MAX.min(limits.receive_timeout), "a request's head"),
            Phase::Idle => (limits.idle_timeout, "the next request"),
            Phase::Busy => return None,
        };
        (timeout < self.since.elapsed()).then_some(event)
    }

    /// The time since which the connection could be closed without losing a response.
    pub fn idle_since(&self) -> Option<Instant> {
        let is_idle = self.phase != Phase::Busy && self.write_blocked_since.is_none();
        is_idle.then_some(self.since)
    }
}

/// A socket with or without TLS. It is used through `dyn`, so that hyper is compiled once.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Transport for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// A transport that records its reads and writes in an [`Activity`].
pub(super) struct Watched {
    pub stream: Box<dyn Transport>,
    pub activity: Activity,
}

impl Watched {
    /// Records whether a write is blocked, and passes its outcome on.
    fn record_write<T>(&self, outcome: Poll<T>) -> Poll<T> {
        let mut state = self.activity.state();
        if outcome.is_pending() {
            state.write_blocked_since.get_or_insert_with(Instant::now);
        } else if state.write_blocked_since.is_some() {
            state.write_blocked_since = None;
            state.since = Instant::now();
        }
        outcome
    }

    /// Whether the client has shut down its side of the socket. hyper is told to ignore that, since
    /// a client such as `printf ... | nc` still waits for its response. Without this check, a
    /// stream that has no records to send would never notice a disconnect.
    fn has_client_hung_up(&self) -> bool {
        let mut poll_fds = [PollFd::new(self.stream.socket(), PollFlags::RDHUP)];
        let no_wait = Timespec { tv_sec: 0, tv_nsec: 0 };
        poll(&mut poll_fds, Some(&no_wait)).is_ok_and(|ready_count| ready_count != 0)
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(context, buffer);
        let has_new_bytes = filled_before < buffer.filled().len();

        let mut state = self.activity.state();
        if has_new_bytes && state.phase == Phase::Idle {
            state.enter(Phase::Head);
        }
        outcome
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_write(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.record_write(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let wants_probe = std::mem::take(&mut self.activity.state().wants_probe);
        let outcome = Pin::new(&mut self.stream).poll_flush(context);
        if wants_probe && outcome.is_ready() && self.has_client_hung_up() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.record_write(outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_shutdown(context);
        self.record_write(outcome)
    }
}
