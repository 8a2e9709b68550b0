//! The sender of a request, and the Kafka client that acts for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use super::error::RestError;
use super::gateway::{Gateway, Shared};
use super::links::CLIENT_ID;
use super::login::Login;
use crate::broker::state::write_rules::WriteRules;
use crate::client::{Client, ClientOptions};
use crate::format::names::TopicName;

/// Of one call to the broker. Telegraf waits 5 s for an answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A client that would have to wait longer for its quota is refused.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(3);

/// Who has sent a request that was admitted; an extractor, and cheap to clone.
#[derive(Clone)]
pub struct Caller {
    pub(super) shared: Arc<Shared>,
    pub(super) login: Arc<Login>,
    pub(super) peer: SocketAddr,
    /// Whether the request reads records.
    pub(super) fetches: bool,
}

impl Caller {
    /// A Kafka client of this broker, as this principal and from this address. It has a connection
    /// to itself until it is dropped, so a request should ask once.
    ///
    /// # Errors
    /// 401 if the login has ended meanwhile; 503 at a limit of connections.
    pub async fn client(&self) -> Result<Client, RestError> {
        self.connect(false).await
    }

    /// The same for which asking for a topic creates it, if the broker allows that.
    ///
    /// # Errors
    /// As [`Caller::client`].
    pub async fn creating_client(&self) -> Result<Client, RestError> {
        self.connect(true).await
    }

    /// Whether it may write to a topic, and what the topic accepts.
    pub(super) async fn write_rules(&self, topic: &TopicName) -> WriteRules {
        let who = (self.login.principal.clone(), self.peer.ip());
        self.shared.broker.write_rules(topic.clone(), who).await
    }

    /// Waits until the producer's quota has paid for the writes so far. Muting a link, as the Kafka
    /// port does, would stop a request between two of its batches and leave other links free.
    pub(super) async fn await_quota(&self) -> Result<(), RestError> {
        let mut left = QUOTA_WAIT_MAX;
        loop {
            let wait = self.shared.broker.producer_wait(&self.login.principal, CLIENT_ID);
            if wait.is_zero() {
                return Ok(());
            }
            left = left.checked_sub(wait).ok_or_else(|| {
                let ms = wait.as_millis();
                let message = format!("over the quota producer_byte_rate; try again in {ms} ms");
                RestError::unavailable(message).retry_after(wait)
            })?;
            tokio::time::sleep(wait).await;
        }
    }

    async fn connect(&self, auto_create: bool) -> Result<Client, RestError> {
        let Shared { broker, links, .. } = &*self.shared;
        self.login.check(broker)?;
        let who = (self.login.principal.clone(), self.peer);
        let link = links.take(broker, who, self.fetches).await?;
        let options = ClientOptions {
            timeout: CALL_TIMEOUT,
            retry_pause: RETRY_PAUSE,
            auto_create,
            ..Default::default()
        };
        Ok(Client::over(link, options))
    }
}

impl FromRequestParts<Gateway> for Caller {
    type Rejection = RestError;

    async fn from_request_parts(parts: &mut Parts, _: &Gateway) -> Result<Caller, RestError> {
        Ok(parts.extensions.get::<Caller>().cloned().expect("admission comes before the routes"))
    }
}
