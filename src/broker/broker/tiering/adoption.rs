//! A replica *adopts* the segments that other brokers have uploaded: it lists them in its own
//! catalog. A follower does so before it can evict, and a new leader before it uploads.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Instant;

use super::Job;
use crate::bucket::{BucketError, Object};
use crate::format::remote::{Manifest, SegmentId, Span};
use crate::format::stored;
use crate::log::PartitionLog;
use crate::log::epochs::LeaderEpochs;
use crate::replica::remote::{before_gap, contradict, cover};
use crate::tiered::candidates::Candidates;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{ByteCount, LeaderEpoch, Offset};

/// The most segments that one search adopts.
const SEARCH_SEGMENTS_MAX: usize = 64;
/// A follower's pause after a search in vain doubles up to so many intervals.
const PAUSE_INTERVALS_MAX: u32 = 64;
/// A follower reports a problem after it has been overdue for so many intervals.
const OVERDUE_INTERVALS_MAX: u32 = 300;
/// After so many searches in vain, and at each doubling, an overdue follower lists all segments.
const MISSES_BEFORE_FULL_LISTING: u32 = 8;

/// The progress of one partition's adoption.
#[derive(Default)]
pub(super) struct Adoption {
    /// The epoch in which this broker, as the leader, has adopted all that there was.
    led_in: Cell<Option<LeaderEpoch>>,
    wait: RefCell<Option<Wait>>,
}

/// A follower's wait for the segment that continues its catalog.
struct Wait {
    /// The end of the catalog.
    at: Offset,
    misses: u32,
    not_before: Instant,
    overdue_since: Option<Instant>,
    /// The store's error, if the last search has failed.
    failure: Option<String>,
}

/// The input of one search.
#[derive(Clone)]
struct Search {
    /// The committed offsets after the catalog.
    offsets: Range<Offset>,
    /// The base offsets to list.
    bases: Range<Offset>,
    epochs: LeaderEpochs,
    /// The segments that the catalog has up to their ends, and those of another history.
    excluded: Vec<SegmentId>,
}

impl Adoption {
    /// Spares a new leader the upload of records that its predecessor has uploaded.
    pub async fn before_upload(&self, job: &Job) -> Result<(), String> {
        let epoch = job.partition.leadership();
        if job.broker.is_member() && self.led_in.get() != epoch {
            while adopt(job, false).await? {}
            self.led_in.set(epoch);
        }
        Ok(())
    }

    /// Whether a follower's pause between two searches is over.
    pub fn is_search_due(&self, now: Instant) -> bool {
        self.wait.borrow().as_ref().is_none_or(|wait| wait.not_before <= now)
    }

    /// Looks for the leader's uploads, if a follower has sealed segments that its catalog lacks.
    /// The segments before `due` have outlived the local retention.
    pub async fn follow(&self, job: &Job, due: Offset) -> Result<(), String> {
        let earlier = self.wait.take();
        if job.partition.leadership().is_some() || job.look(|log| log.uploadable().next().is_none())
        {
            return Ok(());
        }
        let (at, time) = (job.look(PartitionLog::uploaded_end), Instant::now());
        let first = Wait { at, misses: 0, not_before: time, overdue_since: None, failure: None };
        let mut wait = earlier.filter(|it| it.at == at).unwrap_or(first);
        match is_overdue(job, due) {
            true if wait.overdue_since.is_none() => {
                (wait.overdue_since, wait.not_before, wait.misses) = (Some(time), time, 0);
            }
            true => {}
            false => wait.overdue_since = None,
        }
        if wait.not_before <= time {
            let adopted = adopt(job, wait.needs_full_listing()).await;
            if adopted == Ok(true) {
                return Ok(());
            }
            let intervals = 2_u32.saturating_pow(wait.misses).min(PAUSE_INTERVALS_MAX);
            wait.not_before = Instant::now() + job.tier.options.interval * intervals;
            (wait.misses, wait.failure) = (wait.misses.saturating_add(1), adopted.err());
        }
        let problem = wait.problem(job);
        self.wait.replace(Some(wait));
        problem.map_or(Ok(()), Err)
    }
}

/// Whether a segment is due to leave the disk, and the leader should have uploaded it. The newest
/// sealed segment does not count, because its end may still be in the leader's active segment.
fn is_overdue(job: &Job, due: Offset) -> bool {
    job.look(|log| log.uploadable().nth(1)).is_some_and(|second| second.base <= due)
}

/// Returns whether the catalog has grown.
async fn adopt(job: &Job, lists_all: bool) -> Result<bool, String> {
    let Some(mut search) = job.look(|log| Search::of(log, lists_all)) else { return Ok(false) };
    let mut has_grown = false;
    'search: while job.is_current() && !has_grown {
        let (own, mut pending) = (search.clone(), Vec::new());
        for span in request(job, move |objects| own.run(objects)).await? {
            if !has_local_batch(job, span).await? {
                search.excluded.push(span.segment.id);
                continue 'search;
            }
            pending.push(span.segment);
            if span.end == span.segment.end && job.is_current() {
                has_grown |= job.change(|log| log.add_all_remote(&job.name, &pending));
                pending.clear();
            }
        }
        break;
    }
    Ok(has_grown)
}

/// Whether the span's last batch agrees with the one on the disk.
async fn has_local_batch(job: &Job, span: Span) -> Result<bool, String> {
    let last = Offset(span.end.0 - 1);
    let remote = request(job, move |objects| objects.batch_from(&span.segment, last)).await?;
    if !job.is_current() || last < job.look(PartitionLog::local_start) {
        return Ok(false);
    }
    let local = job.partition.read_stored(last, ByteCount(1)).await.map_err(|it| it.to_string())?;
    Ok(remote.zip(stored::header(&local).ok()).is_none_or(|(one, other)| !contradict(&one, &other)))
}

async fn request<T: Send + 'static>(
    job: &Job,
    work: impl FnOnce(Objects<'_>) -> Result<T, BucketError> + Send + 'static,
) -> Result<T, String> {
    let name = job.name.clone();
    let done = job.tier.request(move |it| work(Objects { bucket: &it.bucket, partition: &name }));
    done.await.map_err(|error| error.to_string())
}

impl Wait {
    fn needs_full_listing(&self) -> bool {
        let is_due = MISSES_BEFORE_FULL_LISTING <= self.misses && self.misses.is_power_of_two();
        is_due && self.overdue_since.is_some()
    }

    fn problem(&self, job: &Job) -> Option<String> {
        let limit = job.tier.options.interval * OVERDUE_INTERVALS_MAX;
        let is_stuck = self.overdue_since.is_some_and(|it| limit < it.elapsed());
        let stuck = || {
            format!(
                "{} has no sound segment with this replica's offset {}; check the leader's \
                 uploads, and that all brokers use the same store. If the segment is lost, make \
                 this broker the leader, and it uploads its own copy",
                job.tier.bucket.location(),
                self.at
            )
        };
        self.failure.clone().or_else(|| is_stuck.then(stuck))
    }
}

impl Search {
    fn of(log: &PartitionLog, lists_all: bool) -> Option<Search> {
        let first = log.uploadable().next()?;
        let last = log.uploadable().take(SEARCH_SEGMENTS_MAX).last()?;
        let offsets = log.uploaded_end()..log.cursors().high_watermark;
        // The leader's segment with the first offset may begin before this replica's.
        let near = first.base.0.saturating_sub(first.next_base - first.base);
        let listed = log.catalog().into_iter().flat_map(|it| it.segments.iter().rev());
        let listed = Vec::from_iter(listed.take(SEARCH_SEGMENTS_MAX).copied());
        let near = listed.first().map_or(near, |it| it.base.0.min(near));
        Some(Search {
            bases: Offset(if lists_all { 0 } else { near })..last.next_base,
            epochs: log.epochs_before(offsets.end),
            excluded: listed.iter().filter(|it| it.end <= offsets.start).map(|it| it.id).collect(),
            offsets,
        })
    }

    fn run(&self, objects: Objects<'_>) -> Result<Vec<Span>, BucketError> {
        let mut found =
            Candidates::new(self.offsets.clone(), SEARCH_SEGMENTS_MAX + self.excluded.len());
        objects.list_around(self.bases.clone(), &mut |it| found.add(it))?;
        let within = found.within().filter(|name| !self.excluded.contains(&name.id));
        let (within, listing) = (Vec::from_iter(within.take(SEARCH_SEGMENTS_MAX)), found.listing());
        let mut manifests = objects.sound_manifests(&within)?;
        let spans = self.choose(objects, &listing, &mut manifests)?;
        if !spans.is_empty() {
            return Ok(spans);
        }
        let earlier = Vec::from_iter(found.earlier().filter(|it| !self.excluded.contains(&it.id)));
        manifests.extend(objects.sound_manifests(&earlier)?);
        self.choose(objects, &listing, &mut manifests)
    }

    /// Returns the spans that continue the catalog. Removes the manifests of damaged segments.
    fn choose(
        &self,
        objects: Objects<'_>,
        listing: &[Object],
        manifests: &mut Vec<Manifest>,
    ) -> Result<Vec<Span>, BucketError> {
        let mut sound = Vec::new();
        loop {
            let spans = cover(manifests, &self.epochs, self.offsets.clone());
            let spans = before_gap(spans, self.offsets.start);
            let unchecked = spans.iter().map(|it| it.segment).find(|it| !sound.contains(it));
            let Some(segment) = unchecked else { return Ok(spans) };
            match objects.check_listed(&segment, listing) {
                Ok(()) => sound.push(segment),
                Err(ObjectError::Damaged(..)) => manifests.retain(|it| it.segment != segment),
                Err(ObjectError::Store(error)) => return Err(error),
            }
        }
    }
}
