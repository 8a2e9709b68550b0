//! Enforces the quotas on byte rates. The bytes of a client are counted, and a client that is over
//! its rate is *muted*: its connection is not read for a while.

use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::broker::clients::quota::{CONSUMER_BYTE_RATE, Limit, Meters, PRODUCER_BYTE_RATE};
use crate::broker::state::BrokerShard;
use crate::net::ConnectionInfo;
use crate::wire::frame::RequestHeader;

/// Counts a Produce request of this size. Returns the throttle time in milliseconds, for which the
/// connection is muted. A connection within this process is not muted: its wait is only recorded.
pub fn produced(
    broker: &BrokerShard,
    header: &RequestHeader,
    bytes: u64,
    connection: &ConnectionInfo,
) -> i32 {
    let Some(limit) = limit(broker, PRODUCER_BYTE_RATE, header, connection) else { return 0 };
    let mut meters = meters(broker);
    let now_ms = broker.uptime_ms();
    let wait_ms = meters.record(&limit, bytes, now_ms);
    if wait_ms != 0 && connection.policy().is_in_process {
        meters.note_wait(&limit, wait_ms, now_ms);
        return 0;
    }
    mute(connection, wait_ms)
}

/// Counts a Fetch response of this size, and returns the throttle time in milliseconds. A client
/// that has to wait gets an empty response instead, so its bytes are not counted.
pub fn fetched(
    broker: &BrokerShard,
    header: &RequestHeader,
    bytes: u64,
    connection: &ConnectionInfo,
) -> i32 {
    let Some(limit) = limit(broker, CONSUMER_BYTE_RATE, header, connection) else { return 0 };
    let mut meters = meters(broker);
    let now_ms = broker.uptime_ms();
    let wait_ms = meters.record(&limit, bytes, now_ms);
    if wait_ms != 0 {
        meters.take_back(&limit, bytes, now_ms);
    }
    mute(connection, wait_ms)
}

/// Counts the records that a share consumer has acquired, and returns how long it has to wait for
/// further ones. Its connection is not muted, since that would hold its acknowledgements back.
pub fn delivered(
    broker: &BrokerShard,
    header: &RequestHeader,
    bytes: u64,
    connection: &ConnectionInfo,
) -> u64 {
    let Some(limit) = limit(broker, CONSUMER_BYTE_RATE, header, connection) else { return 0 };
    meters(broker).record(&limit, bytes, broker.uptime_ms())
}

/// The most bytes that the client's rate allows at once, or `None` if the client has no quota.
pub fn burst_bytes(
    broker: &BrokerShard,
    key: &'static str,
    header: &RequestHeader,
    connection: &ConnectionInfo,
) -> Option<i32> {
    let burst = limit(broker, key, header, connection)?.at_once();
    // `Duration` serves only to convert the float to an integer without a cast.
    let burst =
        Duration::try_from_secs_f64(burst.max(0.0)).map_or(u64::MAX, |whole| whole.as_secs());
    Some(i32::try_from(burst).unwrap_or(i32::MAX).max(1))
}

/// Locks the meters. Callers read the time under this lock, so that it never goes back for a meter.
fn meters(broker: &BrokerShard) -> MutexGuard<'_, Meters> {
    broker.shared.meters.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The client's limit for the quota named `key`, if it has one.
fn limit(
    broker: &BrokerShard,
    key: &'static str,
    header: &RequestHeader,
    connection: &ConnectionInfo,
) -> Option<Limit> {
    let image = broker.image();
    let quotas = image.settings().quotas();
    if quotas.is_empty() || connection.is_forwarder() {
        return None;
    }
    let client_id = header.client_id.as_deref().unwrap_or("");
    let principal = connection.principal();
    let user = principal.split_once(':').map_or("", |(_kind, name)| name);
    broker.limits.borrow_mut().limit(quotas, image.version, key, user, client_id)
}

/// Stops reading the connection for this long. Returns the throttle time for the response.
pub(super) fn mute(connection: &ConnectionInfo, wait_ms: u64) -> i32 {
    if wait_ms == 0 {
        return 0;
    }
    let wait = i32::try_from(wait_ms).unwrap_or(i32::MAX);
    let until = Instant::now() + Duration::from_millis(u64::from(wait.unsigned_abs()));
    connection.mute_until(until);
    wait
}
