//! A pool of *links*: Kafka connections to the broker in this process and to the other brokers of
//! its cluster.
//!
//! A link serves one HTTP request at a time, because a broker responds in order and a long poll
//! would delay everything after it. So there are about as many links as concurrent requests.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::error::RestError;
use super::login::Identity;
use crate::client::{ClientError, Connection, ConnectionOptions, ReceiveBudget};
use crate::server::in_process::InProcess;

/// The port's Kafka client id, which appears in quotas and logs.
pub(super) const CLIENT_ID: &str = "uringlog-rest";

/// The idle timeout of a link. It is short, since a link counts against the connection limit of its
/// caller's address.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// The capacity of the pool. Further links are closed after their request.
const LINKS_KEPT_MAX: usize = 1024;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The key of the pool. Requests with equal keys may reuse each other's links.
#[derive(Clone, PartialEq, Eq, Hash)]
struct PoolKey {
    endpoint: Endpoint,
    /// Whether the link is for fetches. The consumer quota mutes such links, which must not delay
    /// the same client's writes.
    reads_records: bool,
}

/// The broker to which a link leads, and the user for whom it acts.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Endpoint {
    /// A link to the broker in this process.
    InProcess { principal: Arc<str>, peer: IpAddr },
    /// A link to another broker, logged in with the credentials that have this digest.
    Remote { address: String, digest: Vec<u8> },
}

struct Link {
    connection: Connection,
    /// The time at which a request last took the link.
    last_taken: Instant,
}

/// The pool of links, including those in use.
pub(super) struct Links {
    pool: Mutex<HashMap<PoolKey, Vec<Link>>>,
    /// Limits the responses that are received at once. A new batch completes the fetches of all its
    /// waiting readers, and none of them has reserved memory for it.
    budget: ReceiveBudget,
}

impl Links {
    /// Creates an empty pool whose links receive at most `receiving_bytes_max` of large responses
    /// at once.
    pub fn new(receiving_bytes_max: usize) -> Links {
        Links { pool: Mutex::default(), budget: ReceiveBudget::new(receiving_bytes_max) }
    }

    /// Returns a link to the broker in this process. The link is reused only after all its clones
    /// are dropped and its responses have arrived.
    pub async fn take(
        &self,
        broker: &InProcess,
        principal: Arc<str>,
        peer: SocketAddr,
        reads_records: bool,
    ) -> Result<Connection, RestError> {
        let endpoint = Endpoint::InProcess { principal: principal.clone(), peer: peer.ip() };
        let key = PoolKey { endpoint, reads_records };
        if let Some(connection) = self.take_unused(&key) {
            return Ok(connection);
        }
        let stream = broker.connect(principal, peer).map_err(|why| {
            RestError::unavailable(format!("the broker takes no connection: {why}"))
        })?;
        let connection = Connection::over(stream, &options(), self.budget.clone()).await?;
        self.keep(key, connection.clone());
        Ok(connection)
    }

    /// Returns a link to another broker, for exclusive use as with [`Links::take`].
    pub async fn take_remote(
        &self,
        address: &str,
        identity: &Identity,
        reads_records: bool,
    ) -> Result<Connection, ClientError> {
        let Identity { security, digest } = identity;
        let endpoint = Endpoint::Remote { address: address.to_owned(), digest: digest.clone() };
        let key = PoolKey { endpoint, reads_records };
        if let Some(connection) = self.take_unused(&key) {
            return Ok(connection);
        }
        let budget = self.budget.clone();
        let connection = Connection::open_within(address, &options(), security, budget).await?;
        self.keep(key, connection.clone());
        Ok(connection)
    }

    /// Removes idle and closed links from the pool. A removed link that is in use closes when its
    /// request ends.
    pub fn sweep(&self) {
        self.pool().retain(|_, links| {
            links.retain(|link| {
                link.last_taken.elapsed() < IDLE_MAX && !link.connection.is_closed()
            });
            !links.is_empty()
        });
    }

    /// Returns the first unused link, so that the extra links of a burst reach their idle timeout.
    fn take_unused(&self, key: &PoolKey) -> Option<Connection> {
        let mut pool = self.pool();
        let links = pool.get_mut(key)?;
        let link = links.iter_mut().find(|link| link.connection.is_unused())?;
        link.last_taken = Instant::now();
        Some(link.connection.clone())
    }

    /// Adds a new link to the pool, unless the pool is full.
    fn keep(&self, key: PoolKey, connection: Connection) {
        let mut pool = self.pool();
        let link_count: usize = pool.values().map(Vec::len).sum();
        if link_count < LINKS_KEPT_MAX {
            pool.entry(key).or_default().push(Link { connection, last_taken: Instant::now() });
        }
    }

    fn pool(&self) -> MutexGuard<'_, HashMap<PoolKey, Vec<Link>>> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn options() -> ConnectionOptions {
    ConnectionOptions {
        client_id: CLIENT_ID.to_owned(),
        connect_timeout: CONNECT_TIMEOUT,
        ..ConnectionOptions::default()
    }
}
