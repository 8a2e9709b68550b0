//! The calls with which a writer finds or checks its URL before the first write.

use axum::Router;
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, head};
use serde_json::json;

use super::caller::Caller;
use super::error::RestError;
use super::gateway::Gateway;
use super::place::{TopicPath, find_topic};
use super::query::Query;
use crate::broker::state::write_rules::WriteRules;
use crate::units::usize_of;

pub(super) fn routes() -> Router<Gateway> {
    Router::new()
        .route("/v3/clusters", get(clusters))
        .route("/topics/{topic}/partitions/{partition}", head(check_partition))
}

/// Lists the one cluster, whose id clients of Confluent's v3 put into their URLs. Confluent's links
/// to related resources are left out, because the port lacks those routes.
async fn clusters(caller: Caller, uri: Uri, headers: HeaderMap) -> Result<Response, RestError> {
    Query::parse(uri.query(), &[])?;
    let cluster = caller.client().await?.metadata(Some(&[])).await?;
    let id = cluster.id.unwrap_or_default();

    let host = headers.get(HOST).and_then(|value| value.to_str().ok());
    let origin = host.map(|host| format!("{}://{host}", caller.shared.browsers.scheme));
    let url = format!("{}/v3/clusters", origin.unwrap_or_default());
    let metadata =
        json!({ "self": format!("{url}/{id}"), "resource_name": format!("crn:///kafka={id}") });
    let list = json!({
        "kind": "KafkaClusterList",
        "metadata": { "self": url, "next": null },
        "data": [{ "kind": "KafkaCluster", "metadata": metadata, "cluster_id": id }],
    });
    Ok(([(CONTENT_TYPE, "application/json")], format!("{list}\n")).into_response())
}

/// Responds to a shipper's health check, which carries the query of its writes. The check passes if
/// the partition exists, or if a write would create it.
async fn check_partition(caller: Caller, path: TopicPath) -> Result<StatusCode, RestError> {
    let partition_count = match caller.write_rules(&path.topic).await {
        WriteRules::Creatable(rules) => usize_of(u64::from(rules.partitions)),
        _ => {
            let client = caller.client().await?;
            find_topic(&client, path.topic.as_str()).await?.partitions.len()
        }
    };
    let partition = path.partition.expect("the route has it");
    if usize::try_from(partition).is_ok_and(|index| index < partition_count) {
        Ok(StatusCode::OK)
    } else {
        Err(RestError::new(StatusCode::NOT_FOUND, 40402, "there is no such partition"))
    }
}
