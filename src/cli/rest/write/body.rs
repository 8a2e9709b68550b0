//! Receives a whole request body, within the limits of size and time.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout_at};

use super::memory::Memory;
use crate::rest::error::RestError;
use crate::rest::gateway::Limits;
use crate::units::u64_of;

/// The minimum upload rate. A slower sender uses up `uringlog.rest.receive.timeout.ms`, and a
/// faster one earns the time back. So a trickle of bytes can't keep a body in memory.
const BYTES_PER_SECOND_MIN: u64 = 4096;

/// Refuses a body whose `Content-Length` is above the limit, before any of it is read.
pub fn check_length(body: &Body, limits: &Limits) -> Result<(), RestError> {
    if u64_of(limits.body_bytes_max) < body.size_hint().lower() {
        return Err(too_large(limits));
    }
    Ok(())
}

/// Reads the body. Memory is reserved as the bytes arrive, since announcing a length costs a client
/// nothing.
pub async fn receive(
    mut body: Body,
    limits: &Limits,
    memory: &mut Memory,
) -> Result<Vec<u8>, RestError> {
    let announced = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
    let capacity_max = announced.unwrap_or(limits.body_bytes_max);
    let mut deadline = Instant::now() + limits.receive_timeout;
    let mut bytes: Vec<u8> = Vec::new();
    loop {
        let Ok(next_frame) = timeout_at(deadline, body.frame()).await else {
            return Err(too_slow(bytes.len(), limits));
        };
        let Some(frame) = next_frame else { return Ok(bytes) };
        let frame = frame.map_err(|error| {
            let received = bytes.len();
            RestError::bad_request(format!("the body broke off after {received} bytes: {error}"))
        })?;
        let Some(data) = frame.data_ref() else { continue };
        let needed = bytes.len() + data.len();
        if limits.body_bytes_max < needed {
            return Err(too_large(limits));
        }
        if bytes.capacity() < needed {
            let capacity = (2 * needed).min(capacity_max).max(needed);
            memory.grow(&mut bytes, capacity)?;
        }
        bytes.extend_from_slice(data);
        let earned = Duration::from_micros(u64_of(data.len()) * 1_000_000 / BYTES_PER_SECOND_MIN);
        deadline = (deadline + earned).min(Instant::now() + limits.receive_timeout);
    }
}

fn too_large(limits: &Limits) -> RestError {
    RestError::too_large(format!(
        "the body has more than {} bytes, which is the limit of uringlog.rest.body.bytes.max; \
         compress it, or send fewer records per request",
        limits.body_bytes_max
    ))
}

/// The error for a slow upload. It is a 503, because Logstash drops its records after a 408.
fn too_slow(received: usize, limits: &Limits) -> RestError {
    RestError::unavailable(format!(
        "the body arrives too slowly: after {received} bytes the sender is {} ms \
         (uringlog.rest.receive.timeout.ms) behind {BYTES_PER_SECOND_MIN} bytes a second; nothing \
         was stored",
        limits.receive_timeout.as_millis()
    ))
}
