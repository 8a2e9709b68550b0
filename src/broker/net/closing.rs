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

use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use crate::backoff::Backoff;
use crate::net::connection::Wait;
use crate::net::transport::Transport;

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

/// The facts about a client that decide when its connection may be closed.
#[derive(Default)]
pub(super) struct ClientHabits {
    /// Whether the client has sent a request that it must not repeat.
    has_produced: bool,
    /// Whether a request has ever come while another was unanswered.
    has_pipelined: bool,
    /// Whether the client was sending when the closing began, or later. If so, the client never
    /// counts as idle.
    is_sending: bool,
}

/// The time from a connection's last response until its socket may be closed.
pub(super) struct Linger {
    /// At first this closes the sending half. Then it is the pause before the next check.
    wait: Wait,
    /// The time at which the sending half was closed, and the length of the last pause.
    pauses: Option<(Instant, Duration)>,
}

impl ClientHabits {
    pub fn note_request(&mut self, is_pipelined: bool, has_unanswered: bool) {
        self.has_produced |= is_pipelined;
        self.has_pipelined |= has_unanswered;
    }

    pub fn note_closing(&mut self, has_unanswered: bool) {
        self.is_sending = has_unanswered && self.has_pipelined;
    }

    /// Notes input that has come after the closing began.
    pub fn note_late_input(&mut self) {
        self.is_sending = true;
    }

    /// Whether the client is unlikely to have a response left to read.
    fn is_finished(&self, transport: &Transport) -> bool {
        let silence = if self.has_pipelined { SILENCE_OF_PIPELINING } else { SILENCE };
        let is_idle = !self.is_sending && silence <= transport.last_progress.get().elapsed();
        // The FIN counts as one byte, which a host that is gone never acknowledges.
        is_idle && transport.socket.undelivered_bytes() <= 1
    }
}

impl Linger {
    pub fn new(transport: Rc<Transport>) -> Linger {
        let wait = Box::pin(async move {
            // A client that never reads would keep TLS's `close_notify` waiting for ever.
            let _ = tokio::time::timeout(LINGER_OF_PRODUCER_MAX, transport.end_sending()).await;
        });
        Linger { wait, pauses: None }
    }

    /// The result is ready when the socket may be closed.
    pub fn poll(
        &mut self,
        context: &mut Context<'_>,
        transport: &Transport,
        habits: &ClientHabits,
        has_peer_ended: bool,
    ) -> Poll<()> {
        let longest = if habits.has_produced { LINGER_OF_PRODUCER_MAX } else { LINGER_MAX };
        while !(has_peer_ended && self.pauses.is_some()) {
            ready!(self.wait.as_mut().poll(context));
            // A pause comes before the first check, so that any input has been seen by then.
            let (began, pause) = match self.pauses {
                None => (Instant::now(), POLL_BACKOFF.first),
                Some((began, _)) if longest <= began.elapsed() || habits.is_finished(transport) => {
                    break;
                }
                Some((began, pause)) => (began, POLL_BACKOFF.after(pause)),
            };
            self.pauses = Some((began, pause));
            self.wait = Box::pin(tokio::time::sleep(pause));
        }
        Poll::Ready(())
    }
}
