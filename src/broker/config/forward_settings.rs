//! The tables of the forwarder's settings.

use super::security_settings::{secret, text};
use super::server_settings::setting;
use super::table::Setting;
use super::value::Kind;

/// The beginning of the name of each setting of the forwarder.
pub(super) const PREFIX: &str = "uringlog.forward.";

pub(super) const HUB: &str = "uringlog.forward.bootstrap.servers";
pub(super) const TOPICS: &str = "uringlog.forward.topics";
pub(super) const EXCLUDE: &str = "uringlog.forward.topics.exclude";
pub(super) const UNPREFIXED: &str = "uringlog.forward.unprefixed.topics";
pub(super) const TOPIC_PREFIX: &str = "uringlog.forward.topic.prefix";
pub(super) const CLIENT_ID: &str = "uringlog.forward.client.id";
pub(super) const ORIGIN_HEADER: &str = "uringlog.forward.origin.header";
pub(super) const PROTOCOL: &str = "uringlog.forward.security.protocol";
pub(super) const COMPRESSION: &str = "uringlog.forward.compression.type";
pub(super) const LINGER: &str = "uringlog.forward.linger.ms";
pub(super) const REQUEST_SIZE: &str = "uringlog.forward.max.request.size";
pub(super) const IDEMPOTENCE: &str = "uringlog.forward.enable.idempotence";
pub(super) const TOLERANCE: &str = "uringlog.forward.errors.tolerance";
pub(super) const NAME_CHECK: &str = "uringlog.forward.ssl.endpoint.identification.algorithm";
pub(super) const TOKEN_URL: &str = "uringlog.forward.sasl.oauthbearer.token.endpoint.url";

pub(super) const FORWARD: &[Setting] = &[
    setting(
        HUB,
        Kind::List,
        None,
        "The hub: brokers of the cluster that topics are forwarded to. Same as `--forward`.",
    ),
    setting(
        TOPICS,
        Kind::List,
        Some(".*"),
        "Names or regular expressions of the topics to forward. Internal topics never match. A \
         tool's state needs its exact name: `_.*`, `.*[.-]internal` and `connect-configs`, \
         `-offsets` and `-status`.",
    ),
    setting(
        EXCLUDE,
        Kind::List,
        None,
        "Topics, by name or pattern, that are never forwarded or held for the hub.",
    ),
    setting(TOPIC_PREFIX, Kind::Text, Some(""), "Text before each topic's name on the hub."),
    setting(UNPREFIXED, Kind::List, None, "Topics, by name or pattern, that get no prefix."),
    text(CLIENT_ID, "This server's name towards the hub. If unset, the host name."),
    text(
        ORIGIN_HEADER,
        "Adds a header of this name, valued `CLIENT-ID/PARTITION/OFFSET/CHECKSUM`.",
    ),
    text(
        PROTOCOL,
        "The hub's protocol. With the same prefix, a client's `ssl.*` and `sasl.*` settings \
         configure TLS and the login.",
    ),
    setting(
        COMPRESSION,
        Kind::OneOf(&["none", "gzip", "snappy", "lz4", "zstd"]),
        Some("gzip"),
        "Codec of the batches that are sent to the hub. One that does not shrink goes \
         uncompressed.",
    ),
    setting(
        LINGER,
        Kind::INT_NOT_NEGATIVE,
        Some("1000"),
        "Time for which a small batch waits for more records.",
    ),
    setting(
        REQUEST_SIZE,
        Kind::INT_POSITIVE,
        Some("1048576"),
        "Maximum size of a request to the hub.",
    ),
    setting(
        IDEMPOTENCE,
        Kind::Boolean,
        Some("true"),
        "`false` suits a hub without idempotent producers. Records may then arrive twice.",
    ),
    setting(
        TOLERANCE,
        Kind::OneOf(&["none", "all"]),
        Some("none"),
        "`all` skips a record that the hub refuses. With `none`, its partition waits.",
    ),
];

const AS_CLIENT: &str = "A client's setting, for the connections to the hub.";

/// The client's settings that `Security::from_properties` reads. The manual has no row for each.
pub(super) const HUB_SECURITY: &[Setting] = &[
    text("uringlog.forward.ssl.keystore.location", AS_CLIENT),
    secret("uringlog.forward.ssl.keystore.password", AS_CLIENT),
    secret("uringlog.forward.ssl.keystore.key", AS_CLIENT),
    secret("uringlog.forward.ssl.keystore.certificate.chain", AS_CLIENT),
    text("uringlog.forward.ssl.certificate.location", AS_CLIENT),
    text("uringlog.forward.ssl.key.location", AS_CLIENT),
    secret("uringlog.forward.ssl.key.password", AS_CLIENT),
    text("uringlog.forward.ssl.truststore.location", AS_CLIENT),
    secret("uringlog.forward.ssl.truststore.password", AS_CLIENT),
    secret("uringlog.forward.ssl.truststore.certificates", AS_CLIENT),
    text("uringlog.forward.ssl.ca.location", AS_CLIENT),
    secret("uringlog.forward.ssl.ca.pem", AS_CLIENT),
    setting("uringlog.forward.ssl.enabled.protocols", Kind::List, None, AS_CLIENT),
    setting("uringlog.forward.ssl.cipher.suites", Kind::List, None, AS_CLIENT),
    text(NAME_CHECK, AS_CLIENT),
    text("uringlog.forward.sasl.mechanism", AS_CLIENT),
    text("uringlog.forward.sasl.mechanisms", AS_CLIENT),
    secret("uringlog.forward.sasl.jaas.config", AS_CLIENT),
    text("uringlog.forward.sasl.username", AS_CLIENT),
    secret("uringlog.forward.sasl.password", AS_CLIENT),
    text(TOKEN_URL, AS_CLIENT),
    text("uringlog.forward.sasl.oauthbearer.client.credentials.client.id", AS_CLIENT),
    secret("uringlog.forward.sasl.oauthbearer.client.credentials.client.secret", AS_CLIENT),
    text("uringlog.forward.sasl.oauthbearer.client.id", AS_CLIENT),
    secret("uringlog.forward.sasl.oauthbearer.client.secret", AS_CLIENT),
    text("uringlog.forward.sasl.oauthbearer.scope", AS_CLIENT),
    text("uringlog.forward.sasl.oauthbearer.extensions", AS_CLIENT),
    setting("uringlog.forward.sasl.oauthbearer.header.urlencode", Kind::Boolean, None, AS_CLIENT),
    milliseconds("uringlog.forward.sasl.login.retry.backoff.ms"),
    milliseconds("uringlog.forward.sasl.login.retry.backoff.max.ms"),
    text("uringlog.forward.https.ca.location", AS_CLIENT),
    secret("uringlog.forward.https.ca.pem", AS_CLIENT),
];

const fn milliseconds(name: &'static str) -> Setting {
    setting(name, Kind::INT_NOT_NEGATIVE, None, AS_CLIENT)
}

/// Whether this is a setting that Java's client or librdkafka needs, and ours does not. People copy
/// such settings together with the others.
pub(super) fn is_needless(name: &str, value: &str) -> bool {
    match name.strip_prefix(PREFIX) {
        Some("ssl.keystore.type" | "ssl.truststore.type" | "ssl.protocol") => true,
        Some("sasl.login.callback.handler.class") => value.starts_with("org.apache.kafka."),
        Some("sasl.oauthbearer.method") => value.eq_ignore_ascii_case("oidc"),
        _ => false,
    }
}
