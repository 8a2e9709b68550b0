//! Places the guard that keeps Apache Kafka from using the directory. This happens before the first
//! eviction, after which some records are only in the bucket.

use std::sync::atomic::Ordering;

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::remote_guard;
use crate::broker::state::BrokerShard;
use crate::disk::DiskError;
use crate::disk::reserve::Need;
use crate::internals::EngineInternals;

/// Makes the [guard](remote_guard) durable. It then stays at least until the server stops.
///
/// # Errors
/// The directory cannot be written.
pub async fn place_guard(broker: &BrokerShard) -> Result<(), DirectoryError> {
    if broker.shared.log_dir().has_remote_guard.load(Ordering::Acquire) {
        return Ok(());
    }
    let shared = broker.shared.clone();
    broker.engine.spawn_blocking(move || place(shared.log_dir())).await
}

fn place(log_dir: &LogDir) -> Result<(), DirectoryError> {
    let mut loan = log_dir.reserve.loan(Need::Freeing, "the first eviction of a segment");
    while let Err(error) = remote_guard::create(log_dir.path()) {
        if error.disk_error() != Some(DiskError::NoSpace) || !loan.extend() {
            return Err(error);
        }
    }
    log_dir.has_remote_guard.store(true, Ordering::Release);
    Ok(())
}
