//! Logs why replicas are not being replicated.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Driver;
use crate::logger;
use crate::replica::follower::{Key, Reason};
use crate::shard::runtime;
use crate::wire::error::ErrorCode;

/// The time that a leader may take to apply the same metadata and open its logs, before a warning
/// is logged.
const METADATA_LAG_SECONDS_MAX: u32 = 10;

/// Logs the follower's new reports.
pub(super) fn report_all(driver: &Rc<Driver>) {
    let next_report = || driver.follower.borrow_mut().pop_report();
    while let Some((key, reason)) = next_report() {
        if is_metadata_lag(&reason) {
            runtime::spawn(warn_if_lasting(driver.clone(), key));
            continue;
        }
        // The logs of a shard that stops refuse appends, which is not worth a warning.
        let is_log_error = matches!(reason, Reason::Log(_) | Reason::NotStored);
        if is_log_error && driver.broker.shared.is_stopping.load(Ordering::Relaxed) {
            continue;
        }
        warn(driver, key, &reason);
    }
}

/// Whether this reason is normal while a topic is created or deleted, or a leadership moves.
fn is_metadata_lag(reason: &Reason) -> bool {
    let codes = [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicId,
        ErrorCode::InconsistentTopicId,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownLeaderEpoch,
    ];
    *reason == Reason::Fenced || codes.iter().any(|code| *reason == Reason::Error(code.to_wire()))
}

/// Warns if the leader still refuses the replica after [`METADATA_LAG_SECONDS_MAX`].
async fn warn_if_lasting(driver: Rc<Driver>, key: Key) {
    for second in 1..=METADATA_LAG_SECONDS_MAX {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let reason = driver.follower.borrow().status(key).and_then(|status| status.reason);
        // Any other reason has a report of its own.
        let Some(reason @ (Reason::Error(_) | Reason::Fenced)) = reason else { return };
        if second == METADATA_LAG_SECONDS_MAX {
            warn(&driver, key, &reason);
        }
    }
}

fn warn(driver: &Driver, key: Key, reason: &Reason) {
    let name = driver.broker.partition_name(key);
    match reason {
        Reason::DamagedEpoch { .. } => logger::warn!("{name}: {reason}, so replication goes on"),
        _ => logger::warn!("{name} is not being replicated: {}", explain(reason)),
    }
}

/// Adds the name of an error code to the reason, because the follower knows only its number.
fn explain(reason: &Reason) -> String {
    let Reason::Error(number) = reason else { return reason.to_string() };
    match ErrorCode::from_wire(*number).unwrap_or(ErrorCode::UnknownServerError) {
        code @ (ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            let name = code.name();
            format!("{reason} ({name}); grant this broker's principal ClusterAction on the cluster")
        }
        code => format!("{reason} ({})", code.name()),
    }
}
