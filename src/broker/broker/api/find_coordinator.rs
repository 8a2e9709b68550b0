//! FindCoordinator (10), versions 0 to 6.
//!
//! - A key belongs to a partition of an internal topic, whose leader coordinates it. The topic is
//!   made when somebody first asks. In a cluster the response is COORDINATOR_NOT_AVAILABLE until it
//!   has leaders, as Kafka's is; a standalone broker names itself at once.
//! - A key may be empty, as in Kafka.
//! - Keys of share partitions are looked up from version 6 on, and only for brokers.
//!   Any other kind is INVALID_REQUEST.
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
    let found = coordinator(broker, caller, request.key_type, version, request.key).await;
    // Before there were several keys Kafka named the lack of an error, too.
    let message = match found.error_code {
        0 => Some(text("NONE")),
        code if code == ErrorCode::CoordinatorNotAvailable.to_wire()
            && broker.shared.cluster.is_some() =>
        {
            Some(text("The coordinator is not available."))
        }
        _ if request.key_type == SHARE => Some(text("share keys need version 6")),
        _ if found.error_message.as_deref() == Some("") => Some(text("Authorization failed.")),
        _ => found.error_message,
    };
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

fn kind(wire: i8) -> Result<Kind, Refusal> {
    match wire {
        GROUP => Ok(Kind::Groups),
        TRANSACTION => Ok(Kind::Transactions),
        SHARE => Ok(Kind::ShareState),
        other => {
            let message = format!("coordinators of kind {other} are not supported");
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
    }
}

async fn coordinator(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    key_type: i8,
    version: i16,
    key: StrBytes,
) -> Coordinator {
    let is_member = broker.shared.cluster.is_some();
    let right = match key_type {
        GROUP => caller.check(Operation::Describe, Resource::Group(&key)),
        TRANSACTION => caller.check(Operation::Describe, Resource::TransactionalId(&key)),
        SHARE if version < SHARE_FROM => Err(ErrorCode::InvalidRequest),
        SHARE => caller
            .check(Operation::ClusterAction, Resource::Cluster)
            .and(is_share_key(&key).then_some(()).ok_or(ErrorCode::InvalidRequest)),
        _ => Ok(()),
    };
    if let Err(code) = right {
        return nobody(key, &Refusal::new(code, ""));
    }
    let found = match kind(key_type) {
        Ok(kind) if is_member => match leader(broker, caller, kind, &key) {
            Ok(leader) => Ok(leader),
            Err(unavailable) => return nobody(key, &unavailable),
        },
        Ok(kind) => endpoint(broker, caller, kind).await,
        Err(refusal) => Err(refusal),
    };
    match found {
        Ok(NodeEndpoint { id, host, port, .. }) => Coordinator::default()
            .with_key(key)
            .with_node_id(broker_id(id))
            .with_host(text(&host))
            .with_port(i32::from(port))
            .with_error_message(Some(text(""))),
        Err(refused) => {
            broker
                .log_client_fault(|| format!("FindCoordinator for {:?}: {refused}", key.as_str()));
            nobody(key, &refused)
        }
    }
}

/// `GROUP:TOPIC_ID:PARTITION`, where the group may have colons too.
fn is_share_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    parts.next().is_some_and(|number| number.parse::<i32>().is_ok())
        && parts.next().is_some_and(|topic| id::decode(topic).is_ok())
        && parts.next().is_some_and(|group| !group.trim().is_empty())
}

/// The broker that leads the key's partition of an internal topic.
fn leader(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    kind: Kind,
    key: &str,
) -> Result<NodeEndpoint, Refusal> {
    let unavailable = |why: String| Refusal::new(ErrorCode::CoordinatorNotAvailable, why);
    let image = broker.image_for_clients();
    let Some(found) = image.topic(kind.topic_name()).filter(|it| 0 < it.partition_count()) else {
        automatic_topics::create_internal(broker, kind);
        return Err(unavailable(
            automatic_topics::lack_of_brokers(broker, kind).unwrap_or_default(),
        ));
    };
    let partition = partition_for(key, found.partition_count());
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    let leader = found.registration(partition).and_then(|state| topology.alive(state.leader));
    leader.ok_or_else(|| {
        let name = kind.topic_name();
        unavailable(format!("{name}-{partition} has no leader; start the brokers that have it"))
    })
}

fn nobody(key: StrBytes, refused: &Refusal) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id((-1).into())
        .with_port(-1)
        .with_error_code(refused.code.to_wire())
        .with_error_message(Some(text(&refused.message)))
}

async fn endpoint(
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
        let code = |wire| kind(wire).map_err(|refusal| refusal.code);
        assert_eq!(code(0), Ok(Kind::Groups));
        assert_eq!(code(1), Ok(Kind::Transactions));
        assert_eq!(code(2), Ok(Kind::ShareState));
        assert_eq!(code(3), Err(ErrorCode::InvalidRequest));
    }
}
