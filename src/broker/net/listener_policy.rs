//! A listener's rules for its clients, and the state of one client's login.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use crate::net::revocation::Revocation;
use crate::security::principal::ANONYMOUS;
use crate::security::tls::ServerTls;
use crate::units::ByteCount;

/// The client id of `uringlog health`; see [`ListenerPolicy::awaits_topics`].
pub const HEALTH_CLIENT_ID: &str = "uringlog-health";

/// The settings and counters of a listener. The default is listener 0, in plain text and open to
/// all.
#[derive(Default)]
pub struct ListenerPolicy {
    /// The listener's position in the list of listeners.
    pub number: usize,
    /// The TLS settings, or `None` for plain text.
    pub tls: Option<Arc<ServerTls>>,
    /// Whether the clients are in this process. The REST port waits for a producer's quota itself.
    pub is_in_process: bool,
    /// Whether the client is the server's forwarder, to which no ACL or quota applies. No socket
    /// that another process can reach has such a policy.
    pub is_forwarder: bool,
    /// The largest frame before the login, or `None` if the listener has no login.
    pub login_bytes_max: Option<ByteCount>,
    /// The time limit of the TLS handshake, and again of each login.
    pub timeout: Duration,
    /// `connection.failed.authentication.delay.ms`.
    pub refusal_delay: Duration,
    /// The permits for TLS handshakes in which the client sends much. `None` means no limit.
    pub large_handshakes: Option<Semaphore>,
    /// Whether health checks fail, because this start has yet to create its declared topics. Other
    /// clients are served, since a cluster may take any time to have enough brokers for a topic.
    pub awaits_topics: AtomicBool,
    /// TLS handshakes that failed or took too long.
    pub failed_handshakes: Counter,
    /// Connections that were closed because their session was over.
    pub expired_sessions: Counter,
}

/// Counts rare events of all threads.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Counts one event.
    pub fn count(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of events so far.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Whether a connection's requests are served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// The client must have logged in by this time. Until then its frames are small, and are served
    /// one at a time.
    Pending(Instant),
    /// Requests are served for as long as the connection lasts.
    Granted,
    /// Requests are served until this time, when the login's session ends.
    Until(Instant),
    /// No further request is served. The connection ends when the responses that are due have left.
    Refused,
}

/// The client's identity and state. It moves from shard to shard as one value, so no part can be
/// lost.
pub(super) struct PeerState {
    pub policy: Arc<ListenerPolicy>,
    pub principal: Arc<str>,
    pub admission: Admission,
    /// The flag of the login's credential, if that can be deleted while the server runs.
    pub revocation: Option<Revocation>,
    /// The service's state of the login.
    pub login: Option<Box<dyn Any + Send>>,
    /// The service's notes on earlier requests.
    pub notes: Option<Box<dyn Any + Send>>,
    /// The service's notes on earlier fetches.
    pub fetch_notes: Option<Box<dyn Any + Send>>,
    /// The service's name for the connection, if it wants to hear of its end.
    pub token: Option<u64>,
}

impl PeerState {
    pub fn new(policy: Arc<ListenerPolicy>) -> PeerState {
        let admission = if policy.login_bytes_max.is_some() {
            Admission::Pending(Instant::now() + policy.timeout)
        } else {
            Admission::Granted
        };
        PeerState {
            policy,
            principal: ANONYMOUS.into(),
            admission,
            revocation: None,
            login: None,
            notes: None,
            fetch_notes: None,
            token: None,
        }
    }

    /// Takes the state out, for the shard to which the connection moves.
    pub fn depart(&mut self) -> PeerState {
        let policy = self.policy.clone();
        let principal = self.principal.clone();
        let login = self.login.take();
        let notes = self.notes.take();
        let fetch_notes = self.fetch_notes.take();
        PeerState {
            policy,
            principal,
            admission: self.admission,
            revocation: self.revocation.take(),
            login,
            notes,
            fetch_notes,
            token: self.token,
        }
    }
}
