//! Checks the rights of a Fetch. A session's topics are checked at each of its requests, as if the
//! request had named them.

use std::sync::Arc;

use super::Readings;
use super::part::Reading;
use crate::broker::api::caller::Caller;
use crate::broker::authorization::Resource;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;
use crate::wire::fetch::FetchRequest;
use crate::wire::topics::TopicKey;

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Looks up a topic of the request, and checks that the caller may read it. A caller that gives a
/// replica id needs a broker's right.
pub fn readable_topic(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &FetchRequest,
    key: &TopicKey,
) -> Result<Arc<Topic>, ErrorCode> {
    if request.replica.0 < 0 {
        return caller.topic(Operation::Read, key);
    }
    match caller.check(Operation::ClusterAction, Resource::Cluster) {
        Ok(()) => broker.topic(key),
        Err(ErrorCode::ClusterAuthorizationFailed) => Err(DENIED),
        Err(code) => Err(code),
    }
}

/// Refuses the partitions that the caller may no longer read. A request may have waited for
/// minutes, for records or for a recovery, and must not get records written after its right ended.
pub fn check_again(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &FetchRequest,
    readings: &mut Readings,
) {
    let mut partitions = request.partitions.iter().enumerate();
    let mut denied = Vec::new();
    for group in &request.topics {
        let topic = readable_topic(broker, caller, request, &group.key);
        let is_denied = topic.err() == Some(DENIED);
        for (request_index, params) in partitions.by_ref().take(group.partitions) {
            if is_denied {
                readings.observations[request_index].is_quiet = false;
                denied.push((request_index, Reading::refused(params.index, DENIED)));
            }
        }
    }

    // The refusals replace the readings of their partitions.
    readings.non_quiet.retain(|(request_index, _)| {
        denied.binary_search_by_key(request_index, |(denied_index, _)| *denied_index).is_err()
    });
    readings.non_quiet.append(&mut denied);
    readings.non_quiet.sort_unstable_by_key(|(request_index, _)| *request_index);
}
