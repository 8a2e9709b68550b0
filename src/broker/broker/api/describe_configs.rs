//! DescribeConfigs (32), versions 1 to 4: the configs of topics, of this broker, of groups and of
//! client metrics subscriptions, and this broker's log levels.
//!
//! - A broker is named by its id. An empty name asks for the configs that were set for all brokers.
//! - A request may ask for documentation, and for *synonyms*: the places that a value can come
//!   from, in the order of precedence.
//! - Passwords and keys are marked as sensitive, and have no value.
//! - A producer may ask for a topic's [`LoadRetention`] by name, also before the topic exists.
//! - A resource that is named again is described once. Kafka describes it each time.

use std::collections::HashSet;

use kafka_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeConfigsSynonym,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::metadata::alterations::{self, kind};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::state::BrokerShard;
use crate::config::{
    self, ConfigSource, Described, LoadRetention, MemoryUse, RetentionPause, RetentionSurvey,
    TopicConfigs,
};
use crate::format::acl::Operation;
use crate::format::kraft::ConfigResource;
use crate::format::names::TopicName;
use crate::units::u64_of;
use crate::wire::StrBytes;
use crate::wire::error::{ErrorCode, WireError};

/// Most configs in one response, which is enough for the largest possible number of topics. Each
/// takes up to 400 bytes until it is encoded. The limit is needed because a request can name any
/// number of resources: even a group that does not exist has configs.
pub const DESCRIBED_CONFIGS_MAX: usize = 1_000_000;

/// With a memory budget, a response has at most this many configs for each array element that a
/// request may have.
const CONFIGS_PER_ELEMENT: usize = 4;

/// Answers a request.
///
/// # Errors
/// [`WireError::TooMany`] beyond [`DESCRIBED_CONFIGS_MAX`].
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DescribeConfigsRequest,
) -> Result<DescribeConfigsResponse, WireError> {
    broker.served().await;
    let elements_max =
        broker.shared.config.memory.limit(MemoryUse::RequestElements, DESCRIBED_CONFIGS_MAX);
    let configs_max = DESCRIBED_CONFIGS_MAX.min(CONFIGS_PER_ELEMENT * elements_max);

    let mut described_resources = HashSet::with_capacity(request.resources.len());
    let mut config_count = 0;
    let mut results = Vec::new();
    for resource in &request.resources {
        if !described_resources.insert((resource.resource_type, &resource.resource_name)) {
            continue;
        }
        let result = DescribeConfigsResult::default()
            .with_error_message(Some(text("")))
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let result = match entries(broker, caller, resource) {
            Ok(entries) => {
                let requested = entries.iter().filter(|entry| is_requested(resource, entry.name));
                let configs: Vec<_> = requested.map(|entry| describe(entry, &request)).collect();
                config_count += configs.len();
                if config_count > configs_max {
                    return Err(too_many(configs_max));
                }
                result.with_configs(configs)
            }
            Err(refusal) => result
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        };
        results.push(result);
    }
    Ok(DescribeConfigsResponse::default().with_results(results))
}

fn too_many(limit: usize) -> WireError {
    let limit = u64_of(limit);
    WireError::TooMany { what: "the answer's configs", count: limit + 1, limit }
}

/// Whether the request asks for this config. A null list of keys asks for all configs, and so does
/// an empty list, which old clients send.
fn is_requested(resource: &DescribeConfigsResource, name: &str) -> bool {
    match resource.configuration_keys.as_deref() {
        None | Some([]) => true,
        Some(keys) => keys.iter().any(|key| key.as_str() == name),
    }
}

/// Requires a right on a resource that has configs. For brokers, loggers and client metrics, the
/// right is checked on the cluster.
pub(super) fn authorize(
    caller: Caller<'_>,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), Refusal> {
    let resource = match kind {
        kind::TOPIC => Resource::Topic(name),
        kind::GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    };
    caller.check(operation, resource).map_err(Refusal::denied)
}

/// Authorizes the caller, and returns all configs of one resource.
fn entries(
    broker: &BrokerShard,
    caller: Caller<'_>,
    resource: &DescribeConfigsResource,
) -> Result<Vec<Described>, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    let name = resource.resource_name.as_str();
    if let Some(entries) = survey_entries(broker, caller, resource) {
        return Ok(entries);
    }
    if asks_this_broker_for(broker, resource, RetentionPause::NAME) {
        // `cluster health` asks for this key, and needs the same right for its other requests.
        caller.check(Operation::Describe, Resource::Cluster).map_err(Refusal::denied)?;
        let pause = broker.shared.retention_pause(&broker.image(), &broker.config());
        return Ok(vec![RetentionPause::describe(pause.as_ref())]);
    }
    if resource.resource_type == kind::TOPIC && names_key(resource, LoadRetention::NAME) {
        authorize(caller, Operation::Write, kind::TOPIC, name)?;
        return Ok(Vec::from_iter(load_retention(broker, name).map(LoadRetention::describe)));
    }

    authorize(caller, Operation::DescribeConfigs, resource.resource_type, name)?;
    let image = broker.image();
    let overrides_of = |resource| image.settings().configs(&resource).cloned().unwrap_or_default();
    match resource.resource_type {
        kind::TOPIC => {
            TopicName::new(name).map_err(|error| {
                Refusal::new(ErrorCode::InvalidTopicException, error.to_string())
            })?;
            let Some(topic) = image.topic(name) else {
                return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, ""));
            };
            let entries = config::describe_topic(&broker.config(), &topic.overrides);
            Ok(entries.into_iter().map(trim_synonyms).collect())
        }
        kind::BROKER if name.is_empty() => {
            let overrides = overrides_of(ConfigResource::Broker(String::new()));
            Ok(config::describe_common(&broker.config(), &overrides))
        }
        kind::BROKER => {
            // This refuses the id of any other broker.
            alterations::resource(kind::BROKER, name, broker.shared.node)?;
            Ok(broker_entries(broker))
        }
        kind::CLIENT_METRICS if name.is_empty() => {
            Err(invalid("Client metrics subscription name must not be empty".to_owned()))
        }
        kind::CLIENT_METRICS => {
            let overrides = overrides_of(ConfigResource::ClientMetrics(name.to_owned()));
            Ok(config::describe_metrics(&overrides))
        }
        kind::GROUP if name.is_empty() => Err(invalid("Group name must not be empty".to_owned())),
        kind::GROUP => {
            let overrides = overrides_of(ConfigResource::Group(name.to_owned()));
            Ok(config::describe_group(&broker.config(), &overrides))
        }
        kind::BROKER_LOGGER if name.is_empty() => {
            Err(invalid("Broker id must not be empty".to_owned()))
        }
        kind::BROKER_LOGGER => {
            let levels = log_levels(broker, name)?.all().into_iter();
            Ok(levels.map(|(logger, level)| config::describe_logger(logger, level)).collect())
        }
        other => Err(invalid(format!("resources of type {other} have no configs here"))),
    }
}

/// The configs of this broker, with its identity and its listeners.
fn broker_entries(broker: &BrokerShard) -> Vec<Described> {
    let shared = &broker.shared;
    let mut entries = config::describe_server(&broker.config());
    let identity = config::describe_identity(&shared.config, shared.log_dir().path());
    entries.retain(|entry| identity.iter().all(|replacement| replacement.name != entry.name));
    entries.extend(identity);
    entries.extend(config::describe_listeners(&shared.config, &shared.endpoints));
    entries
}

/// Whether the resource is this broker, and the request names `key`.
fn asks_this_broker_for(
    broker: &BrokerShard,
    resource: &DescribeConfigsResource,
    key: &str,
) -> bool {
    resource.resource_type == kind::BROKER
        && resource.resource_name.parse() == Ok(broker.shared.node.0)
        && names_key(resource, key)
}

fn names_key(resource: &DescribeConfigsResource, key: &str) -> bool {
    resource.configuration_keys.iter().flatten().any(|requested_key| requested_key.as_str() == key)
}

/// The retention of a topic, or of a missing one that a producer would create with the defaults.
fn load_retention(broker: &BrokerShard, name: &str) -> Option<LoadRetention> {
    let name = TopicName::new(name).ok()?;
    let server = broker.config();
    let config = match broker.image().topic(name.as_str()) {
        Some(topic) => broker.config_of(topic),
        None if server.creates_topics && server.declared_topic(&name).is_none() => {
            TopicConfigs::new(&server).resolve(&Overrides::new())
        }
        None => return None,
    };
    Some(LoadRetention::of(&server, &name, &config))
}

/// The configs for a retention survey, in which a broker collects the other brokers' retention
/// settings. A survey needs only the right of a broker. Returns `None` for any other request.
fn survey_entries(
    broker: &BrokerShard,
    caller: Caller<'_>,
    resource: &DescribeConfigsResource,
) -> Option<Vec<Described>> {
    let cluster = broker.shared.cluster.as_ref()?;
    let is_survey = asks_this_broker_for(broker, resource, RetentionSurvey::NAME)
        && caller.check(Operation::ClusterAction, Resource::Cluster).is_ok();
    if !is_survey {
        return None;
    }

    // The entries have only this broker's own values. Those that it has inherited from other
    // brokers travel in the survey, which says whether they are to be passed on.
    let (cluster_wide, per_broker) = broker.image().settings().of_brokers(broker.shared.node);
    let server = broker.shared.config.changed(&cluster_wide, &per_broker);
    let mut entries = config::describe_server(&server);
    entries.retain(|entry| RetentionSurvey::names().any(|name| name == entry.name));
    entries.push(RetentionSurvey::describe(cluster.retention_survey.borrow().as_ref()));
    Some(entries)
}

/// Returns this broker's log levels, for a request that names the broker by `name`.
///
/// # Errors
/// INVALID_REQUEST if `name` is not this broker's id, or if the program that embeds the server
/// controls the log levels.
pub(super) fn log_levels<'a>(
    broker: &'a BrokerShard,
    name: &str,
) -> Result<&'a LogLevels, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    let id: i32 = name
        .parse()
        .map_err(|_| invalid(format!("Node id must be an integer, but it is: {name}")))?;
    if id != broker.shared.node.0 {
        let expected = broker.shared.node.0;
        return Err(invalid(format!("Unexpected node id. Expected {expected}, but received {id}")));
    }
    let levels = broker.shared.log_levels.as_deref();
    levels.ok_or_else(|| invalid("this server's program sets what it logs".to_owned()))
}

/// Trims the synonyms of a topic config as Kafka does. The topic's own value stays. Of the others,
/// those before the strongest of the server's names for the config are left out. The source of the
/// config is then that of the first remaining synonym.
fn trim_synonyms(mut entry: Described) -> Described {
    let server_name = config::server_name_of(entry.name);
    let mut synonyms = std::mem::take(&mut entry.synonyms).into_iter();
    if entry.source == ConfigSource::DynamicTopic {
        entry.synonyms.extend(synonyms.next());
    }
    entry.synonyms.extend(synonyms.skip_while(|synonym| Some(synonym.name) != server_name));
    entry.source = entry.synonyms.first().map_or(ConfigSource::Default, |first| first.source);
    entry
}

fn describe(entry: &Described, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let synonyms = if request.include_synonyms { entry.synonyms.as_slice() } else { &[] };
    let synonyms = synonyms.iter().map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(StrBytes::from_static_str(synonym.name))
            .with_value(synonym.value.as_deref().map(text))
            .with_source(synonym.source.code())
    });
    let documentation =
        request.include_documentation.then(|| StrBytes::from_static_str(entry.documentation));
    DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(entry.name))
        .with_value(entry.value.as_deref().map(text))
        .with_is_sensitive(entry.is_sensitive())
        .with_read_only(entry.is_read_only)
        .with_config_source(entry.source.code())
        .with_synonyms(synonyms.collect())
        .with_config_type(entry.type_code.0)
        .with_documentation(documentation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::metadata::image::Overrides;
    use crate::config::ServerConfig;

    fn retention(server: &ServerConfig, own: Option<&str>) -> (i8, Vec<(&'static str, i8)>) {
        let own = own.map(|value| ("retention.ms".to_owned(), value.to_owned()));
        let overrides: Overrides = own.into_iter().collect();
        let entries = config::describe_topic(server, &overrides);
        let found = entries.into_iter().find(|entry| entry.name == "retention.ms");
        let entry = trim_synonyms(found.expect("described"));
        (
            entry.source.code(),
            entry.synonyms.iter().map(|synonym| (synonym.name, synonym.source.code())).collect(),
        )
    }

    #[test]
    fn synonyms_begin_with_the_strongest_name() {
        let server = ServerConfig::defaults();
        assert_eq!(retention(&server, None), (5, Vec::new()), "hours alone have a default");
        assert_eq!(retention(&server, Some("1")), (1, vec![("retention.ms", 1)]));
        let set = Overrides::from([("log.retention.ms".to_owned(), "5".to_owned())]);
        let changed = server.changed(&Overrides::new(), &set);
        let ms = ("log.retention.ms", 2);
        let hours = ("log.retention.hours", 5);
        assert_eq!(retention(&changed, None), (2, vec![ms, hours]));
        let changed = server.changed(&set, &set);
        let expected = vec![ms, ("log.retention.ms", 3), hours];
        assert_eq!(retention(&changed, None), (2, expected));
    }
}
