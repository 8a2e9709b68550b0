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
use self::reader::{Fetching, Reader};
use self::request::ReadParameters;
use self::shape::Shape;
use super::place::Place;
use super::{Caller, Gateway, Query, RestError};

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/topics/{topic}/records", get(of_topic))
        .route("/topics/{topic}/partitions/{partition}/records", get(of_partition))
}

async fn of_topic(
    State(gateway): State<Gateway>,
    caller: Caller,
    place: Place,
    RawQuery(raw): RawQuery,
    headers: HeaderMap,
) -> Result<Response, RestError> {
    let topic = place.topic.to_string();
    let query = Query::parse(raw.as_deref(), &[request::PARAMETERS, &["partition"]].concat())?;
    let shape = request::shape(&query, &headers, |it| !it.is_array())?.unwrap_or(Shape::Ndjson);
    let wanted = ReadParameters::of(query.parsed("partition")?, &query, &headers)?;
    streamed(Context { gateway, caller, topic, shape }, &wanted).await
}

async fn of_partition(
    State(gateway): State<Gateway>,
    caller: Caller,
    place: Place,
    RawQuery(raw): RawQuery,
    headers: HeaderMap,
) -> Result<Response, RestError> {
    let topic = place.topic.to_string();
    let partition = place.partition.expect("the route has it");
    let known = [request::PARAMETERS, stateless::PARAMETERS].concat();
    let query = Query::parse(raw.as_deref(), &known)?;
    let is_stateless = stateless::PARAMETERS.iter().any(|it| query.get(it).is_some());
    let usual = (!is_stateless && request::accepts_any(&headers)).then_some(Shape::Ndjson);
    let shape = request::shape(&query, &headers, |_| true)?.or(usual);
    let shape = shape.ok_or_else(refusal::not_acceptable)?;
    let context = Context { gateway, caller, topic, shape };
    if shape.is_array() {
        return Ok(response(shape, stateless::read(context, partition, &query).await?));
    }
    streamed(context, &ReadParameters::of(Some(partition), &query, &headers)?).await
}

async fn streamed(context: Context, wanted: &ReadParameters) -> Result<Response, RestError> {
    let shape = context.shape;
    // EventSource comes back after every end of a stream, and stops at any status but 200.
    if shape == Shape::Events && wanted.is_over() {
        return Ok((StatusCode::NO_CONTENT, [(header::CACHE_CONTROL, "no-store")]).into_response());
    }
    match open(context, wanted).await {
        Ok(body) => Ok(response(shape, body)),
        Err(error) if shape == Shape::Events && refusal::may_pass(&error) => {
            Ok(response(shape, Body::from(shape::error_event(&error))))
        }
        Err(error) => Err(error),
    }
}

/// Turns a transient error in the admission of a request for server-sent events, as during a
/// restart, into an error event. EventSource would not reconnect after a 503.
pub(super) fn put_off(headers: &HeaderMap, error: &RestError) -> Option<Response> {
    let wanted = request::shape(&Query::default(), headers, |_| true).ok().flatten();
    (wanted == Some(Shape::Events) && refusal::may_pass(error))
        .then(|| response(Shape::Events, Body::from(shape::error_event(error))))
}

async fn open(context: Context, wanted: &ReadParameters) -> Result<Body, RestError> {
    let gateway = context.gateway.clone();
    let shape = context.shape;
    let follower = wanted.follows.then(|| gateway.admit_follower()).transpose()?;
    let client = context.client().await?;
    let progress = start::locate(&context, &client, wanted).await?;
    let grows = wanted.follows && wanted.partition.is_none();
    let added_end = grows.then(|| wanted.offset_end());
    let fetching = Fetching { added_end, ..Fetching::of(wanted.isolation) };
    let mut reader = Reader::new(context, client, fetching, progress);
    // Only a fetch shows whether the caller may read, and that should be a status.
    reader.fetch(Duration::ZERO).await?;
    let ended = async move {
        let _follower = follower;
        gateway.stopping().await;
        refusal::stopping()
    };
    Ok(stream::body(reader, shape, ended))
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
