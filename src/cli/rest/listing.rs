//! The listing calls of Confluent's REST Proxy v2. They show what the caller may describe, and
//! create nothing.

use axum::Router;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::{Map, Value, json};

use super::caller::Caller;
use super::error::RestError;
use super::gateway::Gateway;
use super::place::{Place, find_topic};
use super::query::Query;
use crate::broker::state::write_rules::WriteRules;
use crate::client::{Client, Partition, timestamp};
use crate::format::names::TopicName;
use crate::wire::error::ErrorCode;

type Listed = Result<Response, RestError>;

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/brokers", get(brokers))
        .route("/topics", get(topics))
        .route("/topics/{topic}", get(topic))
        .route("/topics/{topic}/partitions", get(partitions))
        .route("/topics/{topic}/partitions/{partition}", get(partitions))
        .route("/topics/{topic}/partitions/{partition}/offsets", get(offsets))
}

async fn brokers(caller: Caller, uri: Uri, headers: HeaderMap) -> Listed {
    let cluster = client(&caller, &uri).await?.metadata(Some(&[])).await?;
    let ids = Vec::from_iter(cluster.brokers.iter().map(|it| it.id));
    Ok(response(&headers, &json!({ "brokers": ids })))
}

/// Lists the topics. Internal topics are left out, as in Confluent's proxy.
async fn topics(caller: Caller, uri: Uri, headers: HeaderMap) -> Listed {
    let cluster = client(&caller, &uri).await?.metadata(None).await?;
    let names = cluster.topics.into_iter().map(|it| it.name);
    let is_shown = |name: &String| !TopicName::new(name).is_ok_and(|it| it.is_internal());
    Ok(response(&headers, &Value::from_iter(names.filter(is_shown))))
}

/// Describes a topic. A caller without the right DescribeConfigs gets no configs.
async fn topic(
    caller: Caller,
    place: Place,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Listed {
    // A shipper's health check is a HEAD of the address that it writes to, with the same query.
    let is_check = method == Method::HEAD;
    let client = if is_check { caller.client().await? } else { client(&caller, &uri).await? };
    let name = place.topic.as_str();
    let found = match find(&client, &place).await {
        Err(error) if is_check && error.status == StatusCode::NOT_FOUND => {
            return match caller.write_rules(&place.topic).await {
                WriteRules::Creatable(_) => Ok(StatusCode::OK.into_response()),
                _ => Err(error),
            };
        }
        found => found?,
    };
    let configs = match client.describe_configs(name).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
        configs => configs?,
    };
    let configs = Map::from_iter(configs.into_iter().map(|it| (it.name, Value::from(it.value))));
    let partitions = Value::from_iter(found.iter().map(describe));
    Ok(response(&headers, &json!({ "name": name, "configs": configs, "partitions": partitions })))
}

/// Describes all partitions of a topic, or the one that the path names.
async fn partitions(caller: Caller, place: Place, uri: Uri, headers: HeaderMap) -> Listed {
    let found = find(&client(&caller, &uri).await?, &place).await?;
    let body = match (place.partition, found.as_slice()) {
        (Some(_), [one]) => describe(one),
        _ => Value::from_iter(found.iter().map(describe)),
    };
    Ok(response(&headers, &body))
}

async fn offsets(caller: Caller, place: Place, uri: Uri, headers: HeaderMap) -> Listed {
    caller.check_reach()?;
    let client = client(&caller, &uri).await?;
    find(&client, &place).await?;
    let topic = place.topic.as_str();
    let partition = place.partition.expect("the route has it");
    let beginning = client.list_offsets(topic, partition, timestamp::EARLIEST).await?.offset;
    let end = client.list_offsets(topic, partition, timestamp::LATEST).await?.offset;
    Ok(response(&headers, &json!({ "beginning_offset": beginning, "end_offset": end })))
}

/// Returns the caller's Kafka client, after checking that the request has no query parameters.
async fn client(caller: &Caller, uri: &Uri) -> Result<Client, RestError> {
    Query::parse(uri.query(), &[])?;
    caller.client().await
}

/// Looks up the partitions that the request's path names.
async fn find(client: &Client, place: &Place) -> Result<Vec<Partition>, RestError> {
    let name = place.topic.as_str();
    let mut found = find_topic(client, name).await?.partitions;
    let Some(wanted) = place.partition else { return Ok(found) };
    let last = found.len().saturating_sub(1);
    found.retain(|it| it.index == wanted);
    if found.is_empty() {
        let message =
            format!("topic {name} has no partition {wanted}; its partitions are 0 to {last}");
        return Err(RestError::new(StatusCode::NOT_FOUND, 40402, message));
    }
    Ok(found)
}

fn describe(partition: &Partition) -> Value {
    let replica = |broker: &i32| {
        let leader = *broker == partition.leader;
        let in_sync = partition.in_sync.contains(broker);
        json!({ "broker": broker, "leader": leader, "in_sync": in_sync })
    };
    let replicas = Value::from_iter(partition.replicas.iter().map(replica));
    json!({ "partition": partition.index, "leader": partition.leader, "replicas": replicas })
}

/// Builds a response with Confluent's media type, unless the client asks for plain JSON.
fn response(headers: &HeaderMap, body: &Value) -> Response {
    let accepted = headers.get(ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let kind = match accepted.contains("application/json") && !accepted.contains("vnd.kafka") {
        true => "application/json",
        false => "application/vnd.kafka.v2+json",
    };
    ([(CONTENT_TYPE, kind)], format!("{body}\n")).into_response()
}
