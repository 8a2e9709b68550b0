//! ApiVersions (18), versions 0 to 4. Any other version gets a response of version 0 with
//! UNSUPPORTED_VERSION, from which the client chooses the version of its next try (KIP-511).
//! Clients of Kafka 4.4 begin with version 5.
//!
//! - From version 3 on, an invalid software name or version gets INVALID_REQUEST.
//! - A health check gets BROKER_NOT_AVAILABLE until the declared topics exist.
//! - The response lists the Kafka features that this broker knows. `transaction.version` 2 makes
//!   Java clients speak KIP-890's protocol (Produce 12, EndTxn 5), `group.version` 1 lets clients
//!   use the consumer protocol, and `share.version` 1 lets them use share groups.
//! - In a cluster the features are those of the broker's registration, and a relayed API has only
//!   the versions that the controller supports too.

use std::sync::atomic::Ordering;

use kafka_protocol::messages::api_versions_request::ApiVersionsRequest;
use kafka_protocol::messages::api_versions_response::{
    ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use crate::broker::api::{relayed, text};
use crate::broker::metadata::features::{
    self, GROUP_VERSION, GROUP_VERSION_LEVEL, METADATA_VERSION, METADATA_VERSION_LEVEL,
    SHARE_VERSION, SHARE_VERSION_LEVEL, TRANSACTION_VERSION, TRANSACTION_VERSION_LEVEL,
};
use crate::broker::state::BrokerShard;
use crate::net::HEALTH_CLIENT_ID;
use crate::wire::control;
use crate::wire::error::ErrorCode;
use crate::wire::frame::RequestHeader;

/// First version in which the client names its software.
const SOFTWARE_FROM: i16 = 3;

/// Lowest `metadata.version` that a Kafka 4 broker names.
const METADATA_VERSION_MIN: i16 = 7;

/// Features with their lowest and highest level.
const SUPPORTED: [(&str, i16, i16); 4] = [
    (METADATA_VERSION, METADATA_VERSION_MIN, METADATA_VERSION_LEVEL),
    (TRANSACTION_VERSION, 0, TRANSACTION_VERSION_LEVEL),
    (GROUP_VERSION, 0, GROUP_VERSION_LEVEL),
    (SHARE_VERSION, 0, SHARE_VERSION_LEVEL),
];

/// Answers a request.
pub fn respond(
    broker: &BrokerShard,
    request: &ApiVersionsRequest,
    header: &RequestHeader,
) -> ApiVersionsResponse {
    let mut policies = broker.shared.listeners.all.iter().map(|listener| &listener.policy);
    let awaits_topics = policies.any(|policy| policy.awaits_topics.load(Ordering::Acquire));
    if awaits_topics && header.client_id.as_deref() == Some(HEALTH_CLIENT_ID) {
        let error = ErrorCode::BrokerNotAvailable.to_wire();
        return ApiVersionsResponse::default().with_error_code(error);
    }

    let software = [&request.client_software_name, &request.client_software_version];
    let is_software_valid = software.iter().all(|name| control::is_software_name(name.as_str()));
    if header.version >= SOFTWARE_FROM && !is_software_valid {
        let error = ErrorCode::InvalidRequest.to_wire();
        return ApiVersionsResponse::default().with_error_code(error);
    }

    let image = broker.image();
    let mut response = control::api_versions();
    let mut known_features = &SUPPORTED[..];
    let mut features_epoch = image.version;
    if let Some(cluster) = &broker.shared.cluster {
        known_features = &features::SUPPORTED[..];
        // Kafka's epoch is the offset of the last record.
        features_epoch = image.version.saturating_sub(1);
        if let Some(controller_apis) = cluster.controllers.apis() {
            relayed::narrow_to_controller(&mut response.api_keys, &controller_apis);
        }
    }

    let supported = known_features.iter().map(|&(name, min, max)| {
        SupportedFeatureKey::default()
            .with_name(text(name))
            .with_min_version(min)
            .with_max_version(max)
    });
    let mut finalized = Vec::new();
    for &(name, ..) in known_features {
        if let Some(level) = image.feature(name)
            && level > 0
        {
            let feature = FinalizedFeatureKey::default()
                .with_name(text(name))
                .with_min_version_level(level)
                .with_max_version_level(level);
            finalized.push(feature);
        }
    }
    response
        .with_supported_features(supported.collect())
        .with_finalized_features_epoch(i64::try_from(features_epoch).unwrap_or(i64::MAX))
        .with_finalized_features(finalized)
}

/// The features that this broker understands, each with its lowest and highest level.
pub fn supported() -> Vec<(&'static str, i16, i16)> {
    SUPPORTED.to_vec()
}
