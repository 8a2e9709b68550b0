//! CreateTopics (19), versions 2 to 7.
//!
//! - The response leaves when every shard has made its partitions. A topic that some shard can't
//!   make is taken back and answered with error 56.
//! - Only one replica: a factor above 1 is error 38 with the reason.
//! - A request for more than 10,000 partitions is refused as a whole (error 44), and so is each of
//!   its topics.
//! - A name that a request has more than once is answered once, with error 42.
//! - From version 5 on the response tells the topic's configs, from 7 on its id.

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
    let twice = new_topics::duplicates(&request.topics);
    let once = request.topics.iter().filter(|topic| !twice.contains(topic.name.as_str()));
    let may_create = |topic: &&CreatableTopic| {
        caller
            .check_either(Operation::Create, Operation::Create, Resource::Topic(&topic.name))
            .is_ok()
    };
    let allowed: Vec<_> = once.filter(may_create).collect();
    let names: HashSet<_> = allowed.iter().map(|topic| &topic.name).collect();
    let config = broker.config();
    let fits = new_topics::check_request(allowed.into_iter(), config.partitions_default);
    let mut more = 0;
    let check = |topic: &CreatableTopic| {
        if twice.contains(topic.name.as_str()) {
            let message = "the request names this topic more than once";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if !names.contains(&topic.name) {
            return Err(Refusal::denied(ErrorCode::TopicAuthorizationFailed));
        }
        fits.clone()?;
        let new = new_topics::check(topic, &config, broker.shared.node)?;
        new_topics::admit(&new, &broker.image(), &broker.shared.config)?;
        // Those before it in the request count, whether they are made or only looked at.
        let total = more + u64::from(new.partitions);
        new_topics::check_total(&broker.image(), total, &broker.shared.config)?;
        more = total;
        Ok(new)
    };
    let checked: Vec<Result<NewTopic, Refusal>> = request.topics.iter().map(check).collect();
    let made = if request.validate_only { validated(checked) } else { make(broker, checked).await };
    let mut told = HashSet::new();
    let responses = request.topics.iter().zip(made);
    let once = responses.filter(|(wanted, _)| told.insert(wanted.name.as_str()));
    let results = once.map(|(wanted, made)| {
        let result = CreatableTopicResult::default().with_name(wanted.name.clone());
        match made {
            Ok(made) => describe(broker, caller, result, &made),
            Err(refusal) => refuse(result, &refusal),
        }
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

/// A topic that was made, or would have been.
struct Made {
    id: TopicId,
    partitions: u32,
    overrides: Overrides,
}

fn validated(checked: Vec<Result<NewTopic, Refusal>>) -> Vec<Result<Made, Refusal>> {
    let made = |new: NewTopic| Made {
        id: TopicId::ZERO,
        partitions: new.partitions,
        overrides: new.overrides,
    };
    checked.into_iter().map(|checked| checked.map(made)).collect()
}

/// Has the topics made that passed the checks; the refusals stay in their places.
async fn make(
    broker: &BrokerShard,
    checked: Vec<Result<NewTopic, Refusal>>,
) -> Vec<Result<Made, Refusal>> {
    let topics: Vec<NewTopic> = checked.iter().filter_map(|it| it.as_ref().ok().cloned()).collect();
    let mut outcomes = if topics.is_empty() {
        Vec::new().into_iter()
    } else {
        broker.create_topics(topics).await.into_iter()
    };
    let outcome = |checked: Result<NewTopic, Refusal>| {
        checked?;
        let topic = outcomes.next().expect("every topic is answered")?;
        let id = topic.id;
        let partitions = topic.partition_count();
        Ok(Made { id, partitions, overrides: topic.overrides.clone() })
    };
    checked.into_iter().map(outcome).collect()
}

fn describe(
    broker: &BrokerShard,
    caller: Caller<'_>,
    result: CreatableTopicResult,
    made: &Made,
) -> CreatableTopicResult {
    let result = result.with_error_message(None).with_topic_id(Uuid::from_bytes(made.id.0));
    if !caller.may(Operation::DescribeConfigs, Resource::Topic(&result.name)) {
        return result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.to_wire());
    }
    let configs = config::describe_topic(&broker.config(), &made.overrides);
    let configs = configs.into_iter().map(|entry| {
        CreatableTopicConfigs::default()
            .with_name(text(entry.name))
            .with_value(entry.value.as_deref().map(text))
            .with_read_only(entry.is_read_only)
            .with_config_source(entry.source.code())
    });
    result
        .with_num_partitions(i32::try_from(made.partitions).expect("checked"))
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
