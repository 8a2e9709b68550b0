//! Turns a change of configs into the metadata records that make it, or refuses it. The checks and
//! messages are Kafka's (`ConfigurationControlManager`, `ConfigAdminManager`).

use std::collections::BTreeSet;

use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Overrides};
use crate::broker::metadata::settings::RESOURCES_MAX;
use crate::config::{self, ServerConfig, TopicConfigs};
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::format::names::TopicName;
use crate::units::BrokerId;
use crate::wire::error::ErrorCode;

/// Kafka's codes for the types of resources that have configs (`ConfigResource.Type`).
pub mod kind {
    /// Topics.
    pub const TOPIC: i8 = 2;
    /// Brokers.
    pub const BROKER: i8 = 4;
    /// Log levels of a broker.
    pub const BROKER_LOGGER: i8 = 8;
    /// Subscriptions to clients' metrics.
    pub const CLIENT_METRICS: i8 = 16;
    /// Groups.
    pub const GROUP: i8 = 32;
}

/// The longest name of a group or subscription.
const NAME_BYTES_MAX: usize = 1024;

/// The longest value of a config.
const VALUE_BYTES_MAX: usize = 32 << 10;

/// The change of one config.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// The config gets this value.
    Set(String),
    /// The config is removed, as if it had never been set.
    Delete,
    /// These comma-separated items are added to the config's list.
    Append(String),
    /// These comma-separated items are removed from the config's list.
    Subtract(String),
}

/// The change of one resource's configs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Alteration {
    /// Only the named configs change. Each name occurs once.
    Some(Vec<(String, Operation)>),
    /// These configs replace all others, so any config that isn't named here is deleted.
    All(Overrides),
}

/// The resource that a request names, if it is one whose configs the metadata log stores. `node` is
/// this broker's id.
///
/// # Errors
/// INVALID_REQUEST, or INVALID_TOPIC_EXCEPTION for an illegal topic name.
pub fn resource(kind: i8, name: &str, node: BrokerId) -> Result<ConfigResource, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    if NAME_BYTES_MAX < name.len() {
        return Err(invalid(format!("the name is longer than {NAME_BYTES_MAX} bytes")));
    }
    match kind {
        kind::TOPIC if name.is_empty() => {
            Err(invalid("Default topic resources are not allowed.".to_owned()))
        }
        kind::TOPIC => TopicName::new(name)
            .map(ConfigResource::Topic)
            .map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, error.to_string())),
        kind::BROKER if name.is_empty() => Ok(ConfigResource::Broker(String::new())),
        kind::BROKER => match name.parse::<i32>() {
            Ok(id) if id == node.0 => Ok(ConfigResource::Broker(node.0.to_string())),
            Ok(id) => Err(invalid(format!(
                "Unexpected broker id, expected {} or empty string, but received {id}",
                node.0
            ))),
            Err(_) => Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
        },
        kind::CLIENT_METRICS if name.is_empty() => {
            Err(invalid("Subscription name can't be empty".to_owned()))
        }
        kind::CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        kind::GROUP if name.is_empty() => {
            Err(invalid("Default group resources are not allowed.".to_owned()))
        }
        kind::GROUP => Ok(ConfigResource::Group(name.to_owned())),
        other => Err(invalid(format!("Unknown resource type {other}"))),
    }
}

/// The records that change a resource's configs.
///
/// # Errors
/// The resulting configs are invalid or exceed a limit, or the topic does not exist.
pub fn decide(
    image: &Image,
    server: &ServerConfig,
    resource: &ConfigResource,
    alteration: Alteration,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let before = current(image, resource);
    let after = match alteration {
        Alteration::All(configs) => configs,
        Alteration::Some(changes) => apply_changes(&before, server, resource, changes)?,
    };

    check_sizes(&after)?;
    validate(image, server, resource, &before, &after)?;
    if let ConfigResource::Broker(id) = resource {
        check_tiered_topics(image, server, id, &after)?;
    }

    let gets_first_config = before.is_empty() && !after.is_empty();
    let is_topic = matches!(resource, ConfigResource::Topic(_));
    if gets_first_config && !is_topic && RESOURCES_MAX <= image.settings().resources().count() {
        let message = format!("{RESOURCES_MAX} brokers, groups and subscriptions have configs");
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    Ok(records(resource, &before, &after))
}

/// The configs that are set for a resource now.
fn current(image: &Image, resource: &ConfigResource) -> Overrides {
    let configs = match resource {
        ConfigResource::Topic(name) => image.topic(name.as_str()).map(|topic| &topic.overrides),
        other => image.settings().configs(other),
    };
    configs.cloned().unwrap_or_default()
}

fn check_sizes(overrides: &Overrides) -> Result<(), Refusal> {
    for (name, value) in overrides {
        if VALUE_BYTES_MAX < value.len() {
            let message = format!("the value of {name} is longer than {VALUE_BYTES_MAX} bytes");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

/// Returns the configs that result from `before` and the changes.
fn apply_changes(
    before: &Overrides,
    server: &ServerConfig,
    resource: &ConfigResource,
    changes: Vec<(String, Operation)>,
) -> Result<Overrides, Refusal> {
    let mut after = before.clone();
    for (name, operation) in changes {
        match operation {
            Operation::Set(value) => {
                after.insert(name, value);
            }
            Operation::Delete => {
                after.remove(&name);
            }
            Operation::Append(items) => {
                let mut list = list_items(&after, server, resource, &name, "APPEND")?;
                for item in items.split(',') {
                    if !list.iter().any(|existing| existing == item) {
                        list.push(item.to_owned());
                    }
                }
                after.insert(name, list.join(","));
            }
            Operation::Subtract(items) => {
                let mut list = list_items(&after, server, resource, &name, "SUBTRACT")?;
                for item in items.split(',') {
                    if let Some(index) = list.iter().position(|existing| existing == item) {
                        list.remove(index);
                    }
                }
                after.insert(name, list.join(","));
            }
        }
    }
    Ok(after)
}

/// The items of a list config's value, or of its default if it is not set. A config of another type
/// is refused with a message that names `operation`.
fn list_items(
    overrides: &Overrides,
    server: &ServerConfig,
    resource: &ConfigResource,
    name: &str,
    operation: &str,
) -> Result<Vec<String>, Refusal> {
    let default = match resource {
        ConfigResource::Topic(_) => config::topic_list_default(server, name),
        ConfigResource::Broker(_) => config::server_list_default(server, name),
        ConfigResource::ClientMetrics(_) if ["match", "metrics"].contains(&name) => {
            Some(String::new())
        }
        ConfigResource::ClientMetrics(_) | ConfigResource::Group(_) => None,
    };
    // Only a config of type LIST has such a default.
    let Some(default) = default else {
        let message = format!("Can't {operation} to key {name} because its type is not LIST.");
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    };
    let text = overrides.get(name).unwrap_or(&default);
    Ok(text.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect())
}

fn validate(
    image: &Image,
    server: &ServerConfig,
    resource: &ConfigResource,
    before: &Overrides,
    after: &Overrides,
) -> Result<(), Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidConfig, message);
    match resource {
        ConfigResource::Topic(topic) => {
            let topic_configs = TopicConfigs::new(server);
            topic_configs
                .validate_change(before, after)
                .map_err(|error| invalid(error.to_string()))?;
            if image.topic(topic.as_str()).is_none() {
                let message = format!("The topic '{topic}' does not exist.");
                return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
            }
            topic_configs
                .validate_tiering(topic.is_internal(), before, after)
                .map_err(|error| invalid(error.to_string()))
        }
        // In a cluster, `cluster::config_validation` checks the configs of brokers.
        ConfigResource::Broker(_) if image.is_of_cluster() => Ok(()),
        ConfigResource::Broker(_) => config::validate_dynamic(server, before, after)
            .map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string())),
        ConfigResource::ClientMetrics(_) => validate_metrics(after),
        ConfigResource::Group(_) => config::validate_group(server, before, after)
            .map_err(|error| invalid(error.to_string())),
    }
}

/// Refuses broker settings under which a tiered topic would begin to be compacted. `after` has the
/// new configs of the broker `broker_id`, or those of all brokers if that id is empty.
fn check_tiered_topics(
    image: &Image,
    server: &ServerConfig,
    broker_id: &str,
    after: &Overrides,
) -> Result<(), Refusal> {
    let (for_all_brokers, for_this_broker) = image.settings().of_brokers(server.node_id);
    let new_server = if broker_id.is_empty() {
        server.changed(after, &for_this_broker)
    } else {
        server.changed(&for_all_brokers, after)
    };

    let old_configs = TopicConfigs::new(server);
    let new_configs = TopicConfigs::new(&new_server);
    let affected_topic = image.topics().find(|topic| {
        new_configs.is_tiered_and_compacted(&topic.overrides)
            && !old_configs.is_tiered_and_compacted(&topic.overrides)
    });
    let Some(topic) = affected_topic else { return Ok(()) };
    let message = format!(
        "log.cleanup.policy would compact the tiered topic {}; first set cleanup.policy=delete on \
         that topic",
        topic.name
    );
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// The attributes by which a subscription can select clients (`ClientMetricsConfigs`).
const CLIENT_KEYS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// Checks the configs of a subscription to clients' metrics.
fn validate_metrics(overrides: &Overrides) -> Result<(), Refusal> {
    for (name, value) in overrides {
        match name.as_str() {
            "interval.ms" => validate_metrics_interval(value)?,
            "match" => validate_client_patterns(value)?,
            "metrics" => {}
            _ => {
                let message = format!("Unknown client metrics configuration: {name}");
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            }
        }
    }
    Ok(())
}

fn validate_metrics_interval(value: &str) -> Result<(), Refusal> {
    if matches!(value.parse::<i32>(), Ok(100..=3_600_000)) {
        return Ok(());
    }
    let message = format!(
        "Invalid value {value} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
    );
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// Checks a comma-separated list of `key=pattern` items.
fn validate_client_patterns(value: &str) -> Result<(), Refusal> {
    for item in value.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let is_valid = item
            .split_once('=')
            .is_some_and(|(key, pattern)| CLIENT_KEYS.contains(&key) && !pattern.is_empty());
        if !is_valid {
            let message = format!("Illegal client matching pattern: {item}");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

/// The records that turn the configs `before` into `after`. Only changed configs get a record,
/// except for brokers: setting a value again tells a broker to reload it (KAFKA-14136).
fn records(
    resource: &ConfigResource,
    before: &Overrides,
    after: &Overrides,
) -> Vec<MetadataRecord> {
    let is_broker = matches!(resource, ConfigResource::Broker(_));
    let record = |name: &str, value: Option<String>| MetadataRecord::Config {
        resource: resource.clone(),
        name: name.to_owned(),
        value,
    };

    let mut records = Vec::new();
    for (name, value) in after {
        if is_broker || before.get(name) != Some(value) {
            records.push(record(name, Some(value.clone())));
        }
    }
    for name in before.keys() {
        if !after.contains_key(name) {
            records.push(record(name, None));
        }
    }
    records
}

/// Whether some name occurs more than once.
pub fn has_duplicates<'a>(names: impl Iterator<Item = &'a str>) -> bool {
    let mut distinct_names = BTreeSet::new();
    for name in names {
        let is_new = distinct_names.insert(name);
        if !is_new {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::TopicId;

    fn topic() -> ConfigResource {
        ConfigResource::Topic(TopicName::new("t").expect("a legal name"))
    }

    fn image() -> Image {
        let mut image = Image::default();
        let name = TopicName::new("t").expect("a legal name");
        let record = MetadataRecord::Topic { name, topic_id: TopicId([1; 16]) };
        image.apply(&record).expect("the first record");
        image
    }

    /// Names and values that a change writes.
    type Written = Vec<(String, Option<String>)>;

    fn change(
        image: &mut Image,
        resource: &ConfigResource,
        name: &str,
        operation: Operation,
    ) -> Result<Written, (ErrorCode, String)> {
        let server = ServerConfig::defaults();
        let alteration = Alteration::Some(vec![(name.to_owned(), operation)]);
        let records = decide(image, &server, resource, alteration);
        let records = records.map_err(|refusal| (refusal.code, refusal.message))?;
        let told = |record: MetadataRecord| {
            image.apply(&record).expect("it was decided on this image");
            match record {
                MetadataRecord::Config { name, value, .. } => (name, value),
                other => panic!("{other:?}"),
            }
        };
        Ok(records.into_iter().map(told).collect())
    }

    fn set(value: &str) -> Operation {
        Operation::Set(value.to_owned())
    }

    fn one(name: &str, value: Option<&str>) -> Written {
        vec![(name.to_owned(), value.map(str::to_owned))]
    }

    #[test]
    fn lists_grow_and_shrink_from_their_default() {
        let mut image = image();
        let mut change = |operation| change(&mut image, &topic(), "cleanup.policy", operation);
        let append = Operation::Append("compact,delete".to_owned());
        assert_eq!(change(append.clone()), Ok(one("cleanup.policy", Some("delete,compact"))));
        assert_eq!(change(append), Ok(Vec::new()), "nothing changes");
        let subtract = Operation::Subtract("delete".to_owned());
        assert_eq!(change(subtract), Ok(one("cleanup.policy", Some("compact"))));
        assert_eq!(change(Operation::Delete), Ok(one("cleanup.policy", None)));
        assert_eq!(change(Operation::Delete), Ok(Vec::new()));
    }

    #[test]
    fn refusals_have_kafkas_codes_and_words() {
        let mut image = image();
        let mut refused = |resource: &ConfigResource, name, operation| {
            change(&mut image, resource, name, operation).expect_err("refused")
        };
        let append = Operation::Append("1".to_owned());
        assert_eq!(refused(&topic(), "retention.ms", append), {
            let message = "Can't APPEND to key retention.ms because its type is not LIST.";
            (ErrorCode::InvalidConfig, message.to_owned())
        });
        assert_eq!(refused(&topic(), "foo.bar", set("1")).1, "Unknown topic config name: foo.bar");
        let other = ConfigResource::Topic(TopicName::new("other").expect("a legal name"));
        let (code, message) = refused(&other, "retention.ms", set("1"));
        assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
        assert_eq!(message, "The topic 'other' does not exist.");
        let broker = ConfigResource::Broker("1".to_owned());
        assert_eq!(refused(&broker, "node.id", set("3")), {
            let message = "Cannot update these configs dynamically: [node.id]";
            (ErrorCode::InvalidRequest, message.to_owned())
        });
        assert_eq!(refused(&broker, "log.retention.ms", set("abc")).1, {
            "Invalid value abc for configuration log.retention.ms: Not a number of type LONG"
        });
        assert!(refused(&broker, "log.retention.ms", set("0")).1.contains("at least 1 ms"));
        let metrics = ConfigResource::ClientMetrics("all".to_owned());
        assert_eq!(refused(&metrics, "interval.ms", set("1")).0, ErrorCode::InvalidRequest);
        assert_eq!(refused(&metrics, "match", set("foo=bar")).0, ErrorCode::InvalidConfig);
        // Kafka's pools can be resized at run time; there are none here, and no harm is done.
        let threads = change(&mut image, &broker, "num.io.threads", set("4"));
        assert_eq!(threads, Ok(one("num.io.threads", Some("4"))));
    }

    #[test]
    fn replacing_all_deletes_the_rest() {
        let mut image = image();
        change(&mut image, &topic(), "retention.ms", set("1000")).expect("valid");
        let all = Overrides::from([("segment.ms".to_owned(), "5000".to_owned())]);
        let server = ServerConfig::defaults();
        let records = decide(&image, &server, &topic(), Alteration::All(all)).expect("valid");
        for record in &records {
            image.apply(record).expect("it was decided on this image");
        }
        let names: Vec<_> = current(&image, &topic()).into_keys().collect();
        assert_eq!(names, ["segment.ms"]);
    }

    #[test]
    fn a_brokers_config_is_written_again_when_it_is_set_again() {
        let mut image = image();
        let broker = ConfigResource::Broker(String::new());
        let expected = one("message.max.bytes", Some("3000000"));
        for _ in 0..2 {
            let outcome = change(&mut image, &broker, "message.max.bytes", set("3000000"));
            assert_eq!(outcome, Ok(expected.clone()));
        }
        let (all, own) = image.settings().of_brokers(BrokerId(1));
        let now = ServerConfig::defaults().changed(&all, &own);
        let resolved = TopicConfigs::new(&now).resolve(&Overrides::new());
        assert_eq!(resolved.batch_bytes_max.0, 3_000_000);
    }

    #[test]
    fn resources_are_named_as_kafka_names_them() {
        let find = |kind, name| resource(kind, name, BrokerId(1));
        assert_eq!(find(kind::BROKER, "1"), Ok(ConfigResource::Broker("1".to_owned())));
        assert_eq!(find(kind::BROKER, ""), Ok(ConfigResource::Broker(String::new())));
        for (kind, name) in [(kind::BROKER, "2"), (kind::BROKER, "x"), (kind::TOPIC, ""), (7, "x")]
        {
            let refused = find(kind, name).map_err(|refusal| refusal.code);
            assert_eq!(refused, Err(ErrorCode::InvalidRequest), "{kind} {name}");
        }
        let refused = find(kind::TOPIC, "no/pe").map_err(|refusal| refusal.code);
        assert_eq!(refused, Err(ErrorCode::InvalidTopicException));
    }
}
