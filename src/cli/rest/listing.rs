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
use super::place::{TopicPath, find_topic, with_topic_id};
use super::query::Query;
use crate::broker::state::write_rules::WriteRules;
use crate::client::{Client, Partition, Topic, timestamp};
use crate::format::names::TopicName;
use crate::wire::error::ErrorCode;

type HandlerResult = Result<Response, RestError>;

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/brokers", get(brokers))
        .route("/topics", get(topics))
        .route("/topics/{topic}", get(topic))
        .route("/topics/{topic}/partitions", get(partitions))
        .route("/topics/{topic}/partitions/{partition}", get(partitions))
        .route("/topics/{topic}/partitions/{partition}/offsets", get(offsets))
}

async fn brokers(caller: Caller, uri: Uri, headers: HeaderMap) -> HandlerResult {
    let cluster = client(&caller, &uri).await?.metadata(Some(&[])).await?;
    let ids: Vec<_> = cluster.brokers.iter().map(|broker| broker.id).collect();
    Ok(response(&headers, &json!({ "brokers": ids })))
}

/// Lists the topics. Internal topics are left out, as in Confluent's proxy.
async fn topics(caller: Caller, uri: Uri, headers: HeaderMap) -> HandlerResult {
    let cluster = client(&caller, &uri).await?.metadata(None).await?;
    let is_internal = |name: &str| TopicName::new(name).is_ok_and(|name| name.is_internal());
    let names = cluster.topics.into_iter().map(|topic| topic.name);
    let body: Value = names.filter(|name| !is_internal(name)).collect();
    Ok(response(&headers, &body))
}

/// Describes a topic. A caller without the right DescribeConfigs gets no configs.
async fn topic(
    caller: Caller,
    path: TopicPath,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> HandlerResult {
    // A shipper's health check is a HEAD of the address that it writes to, with the same query.
    let is_health_check = method == Method::HEAD;
    let client =
        if is_health_check { caller.client().await? } else { client(&caller, &uri).await? };
    let partitions = match find_partitions(&client, &path).await {
        Ok(topic) => topic.partitions,
        // The check passes for a missing topic if a write would create the topic.
        Err(error) if is_health_check && error.status == StatusCode::NOT_FOUND => {
            return match caller.write_rules(&path.topic).await {
                WriteRules::Creatable(_) => Ok(StatusCode::OK.into_response()),
                _ => Err(error),
            };
        }
        Err(error) => return Err(error),
    };

    let name = path.topic.as_str();
    let configs = match client.describe_configs(name).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
        configs => configs?,
    };
    let configs: Map<String, Value> =
        configs.into_iter().map(|config| (config.name, Value::from(config.value))).collect();
    let partitions: Value = partitions.iter().map(describe).collect();
    Ok(response(&headers, &json!({ "name": name, "configs": configs, "partitions": partitions })))
}

/// Describes all partitions of a topic, or the one that the path names.
async fn partitions(
    caller: Caller,
    path: TopicPath,
    uri: Uri,
    headers: HeaderMap,
) -> HandlerResult {
    let topic = find_partitions(&client(&caller, &uri).await?, &path).await?;
    let body = match topic.partitions.as_slice() {
        [partition] if path.partition.is_some() => describe(partition),
        partitions => partitions.iter().map(describe).collect(),
    };
    Ok(with_topic_id(topic.id, response(&headers, &body)))
}

async fn offsets(caller: Caller, path: TopicPath, uri: Uri, headers: HeaderMap) -> HandlerResult {
    caller.check_cluster_login()?;
    let client = client(&caller, &uri).await?;
    // This lookup only serves to refuse an unknown topic or partition.
    find_partitions(&client, &path).await?;
    let topic = path.topic.as_str();
    let partition = path.partition.expect("the route has it");
    let beginning = client.list_offsets(topic, partition, timestamp::EARLIEST).await?.offset;
    let end = client.list_offsets(topic, partition, timestamp::LATEST).await?.offset;
    Ok(response(&headers, &json!({ "beginning_offset": beginning, "end_offset": end })))
}

/// Returns the caller's Kafka client, after checking that the request has no query parameters.
async fn client(caller: &Caller, uri: &Uri) -> Result<Client, RestError> {
    Query::parse(uri.query(), &[])?;
    caller.client().await
}

/// Looks up the topic, and keeps only those of its partitions that the request's path names.
async fn find_partitions(client: &Client, path: &TopicPath) -> Result<Topic, RestError> {
    let name = path.topic.as_str();
    let mut topic = find_topic(client, name).await?;
    let Some(index) = path.partition else { return Ok(topic) };

    let last = topic.partitions.len().saturating_sub(1);
    topic.partitions.retain(|partition| partition.index == index);
    if topic.partitions.is_empty() {
        let message =
            format!("topic {name} has no partition {index}; its partitions are 0 to {last}");
        return Err(RestError::new(StatusCode::NOT_FOUND, 40402, message));
    }
    Ok(topic)
}

fn describe(partition: &Partition) -> Value {
    let replica = |broker: &i32| {
        let leader = *broker == partition.leader;
        let in_sync = partition.in_sync.contains(broker);
        json!({ "broker": broker, "leader": leader, "in_sync": in_sync })
    };
    let replicas: Value = partition.replicas.iter().map(replica).collect();
    json!({ "partition": partition.index, "leader": partition.leader, "replicas": replicas })
}

/// Builds a response with Confluent's media type, unless the client asks for plain JSON.
fn response(headers: &HeaderMap, body: &Value) -> Response {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let wants_plain_json = accept.contains("application/json") && !accept.contains("vnd.kafka");
    let content_type =
        if wants_plain_json { "application/json" } else { "application/vnd.kafka.v2+json" };
    ([(CONTENT_TYPE, content_type)], format!("{body}\n")).into_response()
}
