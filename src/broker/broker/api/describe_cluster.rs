//! DescribeCluster (60), versions 0 to 2: the brokers, from version 2 on fenced ones on demand.
//!
//! Version 1 asks for brokers or controllers; the listener for controllers is not this one.

use kafka_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use kafka_protocol::messages::describe_cluster_response::{
    DescribeClusterBroker, DescribeClusterResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::topology::Topology;
use crate::broker::api::{AUTHORIZED_OPERATIONS_NONE, broker_id, text};
use crate::broker::authorization::Resource;
use crate::broker::state::BrokerShard;
use crate::wire::error::ErrorCode;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Answers a request.
pub fn respond(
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
    let listed = topology.brokers().into_iter();
    let listed = listed.filter(|(_, is_fenced)| !is_fenced || request.include_fenced_brokers);
    let brokers = listed.map(|(it, is_fenced)| {
        DescribeClusterBroker::default()
            .with_broker_id(broker_id(it.id))
            .with_host(text(&it.host))
            .with_port(i32::from(it.port))
            .with_rack(it.rack.as_deref().map(text))
            .with_is_fenced(is_fenced)
    });
    DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_id(text(&shared.cluster_id))
        .with_controller_id(broker_id(topology.controller_id()))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(
            caller.operations(request.include_cluster_authorized_operations, Resource::Cluster),
        )
}

fn refuse(error: ErrorCode, message: &str) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(error.to_wire())
        .with_error_message(Some(text(message)))
        .with_cluster_authorized_operations(AUTHORIZED_OPERATIONS_NONE)
}
