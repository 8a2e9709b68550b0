//! The requests and responses of the share coordinator's five APIs. The APIs differ only in the
//! fields of a partition, and all their versions are flexible. A field that is marked with (1)
//! exists from version 1 on.
//!
//! ```text
//! request  group | topics { id | partitions { number i32 | FIELDS } }
//! response topics { id | partitions { number i32 | error i16 | message | FIELDS } }
//!
//!             FIELDS of the request                      FIELDS of the response
//! Initialize  state epoch, start
//! Read        leader epoch                               state epoch, start, batches
//! Write       both epochs, start, done count (1), batches
//! Delete
//! Summary     leader epoch                               both epochs, start, done count (1)
//! ```

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::error::{ErrorCode, WireError};
use super::frame::RequestHeader;
use super::guard::REQUEST_ELEMENTS_MAX;
use super::read::Reader;
use super::text::InvalidIds;
use super::versions::api;
use super::write::Writer;
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::format::share_state::{Initialization, StateBatch, StateOperation, StoredState};
use crate::units::{ByteCount, LeaderEpoch, Offset, TopicId, u64_of};

const DONE_COUNT_FROM: i16 = 1;

/// The smallest size of a partition: its number and its tag count. A topic is always larger.
const ELEMENT_BYTES_MIN: usize = 5;

/// The values that Kafka leaves in the other fields of a partition that has an error.
const REFUSED: &StoredState = &StoredState {
    state_epoch: 0,
    leader_epoch: LeaderEpoch(0),
    start: Some(Offset(0)),
    done_count: -1,
    batches: Vec::new(),
};

/// The outcome for one partition. Fields that the API lacks are those of [`StoredState::UNKNOWN`].
pub type StateOutcome = Result<StoredState, ErrorCode>;

/// A partition of a request or of a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item<T> {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number, which a sender may have made negative.
    pub number: i32,
    /// The operation or its outcome.
    pub value: T,
}

/// A request of one of the five APIs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareStateRequest {
    /// The share group.
    pub group: Arc<str>,
    /// The operations, which all belong to the request's API.
    pub items: Vec<Item<StateOperation>>,
    /// Whether the request lists a topic without partitions.
    pub has_empty_topic: bool,
}

/// The partitions of all topics in a request or a response.
struct ItemList<T> {
    items: Vec<Item<T>>,
    /// Whether the message lists a topic without partitions.
    has_empty_topic: bool,
}

type Body = Reader<BytesMut>;

/// The API that carries an operation.
pub fn api_of(operation: &StateOperation) -> i16 {
    match operation {
        StateOperation::Initialize(_) => api::INITIALIZE_SHARE_GROUP_STATE,
        StateOperation::Read(_) => api::READ_SHARE_GROUP_STATE,
        StateOperation::Write(_) => api::WRITE_SHARE_GROUP_STATE,
        StateOperation::Delete => api::DELETE_SHARE_GROUP_STATE,
        StateOperation::Summarize => api::READ_SHARE_GROUP_STATE_SUMMARY,
    }
}

/// Whether `key` is one of the share coordinator's five APIs.
pub fn has(key: i16) -> bool {
    (api::INITIALIZE_SHARE_GROUP_STATE..=api::READ_SHARE_GROUP_STATE_SUMMARY).contains(&key)
}

impl ShareStateRequest {
    pub(super) fn decode(
        key: i16,
        version: i16,
        body: BytesMut,
        ids: InvalidIds,
    ) -> Result<Self, WireError> {
        let body = &mut Reader::new(body, true);
        let group = body.id("group", ids)?;
        if group.len() > TEXT_BYTES_MAX {
            let count = u64_of(group.len());
            let limit = u64_of(TEXT_BYTES_MAX);
            return Err(WireError::TooMany { what: "bytes of a group id", count, limit });
        }
        let ItemList { items, has_empty_topic } =
            read_items(body, |body| read_operation(body, key, version))?;
        Ok(ShareStateRequest { group: group.as_str().into(), items, has_empty_topic })
    }

    /// Writes the request's body.
    pub fn encode(&self, writer: &mut Writer, version: i16) {
        writer.text(Some(&self.group));
        write_items(writer, &self.items, |writer, operation| match operation {
            StateOperation::Initialize(initialization) => {
                writer.i32(initialization.state_epoch);
                write_start(writer, initialization.start);
            }
            StateOperation::Read(epoch) => writer.i32(epoch.0),
            StateOperation::Write(change) => {
                write_summary(writer, change, version);
                write_batches(writer, &change.batches);
            }
            StateOperation::Delete => {}
            StateOperation::Summarize => writer.i32(LeaderEpoch::NONE.0),
        });
    }
}

/// Encodes a response as a whole frame. `explain` gives the message for an error.
///
/// # Errors
/// [`WireError::ResponseTooLarge`].
pub fn encode_response(
    header: &RequestHeader,
    items: &[Item<StateOutcome>],
    explain: fn(ErrorCode) -> &'static str,
) -> Result<Bytes, WireError> {
    const USUAL_BYTES: usize = 128;
    let mut writer = Writer::response(header.correlation_id, true, USUAL_BYTES);
    write_items(&mut writer, items, |writer, outcome| {
        let error = outcome.as_ref().err().copied();
        let state = outcome.as_ref().unwrap_or(REFUSED);
        writer.i16(error.unwrap_or(ErrorCode::None).to_wire());
        writer.text(error.map(explain));
        if header.api_key == api::READ_SHARE_GROUP_STATE {
            writer.i32(state.state_epoch);
            write_start(writer, state.start);
            write_batches(writer, &state.batches);
        } else if header.api_key == api::READ_SHARE_GROUP_STATE_SUMMARY {
            write_summary(writer, state, header.version);
        }
    });
    Ok(writer.finish(ByteCount(0))?.freeze())
}

pub(super) fn decode_response(
    body: &mut Body,
    key: i16,
    version: i16,
) -> Result<Vec<Item<StateOutcome>>, WireError> {
    let list = read_items(body, |body| {
        let error = ErrorCode::from_wire(body.i16("error code")?);
        let error = error.unwrap_or(ErrorCode::UnknownServerError);
        body.nullable_text("error message")?;
        let mut state = StoredState::UNKNOWN;
        if key == api::READ_SHARE_GROUP_STATE {
            state.state_epoch = body.i32("state epoch")?;
            state.start = read_start(body)?;
            state.batches = read_batches(body)?;
        } else if key == api::READ_SHARE_GROUP_STATE_SUMMARY {
            state = read_summary(body, version)?;
        }
        Ok(if error.is_none() { Ok(state) } else { Err(error) })
    })?;
    Ok(list.items)
}

/// Reads the topics and the rest of the body. `read_value` reads a partition's own fields.
fn read_items<T>(
    body: &mut Body,
    read_value: impl Fn(&mut Body) -> Result<T, WireError>,
) -> Result<ItemList<T>, WireError> {
    let mut items = Vec::new();
    let mut has_empty_topic = false;
    for _ in 0..body.array(ELEMENT_BYTES_MIN, "topics")? {
        let topic = body.topic_id("topic id")?;
        let partitions = body.array(ELEMENT_BYTES_MIN, "partitions")?;
        let count = u64_of(items.len() + partitions);
        let limit = REQUEST_ELEMENTS_MAX;
        if count > limit {
            return Err(WireError::TooMany { what: "partitions", count, limit });
        }
        has_empty_topic |= partitions == 0;
        for _ in 0..partitions {
            let number = body.i32("partition")?;
            let value = read_value(body)?;
            items.push(Item { topic, number, value });
            body.skip_tags("partition tags")?;
        }
        body.skip_tags("topic tags")?;
    }
    body.skip_tags("body tags")?;
    Ok(ItemList { items, has_empty_topic })
}

/// Writes the topics and the end of the body. Adjacent items of one topic share an entry.
fn write_items<T>(writer: &mut Writer, items: &[Item<T>], write_value: impl Fn(&mut Writer, &T)) {
    let topics = || items.chunk_by(|left, right| left.topic == right.topic);
    writer.array(Some(topics().count()));
    for partitions in topics() {
        writer.raw(&partitions[0].topic.0);
        writer.array(Some(partitions.len()));
        for item in partitions {
            writer.i32(item.number);
            write_value(writer, &item.value);
            writer.no_tags();
        }
        writer.no_tags();
    }
    writer.no_tags();
}

fn read_operation(body: &mut Body, key: i16, version: i16) -> Result<StateOperation, WireError> {
    Ok(match key {
        api::INITIALIZE_SHARE_GROUP_STATE => {
            let state_epoch = body.i32("state epoch")?;
            let start = read_start(body)?;
            StateOperation::Initialize(Initialization { state_epoch, start })
        }
        api::READ_SHARE_GROUP_STATE => StateOperation::Read(LeaderEpoch(body.i32("leader epoch")?)),
        api::WRITE_SHARE_GROUP_STATE => {
            let summary = read_summary(body, version)?;
            StateOperation::Write(StoredState { batches: read_batches(body)?, ..summary })
        }
        api::DELETE_SHARE_GROUP_STATE => StateOperation::Delete,
        api::READ_SHARE_GROUP_STATE_SUMMARY => {
            body.i32("leader epoch")?;
            StateOperation::Summarize
        }
        _ => return Err(WireError::Unsupported { api_key: key, version }),
    })
}

fn read_summary(body: &mut Body, version: i16) -> Result<StoredState, WireError> {
    Ok(StoredState {
        state_epoch: body.i32("state epoch")?,
        leader_epoch: LeaderEpoch(body.i32("leader epoch")?),
        start: read_start(body)?,
        done_count: if version >= DONE_COUNT_FROM { body.i32("done count")? } else { -1 },
        batches: Vec::new(),
    })
}

fn write_summary(writer: &mut Writer, state: &StoredState, version: i16) {
    writer.i32(state.state_epoch);
    writer.i32(state.leader_epoch.0);
    write_start(writer, state.start);
    if version >= DONE_COUNT_FROM {
        writer.i32(state.done_count);
    }
}

fn read_start(body: &mut Body) -> Result<Option<Offset>, WireError> {
    body.i64("start offset").map(Offset::from_wire)
}

fn write_start(writer: &mut Writer, start: Option<Offset>) {
    writer.i64(start.map_or(-1, Offset::to_wire));
}

fn read_batches(body: &mut Body) -> Result<Vec<StateBatch>, WireError> {
    let mut batches = Vec::new();
    for _ in 0..body.array(StateBatch::BYTES, "state batches")? {
        let first = body.i64("first offset")?;
        let last = body.i64("last offset")?;
        let state = body.i8("delivery state")?;
        let count = body.i16("delivery count")?;
        if let Some(batch) = StateBatch::from_wire(first..=last, state, count) {
            batches.push(batch);
        }
        body.skip_tags("batch tags")?;
    }
    Ok(batches)
}

fn write_batches(writer: &mut Writer, batches: &[StateBatch]) {
    writer.array(Some(batches.len()));
    for batch in batches {
        writer.raw(&batch.encode());
    }
}
