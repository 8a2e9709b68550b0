//! Byte rates at work: requests are counted, and connections muted.

use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::broker::clients::quota::{CONSUMER_BYTE_RATE, Limit, Meters, PRODUCER_BYTE_RATE};
use crate::broker::state::BrokerShard;
use crate::net::ConnectionInfo;
use crate::wire::frame::RequestHeader;

/// Counts a Produce request of so many bytes. Returns how long its client is to wait, in
/// milliseconds; until then the connection isn't read.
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
        meters.hold(&limit, wait_ms, now_ms);
        return 0;
    }
    mute(connection, wait_ms)
}

/// Counts a response to Fetch of so many bytes. A client that has to wait gets an empty one, for
/// which nothing is counted.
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

/// The most bytes that the client's rate can give at once; `None` when it has no quota.
pub fn bytes_at_once(
    broker: &BrokerShard,
    key: &'static str,
    header: &RequestHeader,
    connection: &ConnectionInfo,
) -> Option<i32> {
    let most = limit(broker, key, header, connection)?.at_once();
    let most = Duration::try_from_secs_f64(most.max(0.0)).map_or(u64::MAX, |it| it.as_secs());
    Some(i32::try_from(most).unwrap_or(i32::MAX).max(1))
}

/// The time is read under the lock, so that it never goes back for a meter.
fn meters(broker: &BrokerShard) -> MutexGuard<'_, Meters> {
    broker.shared.meters.lock().unwrap_or_else(PoisonError::into_inner)
}

fn limit(
    broker: &BrokerShard,
    key: &'static str,
    header: &RequestHeader,
    connection: &ConnectionInfo,
) -> Option<Limit> {
    let image = broker.image();
    let quotas = image.settings().quotas();
    if quotas.is_empty() {
        return None;
    }
    let client_id = header.client_id.as_deref().unwrap_or("");
    let principal = connection.principal();
    let user = principal.split_once(':').map_or("", |(_kind, name)| name);
    broker.limits.borrow_mut().limit(quotas, image.version, key, user, client_id)
}

/// Has the connection not be read for so long; the wait as the response tells it.
pub(super) fn mute(connection: &ConnectionInfo, wait_ms: u64) -> i32 {
    if wait_ms == 0 {
        return 0;
    }
    let wait = i32::try_from(wait_ms).unwrap_or(i32::MAX);
    let until = Instant::now() + Duration::from_millis(u64::from(wait.unsigned_abs()));
    connection.mute_until(until);
    wait
}
