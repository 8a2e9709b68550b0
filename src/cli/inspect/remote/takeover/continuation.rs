//! Finds the segments in the bucket that continue a local log.
//!
//! A server that was restored without a takeover has assigned offsets a second time, so the bucket
//! may have several *histories*: different records at the same offsets. Two facts tell them apart.
//! Histories that differ never agree again, so one shared batch proves that all earlier ones are
//! shared. And a prefix has one owner at a time, so the uploads of one history all precede those of
//! the next.

use std::collections::VecDeque;
use std::ops::Range;

use super::bare_logs::Segments;
use super::listing::Listing;
use super::local_log::{LocalEnd, LocalLog};
use super::origin::{BackedUp, Origin};
use crate::bucket::BucketError;
use crate::format::remote::{IndexPart, Manifest, RemoteSegment};
use crate::inspect::remote::{READS_MAX, RemoteError};
use crate::internals::parallel;
use crate::log::replication::epochs::LeaderEpochs;
use crate::sorting::DynSort;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{LeaderEpoch, Offset, Timestamp};

/// The number of segments before the catalog's last one whose manifests are read too. A key does
/// not tell where its segment ends, and another history or replica may have rolled elsewhere.
const EARLIER_SEGMENTS: usize = 4;

/// The result of comparing a log with the bucket.
pub(super) enum Finding {
    /// The bucket has no later records of this log.
    Nothing,
    Reused(Reused),
    Newer(Continuation),
}

/// The bucket goes further than the log, but the log has gained other records since its restore.
#[derive(Debug, thiserror::Error)]
#[error(
    "the bucket has records up to offset {last} that are newer than the backup, but the server has \
     used the offsets from {from} on again; to read them, restore that backup into another \
     directory, and run `uringlog remote take-over` there"
)]
pub(super) struct Reused {
    from: Offset,
    last: Offset,
}

/// The segments from the end of the catalog on.
pub(super) struct Continuation {
    /// Oldest first, and never empty. Each ends after the previous one, and there may be gaps.
    pub manifests: Vec<Manifest>,
    pub local_end: LocalEnd,
    /// The highest log start that the directory or the bucket knows.
    pub log_start: Offset,
    /// The first offset at which the later of two histories was chosen.
    pub fork: Option<Offset>,
    /// The highest leader epoch of any history.
    pub highest_epoch: LeaderEpoch,
}

/// The relation of a segment to the local log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Shares,
    Differs,
    /// The two have no offset in common, or a batch cannot be read.
    Unknown,
}

struct Compared {
    manifest: Manifest,
    relation: Relation,
}

/// The segments of one history.
#[derive(Default)]
struct Chain {
    manifests: Vec<Manifest>,
    fork: Option<Offset>,
}

impl Continuation {
    /// The number of readable offsets after the local log.
    pub fn records(&self) -> u64 {
        let mut counted_end = self.local_end.offset.max(self.log_start);
        let mut count = 0;
        for Manifest { segment, .. } in &self.manifests {
            count += segment.end.0.saturating_sub(segment.base.max(counted_end).0);
            counted_end = counted_end.max(segment.end);
        }
        count
    }

    pub fn last(&self) -> &Manifest {
        self.manifests.last().expect("a continuation has a segment")
    }
}

pub(super) fn find(
    segments: Segments<'_>,
    listing: &Listing,
    local: &LocalLog,
    origin: &Origin,
) -> Result<Finding, RemoteError> {
    let objects = segments.objects;
    let mut manifests = read_manifests(objects, listing, local)?;
    segments.describe(&listing.logs(objects.partition), local, &mut manifests)?;
    manifests.dyn_sort_by(|one, other| one.segment.base.cmp(&other.segment.base));
    let ends = manifests.iter().map(|manifest| manifest.segment.end);
    let bucket_end = ends.max().unwrap_or_default();
    // This spares most partitions the reading of their last segment.
    if bucket_end <= local.last_base().max(local.start) {
        return Ok(Finding::Nothing);
    }
    let local_end = local.end()?;
    let end = local_end.offset;
    if bucket_end <= end {
        return Ok(Finding::Nothing);
    }
    let epochs = manifests.iter().flat_map(|manifest| &manifest.epochs);
    let highest_epoch = epochs.map(|entry| entry.epoch).max().unwrap_or(LeaderEpoch(0));
    let from = local.listed_end().min(end);
    let mut compared = Vec::new();
    for manifest in manifests.into_iter().filter(|manifest| from <= manifest.segment.end) {
        let relation = compare(segments, local, end, &manifest.segment)?;
        compared.push(Compared { manifest, relation });
    }
    let backed_up = origin.backed_up(objects.partition);
    let Some(period) = period_of_history(&compared, local, end, backed_up) else {
        let from = backed_up.map_or(end, |backup| backup.log_end);
        let reused = Reused { from, last: Offset(bucket_end.0 - 1) };
        return Ok(if from < end { Finding::Reused(reused) } else { Finding::Nothing });
    };
    compared.retain(|Compared { manifest, relation }| match relation {
        Relation::Shares => true,
        Relation::Differs => false,
        Relation::Unknown => manifest.segment.end <= end || period.contains(&manifest.uploaded),
    });
    let candidates = compared.into_iter().map(|compared| compared.manifest).collect();
    let Chain { manifests, fork } = chain(segments, candidates, from)?;
    let known_end = end.max(local.start);
    if manifests.last().is_none_or(|last| last.segment.end <= known_end) {
        return Ok(Finding::Nothing);
    }
    let log_start = log_start(objects, local, &manifests)?;
    Ok(Finding::Newer(Continuation { manifests, local_end, log_start, fork, highest_epoch }))
}

/// Reads the intact manifests from the catalog's last segment on, by base offset.
fn read_manifests(
    objects: Objects<'_>,
    listing: &Listing,
    local: &LocalLog,
) -> Result<Vec<Manifest>, BucketError> {
    let names = listing.manifests(objects.partition);
    let listed_end = local.listed_end().min(local.last_base());
    let earlier = names.partition_point(|name| name.base < listed_end);
    let wanted = &names[earlier.saturating_sub(1 + EARLIER_SEGMENTS)..];
    // A single corrupted response must not hide a segment, so a failed read is repeated.
    let read = parallel::try_map(wanted.iter(), READS_MAX, |name| {
        match objects.manifest(*name).or_else(|_| objects.manifest(*name)) {
            Ok(manifest) => Ok(Some(manifest)),
            Err(ObjectError::Damaged(..)) => Ok(None),
            Err(ObjectError::Store(error)) => Err(error),
        }
    })?;
    Ok(read.into_iter().flatten().collect())
}

/// Compares the last batch that a segment and the log, which ends at `end`, both have.
fn compare(
    segments: Segments<'_>,
    local: &LocalLog,
    end: Offset,
    segment: &RemoteSegment,
) -> Result<Relation, RemoteError> {
    if end <= segment.base {
        return Ok(Relation::Unknown);
    }
    let mut listed = local.catalog.iter().flat_map(|catalog| &catalog.segments);
    if segment.end <= local.listed_end() && listed.any(|own| own == segment) {
        return Ok(Relation::Shares);
    }
    let offset = Offset(segment.end.min(end).0 - 1);
    let Some(own) = local.batch_from(segments.objects, offset)? else {
        return Ok(Relation::Unknown);
    };
    Ok(match segments.batch_from(segment, offset)? {
        Some(uploaded) if uploaded == own => Relation::Shares,
        Some(_) => Relation::Differs,
        None => Relation::Unknown,
    })
}

/// The time in which the log's own history was uploaded. Returns `None` if the segments after `end`
/// belong to another history.
fn period_of_history(
    compared: &[Compared],
    local: &LocalLog,
    end: Offset,
    backed_up: Option<BackedUp>,
) -> Option<Range<Timestamp>> {
    let upload_times = |relation: Relation, reached: Offset| {
        let related = compared.iter().filter(move |other| other.relation == relation);
        let reaching = related.filter(move |other| reached <= other.manifest.segment.end);
        reaching.map(|other| other.manifest.uploaded)
    };
    let mut period = Timestamp(i64::MIN)..Timestamp(i64::MAX);
    let Some(own_time) = upload_times(Relation::Shares, end).min() else {
        let restored_end = backed_up.map_or(local.start, |backup| backup.log_end);
        if restored_end < end || upload_times(Relation::Differs, end).next().is_some() {
            return None;
        }
        // A segment with a record that the backup lacks was uploaded after the backup.
        period.start = backed_up.map_or(period.start, |backup| backup.time);
        return Some(period);
    };
    for other_time in upload_times(Relation::Differs, Offset(0)) {
        if other_time < own_time {
            period.start = own_time;
        } else {
            period.end = period.end.min(other_time);
        }
    }
    Some(period)
}

/// Chains the candidates, which are sorted by base offset, from the offset `end` on. Where two
/// histories part, the chain follows the later one.
fn chain(
    segments: Segments<'_>,
    mut candidates: VecDeque<Manifest>,
    mut end: Offset,
) -> Result<Chain, RemoteError> {
    let mut chain = Chain::default();
    let mut not_before = Timestamp(i64::MIN);
    let mut reaching = Vec::new();
    loop {
        let count = candidates.partition_point(|manifest| manifest.segment.base <= end);
        reaching.extend(candidates.drain(..count));
        reaching.retain(|manifest| end < manifest.segment.end && not_before <= manifest.uploaded);
        let Some(newest) = reaching.iter().max_by_key(|manifest| manifest.uploaded) else {
            let Some(after_gap) = candidates.front() else { return Ok(chain) };
            end = after_gap.segment.base;
            continue;
        };
        // A longer segment could reach beyond the place at which the histories part.
        let mut shortest = newest;
        let mut has_rival = false;
        for other in &reaching {
            if !have_same_records(segments, &newest.segment, &other.segment)? {
                has_rival = true;
            } else if other.segment.end < shortest.segment.end {
                shortest = other;
            }
        }
        if has_rival {
            not_before = shortest.uploaded;
            chain.fork.get_or_insert(end);
        }
        end = shortest.segment.end;
        chain.manifests.push(shortest.clone());
    }
}

/// Compares the last batch that two overlapping segments both have.
fn have_same_records(
    segments: Segments<'_>,
    one: &RemoteSegment,
    other: &RemoteSegment,
) -> Result<bool, RemoteError> {
    if one.id.log == other.id.log {
        return Ok(true);
    }
    let offset = Offset(one.end.min(other.end).0 - 1);
    let batch = segments.batch_from(one, offset)?;
    Ok(batch.is_some() && batch == segments.batch_from(other, offset)?)
}

fn log_start(
    objects: Objects<'_>,
    local: &LocalLog,
    manifests: &[Manifest],
) -> Result<Offset, BucketError> {
    let uploaded = manifests.iter().map(|manifest| &manifest.segment);
    // The epochs of a log that begins with messages of the old formats start after the log does,
    // so only epochs that start later than the folder's show a deletion.
    Ok(match last_known_start(objects, uploaded)? {
        Some(start) if local.epochs_start < Some(start) => start.max(local.start),
        Some(_) | None => local.start,
    })
}

/// The log start at the upload of the last one of these segments whose `.indexes` tells it.
pub(super) fn last_known_start<'a>(
    objects: Objects<'_>,
    segments: impl DoubleEndedIterator<Item = &'a RemoteSegment>,
) -> Result<Option<Offset>, BucketError> {
    for segment in segments.rev() {
        if let Some(start) = first_epoch_start(objects, segment)? {
            return Ok(Some(start));
        }
    }
    Ok(None)
}

/// Returns the log start at the time of a segment's upload, which is where the leader epochs in its
/// `.indexes` begin.
pub fn first_epoch_start(
    objects: Objects<'_>,
    segment: &RemoteSegment,
) -> Result<Option<Offset>, BucketError> {
    let epochs = match objects.index_part(segment, IndexPart::Epochs) {
        Ok(text) => LeaderEpochs::from_text(&text).unwrap_or_default(),
        Err(ObjectError::Damaged(..)) => return Ok(None),
        Err(ObjectError::Store(error)) => return Err(error),
    };
    let start = epochs.entries().first().map(|first| first.start);
    Ok(start.filter(|start| *start < segment.end))
}
