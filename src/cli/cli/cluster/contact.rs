//! Finds a broker that reaches the active controller, and asks for the quorum through it.
//!
//! A broker that is cut off from the controllers goes on answering from old metadata, and one that
//! hangs accepts connections. So the attempts overlap, and the first to bring the quorum wins.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep};

use super::{PATIENCE, within, within_limit};
use crate::cli::args::Bootstrap;
use crate::cli::health::HEAD_START;
use crate::client::{Client, ClientError, ClientOptions, Cluster, Security};
use crate::monitor::quorum::{Progress, Quorum};
use crate::wire::cluster::DescribedQuorum;
use crate::wire::error::ErrorCode;

/// How long the nodes have to show by a fetch of the metadata log that they run.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(4);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(250);

/// The addresses and the login, which are read once because they may come from a pipe.
pub struct Access {
    bootstrap: String,
    options: ClientOptions,
    security: Security,
}

/// A broker, and the quorum as seen through it.
pub struct Contact {
    pub client: Client,
    pub quorum: Quorum,
    /// The time limit of a forwarded request. Each opens a connection, so the limit includes the
    /// time that the first connection took.
    pub patience: Duration,
}

enum Event {
    Connected(Contact, Cluster),
    Asked(Contact),
}

impl Access {
    pub fn of(server: &Bootstrap) -> Result<Access, ClientError> {
        let (options, security) = server.settings()?;
        Ok(Access { bootstrap: server.bootstrap.clone(), options, security })
    }

    /// If no broker reaches an active controller, the contact is the first broker that answered.
    pub async fn contact(&self) -> Result<Contact, ClientError> {
        let mut events = FuturesUnordered::new();
        let mut tried = BTreeSet::new();
        for (address, place) in self.bootstrap.split(',').map(str::trim).zip(0..) {
            tried.insert(address.to_owned());
            events.push(self.connect(address.to_owned(), place).boxed_local());
        }
        let mut cluster_id = None;
        let mut fallback = None;
        let mut failure = None::<ClientError>;
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Connected(contact, Cluster { id, brokers, .. })) => {
                    // From here, an advertised address may lead to another cluster.
                    if *cluster_id.get_or_insert_with(|| id.clone()) != id {
                        continue;
                    }
                    events.push(ask(contact).boxed_local());
                    for broker in brokers.into_iter().filter(|it| tried.insert(it.address.clone()))
                    {
                        events.push(self.connect(broker.address, 2).boxed_local());
                    }
                }
                Ok(Event::Asked(it)) if matches!(it.quorum, Quorum::Silent(_)) => {
                    fallback.get_or_insert(it);
                }
                Ok(Event::Asked(contact)) => return Ok(contact),
                // A refused login says more than a dead address.
                Err(error) => failure = failure.filter(|it| it.code().is_some()).or(Some(error)),
            }
        }
        fallback.ok_or_else(|| failure.expect("each address has answered or failed"))
    }

    /// `place` is the number of head starts that other addresses get.
    async fn connect(&self, address: String, place: u32) -> Result<Event, ClientError> {
        sleep(HEAD_START * place).await;
        let options = self.options.clone();
        let security = self.security.clone();
        let start = Instant::now();
        let client = Client::connect_secured(&address, options, security).await?;
        let patience = PATIENCE + start.elapsed();
        let cluster = within(&format!("metadata at {address}"), client.metadata(Some(&[]))).await?;
        Ok(Event::Connected(Contact { client, quorum: Quorum::Unknown, patience }, cluster))
    }
}

impl Contact {
    /// Asks again until the voters and these brokers have fetched anew, or their time is over.
    pub async fn confirmed_quorum(&self, brokers: &[i32]) -> Quorum {
        let Quorum::Led(mut first) = self.quorum.clone() else { return self.quorum.clone() };
        let mut deadline = Instant::now() + CONFIRMATION_WAIT_MAX;
        let awaited = Vec::from_iter(first.fetching_voters().chain(brokers.iter().copied()));
        let mut has_failed_over = false;
        loop {
            let response = match describe(self).await {
                Ok(response) => response,
                Err(quorum) => return quorum,
            };
            if response.leader.0 != first.leader() {
                if std::mem::replace(&mut has_failed_over, true) {
                    return Quorum::Silent("the active controller keeps changing".to_owned());
                }
                // The new leader has another clock, and the nodes have yet to find it.
                first = Progress::of(response.clone());
                deadline = Instant::now() + CONFIRMATION_WAIT_MAX;
            }
            let progress = first.followed_by(response);
            if awaited.iter().all(|it| progress.is_current(*it)) || deadline <= Instant::now() {
                return Quorum::Led(progress);
            }
            sleep(CONFIRMATION_PAUSE).await;
        }
    }
}

async fn ask(contact: Contact) -> Result<Event, ClientError> {
    let quorum = match describe(&contact).await {
        Ok(response) => Quorum::Led(Progress::of(response)),
        Err(quorum) => quorum,
    };
    Ok(Event::Asked(Contact { quorum, ..contact }))
}

/// The active controller's response, or the state that stands for its absence.
async fn describe(contact: &Contact) -> Result<DescribedQuorum, Quorum> {
    match within_limit(contact.patience, "the quorum", contact.client.quorum()).await {
        Ok(response) => response.ok_or(Quorum::Unknown),
        Err(it) if it.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Err(Quorum::Denied),
        Err(error) => Err(Quorum::Silent(error.to_string())),
    }
}
