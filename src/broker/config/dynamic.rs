//! Settings of the server that are changed at run time: which ones may be, and what they do to the
//! others.
//!
//! Kafka's precedence: what was set for this broker, for all brokers, in the file or on the command
//! line, the default.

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

/// A setting that is taken at run time and kept, but changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct Ignored {
    /// The setting's name.
    pub name: &'static str,
    /// The values it takes.
    pub kind: Kind,
    /// The reason why the setting has no effect.
    pub text: &'static str,
}

/// Tools set the first ones around a reassignment, operators and client libraries' own tests the
/// others; Kafka takes each of them at run time (`DynamicBrokerConfig`).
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

/// The setting of that name, if it is one that changes nothing.
pub fn ignored(name: &str) -> Option<&'static Ignored> {
    WITHOUT_EFFECT.iter().find(|setting| setting.name == name)
}

/// The settings that were changed at run time.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Layers {
    /// For this broker.
    pub own: BTreeMap<String, String>,
    /// For all brokers.
    pub all: BTreeMap<String, String>,
    /// From the file and the command line; `None` as long as nothing was changed.
    pub fixed: Option<BTreeMap<&'static str, Value>>,
}

/// The reason why a setting can't be changed at run time. It becomes the message of an
/// INVALID_REQUEST response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DynamicError {
    /// The setting is fixed when the server starts.
    #[error("Cannot update these configs dynamically: [{0}]")]
    Fixed(&'static str),
    /// Kafka knows it, and it means nothing here.
    #[error("{name} is known to Kafka but not supported here: {instead}")]
    Unsupported {
        /// The name.
        name: String,
        /// The reason, or an alternative.
        instead: &'static str,
    },
    /// Nobody knows it.
    #[error("Unknown broker config name: {name}{}", .hint.map_or(String::new(), hinted))]
    Unknown {
        /// The name.
        name: String,
        /// A hint at the name that was probably meant.
        hint: Option<&'static str>,
    },
    /// A value out of range or of another type.
    #[error("Invalid value {value} for configuration {name}: {why}")]
    Value {
        /// The name.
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

fn hinted(name: &'static str) -> String {
    format!(" (did you mean {name}?)")
}

/// Whether a setting of the server may be changed at run time
/// (`DynamicBrokerConfig#ALL_DYNAMIC_CONFIGS`): the defaults of topics, and what else is asked for
/// whenever it is needed.
pub fn is_dynamic(name: &str) -> bool {
    let is_default = |name| {
        TOPIC
            .iter()
            .any(|topic_setting| topic_setting.synonyms.first().is_some_and(|s| s.name == name))
    };
    let base = prefixed::split(name).map_or(name, |parts| parts.base);
    let is_store = base != name && (base.starts_with("ssl.key") || base.starts_with("ssl.trust"));
    is_default(name)
        || is_store
        || name.starts_with("log.cleaner.io.")
        || [CLEANER_MEMORY, "log.cleaner.backoff.ms", ASSIGNMENT_INTERVAL].contains(&name)
        || base.starts_with("max.connection")
        || base == "connections.max.reauth.ms"
        || [CORDONED, FOLLOWER_RATE, LEADER_RATE, UPLOAD_RATE].contains(&name)
        || ["producer.id.expiration.ms", "transaction.partition.verification.enable"]
            .contains(&name)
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

/// Checks what is to be set at run time for one broker, or for all. A value that was stored
/// `before` is not checked again, because it may be one that only Kafka knows.
///
/// # Errors
/// The first fault, in the order of the names.
pub fn validate_dynamic(
    server: &ServerConfig,
    before: &BTreeMap<String, String>,
    overrides: &BTreeMap<String, String>,
) -> Result<(), DynamicError> {
    for (name, value) in overrides.iter().filter(|(name, value)| before.get(*name) != Some(*value))
    {
        check_one(server, name, value)?;
    }
    match server.changed(&BTreeMap::new(), overrides).contradictions().into_iter().next() {
        Some(fault) => Err(DynamicError::Contradiction(fault.to_string())),
        None => Ok(()),
    }
}

pub(super) fn check_one(
    server: &ServerConfig,
    name: &str,
    value: &str,
) -> Result<(), DynamicError> {
    let invalid = |error: super::ValueError| {
        let why = error.to_string();
        let name = name.to_owned();
        let value = value.to_owned();
        DynamicError::Value { name, value, why }
    };
    if let Some(setting) = ignored(name) {
        return setting.kind.check(value).map(drop).map_err(invalid);
    }
    // Kafka's manual has the type set together with the location.
    let is_type = |base| ["ssl.keystore.type", "ssl.truststore.type"].contains(&base);
    let is_used =
        |listener: &str| server.has_listener(listener) || server.is_store_for_controllers(name);
    if prefixed::split(name).is_some_and(|parts| is_used(parts.listener) && is_type(parts.base)) {
        return Ok(());
    }
    match server.setting(name) {
        Some(setting) if is_dynamic(name) => setting.kind.check(value).map(drop).map_err(invalid),
        Some(setting) => Err(DynamicError::Fixed(setting.name)),
        None => Err(match table::unsupported(name) {
            Some(instead) => DynamicError::Unsupported { name: name.to_owned(), instead },
            None => DynamicError::Unknown {
                name: name.to_owned(),
                hint: table::nearest(name, SERVER.iter().map(|setting| setting.name)),
            },
        }),
    }
}

impl ServerConfig {
    /// The setting that a name given at run time stands for.
    pub(super) fn setting(&self, name: &str) -> Option<table::Setting> {
        let exists = prefixed::split(name).is_none_or(|parts| self.has_listener(parts.listener));
        let exists = exists || self.is_store_for_controllers(name);
        if exists { prefixed::setting(name, self.mode) } else { None }
    }

    /// Selects the names that [`Self::changed`] ignores although they affect access. They were set
    /// at run time, most likely by a Kafka broker.
    pub fn unheeded<'a>(&self, names: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
        let families = ["listener", "advertised.", "ssl.", "sasl.", "principal."];
        let is_heeded = |name: &str| {
            (is_dynamic(name) && self.setting(name).is_some())
                || ignored(name).is_some()
                || name.ends_with("store.type")
        };
        let names = names.map(String::as_str).filter(|name| !is_heeded(name));
        names.filter(|name| families.iter().any(|family| name.starts_with(family))).collect()
    }

    /// The first of the [`Self::unheeded`] settings without which more clients could get in: the
    /// server's own value differs from it.
    pub fn weakened<'a>(&self, stored: &'a BTreeMap<String, String>) -> Option<&'a str> {
        let is_missed = |name: &&str| {
            let value = stored[*name].trim();
            let Some(parts) = prefixed::split(name) else {
                let is_overridden = |listener: &ListenerConfig| {
                    stored.contains_key(&format!(
                        "listener.name.{}.{name}",
                        listener.name.to_lowercase()
                    ))
                };
                // On SASL_SSL, `ssl.client.auth` counts only with a prefix.
                let is_meant = |listener: &&ListenerConfig| {
                    !is_overridden(listener)
                        && (*name != "ssl.client.auth" || !listener.protocol.has_sasl)
                };
                let mut listeners = self.listeners.iter().filter(is_meant);
                return listeners::is_stricter(name, value, &self.listeners)
                    || listeners.any(|candidate| self.misses(candidate, None, name, value));
            };
            let mut listeners = self.listeners.iter();
            let listener =
                listeners.find(|candidate| candidate.name.to_lowercase() == parts.listener);
            listener
                .is_some_and(|candidate| self.misses(candidate, parts.mechanism, parts.base, value))
        };
        self.unheeded(stored.keys()).into_iter().find(is_missed)
    }

    fn misses(
        &self,
        listener: &ListenerConfig,
        mechanism: Option<Mechanism>,
        name: &str,
        value: &str,
    ) -> bool {
        let SecurityProtocol { has_tls, has_sasl } = listener.protocol;
        let settings = self.of_listener(&listener.name);
        let settings = mechanism.map_or(settings, |mechanism| settings.of_mechanism(mechanism));
        let differs = table::server(name).is_some_and(|setting| {
            setting.kind.check(value).ok().as_deref() != Some(settings.text(name).unwrap_or(""))
        });
        match name {
            _ if refusals::remedy(name, value).is_some() => has_tls || has_sasl,
            "ssl.client.auth" => {
                has_tls && value == "required" && !settings.tls(has_sasl).requires_certificate()
            }
            // SCRAM's users are in the metadata log, whatever its module says.
            "sasl.jaas.config" if matches!(mechanism, None | Some(Mechanism::Scram(_))) => false,
            _ if name.starts_with("ssl.key") => false,
            _ => differs && if name.starts_with("ssl.") { has_tls } else { has_sasl },
        }
    }

    fn has_listener(&self, name: &str) -> bool {
        self.listeners.iter().any(|listener| listener.name.to_lowercase() == name)
    }

    /// The settings with what was set for all brokers and for this one at run time. What a
    /// controller or a former version took and this one doesn't has no effect.
    pub fn changed(
        &self,
        all: &BTreeMap<String, String>,
        own: &BTreeMap<String, String>,
    ) -> ServerConfig {
        let fixed = self.layers.fixed.as_ref().unwrap_or(&self.given).clone();
        let mut given = fixed.clone();
        for (overrides, is_for_all) in [(all, true), (own, false)] {
            let origin = if is_for_all { "all brokers' config" } else { "the broker's config" };
            for (name, value) in overrides {
                let Some((name, text)) = self.obeyed(name, value, is_for_all) else { continue };
                given.insert(name, Value { text, origin: Origin::Flag(origin) });
            }
        }
        let layers = Layers { own: own.clone(), all: all.clone(), fixed: Some(fixed) };
        // None of the fields besides these can be changed at run time.
        let mut config = ServerConfig { given, layers, ..self.clone() };
        let memory = config.value(CLEANER_MEMORY).and_then(|text| text.parse().ok());
        let memory = ByteCount(memory.expect("the setting has a default"));
        let values = Values(&config.given);
        let is_enabled = self.cleaner.is_enabled;
        config.cleaner = CleanerOptions { is_enabled, memory, ..values.cleaner() };
        let consumer = &mut config.coordinators.groups.consumer;
        consumer.assignment_interval_ms = values.int(ASSIGNMENT_INTERVAL);
        config
    }

    /// The name and value under which a stored setting takes effect, if it does.
    pub(super) fn obeyed(
        &self,
        name: &str,
        value: &str,
        is_for_all: bool,
    ) -> Option<(&'static str, String)> {
        if !is_dynamic(name) || (is_for_all && self.ignores_as_default(name)) {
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

/// The value that an unset topic config has, if it is a list; `None` when it is none.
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
