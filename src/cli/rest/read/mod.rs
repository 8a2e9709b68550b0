//! Reads records over HTTP: streams of a topic or a partition, and Redpanda's stateless read.
//!
//! ```text
//! request -> start (offsets) -> reader (fetches) -> backlog (pieces) -> stream or stateless
//! ```
//!
//! An error before the response begins is reported by its HTTP status. A stream never skips a
//! requested record, and never ends early without telling the client.

mod refusal;

mod progress;

mod shape;

mod request;

mod start;

mod last;

mod leaders;

mod reader;

mod backlog;

mod output;

mod stream;

mod stateless;

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use self::backlog::Context;
use self::reader::{FetchSettings, Reader};
use self::request::ReadParameters;
use self::shape::Shape;
use super::place::{TopicPath, with_topic_id};
use super::{Caller, Gateway, Query, RestError};
use crate::units::TopicId;

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/topics/{topic}/records", get(read_topic))
        .route("/topics/{topic}/partitions/{partition}/records", get(read_partition))
}

async fn read_topic(
    State(gateway): State<Gateway>,
    caller: Caller,
    path: TopicPath,
    RawQuery(raw): RawQuery,
    headers: HeaderMap,
) -> Result<Response, RestError> {
    let topic = path.topic.to_string();
    let query = Query::parse(raw.as_deref(), &[request::PARAMETERS, &["partition"]].concat())?;
    // Only the stateless read of one partition responds with an array.
    let shape = request::shape(&query, &headers, |shape| !shape.is_array())?;
    let shape = shape.unwrap_or(Shape::Ndjson);
    let parameters = ReadParameters::of(query.parsed("partition")?, &query, &headers)?;
    streamed(Context { gateway, caller, topic, shape }, &parameters).await
}

async fn read_partition(
    State(gateway): State<Gateway>,
    caller: Caller,
    path: TopicPath,
    RawQuery(raw): RawQuery,
    headers: HeaderMap,
) -> Result<Response, RestError> {
    let topic = path.topic.to_string();
    let partition = path.partition.expect("the route has it");
    let known = [request::PARAMETERS, stateless::PARAMETERS].concat();
    let query = Query::parse(raw.as_deref(), &known)?;
    let is_stateless = stateless::PARAMETERS.iter().any(|name| query.get(name).is_some());
    let shape = match request::shape(&query, &headers, |_| true)? {
        Some(shape) => shape,
        None if !is_stateless && request::accepts_any(&headers) => Shape::Ndjson,
        None => return Err(refusal::not_acceptable()),
    };

    let context = Context { gateway, caller, topic, shape };
    if shape.is_array() {
        let body = stateless::read(context, partition, &query).await?;
        return Ok(response(shape, body));
    }
    let parameters = ReadParameters::of(Some(partition), &query, &headers)?;
    streamed(context, &parameters).await
}

async fn streamed(context: Context, parameters: &ReadParameters) -> Result<Response, RestError> {
    let shape = context.shape;
    // A browser's EventSource reconnects whenever a stream ends. Only a status other than 200 stops
    // it, so a finished read gets a 204, and a transient error is sent as an event in a 200.
    if shape == Shape::Events && parameters.is_over() {
        return Ok((StatusCode::NO_CONTENT, [(header::CACHE_CONTROL, "no-store")]).into_response());
    }
    match open(context, parameters).await {
        Err(error) if shape == Shape::Events && refusal::is_transient(&error) => {
            Ok(response(shape, Body::from(shape::error_event(&error))))
        }
        outcome => outcome,
    }
}

/// Turns a transient error in the admission of a request for server-sent events, as during a
/// restart, into an error event. EventSource would not reconnect after a 503.
pub(super) fn error_as_event(headers: &HeaderMap, error: &RestError) -> Option<Response> {
    let shape = request::shape(&Query::default(), headers, |_| true);
    let wants_events = matches!(shape, Ok(Some(Shape::Events)));
    if !wants_events || !refusal::is_transient(error) {
        return None;
    }
    Some(response(Shape::Events, Body::from(shape::error_event(error))))
}

/// Finds the start of a stream, makes its first fetch, and returns its response.
async fn open(context: Context, parameters: &ReadParameters) -> Result<Response, RestError> {
    let gateway = context.gateway.clone();
    let shape = context.shape;
    let follower_permit = if parameters.follows { Some(gateway.admit_follower()?) } else { None };
    let client = context.client().await?;
    let progress = start::locate(&context, &client, parameters).await?;
    let topic_id = TopicId(progress.topic_id);

    let mut settings = FetchSettings::of(parameters.isolation);
    if parameters.follows && parameters.partition.is_none() {
        settings.new_partitions_end = Some(parameters.offset_end());
    }
    let mut reader = Reader::new(context, client, settings, progress);
    // Only a fetch shows whether the caller may read. The first one is made before the response
    // begins, so that a denial can be reported by the HTTP status.
    reader.fetch(Duration::ZERO).await?;

    let ended = async move {
        // This future lives as long as the stream, so it holds the permit.
        let _follower_permit = follower_permit;
        gateway.stopping().await;
        refusal::stopping()
    };
    Ok(with_topic_id(topic_id, response(shape, stream::body(reader, shape, ended))))
}

fn response(shape: Shape, body: Body) -> Response {
    let headers = [
        ("content-type", shape.content_type()),
        ("cache-control", "no-store"),
        // A browser must not take a value for a page or a script.
        ("x-content-type-options", "nosniff"),
        // nginx would hold a follower's records back until its buffer is full.
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}
