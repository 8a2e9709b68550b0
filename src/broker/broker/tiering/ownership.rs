//! Confirms that the server owns its prefix, before it changes an object or evicts a segment, and
//! renews the owner's token.

use std::rc::Rc;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::retry_deadline::RetryDeadline;
use crate::broker::files::remote::ownership::{Claimant, Ownership, OwnershipError, RENEW_EVERY};
use crate::broker::state::{BrokerShard, Shared};
use crate::tiered::Tier;
use crate::tiered::status::Work;

/// All partitions share the outcome of a check for one task interval, and at most for this time.
const SHARED_FOR_MAX: Duration = Duration::from_secs(1);
/// An idle server repeats a failed check or renewal after so many periods. A period is the time for
/// which the outcome of a check is shared.
const RETRY_PERIODS: u32 = 5;
/// The interval between the checks of an idle owner.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(60);

/// Checks the ownership from the server's start on, so that a wrong access key or prefix shows
/// before a segment is due. Only this task renews the token, so no upload or deletion waits for a
/// store that refuses the renewal.
pub(super) async fn watch(broker: Rc<BrokerShard>, tier: Arc<Tier>) {
    let retry_pause = RETRY_PERIODS * period(&tier);
    let mut renewal_retry = RetryDeadline::new(retry_pause, RENEW_EVERY);
    loop {
        let began = Instant::now();
        let pause = if check(&broker, &tier).await.is_err() {
            tier.warnings.end_renewal_failure();
            // The search of a large prefix without an owner must not run all the time.
            retry_pause.max(began.elapsed())
        } else if renewal_retry.is_due(Instant::now()) {
            renew(&broker, &tier, &mut renewal_retry).await
        } else {
            IDLE_CHECK_EVERY
        };
        tokio::time::sleep(pause).await;
    }
}

/// Fails with the reason why the server may only read.
pub(super) async fn check(broker: &BrokerShard, tier: &Arc<Tier>) -> Result<(), OwnershipError> {
    let shared = broker.shared.clone();
    tier.request(move |tier| check_blocking(&shared, tier)).await
}

fn check_blocking(shared: &Shared, tier: &Tier) -> Result<(), OwnershipError> {
    let mut ownership = lock(shared);
    if let Some(outcome) = ownership.recent(period(tier)) {
        return outcome;
    }
    let outcome = ownership.check(claimant(shared, tier));
    match &outcome {
        Ok(()) => tier.status.clear(Work::Ownership, None),
        Err(error) => tier.status.fail(Work::Ownership, None, &error.to_string()),
    }
    outcome
}

/// Renews the token if that is due. Returns the pause until the next check.
async fn renew(broker: &BrokerShard, tier: &Arc<Tier>, retry: &mut RetryDeadline) -> Duration {
    let shared = broker.shared.clone();
    let Err(error) = tier.request(move |tier| renew_blocking(&shared, tier)).await else {
        tier.warnings.end_renewal_failure();
        retry.reset();
        return IDLE_CHECK_EVERY;
    };
    // Another server may have taken the prefix, which is a problem and no mere warning.
    if check(broker, tier).await.is_ok() {
        tier.warnings.note_renewal_failure(&error);
    }
    retry.postpone(Instant::now()).min(IDLE_CHECK_EVERY)
}

fn renew_blocking(shared: &Shared, tier: &Tier) -> Result<(), OwnershipError> {
    let claimant = claimant(shared, tier);
    let Some(next) = lock(shared).begin_renewal(claimant)? else { return Ok(()) };
    // The lock is free during this write, which may take all of the client's attempts.
    let written = next.write(&tier.bucket);
    lock(shared).end_renewal(claimant, written)
}

fn claimant<'a>(shared: &'a Shared, tier: &'a Tier) -> Claimant<'a> {
    Claimant {
        root: shared.log_dir().remote_root(),
        bucket: &tier.bucket,
        cluster_id: &shared.cluster_id,
        is_member: shared.cluster.is_some(),
    }
}

fn lock(shared: &Shared) -> MutexGuard<'_, Ownership> {
    shared.log_dir().remote.ownership.lock().unwrap_or_else(PoisonError::into_inner)
}

fn period(tier: &Tier) -> Duration {
    tier.options.interval.min(SHARED_FOR_MAX)
}
