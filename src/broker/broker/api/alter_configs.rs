//! AlterConfigs (33), versions 0 to 2: all configs of a resource are replaced at once. Older
//! clients send it; newer ones IncrementalAlterConfigs.
//!
//! - Changes go through the controller into the metadata log and take effect on every shard before
//!   the response leaves.
//! - In a cluster they are forwarded, and take effect a moment after the response. As in Kafka only
//!   the configs of brokers are validated here, and loggers stay this process's.
//! - A resource that the request names twice is refused both times.

use std::collections::HashSet;
use std::sync::Arc;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use kafka_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse, AlterConfigsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::describe_configs::{authorize, log_levels};
use crate::broker::api::{incremental_alter_configs, text};
use crate::broker::cluster::forwarding::{self, Requester};
use crate::broker::cluster::{capacity, config_validation};
use crate::broker::metadata::alterations::{self, Alteration, kind};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Overrides};
use crate::broker::metadata::settings::Settings;
use crate::broker::state::commands::Decide;
use crate::broker::state::{BrokerShard, Shared};
use crate::config::{ClusterChange, ServerConfig, TopicConfigs};
use crate::format::acl::Operation;
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::format::names::TopicName;
use crate::tasks;
use crate::wire::cluster::AlteredResource;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    broker.served().await;
    let named = |it: &AlterConfigsResource| (it.resource_type, it.resource_name.to_string());
    let names: Vec<(i8, String)> = request.resources.iter().map(named).collect();
    let wanted = request.resources.into_iter().map(alteration).collect();
    let outcomes = alter(broker, caller, names, wanted, request.validate_only).await;
    let responses = outcomes.into_iter().map(|((kind, name), outcome)| {
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name));
        match outcome {
            Ok(()) => response.with_error_message(None),
            Err(refusal) => response
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        }
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

fn alteration(resource: AlterConfigsResource) -> Result<Alteration, Refusal> {
    if alterations::has_duplicates(resource.configs.iter().map(|it| it.name.as_str())) {
        return Err(repeated_keys());
    }
    let is_null = |value: &Option<_>| value.is_none();
    let nulls = resource.configs.iter().filter(|it| is_null(&it.value));
    let nulls: Vec<&str> = nulls.map(|it| it.name.as_str()).collect();
    if !nulls.is_empty() {
        return Err(null_values(&nulls));
    }
    let pair = |it: &kafka_protocol::messages::alter_configs_request::AlterableConfig| {
        (it.name.to_string(), it.value.as_deref().unwrap_or_default().to_owned())
    };
    Ok(Alteration::All(resource.configs.iter().map(pair).collect::<Overrides>()))
}

pub(super) fn repeated_keys() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "Error due to duplicate config keys")
}

pub(super) fn null_values(names: &[&str]) -> Refusal {
    let message = format!("Null value not supported for : {}", names.join(", "));
    Refusal::new(ErrorCode::InvalidRequest, message)
}

/// Has the configs of these resources changed, or only looks whether they could be; every resource
/// is answered. `names` has the type and name of each resource, and `wanted` its alteration.
pub(super) async fn alter(
    broker: &BrokerShard,
    caller: Caller<'_>,
    names: Vec<(i8, String)>,
    wanted: Vec<Result<Alteration, Refusal>>,
    is_trial: bool,
) -> Vec<((i8, String), Result<(), Refusal>)> {
    let mut changes = Vec::new();
    let mut decided = Vec::with_capacity(names.len());
    let mut seen = HashSet::new();
    let twice: HashSet<_> = names.iter().filter(|name| !seen.insert(*name)).collect();
    for (name, wanted) in names.iter().zip(wanted) {
        let found = if twice.contains(name) {
            let message = "Each resource must appear at most once.";
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        } else {
            wanted.and_then(|alteration| {
                authorize(caller, Operation::AlterConfigs, name.0, &name.1)?;
                find(broker, name, alteration, is_trial)
            })
        };
        let found = match found {
            Ok(Some((resource @ ConfigResource::Broker(_), alteration))) => {
                // Boxed, since the state of a call is large and every request's future has it.
                let tried = Box::pin(try_settings(broker, &resource, &alteration)).await;
                tried.map(|()| Some((resource, alteration)))
            }
            Ok(Some((resource, alteration))) if broker.shared.cluster.is_some() => {
                let checked = capacity::check_configs(broker, &resource, &alteration);
                checked.map(|()| Some((resource, alteration)))
            }
            other => other,
        };
        decided.push(found.map(|change| {
            let is_open = change.is_some();
            changes.extend(change.map(|it| (name, it)));
            is_open
        }));
    }
    let untiered = Vec::from_iter(changes.iter().map(|(_, change)| untiered_topic(broker, change)));
    let outcomes = match broker.shared.cluster {
        Some(_) => forward(broker, caller, changes, is_trial).await,
        None => change(broker, changes, is_trial).await,
    };
    for (topic, outcome) in untiered.iter().zip(&outcomes) {
        if let (Some(topic), Ok(()), false) = (topic, outcome, is_trial) {
            caller.log_change("deleted the remote records by ending the tiering of topic", topic);
        }
    }
    let mut outcomes = outcomes.into_iter();
    let outcome = |decided: Result<bool, Refusal>| match decided? {
        true => outcomes.next().expect("every change is answered"),
        false => Ok(()),
    };
    names.into_iter().zip(decided.into_iter().map(outcome)).collect()
}

/// A resource as the request names it, and its change.
type Change<'a> = (&'a (i8, String), (ConfigResource, Alteration));

/// The topic whose tiering a change switches off. Such a change is accepted only with
/// `remote.log.delete.on.disable`, and deletes the records that only the bucket has.
fn untiered_topic(
    broker: &BrokerShard,
    (resource, alteration): &(ConfigResource, Alteration),
) -> Option<TopicName> {
    let ConfigResource::Topic(name) = resource else { return None };
    broker.shared.tier.as_ref()?;
    let image = broker.image();
    let before = &image.topic(name.as_str())?.overrides;
    let mut after = before.clone();
    match alteration {
        Alteration::All(overrides) => after.clone_from(overrides),
        Alteration::Some(operations) => {
            for (config, operation) in operations {
                match operation {
                    alterations::Operation::Set(value) => {
                        after.insert(config.clone(), value.clone())
                    }
                    _ => after.remove(config),
                };
            }
        }
    }
    let configs = TopicConfigs::new(&broker.shared.config);
    (configs.is_tiered(before) && !configs.is_tiered(&after)).then(|| name.clone())
}

async fn change(
    broker: &BrokerShard,
    changes: Vec<Change<'_>>,
    is_trial: bool,
) -> Vec<Result<(), Refusal>> {
    let current = Current { settings: broker.image().settings().clone(), config: broker.config() };
    let changes = changes.into_iter().map(|(_, (resource, alteration))| {
        decide(broker.shared.clone(), current.clone(), resource, alteration)
    });
    broker.change(changes.collect(), is_trial).await
}

async fn forward(
    broker: &BrokerShard,
    caller: Caller<'_>,
    changes: Vec<Change<'_>>,
    is_trial: bool,
) -> Vec<Result<(), Refusal>> {
    let Some((_, (_, first))) = changes.first() else { return Vec::new() };
    let is_incremental = matches!(first, Alteration::Some(_));
    let resources = Vec::from_iter(changes.into_iter().map(|((kind, name), (_, alteration))| {
        let changes = incremental_alter_configs::on_the_wire(alteration);
        AlteredResource { kind: *kind, name: name.clone(), changes }
    }));
    let requester = Requester::of(caller.connection);
    forwarding::alter_configs(broker, &requester, &resources, is_incremental, is_trial).await
}

/// What is to be changed in the metadata log. Levels of loggers are changed here and now, since
/// they are this process's; as in Kafka not all of them at once.
fn find(
    broker: &BrokerShard,
    (kind, name): &(i8, String),
    alteration: Alteration,
    is_trial: bool,
) -> Result<Option<(ConfigResource, Alteration)>, Refusal> {
    if let (kind::BROKER_LOGGER, Alteration::Some(levels)) = (*kind, &alteration) {
        log_levels(broker, name)?.alter(levels, is_trial)?;
        return Ok(None);
    }
    let resource = alterations::resource(*kind, name, broker.shared.node)?;
    Ok(Some((resource, alteration)))
}

/// Refuses a change of broker settings that this broker, or one of its cluster, couldn't follow.
async fn try_settings(
    broker: &BrokerShard,
    resource: &ConfigResource,
    alteration: &Alteration,
) -> Result<(), Refusal> {
    let image = broker.newest_image();
    let server = broker.config();
    let records = alterations::decide(&image, &server, resource, alteration.clone())?;
    if image.is_of_cluster() {
        let mut operations = incremental_alter_configs::on_the_wire(alteration.clone());
        let with_value = operations.iter().filter(|(_, _, value)| value.is_some());
        let written = Vec::from_iter(with_value.map(|(name, ..)| name.clone()));
        let mut after = Overrides::new();
        // The records of a broker have all of its values, changed or not.
        for record in &records {
            let MetadataRecord::Config { name, value, .. } = record else { continue };
            if let Some(value) = value {
                after.insert(name.clone(), value.clone());
            } else if matches!(alteration, Alteration::All(_)) {
                operations.push((name.clone(), incremental_alter_configs::DELETE, None));
            }
        }
        let change = ClusterChange {
            server: &server,
            directory: broker.shared.log_dir().path(),
            is_for_all: *resource == ConfigResource::Broker(String::new()),
            after: &after,
            written: &written,
        };
        config_validation::validate(&broker.shared, &image, change, &operations).await?;
    }
    try_listeners(broker, records).await
}

/// Refuses key stores and hosts that the listeners couldn't use. The files in use are looked at
/// too: setting the same path again is Kafka's way to have them reloaded.
async fn try_listeners(broker: &BrokerShard, records: Vec<MetadataRecord>) -> Result<(), Refusal> {
    let shared = broker.shared.clone();
    let image = broker.image();
    let before = broker.config();
    let check = move || {
        let mut settings = Settings::clone(image.settings());
        records.iter().for_each(|record| settings.apply(record));
        let (all, own) = settings.of_brokers(shared.node);
        shared.listeners.reload();
        shared.listeners.check(&before, &shared.config.changed(&all, &own))
    };
    let checked = tasks::spawn_blocking(check).await.expect("it doesn't panic");
    checked.map_err(|fault| Refusal::new(ErrorCode::InvalidRequest, fault.to_string()))
}

/// The settings of the metadata log, and the server's with them.
#[derive(Clone)]
struct Current {
    settings: Arc<Settings>,
    config: Arc<ServerConfig>,
}

fn decide(
    shared: Arc<Shared>,
    current: Current,
    resource: ConfigResource,
    alteration: Alteration,
) -> Decide {
    Box::new(move |image: &Image| {
        if Arc::ptr_eq(image.settings(), &current.settings) {
            return alterations::decide(image, &current.config, &resource, alteration);
        }
        // Settings have changed in between, perhaps by this very request.
        let (all, own) = image.settings().of_brokers(shared.node);
        let server = shared.config.changed(&all, &own);
        alterations::decide(image, &server, &resource, alteration)
    })
}
