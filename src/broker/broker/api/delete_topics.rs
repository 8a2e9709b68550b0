//! DeleteTopics (20), versions 1 to 6: by name, and by name or id from version 6 on.
//!
//! The response leaves when the topic is gone from the metadata log and its directories have their
//! `-delete` names. The files are deleted after `file.delete.delay.ms`.

use std::collections::HashMap;
use std::hash::Hash;

use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::delete_topics_response::{
    DeletableTopicResult, DeleteTopicsResponse,
};
use uuid::Uuid;

use crate::broker::api::caller::Caller;
use crate::broker::api::{forward_changes, forward_group, text, topic_name};
use crate::broker::authorization::Resource;
use crate::broker::authorization::audit::Author;
use crate::broker::forward_status;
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
    let mut requested = requested_topics(request, version);
    let image = broker.image();
    let occurrences = count_occurrences(requested.iter().map(name_and_id));
    let mut lookups = Vec::with_capacity(requested.len());
    for state in &mut requested {
        // A duplicate is refused before the topic's existence or the caller's rights are checked.
        let is_duplicate = occurrences[&name_and_id(state)] > 1;
        let lookup =
            if is_duplicate { Err(repeated()) } else { find_deletable(&image, caller, state) };
        lookups.push(lookup);
    }
    refuse_repeated(&mut lookups);

    let ids = lookups.iter().flatten().map(|topic| topic.id).collect();
    let author = Author::of(caller.connection);
    let outcomes = if forward_status::exists(&broker.shared) {
        forward_changes::delete_topics(broker, ids, author).await
    } else {
        broker.delete_topics(ids, author).await
    };
    let mut outcomes = outcomes.into_iter();

    let results = requested.into_iter().zip(lookups).map(|(state, lookup)| {
        let result = match &lookup {
            Ok(topic) => DeletableTopicResult::default()
                .with_name(Some(topic_name(&topic.name)))
                .with_topic_id(Uuid::from_bytes(topic.id.0)),
            Err(_) => {
                DeletableTopicResult::default().with_name(state.name).with_topic_id(state.topic_id)
            }
        };
        let outcome = lookup.and_then(|_| outcomes.next().expect("every topic is answered"));
        match outcome {
            Ok(()) => result,
            Err(refusal) => result
                .with_error_code(refusal.code.to_wire())
                .with_error_message(Some(text(&refusal.message))),
        }
    });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

/// The topics of a request of any version, in the form that version 6 uses.
pub(super) fn requested_topics(
    request: DeleteTopicsRequest,
    version: i16,
) -> Vec<DeleteTopicState> {
    if version >= STATES_FROM {
        return request.topics;
    }
    let by_name = |name| DeleteTopicState::default().with_name(Some(name));
    request.topic_names.into_iter().map(by_name).collect()
}

/// Looks up a topic and checks that the caller may delete it.
///
/// Only a caller who may describe the topic learns that a name exists, or which name an id has. If
/// such a caller is refused, the name is written to `state` for the response.
fn find_deletable(
    image: &Image,
    caller: Caller<'_>,
    state: &mut DeleteTopicState,
) -> TopicToDelete {
    let check = |operation, name: &str| {
        caller
            .check_either(Operation::Delete, operation, Resource::Topic(name))
            .map_err(Refusal::denied)
    };
    if let Some(name) = &state.name
        && state.topic_id.is_nil()
    {
        check(Operation::Describe, name)?;
    }
    let topic = find(image, state)?;
    let right = check(Operation::Delete, topic.name.as_str());
    if right.is_err() && caller.may(Operation::Describe, Resource::Topic(topic.name.as_str())) {
        state.name = Some(topic_name(&topic.name));
    }
    right?;
    forward_group::check_topic_change(caller, topic.name.as_str()).map_err(Refusal::denied)?;
    Ok(topic)
}

/// Looks up a topic by its name or by its id. A request must give exactly one of the two.
pub(super) fn find(image: &Image, state: &DeleteTopicState) -> TopicToDelete {
    let id = TopicId(state.topic_id.into_bytes());
    let has_id = id != TopicId::ZERO;
    match (&state.name, has_id) {
        (Some(name), false) => image.topic(name.as_str()).cloned().ok_or_else(|| {
            Refusal::new(ErrorCode::UnknownTopicOrPartition, "there is no topic of this name")
        }),
        (None, true) => image.topic_by_id(id).cloned().ok_or_else(|| {
            Refusal::new(ErrorCode::UnknownTopicId, "there is no topic with this id")
        }),
        (Some(_), true) | (None, false) => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "a topic is named by its name or by its id, one of the two",
        )),
    }
}

type TopicToDelete = Result<std::sync::Arc<Topic>, Refusal>;

/// A topic that a request names by its name and by its id is not deleted, as in Kafka.
fn refuse_repeated(lookups: &mut [TopicToDelete]) {
    let occurrences = count_occurrences(lookups.iter().flatten().map(|topic| topic.id));
    for lookup in lookups {
        if lookup.as_ref().is_ok_and(|topic| occurrences[&topic.id] > 1) {
            *lookup = Err(repeated());
        }
    }
}

fn name_and_id(state: &DeleteTopicState) -> (Option<TopicName>, Uuid) {
    (state.name.clone(), state.topic_id)
}

fn count_occurrences<K: Hash + Eq>(keys: impl Iterator<Item = K>) -> HashMap<K, usize> {
    let mut counts = HashMap::new();
    for key in keys {
        *counts.entry(key).or_default() += 1;
    }
    counts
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
        let mut lookups = [topic(1), topic(2), topic(1)];
        refuse_repeated(&mut lookups);
        let codes =
            lookups.map(|lookup| lookup.map(|topic| topic.id).map_err(|refusal| refusal.code));
        let refused = Err(ErrorCode::InvalidRequest);
        assert_eq!(codes, [refused, Ok(TopicId([2; 16])), refused]);
    }
}
