//! Redpanda's stateless read, which returns a partition's records from an offset as one JSON array.

use std::convert::Infallible;
use std::str::FromStr;
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes};
use tokio::time::Instant;

use super::backlog::Context;
use super::progress::{Cursor, Progress};
use super::reader::{FetchSettings, Reader, SHARES};
use super::stream::WAIT;
use super::{refusal, request};
use crate::rest::error::RestError;
use crate::rest::place::find_topic;
use crate::rest::query::Query;

/// The query parameters that only the stateless read has.
pub const PARAMETERS: &[&str] = &["timeout", "max_bytes"];
/// The query parameters of streams that the stateless read refuses, since they would have no
/// effect.
const OF_STREAMS: &[&str] = &["from", "until", "limit", "follow", "last_event_id"];

/// The caps for `timeout` and `max_bytes`. Larger values are reduced to them.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
const FETCH_BYTES_MAX: usize = 4 << 20;

/// Returns the response body. Its array is empty if no record arrived in time.
pub async fn read(context: Context, partition: i32, query: &Query) -> Result<Body, RestError> {
    if let Some(name) = OF_STREAMS.iter().find(|name| query.get(name).is_some()) {
        return Err(refusal::bad_request(format!("{name} needs Accept: application/x-ndjson")));
    }
    let next: i64 = required(query, "offset")?;
    let timeout = Duration::from_millis(required(query, "timeout")?).min(TIMEOUT_MAX);
    let bytes_max = required::<usize>(query, "max_bytes")?.min(FETCH_BYTES_MAX);
    let settings = FetchSettings {
        isolation: request::isolation(query)?,
        bytes_max,
        new_partitions_end: None,
    };
    let deadline = Instant::now() + timeout;
    let client = context.client().await?;
    // Redpanda has one code for an unknown topic and an unknown partition.
    let topic = match find_topic(&client, &context.topic).await {
        Ok(topic) => topic,
        Err(error) if error.error_code == 40401 => {
            return Err(RestError::new(error.status, 40402, error.message));
        }
        Err(error) => return Err(error),
    };
    if !topic.partitions.iter().any(|existing| existing.index == partition) {
        return Err(refusal::no_partition(&topic.name, partition));
    }
    let progress = Progress {
        topic_id: topic.id.0,
        partition: Some(partition),
        records_left: u64::MAX,
        cursors: vec![Cursor { partition, next, end: i64::MAX }],
        ..Progress::default()
    };
    let gateway = context.gateway.clone();
    let reader = Reader::new(context, client, settings, progress);
    let response_bytes_max = gateway.limits.in_flight_bytes_max / SHARES;
    let mut pieces = tokio::select! {
        pieces = collect(reader, deadline, response_bytes_max) => pieces?,
        () = gateway.stopping() => return Err(refusal::stopping()),
    };
    // Every element was rendered with a leading comma, which the first one must not have.
    if let Some(first) = pieces.first_mut() {
        first.advance(",".len());
    }
    let array =
        [Bytes::from_static(b"[")].into_iter().chain(pieces).chain([Bytes::from_static(b"]")]);
    Ok(Body::from_stream(futures_util::stream::iter(array.map(Ok::<Bytes, Infallible>))))
}

/// Collects the pieces of the first fetch that has records, until they exceed `bytes_max`. A fetch
/// with only transaction markers is followed by another even after the deadline, since the client
/// would never get past the markers.
async fn collect(
    mut reader: Reader,
    deadline: Instant,
    bytes_max: usize,
) -> Result<Vec<Bytes>, RestError> {
    let mut pieces = Vec::new();
    let mut bytes = 0;
    loop {
        let offset_before = reader.progress().cursors[0].next;
        let wait = deadline.saturating_duration_since(Instant::now()).min(WAIT);
        let piece = reader.piece(wait).await?;
        bytes += piece.len();
        if !piece.is_empty() {
            pieces.push(piece);
        }

        let has_advanced = offset_before != reader.progress().cursors[0].next;
        let has_timed_out = deadline <= Instant::now() && !has_advanced;
        let is_complete = !reader.has_backlog() && (0 < bytes || has_timed_out);
        if bytes_max < bytes || is_complete {
            return Ok(pieces);
        }
    }
}

fn required<T: FromStr>(query: &Query, name: &str) -> Result<T, RestError> {
    let missing = || format!("{name} is missing; give offset, timeout (ms) and max_bytes");
    let text = query.get(name).ok_or_else(|| refusal::bad_request(missing()))?;
    text.parse().map_err(|_| refusal::bad_request(format!("{name} is not a number of 0 or more")))
}
