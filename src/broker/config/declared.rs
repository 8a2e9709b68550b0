//! Topics that are declared for the start: `topics.NAME.*` settings, and lists such as the one in
//! `KAFKA_CREATE_TOPICS`. A stronger source overrides single values of a declaration.

use std::collections::BTreeMap;

use super::source::{Given, Origin};
use super::value::{Kind, items};
use super::{ConfigFault, Notes, ServerConfig, Sources, TopicConfigs};
use super::{environment, table, topic, topic_list, without_unit};
use crate::format::names::TopicName;
use crate::sorting::DynSort;

/// The variable of wurstmeister's Kafka container image, and of the images that copy it.
pub(super) const LIST_VARIABLE: &str = "KAFKA_CREATE_TOPICS";
pub(super) const SEPARATOR_VARIABLE: &str = "KAFKA_CREATE_TOPICS_SEPARATOR";

pub(super) const PARTITIONS: &str = "partitions";
pub(super) const REPLICAS: &str = "replication.factor";
/// The prefix of a topic's configs. It marks the end of a topic name that has dots.
pub(super) const CONFIG: &str = "config.";
/// The number of partitions or replicas that asks for the default, as in CreateTopics.
pub(super) const DEFAULT: &str = "-1";

const PREFIXES: [&str; 2] = ["topics.", "uringlog.topics."];
const LIST_NAMES: [&str; 3] = ["topics", "uringlog.topics", "create.topics"];

/// A topic that the start creates unless it exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeclaredTopic {
    /// The topic's name.
    pub name: TopicName,
    /// The number of partitions; `None` for the default.
    pub partitions: Option<u32>,
    /// The replication factor; `None` for the default.
    pub replicas: Option<u16>,
    /// The topic's configs, with plain numbers in place of units.
    pub configs: BTreeMap<String, String>,
    /// The place of the topic's first declaration.
    pub origin: Origin,
}

/// One value of a declaration, not checked yet.
pub(super) struct Field {
    pub topic: String,
    /// [`PARTITIONS`], [`REPLICAS`], or [`CONFIG`] and a config's name.
    pub key: String,
    pub value: String,
    pub origin: Origin,
}

/// The declarations of all sources, and the faults in their syntax.
#[derive(Default)]
pub(super) struct Declarations {
    fields: Vec<Field>,
    faults: Vec<ConfigFault>,
}

impl DeclaredTopic {
    /// A fault of this declaration.
    pub fn fault(&self, why: impl std::fmt::Display) -> ConfigFault {
        fault(self.name.as_str(), &self.origin, why)
    }

    /// A phrase for each declared config that has another value in a topic with these overrides.
    pub fn differing_configs(
        &self,
        server: &ServerConfig,
        overrides: &BTreeMap<String, String>,
    ) -> Vec<String> {
        let sorted = |text: &str| {
            let mut words: Vec<String> = items(text).map(str::to_owned).collect();
            words.dyn_sort();
            words
        };
        let resolved = TopicConfigs::new(server).resolved(overrides);
        let mut phrases = Vec::new();
        for (name, declared) in &self.configs {
            let actual = resolved.optional(name).unwrap_or_default();
            if sorted(&actual) != sorted(declared) {
                phrases.push(format!("{name} is {actual:?}, not {declared:?}"));
            }
        }
        phrases
    }
}

impl ServerConfig {
    /// The declaration of a topic, if it has one.
    pub fn declared_topic(&self, name: &TopicName) -> Option<&DeclaredTopic> {
        let index = self.declared_topics.binary_search_by(|topic| topic.name.cmp(name)).ok()?;
        self.declared_topics.get(index)
    }
}

/// Whether the empty TOML table `prefix.key` declares a topic with the defaults.
pub(super) fn is_topic_table(prefix: &str, key: &str) -> bool {
    let is_under_topics = PREFIXES.iter().any(|start| format!("{prefix}.").starts_with(start));
    // `[topics.NAME.config]` holds a topic's configs, but `[topics.config]` is a topic.
    let holds_configs = key == "config" && !LIST_NAMES.contains(&prefix);
    is_under_topics && !holds_configs
}

impl Declarations {
    /// Takes the declarations out of the `written` settings, and reads those of the environment.
    pub fn take(sources: &Sources, written: &mut Vec<Given>, notes: &mut Notes) -> Declarations {
        let mut declarations = Declarations::default();
        for setting in std::mem::take(written) {
            let is_declaration = declarations.read_setting(&setting);
            if !is_declaration {
                written.push(setting);
            }
        }
        declarations.read_variable(sources, notes);
        declarations.fields.dyn_sort_by_key(|field| field.origin.rank());
        declarations
    }

    /// Checks the declarations, gives `config` the topics, and returns the faults.
    pub fn apply(self, config: &mut ServerConfig, notes: &mut Notes) -> Vec<ConfigFault> {
        let Declarations { fields, mut faults } = self;
        let mut topics = BTreeMap::new();
        let mut last_fields = BTreeMap::new();
        for field in &fields {
            let earlier = last_fields.insert((&field.topic, &field.key), field);
            if let Some(earlier) = earlier {
                faults.extend(field.contradiction(earlier));
            }
            if let Err(fault) = field.add_to(&mut topics) {
                faults.push(fault);
            }
        }

        for topic in topics.values_mut() {
            if let Err(fault) = check_replicas(topic, config, notes) {
                faults.push(fault);
            }
            if let Err(fault) = check_configs(topic, config) {
                faults.push(fault);
            }
        }
        faults.dedup();
        config.declared_topics = topics.into_values().collect();
        faults
    }

    /// Reads the setting if it is a declaration, and returns whether it is one.
    fn read_setting(&mut self, setting: &Given) -> bool {
        let Given { name, value, origin, .. } = setting;
        // Applications set variables such as KAFKA_TOPICS for themselves.
        if origin.is_kafka_variable() {
            return false;
        }
        if LIST_NAMES.contains(&name.as_str()) {
            self.read_list(value, ",", origin);
            return true;
        }
        let Some(rest) = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)) else {
            return false;
        };
        match split_topic_and_key(rest) {
            Some((topic, key)) => self.fields.push(Field::new(topic, key, value, origin)),
            None => {
                let hint = "write topics.NAME.partitions, topics.NAME.replication.factor or \
                            topics.NAME.config.CONFIG";
                let hint = Some(hint.to_owned());
                let unknown =
                    ConfigFault::Unknown { origin: origin.clone(), name: name.clone(), hint };
                self.faults.push(unknown);
            }
        }
        true
    }

    fn read_variable(&mut self, sources: &Sources, notes: &mut Notes) {
        let text = |name: &str| sources.environment.get(name).map(|value| value.to_string_lossy());
        let Some(list) = text(LIST_VARIABLE) else { return };
        let origin = Origin::Variable(LIST_VARIABLE.to_owned());
        if sources.reads_kafka_variables {
            let separators = text(SEPARATOR_VARIABLE).filter(|value| !value.is_empty());
            self.read_list(&list, separators.as_deref().unwrap_or(","), &origin);
        } else if !sources.environment.contains_key(environment::SWITCH) {
            notes.warn(&origin, "Kafka's variables are read only with --kafka-env".to_owned());
        }
    }

    fn read_list(&mut self, list: &str, separators: &str, origin: &Origin) {
        match topic_list::parse(list, separators, origin) {
            Ok(fields) => self.fields.extend(fields),
            Err(fault) => self.faults.push(fault),
        }
    }
}

impl Field {
    pub fn new(topic: &str, key: &str, value: &str, origin: &Origin) -> Field {
        Field {
            topic: topic.to_owned(),
            key: key.to_owned(),
            value: value.trim().to_owned(),
            origin: origin.clone(),
        }
    }

    /// The fault if a source of the same rank has given this field another value `before`.
    fn contradiction(&self, before: &Field) -> Option<ConfigFault> {
        if before.origin.rank() != self.origin.rank() || before.value == self.value {
            return None;
        }
        let asks_for_default =
            |field: &Field| field.value == DEFAULT && !field.key.starts_with(CONFIG);
        if asks_for_default(self) || asks_for_default(before) {
            return None;
        }
        let Field { key, value, .. } = self;
        Some(self.fault(format!("{key} is {value}, but {} says {}", before.origin, before.value)))
    }

    fn add_to(&self, topics: &mut BTreeMap<TopicName, DeclaredTopic>) -> Result<(), ConfigFault> {
        let name = TopicName::new(&self.topic).map_err(|error| self.fault(error))?;
        if name.is_internal() || name == TopicName::cluster_metadata() {
            return Err(self.fault("the server creates its internal topics itself"));
        }
        let topic = topics.entry(name.clone()).or_insert_with(|| DeclaredTopic {
            name,
            partitions: None,
            replicas: None,
            configs: BTreeMap::new(),
            origin: self.origin.clone(),
        });
        match self.key.strip_prefix(CONFIG) {
            Some(config_name) => {
                let value = self.config_value(config_name)?;
                topic.configs.insert(config_name.to_owned(), value);
            }
            None if self.value == DEFAULT => {}
            None if self.key == PARTITIONS => topic.partitions = Some(self.count(i32::MAX)?),
            None => topic.replicas = Some(self.count(i16::MAX.into())?),
        }
        Ok(())
    }

    /// Parses the value as a number from 1 to `max`.
    fn count<T: std::str::FromStr>(&self, max: i32) -> Result<T, ConfigFault> {
        let text = Kind::Int(1, max).check(&self.value).map_err(|error| self.invalid(error))?;
        let count = text.parse().ok();
        Ok(count.expect("the value was checked against its range"))
    }

    /// Checks the value as one of the topic config `name`, and returns it without a unit.
    fn config_value(&self, name: &str) -> Result<String, ConfigFault> {
        let setting = table::topic_setting(name).ok_or_else(|| self.fault(topic::unknown(name)))?;
        let plain = without_unit(name, &self.value).map_err(|error| self.invalid(error))?;
        setting.kind.check(&plain).map_err(|error| self.invalid(error))
    }

    fn invalid(&self, why: impl std::fmt::Display) -> ConfigFault {
        self.fault(format!("invalid value {:?} for {}: {why}", self.value, self.key))
    }

    fn fault(&self, why: impl std::fmt::Display) -> ConfigFault {
        fault(&self.topic, &self.origin, why)
    }
}

/// Splits `NAME.KEY` into the topic's name and the key.
fn split_topic_and_key(name: &str) -> Option<(&str, &str)> {
    for key in [PARTITIONS, REPLICAS] {
        if let Some(topic) = name.strip_suffix(key).and_then(|rest| rest.strip_suffix('.')) {
            return Some((topic, key));
        }
    }
    let dot = name.rfind(&format!(".{CONFIG}"))?;
    Some((&name[..dot], &name[dot + 1..]))
}

/// Refuses more than one replica on a standalone server.
///
/// Compose files are often copied with three replicas for their one broker, and Kafka's images
/// start with them. So a `KAFKA_*` variable only gets a warning, and the default number.
fn check_replicas(
    topic: &mut DeclaredTopic,
    config: &ServerConfig,
    notes: &mut Notes,
) -> Result<(), ConfigFault> {
    let Some(replicas @ 2..) = topic.replicas else { return Ok(()) };
    if config.mode == super::Mode::Cluster {
        return Ok(());
    }
    let why = format!("a standalone server keeps one replica, not {replicas}");
    if !topic.origin.is_kafka_variable() {
        return Err(topic.fault(format!("{why}; write 1, or see docs/cluster.md")));
    }
    notes.warnings.push(topic.fault(why).to_string());
    topic.replicas = None;
    Ok(())
}

fn check_configs(topic: &DeclaredTopic, config: &ServerConfig) -> Result<(), ConfigFault> {
    let configs = TopicConfigs::new(config);
    configs.validate(&topic.configs).map_err(|error| topic.fault(error))?;
    let is_internal = false;
    let tiering = configs.validate_tiering(is_internal, &BTreeMap::new(), &topic.configs);
    tiering.map_err(|error| topic.fault(error))
}

fn fault(topic: &str, origin: &Origin, why: impl std::fmt::Display) -> ConfigFault {
    let text = format!("declared topic {topic:?}: {why}");
    ConfigFault::Contradiction { origin: origin.clone(), text }
}
