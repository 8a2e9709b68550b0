//! FindCoordinator (10), versions 0 to 6.
//!
//! - A key belongs to a partition of an internal topic, whose leader is the key's coordinator. The
//!   topic is created when a client first asks. In a cluster the response is
//!   COORDINATOR_NOT_AVAILABLE until the topic has leaders, as in Kafka. A standalone broker names
//!   itself at once.
//! - A key may be empty, as in Kafka.
//! - Keys of share partitions are looked up from version 6 on, and only for brokers.
//! - A key that is not for a group, a transaction or a share partition gets INVALID_REQUEST.
//!
//! From version 4 on a request has many keys, each with a response of its own.

use std::rc::Rc;

use kafka_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use kafka_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};

use crate::broker::api::caller::Caller;
use crate::broker::api::topology::Topology;
use crate::broker::api::{broker_id, text};
use crate::broker::authorization::Resource;
use crate::broker::cluster::automatic_topics;
use crate::broker::coordinator_routing::ensure_internal_topic;
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::coordinator::partition_for;
use crate::format::acl::Operation;
use crate::format::id;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::topics::NodeEndpoint;

/// First version with a list of keys.
const KEYS_FROM: i16 = 4;

// The types of keys.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// First version with keys of share partitions.
const SHARE_FROM: i16 = 6;

/// Answers a request.
pub async fn respond(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    request: FindCoordinatorRequest,
    version: i16,
) -> FindCoordinatorResponse {
    broker.served().await;
    if version >= KEYS_FROM {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            coordinators.push(coordinator(broker, caller, request.key_type, version, key).await);
        }
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }

    let coordinator = coordinator(broker, caller, request.key_type, version, request.key).await;
    let is_unavailable = coordinator.error_code == ErrorCode::CoordinatorNotAvailable.to_wire();
    let message = if coordinator.error_code == ErrorCode::None.to_wire() {
        // In the versions with a single key, Kafka sends a message even without an error.
        Some(text("NONE"))
    } else if is_unavailable && broker.shared.cluster.is_some() {
        Some(text("The coordinator is not available."))
    } else if request.key_type == SHARE {
        Some(text("share keys need version 6"))
    } else if coordinator.error_message.as_deref() == Some("") {
        Some(text("Authorization failed."))
    } else {
        coordinator.error_message
    };
    FindCoordinatorResponse::default()
        .with_error_code(coordinator.error_code)
        .with_error_message(message)
        .with_node_id(coordinator.node_id)
        .with_host(coordinator.host)
        .with_port(coordinator.port)
}

fn coordinator_kind(key_type: i8) -> Result<Kind, Refusal> {
    match key_type {
        GROUP => Ok(Kind::Groups),
        TRANSACTION => Ok(Kind::Transactions),
        SHARE => Ok(Kind::ShareState),
        other => {
            let message = format!("coordinators of kind {other} are not supported");
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    }
}

/// Builds the response for one key.
async fn coordinator(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    key_type: i8,
    version: i16,
    key: StrBytes,
) -> Coordinator {
    if let Err(code) = check_key(caller, key_type, version, &key) {
        return no_coordinator(key, &Refusal::new(code, ""));
    }

    let endpoint = match coordinator_kind(key_type) {
        Ok(kind) if broker.shared.cluster.is_some() => {
            match leader_endpoint(broker, caller, kind, &key) {
                Ok(endpoint) => Ok(endpoint),
                // Unlike the refusals below, this one is not logged.
                Err(unavailable) => return no_coordinator(key, &unavailable),
            }
        }
        Ok(kind) => standalone_endpoint(broker, caller, kind).await,
        Err(refusal) => Err(refusal),
    };
    match endpoint {
        Ok(NodeEndpoint { id, host, port, .. }) => Coordinator::default()
            .with_key(key)
            .with_node_id(broker_id(id))
            .with_host(text(&host))
            .with_port(i32::from(port))
            .with_error_message(Some(text(""))),
        Err(refusal) => {
            broker
                .log_client_fault(|| format!("FindCoordinator for {:?}: {refusal}", key.as_str()));
            no_coordinator(key, &refusal)
        }
    }
}

/// Checks the caller's right to look up a key, and the form of a share partition's key.
fn check_key(caller: Caller<'_>, key_type: i8, version: i16, key: &str) -> Result<(), ErrorCode> {
    match key_type {
        GROUP => caller.check(Operation::Describe, Resource::Group(key)),
        TRANSACTION => caller.check(Operation::Describe, Resource::TransactionalId(key)),
        SHARE if version < SHARE_FROM => Err(ErrorCode::InvalidRequest),
        SHARE => {
            caller.check(Operation::ClusterAction, Resource::Cluster)?;
            if is_share_key(key) { Ok(()) } else { Err(ErrorCode::InvalidRequest) }
        }
        _ => Ok(()),
    }
}

/// Whether the key has the form `GROUP:TOPIC_ID:PARTITION`. The group may contain colons.
fn is_share_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    parts.next().is_some_and(|number| number.parse::<i32>().is_ok())
        && parts.next().is_some_and(|topic| id::decode(topic).is_ok())
        && parts.next().is_some_and(|group| !group.trim().is_empty())
}

/// The broker that leads the key's partition of an internal topic.
fn leader_endpoint(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    kind: Kind,
    key: &str,
) -> Result<NodeEndpoint, Refusal> {
    let unavailable = |why: String| Refusal::new(ErrorCode::CoordinatorNotAvailable, why);
    let image = broker.image_for_clients();
    let topic = image.topic(kind.topic_name());
    let Some(topic) = topic.filter(|topic| topic.partition_count() > 0) else {
        automatic_topics::create_internal(broker, kind);
        let reason = automatic_topics::lack_of_brokers(broker, kind).unwrap_or_default();
        return Err(unavailable(reason));
    };

    let partition = partition_for(key, topic.partition_count());
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    let leader =
        topic.registration(partition).and_then(|state| topology.live_endpoint(state.leader));
    leader.ok_or_else(|| {
        let name = kind.topic_name();
        unavailable(format!("{name}-{partition} has no leader; start the brokers that have it"))
    })
}

fn no_coordinator(key: StrBytes, refusal: &Refusal) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id((-1).into())
        .with_port(-1)
        .with_error_code(refusal.code.to_wire())
        .with_error_message(Some(text(&refusal.message)))
}

/// A standalone broker is the coordinator of every key, once the internal topic exists.
async fn standalone_endpoint(
    broker: &BrokerShard,
    caller: Caller<'_>,
    kind: Kind,
) -> Result<NodeEndpoint, Refusal> {
    ensure_internal_topic(broker, kind).await?;
    Ok(broker.shared.endpoint(caller.connection).clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_keys() {
        let code = |key_type| coordinator_kind(key_type).map_err(|refusal| refusal.code);
        assert_eq!(code(0), Ok(Kind::Groups));
        assert_eq!(code(1), Ok(Kind::Transactions));
        assert_eq!(code(2), Ok(Kind::ShareState));
        assert_eq!(code(3), Err(ErrorCode::InvalidRequest));
    }
}
