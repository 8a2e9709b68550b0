//! DeleteShareGroupOffsets (92), version 0: an empty group forgets its progress in some topics.

use kafka_protocol::messages::DeleteShareGroupOffsetsRequest;
use kafka_protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic as DeletedTopic,
};
use uuid::Uuid;

use super::{CodedError, admit, ask};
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
    admit(broker, caller, Operation::Delete, &request.group_id)?;
    let ids = Vec::from_iter(request.topics.iter().map(|wanted| {
        caller
            .topic(Operation::Read, &TopicKey::Name(wanted.topic_name.0.clone()))
            .map(|topic| topic.id)
    }));
    let delete = ShareRequest::DeleteOffsets(ids.iter().flatten().copied().collect());
    let ShareResponse::DeleteOffsets(outcomes) = ask(broker, &request.group_id, delete).await?
    else {
        unreachable!("a deletion is answered as one")
    };
    let topics = request.topics.iter().zip(ids).map(|(wanted, id)| {
        let (id, CodedError { code, message }) = match id.map(|id| outcomes.get_key_value(&id)) {
            Ok(Some((id, outcome))) => {
                (*id, outcome.err().map_or(CodedError::NONE, CodedError::from))
            }
            Ok(None) => {
                (TopicId::ZERO, CodedError::new(ErrorCode::UnknownTopicOrPartition, NO_OFFSETS))
            }
            Err(code) => (TopicId::ZERO, code.into()),
        };
        DeletedTopic::default()
            .with_topic_name(wanted.topic_name.clone())
            .with_topic_id(Uuid::from_bytes(id.0))
            .with_error_code(code.to_wire())
            .with_error_message(message)
    });
    Ok(topics.collect())
}
