//! DescribeCluster (60), versions 0 to 2: lists the brokers. From version 2 on, a request may ask
//! for the fenced brokers too.
//!
//! From version 1 on, a request asks for either brokers or controllers. This listener is not one
//! for controllers, so it refuses the latter.
//!
//! A request may also ask for [the forwarder's status](crate::wire::forward_status).

use kafka_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use kafka_protocol::messages::describe_cluster_response::{
    DescribeClusterBroker, DescribeClusterResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::topology::Topology;
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, broker_id, text};
use crate::broker::authorization::Resource;
use crate::broker::forward_status::{self, ForwardStatus};
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;
use crate::wire::forward_status::{FORWARD_STATUS_TAG, VERIFY};

// The endpoint types of a request.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let field = request.unknown_tagged_fields.get(&FORWARD_STATUS_TAG);
    if field.is_none() || !forward_status::exists(&broker.shared) {
        return describe(broker, caller, request);
    }
    broker.served().await;
    if let Err(code) = caller.check(Operation::Describe, Resource::Cluster) {
        return refuse(code, "the forwarder's status needs Describe on the cluster");
    }
    if field.is_some_and(|field| field == VERIFY) {
        broker.shared.forwarding.request_verification();
    }
    // The future is boxed, because the future of every request would contain it.
    let status = Box::pin(ForwardStatus::measure(broker)).await;
    let json = serde_json::to_vec(&status).expect("a status has only strings as keys");
    describe(broker, caller, request).with_unknown_tagged_field(FORWARD_STATUS_TAG, json.into())
}

fn describe(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            let message = "brokers listen here, controllers have no listener: endpoint type 1";
            return refuse(ErrorCode::MismatchedEndpointType, message);
        }
        _ => {
            let message = "an endpoint is a broker's (1) or a controller's (2)";
            return refuse(ErrorCode::UnsupportedEndpointType, message);
        }
    }

    let shared = &broker.shared;
    let image = broker.image();
    let topology = Topology::of(shared, &image, caller.connection.policy().number);
    let brokers = topology
        .brokers()
        .into_iter()
        .filter(|node| !node.is_fenced || request.include_fenced_brokers)
        .map(|node| {
            DescribeClusterBroker::default()
                .with_broker_id(broker_id(node.endpoint.id))
                .with_host(text(&node.endpoint.host))
                .with_port(i32::from(node.endpoint.port))
                .with_rack(node.endpoint.rack.as_deref().map(text))
                .with_is_fenced(node.is_fenced)
        });
    let include_operations = request.include_cluster_authorized_operations;
    let operations = caller.authorized_operations(include_operations, Resource::Cluster);
    DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_id(text(&shared.cluster_id))
        .with_controller_id(broker_id(topology.controller_id()))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations)
}

fn refuse(error: ErrorCode, message: &str) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(error.to_wire())
        .with_error_message(Some(text(message)))
        .with_cluster_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
}
