//! Security settings that can't be obeyed, or that no listener uses. A server that passed over
//! one of them in silence would be open where its operator thinks it locked.

use super::refusals::{self, PLUGIN, Rule, always, unless};
use super::source::Given;
use super::unread::{Protection, REVOCATION};
use super::{ConfigFault, ListenerConfig, ServerConfig, listeners, prefixed};
use crate::security::tls::SettingError;

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

const USERS: &str = "add users with uringlog.first.user and uringlog user add";
const ACLS: &str =
    "only StandardAuthorizer's ACLs are enforced; remove it, and grant rights by ACLs";

/// The first rule that matches decides.
pub(super) const RULES: &[Rule] = &[
    unless("ssl.engine.factory.class", &["org.apache.kafka.*.DefaultSslEngineFactory"], PLUGIN),
    unless("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "X509", "X.509", "SunX509"], PLUGIN),
    unless(
        "sasl.server.callback.handler.class",
        &["org.apache.kafka.*.OAuthBearerValidatorCallbackHandler"],
        PLUGIN,
    ),
    unless(
        "sasl.oauthbearer.jwt.validator.class",
        &["org.apache.kafka.*.DefaultJwtValidator", "org.apache.kafka.*.BrokerJwtValidator"],
        PLUGIN,
    ),
    unless("security.protocol", &["PLAINTEXT"], "it is a client's; name the protocol in listeners"),
    unless("ssl.client.authentication", &["none"], "write ssl.client.auth"),
    always("authorizer.class", "write authorizer.class.name"),
    always("ssl.crl.*", REVOCATION),
    always("delegation.token.*.key", "no delegation tokens are issued; remove it if none is used"),
    always("ldap.*", USERS),
    always("confluent.authorizer.*", ACLS),
    always("confluent.metadata.server.*", ACLS),
    always("strimzi.authorization.*", ACLS),
    // Only the images' own variables mean something by these names; see `images.rs`.
    always("opts.file", "put the options into KAFKA_OPTS"),
    always("sasl.enabled.mechanisms.file", "put the names into sasl.enabled.mechanisms"),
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
    let of_buckets = [".access.key", ".access.key.id", ".session.token"];
    ends.iter().chain(&of_buckets).any(|end| name.ends_with(end))
}

/// Whether a setting of this name bears on who gets in, with which rights, or on encryption.
pub(super) fn is_about_access(name: &str) -> bool {
    let patterns =
        ["*listener*", "ssl.*", "sasl.*", "super.users", "config.providers*", "*.builder.class"];
    patterns.iter().any(|it| refusals::matches(it, name))
        || RULES.iter().any(|it| it.is_about(name))
        || Protection::of(name, "set").is_some()
}

/// Settings that Kafka or one of its images would read so that fewer clients get in.
pub(super) fn ambiguities(written: &[Given], config: &ServerConfig) -> Vec<ConfigFault> {
    let mut faults = Vec::new();
    for (at, setting) in written.iter().enumerate().filter(|it| it.1.is_kafkas) {
        let before = &written[..at];
        let after = &written[at + 1..];
        if after.iter().all(|it| it.name != setting.name) {
            let why = second_variable(setting, before)
                .or_else(|| prefix_in_capitals(setting, written))
                .or_else(|| emptied_listeners(setting, written));
            let origin = setting.origin.clone();
            let name = setting.name.clone();
            faults.extend(why.map(|why| ConfigFault::Refused { origin, name, why }));
        }
    }
    let with_tls = config.listeners.iter().filter(|it| it.protocol.has_tls);
    faults.extend(with_tls.filter_map(|it| empty_mapping_rules(it, config)));
    faults.extend(http_without_tls(config));
    faults
}

/// Each image reads only one of `KAFKA_X` and `KAFKA_CFG_X`, and variables have no order.
fn second_variable(setting: &Given, before: &[Given]) -> Option<String> {
    let differs = |it: &&Given| it.name == setting.name && it.value != setting.value;
    let other = before.iter().filter(differs).find(|it| it.origin.is_kafka_variable())?;
    is_about_access(&setting.name).then(|| format!("{} says otherwise; keep one", other.origin))
}

/// Kafka passes over such a setting and goes by the common one, which may be the stricter.
fn prefix_in_capitals(Given { name, value, .. }: &Given, written: &[Given]) -> Option<String> {
    let parts = prefixed::split(name).filter(|_| name.contains(char::is_uppercase))?;
    let common = written.iter().rfind(|it| it.name == parts.base)?;
    let is_harmless = common.value == *value
        || (parts.base == CLIENT_AUTH && value == "required")
        || ["ssl.key", "max.", "sasl.jaas."].iter().any(|it| parts.base.starts_with(it))
        || listeners::is_opened(written, parts.listener) != Some(true);
    (!is_harmless).then(|| {
        format!("Kafka would ignore it and obey {}; write the prefix in lower case", common.origin)
    })
}

/// An empty variable, as a template leaves it, must not turn a file's listeners into the default.
fn emptied_listeners(setting: &Given, written: &[Given]) -> Option<String> {
    if !setting.value.is_empty() || !listeners::NAMES.contains(&setting.name.as_str()) {
        return None;
    }
    let others = Vec::from_iter(written.iter().filter(|it| !it.value.is_empty()).cloned());
    let is_replaced = others.iter().any(|it| it.name == setting.name);
    (is_replaced && listeners::have_security(&others) && !listeners::have_security(written)).then(
        || "it is empty, which would take TLS and SASL off the listeners; remove it".to_owned(),
    )
}

fn empty_mapping_rules(listener: &ListenerConfig, config: &ServerConfig) -> Option<ConfigFault> {
    let settings = config.of_listener(&listener.name);
    let why = "it is empty, so Kafka would refuse every certificate; write DEFAULT";
    let asks = !listener.protocol.has_sasl && settings.text(CLIENT_AUTH) != Some("none");
    (asks && settings.text(MAPPING_RULES).is_none())
        .then(|| settings.fault(SettingError::new(MAPPING_RULES, why)))
}

fn http_without_tls(config: &ServerConfig) -> Option<ConfigFault> {
    let settings = config.of_listener(prefixed::HTTP_LISTENER);
    let is_open = config.http.is_some()
        && !config.has_https()
        && config.listeners.iter().all(|it| it.name != prefixed::HTTP_LISTENER);
    let why = "the HTTP port has no TLS; set uringlog.metrics.tls=true";
    (is_open && settings.own(CLIENT_AUTH) == Some("required"))
        .then(|| settings.fault(SettingError::new(CLIENT_AUTH, why)))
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
            || (config.has_https() && is_meant(prefixed::HTTP_LISTENER))
            || config.cluster.as_ref().is_some_and(|it| {
                it.to_controllers.protocol.has_tls && is_meant(&it.controller_listener)
            });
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
