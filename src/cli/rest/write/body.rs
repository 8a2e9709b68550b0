//! Receives a whole request body, within the limits of size and time.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout_at};

use super::memory::Memory;
use super::slow_body::PartialBody;
use crate::rest::error::RestError;
use crate::rest::gateway::{Gateway, Limits};
use crate::units::u64_of;

/// The minimum upload rate. A slower sender uses up `uringlog.rest.receive.timeout.ms`, and a
/// faster one earns the time back. So a trickle of bytes can't keep a body in memory.
const BYTES_PER_SECOND_MIN: u64 = 4096;

/// A body that takes longer to arrive is slow, and checks at this interval whether memory is short.
const SLOW_CHECK_EVERY: Duration = Duration::from_millis(200);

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
    gateway: &Gateway,
    memory: &mut Memory,
) -> Result<Vec<u8>, RestError> {
    let limits = &gateway.limits;
    let announced = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
    let mut partial = PartialBody::new(gateway, memory, announced.unwrap_or(limits.body_bytes_max));
    let began = Instant::now();
    let mut deadline = began + limits.receive_timeout;
    let mut next_check = began + SLOW_CHECK_EVERY;
    loop {
        if partial.can_spill() && next_check <= Instant::now() {
            partial.note_slow().await?;
            next_check = Instant::now() + SLOW_CHECK_EVERY;
        }
        let wake_at = if partial.can_spill() { deadline.min(next_check) } else { deadline };
        let Ok(next_frame) = timeout_at(wake_at, body.frame()).await else {
            if wake_at == deadline {
                return Err(too_slow(partial.bytes(), limits));
            }
            continue;
        };
        let Some(frame) = next_frame else { return partial.finish().await };
        let frame = frame.map_err(|error| {
            let received = partial.bytes();
            RestError::bad_request(format!("the body broke off after {received} bytes: {error}"))
        })?;
        let Ok(data) = frame.into_data() else { continue };
        let count = data.len();
        if limits.body_bytes_max < partial.bytes() + count {
            return Err(too_large(limits));
        }
        partial.push(data).await?;
        let earned = Duration::from_micros(u64_of(count) * 1_000_000 / BYTES_PER_SECOND_MIN);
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
