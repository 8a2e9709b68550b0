//! Formats the records of `__remote_log_metadata` as the `toString` methods of Kafka's classes do.

use std::collections::BTreeMap;

use crate::format::schema::Value;

const SEGMENT_STATES: [&str; 4] = [
    "COPY_SEGMENT_STARTED",
    "COPY_SEGMENT_FINISHED",
    "DELETE_SEGMENT_STARTED",
    "DELETE_SEGMENT_FINISHED",
];
const PARTITION_STATES: [&str; 3] =
    ["DELETE_PARTITION_MARKED", "DELETE_PARTITION_STARTED", "DELETE_PARTITION_FINISHED"];

/// The reason why Kafka's classes refuse a record although it is well formed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RemoteFault {
    /// The number of a segment's state is unknown.
    #[error("state can not be null")]
    UnknownSegmentState,
    /// The number of a partition's state is unknown. Java's exception for that has no message.
    #[error("null")]
    UnknownPartitionState,
    #[error("Unexpected start offset = {0}. StartOffset for a remote segment cannot be negative")]
    NegativeStart(i64),
    #[error(
        "Unexpected end offset = {end}. EndOffset for a remote segment cannot be less than \
         startOffset = {start}"
    )]
    EndBeforeStart { start: i64, end: i64 },
    #[error("segmentLeaderEpochs can not be null or empty")]
    NoEpochs,
}

/// Formats a record of the type `kind`. `data` has the fields of that type's schema.
///
/// # Errors
/// [`RemoteFault`].
pub fn text(kind: i16, data: &Value) -> Result<String, RemoteFault> {
    match kind {
        0 => format_segment(data),
        1 => format_segment_update(data),
        2 => format_partition_deletion(data),
        _ => format_segment_snapshot(data),
    }
}

fn format_segment(data: &Value) -> Result<String, RemoteFault> {
    let start = number_field(data, "startOffset");
    let end = number_field(data, "endOffset");
    if start < 0 {
        return Err(RemoteFault::NegativeStart(start));
    }
    if end < start {
        return Err(RemoteFault::EndBeforeStart { start, end });
    }
    let epochs = format_epochs(data)?;
    let state = segment_state(data)?;
    Ok(format!(
        "RemoteLogSegmentMetadata{{remoteLogSegmentId={}, startOffset={start}, endOffset={end}, \
         brokerId={}, maxTimestampMs={}, eventTimestampMs={}, segmentLeaderEpochs={epochs}, \
         segmentSizeInBytes={}, customMetadata={}, state={state}, txnIdxEmpty={}}}",
        format_segment_id(data),
        number_field(data, "brokerId"),
        number_field(data, "maxTimestampMs"),
        number_field(data, "eventTimestampMs"),
        number_field(data, "segmentSizeInBytes"),
        format_custom_metadata(data),
        is_transaction_index_empty(data),
    ))
}

fn format_segment_update(data: &Value) -> Result<String, RemoteFault> {
    Ok(format!(
        "RemoteLogSegmentMetadataUpdate{{remoteLogSegmentId={}, customMetadata={}, state={}, \
         eventTimestampMs={}, brokerId={}}}",
        format_segment_id(data),
        format_custom_metadata(data),
        segment_state(data)?,
        number_field(data, "eventTimestampMs"),
        number_field(data, "brokerId"),
    ))
}

fn format_partition_deletion(data: &Value) -> Result<String, RemoteFault> {
    let state = state_name(&PARTITION_STATES, number_field(data, "remotePartitionDeleteState"));
    Ok(format!(
        "RemotePartitionDeleteMetadata{{topicPartition={}, state={}, eventTimestampMs={}, \
         brokerId={}}}",
        format_topic_partition(data),
        state.ok_or(RemoteFault::UnknownPartitionState)?,
        number_field(data, "eventTimestampMs"),
        number_field(data, "brokerId"),
    ))
}

fn format_segment_snapshot(data: &Value) -> Result<String, RemoteFault> {
    let state = segment_state(data)?;
    Ok(format!(
        "RemoteLogSegmentMetadataSnapshot{{segmentId={}, startOffset={}, endOffset={}, \
         maxTimestampMs={}, segmentLeaderEpochs={}, segmentSizeInBytes={}, customMetadata={}, \
         state={state}, txnIdxEmpty={}}}",
        string_field(data, "segmentId"),
        number_field(data, "startOffset"),
        number_field(data, "endOffset"),
        number_field(data, "maxTimestampMs"),
        format_epochs(data)?,
        number_field(data, "segmentSizeInBytes"),
        format_custom_metadata(data),
        is_transaction_index_empty(data),
    ))
}

fn format_segment_id(data: &Value) -> String {
    let segment_id = data.get("remoteLogSegmentId").unwrap_or(&Value::Null);
    let partition = format_topic_partition(segment_id);
    let id = string_field(segment_id, "id");
    format!("RemoteLogSegmentId{{topicIdPartition={partition}, id={id}}}")
}

/// Formats the field `topicIdPartition` of `parent`.
fn format_topic_partition(parent: &Value) -> String {
    let fields = parent.get("topicIdPartition").unwrap_or(&Value::Null);
    let topic_id = string_field(fields, "id");
    let topic = string_field(fields, "name");
    let partition = number_field(fields, "partition");
    format!("{topic_id}:{topic}-{partition}")
}

/// Formats a segment's leader epochs like a sorted Java map. If an epoch occurs twice, its last
/// entry counts.
fn format_epochs(data: &Value) -> Result<String, RemoteFault> {
    let Some(Value::List(entries)) = data.get("segmentLeaderEpochs") else {
        return Err(RemoteFault::NoEpochs);
    };
    let mut epochs = BTreeMap::new();
    for entry in entries {
        epochs.insert(number_field(entry, "leaderEpoch"), number_field(entry, "offset"));
    }
    if epochs.is_empty() {
        return Err(RemoteFault::NoEpochs);
    }
    let pairs: Vec<String> =
        epochs.iter().map(|(epoch, offset)| format!("{epoch}={offset}")).collect();
    Ok(format!("{{{}}}", pairs.join(", ")))
}

fn format_custom_metadata(data: &Value) -> String {
    match data.get("customMetadata") {
        Some(Value::Bytes(bytes)) => format!("Optional[CustomMetadata{{{} bytes}}]", bytes.len()),
        _ => "Optional.empty".to_owned(),
    }
}

fn segment_state(data: &Value) -> Result<&'static str, RemoteFault> {
    let number = number_field(data, "remoteLogSegmentState");
    state_name(&SEGMENT_STATES, number).ok_or(RemoteFault::UnknownSegmentState)
}

fn state_name(names: &[&'static str], number: i64) -> Option<&'static str> {
    names.get(usize::try_from(number).ok()?).copied()
}

fn is_transaction_index_empty(data: &Value) -> bool {
    data.get("txnIndexEmpty") == Some(&Value::Bool(true))
}

fn number_field(data: &Value, name: &str) -> i64 {
    match data.get(name) {
        Some(Value::Number(number)) => *number,
        _ => 0,
    }
}

fn string_field<'a>(data: &'a Value, name: &str) -> &'a str {
    match data.get(name) {
        Some(Value::Text(text)) => text,
        _ => "",
    }
}
