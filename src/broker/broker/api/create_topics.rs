//! CreateTopics (19), versions 2 to 7.
//!
//! - The response leaves when every shard has created its partitions. If a shard fails to do so,
//!   the topic is removed again and gets KAFKA_STORAGE_ERROR.
//! - A partition has one replica. A larger factor gets INVALID_REPLICATION_FACTOR with the reason.
//! - A request for more than 10,000 partitions is refused as a whole: each of its topics gets
//!   POLICY_VIOLATION.
//! - A name that occurs more than once gets a single result, with INVALID_REQUEST.
//! - From version 5 on the response has the topic's configs, and from version 7 on its id.

use std::collections::HashSet;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Overrides;
use crate::broker::metadata::new_topics::{self, NewTopic};
use crate::broker::state::BrokerShard;
use crate::config;
use crate::format::acl::Operation;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

const REPLICATION_FACTOR: i16 = 1;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    broker.served().await;
    let checks = check_topics(broker, caller, &request.topics);
    let outcomes =
        if request.validate_only { without_creating(checks) } else { create(broker, checks).await };

    let mut reported_names = HashSet::new();
    let mut results = Vec::new();
    for (topic, outcome) in request.topics.iter().zip(outcomes) {
        if !reported_names.insert(topic.name.as_str()) {
            continue;
        }
        let result = CreatableTopicResult::default().with_name(topic.name.clone());
        results.push(match outcome {
            Ok(created) => describe(broker, caller, result, &created),
            Err(refusal) => refuse(result, &refusal),
        });
    }
    CreateTopicsResponse::default().with_topics(results)
}

/// Authorizes and validates each topic of a request.
fn check_topics(
    broker: &BrokerShard,
    caller: Caller<'_>,
    topics: &[CreatableTopic],
) -> Vec<Result<NewTopic, Refusal>> {
    let duplicates = new_topics::duplicates(topics);
    let mut authorized = Vec::new();
    for topic in topics {
        if duplicates.contains(topic.name.as_str()) {
            continue;
        }
        let resource = Resource::Topic(&topic.name);
        if caller.check_either(Operation::Create, Operation::Create, resource).is_ok() {
            authorized.push(topic);
        }
    }
    let authorized_names: HashSet<_> = authorized.iter().map(|topic| &topic.name).collect();
    let config = broker.config();
    let size_check = new_topics::check_request(authorized.into_iter(), config.partitions_default);

    let mut accepted_partitions = 0;
    let check = |topic: &CreatableTopic| {
        if duplicates.contains(topic.name.as_str()) {
            let message = "the request names this topic more than once";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if !authorized_names.contains(&topic.name) {
            return Err(Refusal::denied(ErrorCode::TopicAuthorizationFailed));
        }
        size_check.clone()?;
        let new_topic = new_topics::check(topic, &config, broker.shared.node)?;
        new_topics::admit(&new_topic, &broker.image(), &broker.shared.config)?;

        // The request's earlier topics count towards the limit, even if they are only validated.
        let total = accepted_partitions + u64::from(new_topic.partitions);
        new_topics::check_total(&broker.image(), total, &broker.shared.config)?;
        accepted_partitions = total;
        Ok(new_topic)
    };
    topics.iter().map(check).collect()
}

/// A topic that was created, or that would have been created without `validate_only`.
struct CreatedTopic {
    id: TopicId,
    partitions: u32,
    overrides: Overrides,
}

/// The outcomes of a request with `validate_only`. The topics have no ids.
fn without_creating(checks: Vec<Result<NewTopic, Refusal>>) -> Vec<Result<CreatedTopic, Refusal>> {
    let as_created = |topic: NewTopic| CreatedTopic {
        id: TopicId::ZERO,
        partitions: topic.partitions,
        overrides: topic.overrides,
    };
    checks.into_iter().map(|check| check.map(as_created)).collect()
}

/// Creates the topics that have passed the checks. Returns an outcome for each of the `checks`.
async fn create(
    broker: &BrokerShard,
    checks: Vec<Result<NewTopic, Refusal>>,
) -> Vec<Result<CreatedTopic, Refusal>> {
    let topics: Vec<NewTopic> = checks.iter().flatten().cloned().collect();
    let outcomes = if topics.is_empty() { Vec::new() } else { broker.create_topics(topics).await };

    let mut outcomes = outcomes.into_iter();
    let outcome_of = |check: Result<NewTopic, Refusal>| {
        check?;
        let topic = outcomes.next().expect("every topic is answered")?;
        Ok(CreatedTopic {
            id: topic.id,
            partitions: topic.partition_count(),
            overrides: topic.overrides.clone(),
        })
    };
    checks.into_iter().map(outcome_of).collect()
}

fn describe(
    broker: &BrokerShard,
    caller: Caller<'_>,
    result: CreatableTopicResult,
    created: &CreatedTopic,
) -> CreatableTopicResult {
    let result = result.with_error_message(None).with_topic_id(Uuid::from_bytes(created.id.0));
    if !caller.may(Operation::DescribeConfigs, Resource::Topic(&result.name)) {
        return result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.to_wire());
    }
    let configs = config::describe_topic(&broker.config(), &created.overrides);
    let configs = configs.into_iter().map(|entry| {
        CreatableTopicConfigs::default()
            .with_name(text(entry.name))
            .with_value(entry.value.as_deref().map(text))
            .with_read_only(entry.is_read_only)
            .with_config_source(entry.source.code())
    });
    result
        .with_num_partitions(i32::try_from(created.partitions).expect("checked"))
        .with_replication_factor(REPLICATION_FACTOR)
        .with_configs(Some(configs.collect()))
}

fn refuse(result: CreatableTopicResult, refusal: &Refusal) -> CreatableTopicResult {
    result
        .with_error_code(refusal.code.to_wire())
        .with_error_message(Some(text(&refusal.message)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}
