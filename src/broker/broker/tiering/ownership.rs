//! Confirms that the server owns its prefix, before it changes an object or evicts a segment.

use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use crate::broker::files::remote::ownership::Claimant;
use crate::broker::state::{BrokerShard, Shared};
use crate::tiered::Tier;
use crate::tiered::status::Work;

/// All partitions share the outcome of a check for one task interval, and at most for this time.
const SHARED_FOR_MAX: Duration = Duration::from_secs(1);
/// An idle owner checks after so many of those periods.
const IDLE_PERIODS: u32 = 60;
/// An idle server repeats a failed check after so many of them.
const RETRY_PERIODS: u32 = 5;

/// Checks from the start on, so that a wrong key or prefix shows before a segment is due.
pub(super) async fn watch(broker: Rc<BrokerShard>, tier: Arc<Tier>) {
    loop {
        let began = Instant::now();
        let periods = check(&broker, &tier).await.map_or(RETRY_PERIODS, |()| IDLE_PERIODS);
        // The search of a large prefix without an owner must not run all the time.
        tokio::time::sleep((periods * period(&tier)).max(began.elapsed())).await;
    }
}

/// Fails with the reason why the server may only read.
pub(super) async fn check(broker: &BrokerShard, tier: &Arc<Tier>) -> Result<(), String> {
    let shared = broker.shared.clone();
    tier.request(move |tier| check_blocking(&shared, tier)).await
}

/// Like [`check`], for a thread of the [`Tier`].
pub(super) fn check_blocking(shared: &Shared, tier: &Tier) -> Result<(), String> {
    let log_dir = shared.log_dir();
    let mut ownership = log_dir.remote.ownership.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(outcome) = ownership.recent(period(tier)) {
        return outcome;
    }
    let outcome = ownership.check(Claimant {
        root: log_dir.remote_root(),
        bucket: &tier.bucket,
        cluster_id: &shared.cluster_id,
        is_member: shared.cluster.is_some(),
    });
    match &outcome {
        Ok(()) => tier.status.clear(Work::Ownership, None),
        Err(message) => tier.status.fail(Work::Ownership, None, message),
    }
    outcome
}

fn period(tier: &Tier) -> Duration {
    tier.options.interval.min(SHARED_FOR_MAX)
}
