//! A replica *adopts* the segments that other brokers have uploaded: it lists them in its own
//! catalog. A follower does so before it can evict, and a new leader before it uploads.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use super::Job;
use super::error::TieringError;
use crate::backoff::Backoff;
use crate::bucket::{BucketError, Object};
use crate::format::remote::{Manifest, ObjectName, SegmentId, Span};
use crate::format::stored;
use crate::log::PartitionLog;
use crate::log::replication::epochs::LeaderEpochs;
use crate::replica::remote::{before_gap, contradict, cover};
use crate::tiered::candidates::Candidates;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{ByteCount, LeaderEpoch, Offset};

/// The most segments that one search adopts.
const SEARCH_SEGMENTS_MAX: usize = 64;
/// A follower's pause after an unsuccessful search doubles up to so many intervals.
const PAUSE_INTERVALS_MAX: u32 = 64;
/// A follower reports a problem after it has been overdue for so many intervals.
const OVERDUE_INTERVALS_MAX: u32 = 300;
/// After so many unsuccessful searches, and whenever their number has doubled, an overdue follower
/// lists all segments.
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
    /// The error, if the last search has failed.
    failure: Option<Rc<TieringError>>,
}

/// The keys that a search lists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listing {
    /// Only the keys near the end of the catalog are listed.
    Near,
    All,
}

/// The outcome of a search.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Adopted {
    Segments,
    Nothing,
}

/// The input of one search.
#[derive(Clone)]
struct Search {
    /// The committed offsets after the catalog.
    offsets: Range<Offset>,
    /// The base offsets to list.
    bases: Range<Offset>,
    epochs: LeaderEpochs,
    /// The segments not to adopt: those that the catalog already covers to their ends, and those
    /// whose batches disagree with the local log.
    excluded: Vec<SegmentId>,
}

impl Adoption {
    /// Spares a new leader the upload of records that its predecessor has uploaded.
    pub async fn before_upload(&self, job: &Job) -> Result<(), TieringError> {
        let epoch = job.partition.leadership();
        if job.broker.is_member() && self.led_in.get() != epoch {
            while adopt(job, Listing::Near).await? == Adopted::Segments {}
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
    pub async fn follow(&self, job: &Job, due: Offset) -> Result<(), TieringError> {
        let earlier = self.wait.take();
        let lacks_segments = job.look(|log| log.uploadable().next().is_some());
        if job.partition.leadership().is_some() || !lacks_segments {
            return Ok(());
        }
        let at = job.look(PartitionLog::uploaded_end);
        let now = Instant::now();
        let mut wait = match earlier {
            Some(wait) if wait.at == at => wait,
            Some(_) | None => Wait::new(at, now),
        };
        if is_overdue(job, due) {
            wait.become_overdue(now);
        } else {
            wait.overdue_since = None;
        }
        if wait.not_before <= now {
            wait.failure = match adopt(job, wait.listing()).await {
                Ok(Adopted::Segments) => return Ok(()),
                Ok(Adopted::Nothing) => None,
                Err(error) => Some(Rc::new(error)),
            };
            let interval = job.tier.options.interval;
            let backoff = Backoff { first: interval, limit: interval * PAUSE_INTERVALS_MAX };
            wait.not_before = Instant::now() + backoff.nth(wait.misses);
            wait.misses = wait.misses.saturating_add(1);
        }
        let outcome = wait.check(job);
        self.wait.replace(Some(wait));
        outcome
    }
}

/// Whether a segment is due to leave the disk, and the leader should have uploaded it. The newest
/// sealed segment does not count, because its end may still be in the leader's active segment.
fn is_overdue(job: &Job, due: Offset) -> bool {
    job.look(|log| log.uploadable().nth(1)).is_some_and(|second| second.base <= due)
}

async fn adopt(job: &Job, listing: Listing) -> Result<Adopted, TieringError> {
    let mut adopted = Adopted::Nothing;
    let Some(mut search) = job.look(|log| Search::of(log, listing)) else { return Ok(adopted) };
    'search: while job.is_current() && adopted == Adopted::Nothing {
        let input = search.clone();
        let spans = request(job, move |objects| input.run(objects)).await?;
        let mut pending = Vec::new();
        for span in spans {
            if !has_local_batch(job, span).await? {
                search.excluded.push(span.segment.id);
                continue 'search;
            }
            pending.push(span.segment);
            if span.end == span.segment.end && job.is_current() {
                if job.change(|log| log.add_all_remote(&job.name, &pending)) {
                    adopted = Adopted::Segments;
                }
                pending.clear();
            }
        }
        break;
    }
    Ok(adopted)
}

/// Whether the span's last batch agrees with the one on the disk.
async fn has_local_batch(job: &Job, span: Span) -> Result<bool, TieringError> {
    let last = Offset(span.end.0 - 1);
    let remote = request(job, move |objects| objects.batch_from(&span.segment, last)).await?;
    if !job.is_current() || last < job.look(PartitionLog::local_start) {
        return Ok(false);
    }
    let local_bytes = job.partition.read_stored(last, ByteCount(1)).await?;
    match (remote, stored::header(&local_bytes)) {
        (Some(remote), Ok(local)) => Ok(!contradict(&remote, &local)),
        (None, _) | (_, Err(_)) => Ok(true),
    }
}

async fn request<T: Send + 'static>(
    job: &Job,
    work: impl FnOnce(Objects<'_>) -> Result<T, BucketError> + Send + 'static,
) -> Result<T, BucketError> {
    let name = job.name.clone();
    job.tier.request(move |tier| work(Objects { bucket: &tier.bucket, partition: &name })).await
}

impl Wait {
    fn new(at: Offset, now: Instant) -> Wait {
        Wait { at, misses: 0, not_before: now, overdue_since: None, failure: None }
    }

    /// A follower that has just become overdue searches at once, and its pauses begin anew.
    fn become_overdue(&mut self, now: Instant) {
        if self.overdue_since.is_none() {
            self.overdue_since = Some(now);
            self.not_before = now;
            self.misses = 0;
        }
    }

    fn listing(&self) -> Listing {
        let is_due = MISSES_BEFORE_FULL_LISTING <= self.misses && self.misses.is_power_of_two();
        if is_due && self.overdue_since.is_some() { Listing::All } else { Listing::Near }
    }

    /// Fails if the last search has failed, or if the follower has been overdue for long.
    fn check(&self, job: &Job) -> Result<(), TieringError> {
        if let Some(failure) = &self.failure {
            return Err(TieringError::Repeated(failure.clone()));
        }
        let limit = job.tier.options.interval * OVERDUE_INTERVALS_MAX;
        if self.overdue_since.is_some_and(|since| limit < since.elapsed()) {
            let location = job.tier.bucket.location().clone();
            return Err(TieringError::NothingToAdopt { location, offset: self.at });
        }
        Ok(())
    }
}

impl Search {
    fn of(log: &PartitionLog, listing: Listing) -> Option<Search> {
        let first = log.uploadable().next()?;
        let last = log.uploadable().take(SEARCH_SEGMENTS_MAX).last()?;
        let offsets = log.uploaded_end()..log.cursors().high_watermark;
        let listed = log.catalog().into_iter().flat_map(|catalog| catalog.segments.iter().rev());
        let newest = Vec::from_iter(listed.take(SEARCH_SEGMENTS_MAX).copied());
        // The leader's segment with the first offset may begin before this replica's.
        let mut near = Offset(first.base.0.saturating_sub(first.next_base - first.base));
        if let Some(segment) = newest.first() {
            near = near.min(segment.base);
        }
        let first_base = if listing == Listing::All { Offset(0) } else { near };
        let whole = newest.iter().filter(|segment| segment.end <= offsets.start);
        Some(Search {
            bases: first_base..last.next_base,
            epochs: log.epochs_before(offsets.end),
            excluded: whole.map(|segment| segment.id).collect(),
            offsets,
        })
    }

    fn run(&self, objects: Objects<'_>) -> Result<Vec<Span>, BucketError> {
        let within_max = SEARCH_SEGMENTS_MAX + self.excluded.len();
        let mut found = Candidates::new(self.offsets.clone(), within_max);
        objects.list_around(self.bases.clone(), &mut |object| found.add(object))?;
        let is_allowed = |name: &ObjectName| !self.excluded.contains(&name.id);
        let within = Vec::from_iter(found.within().filter(is_allowed).take(SEARCH_SEGMENTS_MAX));
        let listing = found.listing();
        let mut manifests = objects.sound_manifests(&within)?;
        let spans = self.choose(objects, &listing, &mut manifests)?;
        if !spans.is_empty() {
            return Ok(spans);
        }
        let earlier = Vec::from_iter(found.earlier().filter(is_allowed));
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
            let unchecked =
                spans.iter().map(|span| span.segment).find(|segment| !sound.contains(segment));
            let Some(segment) = unchecked else { return Ok(spans) };
            match objects.check_listed(&segment, listing) {
                Ok(()) => sound.push(segment),
                Err(ObjectError::Damaged(..)) => manifests.retain(|other| other.segment != segment),
                Err(ObjectError::Store(error)) => return Err(error),
            }
        }
    }
}
