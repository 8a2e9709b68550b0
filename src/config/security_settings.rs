//! The settings of TLS, SASL and limits of connections.

use super::server_settings::of;
use super::table::Setting;
use super::value::Kind;

const INT_MAX: Option<&str> = Some("2147483647");

const fn text(name: &'static str, meaning: &'static str) -> Setting {
    of(name, Kind::Text, None, meaning)
}

const fn secret(name: &'static str, meaning: &'static str) -> Setting {
    of(name, Kind::Password, None, meaning)
}

pub(super) const SECURITY: &[Setting] = &[
    text("ssl.keystore.location", "The server's key and certificates: PEM, PKCS12 or JKS."),
    secret("ssl.keystore.password", "Of a PKCS12 or JKS key store."),
    text("ssl.key.location", "PEM file with the key, where the key store lacks it. Not in Kafka."),
    secret("ssl.key.password", "Of an encrypted key."),
    secret("ssl.keystore.key", "The key as PEM text, instead of a file."),
    secret("ssl.keystore.certificate.chain", "Its certificates as PEM text."),
    text("ssl.truststore.location", "File with the authorities of clients: PEM, PKCS12 or JKS."),
    secret("ssl.truststore.password", "Of a PKCS12 or JKS trust store."),
    secret("ssl.truststore.certificates", "The authorities as PEM text, instead of a file."),
    of(
        "ssl.client.auth",
        Kind::OneOf(&["none", "requested", "required"]),
        Some("none"),
        "Whether clients show a certificate. On SASL_SSL only with the listener's prefix.",
    ),
    of(
        "ssl.enabled.protocols",
        Kind::List,
        Some("TLSv1.2,TLSv1.3"),
        "Older ones are never spoken.",
    ),
    of("ssl.cipher.suites", Kind::List, Some(""), "IANA names; empty is all that there are."),
    of(
        "ssl.principal.mapping.rules",
        Kind::Text,
        Some("DEFAULT"),
        "From a certificate's subject to a user's name.",
    ),
    of(
        "sasl.enabled.mechanisms",
        Kind::List,
        None,
        "Any of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER. Kafka: GSSAPI.",
    ),
    secret(
        "sasl.jaas.config",
        "The users of PLAIN; only with the prefix of listener and mechanism.",
    ),
    of(
        "sasl.server.max.receive.size",
        Kind::INT_POSITIVE,
        Some("524288"),
        "Largest request before the login.",
    ),
    text("sasl.oauthbearer.jwks.endpoint.url", "The issuer's keys: an https, http or file URL."),
    of(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Kind::LONG_POSITIVE,
        Some("3600000"),
        "How often they are fetched again.",
    ),
    text("sasl.oauthbearer.expected.issuer", "What a token's `iss` must be."),
    text("sasl.oauthbearer.expected.audience", "A list; one of it must be in a token's `aud`."),
    of(
        "sasl.oauthbearer.clock.skew.seconds",
        Kind::INT_NOT_NEGATIVE,
        Some("30"),
        "How far the issuer's clock may be off.",
    ),
    of(
        "sasl.oauthbearer.sub.claim.name",
        Kind::Text,
        Some("sub"),
        "The claim that names the user.",
    ),
    of(
        "connections.max.reauth.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("0"),
        "How long a SASL login holds; 0 is for ever.",
    ),
    of(
        "connection.failed.authentication.delay.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("100"),
        "How long the refusal of a login is held back.",
    ),
    of(
        "uringlog.login.timeout.ms",
        Kind::INT_POSITIVE,
        Some("10000"),
        "How long a TLS handshake may take, and a SASL login.",
    ),
    text("uringlog.first.user", "A SCRAM user who is added at the start, unless it exists."),
    secret("uringlog.first.password", "Its password."),
    text("uringlog.first.password.file", "A file with its password."),
    of(
        "uringlog.metrics.tls",
        Kind::Boolean,
        Some("false"),
        "TLS on the HTTP port, with the `ssl.*` of a listener named HTTP.",
    ),
    of(
        super::access::ALLOW_LESS,
        Kind::Boolean,
        Some("false"),
        "Whether the first start on restored data may have less security than the backup has \
         recorded: `--allow-less-security`.",
    ),
    of(
        "max.connections.per.ip",
        Kind::INT_NOT_NEGATIVE,
        INT_MAX,
        "Most connections from one address; further ones are closed at once.",
    ),
    of(
        "max.connections.per.ip.overrides",
        Kind::List,
        Some(""),
        "The same for single hosts: `127.0.0.1:200,app:50`.",
    ),
    of(
        "max.connection.creation.rate",
        Kind::INT_NOT_NEGATIVE,
        INT_MAX,
        "New connections a second; further ones wait.",
    ),
];
