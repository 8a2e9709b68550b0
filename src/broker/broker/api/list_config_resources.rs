//! ListConfigResources (74), versions 0 and 1: lists the resources that have configs.
//!
//! - Version 0 asks only for client metrics subscriptions. From version 1 on, a request names the
//!   resource types, and an empty list asks for all types.
//! - Every topic and every broker is listed. So are the loggers of every broker, unless the program
//!   that embeds the server controls the log levels.
//! - A group or a subscription is listed if a config has been set for it.

use std::collections::BTreeSet;

use kafka_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use kafka_protocol::messages::list_config_resources_response::{
    ConfigResource as ListedResource, ListConfigResourcesResponse,
};

use crate::broker::api::text;
use crate::broker::metadata::alterations::kind;
use crate::broker::state::BrokerShard;
use crate::format::kraft::ConfigResource;
use crate::wire::error::ErrorCode;

/// The resource types, in the order in which Kafka lists them.
const KINDS: [i8; 5] =
    [kind::GROUP, kind::CLIENT_METRICS, kind::BROKER_LOGGER, kind::BROKER, kind::TOPIC];

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: ListConfigResourcesRequest,
    version: i16,
) -> ListConfigResourcesResponse {
    broker.served().await;
    let requested_kinds: BTreeSet<i8> = request.resource_types.into_iter().collect();
    if requested_kinds.iter().any(|kind| !KINDS.contains(kind)) {
        let error = ErrorCode::UnsupportedVersion.to_wire();
        return ListConfigResourcesResponse::default().with_error_code(error);
    }
    let kinds = if version == 0 {
        vec![kind::CLIENT_METRICS]
    } else if requested_kinds.is_empty() {
        KINDS.to_vec()
    } else {
        KINDS.into_iter().filter(|kind| requested_kinds.contains(kind)).collect()
    };

    let mut resources = Vec::new();
    for kind in kinds {
        for name in resource_names(broker, kind) {
            let resource = ListedResource::default().with_resource_name(text(&name));
            resources.push(resource.with_resource_type(kind));
        }
    }
    ListConfigResourcesResponse::default().with_config_resources(resources)
}

fn resource_names(broker: &BrokerShard, kind: i8) -> Vec<String> {
    let image = broker.image();
    let name_if_of_kind = |resource: &ConfigResource| match resource {
        ConfigResource::Group(name) if kind == kind::GROUP => Some(name.clone()),
        ConfigResource::ClientMetrics(name) if kind == kind::CLIENT_METRICS => Some(name.clone()),
        ConfigResource::Group(_)
        | ConfigResource::ClientMetrics(_)
        | ConfigResource::Broker(_)
        | ConfigResource::Topic(_) => None,
    };
    let broker_names = || {
        if image.is_of_cluster() {
            image.brokers().map(|registration| registration.id.to_string()).collect()
        } else {
            vec![broker.shared.node.to_string()]
        }
    };
    match kind {
        kind::TOPIC => image.topics().map(|topic| topic.name.to_string()).collect(),
        kind::BROKER => broker_names(),
        kind::BROKER_LOGGER if broker.shared.log_levels.is_some() => broker_names(),
        _ => image.settings().resources().filter_map(name_if_of_kind).collect(),
    }
}
