//! The extensions of Kafka's protocol that `uringlog forward` uses.
//!
//! A client asks for the forwarder's status with a tagged field in DescribeCluster, which Apache
//! Kafka ignores. The response has that field, with the status as JSON, only if it was asked for
//! and the server forwards or holds records for its forwarder.
//!
//! A skip is an OffsetCommit for the forwarder's group whose metadata states the position that the
//! client expects. With any other position, the commit fails with OFFSET_OUT_OF_RANGE.

/// The tag of both fields. Kafka numbers its own tags from 0.
pub const FORWARD_STATUS_TAG: i32 = 0x6673;

/// The request's field if the forwarder shall also verify the hub. Otherwise the field is empty.
pub const VERIFY: &[u8] = b"verify";

const SKIP_PREFIX: &str = "uringlog-skip-from=";

/// The metadata of a commit that may only replace this position.
pub fn encode_skip(position: i64) -> String {
    format!("{SKIP_PREFIX}{position}")
}

/// The position that a commit expects, if it is a skip.
pub fn decode_skip(metadata: &str) -> Option<i64> {
    metadata.strip_prefix(SKIP_PREFIX)?.parse().ok()
}
