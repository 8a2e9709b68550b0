//! How the server closes a connection without destroying its last responses.
//!
//! The kernel resets a socket that is closed with unread input, or that gets input afterwards. The
//! reset drops the undelivered responses, and a client whose write fails does not read the
//! delivered ones. A producer would then send stored batches again. So whatever the reason for
//! closing is, the server takes no further request, discards all input, sends the responses that
//! are due, closes its own half, and waits for the client to close the other: the "lingering close"
//! of HTTP servers.
//!
//! Many idle clients never look at their sockets. A connection that shows no sign of an unread
//! response is therefore closed after a short silence.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::backoff::Backoff;
use crate::net::signal::Signal;
use crate::net::transport::Transport;
use crate::shard::runtime::Socket;

/// The silence after which a client that has always waited for its response counts as idle.
const SILENCE: Duration = Duration::from_millis(200);

/// The silence for a client that has sent requests ahead of their responses, and may write before
/// it reads. It is as long as a stop waits at all, since a producer may pause for seconds.
const SILENCE_OF_PIPELINING: Duration = Duration::from_secs(5);

/// The longest wait for a producer to close its half. It may be in the middle of a large request.
const LINGER_OF_PRODUCER_MAX: Duration = Duration::from_secs(30);

/// The longest wait for any other client, which can repeat its requests without harm.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// The pause between two checks of the socket.
const POLL_BACKOFF: Backoff = Backoff::from_millis(10, 80);

/// The buffer for discarded input. It is small, because all connections may close at once.
const DISCARD_BYTES: usize = 4 << 10;

/// The facts that decide when one connection may be closed.
#[derive(Default)]
pub(super) struct Closing {
    /// Whether the connection takes no further request.
    has_begun: Cell<bool>,
    has_produced: Cell<bool>,
    /// Whether a request has ever come while another was unanswered.
    has_pipelined: Cell<bool>,
    /// Whether the client was sending when the closing began, or later. If so, the client never
    /// counts as idle.
    is_sending: Cell<bool>,
    has_peer_ended: Cell<bool>,
    peer_ended: Signal,
}

impl Closing {
    /// Begins the closing. Returns `false` if it has begun before.
    pub fn begin(&self) -> bool {
        !self.has_begun.replace(true)
    }

    pub fn has_begun(&self) -> bool {
        self.has_begun.get()
    }

    /// Notes a request that the client must not repeat.
    pub fn note_producing(&self) {
        self.has_produced.set(true);
    }

    /// Notes that a request has come while another was unanswered.
    pub fn note_pipelining(&self) {
        self.has_pipelined.set(true);
    }

    /// Discards input until the client closes. `is_working` says whether responses are due. TLS
    /// records are not decrypted, since nothing more is read from the session.
    pub async fn discard(&self, socket: &Socket, is_working: bool) {
        self.is_sending.set(is_working && self.has_pipelined.get());
        let mut buffer = Vec::with_capacity(DISCARD_BYTES);
        while let (Ok(1..), mut filled) = socket.receive(buffer).await {
            self.is_sending.set(true);
            filled.clear();
            buffer = filled;
        }
        self.has_peer_ended.set(true);
        self.peer_ended.raise();
    }

    /// Closes the sending half after the last response, and returns when the socket may be closed.
    pub async fn linger(&self, transport: &Transport, last_progress: Instant) {
        transport.end_sending().await;
        let silence = if self.has_pipelined.get() { SILENCE_OF_PIPELINING } else { SILENCE };
        // The FIN counts as one byte, which a host that is gone never acknowledges.
        let is_delivered = || transport.socket.undelivered_bytes() <= 1;
        let longest = if self.has_produced.get() { LINGER_OF_PRODUCER_MAX } else { LINGER_MAX };
        let end = Instant::now() + longest;
        let mut pause = POLL_BACKOFF.first;
        while Instant::now() < end {
            // The wait comes before the check, so that `discard` has seen any input that is there.
            let _ = tokio::time::timeout(pause, self.peer_ended.raised()).await;
            pause = POLL_BACKOFF.after(pause);
            let is_idle = !self.is_sending.get() && silence <= last_progress.elapsed();
            if self.has_peer_ended.get() || (is_idle && is_delivered()) {
                return;
            }
        }
    }
}
