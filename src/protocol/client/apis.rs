//! The API versions that the client speaks, and the error for a broker that lacks them.

use super::error::ClientError;
use crate::wire::versions::{self, ApiRange, api};

/// The versions of an API that the client speaks: those of our broker, with a few lower maxima.
pub(super) fn range(api_key: i16) -> Option<ApiRange> {
    let max = match api_key {
        // From version 10 on topics are named by id, which the client has no use for.
        api::OFFSET_COMMIT | api::OFFSET_FETCH => Some(9),
        // Version 5 adds only the cordon, which the client reads from the broker's settings.
        api::DESCRIBE_LOG_DIRS => Some(4),
        // Only a coordinator needs version 2.
        api::WRITE_TXN_MARKERS => Some(1),
        _ => None,
    };
    versions::find(api_key).map(|range| ApiRange { max: max.unwrap_or(range.max), ..*range })
}

/// The name of any API of Kafka.
pub fn api_name(api_key: i16) -> String {
    match kafka_protocol::messages::ApiKey::try_from(api_key) {
        Ok(key) => format!("{key:?}"),
        Err(()) => format!("API {api_key}"),
    }
}

/// The error for an API without a common version. `theirs` is the broker's lowest and highest
/// version, if it has the API at all.
pub(super) fn unsupported(address: &str, api_key: i16, theirs: Option<(i16, i16)>) -> ClientError {
    let ours = range(api_key).map(|range| (range.served_min, range.max));
    let versions = |(min, max): (i16, i16)| {
        if min == max { format!("version {min}") } else { format!("versions {min} to {max}") }
    };
    let name = api_name(api_key);
    let api = match (ours, theirs) {
        (Some(ours), None) => format!("{name} at all; wanted is {name} in {}", versions(ours)),
        (Some(ours), Some(theirs)) => {
            format!("{name} in {}, but only in {}", versions(ours), versions(theirs))
        }
        (None, _) => name,
    };
    ClientError::Unsupported { address: address.to_owned(), api }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::guard;

    #[test]
    fn versions_are_those_of_kafka_protocol() {
        // `wire::control` encodes these.
        let elsewhere = [
            api::LIST_OFFSETS,
            api::METADATA,
            api::API_VERSIONS,
            api::CREATE_TOPICS,
            api::DELETE_TOPICS,
            api::INIT_PRODUCER_ID,
            api::DESCRIBE_CONFIGS,
        ];
        let is_called = |key| guard::response_fields(key).is_some() && !elsewhere.contains(&key);
        for advertised in versions::ADVERTISED.iter().filter(|range| is_called(range.key)) {
            let key = kafka_protocol::messages::ApiKey::try_from(advertised.key).expect("known");
            let range = range(advertised.key).expect("advertised");
            let theirs = key.valid_versions();
            assert_eq!(range.min, theirs.min, "{key:?}");
            assert!(range.max <= theirs.max, "{key:?}");
            for version in range.min..=range.max {
                let flexible = range.is_flexible(version);
                assert_eq!(key.request_header_version(version) == 2, flexible, "{key:?}");
                assert_eq!(key.response_header_version(version) == 1, flexible, "{key:?}");
            }
        }
    }

    #[test]
    fn what_a_broker_lacks_is_named() {
        let absent = unsupported("a:1", 47, None).to_string();
        let expected = "a:1 doesn't speak OffsetDelete at all; wanted is OffsetDelete in version 0";
        assert_eq!(absent, expected);
        let old = unsupported("a:1", 9, Some((0, 0))).to_string();
        assert!(old.contains("OffsetFetch in versions 1 to 9, but only in version 0"), "{old}");
    }
}
