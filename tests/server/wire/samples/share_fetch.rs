//! ShareFetch and ShareAcknowledge. The fields of version 2 are put in by hand.

use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareFetchRequest};
use uringlog::wire::versions::api;

use super::{Sample, id, their_text};

/// The size of the group's id, the member's id and the epoch.
const HEAD_BYTES: usize = 6 + 2 + 4;

pub fn sample(api_key: i16, version: i16) -> Sample {
    let group = Some(GroupId(their_text("group")));
    let member = Some(their_text("m"));
    let (first, at, added) = if api_key == api::SHARE_FETCH {
        let topic = FetchTopic::default().with_partitions(vec![FetchPartition::default()]);
        let mut request = ShareFetchRequest::default().with_group_id(group).with_member_id(member);
        request.topics = vec![topic.with_topic_id(id(7))];
        request.forgotten_topics_data = vec![ForgottenTopic::default().with_partitions(vec![1])];
        (Sample::new(api_key, 1, &request), HEAD_BYTES + 5 * size_of::<i32>(), &[1, 0][..])
    } else {
        let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
        let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
        let topic = AcknowledgeTopic::default().with_partitions(vec![partition]);
        let mut request = ShareAcknowledgeRequest::default().with_group_id(group);
        request.member_id = member;
        request.topics = vec![topic.with_topic_id(id(7))];
        (Sample::new(api_key, 1, &request), HEAD_BYTES, &[0][..])
    };
    let (head, rest) = first.body.split_at(at);
    if version == 1 {
        first
    } else {
        Sample { api_key, version, body: [head, added, rest].concat().into() }
    }
}
