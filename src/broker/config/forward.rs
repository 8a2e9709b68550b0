//! The settings of the forwarder, which copies topics to another cluster: the *hub*.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::TopicPatterns;
use crate::client::{ClientError, Security};
use crate::format::batch::Codec;

/// The consumer group whose committed offsets are the forwarder's positions.
pub const FORWARD_GROUP: &str = "uringlog-forward";

/// `uringlog.forward.*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardConfig {
    /// `bootstrap.servers`: at least one `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// `topics`.
    pub topics: TopicPatterns,
    /// `topic.prefix`.
    pub topic_prefix: String,
    /// `client.id`.
    pub client_id: String,
    /// `origin.header`.
    pub origin_header: Option<String>,
    /// `security.protocol`, `ssl.*` and `sasl.*`.
    pub security: HubSecurity,
    /// `compression.type`.
    pub codec: Codec,
    /// `linger.ms`.
    pub linger: Duration,
    /// `max.request.size`.
    pub request_bytes_max: usize,
    /// `enable.idempotence`.
    pub is_idempotent: bool,
    /// Whether `errors.tolerance` is `all`.
    pub skips_refused: bool,
    /// The memory for the forwarder's buffers.
    pub memory_bytes: usize,
}

/// The settings for TLS and SASL towards the hub, under the names that Kafka's clients use. Some of
/// them are secrets.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct HubSecurity(BTreeMap<String, String>);

impl HubSecurity {
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// The setting that can't be obeyed.
    pub fn load(&self) -> Result<Security, ClientError> {
        Security::from_properties(&self.0)
    }
}

impl fmt::Debug for HubSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HubSecurity")
    }
}
