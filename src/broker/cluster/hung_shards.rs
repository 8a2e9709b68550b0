//! Heartbeats go on while a shard hangs, so the controller would never fence the node for it.

use std::time::Duration;

use crate::broker::cluster::fault::ClusterFault;
use crate::shard::Watchdog;

/// Returns when a shard has given no sign of life for a whole session.
///
/// It counts its own looks, not the time: after a pause of the whole process every shard has been
/// silent for long, and none of them hangs.
pub(super) async fn watch(watchdogs: &[Watchdog], session_ms: u64) -> ClusterFault {
    let mut silences = vec![Duration::ZERO; watchdogs.len()];
    loop {
        tokio::time::sleep(Watchdog::EVERY).await;
        for (shard, (watchdog, silence)) in watchdogs.iter().zip(&mut silences).enumerate() {
            *silence = watchdog.silence().min(*silence + Watchdog::EVERY);
            if Duration::from_millis(session_ms).max(4 * Watchdog::EVERY) < *silence {
                return ClusterFault::HungShard { shard, ms: session_ms };
            }
        }
    }
}
