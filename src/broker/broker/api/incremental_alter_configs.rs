//! IncrementalAlterConfigs (44), versions 0 and 1: sets or deletes single configs of a resource, or
//! adds items to their lists and removes them. The other rules are those of AlterConfigs.

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};

use crate::broker::api::alter_configs::{ResourceName, alter, null_values, repeated_keys};
use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::metadata::alterations::{self, Alteration, Operation};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::wire::cluster::ConfigChange;
use crate::wire::error::ErrorCode;

// The operations on a config.
const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    broker.served().await;
    let names = request.resources.iter().map(|resource| ResourceName {
        kind: resource.resource_type,
        name: resource.resource_name.to_string(),
    });
    let requested = request.resources.iter().map(alteration).collect();
    let outcomes = alter(broker, caller, names.collect(), requested, request.validate_only).await;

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
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

fn alteration(resource: &AlterConfigsResource) -> Result<Alteration, Refusal> {
    if alterations::has_duplicates(resource.configs.iter().map(|config| config.name.as_str())) {
        return Err(repeated_keys());
    }
    let null_names: Vec<&str> = resource
        .configs
        .iter()
        .filter(|config| config.config_operation != DELETE && config.value.is_none())
        .map(|config| config.name.as_str())
        .collect();
    if !null_names.is_empty() {
        return Err(null_values(&null_names));
    }
    let operations = resource.configs.iter().map(operation).collect::<Result<_, _>>()?;
    Ok(Alteration::Some(operations))
}

fn operation(config: &AlterableConfig) -> Result<(String, Operation), Refusal> {
    let value = config.value.as_deref().unwrap_or_default().to_owned();
    let operation = match config.config_operation {
        SET => Operation::Set(value),
        DELETE => Operation::Delete,
        APPEND => Operation::Append(value),
        SUBTRACT => Operation::Subtract(value),
        other => {
            let message = format!("Unknown operations type {other}");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    };
    Ok((config.name.to_string(), operation))
}

/// Converts an alteration back to the operations of a request.
pub(super) fn to_wire(alteration: Alteration) -> Vec<ConfigChange> {
    let change = |(name, operation)| match operation {
        Operation::Set(value) => (name, SET, Some(value)),
        Operation::Delete => (name, DELETE, None),
        Operation::Append(value) => (name, APPEND, Some(value)),
        Operation::Subtract(value) => (name, SUBTRACT, Some(value)),
    };
    match alteration {
        Alteration::Some(changes) => changes.into_iter().map(change).collect(),
        Alteration::All(overrides) => {
            overrides.into_iter().map(|(name, value)| (name, SET, Some(value))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, operation: i8, value: Option<&str>) -> AlterableConfig {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(operation)
            .with_value(value.map(text))
    }

    #[test]
    fn only_a_deletion_needs_no_value_and_each_name_comes_once() {
        let outcome = |configs: Vec<AlterableConfig>| {
            alteration(&AlterConfigsResource::default().with_configs(configs))
                .map_err(|refusal| refusal.message)
        };
        let deletion = vec![("a".to_owned(), Operation::Delete)];
        assert_eq!(outcome(vec![config("a", DELETE, None)]), Ok(Alteration::Some(deletion)));
        let nulls = outcome(vec![config("a", SET, None), config("b", APPEND, None)]);
        assert_eq!(nulls, Err("Null value not supported for : a, b".to_owned()));
        let twice = outcome(vec![config("a", SET, Some("1")), config("a", DELETE, None)]);
        assert_eq!(twice, Err("Error due to duplicate config keys".to_owned()));
        assert_eq!(outcome(vec![config("a", 4, Some("1"))]), {
            Err("Unknown operations type 4".to_owned())
        });
    }
}
