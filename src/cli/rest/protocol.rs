//! The rules of HTTP/1.1 that hyper leaves to the application.

use axum::http::header::{CONTENT_RANGE, HOST, TRANSFER_ENCODING};
use axum::http::request::Parts;
use axum::http::{StatusCode, Version};

use super::error::RestError;
use crate::security::quoted;

/// Refuses a request whose target is unclear, or whose body would be stored wrongly.
pub(super) fn check(request: &Parts) -> Result<(), RestError> {
    // RFC 9112, section 3.2, demands one Host header. HTTP/1.0 may also have none.
    let hosts = request.headers.get_all(HOST).iter().count();
    if 1 < hosts || (hosts == 0 && request.version != Version::HTTP_10) {
        let message = format!("a request needs exactly one Host header, but this one has {hosts}");
        return Err(RestError::bad_request(message));
    }
    // RFC 9110, section 14.5, demands this, or a part would be stored as if it were the whole.
    if !request.method.is_safe() && request.headers.contains_key(CONTENT_RANGE) {
        return Err(RestError::bad_request(
            "Content-Range is not supported; send whole records, without that header",
        ));
    }
    check_transfer_codings(request)
}

/// Refuses a body that would still be encoded when hyper is done with it.
///
/// hyper removes one final `chunked`, and ignores any coding before it (RFC 9112, section 6.1).
fn check_transfer_codings(request: &Parts) -> Result<(), RestError> {
    let values = request.headers.get_all(TRANSFER_ENCODING).iter();
    let mut codings = values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"));
    let Some(undecoded) = codings.next() else { return Ok(()) };
    // A single coding is `chunked`, which hyper has decoded.
    if codings.next().is_none() {
        return Ok(());
    }
    let message = format!(
        "the transfer coding {} is not supported before chunked; name a compression in \
         Content-Encoding",
        quoted(&String::from_utf8_lossy(undecoded))
    );
    Err(RestError::new(StatusCode::NOT_IMPLEMENTED, 501, message))
}
