//! Extracts the topic and the partition from a request's path.

use std::collections::HashMap;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};

use super::error::RestError;
use super::gateway::Gateway;
use crate::client::{Client, ClientError, Topic};
use crate::format::names::TopicName;
use crate::security::quoted;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

/// The response header that tells a topic from a deleted one of the same name. The record browser
/// compares it between its requests.
const TOPIC_ID: HeaderName = HeaderName::from_static("uringlog-topic-id");

/// An axum extractor for `{topic}` and, if the route has it, `{partition}`.
pub struct TopicPath {
    pub topic: TopicName,
    pub partition: Option<i32>,
}

impl FromRequestParts<Gateway> for TopicPath {
    type Rejection = RestError;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Gateway,
    ) -> Result<TopicPath, RestError> {
        let path = Path::<HashMap<String, String>>::from_request_parts(parts, gateway).await;
        let Path(path) = path.map_err(|rejection| RestError::bad_request(rejection.body_text()))?;
        let topic = TopicName::new(path.get("topic").map_or("", String::as_str));
        let parse_partition = |text: &String| {
            text.parse::<i32>().map_err(|_| {
                RestError::bad_request(format!("a partition is a number, not {}", quoted(text)))
            })
        };
        Ok(TopicPath {
            topic: topic.map_err(|why| RestError::bad_request(why.to_string()))?,
            partition: path.get("partition").map(parse_partition).transpose()?,
        })
    }
}

/// Returns a topic's metadata. Fails if the topic is missing or the caller may not describe it.
pub async fn find_topic(client: &Client, name: &str) -> Result<Topic, RestError> {
    let topic = client.metadata(Some(&[name])).await?.topics.pop();
    let unknown_topic = ErrorCode::UnknownTopicOrPartition.to_wire();
    let Some(topic) = topic.filter(|topic| topic.error_code != unknown_topic) else {
        let message = format!("topic {name:?} does not exist; GET /topics lists the topics");
        return Err(RestError::new(StatusCode::NOT_FOUND, 40401, message));
    };
    if topic.error_code == ErrorCode::TopicAuthorizationFailed.to_wire() {
        return Err(RestError::forbidden(format!("the right Describe on topic {name} is missing")));
    }
    ClientError::check(topic.error_code, || format!("looking for topic {name:?}"))?;
    Ok(topic)
}

/// Adds the id of the topic that a response is about.
pub fn with_topic_id(id: TopicId, response: Response) -> Response {
    ([(TOPIC_ID, id.to_string())], response).into_response()
}
