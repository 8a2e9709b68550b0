//! Sends a rare request to another broker, on a connection of its own.

use std::time::Duration;

use crate::broker::state::Shared;
use crate::client::{ClientError, ConnectionOptions, Peer, join_address};
use crate::format::kraft::BrokerRegistration;
use crate::wire::cluster::Call;

/// The longest wait for a response. Together with the time for connecting, it stays below the 30 s
/// after which clients give up.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The reason why a broker has not responded.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The broker has not registered the inter-broker listener, which has this name.
    #[error("it lacks the listener {0}")]
    NoListener(String),
    /// The connection or the request has failed.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Sends a request to a broker's inter-broker listener.
pub async fn call<C: Call>(
    shared: &Shared,
    broker: &BrokerRegistration,
    request: &C,
) -> Result<C::Response, CallError> {
    let config = shared.config.cluster.as_ref().expect("only a member calls other brokers");
    let membership = shared.cluster.as_ref().expect("only a member calls other brokers");
    let listener = &config.inter_broker_listener;
    let Some(endpoint) = broker.endpoint(listener) else {
        return Err(CallError::NoListener(listener.clone()));
    };

    let address = join_address(&endpoint.host, endpoint.port.into());
    let client_id = format!("broker-{}-settings", shared.node);
    let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
    let peer = Peer::open(&address, &options, &membership.to_brokers).await?;
    Ok(peer.call(request, RESPONSE_WAIT_MAX).await?)
}
