//! Heartbeats go on while a shard or its disk hangs, so the controller would never fence the node.

use std::time::Duration;

use crate::broker::cluster::agent::Agent;
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::hung_disk::DiskWatch;
use crate::broker::state::Shared;
use crate::replica::hung_disk::CHECK_EVERY_MS;
use crate::shard::Watchdog;

const _: () = assert!(Watchdog::EVERY.abs_diff(Duration::from_millis(CHECK_EVERY_MS)).is_zero());

/// Watches the disk, and returns when a shard has given no sign of life for a whole session in
/// which the disk has answered.
///
/// It counts its own looks, not the time: after a pause of the whole process every shard has been
/// silent for long, and none of them hangs.
pub(super) async fn watch(agent: &Agent, shared: &Shared) -> ClusterFault {
    let watchdogs = &shared.watchdogs;
    let session_ms = agent.config.session_timeout_ms;
    let mut silences = vec![Duration::ZERO; watchdogs.len()];
    let mut disk = DiskWatch::new(agent, shared).await;
    loop {
        tokio::time::sleep(Watchdog::EVERY).await;
        let step = if disk.check() { Watchdog::EVERY } else { Duration::ZERO };
        for (shard, (watchdog, silence)) in watchdogs.iter().zip(&mut silences).enumerate() {
            *silence = watchdog.silence().min(*silence + step);
            // The lower bound leaves time for the first probe.
            if Duration::from_millis(session_ms).max(8 * Watchdog::EVERY) < *silence {
                return ClusterFault::HungShard { shard, ms: session_ms };
            }
        }
    }
}
