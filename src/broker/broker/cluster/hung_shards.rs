//! Detects shards that hang. Heartbeats go on while a shard or its disk hangs, so the controller
//! would never fence the node by itself.

use std::time::Duration;

use crate::broker::cluster::agent::Agent;
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::hung_disk::DiskWatch;
use crate::broker::state::Shared;
use crate::replica::hung_disk::CHECK_EVERY_MS;
use crate::shard::Watchdog;

// The disk is checked once for each beat of the shards' watchdogs.
const _: () = assert!(Watchdog::EVERY.abs_diff(Duration::from_millis(CHECK_EVERY_MS)).is_zero());

/// Watches the disk, and returns when a shard has been silent for a whole session timeout although
/// the disk was responding.
///
/// A shard's silence is measured by counting checks, not by the clock. After a pause of the whole
/// process, every shard has been silent for long, although none of them hangs.
pub(super) async fn watch(agent: &Agent, shared: &Shared) -> ClusterFault {
    let watchdogs = &shared.watchdogs;
    let session_ms = agent.config.session_timeout_ms;
    // The lower bound leaves time for the first probe of the disk.
    let silence_max = Duration::from_millis(session_ms).max(8 * Watchdog::EVERY);
    let mut silences = vec![Duration::ZERO; watchdogs.len()];
    let mut disk = DiskWatch::new(agent, shared).await;
    loop {
        tokio::time::sleep(Watchdog::EVERY).await;
        let is_disk_responsive = disk.check();
        let step = if is_disk_responsive { Watchdog::EVERY } else { Duration::ZERO };
        for (shard, watchdog) in watchdogs.iter().enumerate() {
            silences[shard] = watchdog.silence().min(silences[shard] + step);
            if silence_max < silences[shard] {
                return ClusterFault::HungShard { shard, ms: session_ms };
            }
        }
    }
}
