//! Deletes the local segments that have outlived the local retention. Their objects are checked
//! just before, because the upload may be long ago, or another broker's.

use std::cell::Cell;
use std::time::Instant;

use futures_util::future::join_all;

use super::adoption::Adoption;
use super::disk_space::crowded_end;
use super::error::TieringError;
use super::upload::check_ownership;
use super::{Job, has_evicted, replicas};
use crate::config::Tiering;
use crate::format::remote::Span;
use crate::internals::PartitionInternals;
use crate::log::{PartitionLog, SegmentInfo};
use crate::shard::now;
use crate::tiered::objects::{ObjectError, Objects};
use crate::tiered::status::count;
use crate::tiered::{REQUESTS_MAX, Tier};
use crate::units::{Offset, u64_of};

/// While a follower catches up, its leader evicts only once in so many intervals. Each eviction may
/// take the follower's next records, and make it restart from the bucket again.
const POSTPONED_INTERVALS_MAX: u32 = 120;

/// Evicts the segments that are due now. `postponed_since` is when the wait for a follower began.
pub(super) async fn run(
    job: &Job,
    adoption: &Adoption,
    postponed_since: &Cell<Option<Instant>>,
) -> Result<(), TieringError> {
    // Some programs leave empty folders out when they copy a directory.
    if has_evicted(&job.partition) {
        super::place_guard(&job.broker).await?;
    }
    let Tiering::On(retention) = job.tiering else {
        return if has_evicted(&job.partition) { replicas::check(job) } else { Ok(()) };
    };
    replicas::check(job)?;
    let expired_end = job.look(|log| log.locally_expired_end(retention, now()));
    let due = expired_end.max(crowded_end(job));
    let since = postponed_since.get().unwrap_or_else(Instant::now);
    let may_postpone = since.elapsed() < job.tier.options.interval * POSTPONED_INTERVALS_MAX;
    if may_postpone && replicas::has_follower_catching_up(job) {
        postponed_since.set(Some(since));
        return evict_before(job, crowded_end(job)).await;
    }
    evict_before(job, due).await?;
    postponed_since.set(None);
    adoption.follow(job, due).await
}

async fn evict_before(job: &Job, due: Offset) -> Result<(), TieringError> {
    while job.is_current()
        && let Some(end) = job.look(|log| next_end(log, due))
    {
        check_ownership(job).await?;
        restore_snapshots(job, end).await?;
        let spans = job.look(|log| spans_before(log, end));
        super::place_guard(&job.broker).await?;
        let outcomes = join_all(spans.iter().map(|span| check(job, *span))).await;
        if !job.is_current() || spans != job.look(|log| spans_before(log, end)) {
            break;
        }
        replicas::check(job)?;
        for (span, outcome) in spans.iter().zip(outcomes) {
            if let Err(error) = outcome {
                evict_checked(job, span.segment.base);
                return Err(after_failed_check(job, span.segment.base, error));
            }
        }
        evict_checked(job, end);
    }
    Ok(())
}

fn evict_checked(job: &Job, checked_end: Offset) {
    let segments = job.partition.evict(checked_end);
    count(&job.tier.status.evicted_segments, u64_of(segments));
}

/// Has the segments from `base` on uploaded again, if their objects are damaged and the local
/// copies are intact.
fn after_failed_check(job: &Job, base: Offset, error: ObjectError) -> TieringError {
    if let ObjectError::Store(error) = error {
        return error.into();
    }
    // Another upload would replace intact objects with damaged segments.
    if !job.look(|log| log.is_complete_from(base)) {
        return TieringError::BothCopiesDamaged(error);
    }
    job.change(|log| log.forget_remote_from(base));
    TieringError::ObjectDamaged(error)
}

/// The snapshot at the local start is all that recovery knows of the earlier records, so a lost one
/// is rebuilt while those are still on the disk.
async fn restore_snapshots(job: &Job, end: Offset) -> Result<(), TieringError> {
    let leaving: Vec<SegmentInfo> =
        job.look(|log| log.segments().take_while(|segment| segment.base < end).collect());
    for info in leaving {
        let local = job.local_segment(info);
        let rebuilt = job.tier.request(move |_| local.rebuild_lost_snapshot(now())).await;
        if let Some(bytes) = rebuilt
            && job.is_current()
        {
            job.partition.restore_snapshot(info.next_base, bytes)?;
        }
    }
    Ok(())
}

/// The end of the next few segments to evict.
fn next_end(log: &PartitionLog, due: Offset) -> Option<Offset> {
    let limit = match log.segments().nth(REQUESTS_MAX) {
        Some(first_left) => first_left.base.min(due),
        None => due,
    };
    log.evictable_end(limit)
}

/// The spans that have the local offsets before `end`.
fn spans_before(log: &PartitionLog, end: Offset) -> Vec<Span> {
    let Some(catalog) = log.catalog() else { return Vec::new() };
    let spans = catalog.spans_from(log.local_start());
    spans.take_while(|span| span.segment.base < end).collect()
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
