//! A leader uploads a partition's sealed segments, a few at a time, and lists them in order.

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;

use super::adoption::Adoption;
use super::{Job, deletion, ownership};
use crate::broker::background::scrubber;
use crate::bucket::BucketError;
use crate::config::Tiering;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::remote::{RemoteSegment, SEGMENTS_MAX};
use crate::internals::PartitionInternals;
use crate::log::SegmentInfo;
use crate::shard::now;
use crate::tiered::activity::Change;
use crate::tiered::objects::Objects;
use crate::tiered::pack::{LocalSegment, Unfit};
use crate::tiered::status::{Work, count};
use crate::tiered::{Tier, UPLOADS_MAX};
use crate::units::Offset;

/// The most segments that are uploaded in one round.
const ROUND_SEGMENTS_MAX: usize = 64;

enum Failure {
    Local(Unfit),
    Store(BucketError),
}

/// Uploads until nothing is left.
pub(super) async fn run(job: &Job, adoption: &Adoption) -> Result<(), String> {
    while let Some(first) = next(job, Offset(0)) {
        ownership::check(&job.broker, &job.tier).await?;
        let Some(_uploading) = job.tier.activity.begin(&job.name, Change::Upload(first.base))
        else {
            break;
        };
        deletion::enter(&job.broker, &job.tier, &job.name).await;
        adoption.before_upload(job).await?;
        if !round(job).await? {
            break;
        }
    }
    Ok(())
}

/// The first segment from `base` on that this broker is to upload.
fn next(job: &Job, base: Offset) -> Option<SegmentInfo> {
    let segment = job.look(|log| log.uploadable().find(|it| base <= it.base))?;
    let uploads = matches!(job.tiering, Tiering::On(_));
    (uploads && job.partition.leadership().is_some() && job.is_current()).then_some(segment)
}

/// Returns whether another round can follow at once.
async fn round(job: &Job) -> Result<bool, String> {
    let listed = job.look(|log| log.catalog().map_or(0, |it| it.segments.len()));
    let mut left = SEGMENTS_MAX.saturating_sub(listed).min(ROUND_SEGMENTS_MAX);
    if left == 0 {
        return Err(format!(
            "the bucket has {SEGMENTS_MAX} segments of this partition, which is the limit; lower \
             the topic's retention and raise its segment.bytes"
        ));
    }
    // The first goes alone, so that a lasting fault does not upload the later ones again and again.
    let (mut running, mut width, mut base) = (FuturesOrdered::new(), 1, Offset(0));
    loop {
        while running.len() < width
            && 0 < left
            && let Some(info) = next(job, base)
        {
            running.push_back(async move { (info, upload(job, info).await) });
            (base, left) = (info.next_base, left - 1);
        }
        let Some((info, outcome)) = running.next().await else { return Ok(true) };
        // Retention may have taken the segment, or an eviction may have found an object missing.
        let is_next = next(job, Offset(0)).is_some_and(|it| it.is_still(info));
        let goes_on = match outcome {
            _ if !is_next => Ok(false),
            Ok(segment) if job.change(|log| log.add_remote(&job.name, segment)) => {
                job.tier.status.clear(Work::Upload, Some(&job.name));
                width = UPLOADS_MAX;
                let Err(why) = ownership::check(&job.broker, &job.tier).await else { continue };
                Err(why)
            }
            Ok(_) => Ok(false),
            Err(Failure::Store(error)) => Err(error.to_string()),
            Err(Failure::Local(unfit)) => mend(job, info, unfit).await.map(|()| true),
        };
        while running.next().await.is_some() {}
        return goes_on;
    }
}

async fn upload(job: &Job, info: SegmentInfo) -> Result<RemoteSegment, Failure> {
    if let Some(at) = job.look(|log| log.corrupt_ranges_of(info.base).next().map(|it| it.from.at)) {
        return Err(Failure::Local(Unfit::Damaged(at)));
    }
    let local = job.local_segment(info);
    job.tier.upload(move |tier| store(tier, &local)).await
}

fn store(tier: &Tier, local: &LocalSegment) -> Result<RemoteSegment, Failure> {
    let packed = local.pack(now()).map_err(Failure::Local)?;
    let objects = Objects { bucket: &tier.bucket, partition: &local.partition };
    objects.put(&packed, &|bytes| tier.pace(bytes)).map_err(Failure::Store)?;
    count(&tier.status.uploaded_segments, 1);
    count(&tier.status.uploaded_bytes, local.info.size.0);
    Ok(packed.manifest.segment)
}

/// Has a side file rebuilt, or damage reported. Succeeds if the segment is fit now.
async fn mend(job: &Job, info: SegmentInfo, unfit: Unfit) -> Result<(), String> {
    let message = format!("{} {unfit}", SegmentFile::new(info.base, FileKind::Log));
    match unfit {
        Unfit::Snapshot(bytes) => {
            let stored = job.partition.restore_snapshot(info.next_base, bytes);
            return stored.map_err(|error| format!("{message}: {error}"));
        }
        Unfit::Indexes(wrong) => job.change(|log| log.rebuild_indexes(info.base, &wrong)),
        Unfit::Transactions => job.partition.confirm_again(info.base),
        Unfit::Damaged(_) | Unfit::Unreadable(_) => report_damage(job, info).await,
    }
    Err(message)
}

/// Reports the damage as the scrubber does, so that reads go around it or the replica is healed.
async fn report_damage(job: &Job, info: SegmentInfo) {
    if job.look(|log| log.corrupt_ranges_of(info.base).next().is_some()) {
        return;
    }
    let find = job.look(|log| scrubber::damage_finder(log, info));
    let findings = job.tier.upload(move |_| find()).await;
    if next(job, Offset(0)).is_some_and(|it| it.is_still(info)) {
        findings.into_iter().for_each(|it| drop(job.partition.report(it)));
    }
}
