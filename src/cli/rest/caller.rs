//! The sender of a request, and the Kafka client that acts for it.
//!
//! In a cluster each request is authorized twice. This broker checks the ACLs with the caller's
//! address, which other brokers don't see. The leader checks them too, because the port logs in at
//! the leader's listener of the same name with the caller's credentials. So no caller gets this
//! broker's rights.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use super::error::RestError;
use super::gateway::{Gateway, Shared};
use super::links::CLIENT_ID;
use super::login::{Identity, Login};
use crate::broker::state::write_rules::WriteRules;
use crate::client::{
    Client, ClientError, ClientOptions, Connect, Connection, FetchFrom, FetchLimits, encode_fetch,
};
use crate::format::names::TopicName;

/// The timeout of one call to the broker. Telegraf waits 5 s for a response.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The longest delay that a quota may cause. A request that would wait longer is refused.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(3);

/// The sender of an admitted request. This is an axum extractor, and cheap to clone.
#[derive(Clone)]
pub struct Caller {
    pub(super) shared: Arc<Shared>,
    pub(super) login: Arc<Login>,
    /// The caller's credentials for other brokers; `None` in standalone mode, and after a login by
    /// client certificate.
    pub(super) identity: Option<Identity>,
    pub(super) peer: SocketAddr,
    /// Whether the request reads records.
    pub(super) reads_records: bool,
}

/// The effect of a client's metadata request on a topic that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MissingTopics {
    Report,
    Create,
}

impl Caller {
    /// Returns a Kafka client with the caller's principal and address. The client occupies a
    /// connection until it is dropped, so a request should get only one.
    ///
    /// # Errors
    /// 401 if the login is no longer valid; 503 if a connection limit is reached.
    pub async fn client(&self) -> Result<Client, RestError> {
        self.connect(MissingTopics::Report).await
    }

    /// Returns a Kafka client whose metadata requests create missing topics, if the broker allows
    /// that.
    ///
    /// # Errors
    /// As [`Caller::client`].
    pub async fn creating_client(&self) -> Result<Client, RestError> {
        self.connect(MissingTopics::Create).await
    }

    /// Asks the broker whether the caller may write to a topic, and which records the topic
    /// accepts.
    pub(super) async fn write_rules(&self, topic: &TopicName) -> WriteRules {
        let principal = self.login.principal.clone();
        let peer = self.peer.ip();
        self.shared.broker.write_rules(topic.clone(), principal, peer).await
    }

    /// Fails if the port can't log in at other brokers as this caller. Local partitions are refused
    /// too, or the response would change with every leader election.
    pub(super) fn check_cluster_login(&self) -> Result<(), RestError> {
        if self.shared.to_brokers.is_some() && self.identity.is_none() {
            return Err(RestError::forbidden(format!(
                "{} has logged in by a client certificate, which this port can't show to other \
                 brokers; name a listener with SASL in uringlog.rest.listener",
                self.login.principal
            )));
        }
        Ok(())
    }

    /// Fails unless this broker's ACLs let the caller read the topic from the caller's address.
    pub(super) async fn check_read(&self, client: &Client, topic: &str) -> Result<(), RestError> {
        let principal = self.login.principal.clone();
        let peer = self.peer.ip();
        let may_read = self.shared.broker.may_read(topic.to_owned(), principal, peer).await;
        let may_read = may_read.ok_or_else(|| RestError::unavailable("the server is stopping"))?;
        if may_read {
            return Ok(());
        }

        // An empty Fetch makes the broker log and count the denial, as it does for a Kafka client.
        let from = FetchFrom { topic: topic.to_owned(), partition: -1, offset: 0, bytes_max: 0 };
        let link = client.any_connection().await?;
        let limits = FetchLimits { wait_max_ms: 0, ..FetchLimits::default() };
        link.exchange(encode_fetch(&link, &[from], limits)?).await?;
        Err(self.read_denied(topic))
    }

    /// Returns the 403 for a caller who may not read the topic.
    pub(super) fn read_denied(&self, topic: &str) -> RestError {
        let principal = &self.login.principal;
        RestError::forbidden(format!("{principal} lacks the right Read on topic {topic}"))
    }

    /// Waits until the caller's producer quota no longer throttles. The Kafka port mutes the
    /// connection instead. Here that would stop a request between two of its batches, and leave
    /// the caller's other links (see [`super::links`]) unthrottled.
    pub(super) async fn await_quota(&self) -> Result<(), RestError> {
        let mut time_left = QUOTA_WAIT_MAX;
        loop {
            let wait = self.shared.broker.producer_wait(&self.login.principal, CLIENT_ID);
            if wait.is_zero() {
                return Ok(());
            }
            if time_left < wait {
                let ms = wait.as_millis();
                let message = format!("over the quota producer_byte_rate; try again in {ms} ms");
                return Err(RestError::unavailable(message).retry_after(wait));
            }
            time_left -= wait;
            tokio::time::sleep(wait).await;
        }
    }

    async fn connect(&self, missing_topics: MissingTopics) -> Result<Client, RestError> {
        self.login.check()?;
        let link = self.local_link().await?;

        // In a cluster the client calls this function when it needs a connection to a leader.
        let connect = self.identity.clone().map(|identity| {
            let caller = self.clone();
            let link = link.clone();
            Connect(Box::new(move |address| {
                Box::pin(caller.clone().link_to(address, identity.clone(), link.clone()))
            }))
        });
        let options = ClientOptions {
            timeout: CALL_TIMEOUT,
            retry_pause: RETRY_PAUSE,
            auto_create: missing_topics == MissingTopics::Create,
            ..Default::default()
        };
        Ok(Client::over(link, connect, options))
    }

    /// Returns a link to the broker in this process.
    async fn local_link(&self) -> Result<Connection, RestError> {
        let principal = self.login.principal.clone();
        self.shared.links.take(&self.shared.broker, principal, self.peer, self.reads_records).await
    }

    /// Returns a link to the leader at `address`. `metadata_link` leads to this broker.
    async fn link_to(
        self,
        address: String,
        identity: Identity,
        metadata_link: Connection,
    ) -> Result<Connection, ClientError> {
        if address != self.shared.broker.address() {
            return self.shared.links.take_remote(&address, &identity, self.reads_records).await;
        }
        if !self.reads_records {
            return Ok(metadata_link);
        }
        // A fetch that waits at this broker gets a link of its own, so that it doesn't delay the
        // metadata requests that are needed to read from other leaders.
        let link = self.local_link().await;
        link.map_err(|why| ClientError::Connect { address, source: io::Error::other(why) })
    }
}

impl FromRequestParts<Gateway> for Caller {
    type Rejection = RestError;

    async fn from_request_parts(parts: &mut Parts, _: &Gateway) -> Result<Caller, RestError> {
        Ok(parts.extensions.get::<Caller>().cloned().expect("admission comes before the routes"))
    }
}
