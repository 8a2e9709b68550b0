//! What DescribeConfigs tells about topics and brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::mode::Mode;
use super::table::{Setting, TopicSetting};
use super::topic::server_value;
use super::topic_settings::TOPIC;
use super::value::{Kind, TypeCode};
use super::{HostPort, ListenerConfig, ServerConfig, dynamic, foreign, listeners, prefixed};
use crate::wire::topics::NodeEndpoint;

/// The source of a value, numbered as in Kafka.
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
    /// The config's value; `None` is null.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
    /// All values that were considered, the strongest first.
    pub synonyms: Vec<Synonym>,
    /// The config's type.
    pub type_code: TypeCode,
    /// Whether no request can change it: most of the server's settings are fixed at the start.
    pub is_read_only: bool,
    /// A description of the config's effect.
    pub documentation: &'static str,
}

impl Described {
    /// Whether it is a secret, which has no value here.
    pub fn is_sensitive(&self) -> bool {
        self.type_code == Kind::Password.type_code()
    }

    fn without_secret(mut self) -> Described {
        let has_keys = |value: &String| super::remote::may_hold_keys(self.name, value);
        if self.is_sensitive() || self.value.as_ref().is_some_and(has_keys) {
            self.value = None;
            for synonym in &mut self.synonyms {
                synonym.value = None;
            }
        }
        self
    }

    /// Whether nobody set it.
    pub fn is_default(&self) -> bool {
        self.source == ConfigSource::Default
    }
}

/// A value under one of the names that give it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synonym {
    /// The name.
    pub name: &'static str,
    /// The synonym's value, in the synonym's own unit.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// All configs of a topic with these overrides.
pub fn describe_topic(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
) -> Vec<Described> {
    let is_shown =
        |setting: &&TopicSetting| !setting.is_hidden || overrides.contains_key(setting.name);
    let known = TOPIC
        .iter()
        .filter(is_shown)
        .map(|topic_setting| topic_config(server, overrides, topic_setting));
    with_foreign(server, known.collect(), &[(overrides, ConfigSource::DynamicTopic)])
}

/// In a cluster, adds what the layers have beside the known configs.
fn with_foreign(
    server: &ServerConfig,
    mut known: Vec<Described>,
    layers: &[(&BTreeMap<String, String>, ConfigSource)],
) -> Vec<Described> {
    if server.mode == Mode::Standalone {
        return known;
    }
    let names: BTreeSet<_> = layers.iter().flat_map(|(layer, _)| layer.keys()).collect();
    let describe = |name: &String| {
        let values: Vec<_> =
            layers.iter().map(|(layer, source)| (layer.get(name), *source)).collect();
        foreign::describe(name, &values).map(Described::without_secret)
    };
    // `describe_listeners` has the names of the listeners.
    let is_foreign = |name: &&String| {
        known.iter().all(|entry| entry.name != name.as_str())
            && !listeners::NAMES.contains(&name.as_str())
    };
    let others: Vec<_> = names.into_iter().filter(is_foreign).filter_map(describe).collect();
    known.extend(others);
    known
}

fn topic_config(
    server: &ServerConfig,
    overrides: &BTreeMap<String, String>,
    setting: &TopicSetting,
) -> Described {
    let plain = |text: &String| setting.kind.stored(text).unwrap_or_else(|| text.clone());
    let own = overrides.get(setting.name).map(plain);
    let mut synonyms = Vec::new();
    if let Some(value) = own.clone() {
        let source = ConfigSource::DynamicTopic;
        synonyms.push(Synonym { name: setting.name, value: Some(value), source });
    }
    let names: Vec<_> = setting.synonyms.iter().map(|synonym| synonym.name).collect();
    synonyms.extend(server_synonyms(server, &names));
    Described {
        name: setting.name,
        source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
        value: own.or_else(|| server_value(server, setting.name)),
        synonyms,
        type_code: setting.kind.type_code(),
        is_read_only: false,
        documentation: setting.text,
    }
}

/// Settings of the server that stand for each other, the strongest first
/// (`DynamicBrokerConfig#brokerConfigSynonyms`).
const GROUPS: &[&[&str]] = &[
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
];

/// By where they were set, the strongest first; then the names that have a default.
pub(super) fn server_synonyms(server: &ServerConfig, names: &[&'static str]) -> Vec<Synonym> {
    let of = |source: ConfigSource, value: &dyn Fn(&str) -> Option<String>| {
        let synonym =
            |name: &&'static str| Some(Synonym { name, value: Some(value(name)?), source });
        names.iter().filter_map(synonym).collect::<Vec<_>>()
    };
    let layers = &server.layers;
    let fixed = layers.fixed.as_ref().unwrap_or(&server.given);
    let dynamic = |name: &str, is_for_all: bool| {
        let layer = if is_for_all { &layers.all } else { &layers.own };
        layer.get(name).filter(|stored| server.obeyed(name, stored, is_for_all).is_some()).cloned()
    };
    let mut synonyms = of(ConfigSource::DynamicBroker, &|name| dynamic(name, false));
    synonyms.extend(of(ConfigSource::DynamicDefaultBroker, &|name| dynamic(name, true)));
    synonyms.extend(of(ConfigSource::StaticBroker, &|name| Some(fixed.get(name)?.text.clone())));
    synonyms
        .extend(of(ConfigSource::Default, &|name| server.default_value(name).map(str::to_owned)));
    synonyms
}

/// A logger and its level; Kafka tells of no type.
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

/// All settings of the server. In a cluster it shows only the values that it obeys.
pub fn describe_server(server: &ServerConfig) -> Vec<Described> {
    let of_listeners = server.given.keys().filter(|name| prefixed::split(name).is_some());
    let of_listeners =
        of_listeners.filter_map(|prefixed_name| prefixed::setting(prefixed_name, server.mode));
    let known = server.mode.settings().copied().chain(of_listeners);
    let known = known.map(|setting| server_setting(server, &setting).without_secret());
    let all = &server.layers.all;
    let own = &server.layers.own;
    if server.mode == Mode::Cluster {
        let known: Vec<_> = known.collect();
        let count = known.len();
        let mut entries = with_foreign(server, known, &[(own, ConfigSource::DynamicBroker)]);
        // These have no effect, and so no value. Tools need their names to delete them.
        for entry in &mut entries[count..] {
            entry.value = None;
        }
        return entries;
    }
    let taken = dynamic::WITHOUT_EFFECT
        .iter()
        .filter(|candidate| server.mode.server(candidate.name).is_none());
    let taken = taken.filter_map(|setting| {
        let values = [
            (own.get(setting.name), ConfigSource::DynamicBroker),
            (all.get(setting.name), ConfigSource::DynamicDefaultBroker),
        ];
        without_effect(setting, &values)
    });
    known.chain(taken).collect()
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

/// The listeners under Kafka's names, whichever options gave them.
pub fn describe_listeners(server: &ServerConfig, endpoints: &[NodeEndpoint]) -> [Described; 3] {
    let describe = |name, documentation, rest: fn(&ListenerConfig, HostPort) -> String| {
        let entries = server.listeners.iter().zip(endpoints).map(|(own, told)| {
            own.name.clone() + &rest(own, HostPort { host: told.host.clone(), port: told.port })
        });
        let value = Some(entries.collect::<Vec<_>>().join(","));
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
        describe("listeners", "Where clients connect.", |own, _| format!("://{}", own.address)),
        describe("advertised.listeners", "What they are told.", |_, told| format!("://{told}")),
        describe("listener.security.protocol.map", "What each listener speaks.", |own, _| {
            format!(":{}", own.protocol.name())
        }),
    ]
}

/// Describes the settings that were set for all brokers.
pub fn describe_common(server: &ServerConfig, all: &BTreeMap<String, String>) -> Vec<Described> {
    let source = ConfigSource::DynamicDefaultBroker;
    let describe = |(name, value): (&String, &String)| {
        // A prefixed name is kept for ever, so in a cluster it must be of a listener here.
        let setting = match server.mode {
            Mode::Standalone => prefixed::setting(name, server.mode),
            Mode::Cluster => server.setting(name),
        };
        let Some(setting) = setting else {
            return without_effect(dynamic::ignored(name)?, &[(Some(value), source)]);
        };
        let synonyms = vec![Synonym { name: setting.name, value: Some(value.clone()), source }];
        Some(Described {
            name: setting.name,
            value: Some(value.clone()),
            source,
            synonyms,
            type_code: setting.kind.type_code(),
            is_read_only: !dynamic::is_dynamic(name),
            documentation: setting.text,
        })
    };
    let known = all.iter().filter_map(describe).map(Described::without_secret);
    with_foreign(server, known.collect(), &[(all, source)])
}

fn without_effect(
    setting: &dynamic::Ignored,
    values: &[(Option<&String>, ConfigSource)],
) -> Option<Described> {
    let name = setting.name;
    let synonym = |(value, source): &(Option<&String>, ConfigSource)| {
        value.map(|value| Synonym { name, value: Some(value.clone()), source: *source })
    };
    let synonyms: Vec<Synonym> = values.iter().filter_map(synonym).collect();
    let first = synonyms.first()?;
    Some(Described {
        name,
        value: first.value.clone(),
        source: first.source,
        type_code: setting.kind.type_code(),
        is_read_only: false,
        documentation: setting.text,
        synonyms,
    })
}

fn server_setting(server: &ServerConfig, setting: &Setting) -> Described {
    let own = [setting.name];
    let group = GROUPS.iter().find(|group| group.contains(&setting.name)).copied();
    let synonyms = server_synonyms(server, group.unwrap_or(&own));
    // As Kafka cuts them: what stands before the setting's own name is left out.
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

/// The configs of a subscription to clients' metrics (KIP-714).
const METRICS: &[(&str, Kind, &str, &str)] = &[
    ("interval.ms", Kind::Int(100, 3_600_000), "300000", "Interval between a client's reports."),
    ("match", Kind::List, "", "Patterns that select the clients that report metrics."),
    ("metrics", Kind::List, "", "Name prefixes of the metrics to report."),
];

/// All configs of a subscription to clients' metrics. Nobody is told of it: no receiver is there.
pub fn describe_metrics(overrides: &BTreeMap<String, String>) -> Vec<Described> {
    let describe = |(name, kind, default, text): &(&'static str, Kind, &str, &'static str)| {
        let own = overrides.get(*name);
        let source = own.map_or(ConfigSource::Default, |_| ConfigSource::ClientMetrics);
        let synonym = |value: &String| Synonym { name, value: Some(value.clone()), source };
        Described {
            name,
            value: Some(own.map_or(*default, String::as_str).to_owned()),
            source,
            synonyms: own.map(synonym).into_iter().collect(),
            type_code: kind.type_code(),
            is_read_only: false,
            documentation: text,
        }
    };
    METRICS.iter().map(describe).collect()
}
