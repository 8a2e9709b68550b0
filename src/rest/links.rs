//! Links: connections to the broker inside the process, and to the others of its cluster, kept for
//! the next request.
//!
//! A link serves one request at a time, because the broker answers a connection in order and a
//! long poll would hold up everything after it. So there are about as many as requests at a time.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::error::RestError;
use super::login::Identity;
use crate::client::{ClientError, Connection, ConnectionOptions, ReceiveBudget};
use crate::server::in_process::InProcess;

/// As quotas and logs know the port.
pub(super) const CLIENT_ID: &str = "uringlog-rest";

/// Short, since a link counts against the limits of its address.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// Further links are closed after their request.
const LINKS_KEPT_MAX: usize = 1024;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The requests that may use the same link.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Owner {
    way: Way,
    /// The consumer's quota mutes such links, which must not delay the same client's writes.
    fetches: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Way {
    InProcess {
        principal: Arc<str>,
        peer: IpAddr,
    },
    /// To another broker, with the credentials that have this digest.
    Remote {
        address: String,
        digest: Vec<u8>,
    },
}

struct Link {
    connection: Connection,
    taken: Instant,
}

/// The links that are kept, in use or not.
pub(super) struct Links {
    kept: Mutex<HashMap<Owner, Vec<Link>>>,
    /// A new batch answers all its followers at once, and none of them has reserved memory for it.
    budget: ReceiveBudget,
}

impl Links {
    /// With the bytes of large answers that may be on their way at once.
    pub fn new(receiving_bytes_max: usize) -> Links {
        Links { kept: Mutex::default(), budget: ReceiveBudget::new(receiving_bytes_max) }
    }

    /// A link that nobody else gets until all its clones are dropped and its answers have come.
    pub async fn take(
        &self,
        broker: &InProcess,
        (principal, peer): (Arc<str>, SocketAddr),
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

    /// The same to another broker.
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

    /// Closes those that have had no request for a while. One in use ends with its request.
    pub fn sweep(&self) {
        self.kept().retain(|_, links| {
            links.retain(|it| it.taken.elapsed() < IDLE_MAX && !it.connection.is_closed());
            !links.is_empty()
        });
    }

    /// Always the first, so that the others of a burst run out.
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
    let (client_id, connect_timeout) = (CLIENT_ID.to_owned(), CONNECT_TIMEOUT);
    ConnectionOptions { client_id, connect_timeout, ..ConnectionOptions::default() }
}
