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

/// The timeout for a request's line and headers, and for the TLS handshake.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);

/// A handle to a connection's state, shared by its socket, its requests and the port.
#[derive(Clone)]
pub(super) struct Activity(Arc<Mutex<State>>);

pub(super) struct State {
    phase: Phase,
    since: Instant,
    /// The time since which writes to the socket have been blocked.
    blocked: Option<Instant>,
    /// Whether the last request's body has not been read to its end.
    pub has_unread_body: bool,
    /// Whether the next flush checks if the client has disconnected. An idle stream sets this.
    pub wants_probe: bool,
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
        let phase = Phase::Head;
        let since = Instant::now();
        let state =
            State { phase, since, blocked: None, has_unread_body: false, wants_probe: false };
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
    }

    /// Names the event that the connection waits for, if the wait has timed out.
    pub fn overdue(&self, limits: &Limits) -> Option<&'static str> {
        let (since, limit, what) = match (self.blocked, self.phase) {
            (Some(since), _) => (since, limits.send_timeout, "the client to read"),
            (None, Phase::Head) => {
                (self.since, HEAD_TIME_MAX.min(limits.receive_timeout), "a request's head")
            }
            (None, Phase::Idle) => (self.since, limits.idle_timeout, "the next request"),
            (None, Phase::Busy) => return None,
        };
        (limit < since.elapsed()).then_some(what)
    }

    /// The time since which the connection could be closed without losing a response.
    pub fn idle_since(&self) -> Option<Instant> {
        (self.phase != Phase::Busy && self.blocked.is_none()).then_some(self.since)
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
    fn note_sent<T>(&self, outcome: Poll<T>) -> Poll<T> {
        let mut state = self.activity.state();
        if outcome.is_pending() {
            state.blocked.get_or_insert_with(Instant::now);
        } else if state.blocked.take().is_some() {
            state.since = Instant::now();
        }
        outcome
    }

    /// Whether the client has shut down its side of the socket. hyper is told to ignore that, since
    /// a client such as `printf ... | nc` still waits for its response. Without this check, a
    /// stream that has no records to send would never notice a disconnect.
    fn has_reader_left(&self) -> bool {
        let mut watched = [PollFd::new(self.stream.socket(), PollFlags::RDHUP)];
        poll(&mut watched, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok_and(|ready| ready != 0)
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.stream).poll_read(context, buffer);
        let mut state = self.activity.state();
        if before < buffer.filled().len() && state.phase == Phase::Idle {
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
        self.note_sent(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.note_sent(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let wants_probe = std::mem::take(&mut self.activity.state().wants_probe);
        let outcome = Pin::new(&mut self.stream).poll_flush(context);
        if wants_probe && outcome.is_ready() && self.has_reader_left() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.note_sent(outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_shutdown(context);
        self.note_sent(outcome)
    }
}
