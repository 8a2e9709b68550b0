//! Finds a broker that reaches the active controller, and asks for the quorum through it.
//!
//! A broker that is cut off from the controllers goes on answering from old metadata, and a broker
//! that hangs still accepts connections. So the attempts overlap, and the first broker that
//! describes the quorum wins.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep};

use super::{REQUEST_TIMEOUT, with_timeout, with_timeout_of};
use crate::cli::args::Bootstrap;
use crate::cli::health::HEAD_START;
use crate::client::{Client, ClientError, ClientOptions, Cluster, Security};
use crate::monitor::quorum::{Progress, Quorum};
use crate::wire::cluster::DescribedQuorum;
use crate::wire::error::ErrorCode;

/// The time in which a node must fetch the metadata log to show that it is running.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(4);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(250);

/// The addresses and the login, which are read once because they may come from a pipe.
pub struct Access {
    bootstrap: String,
    options: ClientOptions,
    security: Security,
}

/// A client of one broker, and the quorum as seen through that broker.
pub struct Contact {
    pub client: Client,
    pub quorum: Quorum,
    /// The time limit of a request that the broker relays to the controller. Each such request
    /// opens a connection, so the limit includes the time that the first connection took.
    pub relay_timeout: Duration,
}

/// A completed step of the attempt with one broker.
enum Event {
    /// The broker has sent its metadata. The quorum of the contact is still unknown.
    Connected(Contact, Cluster),
    /// The request for the quorum has succeeded or failed, and the contact has the outcome.
    QuorumRequested(Contact),
}

impl Access {
    pub fn of(server: &Bootstrap) -> Result<Access, ClientError> {
        let (options, security) = server.settings()?;
        Ok(Access { bootstrap: server.bootstrap.clone(), options, security })
    }

    /// Tries the bootstrap addresses and the brokers that they name. If no broker reaches an active
    /// controller, the contact is the first broker that responded.
    pub async fn contact(&self) -> Result<Contact, ClientError> {
        let mut events = FuturesUnordered::new();
        let mut tried_addresses = BTreeSet::new();
        // Each address gets a head start on the next address in the list.
        for (address, position) in self.bootstrap.split(',').map(str::trim).zip(0..) {
            tried_addresses.insert(address.to_owned());
            events.push(self.connect(address.to_owned(), HEAD_START * position).boxed_local());
        }

        let mut first_cluster_id = None;
        let mut fallback = None;
        let mut failure: Option<ClientError> = None;
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Connected(contact, cluster)) => {
                    // On this host, an advertised address may lead to another cluster.
                    let expected_id = first_cluster_id.get_or_insert_with(|| cluster.id.clone());
                    if cluster.id != *expected_id {
                        continue;
                    }
                    events.push(request_quorum(contact).boxed_local());
                    for broker in cluster.brokers {
                        let is_new = tried_addresses.insert(broker.address.clone());
                        if is_new {
                            events.push(self.connect(broker.address, HEAD_START * 2).boxed_local());
                        }
                    }
                }
                Ok(Event::QuorumRequested(contact)) => {
                    if !matches!(contact.quorum, Quorum::Silent(_)) {
                        return Ok(contact);
                    }
                    fallback.get_or_insert(contact);
                }
                Err(error) => {
                    // A broker's refusal, such as of the login, says more than a dead address.
                    let has_refusal = failure.as_ref().and_then(ClientError::code).is_some();
                    if !has_refusal {
                        failure = Some(error);
                    }
                }
            }
        }
        fallback.ok_or_else(|| failure.expect("each address has answered or failed"))
    }

    async fn connect(&self, address: String, delay: Duration) -> Result<Event, ClientError> {
        sleep(delay).await;
        let options = self.options.clone();
        let security = self.security.clone();
        let start = Instant::now();
        let client = Client::connect_secured(&address, options, security).await?;
        let relay_timeout = REQUEST_TIMEOUT + start.elapsed();

        let subject = format!("metadata at {address}");
        let cluster = with_timeout(&subject, client.metadata(Some(&[]))).await?;
        let contact = Contact { client, quorum: Quorum::Unknown, relay_timeout };
        Ok(Event::Connected(contact, cluster))
    }
}

impl Contact {
    /// Polls the quorum until the voters and `brokers` have fetched the metadata log again, or
    /// until [`CONFIRMATION_WAIT_MAX`] has passed.
    pub async fn confirmed_quorum(&self, brokers: &[i32]) -> Quorum {
        let mut baseline = match &self.quorum {
            Quorum::Led(progress) => progress.clone(),
            other => return other.clone(),
        };
        let mut deadline = Instant::now() + CONFIRMATION_WAIT_MAX;
        let nodes: Vec<i32> = baseline.fetching_voters().chain(brokers.iter().copied()).collect();
        let mut has_failed_over = false;
        loop {
            let response = match describe_quorum(self).await {
                Ok(response) => response,
                Err(quorum) => return quorum,
            };
            if response.leader.0 != baseline.leader() {
                if has_failed_over {
                    return Quorum::Silent("the active controller keeps changing".to_owned());
                }
                has_failed_over = true;
                // The new leader has another clock, and the nodes have yet to find it.
                baseline = Progress::of(response.clone());
                deadline = Instant::now() + CONFIRMATION_WAIT_MAX;
            }

            let progress = baseline.followed_by(response);
            let have_all_fetched = nodes.iter().all(|&node| progress.is_current(node));
            if have_all_fetched || deadline <= Instant::now() {
                return Quorum::Led(progress);
            }
            sleep(CONFIRMATION_PAUSE).await;
        }
    }
}

async fn request_quorum(contact: Contact) -> Result<Event, ClientError> {
    let quorum = match describe_quorum(&contact).await {
        Ok(response) => Quorum::Led(Progress::of(response)),
        Err(quorum) => quorum,
    };
    Ok(Event::QuorumRequested(Contact { quorum, ..contact }))
}

/// Returns the active controller's response. The error is the state that says why there is none.
async fn describe_quorum(contact: &Contact) -> Result<DescribedQuorum, Quorum> {
    let request = contact.client.quorum();
    match with_timeout_of(contact.relay_timeout, "the quorum", request).await {
        Ok(Some(response)) => Ok(response),
        Ok(None) => Err(Quorum::Unknown),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Err(Quorum::Denied)
        }
        Err(error) => Err(Quorum::Silent(error.to_string())),
    }
}
