//! Writing records over HTTP: plain bodies, and the produce calls of Confluent's REST Proxy.
//!
//! ```text
//! prepare: destination -> body -> encoding -> plain | v2 | v3 -> intake -> batches | dead_letters
//! store:   send | resend -> response
//! ```
//!
//! Log shippers look only at the status. So 200 means that every record is acknowledged, a 4xx that
//! none is stored, and 503 that the body should be sent again. With `dead_letter_topic` or
//! `skip_invalid`, a 200 also counts the records that were invalid.

mod memory;

mod destination;

mod batches;

mod retention;

mod invalid;

mod dead_letters;

mod intake;

mod parameters;

mod slow_body;

mod body;

mod encoding;

mod charset;

mod plain;

mod embedded;

mod envelope;

mod media;

mod v2;

mod v3;

mod send;

mod resend;

mod response;

mod convert;

mod prepare;

mod store;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, USER_AGENT};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;

use self::convert::{Conversion, Converted, Head};
use self::encoding::Encoding;
use self::media::Media;
use self::memory::Counted;
use self::parameters::Parameters;
use self::prepare::{Prepared, prepare};
use self::response::WriteSummary;
use self::store::Writer;
use super::caller::Caller;
use super::error::RestError;
use super::gateway::Gateway;
use super::place::TopicPath;
use crate::format::names::TopicName;
use crate::units::u64_of;

/// The largest response that is rendered on the port's own thread.
const INLINE_RESPONSE_BYTES_MAX: usize = 64 << 10;

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/topics/{topic}", post(to_topic).put(to_topic))
        .route("/topics/{topic}/partitions/{partition}", post(to_topic).put(to_topic))
        .route("/v3/clusters/{cluster}/topics/{topic}/records", post(to_v3))
}

async fn to_topic(
    State(gateway): State<Gateway>,
    caller: Caller,
    path: TopicPath,
    request: Request,
) -> Result<Response, RestError> {
    let parameters = Parameters::parse(request.uri().query(), path.partition)?;
    let media = Media::of(request.headers(), parameters.format.as_deref())?;
    let head = Head { media, encoding: Encoding::of(request.headers())?, parameters };
    write(&gateway, &caller, &path.topic, head, request).await
}

async fn to_v3(
    State(gateway): State<Gateway>,
    caller: Caller,
    path: TopicPath,
    request: Request,
) -> Result<Response, RestError> {
    let parameters = Parameters::parse_v3(request.uri().query())?;
    let media = Media::of_v3(request.headers())?;
    let encoding = Encoding::of(request.headers())?;
    let head = Head { media, encoding, parameters };
    write(&gateway, &caller, &path.topic, head, request).await
}

async fn write(
    gateway: &Gateway,
    caller: &Caller,
    topic: &TopicName,
    head: Head,
    request: Request,
) -> Result<Response, RestError> {
    let agent = request.headers().get(USER_AGENT);
    let is_fluent_bit = agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Fluent-Bit"));
    let preparing = prepare(gateway, caller, topic, head, request.into_body());
    let Prepared { conversion, converted, client, cluster_id, deadline } =
        gateway.before_storing(preparing).await?;
    let Conversion { body, mut memory, dead_letter_destination, .. } = conversion;
    let Converted { batches, form, invalid, warning, .. } = converted;
    memory.free(body);
    let invalid_count = invalid.as_ref().map_or(0, |tally| u64_of(tally.count));
    let response = WriteSummary {
        form,
        topic: topic.to_string(),
        cluster_id,
        is_short: is_fluent_bit,
        warning,
        invalid,
        dead_letter_topic: dead_letter_destination.map(|destination| destination.name),
    };

    // Memory for the response is taken first: once the records are stored, nothing may fail.
    let response_bytes = response.bytes_max(batches.valid.len());
    let reservation = memory.split_off(response_bytes)?;
    let dead_letter_topic =
        if 0 < invalid_count { response.dead_letter_topic.clone() } else { None };
    let writer = Writer { client, topic, dead_letter_topic, memory: Arc::new(memory), deadline };
    let stored = writer.store(gateway, caller, batches).await?;
    let record_count = stored.iter().map(|batch| u64::from(batch.records.unsigned_abs())).sum();
    gateway.count_written(record_count);
    let invalid_records = match response.dead_letter_topic {
        Some(_) => &gateway.shared.traffic.records_dead_lettered,
        None => &gateway.shared.traffic.records_skipped,
    };
    invalid_records.fetch_add(invalid_count, Ordering::Relaxed);

    let content_type = [(CONTENT_TYPE, response.content_type())];
    let render = move || response.render(&stored).into_bytes();
    let is_light = response_bytes <= INLINE_RESPONSE_BYTES_MAX;
    let bytes = if is_light { render() } else { gateway.compute(render).await };
    let body = Body::from(Bytes::from_owner(Counted { bytes, _reservation: reservation }));
    Ok((content_type, body).into_response())
}
