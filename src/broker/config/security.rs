//! Security settings that can't be obeyed, or that no listener uses. A server that passed over
//! one of them in silence would be open where its operator thinks it locked.

use super::refusals::{PLUGIN, Rule, always, unless};
use super::{ListenerConfig, ServerConfig, prefixed};

const USERS: &str = "add users with uringlog.first.user and uringlog user add";
const ACLS: &str =
    "only StandardAuthorizer's ACLs are enforced; remove it, and grant rights by ACLs";

/// The first rule that matches decides.
pub(super) const RULES: &[Rule] = &[
    unless("ssl.engine.factory.class", &["*.DefaultSslEngineFactory"], PLUGIN),
    unless(
        "sasl.server.callback.handler.class",
        &["org.apache.kafka.*.OAuthBearerValidatorCallbackHandler"],
        PLUGIN,
    ),
    unless(
        "sasl.oauthbearer.jwt.validator.class",
        &["*.DefaultJwtValidator", "*.BrokerJwtValidator"],
        PLUGIN,
    ),
    unless("security.protocol", &["PLAINTEXT"], "it is a client's; name the protocol in listeners"),
    unless("ssl.client.authentication", &["none"], "write ssl.client.auth"),
    always("authorizer.class", "write authorizer.class.name"),
    always("ssl.crl.*", "revocation lists are not read; deny the principal by an ACL"),
    always("delegation.token.*.key", "no delegation tokens are issued; remove it if none is used"),
    always("ldap.*", USERS),
    always("confluent.authorizer.*", ACLS),
    always("confluent.metadata.server.*", ACLS),
    always("strimzi.authorization.*", ACLS),
    // Variables that the scripts of Bitnami's, Apache's and Confluent's images turn into settings.
    always("client.users", USERS),
    always("client.passwords", USERS),
    always("tls.*", "use ssl.keystore.location and ssl.client.auth"),
    always("ssl.*.filename", "use ssl.keystore.location and ssl.truststore.location"),
    always("ssl.*.credentials", "use ssl.keystore.password and its like"),
];

/// Whether a setting of this name, ours or not, holds a password or a key.
pub fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let ends = [".password", ".secret", ".jaas.config", ".keystore.key", ".secret.key"];
    ends.iter().any(|end| name.ends_with(end))
}

/// A warning for each setting that looks like a lock and locks nothing.
pub(super) fn idle(config: &ServerConfig) -> impl Iterator<Item = String> {
    let set = config.given.iter().filter(|it| !["", "none", "GSSAPI"].contains(&&*it.1.text));
    set.filter_map(|(name, value)| {
        let prefixed = prefixed::split(name);
        let is_meant =
            |it: &str| prefixed.as_ref().is_none_or(|own| own.listener.eq_ignore_ascii_case(it));
        let any = |has: &dyn Fn(&ListenerConfig) -> bool| {
            config.listeners.iter().any(|it| is_meant(&it.name) && has(it))
        };
        let has_tls = any(&|it| it.protocol.has_tls)
            || (config.has_https() && is_meant(prefixed::HTTP_LISTENER));
        let is_passed_over = |it: &ListenerConfig| {
            it.protocol.has_tls
                && it.protocol.has_sasl
                && config.of_listener(&it.name).own(name).is_none()
        };
        let why = match (prefixed.as_ref().map_or(*name, |it| it.base), &prefixed) {
            ("ssl.keystore.location" | "ssl.keystore.key" | "ssl.client.auth", _) if !has_tls => {
                "without an SSL or SASL_SSL listener"
            }
            ("sasl.enabled.mechanisms", _) if !any(&|it| it.protocol.has_sasl) => {
                "without a SASL_SSL or SASL_PLAINTEXT listener"
            }
            ("ssl.client.auth", None) if any(&is_passed_over) => {
                "on SASL_SSL without the prefix listener.name.LISTENER."
            }
            ("sasl.jaas.config", None) => "without the prefix listener.name.LISTENER.MECHANISM.",
            _ => return None,
        };
        Some(format!("{}: {name} has no effect {why}", value.origin))
    })
}
