//! Relays the clients' requests that only the active controller can answer. They travel in an
//! Envelope with the client's principal and address, by which the controller authorizes them.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use crate::broker::cluster::tiering_hint;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::{BrokerShard, CONTROLLER_WAIT_MAX};
use crate::net::ConnectionInfo;
use crate::wire::cluster::{AlterConfigs, AlteredResource, Call, Envelope, Origin};
use crate::wire::error::ErrorCode;

/// The client on whose behalf a request is sent.
#[derive(Clone, Debug)]
pub struct Requester {
    principal: Arc<str>,
    address: IpAddr,
}

impl Requester {
    /// The client of a connection.
    pub fn of(connection: &ConnectionInfo) -> Requester {
        Requester { principal: connection.principal(), address: connection.peer.ip() }
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        let (principal_type, principal_name) = self.principal.split_once(':').unwrap_or_default();
        Origin { principal_type, principal_name, address: self.address }
    }
}

/// Relays a request's header and body, and returns the header and body of the response.
///
/// # Errors
/// REQUEST_TIMED_OUT, UNSUPPORTED_VERSION when the controller lacks the request's version, or
/// UNKNOWN_SERVER_ERROR.
pub async fn send(
    broker: &BrokerShard,
    requester: &Requester,
    request: &[u8],
) -> Result<Bytes, Refusal> {
    let envelope = Envelope { request, origin: requester.origin() };
    let response = call(broker, &envelope).await?;
    response.map_err(envelope_refusal)
}

/// Asks the controller to change configs, or with `is_trial` only to validate the change. Returns
/// one outcome for each resource.
pub async fn alter_configs(
    broker: &BrokerShard,
    requester: &Requester,
    resources: &[AlteredResource],
    is_incremental: bool,
    is_trial: bool,
) -> Vec<Result<(), Refusal>> {
    let request = AlterConfigs { resources, is_incremental, is_trial, origin: requester.origin() };
    let outcomes = match call(broker, &request).await {
        Ok(Ok(outcomes)) => outcomes,
        Ok(Err(code)) => return vec![Err(envelope_refusal(code)); resources.len()],
        Err(refusal) => return vec![Err(refusal); resources.len()],
    };

    let mut by_resource = HashMap::with_capacity(outcomes.len());
    for outcome in &outcomes {
        let (kind, name) = &outcome.resource;
        by_resource.insert((*kind, name.as_str()), outcome);
    }
    let outcome_of = |resource: &AlteredResource| {
        let Some(outcome) = by_resource.get(&(resource.kind, resource.name.as_str())) else {
            return Err(Refusal::new(ErrorCode::UnknownServerError, "the controller left it out"));
        };
        if outcome.error.is_none() {
            return Ok(());
        }
        Err(Refusal::new(outcome.error, tiering_hint::amend(&outcome.message)))
    };
    resources.iter().map(outcome_of).collect()
}

/// Sends a request to the active controller, and waits for at most [`CONTROLLER_WAIT_MAX`].
pub(super) async fn call<C: Call>(
    broker: &BrokerShard,
    request: &C,
) -> Result<C::Response, Refusal> {
    let cluster = broker.shared.cluster.as_deref().expect("only a member relays");
    let deadline = Instant::now() + CONTROLLER_WAIT_MAX;
    // The call is boxed, since its state is large and every request's future would carry it.
    Box::pin(broker.controller_calls.relayed.call(cluster, request, deadline)).await
}

/// Translates the error code of an Envelope. Such an error is this broker's fault, so the client
/// must not get a code that seems to be about its own request or rights.
pub(super) fn envelope_refusal(code: ErrorCode) -> Refusal {
    let remedy = match code {
        ErrorCode::ClusterAuthorizationFailed => ": this broker's principal needs CLUSTER_ACTION",
        _ => "",
    };
    let message = format!("the controller refuses the forwarded request with {code}{remedy}");
    match code {
        ErrorCode::UnsupportedVersion => Refusal::new(code, message),
        _ => Refusal::new(ErrorCode::UnknownServerError, message),
    }
}
