//! Who may fetch. A session's topics are checked at each of its requests, as if it had named them.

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

/// A topic of the request, if it may be read. Who calls itself a replica needs a broker's right.
pub fn topic(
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

/// A request may have waited for minutes, for records or for a recovery, and must not get what was
/// written after its right ended.
pub fn check_again(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &FetchRequest,
    all: &mut Readings,
) {
    let mut partitions = request.partitions.iter().enumerate();
    let mut denied = Vec::new();
    for group in &request.topics {
        let is_denied = topic(broker, caller, request, &group.key).err() == Some(DENIED);
        for (place, asked) in partitions.by_ref().take(group.partitions).filter(|_| is_denied) {
            all.seen[place].is_quiet = false;
            denied.push((place, Reading::refused(asked.index, DENIED)));
        }
    }
    all.news.retain(|(place, _)| denied.binary_search_by_key(place, |it| it.0).is_err());
    all.news.append(&mut denied);
    all.news.sort_unstable_by_key(|(place, _)| *place);
}
