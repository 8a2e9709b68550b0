//! A connection to a broker whose cluster is known, with time limits on its requests.
//!
//! A broker answers in order, so a request may wait long for those before it. It is therefore
//! given up only after their limits have passed too, and while no response at all arrives.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::sides::{Channel, Description, Wanted};
use crate::client::ClientError;
use crate::forward::ANSWER_MS_MAX;

/// The time limit of connecting with TLS and a login, and of a request for metadata.
pub(super) const SETUP_TIME_MAX: Duration = Duration::from_secs(30);

/// The time limit of a small request to a leader.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_millis(ANSWER_MS_MAX);

/// The connection closes with its last reference.
pub(super) struct Link<C> {
    pub channel: C,
    pub address: String,
    /// The hub's cluster id, without white space.
    pub cluster_id: String,
    /// The number of responses that are due.
    calls: Cell<usize>,
    /// The time of the last response, or of the request that ended an idle time.
    heard_at: Cell<Instant>,
    /// The latest time limit among the requests since the last idle time.
    busy_until: Cell<Instant>,
}

impl<C: Channel> Link<C> {
    pub async fn open(network: &C::Network, address: &str) -> Result<Rc<Link<C>>, ClientError> {
        let mut link = Link {
            channel: C::open(network, address).await?,
            address: address.to_owned(),
            cluster_id: String::new(),
            calls: Cell::new(0),
            heard_at: Cell::new(Instant::now()),
            busy_until: Cell::new(Instant::now()),
        };
        // A position's metadata has the cluster id within one of its words.
        let cluster_id = link.describe(&[], false).await?.cluster.id.unwrap_or_default();
        link.cluster_id = cluster_id.replace(char::is_whitespace, "_");
        Ok(Rc::new(link))
    }

    /// Opens a link to the first of the addresses that answers, or returns the first one's error.
    pub async fn open_any(
        network: &C::Network,
        addresses: &[String],
    ) -> Result<Rc<Link<C>>, ClientError> {
        let mut first_error = None;
        for address in addresses {
            match Link::open(network, address).await {
                Ok(link) => return Ok(link),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.expect("there is a bootstrap server"))
    }

    /// Whether no response is due.
    pub fn is_idle(&self) -> bool {
        self.calls.get() == 0
    }

    /// The time for which the broker has left all requests unanswered.
    pub fn silence(&self) -> Duration {
        if self.is_idle() { Duration::ZERO } else { self.heard_at.get().elapsed() }
    }

    pub async fn describe(
        &self,
        topics: &[Wanted],
        may_create: bool,
    ) -> Result<Description, ClientError> {
        self.call(SETUP_TIME_MAX, self.channel.describe(topics, may_create)).await
    }

    /// Waits for a response, and closes the connection if none comes.
    pub async fn call<T>(
        &self,
        patience: Duration,
        response: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        if self.calls.replace(self.calls.get() + 1) == 0 {
            self.channel.set_waiting(true);
            self.heard_at.set(began);
            self.busy_until.set(began);
        }
        let mut deadline = self.busy_until.get().max(began + patience);
        self.busy_until.set(deadline);

        let mut response = std::pin::pin!(response);
        let outcome = loop {
            match timeout_at(deadline, &mut response).await {
                Ok(outcome) => break outcome,
                Err(_) if self.silence() < patience => deadline = self.heard_at.get() + patience,
                Err(_) => {
                    self.channel.close();
                    let what = format!("waiting for an answer of {}", self.address);
                    break Err(ClientError::Timeout { what, after: patience, last: String::new() });
                }
            }
        };
        self.heard_at.set(Instant::now());
        self.calls.update(|calls| calls - 1);
        if self.is_idle() {
            self.channel.set_waiting(false);
        }
        outcome
    }
}
