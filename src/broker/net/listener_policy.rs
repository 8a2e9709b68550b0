//! What a listener asks of its clients, and how far one of them has come.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use crate::security::principal::ANONYMOUS;
use crate::security::tls::ServerTls;
use crate::units::ByteCount;

/// The network's part of a listener; the default is a first one in plain text, open to all.
#[derive(Default)]
pub struct ListenerPolicy {
    /// Its place among the listeners.
    pub number: usize,
    /// `None`: plain text.
    pub tls: Option<Arc<ServerTls>>,
    /// Whether its clients are the REST port's, which waits for the producer's quota itself.
    pub is_in_process: bool,
    /// The largest frame before the login; `None`: there is no login.
    pub login_bytes_max: Option<ByteCount>,
    /// For the TLS handshake, and again for each login.
    pub timeout: Duration,
    /// `connection.failed.authentication.delay.ms`.
    pub refusal_delay: Duration,
    /// The permits for TLS handshakes in which the client sends much; `None`: any number.
    pub large_handshakes: Option<Semaphore>,
    /// TLS handshakes that failed or took too long.
    pub failed_handshakes: Counter,
    /// Connections that were closed because their session was over.
    pub expired_sessions: Counter,
}

/// Counts rare events of all threads.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// One more.
    pub fn count(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// How many.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Whether a connection's requests are served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// Not yet: its login must be over by then, and its frames are small and come one at a time.
    Pending(Instant),
    /// As long as it lives.
    Granted,
    /// Until its session ends.
    Until(Instant),
    /// No more: it ends when the responses that are due have left.
    Refused,
}

/// Who is at the other end. It moves from shard to shard as one value, so no part can be lost.
pub(super) struct PeerState {
    pub policy: Arc<ListenerPolicy>,
    pub principal: Arc<str>,
    pub admission: Admission,
    /// The service's state of the login.
    pub login: Option<Box<dyn Any + Send>>,
    /// What the service remembers of its requests.
    pub notes: Option<Box<dyn Any + Send>>,
    /// The service's name for the connection, if it wants to hear of its end.
    pub token: Option<u64>,
}

impl PeerState {
    pub fn new(policy: Arc<ListenerPolicy>) -> PeerState {
        let pending = |_| Admission::Pending(Instant::now() + policy.timeout);
        let admission = policy.login_bytes_max.map_or(Admission::Granted, pending);
        PeerState {
            policy,
            principal: ANONYMOUS.into(),
            admission,
            login: None,
            notes: None,
            token: None,
        }
    }

    /// For the next shard.
    pub fn depart(&mut self) -> PeerState {
        let policy = self.policy.clone();
        let principal = self.principal.clone();
        let login = self.login.take();
        let notes = self.notes.take();
        PeerState { policy, principal, admission: self.admission, login, notes, token: self.token }
    }
}
