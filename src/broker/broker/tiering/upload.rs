//! A leader uploads a partition's sealed segments, a few at a time, and adds them to its catalog in
//! order.

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;

use super::adoption::Adoption;
use super::error::TieringError;
use super::{Job, deletion, ownership};
use crate::broker::background::scrubber;
use crate::bucket::BucketError;
use crate::config::Tiering;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::remote::{RemoteSegment, SEGMENTS_MAX};
use crate::internals::PartitionInternals;
use crate::internals::scheduler::Lag;
use crate::log::SegmentInfo;
use crate::shard::now;
use crate::tiered::activity::Change;
use crate::tiered::objects::Objects;
use crate::tiered::pack::{LocalSegment, Unfit};
use crate::tiered::status::{Work, count};
use crate::tiered::{Tier, UPLOADS_MAX};
use crate::units::{Offset, Position, u64_of};

/// The most segments that are uploaded in one round.
const ROUND_SEGMENTS_MAX: usize = 64;

/// The failure of one segment's upload.
enum UploadFailure {
    Local(Unfit),
    Store(BucketError),
}

/// How a round has ended.
#[derive(PartialEq, Eq)]
enum RoundEnd {
    /// Another round can follow at once.
    Progressed,
    /// The log has changed meanwhile, and the next job looks at it again.
    Outdated,
}

/// Uploads until nothing is left.
pub(super) async fn run(job: &Job, adoption: &Adoption) -> Result<(), TieringError> {
    while let Some(first) = next_segment(job, Offset(0)) {
        check_ownership(job).await?;
        let change = Change::Upload(first.base);
        let Some(_uploading) = job.tier.activity.begin(&job.name, change) else { break };
        deletion::enter(job).await;
        adoption.before_upload(job).await?;
        if round(job).await? == RoundEnd::Outdated {
            break;
        }
    }
    Ok(())
}

/// Fails unless this server may change the objects of its prefix.
pub(super) async fn check_ownership(job: &Job) -> Result<(), TieringError> {
    ownership::check(&job.broker, &job.tier).await.map_err(TieringError::NotOwner)
}

/// The first segment from `base` on that this broker is to upload.
fn next_segment(job: &Job, base: Offset) -> Option<SegmentInfo> {
    let uploads = matches!(job.tiering, Tiering::On(_)) && job.partition.leadership().is_some();
    if !uploads || !job.is_current() {
        return None;
    }
    job.look(|log| log.uploadable().find(|segment| base <= segment.base))
}

/// Whether the segment is still the next one to upload. During its upload, retention may delete it,
/// or an eviction may find an earlier segment's object missing.
fn is_still_next(job: &Job, info: SegmentInfo) -> bool {
    next_segment(job, Offset(0)).is_some_and(|next| next.is_still(info))
}

async fn round(job: &Job) -> Result<RoundEnd, TieringError> {
    let listed = job.look(|log| log.catalog().map_or(0, |catalog| catalog.segments.len()));
    let mut segments_left = SEGMENTS_MAX.saturating_sub(listed).min(ROUND_SEGMENTS_MAX);
    if segments_left == 0 {
        return Err(TieringError::CatalogFull);
    }
    let second = next_segment(job, Offset(0)).and_then(|first| next_segment(job, first.next_base));
    if second.is_some() {
        job.lag.set(Lag::outrun(job.partition.cell().meter.read().bytes_in));
    }
    let mut running = FuturesOrdered::new();
    // The first segment is uploaded alone, so that a lasting fault does not upload the later ones
    // again and again.
    let mut running_max = 1;
    let mut next_base = Offset(0);
    let end = loop {
        while running.len() < running_max
            && 0 < segments_left
            && let Some(info) = next_segment(job, next_base)
        {
            running.push_back(async move { (info, upload(job, info).await) });
            next_base = info.next_base;
            segments_left -= 1;
        }
        let Some((info, outcome)) = running.next().await else { break Ok(RoundEnd::Progressed) };
        if !is_still_next(job, info) {
            break Ok(RoundEnd::Outdated);
        }
        let segment = match outcome {
            Ok(segment) => segment,
            Err(UploadFailure::Store(error)) => break Err(error.into()),
            Err(UploadFailure::Local(unfit)) => {
                break mend(job, info, unfit).await.map(|()| RoundEnd::Progressed);
            }
        };
        if !job.change(|log| log.add_remote(&job.name, segment)) {
            break Ok(RoundEnd::Outdated);
        }
        job.tier.status.clear(Work::Upload, Some(&job.name));
        running_max = UPLOADS_MAX;
        if let Err(error) = check_ownership(job).await {
            break Err(error);
        }
    };
    // No upload may outlast the round, because deletions wait only for the round.
    while running.next().await.is_some() {}
    end
}

async fn upload(job: &Job, info: SegmentInfo) -> Result<RemoteSegment, UploadFailure> {
    if let Some(at) = known_damage(job, info) {
        return Err(UploadFailure::Local(Unfit::Damaged(at)));
    }
    let local = job.local_segment(info);
    let segment = job.tier.upload(move |tier| store(tier, &local)).await?;
    let mut lag = job.lag.get();
    lag.advance(info.size.0, job.partition.cell().meter.read().bytes_in);
    job.lag.set(lag);
    Ok(segment)
}

fn known_damage(job: &Job, info: SegmentInfo) -> Option<Position> {
    job.look(|log| {
        let first = log.corrupt_ranges_of(info.base).next()?;
        Some(first.from.at)
    })
}

fn store(tier: &Tier, local: &LocalSegment) -> Result<RemoteSegment, UploadFailure> {
    let packed = local.pack(now()).map_err(UploadFailure::Local)?;
    let objects = Objects { bucket: &tier.bucket, partition: &local.partition };
    // A segment may not fit into the page cache, so the second pass may read the device too.
    let loader = local.loader();
    let pace = |at, bytes| {
        tier.pace(bytes);
        loader.load(&packed.log, at..at + u64_of(bytes));
    };
    objects.put(&packed, &pace).map_err(UploadFailure::Store)?;
    count(&tier.status.uploaded_segments, 1);
    count(&tier.status.uploaded_bytes, local.info.size.0);
    Ok(packed.manifest.segment)
}

/// Has a side file rebuilt, or damage reported. Succeeds if the segment is fit now.
async fn mend(job: &Job, info: SegmentInfo, unfit: Unfit) -> Result<(), TieringError> {
    let file = SegmentFile::new(info.base, FileKind::Log);
    let fault = unfit.to_string();
    match unfit {
        Unfit::Snapshot(bytes) => {
            let stored = job.partition.restore_snapshot(info.next_base, bytes);
            return stored.map_err(|error| TieringError::SnapshotNotRestored {
                file,
                fault,
                error,
            });
        }
        Unfit::Indexes(wrong) => job.change(|log| log.rebuild_indexes(info.base, &wrong)),
        Unfit::Transactions => job.partition.confirm_again(info.base),
        Unfit::Damaged(_) | Unfit::Unreadable(_) => report_damage(job, info).await,
    }
    Err(TieringError::UnfitSegment { file, fault })
}

/// Reports the damage as the scrubber does, so that reads go around it or the replica is healed.
async fn report_damage(job: &Job, info: SegmentInfo) {
    if known_damage(job, info).is_some() {
        return;
    }
    let find = job.look(|log| {
        scrubber::damage_finder(log, info, job.broker.shared.log_dir().storage.scheduler.clone())
    });
    let findings = job.tier.upload(move |_| find()).await;
    if is_still_next(job, info) {
        for finding in findings {
            drop(job.partition.report(finding));
        }
    }
}
