//! The errors with which a read is refused or ends early.

use std::fmt::Display;

use axum::http::StatusCode;

use super::progress::Cursor;
use crate::rest::error::RestError;

/// 400 with Redpanda's code for a bad request, which includes an offset out of range.
pub fn bad_request(message: impl Into<String>) -> RestError {
    RestError::new(StatusCode::BAD_REQUEST, 40002, message)
}

pub fn no_partition(topic: &str, partition: i32) -> RestError {
    let message = format!("topic {topic:?} has no partition {partition}");
    RestError::new(StatusCode::NOT_FOUND, 40402, message)
}

pub fn not_acceptable() -> RestError {
    let message = "Accept must name application/vnd.kafka.json.v2+json, \
                   application/vnd.kafka.binary.v2+json, application/x-ndjson or text/event-stream";
    RestError::new(StatusCode::NOT_ACCEPTABLE, 40601, message)
}

/// The error for a key or value that is not JSON. Code and status (408) are Redpanda's.
pub fn not_json(part: &str, offset: i64) -> RestError {
    let message = format!(
        "the {part} at offset {offset} is not JSON; accept application/vnd.kafka.binary.v2+json"
    );
    RestError::new(StatusCode::REQUEST_TIMEOUT, 40801, message)
}

/// 410: the reader's next records no longer exist.
pub fn gone(message: String) -> RestError {
    RestError::new(StatusCode::GONE, 41001, message)
}

/// 410: the topic's id differs from the one with which the read began.
pub fn replaced(topic: &str) -> RestError {
    gone(format!("topic {topic:?} was deleted and created again, or the id is of another topic"))
}

/// 500: the batch at the cursor can't be decoded. `last` is the batch's last offset.
pub fn unreadable(cursor: Cursor, last: i64, why: &dyn Display) -> RestError {
    let Cursor { partition, next, .. } = cursor;
    let message = format!("partition {partition}, offsets {next} to {last}: {why}");
    RestError::new(StatusCode::INTERNAL_SERVER_ERROR, 50002, message)
}

/// Whether the error is transient, so that a retry may succeed.
pub fn is_transient(error: &RestError) -> bool {
    error.status == StatusCode::SERVICE_UNAVAILABLE
}

pub fn stopping() -> RestError {
    RestError::unavailable("the server is stopping")
}
