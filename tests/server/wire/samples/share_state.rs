//! Requests to the share coordinator.

use uringlog::format::share_state::{Initialization, StateBatch, StateOperation, StoredState};
use uringlog::units::{LeaderEpoch, Offset, TopicId};
use uringlog::wire::control::Request;
use uringlog::wire::share_state::{Item, ShareStateRequest, api_of};
use uringlog::wire::write::Writer;

use super::Sample;

/// Encodes a request as a broker sends it.
pub fn sample(api_key: i16, version: i16) -> (Sample, Option<Request>) {
    let state_epoch = 3;
    let leader_epoch = LeaderEpoch(4);
    let start = Some(Offset(5));
    let batches = Vec::from_iter(StateBatch::from_wire(6..=8, 2, 1));
    let done_count = if version == 0 { -1 } else { 3 };
    let operations = [
        StateOperation::Initialize(Initialization { state_epoch, start }),
        StateOperation::Read(leader_epoch),
        StateOperation::Write(StoredState {
            state_epoch,
            leader_epoch,
            start,
            done_count,
            batches,
        }),
        StateOperation::Delete,
        StateOperation::Summarize,
    ];
    let value = operations
        .into_iter()
        .find(|operation| api_of(operation) == api_key)
        .expect("it is one of them");
    let items = vec![Item { topic: TopicId([7; 16]), number: 0, value }];
    let request = ShareStateRequest { group: "group".into(), items, has_empty_topic: false };
    let mut writer = Writer::new(true, 0);
    request.encode(&mut writer, version);
    let body = writer.into_bytes().freeze();
    (Sample { api_key, version, body }, Some(Request::ShareState(request)))
}
