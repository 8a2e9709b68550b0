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
    patterns.iter().any(|pattern| refusals::matches(pattern, name))
        || RULES.iter().any(|rule| rule.is_about(name))
        || Protection::of(name, "set").is_some()
}

/// Settings that Kafka or one of its images would read so that fewer clients get in.
pub(super) fn ambiguities(written: &[Given], config: &ServerConfig) -> Vec<ConfigFault> {
    let mut faults = Vec::new();
    for (at, setting) in written.iter().enumerate().filter(|(_, setting)| setting.is_kafkas) {
        let before = &written[..at];
        let after = &written[at + 1..];
        if after.iter().all(|later| later.name != setting.name) {
            let why = second_variable(setting, before)
                .or_else(|| prefix_in_capitals(setting, written))
                .or_else(|| emptied_listeners(setting, written));
            let origin = setting.origin.clone();
            let name = setting.name.clone();
            faults.extend(why.map(|why| ConfigFault::Refused { origin, name, why }));
        }
    }
    let with_tls = config.listeners.iter().filter(|listener| listener.protocol.has_tls);
    faults.extend(with_tls.filter_map(|listener| empty_mapping_rules(listener, config)));
    faults.extend(http_without_tls(config));
    faults
}

/// Each image reads only one of `KAFKA_X` and `KAFKA_CFG_X`, and variables have no order.
fn second_variable(setting: &Given, before: &[Given]) -> Option<String> {
    let differs = |earlier: &&Given| earlier.name == setting.name && earlier.value != setting.value;
    let other = before.iter().filter(differs).find(|earlier| earlier.origin.is_kafka_variable())?;
    is_about_access(&setting.name).then(|| format!("{} says otherwise; keep one", other.origin))
}

/// Kafka passes over such a setting and goes by the common one, which may be the stricter.
fn prefix_in_capitals(Given { name, value, .. }: &Given, written: &[Given]) -> Option<String> {
    if !name.contains(char::is_uppercase) {
        return None;
    }
    let parts = prefixed::split(name)?;
    let common = written.iter().rfind(|setting| setting.name == parts.base)?;
    let is_harmless = common.value == *value
        || (parts.base == CLIENT_AUTH && value == "required")
        || ["ssl.key", "max.", "sasl.jaas."].iter().any(|prefix| parts.base.starts_with(prefix))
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
    let others: Vec<_> = written.iter().filter(|other| !other.value.is_empty()).cloned().collect();
    let is_replaced = others.iter().any(|other| other.name == setting.name);
    let removes_security =
        is_replaced && listeners::have_security(&others) && !listeners::have_security(written);
    let why = "it is empty, which would take TLS and SASL off the listeners; remove it";
    removes_security.then(|| why.to_owned())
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
        && config.listeners.iter().all(|listener| listener.name != prefixed::HTTP_LISTENER);
    let why = "the HTTP port has no TLS; set uringlog.metrics.tls=true";
    (is_open && settings.own(CLIENT_AUTH) == Some("required"))
        .then(|| settings.fault(SettingError::new(CLIENT_AUTH, why)))
}

/// A warning for each setting that seems to protect the server but has no effect.
pub(super) fn idle(config: &ServerConfig) -> impl Iterator<Item = String> {
    let set = config
        .given
        .iter()
        .filter(|(_, value)| !["", "none", "GSSAPI"].contains(&value.text.as_str()));
    set.filter_map(|(name, value)| {
        let prefixed = prefixed::split(name);
        let is_meant = |listener_name: &str| {
            prefixed.as_ref().is_none_or(|own| own.listener.eq_ignore_ascii_case(listener_name))
        };
        let any = |has: &dyn Fn(&ListenerConfig) -> bool| {
            config.listeners.iter().any(|listener| is_meant(&listener.name) && has(listener))
        };
        let has_tls = any(&|listener| listener.protocol.has_tls)
            || (config.has_https() && is_meant(prefixed::HTTP_LISTENER))
            || config.cluster.as_ref().is_some_and(|cluster| {
                cluster.to_controllers.protocol.has_tls && is_meant(&cluster.controller_listener)
            });
        let is_passed_over = |listener: &ListenerConfig| {
            listener.protocol.has_tls
                && listener.protocol.has_sasl
                && config.of_listener(&listener.name).own(name).is_none()
        };
        let why = match (prefixed.as_ref().map_or(*name, |parts| parts.base), &prefixed) {
            ("ssl.keystore.location" | "ssl.keystore.key" | "ssl.client.auth", _) if !has_tls => {
                "without an SSL or SASL_SSL listener"
            }
            ("sasl.enabled.mechanisms", _) if !any(&|listener| listener.protocol.has_sasl) => {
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
