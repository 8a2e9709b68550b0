//! The part of a write that stores nothing: it checks the topics, receives and converts the body,
//! and creates missing topics.

use axum::body::Body;
use tokio::time::{Instant, timeout, timeout_at};

use super::convert::{Conversion, Converted, Head};
use super::destination::Destination;
use super::invalid::OnInvalid;
use super::memory::Memory;
use super::retention::Expiring;
use super::send::{self, BROKER_WAIT_MAX};
use super::{body, dead_letters, response, retention};
use crate::client::Client;
use crate::format::names::TopicName;
use crate::ingest::expiry;
use crate::rest::caller::Caller;
use crate::rest::error::RestError;
use crate::rest::gateway::Gateway;

/// A write that is ready to be sent: its batches are built and its topics exist.
pub struct Prepared {
    pub conversion: Conversion,
    pub converted: Converted,
    /// The caller's Kafka client, which knows the topics' leaders.
    pub client: Client,
    pub cluster_id: String,
    /// The deadline for the first acknowledgement.
    pub deadline: Instant,
}

/// The outcome of [`open`].
struct Opened {
    client: Client,
    cluster_id: String,
    /// Whether one of the topics was created with other settings than the batches were built for.
    has_changed: bool,
    /// Whether the topic was created with the config that keeps the request's old records.
    is_keeping: bool,
}

/// Does all of a write that comes before its first Produce request.
pub async fn prepare(
    gateway: &Gateway,
    caller: &Caller,
    topic: &TopicName,
    head: Head,
    body: Body,
) -> Result<Prepared, RestError> {
    let conversion = receive(gateway, caller, topic, head, body).await?;
    // The body is converted before any topic is created, so that a bad body leaves no topic behind.
    let (mut conversion, mut converted) = conversion.run(gateway).await?;

    let mut deadline = Instant::now() + BROKER_WAIT_MAX;
    let opened = timeout_at(deadline, open(caller, &mut conversion, &converted)).await;
    let Opened { client, cluster_id, has_changed, is_keeping } =
        opened.map_err(|_| send::timed_out())??;
    if has_changed {
        conversion.discard(converted);
        (conversion, converted) = conversion.run(gateway).await?;
        deadline = Instant::now() + BROKER_WAIT_MAX;
    }
    if is_keeping {
        converted.warning = Some(expiry::KEPT);
    }
    if let Some(expiring) = converted.expiring.take() {
        (conversion, converted) =
            handle_expiring(gateway, caller, &client, expiring, conversion, converted).await?;
        deadline = Instant::now() + BROKER_WAIT_MAX;
    }
    Ok(Prepared { conversion, converted, client, cluster_id, deadline })
}

/// Refuses a load that the next retention check would delete. If the request tolerates invalid
/// records, only the late records are refused, so that a shipper loses no current ones.
async fn handle_expiring(
    gateway: &Gateway,
    caller: &Caller,
    client: &Client,
    expiring: Expiring,
    mut conversion: Conversion,
    mut converted: Converted,
) -> Result<(Conversion, Converted), RestError> {
    let confirming = timeout(BROKER_WAIT_MAX, expiring.confirm(client, &conversion.destination));
    let Some(expiring) = confirming.await.map_err(|_| send::timed_out())?? else {
        return Ok((conversion, converted));
    };
    let parameters = &conversion.head.parameters;
    if parameters.allows_expired || !expiring.outlook().loses_load() {
        converted.warning = Some(response::EXPIRED);
        return Ok((conversion, converted));
    }
    if parameters.on_invalid == OnInvalid::Refuse {
        return Err(expiring.refusal(caller, &conversion.destination));
    }
    conversion.discard(converted);
    conversion.rejected = Some(expiring);
    conversion.run(gateway).await
}

/// Reads the body, unless the request can be refused from its URL and headers alone.
async fn receive(
    gateway: &Gateway,
    caller: &Caller,
    topic: &TopicName,
    head: Head,
    body: Body,
) -> Result<Conversion, RestError> {
    caller.check_cluster_login()?;
    body::check_length(&body, &gateway.limits)?;
    let finding = async {
        let destination = Destination::find(caller, topic).await?;
        let OnInvalid::DeadLetter(name) = &head.parameters.on_invalid else {
            return Ok((destination, None));
        };
        let dead_letter_destination = dead_letters::find(caller, name, topic).await?;
        Ok::<_, RestError>((destination, Some(dead_letter_destination)))
    };
    let destinations = timeout_at(Instant::now() + BROKER_WAIT_MAX, finding).await;
    let (destination, dead_letter_destination) = destinations.map_err(|_| send::timed_out())??;
    if let Some(partition) = head.parameters.partition {
        destination.check_partition(partition)?;
    }
    let mut memory = Memory::new(gateway.reserve_for_writing());
    let body = body::receive(body, gateway, &mut memory).await?;
    Ok(Conversion { head, body, destination, dead_letter_destination, rejected: None, memory })
}

/// Creates the missing topics. The dead-letter topic is created even if every record is valid, so
/// that a missing right shows at a shipper's first request and not weeks later.
async fn open(
    caller: &Caller,
    conversion: &mut Conversion,
    converted: &Converted,
) -> Result<Opened, RestError> {
    let Conversion { destination, dead_letter_destination, .. } = conversion;
    let new_dead_letter_topic = dead_letter_destination.as_mut().filter(|topic| topic.is_new);
    let creates = destination.is_new || new_dead_letter_topic.is_some();
    let client = if creates { caller.creating_client().await? } else { caller.client().await? };
    let is_in_cluster = caller.shared.to_brokers.is_some();
    let mut has_changed = false;
    if let Some(new) = new_dead_letter_topic {
        new.open(&client, is_in_cluster).await.map_err(dead_letters::mark_error)?;
        has_changed = new.await_creation(caller).await.map_err(dead_letters::mark_error)?;
        dead_letters::check(new, &destination.name)?;
    }
    let loses_load =
        converted.expiring.as_ref().is_some_and(|expiring| expiring.outlook().loses_load());
    let is_keeping = destination.is_new
        && loses_load
        && retention::create_keeping(caller, &client, destination).await?;
    let cluster_id = destination.open(&client, is_in_cluster).await?;
    if destination.is_new {
        has_changed |= destination.await_creation(caller).await?;
    }
    Ok(Opened { client, cluster_id, has_changed, is_keeping })
}
