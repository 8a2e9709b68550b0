//! The rules of HTTP/1.1 that hyper leaves to the application.

use axum::http::header::{CONTENT_RANGE, HOST, TRANSFER_ENCODING};
use axum::http::request::Parts;
use axum::http::{StatusCode, Version};

use super::error::RestError;
use crate::security::quoted;

/// Refuses a request whose target is unclear, or whose body would be stored wrongly.
pub(super) fn check(request: &Parts) -> Result<(), RestError> {
    // RFC 9112, section 3.2.
    let hosts = request.headers.get_all(HOST).iter().count();
    if 1 < hosts || (hosts == 0 && request.version != Version::HTTP_10) {
        let message = format!("a request needs exactly one Host header, but this one has {hosts}");
        return Err(RestError::bad_request(message));
    }
    // RFC 9110, section 14.5.
    if !request.method.is_safe() && request.headers.contains_key(CONTENT_RANGE) {
        return Err(RestError::bad_request(
            "Content-Range is not supported; send whole records, without that header",
        ));
    }
    check_transfer_codings(request)
}

/// hyper removes one final `chunked`, and ignores any coding before it (RFC 9112, section 6.1).
fn check_transfer_codings(request: &Parts) -> Result<(), RestError> {
    let values = request.headers.get_all(TRANSFER_ENCODING).iter();
    let codings = values.flat_map(|it| it.as_bytes().split(|byte| *byte == b','));
    let changes_body = |it: &&[u8]| !it.is_empty() && !it.eq_ignore_ascii_case(b"identity");
    let mut codings = codings.map(<[u8]>::trim_ascii).filter(changes_body);
    let (Some(undecoded), Some(_)) = (codings.next(), codings.next()) else { return Ok(()) };
    let message = format!(
        "the transfer coding {} is not supported before chunked; name a compression in \
         Content-Encoding",
        quoted(&String::from_utf8_lossy(undecoded))
    );
    Err(RestError::new(StatusCode::NOT_IMPLEMENTED, 501, message))
}
