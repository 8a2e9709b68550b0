//! Deletes the expired segments of one partition. It holds one page of the listing at a time, and
//! does not list the rest of a range that a backup has pinned.

use std::sync::Arc;

use futures_util::future::join_all;

use super::error::DeletionError;
use super::{check_ownership, survey};
use crate::broker::state::BrokerShard;
use crate::format::remote::RemotePartition;
use crate::tiered::activity::Change;
use crate::tiered::deletion::{Cursor, Expired, Listed};
use crate::tiered::objects::{ObjectError, Objects};
use crate::tiered::pins::PinnedRange;
use crate::tiered::status::count;
use crate::tiered::{REQUESTS_MAX, Tier};
use crate::units::u64_of;

/// The other threads stay free for evictions.
const BATCH_SEGMENTS_MAX: usize = REQUESTS_MAX / 2;

pub(super) struct Sweep<'a> {
    pub broker: &'a BrokerShard,
    pub tier: &'a Arc<Tier>,
    pub name: &'a RemotePartition,
    pub expired: Expired,
    pub pinned: &'a [PinnedRange],
}

pub(super) enum Outcome {
    /// The only expired segments that are left are those of these pins.
    Finished { kept_by: Vec<PinnedRange> },
    /// The partition's state has changed, or other partitions are to have their turn.
    Unfinished,
}

enum Deleted {
    Objects(usize),
    /// The partition's state has changed.
    Interrupted,
}

impl Sweep<'_> {
    /// Deletes at most one page of keys, so that the pins are read again in between.
    pub async fn run(&self) -> Result<Outcome, DeletionError> {
        let expired = self.expired;
        let mut cursor = Cursor::default();
        let mut kept_by = Vec::new();
        loop {
            let pinned = self.pinned.to_vec();
            let listing = self.request(move |objects| expired.list(objects, &cursor, &pinned));
            let page = listing.await?;
            for range in self.pins_that_keep(&page.pinned).await? {
                if !kept_by.contains(range) {
                    kept_by.push(range.clone());
                }
            }
            let Deleted::Objects(deleted) = self.delete(&page.free).await? else {
                return Ok(Outcome::Unfinished);
            };
            let Some(next) = page.next else { return Ok(Outcome::Finished { kept_by }) };
            if 0 < deleted {
                return Ok(Outcome::Unfinished);
            }
            cursor = next;
        }
    }

    /// The pins of those segments that have expired. The last segment may contain the log start.
    async fn pins_that_keep(&self, pinned: &[Listed]) -> Result<Vec<&PinnedRange>, DeletionError> {
        let Some((last, earlier)) = pinned.split_last() else { return Ok(Vec::new()) };
        let expired = self.expired;
        let name = last.name;
        let kept = match self.request(move |objects| expired.selects(objects, name)).await {
            Ok(true) | Err(ObjectError::Damaged(..)) => pinned,
            Ok(false) => earlier,
            Err(ObjectError::Store(error)) => return Err(error.into()),
        };
        let keeps =
            |range: &&PinnedRange| kept.iter().any(|segment| range.contains(segment.name.base));
        Ok(self.pinned.iter().filter(keeps).collect())
    }

    async fn delete(&self, segments: &[Listed]) -> Result<Deleted, DeletionError> {
        let Sweep { broker, tier, name, expired, .. } = *self;
        let mut deleted = 0;
        let mut damage = None;
        for batch in segments.chunks(BATCH_SEGMENTS_MAX) {
            check_ownership(broker, tier).await?;
            let guard = expired.is_all.then(|| tier.activity.begin(name, Change::DeleteAll));
            let is_uploading = matches!(guard, Some(None));
            if is_uploading || !survey::unneeded(broker, name).await.includes(expired) {
                return Ok(Deleted::Interrupted);
            }
            let delete =
                |segment: Listed| self.request(move |objects| expired.delete(objects, &segment));
            let outcomes = join_all(batch.iter().cloned().map(delete)).await;
            let objects: usize = outcomes.iter().flatten().sum();
            count(&tier.status.deleted_objects, u64_of(objects));
            deleted += objects;
            for error in outcomes.into_iter().filter_map(Result::err) {
                match error {
                    ObjectError::Store(error) => return Err(error.into()),
                    ObjectError::Damaged(..) => damage = Some(error),
                }
            }
        }
        match damage {
            Some(error) => Err(DeletionError::DamagedManifest(error)),
            None => Ok(Deleted::Objects(deleted)),
        }
    }

    async fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(Objects<'_>) -> T + Send + 'static,
    ) -> T {
        let name = self.name.clone();
        let request = move |tier: &Tier| work(Objects { bucket: &tier.bucket, partition: &name });
        self.tier.request(request).await
    }
}
