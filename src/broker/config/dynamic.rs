//! Settings of the server that are changed at run time: which settings allow that, and how their
//! values combine with the others.
//!
//! The precedence is Kafka's. A value for this broker is the strongest. A value for all brokers
//! follows, then one from the file or the command line, and then the default.

use std::collections::BTreeMap;

use super::cluster_changes::is_per_broker;
use super::cluster_settings::{CORDONED, FOLLOWER_RATE, LEADER_RATE};
use super::mode::Mode;
use super::remote_settings::UPLOAD_RATE;
use super::server_settings::SERVER;
use super::source::Origin;
use super::topic_settings::TOPIC;
use super::value::Kind;
use super::{ListenerConfig, ServerConfig, Value, Values};
use super::{listeners, prefixed, refusals, table};
use crate::security::protocol::{Mechanism, SecurityProtocol};
use crate::shard::CleanerOptions;
use crate::units::ByteCount;

pub(super) const ASSIGNMENT_INTERVAL: &str = "group.consumer.assignment.interval.ms";
pub(super) const CLEANER_MEMORY: &str = "log.cleaner.dedupe.buffer.size";

/// A setting that is accepted and stored at run time, but has no effect.
#[derive(Clone, Copy, Debug)]
pub struct Ignored {
    /// The setting's name.
    pub name: &'static str,
    /// The type and the range of the setting's values.
    pub kind: Kind,
    /// The reason why the setting has no effect.
    pub text: &'static str,
}

/// The settings that Kafka accepts at run time (`DynamicBrokerConfig`) and that have no effect
/// here. Tools set the throttles around a reassignment. Operators and the tests of client libraries
/// set the others.
pub const WITHOUT_EFFECT: &[Ignored] = &[
    replication("leader.replication.throttled.rate"),
    replication("follower.replication.throttled.rate"),
    replication("replica.alter.log.dirs.io.max.bytes.per.second"),
    threads("background.threads"),
    threads("num.io.threads"),
    threads("num.network.threads"),
    threads("num.recovery.threads.per.data.dir"),
    threads("num.replica.fetchers"),
    Ignored {
        name: "sasl.kerberos.min.time.before.relogin",
        kind: Kind::LONG_NOT_NEGATIVE,
        text: "Accepted without effect: there is no GSSAPI.",
    },
];

const fn replication(name: &'static str) -> Ignored {
    let text = "Accepted without effect: no replica fetches from this server, or moves within it.";
    Ignored { name, kind: Kind::LONG_NOT_NEGATIVE, text }
}

const fn threads(name: &'static str) -> Ignored {
    let text = "Accepted without effect: each shard is one thread, see --shards.";
    Ignored { name, kind: Kind::Int(1, i32::MAX), text }
}

/// The setting of that name, if it is among [`WITHOUT_EFFECT`].
pub fn ignored(name: &str) -> Option<&'static Ignored> {
    WITHOUT_EFFECT.iter().find(|setting| setting.name == name)
}

/// The brokers for which a value was set at run time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    AllBrokers,
    ThisBroker,
}

/// The values of a configuration that was changed at run time, by their sources.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Layers {
    /// The values that were set at run time for this broker.
    pub this_broker: BTreeMap<String, String>,
    /// The values that were set at run time for all brokers.
    pub all_brokers: BTreeMap<String, String>,
    /// The values from the file and the command line; `None` as long as nothing was changed.
    at_start: Option<BTreeMap<&'static str, Value>>,
}

impl Layers {
    pub fn of_scope(&self, scope: Scope) -> &BTreeMap<String, String> {
        match scope {
            Scope::AllBrokers => &self.all_brokers,
            Scope::ThisBroker => &self.this_broker,
        }
    }
}

/// The reason why a setting can't be changed at run time. An INVALID_REQUEST response carries it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DynamicError {
    /// The setting is fixed at the start.
    #[error("Cannot update these configs dynamically: [{0}]")]
    Fixed(&'static str),
    /// Kafka knows the setting, but this server doesn't have it.
    #[error("{name} is known to Kafka but not supported here: {instead}")]
    Unsupported {
        /// The setting's name.
        name: String,
        /// The reason, or the remedy.
        instead: &'static str,
    },
    /// Neither Kafka nor this server knows the name.
    #[error("Unknown broker config name: {name}{}", .hint.map_or(String::new(), did_you_mean))]
    Unknown {
        /// The setting's name.
        name: String,
        /// A similar name that was perhaps meant.
        hint: Option<&'static str>,
    },
    /// The value is out of range or of another type.
    #[error("Invalid value {value} for configuration {name}: {why}")]
    Value {
        /// The setting's name.
        name: String,
        /// The value.
        value: String,
        /// The reason why the value is invalid.
        why: String,
    },
    /// The setting contradicts another one.
    #[error("{0}")]
    Contradiction(String),
}

impl DynamicError {
    pub(super) fn invalid(name: &str, value: &str, why: impl ToString) -> DynamicError {
        DynamicError::Value { name: name.to_owned(), value: value.to_owned(), why: why.to_string() }
    }
}

fn did_you_mean(name: &'static str) -> String {
    format!(" (did you mean {name}?)")
}

/// Whether a setting of the server may be changed at run time (Kafka's
/// `DynamicBrokerConfig#ALL_DYNAMIC_CONFIGS`). These are the defaults of topics, and the settings
/// that the server looks up whenever it needs them.
pub fn is_dynamic(name: &str) -> bool {
    const OTHER_NAMES: [&str; 9] = [
        CLEANER_MEMORY,
        "log.cleaner.backoff.ms",
        ASSIGNMENT_INTERVAL,
        CORDONED,
        FOLLOWER_RATE,
        LEADER_RATE,
        UPLOAD_RATE,
        "producer.id.expiration.ms",
        "transaction.partition.verification.enable",
    ];
    // Of a topic config's synonyms, only the strongest can be changed.
    let is_topic_default = TOPIC
        .iter()
        .filter_map(|config| config.synonyms.first())
        .any(|synonym| synonym.name == name);
    let is_listener_store = prefixed::split(name).is_some_and(|parts| parts.is_store_setting());
    let base = prefixed::base_name(name);
    let is_connection_limit =
        base.starts_with("max.connection") || base == "connections.max.reauth.ms";

    is_topic_default
        || is_listener_store
        || is_connection_limit
        || name.starts_with("log.cleaner.io.")
        || OTHER_NAMES.contains(&name)
}

/// For a setting that is fixed at the start, the `NAME=VALUE` that has its effect at run time.
pub fn dynamic_equivalent(name: &str, value: &str) -> Option<String> {
    TOPIC.iter().find_map(|setting| {
        let (dynamic, others) = setting.synonyms.split_first()?;
        let factor = others.iter().find(|synonym| synonym.name == name)?.factor;
        let number = value.trim().parse::<i64>().ok()?;
        // A negative number means no limit, in every unit.
        let converted = if number < 0 { -1 } else { number.saturating_mul(factor) };
        Some(format!("{}={converted}", dynamic.name))
    })
}

/// Checks the values that are to be set at run time for one broker, or for all. A value that was
/// stored `before` is not checked again, because it may be one that only Kafka knows.
///
/// # Errors
/// The first fault, in the order of the names.
pub fn validate_dynamic(
    server: &ServerConfig,
    before: &BTreeMap<String, String>,
    overrides: &BTreeMap<String, String>,
) -> Result<(), DynamicError> {
    for (name, value) in overrides {
        if before.get(name) != Some(value) {
            check_setting(server, name, value)?;
        }
    }

    let changed_config = server.changed(&BTreeMap::new(), overrides);
    match changed_config.contradictions().first() {
        Some(fault) => Err(DynamicError::Contradiction(fault.to_string())),
        None => Ok(()),
    }
}

/// Checks that a setting may be changed at run time, and that the value fits it.
pub(super) fn check_setting(
    server: &ServerConfig,
    name: &str,
    value: &str,
) -> Result<(), DynamicError> {
    let check_value = |kind: Kind| match kind.check(value) {
        Ok(_) => Ok(()),
        Err(error) => Err(DynamicError::invalid(name, value, error)),
    };
    if let Some(setting) = ignored(name) {
        return check_value(setting.kind);
    }

    // This server needs no store types, but Kafka's manual sets them together with the locations.
    if let Some(parts) = prefixed::split(name)
        && matches!(parts.base, "ssl.keystore.type" | "ssl.truststore.type")
        && (server.has_listener(parts.listener) || server.is_store_for_controllers(name))
    {
        return Ok(());
    }

    if let Some(setting) = server.setting(name) {
        if !is_dynamic(name) {
            return Err(DynamicError::Fixed(setting.name));
        }
        return check_value(setting.kind);
    }
    if let Some(instead) = table::unsupported(name) {
        return Err(DynamicError::Unsupported { name: name.to_owned(), instead });
    }
    let hint = table::nearest(name, SERVER.iter().map(|setting| setting.name));
    Err(DynamicError::Unknown { name: name.to_owned(), hint })
}

impl ServerConfig {
    /// The setting that a name given at run time stands for. A prefix must name a listener in use.
    pub(super) fn setting(&self, name: &str) -> Option<table::Setting> {
        if let Some(parts) = prefixed::split(name)
            && !self.has_listener(parts.listener)
            && !self.is_store_for_controllers(name)
        {
            return None;
        }
        prefixed::setting(name, self.mode)
    }

    /// The values from the file and the command line, without those that were set at run time.
    pub(super) fn static_values(&self) -> &BTreeMap<&'static str, Value> {
        self.layers.at_start.as_ref().unwrap_or(&self.given)
    }

    /// Selects the names that concern access, but that [`Self::changed`] ignores. Most likely an
    /// Apache Kafka broker has accepted them at run time.
    pub fn unheeded<'a>(&self, names: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
        let is_heeded = |name: &str| {
            (is_dynamic(name) && self.setting(name).is_some())
                || ignored(name).is_some()
                || name.ends_with("store.type")
        };
        let concerns_access = |name: &str| {
            let prefixes = ["listener", "advertised.", "ssl.", "sasl.", "principal."];
            prefixes.iter().any(|prefix| name.starts_with(prefix))
        };
        names.map(String::as_str).filter(|name| !is_heeded(name) && concerns_access(name)).collect()
    }

    /// The first of the [`Self::unheeded`] settings that differs from the server's own value in a
    /// way that could let more clients in.
    pub fn weakened<'a>(&self, stored: &'a BTreeMap<String, String>) -> Option<&'a str> {
        self.unheeded(stored.keys()).into_iter().find(|name| self.is_weaker_without(name, stored))
    }

    /// Whether ignoring the `stored` setting of this name could let more clients in.
    fn is_weaker_without(&self, name: &str, stored: &BTreeMap<String, String>) -> bool {
        let value = stored[name].trim();
        if let Some(parts) = prefixed::split(name) {
            let listener = self
                .listeners
                .iter()
                .find(|listener| listener.name.to_lowercase() == parts.listener);
            return listener.is_some_and(|listener| {
                self.lacks_restriction(listener, parts.mechanism, parts.base, value)
            });
        }
        if listeners::is_stricter(name, value, &self.listeners) {
            return true;
        }

        // Without a prefix, the setting applies to each listener that has no value of its own.
        self.listeners.iter().any(|listener| {
            let prefixed_name = format!("listener.name.{}.{name}", listener.name.to_lowercase());
            // On SASL_SSL, `ssl.client.auth` counts only with a prefix.
            let needs_prefix = name == "ssl.client.auth" && listener.protocol.has_sasl;
            let applies = !stored.contains_key(&prefixed_name) && !needs_prefix;
            applies && self.lacks_restriction(listener, None, name, value)
        })
    }

    /// Whether `name=value` would restrict the listener in a way that its own settings don't.
    fn lacks_restriction(
        &self,
        listener: &ListenerConfig,
        mechanism: Option<Mechanism>,
        name: &str,
        value: &str,
    ) -> bool {
        let SecurityProtocol { has_tls, has_sasl } = listener.protocol;
        let mut settings = self.of_listener(&listener.name);
        if let Some(mechanism) = mechanism {
            settings = settings.of_mechanism(mechanism);
        }
        let differs = table::server(name).is_some_and(|setting| {
            let value_in_force = settings.text(name).unwrap_or("");
            setting.kind.check(value).as_deref() != Ok(value_in_force)
        });

        match name {
            _ if refusals::remedy(name, value).is_some() => has_tls || has_sasl,
            "ssl.client.auth" => {
                has_tls && value == "required" && !settings.tls(has_sasl).requires_certificate()
            }
            // SCRAM's users are in the metadata log, whatever its module says.
            "sasl.jaas.config" if matches!(mechanism, None | Some(Mechanism::Scram(_))) => false,
            _ if name.starts_with("ssl.key") => false,
            _ if name.starts_with("ssl.") => differs && has_tls,
            _ => differs && has_sasl,
        }
    }

    fn has_listener(&self, name: &str) -> bool {
        self.listeners.iter().any(|listener| listener.name.to_lowercase() == name)
    }

    /// This configuration with the values that were set at run time, for all brokers and for this
    /// one. A value has no effect if this release refuses it, even though a controller or another
    /// release has accepted it.
    pub fn changed(
        &self,
        all_brokers: &BTreeMap<String, String>,
        this_broker: &BTreeMap<String, String>,
    ) -> ServerConfig {
        let layers = Layers {
            this_broker: this_broker.clone(),
            all_brokers: all_brokers.clone(),
            at_start: Some(self.static_values().clone()),
        };
        let mut given = self.static_values().clone();
        for scope in [Scope::AllBrokers, Scope::ThisBroker] {
            let origin = match scope {
                Scope::AllBrokers => Origin::Flag("all brokers' config"),
                Scope::ThisBroker => Origin::Flag("the broker's config"),
            };
            for (name, value) in layers.of_scope(scope) {
                if let Some((name, text)) = self.effective_setting(name, value, scope) {
                    given.insert(name, Value { text, origin: origin.clone() });
                }
            }
        }
        let mut config = ServerConfig { given, layers, ..self.clone() };

        // Only the fields below can be changed at run time.
        let cleaner_bytes = config.value(CLEANER_MEMORY).and_then(|text| text.parse().ok());
        let memory = ByteCount(cleaner_bytes.expect("the setting has a default"));
        let values = Values(&config.given);
        let is_enabled = self.cleaner.is_enabled;
        config.cleaner = CleanerOptions { is_enabled, memory, ..values.cleaner() };
        let consumer = &mut config.coordinators.groups.consumer;
        consumer.assignment_interval_ms = values.int(ASSIGNMENT_INTERVAL);
        config
    }

    /// The name and value under which a stored setting takes effect, if it does.
    pub(super) fn effective_setting(
        &self,
        name: &str,
        value: &str,
        scope: Scope,
    ) -> Option<(&'static str, String)> {
        if !is_dynamic(name) || (scope == Scope::AllBrokers && self.ignores_as_default(name)) {
            return None;
        }
        let setting = self.setting(name)?;
        Some((setting.name, setting.kind.stored(value)?))
    }

    /// Whether a setting counts only if it is stored for one broker, as for Apache brokers.
    pub fn ignores_as_default(&self, name: &str) -> bool {
        self.mode == Mode::Cluster && is_per_broker(name)
    }
}

/// The default of a topic config that is a list; `None` for any other config.
pub fn topic_list_default(server: &ServerConfig, name: &str) -> Option<String> {
    let is_list = table::topic_setting(name)?.kind.is_list();
    is_list.then(|| super::topic::server_value(server, name).unwrap_or_default())
}

/// The value of a server setting that is a list; `None` for any other setting.
pub fn server_list_default(server: &ServerConfig, name: &str) -> Option<String> {
    // Only Apache brokers read this list.
    if server.mode == Mode::Cluster && name == "metric.reporters" {
        return Some("org.apache.kafka.common.metrics.JmxReporter".to_owned());
    }
    let is_list = table::server(name)?.kind.is_list();
    is_list.then(|| server.value(name).unwrap_or_default().to_owned())
}

/// The strongest of the server's settings that give a topic config its default.
pub fn server_name_of(topic_config: &str) -> Option<&'static str> {
    table::topic_setting(topic_config)?.synonyms.first().map(|synonym| synonym.name)
}
