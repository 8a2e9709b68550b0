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
struct Owner {
    way: Way,
    /// Whether the link is for fetches. The consumer quota mutes such links, which must not delay
    /// the same client's writes.
    fetches: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Way {
    InProcess {
        principal: Arc<str>,
        peer: IpAddr,
    },
    /// A link to another broker, logged in with the credentials that have this digest.
    Remote {
        address: String,
        digest: Vec<u8>,
    },
}

struct Link {
    connection: Connection,
    taken: Instant,
}

/// The pool of links, including those in use.
pub(super) struct Links {
    kept: Mutex<HashMap<Owner, Vec<Link>>>,
    /// Limits the responses that are received at once. A new batch completes the fetches of all its
    /// waiting readers, and none of them has reserved memory for it.
    budget: ReceiveBudget,
}

impl Links {
    /// Creates an empty pool whose links receive at most `receiving_bytes_max` of large responses
    /// at once.
    pub fn new(receiving_bytes_max: usize) -> Links {
        Links { kept: Mutex::default(), budget: ReceiveBudget::new(receiving_bytes_max) }
    }

    /// Returns a link to the broker in this process. The link is reused only after all its clones
    /// are dropped and its responses have arrived.
    pub async fn take(
        &self,
        broker: &InProcess,
        principal: Arc<str>,
        peer: SocketAddr,
        fetches: bool,
    ) -> Result<Connection, RestError> {
        let owner = Owner {
            way: Way::InProcess { principal: principal.clone(), peer: peer.ip() },
            fetches,
        };
        if let Some(connection) = self.unused(&owner) {
            return Ok(connection);
        }
        let stream = broker.connect(principal, peer).map_err(|why| {
            RestError::unavailable(format!("the broker takes no connection: {why}"))
        })?;
        let connection = Connection::over(stream, &options(), self.budget.clone()).await?;
        self.keep(owner, connection.clone());
        Ok(connection)
    }

    /// Returns a link to another broker, for exclusive use as with [`Links::take`].
    pub async fn take_remote(
        &self,
        address: &str,
        Identity { security, digest }: &Identity,
        fetches: bool,
    ) -> Result<Connection, ClientError> {
        let way = Way::Remote { address: address.to_owned(), digest: digest.clone() };
        let owner = Owner { way, fetches };
        if let Some(connection) = self.unused(&owner) {
            return Ok(connection);
        }
        let budget = self.budget.clone();
        let connection = Connection::open_within(address, &options(), security, budget).await?;
        self.keep(owner, connection.clone());
        Ok(connection)
    }

    /// Removes idle and closed links from the pool. A removed link that is in use closes when its
    /// request ends.
    pub fn sweep(&self) {
        self.kept().retain(|_, links| {
            links.retain(|it| it.taken.elapsed() < IDLE_MAX && !it.connection.is_closed());
            !links.is_empty()
        });
    }

    /// Returns the first unused link, so that the extra links of a burst reach their idle timeout.
    fn unused(&self, owner: &Owner) -> Option<Connection> {
        let mut kept = self.kept();
        let link = kept.get_mut(owner)?.iter_mut().find(|it| it.connection.is_unused())?;
        link.taken = Instant::now();
        Some(link.connection.clone())
    }

    fn keep(&self, owner: Owner, connection: Connection) {
        let mut kept = self.kept();
        if kept.values().map(Vec::len).sum::<usize>() < LINKS_KEPT_MAX {
            kept.entry(owner).or_default().push(Link { connection, taken: Instant::now() });
        }
    }

    fn kept(&self) -> MutexGuard<'_, HashMap<Owner, Vec<Link>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn options() -> ConnectionOptions {
    let client_id = CLIENT_ID.to_owned();
    let connect_timeout = CONNECT_TIMEOUT;
    ConnectionOptions { client_id, connect_timeout, ..ConnectionOptions::default() }
}
