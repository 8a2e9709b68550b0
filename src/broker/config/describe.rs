//! The entries of DescribeConfigs responses for topics and brokers.

use std::collections::BTreeMap;
use std::path::Path;

use super::dynamic::Scope;
use super::mode::Mode;
use super::table::{Setting, TopicSetting};
use super::topic::server_value;
use super::topic_settings::TOPIC;
use super::value::{Kind, TypeCode};
use super::{HostPort, ServerConfig, dynamic, foreign, listeners, prefixed};
use crate::wire::topics::NodeEndpoint;

/// The source of a config's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigSource {
    /// Set on the topic.
    DynamicTopic,
    /// Set at run time for this broker.
    DynamicBroker,
    /// Set at run time for all brokers.
    DynamicDefaultBroker,
    /// The level of a logger.
    BrokerLogger,
    /// Set on the subscription.
    ClientMetrics,
    /// Set on the group.
    Group,
    /// Set in the file or on the command line.
    StaticBroker,
    /// Not set.
    Default,
}

impl ConfigSource {
    /// Kafka's number (`ConfigEntry.ConfigSource`).
    pub fn code(self) -> i8 {
        match self {
            ConfigSource::DynamicTopic => 1,
            ConfigSource::DynamicBroker => 2,
            ConfigSource::DynamicDefaultBroker => 3,
            ConfigSource::BrokerLogger => 6,
            ConfigSource::ClientMetrics => 7,
            ConfigSource::Group => 8,
            ConfigSource::StaticBroker => 4,
            ConfigSource::Default => 5,
        }
    }
}

/// One config of a topic or broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Described {
    /// The config's name.
    pub name: &'static str,
    /// The value in force; `None` is null.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
    /// All values that were considered, the strongest first.
    pub synonyms: Vec<Synonym>,
    /// The config's type.
    pub type_code: TypeCode,
    /// Whether no request can change the config. Most server settings are fixed at the start.
    pub is_read_only: bool,
    /// The description of the config.
    pub documentation: &'static str,
}

impl Described {
    /// Whether the config is a secret, whose value is left out.
    pub fn is_sensitive(&self) -> bool {
        self.type_code == Kind::Password.type_code()
    }

    fn without_secret(mut self) -> Described {
        let has_keys = |value: &String| super::remote::may_contain_keys(self.name, value);
        if self.is_sensitive() || self.value.as_ref().is_some_and(has_keys) {
            self.value = None;
            for synonym in &mut self.synonyms {
                synonym.value = None;
            }
        }
        self
    }

    /// Whether the config has its default, because nobody has set it.
    pub fn is_default(&self) -> bool {
        self.source == ConfigSource::Default
    }
}

/// One of the values that compete for a config, under the name with which it was set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synonym {
    /// The name.
    pub name: &'static str,
    /// The value, in the unit of that name.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// The values that were set at run time at one level, such as a topic or a broker.
#[derive(Clone, Copy)]
pub(super) struct Layer<'a> {
    values: &'a BTreeMap<String, String>,
    source: ConfigSource,
}

/// The value of a config in each of the layers that has one.
pub(super) fn layer_synonyms(name: &'static str, layers: &[Layer<'_>]) -> Vec<Synonym> {
    let mut synonyms = Vec::new();
    for layer in layers {
        if let Some(value) = layer.values.get(name) {
            synonyms.push(Synonym { name, value: Some(value.clone()), source: layer.source });
        }
    }
    synonyms
}

/// All configs of a topic with these overrides.
pub fn describe_topic(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
) -> Vec<Described> {
    let mut entries: Vec<Described> = TOPIC
        .iter()
        .filter(|setting| !setting.is_hidden || overrides.contains_key(setting.name))
        .map(|setting| topic_config(server, overrides, setting))
        .collect();
    let layer = Layer { values: overrides, source: ConfigSource::DynamicTopic };
    entries.extend(foreign_entries(server, &entries, layer));
    entries
}

/// The entries for the names in a layer that are not among the `known` entries. Only a cluster has
/// such names, because its Apache brokers know more configs than this server.
fn foreign_entries(server: &ServerConfig, known: &[Described], layer: Layer<'_>) -> Vec<Described> {
    if server.mode == Mode::Standalone {
        return Vec::new();
    }
    let mut entries = Vec::new();
    for name in layer.values.keys() {
        let is_known = known.iter().any(|entry| entry.name == name);
        // `describe_listeners` describes the settings that define the listeners.
        if is_known || listeners::NAMES.contains(&name.as_str()) {
            continue;
        }
        if let Some(entry) = foreign::describe(name, layer) {
            entries.push(entry.without_secret());
        }
    }
    entries
}

fn topic_config(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    setting: &TopicSetting,
) -> Described {
    let canonical = |text: &String| setting.kind.stored(text).unwrap_or_else(|| text.clone());
    let topic_value = overrides.get(setting.name).map(canonical);
    let mut synonyms = Vec::new();
    if let Some(value) = topic_value.clone() {
        let source = ConfigSource::DynamicTopic;
        synonyms.push(Synonym { name: setting.name, value: Some(value), source });
    }
    let names: Vec<_> = setting.synonyms.iter().map(|synonym| synonym.name).collect();
    synonyms.extend(server_synonyms(server, &names));
    Described {
        name: setting.name,
        source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
        value: topic_value.or_else(|| server_value(server, setting.name)),
        synonyms,
        type_code: setting.kind.type_code(),
        is_read_only: false,
        documentation: setting.text,
    }
}

/// Settings of the server that stand for each other, the strongest first
/// (`DynamicBrokerConfig#brokerConfigSynonyms`).
const SYNONYM_GROUPS: &[&[&str]] = &[
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
];

/// The values of the server's settings with these `names`, ordered by their sources. The strongest
/// source comes first, and the defaults come last.
pub(super) fn server_synonyms(server: &ServerConfig, names: &[&'static str]) -> Vec<Synonym> {
    let mut synonyms = Vec::new();
    let mut add = |source: ConfigSource, value_of: &dyn Fn(&str) -> Option<String>| {
        for &name in names {
            if let Some(value) = value_of(name) {
                synonyms.push(Synonym { name, value: Some(value), source });
            }
        }
    };
    let dynamic_value = |name: &str, scope: Scope| {
        let value = server.layers.of_scope(scope).get(name)?;
        let is_obeyed = server.effective_setting(name, value, scope).is_some();
        is_obeyed.then(|| value.clone())
    };
    let static_values = server.static_values();

    add(ConfigSource::DynamicBroker, &|name| dynamic_value(name, Scope::ThisBroker));
    add(ConfigSource::DynamicDefaultBroker, &|name| dynamic_value(name, Scope::AllBrokers));
    add(ConfigSource::StaticBroker, &|name| {
        static_values.get(name).map(|value| value.text.clone())
    });
    add(ConfigSource::Default, &|name| server.default_value(name).map(str::to_owned));
    synonyms
}

/// A logger and its level. As in Kafka, the entry has no type.
pub fn describe_logger(name: &'static str, level: &str) -> Described {
    Described {
        name,
        value: Some(level.to_owned()),
        source: ConfigSource::BrokerLogger,
        synonyms: Vec::new(),
        type_code: TypeCode(0),
        is_read_only: false,
        documentation: "",
    }
}

/// All settings of the server. A broker in a cluster shows only the values that it obeys.
pub fn describe_server(server: &ServerConfig) -> Vec<Described> {
    let prefixed_names = server.given.keys().filter(|name| prefixed::split(name).is_some());
    let listener_settings = prefixed_names.filter_map(|name| prefixed::setting(name, server.mode));
    let settings = server.mode.settings().copied().chain(listener_settings);
    let mut entries: Vec<Described> =
        settings.map(|setting| server_setting(server, &setting).without_secret()).collect();

    let this_broker =
        Layer { values: &server.layers.this_broker, source: ConfigSource::DynamicBroker };
    let all_brokers =
        Layer { values: &server.layers.all_brokers, source: ConfigSource::DynamicDefaultBroker };
    match server.mode {
        Mode::Cluster => {
            // Foreign settings have no effect, and so no value. Tools need their names to delete
            // them.
            for entry in foreign_entries(server, &entries, this_broker) {
                entries.push(Described { value: None, ..entry });
            }
        }
        Mode::Standalone => {
            for setting in dynamic::WITHOUT_EFFECT {
                if server.mode.server(setting.name).is_none() {
                    entries.extend(describe_ignored(setting, &[this_broker, all_brokers]));
                }
            }
        }
    }
    entries
}

/// The broker configs that user interfaces read, and that follow from the way the server runs.
/// They replace the entries of the same names.
pub fn describe_identity(server: &ServerConfig, directory: &Path) -> Vec<Described> {
    let describe = |name, kind: Kind, value: String, source, documentation| Described {
        name,
        value: Some(value.clone()),
        source,
        synonyms: vec![Synonym { name, value: Some(value), source }],
        type_code: kind.type_code(),
        is_read_only: true,
        documentation,
    };
    let given = ConfigSource::StaticBroker;
    let roles = if server.mode == Mode::Cluster { "broker" } else { "broker,controller" };
    let deletion = "Topics can be deleted, unless the controllers of a cluster forbid that.";
    vec![
        describe("broker.id", Kind::INT, server.node_id.to_string(), given, "The broker's id."),
        describe(
            "log.dirs",
            Kind::List,
            directory.display().to_string(),
            given,
            "The data directory.",
        ),
        describe("process.roles", Kind::List, roles.to_owned(), given, "The roles of this node."),
        describe(
            "delete.topic.enable",
            Kind::Boolean,
            "true".to_owned(),
            ConfigSource::Default,
            deletion,
        ),
    ]
}

/// The listeners under the names of Kafka's settings, whichever options have defined them.
/// `endpoints` has the advertised address of each listener.
pub fn describe_listeners(server: &ServerConfig, endpoints: &[NodeEndpoint]) -> [Described; 3] {
    let mut addresses = Vec::new();
    let mut advertised_addresses = Vec::new();
    let mut protocols = Vec::new();
    for (listener, endpoint) in server.listeners.iter().zip(endpoints) {
        let name = &listener.name;
        let advertised = HostPort { host: endpoint.host.clone(), port: endpoint.port };
        addresses.push(format!("{name}://{}", listener.address));
        advertised_addresses.push(format!("{name}://{advertised}"));
        protocols.push(format!("{name}:{}", listener.protocol.name()));
    }

    let describe = |name, documentation, entries: Vec<String>| {
        let value = Some(entries.join(","));
        let source = ConfigSource::StaticBroker;
        Described {
            name,
            value: value.clone(),
            source,
            synonyms: vec![Synonym { name, value, source }],
            type_code: Kind::List.type_code(),
            is_read_only: true,
            documentation,
        }
    };
    [
        describe("listeners", "Where clients connect.", addresses),
        describe("advertised.listeners", "What they are told.", advertised_addresses),
        describe("listener.security.protocol.map", "What each listener speaks.", protocols),
    ]
}

/// The settings that were `stored` at run time for all brokers.
pub fn describe_common(server: &ServerConfig, stored: &BTreeMap<String, String>) -> Vec<Described> {
    let source = ConfigSource::DynamicDefaultBroker;
    let layer = Layer { values: stored, source };
    let describe = |(name, value): (&String, &String)| {
        // Looking up a prefixed name leaks its text. So in a cluster, where other brokers can store
        // any name, it must belong to a listener of this broker.
        let setting = match server.mode {
            Mode::Standalone => prefixed::setting(name, server.mode),
            Mode::Cluster => server.setting(name),
        };
        let Some(setting) = setting else {
            return describe_ignored(dynamic::ignored(name)?, &[layer]);
        };
        Some(Described {
            name: setting.name,
            value: Some(value.clone()),
            source,
            synonyms: vec![Synonym { name: setting.name, value: Some(value.clone()), source }],
            type_code: setting.kind.type_code(),
            is_read_only: !dynamic::is_dynamic(name),
            documentation: setting.text,
        })
    };

    let mut entries: Vec<Described> =
        stored.iter().filter_map(describe).map(Described::without_secret).collect();
    entries.extend(foreign_entries(server, &entries, layer));
    entries
}

/// Describes a setting that is stored but has no effect; `None` if no layer has a value for it.
fn describe_ignored(setting: &dynamic::Ignored, layers: &[Layer<'_>]) -> Option<Described> {
    let synonyms = layer_synonyms(setting.name, layers);
    let strongest = synonyms.first()?;
    Some(Described {
        name: setting.name,
        value: strongest.value.clone(),
        source: strongest.source,
        type_code: setting.kind.type_code(),
        is_read_only: false,
        documentation: setting.text,
        synonyms,
    })
}

fn server_setting(server: &ServerConfig, setting: &Setting) -> Described {
    let name_alone = [setting.name];
    let group = SYNONYM_GROUPS.iter().find(|group| group.contains(&setting.name)).copied();
    let synonyms = server_synonyms(server, group.unwrap_or(&name_alone));
    // As in Kafka, the synonyms before the setting's own name are left out.
    let synonyms: Vec<Synonym> =
        synonyms.into_iter().skip_while(|synonym| synonym.name != setting.name).collect();
    Described {
        name: setting.name,
        value: server.value(setting.name).map(str::to_owned),
        source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
        synonyms,
        type_code: setting.kind.type_code(),
        is_read_only: !dynamic::is_dynamic(setting.name),
        documentation: setting.text,
    }
}

/// The configs of a subscription to clients' metrics (KIP-714), each as its name, kind, default and
/// description.
const METRICS: &[(&str, Kind, &str, &str)] = &[
    ("interval.ms", Kind::Int(100, 3_600_000), "300000", "Interval between a client's reports."),
    ("match", Kind::List, "", "Patterns that select the clients that report metrics."),
    ("metrics", Kind::List, "", "Name prefixes of the metrics to report."),
];

/// All configs of a subscription to clients' metrics. No client is told of a subscription, because
/// the server has no receiver for metrics.
pub fn describe_metrics(overrides: &BTreeMap<String, String>) -> Vec<Described> {
    let layer = Layer { values: overrides, source: ConfigSource::ClientMetrics };
    let mut entries = Vec::new();
    for &(name, kind, default, documentation) in METRICS {
        let (value, source) = match overrides.get(name) {
            Some(value) => (value.as_str(), ConfigSource::ClientMetrics),
            None => (default, ConfigSource::Default),
        };
        entries.push(Described {
            name,
            value: Some(value.to_owned()),
            source,
            synonyms: layer_synonyms(name, &[layer]),
            type_code: kind.type_code(),
            is_read_only: false,
            documentation,
        });
    }
    entries
}
