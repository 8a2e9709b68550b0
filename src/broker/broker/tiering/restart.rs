//! Gathers from the bucket the state with which a follower restarts, when its leader has evicted
//! the records that it needs next.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, stream};

use crate::bucket::{BucketError, Location};
use crate::format::checkpoint::CheckpointError;
use crate::format::remote::{
    Catalog, IndexPart, Manifest, ObjectName, RemotePartition, RemoteSegment, Span,
};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::{PartitionLog, RemoteStart};
use crate::replica::remote::{
    cover_with, first_gap, fit, has_record, up_to_restart, with_placeholders,
};
use crate::tiered::candidates::Candidates;
use crate::tiered::objects::{ObjectError, Objects};
use crate::tiered::status::Work;
use crate::tiered::{REQUESTS_MAX, Tier};
use crate::units::{LeaderEpoch, Offset};

/// The manifests that one thread downloads in a row.
const MANIFESTS_IN_A_ROW: usize = 16;

/// One attempt to restart a follower.
pub struct Restart {
    tier: Arc<Tier>,
    /// The follower's catalog, which may be empty. Its fetch has passed the leader's check for a
    /// divergence, so these segments have the leader's records.
    catalog: Catalog,
    /// The offsets on the follower's disk.
    local: Range<Offset>,
}

/// The leader's records in the bucket, after the follower's catalog.
pub struct Uploads {
    spans: Vec<Span>,
    epochs: LeaderEpochs,
}

/// Why a follower cannot restart yet.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    /// The store did not answer.
    #[error(transparent)]
    Store(BucketError),
    /// An object of the leader is missing or damaged.
    #[error("{0}; put it back, or wait until the leader has evicted another segment")]
    Damaged(ObjectError),
    /// The leader's epochs in the bucket cannot be parsed.
    #[error(transparent)]
    Epochs(#[from] CheckpointError),
    /// The listing lacks the segment with this offset.
    #[error(
        "{0} lacks the leader's last upload, with offset {1}; check that all brokers use the same \
         store, and run `uringlog verify LEADER_DIR --remote` on the leader"
    )]
    LastUploadMissing(Location, Offset),
    /// The follower's log, which ends here, is ahead of the bucket.
    #[error("no segment ends after offset {0}; it waits for the leader's next upload")]
    NoLaterSegment(Offset),
    /// The restart would delete local records that the bucket lacks.
    #[error(
        "the bucket has no sound segment with offset {0}, and this replica may have the last \
         copy; put the objects back, or stop this broker and move the folder {1} out of its \
         directory"
    )]
    LastCopy(Offset, RemotePartition),
}

impl From<ObjectError> for RestartError {
    fn from(error: ObjectError) -> RestartError {
        match error {
            ObjectError::Store(error) => RestartError::Store(error),
            ObjectError::Damaged(..) => RestartError::Damaged(error),
        }
    }
}

impl Restart {
    /// Begins with the follower's own catalog, if it has one.
    pub fn new(tier: Arc<Tier>, name: RemotePartition, log: &PartitionLog) -> Restart {
        let own = log.catalog().map(|catalog| Catalog::clone(catalog));
        let catalog = own.unwrap_or_else(|| Catalog::new(name, Offset(0)));
        Restart { tier, catalog, local: log.local_start()..log.cursors().next }
    }

    /// Leaves out the offsets before the leader's log start.
    pub fn advance_log_start(&mut self, start: Offset) {
        self.catalog.advance_log_start(start);
        self.catalog.end = self.catalog.end.max(start);
    }

    /// Finds the segments up to the leader's last uploaded offset, which has this epoch.
    pub async fn search(&self, last: Offset, epoch: LeaderEpoch) -> Result<Uploads, RestartError> {
        let near = self.catalog.segments.last().map_or(Offset(0), |segment| segment.base);
        if let Some(uploads) = self.search_from(near, last, epoch).await?
            && first_gap(&uploads.spans, self.catalog.end).is_none()
        {
            return Ok(uploads);
        }
        // A gap counts only if a second listing, of all segments, has it too.
        let uploads = self.search_from(Offset(0), last, epoch).await?;
        uploads.ok_or_else(|| {
            RestartError::LastUploadMissing(self.tier.bucket.location().clone(), last)
        })
    }

    /// Chooses where to restart, given the leader's local start, and downloads the snapshot there.
    pub async fn finish(
        mut self,
        Uploads { mut spans, mut epochs }: Uploads,
        local_start: Offset,
    ) -> Result<RemoteStart, RestartError> {
        let from = self.catalog.end;
        spans.retain(|span| from < span.end);
        let spans = up_to_restart(&spans, local_start);
        let Some(last) = spans.last().filter(|span| self.local.end < span.end) else {
            return Err(RestartError::NoLaterSegment(self.local.end));
        };
        for segment in with_placeholders(spans, from) {
            self.catalog.push(segment);
        }
        epochs.truncate_from_end(last.end);
        epochs.truncate_from_start(self.catalog.log_start);
        self.catalog.epochs = epochs.entries().to_vec();
        self.check_local_records().await?;
        let snapshot = self.index_part(last.segment, IndexPart::Snapshot).await?;
        if let Some(Range { start, end }) = first_gap(spans, from) {
            let message = format!(
                "{} has no segment with the offsets {start} to before {end}; put its objects back, \
                 stop this broker and run `uringlog remote repair DIR`",
                self.tier.bucket.location()
            );
            self.tier.status.fail(Work::Integrity, Some(&self.catalog.partition), &message);
        }
        Ok(RemoteStart { catalog: self.catalog, snapshot })
    }

    /// Returns `None` if no segment from `base` on has the leader's last uploaded record.
    async fn search_from(
        &self,
        base: Offset,
        last: Offset,
        epoch: LeaderEpoch,
    ) -> Result<Option<Uploads>, RestartError> {
        let start = self.catalog.end;
        let end = last + 1;
        let listed = self.request(move |objects| {
            let mut all = Candidates::new(start..end, usize::MAX);
            let mut near_last = Candidates::new(last..end, usize::MAX);
            objects.list_around(base..end, &mut |object| {
                all.add(object.clone());
                near_last.add(object);
            })?;
            Ok((all.into_names(), near_last.into_names()))
        });
        let (all, near_last) = listed.await?;
        let keep_if_last =
            |manifest: Manifest| has_record(&manifest, last, epoch).then_some(manifest);
        let mut with_last = self.manifests(near_last, keep_if_last).await?;
        if with_last.is_empty() {
            with_last = self.manifests(all.clone(), keep_if_last).await?;
        }
        let newest = with_last.iter().max_by_key(|manifest| manifest.uploaded);
        let Some(newest) = newest else { return Ok(None) };
        let text = self.index_part(newest.segment, IndexPart::Epochs).await?;
        let epochs = LeaderEpochs::from_text(&text)?;
        let fitting = self.manifests(all, |manifest| fit(&manifest, &epochs, end)).await?;
        let choose = move |_: &_| Uploads { spans: cover_with(fitting, start), epochs };
        Ok(Some(self.tier.request(choose).await))
    }

    /// Downloads manifests, and keeps only the result of `reduce` for each.
    async fn manifests<T>(
        &self,
        names: Vec<ObjectName>,
        reduce: impl Fn(Manifest) -> Option<T>,
    ) -> Result<Vec<T>, ObjectError> {
        let rows = names.chunks(MANIFESTS_IN_A_ROW).map(<[_]>::to_vec);
        // A failure would repeat all downloads, so each chunk of names is tried twice.
        let requests = rows.map(|row| {
            self.request(move |objects| {
                let first = objects.sound_manifests(&row);
                Ok(first.or_else(|_| objects.sound_manifests(&row))?)
            })
        });
        let mut responses = stream::iter(requests).buffered(REQUESTS_MAX / 2);
        let mut all = Vec::with_capacity(names.len());
        while let Some(manifests) = responses.next().await {
            all.extend(manifests?.into_iter().filter_map(&reduce));
        }
        Ok(all)
    }

    /// The restart deletes the local records, so their objects are checked as before an eviction.
    async fn check_local_records(&self) -> Result<(), RestartError> {
        let start = self.local.start.max(self.catalog.log_start);
        for Span { segment, .. } in self.catalog.spans_from(start) {
            let first = segment.base.max(start);
            if self.local.end <= first {
                break;
            }
            let check = move |objects: Objects<'_>| {
                objects.check(&segment)?;
                objects.check_readable(&segment)
            };
            match self.request(check).await {
                Ok(()) => {}
                Err(ObjectError::Store(error)) => return Err(RestartError::Store(error)),
                Err(ObjectError::Damaged(..)) => {
                    return Err(RestartError::LastCopy(first, self.catalog.partition.clone()));
                }
            }
        }
        Ok(())
    }

    async fn index_part(
        &self,
        segment: RemoteSegment,
        part: IndexPart,
    ) -> Result<Vec<u8>, ObjectError> {
        self.request(move |objects| objects.index_part(&segment, part)).await
    }

    async fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(Objects<'_>) -> Result<T, ObjectError> + Send + 'static,
    ) -> Result<T, ObjectError> {
        let partition = self.catalog.partition.clone();
        let run = move |tier: &Tier| work(Objects { bucket: &tier.bucket, partition: &partition });
        self.tier.request(run).await
    }
}
