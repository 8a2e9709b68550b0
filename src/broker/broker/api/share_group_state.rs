//! InitializeShareGroupState (83), ReadShareGroupState (84), WriteShareGroupState (85),
//! DeleteShareGroupState (86) and ReadShareGroupStateSummary (87), which other brokers send.
//!
//! - Each partition has its own coordinator and its own error, and is answered once.
//! - As in Kafka, the response is empty if the group has no name. It is also empty if a topic has
//!   no partitions, except for an initialization.
//! - The requests are served whatever the level of `share.version`.

use bytes::Bytes;

use crate::broker::api::denied::Deny;
use crate::broker::api::groups::join_in_order;
use crate::broker::share_state::ask_here;
use crate::broker::state::BrokerShard;
use crate::format::share_state::ShareKey;
use crate::sorting::DynSort;
use crate::units::PartitionId;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::RequestHeader;
use crate::wire::share_state::{Item, ShareStateRequest, encode_response};
use crate::wire::versions::api;

/// Answers a request.
///
/// # Errors
/// [`WireError::ResponseTooLarge`].
pub async fn respond(
    broker: &BrokerShard,
    header: &RequestHeader,
    request: ShareStateRequest,
) -> Result<Bytes, WireError> {
    broker.served().await;
    let ShareStateRequest { group, mut items, has_empty_topic } = request;
    let is_initialization = header.api_key == api::INITIALIZE_SHARE_GROUP_STATE;
    if group.is_empty() || (has_empty_topic && !is_initialization) {
        items.clear();
    }
    // A state may be large, so a short request must not have it copied many times. Only the last
    // read of each partition is kept.
    if header.api_key == api::READ_SHARE_GROUP_STATE {
        items.reverse();
        keep_first_per_partition(&mut items);
    }

    let group = &group;
    let calls = items.into_iter().map(|Item { topic, number, value }| async move {
        let key = |partition| ShareKey { group: group.clone(), topic, partition };
        let value = match u32::try_from(number) {
            Ok(number) => ask_here(broker, &key(PartitionId(number)), value).await,
            Err(_) => Err(ErrorCode::InvalidRequest),
        };
        Item { topic, number, value }
    });
    let mut outcomes = join_in_order(calls).await;

    // Apache Kafka sends several writes of a partition at once, and takes one response for them
    // all. Failures sort first, so that this response is a failure if any of the writes has failed.
    outcomes.dyn_sort_by_key(|outcome| outcome.value.is_ok());
    keep_first_per_partition(&mut outcomes);
    encode_response(header, &outcomes, error_message)
}

impl Deny for ShareStateRequest {
    fn deny(&self, header: &RequestHeader, code: i16) -> Result<Bytes, WireError> {
        let code = ErrorCode::from_wire(code).expect("the broker's own codes are known");
        let refusals: Vec<_> = self
            .items
            .iter()
            .map(|item| Item { topic: item.topic, number: item.number, value: Err(code) })
            .collect();
        encode_response(header, &refusals, error_message)
    }
}

/// Sorts the items by partition, and keeps the first of each.
fn keep_first_per_partition<T>(items: &mut Vec<Item<T>>) {
    items.dyn_sort_by_key(|item| (item.topic, item.number));
    items.dedup_by_key(|item| (item.topic, item.number));
}

fn error_message(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::ClusterAuthorizationFailed => "Cluster authorization failed.",
        ErrorCode::InvalidRequest => {
            "the share-partition is not initialized, or has a negative number"
        }
        ErrorCode::PolicyViolation => "the share coordinator is full; its log names the remedy",
        other => other.name(),
    }
}
