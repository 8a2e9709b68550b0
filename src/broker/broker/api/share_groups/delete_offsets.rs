//! DeleteShareGroupOffsets (92), version 0: an empty group forgets its progress in some topics.

use kafka_protocol::messages::DeleteShareGroupOffsetsRequest;
use kafka_protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic as DeletedTopic,
};
use uuid::Uuid;

use super::{CodedError, admit_change, ask};
use crate::broker::api::caller::Caller;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::share::{ShareRequest, ShareResponse};
use crate::format::acl::Operation;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

const NO_OFFSETS: &str = "the group has no offsets in this topic";

pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let response = DeleteShareGroupOffsetsResponse::default();
    match delete(broker, caller, &request).await {
        Ok(topics) => response.with_responses(topics),
        Err(failure) => {
            response.with_error_code(failure.code.to_wire()).with_error_message(failure.message)
        }
    }
}

async fn delete(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeletedTopic>, CodedError> {
    admit_change(broker, caller, Operation::Delete, &request.group_id)?;
    let mut lookups = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let lookup = caller.topic(Operation::Read, &TopicKey::Name(topic.topic_name.0.clone()));
        lookups.push(lookup.map(|known_topic| known_topic.id));
    }

    let deletion = ShareRequest::DeleteOffsets(lookups.iter().flatten().copied().collect());
    let response = ask(broker, &request.group_id, deletion).await?;
    let ShareResponse::DeleteOffsets(outcomes) = response else {
        unreachable!("a deletion is answered as one")
    };

    let topics = request.topics.iter().zip(lookups).map(|(topic, lookup)| {
        let (id, error) = match lookup {
            Ok(id) => match outcomes.get(&id) {
                Some(Ok(())) => (id, CodedError::NONE),
                Some(Err(error)) => (id, CodedError::from(*error)),
                None => {
                    (TopicId::ZERO, CodedError::new(ErrorCode::UnknownTopicOrPartition, NO_OFFSETS))
                }
            },
            Err(code) => (TopicId::ZERO, CodedError::from(code)),
        };
        DeletedTopic::default()
            .with_topic_name(topic.topic_name.clone())
            .with_topic_id(Uuid::from_bytes(id.0))
            .with_error_code(error.code.to_wire())
            .with_error_message(error.message)
    });
    Ok(topics.collect())
}
