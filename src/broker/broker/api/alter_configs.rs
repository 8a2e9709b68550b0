//! AlterConfigs (33), versions 0 to 2: all configs of a resource are replaced at once. Older
//! clients send this request. Newer ones send IncrementalAlterConfigs, which shares `alter`.
//!
//! - Changes go through the controller into the metadata log and take effect on every shard before
//!   the response leaves.
//! - In a cluster the changes are relayed to the controller, and take effect a moment after the
//!   response. As in Kafka, only the configs of brokers are validated here, and changes of loggers
//!   stay in this process.
//! - A resource that the request names twice is refused both times.

use std::collections::HashSet;
use std::sync::Arc;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use kafka_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse, AlterConfigsResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::describe_configs::{authorize, log_levels};
use crate::broker::api::forward_group;
use crate::broker::api::{incremental_alter_configs, text};
use crate::broker::cluster::relay::{self, Requester};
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
    let names = request.resources.iter().map(|resource| ResourceName {
        kind: resource.resource_type,
        name: resource.resource_name.to_string(),
    });
    let names = names.collect();
    let requested = request.resources.into_iter().map(alteration).collect();
    let outcomes = alter(broker, caller, names, requested, request.validate_only).await;

    let responses = outcomes.into_iter().map(|(resource, outcome)| {
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(resource.kind)
            .with_resource_name(text(&resource.name));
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
    if alterations::has_duplicates(resource.configs.iter().map(|config| config.name.as_str())) {
        return Err(repeated_keys());
    }

    let mut overrides = Overrides::new();
    let mut null_names = Vec::new();
    for config in &resource.configs {
        if let Some(value) = &config.value {
            overrides.insert(config.name.to_string(), value.to_string());
        } else {
            null_names.push(config.name.as_str());
        }
    }
    if !null_names.is_empty() {
        return Err(null_values(&null_names));
    }
    Ok(Alteration::All(overrides))
}

pub(super) fn repeated_keys() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "Error due to duplicate config keys")
}

pub(super) fn null_values(names: &[&str]) -> Refusal {
    let message = format!("Null value not supported for : {}", names.join(", "));
    Refusal::new(ErrorCode::InvalidRequest, message)
}

/// A resource as a request names it.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct ResourceName {
    /// Kafka's number for the type of the resource.
    pub kind: i8,
    pub name: String,
}

/// A validated change that is to be written to the metadata log.
struct Change<'a> {
    name: &'a ResourceName,
    resource: ConfigResource,
    alteration: Alteration,
}

/// The state of one resource of a request after [`prepare`].
enum Preparation {
    /// The controller is not involved: the change was refused, or concerns only loggers.
    Finished(Result<(), Refusal>),
    /// The outcome comes from the controller.
    ForController,
}

/// Changes the configs of resources, and returns the outcome for each. With `is_trial` the changes
/// are only validated. `requested` has the alteration for each of the `names`.
pub(super) async fn alter(
    broker: &BrokerShard,
    caller: Caller<'_>,
    names: Vec<ResourceName>,
    requested: Vec<Result<Alteration, Refusal>>,
    is_trial: bool,
) -> Vec<(ResourceName, Result<(), Refusal>)> {
    let mut distinct_names = HashSet::new();
    let mut duplicates = HashSet::new();
    for name in &names {
        if !distinct_names.insert(name) {
            duplicates.insert(name);
        }
    }

    let mut changes = Vec::new();
    let mut preparations = Vec::with_capacity(names.len());
    for (name, alteration) in names.iter().zip(requested) {
        let prepared = if duplicates.contains(name) {
            let message = "Each resource must appear at most once.";
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        } else {
            prepare(broker, caller, name, alteration, is_trial).await
        };
        match prepared {
            Ok(Some(change)) => {
                changes.push(change);
                preparations.push(Preparation::ForController);
            }
            Ok(None) => preparations.push(Preparation::Finished(Ok(()))),
            Err(refusal) => preparations.push(Preparation::Finished(Err(refusal))),
        }
    }

    let untiered_topics: Vec<_> =
        changes.iter().map(|change| untiered_topic(broker, change)).collect();
    let controller_outcomes = match broker.shared.cluster {
        Some(_) => relay(broker, caller, changes, is_trial).await,
        None => submit_locally(broker, changes, is_trial).await,
    };
    for (topic, outcome) in untiered_topics.iter().zip(&controller_outcomes) {
        if let Some(topic) = topic
            && outcome.is_ok()
            && !is_trial
        {
            caller.log_change("deleted the remote records by ending the tiering of topic", topic);
        }
    }

    let mut controller_outcomes = controller_outcomes.into_iter();
    let outcomes = preparations.into_iter().map(|preparation| match preparation {
        Preparation::Finished(outcome) => outcome,
        Preparation::ForController => controller_outcomes.next().expect("every change is answered"),
    });
    names.into_iter().zip(outcomes).collect()
}

/// Authorizes and validates the alteration of one resource.
///
/// Log levels belong to this process, so they are changed at once and `None` is returned. As in
/// Kafka, only an incremental alteration can change them.
async fn prepare<'a>(
    broker: &BrokerShard,
    caller: Caller<'_>,
    name: &'a ResourceName,
    alteration: Result<Alteration, Refusal>,
    is_trial: bool,
) -> Result<Option<Change<'a>>, Refusal> {
    let alteration = alteration?;
    authorize(caller, Operation::AlterConfigs, name.kind, &name.name)?;
    if name.kind == kind::TOPIC {
        forward_group::check_topic_change(caller, &name.name).map_err(Refusal::denied)?;
    }
    if name.kind == kind::BROKER_LOGGER
        && let Alteration::Some(levels) = &alteration
    {
        log_levels(broker, &name.name)?.alter(levels, is_trial)?;
        return Ok(None);
    }

    let resource = alterations::resource(name.kind, &name.name, broker.shared.node)?;
    if matches!(resource, ConfigResource::Broker(_)) {
        // This future is large. Without the box it would be part of every request's future.
        Box::pin(validate_broker_settings(broker, &resource, &alteration)).await?;
    } else if broker.shared.cluster.is_some() {
        capacity::check_configs(broker, &resource, &alteration)?;
    }
    Ok(Some(Change { name, resource, alteration }))
}

/// The topic whose tiering a change switches off. Such a change is accepted only with
/// `remote.log.delete.on.disable`, and deletes the records that only the bucket has.
fn untiered_topic(broker: &BrokerShard, change: &Change<'_>) -> Option<TopicName> {
    let ConfigResource::Topic(name) = &change.resource else { return None };
    // A server without a bucket has no tiered topics.
    broker.shared.tier.as_ref()?;

    let image = broker.image();
    let before = &image.topic(name.as_str())?.overrides;
    let mut after = before.clone();
    match &change.alteration {
        Alteration::All(overrides) => after.clone_from(overrides),
        Alteration::Some(operations) => {
            for (config, operation) in operations {
                if let alterations::Operation::Set(value) = operation {
                    after.insert(config.clone(), value.clone());
                } else {
                    after.remove(config);
                }
            }
        }
    }

    let configs = TopicConfigs::new(&broker.shared.config);
    let ends_tiering = configs.is_tiered(before) && !configs.is_tiered(&after);
    ends_tiering.then(|| name.clone())
}

/// Submits the changes to a standalone server's own controller.
async fn submit_locally(
    broker: &BrokerShard,
    changes: Vec<Change<'_>>,
    is_trial: bool,
) -> Vec<Result<(), Refusal>> {
    let snapshot =
        SettingsSnapshot { settings: broker.image().settings().clone(), config: broker.config() };
    let decisions = changes.into_iter().map(|change| {
        decide(broker.shared.clone(), snapshot.clone(), change.resource, change.alteration)
    });
    broker.change(decisions.collect(), is_trial).await
}

/// Relays the changes to the cluster's controller.
async fn relay(
    broker: &BrokerShard,
    caller: Caller<'_>,
    changes: Vec<Change<'_>>,
    is_trial: bool,
) -> Vec<Result<(), Refusal>> {
    let Some(first_change) = changes.first() else { return Vec::new() };
    let is_incremental = matches!(first_change.alteration, Alteration::Some(_));
    let resources = changes.into_iter().map(|change| AlteredResource {
        kind: change.name.kind,
        name: change.name.name.clone(),
        changes: incremental_alter_configs::to_wire(change.alteration),
    });
    let resources: Vec<_> = resources.collect();
    let requester = Requester::of(caller.connection);
    relay::alter_configs(broker, &requester, &resources, is_incremental, is_trial).await
}

/// Refuses a change of broker settings that this broker, or another in its cluster, couldn't apply.
async fn validate_broker_settings(
    broker: &BrokerShard,
    resource: &ConfigResource,
    alteration: &Alteration,
) -> Result<(), Refusal> {
    let image = broker.newest_image();
    let server = broker.config();
    let records = alterations::decide(&image, &server, resource, alteration.clone())?;
    if image.is_of_cluster() {
        let mut operations = incremental_alter_configs::to_wire(alteration.clone());
        let with_value = operations.iter().filter(|(_, _, value)| value.is_some());
        let written_names: Vec<_> = with_value.map(|(name, ..)| name.clone()).collect();

        // The records for a broker have all of its values, changed or not.
        let mut after = Overrides::new();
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
            written: &written_names,
        };
        config_validation::validate(&broker.shared, &image, change, &operations).await?;
    }
    validate_listeners(broker, records).await
}

/// Refuses key stores and hosts that the listeners couldn't use. The files in use are read again
/// too, because setting the same path again is Kafka's way to reload them.
async fn validate_listeners(
    broker: &BrokerShard,
    records: Vec<MetadataRecord>,
) -> Result<(), Refusal> {
    let shared = broker.shared.clone();
    let image = broker.image();
    let config_before = broker.config();
    let check = move || {
        let mut settings = Settings::clone(image.settings());
        for record in &records {
            settings.apply(record);
        }
        let (cluster_wide, per_broker) = settings.of_brokers(shared.node);
        shared.listeners.reload();
        let config_after = shared.config.changed(&cluster_wide, &per_broker);
        shared.listeners.check(&config_before, &config_after)
    };
    let outcome = tasks::spawn_blocking(check).await.expect("it doesn't panic");
    outcome.map_err(|fault| Refusal::new(ErrorCode::InvalidRequest, fault.to_string()))
}

/// The settings in the metadata log at one moment, and the server config that results from them.
#[derive(Clone)]
struct SettingsSnapshot {
    settings: Arc<Settings>,
    config: Arc<ServerConfig>,
}

/// Returns the function with which the controller turns an alteration into records.
fn decide(
    shared: Arc<Shared>,
    snapshot: SettingsSnapshot,
    resource: ConfigResource,
    alteration: Alteration,
) -> Decide {
    Box::new(move |image: &Image| {
        if Arc::ptr_eq(image.settings(), &snapshot.settings) {
            return alterations::decide(image, &snapshot.config, &resource, alteration);
        }
        // The settings have changed since the snapshot, perhaps by this very request.
        let (cluster_wide, per_broker) = image.settings().of_brokers(shared.node);
        let server = shared.config.changed(&cluster_wide, &per_broker);
        alterations::decide(image, &server, &resource, alteration)
    })
}
