//! Deletes the local segments that have outlived the local retention. Their objects are checked
//! just before, because the upload may be long ago, or another broker's.

use std::cell::Cell;
use std::time::Instant;

use futures_util::future::join_all;

use super::adoption::Adoption;
use super::disk_space::crowded_end;
use super::{Job, has_evicted, replicas};
use crate::config::Tiering;
use crate::format::remote::Span;
use crate::internals::PartitionInternals;
use crate::log::PartitionLog;
use crate::shard::now;
use crate::tiered::objects::{ObjectError, Objects};
use crate::tiered::status::count;
use crate::tiered::{REQUESTS_MAX, Tier};
use crate::units::{Offset, u64_of};

/// While a follower catches up, its leader evicts only once in so many intervals. Each eviction may
/// take the follower's next records, and make it restart from the bucket again.
const HOLD_INTERVALS_MAX: u32 = 120;

/// Evicts the segments that are due now. `held_since` is when the wait for a follower began.
pub(super) async fn run(
    job: &Job,
    adoption: &Adoption,
    held_since: &Cell<Option<Instant>>,
) -> Result<(), String> {
    // Some programs leave empty folders out when they copy a directory.
    if has_evicted(&job.partition) {
        super::place_guard(&job.broker).await?;
    }
    let Tiering::On(retention) = job.tiering else {
        return if has_evicted(&job.partition) { replicas::check(job) } else { Ok(()) };
    };
    replicas::check(job)?;
    let due = job.look(|log| log.locally_expired_end(retention, now())).max(crowded_end(job));
    let since = held_since.get().unwrap_or_else(Instant::now);
    let may_hold = since.elapsed() < job.tier.options.interval * HOLD_INTERVALS_MAX;
    if may_hold && replicas::has_follower_catching_up(job) {
        held_since.set(Some(since));
        return evict_before(job, crowded_end(job)).await;
    }
    evict_before(job, due).await?;
    held_since.set(None);
    adoption.follow(job, due).await
}

async fn evict_before(job: &Job, due: Offset) -> Result<(), String> {
    while let Some(end) = job.look(|log| next_end(log, due)).filter(|_| job.is_current()) {
        super::ownership::check(&job.broker, &job.tier).await?;
        restore_snapshots(job, end).await?;
        let spans = job.look(|log| spans_before(log, end));
        super::place_guard(&job.broker).await?;
        let outcomes = join_all(spans.iter().map(|span| check(job, *span))).await;
        if !job.is_current() || spans != job.look(|log| spans_before(log, end)) {
            break;
        }
        replicas::check(job)?;
        let failed = spans.iter().zip(outcomes).find_map(|(span, it)| Some((span, it.err()?)));
        let checked_end = failed.as_ref().map_or(end, |(span, _)| span.segment.base);
        count(&job.tier.status.evicted_segments, u64_of(job.partition.evict(checked_end)));
        match failed {
            None => {}
            Some((_, ObjectError::Store(error))) => return Err(error.to_string()),
            // Another upload would replace intact objects with damaged segments.
            Some((_, error)) if !job.look(|log| log.is_complete_from(checked_end)) => {
                return Err(format!(
                    "{error}, and a local segment is damaged too; put the object back, or stop the \
                     server and run `uringlog remote download` on its directory"
                ));
            }
            Some((_, error @ ObjectError::Damaged(..))) => {
                job.change(|log| log.forget_remote_from(checked_end));
                return Err(format!(
                    "{error}; the leader uploads it again from its disk. Check that no other \
                     program or lifecycle rule changes this prefix"
                ));
            }
        }
    }
    Ok(())
}

/// The snapshot at the local start is all that recovery knows of the earlier records, so a lost one
/// is rebuilt while those are still on the disk.
async fn restore_snapshots(job: &Job, end: Offset) -> Result<(), String> {
    for info in job.look(|log| Vec::from_iter(log.segments().take_while(|it| it.base < end))) {
        let local = job.local_segment(info);
        let rebuilt = job.tier.request(move |_| local.rebuild_lost_snapshot(now())).await;
        if let Some(bytes) = rebuilt.filter(|_| job.is_current()) {
            job.partition.restore_snapshot(info.next_base, bytes).map_err(|it| it.to_string())?;
        }
    }
    Ok(())
}

/// The end of the next few segments to evict.
fn next_end(log: &PartitionLog, due: Offset) -> Option<Offset> {
    log.evictable_end(log.segments().nth(REQUESTS_MAX).map_or(due, |it| it.base.min(due)))
}

/// The spans that have the local offsets before `end`.
fn spans_before(log: &PartitionLog, end: Offset) -> Vec<Span> {
    let spans = log.catalog().into_iter().flat_map(|it| it.spans_from(log.local_start()));
    spans.take_while(|it| it.segment.base < end).collect()
}

async fn check(job: &Job, span: Span) -> Result<(), ObjectError> {
    let partition = job.name.clone();
    let check = move |tier: &Tier| {
        let objects = Objects { bucket: &tier.bucket, partition: &partition };
        objects.check(&span.segment)?;
        objects.check_readable(&span.segment)
    };
    job.tier.request(check).await
}
