//! What a connection is waiting for, and since when. The port closes those that wait too long.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::gateway::Limits;

/// For a request's line and headers, and for the TLS handshake before the first.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);

/// Shared by a connection's socket, its requests and the port.
#[derive(Clone)]
pub(super) struct Activity(Arc<Mutex<State>>);

pub(super) struct State {
    phase: Phase,
    since: Instant,
    /// Since when the socket has taken none of the answer.
    blocked: Option<Instant>,
    /// Whether the last request's body has not been read to its end.
    pub has_unread_body: bool,
    /// A stream that has nothing to send asks whether its reader is still there.
    pub wants_probe: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection is new, or part of a request's head has come.
    Head,
    /// A route has the request, or its answer is being sent; they keep their own times.
    Busy,
    /// Between two requests.
    Idle,
}

impl Activity {
    pub fn begin() -> Activity {
        let (phase, since) = (Phase::Head, Instant::now());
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
        (self.phase, self.since) = (phase, Instant::now());
    }

    /// What it has waited too long for, if anything.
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

    /// Since when closing it would lose no answer.
    pub fn idle_since(&self) -> Option<Instant> {
        (self.phase != Phase::Busy && self.blocked.is_none()).then_some(self.since)
    }
}

/// A socket, with or without TLS, that keeps its [`Activity`] current.
pub(super) struct Watched<S> {
    pub stream: S,
    pub socket: fn(&S) -> &TcpStream,
    pub activity: Activity,
}

impl<S> Watched<S> {
    fn note_sent<T>(&self, outcome: Poll<T>) -> Poll<T> {
        let mut state = self.activity.state();
        if outcome.is_pending() {
            state.blocked.get_or_insert_with(Instant::now);
        } else if state.blocked.take().is_some() {
            state.since = Instant::now();
        }
        outcome
    }

    /// A client may close its half and still wait for the answer, as `printf ... | nc` does, so
    /// hyper is told not to look for that. A stream without records would never notice its end.
    fn has_reader_left(&self) -> bool {
        let mut watched = [PollFd::new((self.socket)(&self.stream), PollFlags::RDHUP)];
        poll(&mut watched, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok_and(|ready| ready != 0)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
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

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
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
