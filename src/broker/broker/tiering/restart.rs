//! Gathers from the bucket the state with which a follower restarts, when its leader has evicted
//! the records that it needs next.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, stream};

use crate::format::remote::{
    Catalog, IndexPart, Manifest, ObjectName, RemotePartition, RemoteSegment, Span,
};
use crate::log::epochs::LeaderEpochs;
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

impl Restart {
    /// Begins with the follower's own catalog, if it has one.
    pub fn new(tier: Arc<Tier>, name: RemotePartition, log: &PartitionLog) -> Restart {
        let own = log.catalog().map(|it| Catalog::clone(it));
        let catalog = own.unwrap_or_else(|| Catalog::new(name, Offset(0)));
        Restart { tier, catalog, local: log.local_start()..log.cursors().next }
    }

    /// Leaves out the offsets before the leader's log start.
    pub fn advance_log_start(&mut self, start: Offset) {
        self.catalog.advance_log_start(start);
        self.catalog.end = self.catalog.end.max(start);
    }

    /// Finds the segments up to the leader's last uploaded offset, which has this epoch.
    pub async fn search(&self, last: Offset, epoch: LeaderEpoch) -> Result<Uploads, String> {
        let near = self.catalog.segments.last().map_or(Offset(0), |it| it.base);
        let mut uploads = self.search_from(near, last, epoch).await?;
        // A gap counts only if a second listing, of all segments, has it too.
        if uploads.as_ref().is_none_or(|it| first_gap(&it.spans, self.catalog.end).is_some()) {
            uploads = self.search_from(Offset(0), last, epoch).await?;
        }
        uploads.ok_or_else(|| {
            format!(
                "{} lacks the leader's last upload, with offset {last}; check that all brokers use \
                 the same store, and run `uringlog verify DIR --remote` on the leader",
                self.tier.bucket.location()
            )
        })
    }

    /// Chooses where to restart, given the leader's local start, and downloads the snapshot there.
    pub async fn finish(
        mut self,
        Uploads { mut spans, mut epochs }: Uploads,
        local_start: Offset,
    ) -> Result<RemoteStart, String> {
        let from = self.catalog.end;
        spans.retain(|it| from < it.end);
        let spans = up_to_restart(&spans, local_start);
        let Some(last) = spans.last().filter(|it| self.local.end < it.end) else {
            return Err(format!(
                "no segment ends after offset {}; it waits for the leader's next upload",
                self.local.end
            ));
        };
        with_placeholders(spans, from).for_each(|it| self.catalog.push(it));
        epochs.truncate_from_end(last.end);
        epochs.truncate_from_start(self.catalog.log_start);
        self.catalog.epochs = epochs.entries().to_vec();
        self.check_local_records().await?;
        let snapshot = self.index_part(last.segment, IndexPart::Snapshot).await?;
        if let Some(Range { start, end }) = first_gap(spans, from) {
            let message = format!(
                "{} has no segment with the offsets {start} to before {end}; put its objects back, \
                 stop this broker and run `uringlog remote repair` on its directory",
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
    ) -> Result<Option<Uploads>, String> {
        let (start, end) = (self.catalog.end, last + 1);
        let listed = self.request(move |objects| {
            let [mut all, mut of_last] =
                [start, last].map(|it| Candidates::new(it..end, usize::MAX));
            objects.list_around(base..end, &mut |it| {
                all.add(it.clone());
                of_last.add(it);
            })?;
            Ok((all.into_names(), of_last.into_names()))
        });
        let (all, of_last) = listed.await.map_err(explain)?;
        let with_last = |it: Manifest| has_record(&it, last, epoch).then_some(it);
        let mut having = self.manifests(of_last, with_last).await.map_err(explain)?;
        if having.is_empty() {
            having = self.manifests(all.clone(), with_last).await.map_err(explain)?;
        }
        let Some(newest) = having.iter().max_by_key(|it| it.uploaded) else { return Ok(None) };
        let text = self.index_part(newest.segment, IndexPart::Epochs).await?;
        let epochs = LeaderEpochs::from_text(&text).map_err(|error| error.to_string())?;
        let fitting = self.manifests(all, |it| fit(&it, &epochs, end)).await.map_err(explain)?;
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
        // A failure would repeat all downloads, so each row gets a second chance.
        let requests = rows.map(|row| {
            self.request(move |it| {
                Ok(it.sound_manifests(&row).or_else(|_| it.sound_manifests(&row))?)
            })
        });
        let (mut answers, mut all) =
            (stream::iter(requests).buffered(REQUESTS_MAX / 2), Vec::with_capacity(names.len()));
        while let Some(manifests) = answers.next().await {
            all.extend(manifests?.into_iter().filter_map(&reduce));
        }
        Ok(all)
    }

    /// The restart deletes the local records, so their objects are checked as before an eviction.
    async fn check_local_records(&self) -> Result<(), String> {
        let (start, end) = (self.local.start.max(self.catalog.log_start), self.local.end);
        let spans =
            self.catalog.spans_from(start).take_while(|it| it.segment.base.max(start) < end);
        for Span { segment, .. } in spans {
            self.request(move |it| it.check(&segment)).await.map_err(|error| match error {
                ObjectError::Store(error) => error.to_string(),
                ObjectError::Damaged(..) => format!(
                    "the bucket has no sound segment with offset {}, and this replica may have \
                     the last copy; put the objects back, or stop this broker and move the folder \
                     {} out of its directory",
                    segment.base.max(start),
                    self.catalog.partition
                ),
            })?;
        }
        Ok(())
    }

    async fn index_part(&self, segment: RemoteSegment, part: IndexPart) -> Result<Vec<u8>, String> {
        self.request(move |it| it.index_part(&segment, part)).await.map_err(explain)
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

fn explain(error: ObjectError) -> String {
    match error {
        ObjectError::Store(error) => error.to_string(),
        ObjectError::Damaged(..) => {
            format!("{error}; put it back, or wait until the leader has evicted another segment")
        }
    }
}
