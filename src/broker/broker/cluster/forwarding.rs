//! Clients' requests that the active controller answers. They travel in an Envelope with the
//! client's principal and address, by which the controller authorizes them.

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

/// On whose behalf a request is sent.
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

/// Forwards a request's header and body, and gives those of the response.
///
/// # Errors
/// REQUEST_TIMED_OUT, UNSUPPORTED_VERSION when the controller lacks the request's version, or
/// UNKNOWN_SERVER_ERROR.
pub async fn forward(
    broker: &BrokerShard,
    requester: &Requester,
    request: &[u8],
) -> Result<Bytes, Refusal> {
    call(broker, &Envelope { request, origin: requester.origin() }).await?.map_err(refused)
}

/// Has the controller change configs, or with `is_trial` validate that; every resource is answered.
pub async fn alter_configs(
    broker: &BrokerShard,
    requester: &Requester,
    resources: &[AlteredResource],
    is_incremental: bool,
    is_trial: bool,
) -> Vec<Result<(), Refusal>> {
    let request = AlterConfigs { resources, is_incremental, is_trial, origin: requester.origin() };
    let outcomes = match call(broker, &request).await.and_then(|it| it.map_err(refused)) {
        Ok(outcomes) => outcomes,
        Err(refusal) => return vec![Err(refusal); resources.len()],
    };
    let by_resource: HashMap<_, _> =
        outcomes.iter().map(|it| ((it.resource.0, it.resource.1.as_str()), it)).collect();
    let outcome = |it: &AlteredResource| match by_resource.get(&(it.kind, it.name.as_str())) {
        Some(outcome) if outcome.error.is_none() => Ok(()),
        Some(outcome) => Err(Refusal::new(outcome.error, tiering_hint::amend(&outcome.message))),
        None => Err(Refusal::new(ErrorCode::UnknownServerError, "the controller left it out")),
    };
    resources.iter().map(outcome).collect()
}

pub(super) async fn call<C: Call>(
    broker: &BrokerShard,
    request: &C,
) -> Result<C::Response, Refusal> {
    let cluster = broker.shared.cluster.as_deref().expect("only a member forwards");
    let deadline = Instant::now() + CONTROLLER_WAIT_MAX;
    // Boxed, since the state of a call is large and every request's future would carry it.
    Box::pin(broker.controller_calls.forwarded.call(cluster, request, deadline)).await
}

/// The envelope's own error is this broker's fault, which the client must not take for its own.
pub(super) fn refused(code: ErrorCode) -> Refusal {
    let remedy = match code {
        ErrorCode::ClusterAuthorizationFailed => ": this broker's principal needs CLUSTER_ACTION",
        _ => "",
    };
    let message = format!("the controller refuses the forwarded request with {code}{remedy}");
    let is_told = code == ErrorCode::UnsupportedVersion;
    Refusal::new(if is_told { code } else { ErrorCode::UnknownServerError }, message)
}
