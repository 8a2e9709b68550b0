//! The settings of TLS, SASL and limits of connections.

use super::server_settings::setting;
use super::table::Setting;
use super::value::Kind;

const INT_MAX: Option<&str> = Some("2147483647");

pub(super) const fn text(name: &'static str, meaning: &'static str) -> Setting {
    setting(name, Kind::Text, None, meaning)
}

pub(super) const fn secret(name: &'static str, meaning: &'static str) -> Setting {
    setting(name, Kind::Password, None, meaning)
}

pub(super) const SECURITY: &[Setting] = &[
    text(
        "ssl.keystore.location",
        "PEM, PKCS12 or JKS file with the server's private key and certificates.",
    ),
    secret("ssl.keystore.password", "Password of the key store."),
    text("ssl.key.location", "PEM file with the private key, if the key is not in the key store."),
    secret("ssl.key.password", "Password of the private key."),
    secret("ssl.keystore.key", "The private key as PEM text."),
    secret("ssl.keystore.certificate.chain", "The server's certificates as PEM text."),
    text("ssl.truststore.location", "PEM, PKCS12 or JKS file with the trusted CA certificates."),
    secret("ssl.truststore.password", "Password of the trust store."),
    secret("ssl.truststore.certificates", "The trusted CA certificates as PEM text."),
    setting(
        "ssl.client.auth",
        Kind::OneOf(&["none", "requested", "required"]),
        Some("none"),
        "Whether clients must present a certificate. For a SASL_SSL listener, set \
         `listener.name.NAME.ssl.client.auth` instead.",
    ),
    setting(
        "ssl.enabled.protocols",
        Kind::List,
        Some("TLSv1.2,TLSv1.3"),
        "Allowed TLS versions. Versions before 1.2 are not supported.",
    ),
    setting(
        "ssl.cipher.suites",
        Kind::List,
        Some(""),
        "Allowed cipher suites, by IANA name. If empty, all supported suites are allowed.",
    ),
    setting(
        "ssl.principal.mapping.rules",
        Kind::Text,
        Some("DEFAULT"),
        "Rules that map a certificate's subject to a user name.",
    ),
    setting(
        "sasl.enabled.mechanisms",
        Kind::List,
        None,
        "Allowed SASL mechanisms: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER.",
    ),
    secret(
        "sasl.jaas.config",
        "PLAIN users, OAUTHBEARER options, or the broker's own login in a cluster. Set it as \
         `listener.name.NAME.MECHANISM.sasl.jaas.config`.",
    ),
    setting(
        "sasl.server.max.receive.size",
        Kind::INT_POSITIVE,
        Some("524288"),
        "Maximum request size before authentication.",
    ),
    text(
        "sasl.oauthbearer.jwks.endpoint.url",
        "URL of the OAuth issuer's public keys (https, http or file).",
    ),
    setting(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Kind::LONG_POSITIVE,
        Some("3600000"),
        "Interval between downloads of the issuer's keys.",
    ),
    text("sasl.oauthbearer.expected.issuer", "Required value of a token's `iss` claim."),
    text(
        "sasl.oauthbearer.expected.audience",
        "Accepted values of a token's `aud` claim, separated by commas.",
    ),
    setting(
        "sasl.oauthbearer.clock.skew.seconds",
        Kind::INT_NOT_NEGATIVE,
        Some("30"),
        "Allowed clock difference between the issuer and the server.",
    ),
    setting(
        "sasl.oauthbearer.sub.claim.name",
        Kind::Text,
        Some("sub"),
        "The token claim that contains the user name.",
    ),
    setting(
        "connections.max.reauth.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("0"),
        "Time after which a SASL client must authenticate again. `0` means never.",
    ),
    setting(
        "connection.failed.authentication.delay.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("100"),
        "Delay before the server responds to a failed login.",
    ),
    setting(
        "uringlog.login.timeout.ms",
        Kind::INT_POSITIVE,
        Some("10000"),
        "Timeout for a TLS handshake or a SASL login.",
    ),
    text(
        "uringlog.first.user",
        "Name of a SCRAM user. If the user does not exist, the server creates it at startup.",
    ),
    secret("uringlog.first.password", "Password for `uringlog.first.user`."),
    text("uringlog.first.password.file", "File containing the password for `uringlog.first.user`."),
    setting(
        "uringlog.metrics.tls",
        Kind::Boolean,
        Some("false"),
        "Enables HTTPS on the monitoring port.",
    ),
    setting(
        super::access::ALLOW_LESS,
        Kind::Boolean,
        Some("false"),
        "Accepts weaker security settings than the data directory has recorded. Without it, such \
         a start is refused.",
    ),
    setting(
        "max.connections.per.ip",
        Kind::INT_NOT_NEGATIVE,
        INT_MAX,
        "Maximum number of connections from one IP address.",
    ),
    setting(
        "max.connections.per.ip.overrides",
        Kind::List,
        Some(""),
        "Connection limits for individual hosts, such as `127.0.0.1:200,app:50`.",
    ),
    setting(
        "max.connection.creation.rate",
        Kind::INT_NOT_NEGATIVE,
        INT_MAX,
        "Maximum number of new connections per second.",
    ),
];
