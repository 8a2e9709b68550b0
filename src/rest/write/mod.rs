//! Writing records over HTTP: plain bodies, and the produce calls of Confluent's REST Proxy.
//!
//! ```text
//! destination -> body -> encoding -> plain | v2 | v3 -> batches -> send | resend -> answer
//! ```
//!
//! Log shippers look only at the status. So 200 means that every record is acknowledged, a 4xx that
//! none is stored, and 503 that the body should be sent again.

mod memory;

mod destination;

mod batches;

mod parameters;

mod body;

mod encoding;

mod plain;

mod embedded;

mod media;

mod v2;

mod v3;

mod send;

mod resend;

mod answer;

mod convert;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, USER_AGENT};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use self::answer::Answer;
use self::batches::Batch;
use self::convert::{Conversion, Converted, Head};
use self::destination::{Destination, no_partition};
use self::encoding::Encoding;
use self::media::Media;
use self::memory::{Counted, Memory};
use self::parameters::Parameters;
use self::send::{BROKER_WAIT_MAX, Stored};
use super::caller::Caller;
use super::error::RestError;
use super::gateway::Gateway;
use super::place::Place;
use super::query::Query;
use crate::client::Client;
use crate::format::names::{CLUSTER_METADATA, TopicName};

/// The largest response that is rendered on the port's own thread.
const INLINE_ANSWER_BYTES_MAX: usize = 64 << 10;

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/topics/{topic}", post(to_topic).put(to_topic))
        .route("/topics/{topic}/partitions/{partition}", post(to_topic).put(to_topic))
        .route("/v3/clusters/{cluster}/topics/{topic}/records", post(to_v3))
}

async fn to_topic(
    State(gateway): State<Gateway>,
    caller: Caller,
    place: Place,
    request: Request,
) -> Result<Response, RestError> {
    let parameters = Parameters::parse(request.uri().query(), place.partition)?;
    let media = Media::of(request.headers(), parameters.format.as_deref())?;
    let head = Head { media, encoding: Encoding::of(request.headers())?, parameters };
    write(&gateway, &caller, &place.topic, head, request).await
}

async fn to_v3(
    State(gateway): State<Gateway>,
    caller: Caller,
    place: Place,
    request: Request,
) -> Result<Response, RestError> {
    Query::parse(request.uri().query(), &[])?;
    let (media, encoding) = (Media::of_v3(request.headers())?, Encoding::of(request.headers())?);
    let head = Head { media, encoding, parameters: Parameters::default() };
    write(&gateway, &caller, &place.topic, head, request).await
}

async fn write(
    gateway: &Gateway,
    caller: &Caller,
    topic: &TopicName,
    head: Head,
    request: Request,
) -> Result<Response, RestError> {
    let agent = request.headers().get(USER_AGENT);
    let is_short = agent.is_some_and(|it| it.as_bytes().starts_with(b"Fluent-Bit"));
    let preparing = prepare(gateway, caller, topic, head, request.into_body());
    let Prepared { conversion, converted, client, cluster_id, deadline } =
        gateway.before_storing(preparing).await?;
    let (Conversion { body, mut memory, to, .. }, Converted { batches, form }) =
        (conversion, converted);
    memory.free(body);
    let now = crate::shard::now();
    let has_expired = batches.iter().any(|it| to.has_expired(it.max_timestamp, now));

    // Memory for the answer is taken first: once the records are stored, nothing may fail.
    let answer = Answer { form, topic: topic.to_string(), cluster_id, is_short, has_expired };
    let answer_bytes = answer.bytes_max(batches.len());
    let share = memory.split_off(answer_bytes)?;
    let stored = match gateway.is_in_cluster() {
        true => store_in_cluster(gateway, caller, &client, topic, batches, memory).await?,
        false => send::store(&client, topic.as_str(), batches, memory, deadline).await?,
    };
    drop(client);
    gateway.count_written(stored.iter().map(|it| u64::from(it.records.unsigned_abs())).sum());

    let content_type = [(CONTENT_TYPE, answer.content_type())];
    let render = move || answer.render(&stored).into_bytes();
    let is_light = answer_bytes <= INLINE_ANSWER_BYTES_MAX;
    let bytes = if is_light { render() } else { gateway.compute(render).await };
    let body = Body::from(Bytes::from_owner(Counted { bytes, _share: share }));
    Ok((content_type, body).into_response())
}

/// A write that is ready to be sent: its batches are built and its topic exists.
struct Prepared {
    conversion: Conversion,
    converted: Converted,
    /// The caller's Kafka client, which knows the topic's leaders.
    client: Client,
    cluster_id: String,
    /// The deadline for the first acknowledgement.
    deadline: Instant,
}

async fn prepare(
    gateway: &Gateway,
    caller: &Caller,
    topic: &TopicName,
    head: Head,
    body: Body,
) -> Result<Prepared, RestError> {
    let conversion = receive(gateway, caller, topic, head, body).await?;
    // Before a topic is created, so that a bad body leaves none behind.
    let (mut conversion, mut converted) = conversion.run(gateway).await?;

    let mut deadline = Instant::now() + BROKER_WAIT_MAX;
    let opened = timeout_at(deadline, open(caller, &conversion.to)).await;
    let (client, cluster_id, created) = opened.map_err(|_| send::timed_out())??;
    // Somebody else may have created the topic first, with other settings.
    if let Some(created) = created.filter(|it| !it.is_like(&conversion.to)) {
        conversion.discard(converted);
        conversion.to = created;
        (conversion, converted) = conversion.run(gateway).await?;
        deadline = Instant::now() + BROKER_WAIT_MAX;
    }
    Ok(Prepared { conversion, converted, client, cluster_id, deadline })
}

/// Stores the batches as an idempotent producer. If no controller provides a producer id, each
/// batch is sent only once.
async fn store_in_cluster(
    gateway: &Gateway,
    caller: &Caller,
    client: &Client,
    topic: &TopicName,
    batches: Vec<Batch>,
    memory: Memory,
) -> Result<Vec<Stored>, RestError> {
    let producers = &gateway.shared.producers;
    let reaching = async {
        send::reach_leaders(client, topic.as_str(), &batches).await?;
        // On a link of its own, where a request that is given up holds up no other.
        let new_id = async { caller.client().await.ok()?.init_producer_id().await.ok() };
        Ok(producers.take(new_id).await)
    };
    let Some(mut producer) = gateway.before_storing(reaching).await? else {
        let deadline = Instant::now() + BROKER_WAIT_MAX;
        return send::store(client, topic.as_str(), batches, memory, deadline).await;
    };
    let stored = resend::store(client, topic, &mut producer, batches, memory).await;
    producers.give_back(producer, stored.is_ok());
    stored
}

/// Reads the body, unless the request can be refused from its URL and headers alone.
async fn receive(
    gateway: &Gateway,
    caller: &Caller,
    topic: &TopicName,
    head: Head,
    body: Body,
) -> Result<Conversion, RestError> {
    if topic.is_internal() || topic.as_str() == CLUSTER_METADATA {
        let message = format!("topic {topic} is internal: only the broker writes to it");
        return Err(RestError::bad_request(message));
    }
    caller.check_reach()?;
    body::check_length(&body, &gateway.limits)?;
    let found =
        timeout_at(Instant::now() + BROKER_WAIT_MAX, Destination::find(caller, topic)).await;
    let to = found.map_err(|_| send::timed_out())??;
    if let Some(partition) = head.parameters.partition.filter(|it| !to.has(*it)) {
        return Err(no_partition(to.lacks(partition)));
    }
    let mut memory = Memory::new(gateway.reserve_for_writing());
    let body = body::receive(body, &gateway.limits, &mut memory).await?;
    Ok(Conversion { head, body, to, memory })
}

/// Creates the topic if necessary. Returns a client that knows its leaders, the cluster id, and the
/// actual settings of a new topic.
async fn open(
    caller: &Caller,
    to: &Destination,
) -> Result<(Client, String, Option<Destination>), RestError> {
    let client = if to.is_new { caller.creating_client().await? } else { caller.client().await? };
    let cluster_id = to.open(&client, caller.shared.to_brokers.is_some()).await?;
    let created = if to.is_new { Some(to.find_created(caller).await?) } else { None };
    Ok((client, cluster_id, created))
}
