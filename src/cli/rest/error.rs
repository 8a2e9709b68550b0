//! Error responses, in the format of Confluent's REST Proxy.
//!
//! The status decides what a log shipper does: all shippers retry after a 503, and most drop their
//! records after a 4xx. So transient errors are 503, and 4xx is only for permanent ones.

use std::time::Duration;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::client::ClientError;
use crate::wire::error::ErrorCode;

/// The size limit of a message, which may quote the request. Fluent Bit accepts no response above
/// 4,096 bytes.
const MESSAGE_BYTES_MAX: usize = 500;

/// The reason why a request is refused. Its response is `{"error_code":N,"message":"..."}`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct RestError {
    /// The HTTP status.
    pub status: StatusCode,
    /// Confluent's error code if there is one, and otherwise the HTTP status.
    pub error_code: u32,
    /// A human-readable description of the cause.
    pub message: String,
    /// The value of the `Retry-After` header in a 503.
    retry_after: Duration,
    /// The line of the body that is at fault. The message then begins with `line N: `.
    line: Option<u64>,
}

impl RestError {
    /// Creates an error, and truncates the message if it is too long.
    pub fn new(status: StatusCode, error_code: u32, message: impl Into<String>) -> RestError {
        let mut message = message.into();
        if MESSAGE_BYTES_MAX < message.len() {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push_str("...");
        }
        RestError { status, error_code, message, retry_after: Duration::from_secs(1), line: None }
    }

    /// 400: the request can never succeed.
    pub fn bad_request(message: impl Into<String>) -> RestError {
        RestError::new(StatusCode::BAD_REQUEST, 400, message)
    }

    /// 401: the client has no valid credentials.
    pub fn unauthorized(message: impl Into<String>) -> RestError {
        RestError::new(StatusCode::UNAUTHORIZED, 40101, message)
    }

    /// 403: the client is not allowed to make this request.
    pub fn forbidden(message: impl Into<String>) -> RestError {
        RestError::new(StatusCode::FORBIDDEN, 40301, message)
    }

    /// 413: the body or one of its records exceeds a limit.
    pub fn too_large(message: impl Into<String>) -> RestError {
        RestError::new(StatusCode::PAYLOAD_TOO_LARGE, 413, message)
    }

    /// 415: the body's media type, charset or encoding is not supported.
    pub fn unsupported(message: impl Into<String>) -> RestError {
        RestError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, 415, message)
    }

    /// 503: the same request may succeed later.
    pub fn unavailable(message: impl Into<String>) -> RestError {
        RestError::new(StatusCode::SERVICE_UNAVAILABLE, 50302, message)
    }

    /// Attributes the error to a line of the body.
    #[must_use]
    pub(super) fn at_line(self, line: u64) -> RestError {
        RestError { message: format!("line {line}: {}", self.message), line: Some(line), ..self }
    }

    /// Returns the line that [`RestError::at_line`] has set, and the message without `line N: `.
    pub(super) fn line_and_cause(&self) -> Option<(u64, &str)> {
        let line = self.line?;
        let (_, cause) = self.message.split_once(": ")?;
        Some((line, cause))
    }

    /// Sets the time that the client should wait before it retries.
    #[must_use]
    pub fn retry_after(self, retry_after: Duration) -> RestError {
        RestError { retry_after, ..self }
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        let body = serde_json::json!({ "error_code": self.error_code, "message": self.message });
        let kind = [(header::CONTENT_TYPE, "application/json")];
        let mut response = (self.status, kind, format!("{body}\n")).into_response();
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            // The header has whole seconds, so the time is rounded up.
            let has_fraction = self.retry_after.subsec_nanos() != 0;
            let seconds = self.retry_after.as_secs() + u64::from(has_fraction);
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }
}

impl From<ClientError> for RestError {
    fn from(error: ClientError) -> RestError {
        let message = error.to_string();
        match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition) => {
                RestError::new(StatusCode::NOT_FOUND, 40401, message)
            }
            Some(ErrorCode::OffsetOutOfRange) => {
                RestError::new(StatusCode::BAD_REQUEST, 40002, message)
            }
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
                RestError::forbidden(message)
            }
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                RestError::too_large(message)
            }
            Some(
                ErrorCode::InvalidTopicException
                | ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
                | ErrorCode::InvalidRequest,
            ) => RestError::bad_request(message),
            // No topic can be created while the server is at its limit of partitions.
            Some(ErrorCode::BrokerNotAvailable | ErrorCode::PolicyViolation) => {
                RestError::unavailable(message)
            }
            // This broker has accepted the credentials. So the broker that refuses them lags
            // behind, or is configured differently.
            Some(
                ErrorCode::SaslAuthenticationFailed
                | ErrorCode::UnsupportedSaslMechanism
                | ErrorCode::IllegalSaslState,
            ) => RestError::unavailable(message),
            _ if matches!(error, ClientError::Argument(_)) => RestError::bad_request(message),
            _ if error.is_retriable() || matches!(error, ClientError::Timeout { .. }) => {
                RestError::unavailable(message)
            }
            _ => RestError::new(StatusCode::INTERNAL_SERVER_ERROR, 50002, message),
        }
    }
}
