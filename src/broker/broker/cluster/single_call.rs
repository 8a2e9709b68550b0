//! A rare request to another broker, on a connection of its own.

use std::time::Duration;

use crate::broker::state::Shared;
use crate::client::{ConnectionOptions, Peer, join_address};
use crate::format::kraft::BrokerRegistration;
use crate::wire::cluster::Call;

/// With the time for connecting, this stays below the 30 s after which clients give up.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Sends a request to a broker's inter-broker listener. The error says why there is no response.
pub async fn call<C: Call>(
    shared: &Shared,
    broker: &BrokerRegistration,
    request: &C,
) -> Result<C::Response, String> {
    let member = shared.config.cluster.as_ref().zip(shared.cluster.as_ref());
    let (config, membership) = member.expect("only a member calls other brokers");
    let listener = &config.inter_broker_listener;
    let endpoint = broker.endpoint(listener);
    let endpoint = endpoint.ok_or_else(|| format!("it lacks the listener {listener}"))?;
    let address = join_address(&endpoint.host, endpoint.port.into());
    let client_id = format!("broker-{}-settings", shared.node);
    let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
    let peer = Peer::open(&address, &options, &membership.to_brokers).await;
    let peer = peer.map_err(|it| it.to_string())?;
    peer.call(request, RESPONSE_WAIT_MAX).await.map_err(|it| it.to_string())
}
