//! DeleteTopics (20), versions 1 to 6: by name, and by name or id from version 6 on.
//!
//! The response leaves when the topic is gone from the metadata log and its directories have their
//! `-delete` names; the files follow after `file.delete.delay.ms`.

use std::collections::HashMap;
use std::hash::Hash;

use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::delete_topics_response::{
    DeletableTopicResult, DeleteTopicsResponse,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::{text, topic_name};
use crate::broker::authorization::Resource;
use crate::broker::authorization::audit::Author;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

/// First version that names topics by id too.
const STATES_FROM: i16 = 6;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DeleteTopicsRequest,
    version: i16,
) -> DeleteTopicsResponse {
    broker.served().await;
    let mut wanted = wanted(request, version);
    let image = broker.image();
    let times = times(wanted.iter().map(key_of));
    let mut found = Vec::from_iter(wanted.iter_mut().map(|state| match times[&key_of(state)] {
        1 => deletable(&image, caller, state),
        // Whether it exists or not, and whoever asks.
        _ => Err(repeated()),
    }));
    refuse_repeated(&mut found);
    let ids = found.iter().filter_map(|found| found.as_ref().ok()).map(|topic| topic.id);
    let mut outcomes =
        broker.delete_topics(ids.collect(), Author::of(caller.connection)).await.into_iter();
    let results = wanted.into_iter().zip(found).map(|(state, found)| {
        let (result, outcome) = match found {
            Ok(topic) => {
                let outcome = outcomes.next().expect("every topic is answered");
                let result = DeletableTopicResult::default()
                    .with_name(Some(topic_name(&topic.name)))
                    .with_topic_id(Uuid::from_bytes(topic.id.0));
                (result, outcome)
            }
            Err(refusal) => {
                let result = DeletableTopicResult::default()
                    .with_name(state.name)
                    .with_topic_id(state.topic_id);
                (result, Err(refusal))
            }
        };
        match outcome {
            Ok(()) => result,
            Err(refusal) => result
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        }
    });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

/// The topics of a request, as version 6 names them.
pub(super) fn wanted(request: DeleteTopicsRequest, version: i16) -> Vec<DeleteTopicState> {
    if version >= STATES_FROM {
        return request.topics;
    }
    let by_name = |name| DeleteTopicState::default().with_name(Some(name));
    request.topic_names.into_iter().map(by_name).collect()
}

/// The topic, if the caller may delete it. Only who may describe it learns that a name exists, or
/// which name an id has.
fn deletable(image: &Image, caller: Caller<'_>, state: &mut DeleteTopicState) -> TopicToDelete {
    let check = |operation, name: &str| {
        caller
            .check_either(Operation::Delete, operation, Resource::Topic(name))
            .map_err(Refusal::denied)
    };
    if let Some(name) = state.name.as_ref().filter(|_| state.topic_id.is_nil()) {
        check(Operation::Describe, name)?;
    }
    let topic = find(image, state)?;
    let right = check(Operation::Delete, topic.name.as_str());
    if right.is_err() && caller.may(Operation::Describe, Resource::Topic(topic.name.as_str())) {
        state.name = Some(topic_name(&topic.name));
    }
    right.map(|()| topic)
}

pub(super) fn find(image: &Image, state: &DeleteTopicState) -> TopicToDelete {
    let id = TopicId(state.topic_id.into_bytes());
    match (&state.name, id == TopicId::ZERO) {
        (Some(name), true) => image.topic(name.as_str()).cloned().ok_or_else(|| {
            Refusal::new(ErrorCode::UnknownTopicOrPartition, "there is no topic of this name")
        }),
        (None, false) => image.topic_by_id(id).cloned().ok_or_else(|| {
            Refusal::new(ErrorCode::UnknownTopicId, "there is no topic with this id")
        }),
        (Some(_), false) | (None, true) => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "a topic is named by its name or by its id, one of the two",
        )),
    }
}

type TopicToDelete = Result<std::sync::Arc<Topic>, Refusal>;

/// A topic that a request names by its name and by its id is not deleted, as in Kafka.
fn refuse_repeated(found: &mut [TopicToDelete]) {
    let times = times(found.iter().flatten().map(|topic| topic.id));
    for wanted in found {
        if wanted.as_ref().is_ok_and(|topic| 1 < times[&topic.id]) {
            *wanted = Err(repeated());
        }
    }
}

fn key_of(state: &DeleteTopicState) -> (Option<TopicName>, Uuid) {
    (state.name.clone(), state.topic_id)
}

fn times<K: Hash + Eq>(keys: impl Iterator<Item = K>) -> HashMap<K, usize> {
    let mut times = HashMap::new();
    keys.for_each(|key| *times.entry(key).or_default() += 1);
    times
}

fn repeated() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "the request names the topic more than once")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::metadata::image::Overrides;
    use crate::format::names::TopicName;

    fn topic(id: u8) -> TopicToDelete {
        Ok(std::sync::Arc::new(Topic {
            name: TopicName::new("topic").expect("a legal name"),
            id: TopicId([id; 16]),
            registrations: Vec::new(),
            overrides: Overrides::new(),
        }))
    }

    #[test]
    fn a_topic_that_is_named_twice_is_refused_both_times() {
        let mut found = [topic(1), topic(2), topic(1)];
        refuse_repeated(&mut found);
        let codes = found.map(|wanted| wanted.map(|topic| topic.id).map_err(|it| it.code));
        let refused = Err(ErrorCode::InvalidRequest);
        assert_eq!(codes, [refused, Ok(TopicId([2; 16])), refused]);
    }
}
