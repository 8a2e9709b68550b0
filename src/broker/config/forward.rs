//! The settings of the forwarder, which copies topics to another cluster: the *hub*.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::forward_settings::{
    CLIENT_ID, COMPRESSION, EXCLUDE, HUB, HUB_SECURITY, IDEMPOTENCE, LINGER, NAME_CHECK,
    ORIGIN_HEADER, PREFIX, PROTOCOL, REQUEST_SIZE, TOLERANCE, TOPIC_PREFIX, TOPICS, UNPREFIXED,
};
use super::mode::Mode;
use super::value::items;
use super::{
    ConfigFault, ForwardedTopics, HostPort, Notes, ServerConfig, TopicPatterns, Values, address,
    host_name,
};
use crate::client::{ClientError, Security};
use crate::format::batch::Codec;
use crate::format::names::{TOPIC_NAME_BYTES_MAX, TopicName};
use crate::security::protocol::SecurityProtocol;
use crate::units::usize_of;

/// The consumer group whose committed offsets are the forwarder's positions.
pub const FORWARD_GROUP: &str = "uringlog-forward";

/// The memory for the forwarder's buffers where no budget lowers it.
pub(super) const MEMORY_BYTES_MAX: usize = 32 << 20;

/// The longest client id, and the longest name of the origin header. Each record may carry both.
const NAME_BYTES_MAX: usize = 255;

const NOT_IN_CLUSTER: &str = "a cluster's member does not forward, because the other replicas \
                              would not keep records for the hub; remove it, and use MirrorMaker";

/// `uringlog.forward.*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardConfig {
    /// `bootstrap.servers`: at least one `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// `topics` and `topics.exclude`.
    pub topics: ForwardedTopics,
    /// `topic.prefix`.
    pub topic_prefix: String,
    /// `unprefixed.topics`.
    pub unprefixed: TopicPatterns,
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

impl ForwardConfig {
    /// The name that a local topic has on the hub.
    pub fn hub_name(&self, topic: &str) -> String {
        if TopicName::new(topic).is_ok_and(|name| self.unprefixed.matches(&name)) {
            topic.to_owned()
        } else {
            format!("{}{topic}", self.topic_prefix)
        }
    }
}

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

impl ServerConfig {
    /// Reads the files and checks the login that the connections to the hub need, if there is one.
    ///
    /// # Errors
    /// The setting that can't be obeyed.
    pub fn check_hub_security(&self) -> Result<(), ConfigFault> {
        let Some(forward) = &self.forward else { return Ok(()) };
        let Err(error) = forward.security.load() else { return Ok(()) };
        // The error begins with the name that the setting has in a client.
        let text = format!("{PREFIX}{error}");
        let cause = self.given.keys().find(|name| text.starts_with(&format!("{name}:")));
        Err(self.contradiction(cause.unwrap_or(&HUB), text))
    }

    /// Sets [`ServerConfig::forward`] if the settings name a hub, and returns their faults.
    pub(super) fn resolve_forward(&mut self, notes: &mut Notes) -> Vec<ConfigFault> {
        let mut names: Vec<&str> = self.given.keys().copied().collect();
        names.retain(|name| name.starts_with(PREFIX) && self.given_text(name).is_some());
        if self.mode == Mode::Cluster {
            return names.iter().map(|name| self.fault(name, NOT_IN_CLUSTER)).collect();
        }
        for name in &names {
            if let Some(missing) = self.missing_for(name) {
                notes.warn(&self.origin(name), format!("{name} has no effect without {missing}"));
            }
        }
        if !names.contains(&HUB) {
            return Vec::new();
        }
        match self.read_forward() {
            Ok(forward) => {
                self.forward = Some(forward);
                Vec::new()
            }
            Err(fault) => vec![fault],
        }
    }

    /// The thing without which this setting of the forwarder has no effect, if it is missing.
    fn missing_for(&self, name: &str) -> Option<&'static str> {
        // Without a hub, the exclude list still applies to the holds of an earlier start.
        if self.given_text(HUB).is_none() && name != EXCLUDE {
            return Some("a hub; name one with --forward");
        }
        if name == UNPREFIXED && self.given_text(TOPIC_PREFIX).is_none() {
            return Some(TOPIC_PREFIX);
        }
        let protocol = SecurityProtocol::named(self.value(PROTOCOL)?)?;
        match name.trim_start_matches(PREFIX).split_once('.')? {
            ("ssl", _) if !protocol.has_tls => Some("the protocol SSL or SASL_SSL"),
            ("sasl", _) if !protocol.has_sasl => Some("the protocol SASL_SSL or SASL_PLAINTEXT"),
            _ => None,
        }
    }

    fn read_forward(&self) -> Result<ForwardConfig, ConfigFault> {
        let values = Values(&self.given);
        let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        let codec = codecs.into_iter().find(|codec| codec.name() == values.text(COMPRESSION));
        Ok(ForwardConfig {
            bootstrap: self.hub_addresses()?,
            topics: self.forwarded_topics()?,
            topic_prefix: self.hub_topic_prefix()?,
            unprefixed: self.topic_patterns(UNPREFIXED)?,
            client_id: self.short_name(CLIENT_ID)?.unwrap_or_else(host_name::node_name),
            origin_header: self.short_name(ORIGIN_HEADER)?,
            security: self.hub_security(),
            codec: codec.expect("the value was checked against the names of the codecs"),
            linger: Duration::from_millis(values.unsigned(LINGER)),
            request_bytes_max: usize_of(values.unsigned(REQUEST_SIZE)),
            is_idempotent: values.flag(IDEMPOTENCE),
            skips_refused: values.text(TOLERANCE) == "all",
            memory_bytes: MEMORY_BYTES_MAX,
        })
    }

    fn hub_addresses(&self) -> Result<Vec<String>, ConfigFault> {
        let mut addresses = Vec::new();
        for text in items(Values(&self.given).text(HUB)) {
            // The message does not quote the text, which may be a URL with a password.
            let Ok(hub) = HostPort::or_port(text) else {
                return Err(self.fault(HUB, "write HOST:PORT, or several separated by commas"));
            };
            if hub.port == 0 || address::unusable(&hub.host).is_some() {
                return Err(self.fault(HUB, &format!("no client can connect to {hub}")));
            }
            addresses.push(hub.to_string());
        }
        Ok(addresses)
    }

    fn forwarded_topics(&self) -> Result<ForwardedTopics, ConfigFault> {
        let included = self.topic_patterns(TOPICS)?;
        if included.texts().is_empty() {
            return Err(self.fault(TOPICS, "it is empty; name topics, or write .* for all"));
        }
        Ok(ForwardedTopics { included, excluded: self.topic_patterns(EXCLUDE)? })
    }

    /// The value of a setting that lists topics by names or patterns.
    pub(super) fn topic_patterns(&self, setting: &str) -> Result<TopicPatterns, ConfigFault> {
        let patterns = TopicPatterns::parse(self.value(setting).unwrap_or_default());
        patterns.map_err(|error| self.fault(setting, &error.to_string()))
    }

    fn hub_topic_prefix(&self) -> Result<String, ConfigFault> {
        let prefix = Values(&self.given).text(TOPIC_PREFIX);
        if TopicName::new(&format!("{prefix}a")).is_err() {
            let why = format!(
                "it makes no valid topic name; write fewer than {TOPIC_NAME_BYTES_MAX} ASCII \
                 letters, digits, '.', '_' and '-'"
            );
            return Err(self.fault(TOPIC_PREFIX, &why));
        }
        Ok(prefix.to_owned())
    }

    /// The value of a setting that holds a name, unless it is empty.
    fn short_name(&self, setting: &str) -> Result<Option<String>, ConfigFault> {
        let name = self.given_text(setting);
        if name.as_ref().is_some_and(|name| name.len() > NAME_BYTES_MAX) {
            return Err(self.fault(setting, &format!("write at most {NAME_BYTES_MAX} bytes")));
        }
        Ok(name)
    }

    fn hub_security(&self) -> HubSecurity {
        let mut properties = BTreeMap::new();
        for name in HUB_SECURITY.iter().map(|setting| setting.name).chain([PROTOCOL]) {
            let Some(value) = self.given.get(name) else { continue };
            // An empty value counts as unset, except that it switches off the check of host names.
            if !value.text.is_empty() || name == NAME_CHECK {
                properties.insert(name.trim_start_matches(PREFIX).to_owned(), value.text.clone());
            }
        }
        HubSecurity(properties)
    }
}
