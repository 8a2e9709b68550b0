//! Security settings that can't be obeyed, or that no listener uses. A server that silently ignored
//! one of them would be open where its operator believes it to be protected.

use super::listeners::ListenerState;
use super::refusals::{self, PLUGIN, Rule, always, unless};
use super::source::Given;
use super::unread::{Protection, REVOCATION};
use super::{ConfigFault, ListenerConfig, ServerConfig, listeners, prefixed};
use crate::security::tls::SettingError;

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

const USERS: &str = "add users with uringlog.first.user and `uringlog user add NAME`";
const ACLS: &str =
    "only StandardAuthorizer's ACLs are enforced; remove it, and grant rights by ACLs";

/// The security settings that are refused. The first rule that matches a name decides.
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
    let endings = [".password", ".secret", ".jaas.config", ".keystore.key", ".secret.key"];
    let bucket_endings = [".access.key", ".access.key.id", ".session.token"];
    endings.iter().chain(&bucket_endings).any(|ending| name.ends_with(ending))
}

/// Whether a setting of this name bears on who gets in, with which rights, or on encryption.
pub(super) fn is_about_access(name: &str) -> bool {
    let patterns =
        ["*listener*", "ssl.*", "sasl.*", "super.users", "config.providers*", "*.builder.class"];
    patterns.iter().any(|pattern| refusals::matches(pattern, name))
        || RULES.iter().any(|rule| rule.is_about(name))
        || Protection::of(name, "set").is_some()
}

/// The faults of settings that Kafka, or one of its images, would read more strictly than this
/// server.
pub(super) fn ambiguities(written: &[Given], config: &ServerConfig) -> Vec<ConfigFault> {
    let mut faults = Vec::new();
    for (index, setting) in written.iter().enumerate() {
        let is_given_again = written[index + 1..].iter().any(|later| later.name == setting.name);
        if !setting.is_for_kafka || is_given_again {
            continue;
        }
        let objection = conflicting_variable(setting, &written[..index])
            .or_else(|| prefix_in_capitals(setting, written))
            .or_else(|| emptied_listeners(setting, written));
        if let Some(why) = objection {
            let origin = setting.origin.clone();
            faults.push(ConfigFault::Refused { origin, name: setting.name.clone(), why });
        }
    }

    for listener in &config.listeners {
        if listener.protocol.has_tls {
            faults.extend(empty_mapping_rules(listener, config));
        }
    }
    faults.extend(http_without_tls(config));
    faults
}

/// Objects if an `earlier` variable gives a setting about access another value. Each image reads
/// only one of `KAFKA_X` and `KAFKA_CFG_X`, and variables have no order.
fn conflicting_variable(setting: &Given, earlier: &[Given]) -> Option<String> {
    let other = earlier.iter().find(|other| {
        other.name == setting.name
            && other.value != setting.value
            && other.origin.is_kafka_variable()
    })?;
    is_about_access(&setting.name).then(|| format!("{} says otherwise; keep one", other.origin))
}

/// Objects to a listener's setting with capitals in its name. Kafka ignores such a setting and uses
/// the one without a prefix, which may be stricter.
fn prefix_in_capitals(setting: &Given, written: &[Given]) -> Option<String> {
    if !setting.name.contains(char::is_uppercase) {
        return None;
    }
    let parts = prefixed::split(&setting.name)?;
    let common = written.iter().rfind(|other| other.name == parts.base)?;

    let harmless_prefixes = ["ssl.key", "max.", "sasl.jaas."];
    let is_harmless = common.value == setting.value
        || (parts.base == CLIENT_AUTH && setting.value == "required")
        || harmless_prefixes.iter().any(|prefix| parts.base.starts_with(prefix))
        || listeners::state(written, parts.listener) != ListenerState::InUse;
    if is_harmless {
        return None;
    }
    Some(format!(
        "Kafka would ignore it and obey {}; write the prefix in lower case",
        common.origin
    ))
}

/// Objects to an empty value that would replace protected listeners by the default. A template
/// can leave such an empty variable behind.
fn emptied_listeners(setting: &Given, written: &[Given]) -> Option<String> {
    if !setting.value.is_empty() || !listeners::NAMES.contains(&setting.name.as_str()) {
        return None;
    }
    let non_empty: Vec<Given> =
        written.iter().filter(|other| !other.value.is_empty()).cloned().collect();
    let overrides_a_value = non_empty.iter().any(|other| other.name == setting.name);
    let removes_security =
        listeners::have_security(&non_empty) && !listeners::have_security(written);
    let why = "it is empty, which would take TLS and SASL off the listeners; remove it";
    (overrides_a_value && removes_security).then(|| why.to_owned())
}

/// The fault if a TLS listener identifies clients by their certificates, but has no mapping rules.
fn empty_mapping_rules(listener: &ListenerConfig, config: &ServerConfig) -> Option<ConfigFault> {
    let settings = config.of_listener(&listener.name);
    let maps_certificates =
        !listener.protocol.has_sasl && settings.text(CLIENT_AUTH) != Some("none");
    if !maps_certificates || settings.text(MAPPING_RULES).is_some() {
        return None;
    }
    let why = "it is empty, so Kafka would refuse every certificate; write DEFAULT";
    Some(settings.fault(SettingError::new(MAPPING_RULES, why)))
}

/// The fault if client certificates are required on an HTTP port that has no TLS.
fn http_without_tls(config: &ServerConfig) -> Option<ConfigFault> {
    let settings = config.of_listener(prefixed::HTTP_LISTENER);
    let has_plain_http = config.http.is_some() && !config.has_https();
    // The prefix could also be meant for a Kafka listener of the same name.
    let is_name_shared =
        config.listeners.iter().any(|listener| listener.name == prefixed::HTTP_LISTENER);
    if !has_plain_http || is_name_shared || settings.own(CLIENT_AUTH) != Some("required") {
        return None;
    }
    let why = "the HTTP port has no TLS; set uringlog.metrics.tls=true";
    Some(settings.fault(SettingError::new(CLIENT_AUTH, why)))
}

/// A warning for each security setting that is given, but protects nothing.
pub(super) fn unused_setting_warnings(config: &ServerConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, value) in &config.given {
        let asks_for_nothing = matches!(value.text.as_str(), "" | "none" | "GSSAPI");
        if !asks_for_nothing && let Some(why) = reason_for_no_effect(name, config) {
            warnings.push(format!("{}: {name} has no effect {why}", value.origin));
        }
    }
    warnings
}

/// The end of the sentence "the setting has no effect", if the security setting `name` has none.
fn reason_for_no_effect(name: &str, config: &ServerConfig) -> Option<&'static str> {
    let parts = prefixed::split(name);
    let has_prefix = parts.is_some();
    let applies_to = |listener: &str| {
        parts.as_ref().is_none_or(|parts| parts.listener.eq_ignore_ascii_case(listener))
    };
    let listeners: Vec<&ListenerConfig> =
        config.listeners.iter().filter(|listener| applies_to(&listener.name)).collect();

    let has_sasl = listeners.iter().any(|listener| listener.protocol.has_sasl);
    let has_https = config.has_https() && applies_to(prefixed::HTTP_LISTENER);
    let has_tls_to_controllers = config.cluster.as_ref().is_some_and(|cluster| {
        cluster.to_controllers.protocol.has_tls && applies_to(&cluster.controller_listener)
    });
    let has_tls = listeners.iter().any(|listener| listener.protocol.has_tls)
        || has_https
        || has_tls_to_controllers;
    let is_sasl_ssl_without_own_value = |listener: &&ListenerConfig| {
        let is_sasl_ssl = listener.protocol.has_tls && listener.protocol.has_sasl;
        is_sasl_ssl && config.of_listener(&listener.name).own(name).is_none()
    };

    match prefixed::base_name(name) {
        "ssl.keystore.location" | "ssl.keystore.key" | CLIENT_AUTH if !has_tls => {
            Some("without an SSL or SASL_SSL listener")
        }
        "sasl.enabled.mechanisms" if !has_sasl => {
            Some("without a SASL_SSL or SASL_PLAINTEXT listener")
        }
        CLIENT_AUTH if !has_prefix && listeners.iter().any(is_sasl_ssl_without_own_value) => {
            Some("on SASL_SSL without the prefix listener.name.LISTENER.")
        }
        "sasl.jaas.config" if !has_prefix => {
            Some("without the prefix listener.name.LISTENER.MECHANISM.")
        }
        _ => None,
    }
}
