//! Deletes the expired segments of one partition, a few at a time.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;

use super::survey;
use crate::broker::state::BrokerShard;
use crate::broker::tiering::ownership;
use crate::format::remote::RemotePartition;
use crate::tiered::activity::Change;
use crate::tiered::deletion::{Candidates, Expired, Listed};
use crate::tiered::objects::{ObjectError, Objects};
use crate::tiered::status::count;
use crate::tiered::{REQUESTS_MAX, Tier};
use crate::units::u64_of;

/// One page of a listing has so many keys.
const PAGE_KEYS: usize = 1000;
/// The other threads stay free for evictions.
const BATCH_SEGMENTS_MAX: usize = REQUESTS_MAX / 2;

pub(super) struct Sweep<'a> {
    pub broker: &'a BrokerShard,
    pub tier: &'a Arc<Tier>,
    pub name: &'a RemotePartition,
    pub expired: Expired,
    /// The base offsets that backups have pinned.
    pub pinned: &'a [Range<u64>],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// No expired segment is left.
    Complete,
    /// Only pinned segments are left.
    Pinned,
    /// The partition's state has changed, or other partitions are to have their turn.
    Unfinished,
}

impl Sweep<'_> {
    /// Deletes at most about one page of keys, so that the pins are read again in between.
    pub async fn run(&self) -> Result<Outcome, String> {
        let mut keys = PAGE_KEYS;
        loop {
            let expired = self.expired;
            let listed = self.request(move |objects| expired.candidates(objects, keys)).await;
            let Candidates { segments, cut_after } = listed.map_err(|it| it.to_string())?;
            let (pinned, free): (Vec<_>, Vec<_>) = segments
                .into_iter()
                .partition(|it| self.pinned.iter().any(|bases| bases.contains(&it.name.base.0)));
            match (self.delete(&free).await?, cut_after) {
                (Some(0), Some(listed)) => keys = 2 * listed,
                (None, _) | (Some(_), Some(_)) => return Ok(Outcome::Unfinished),
                (Some(_), None) if pinned.is_empty() => return Ok(Outcome::Complete),
                (Some(_), None) => return Ok(Outcome::Pinned),
            }
        }
    }

    /// Returns the number of deleted objects, or `None` if the partition's state has changed.
    async fn delete(&self, segments: &[Listed]) -> Result<Option<usize>, String> {
        let Sweep { broker, tier, name, expired, .. } = *self;
        let (mut deleted, mut damage) = (0, None);
        for batch in segments.chunks(BATCH_SEGMENTS_MAX) {
            ownership::check(broker, tier).await?;
            let guard = expired.is_all.then(|| tier.activity.begin(name, Change::DeleteAll));
            let is_uploading = matches!(guard, Some(None));
            if is_uploading || !survey::unneeded(broker, name).await.includes(expired) {
                return Ok(None);
            }
            let delete = |it: Listed| self.request(move |objects| expired.delete(objects, &it));
            let outcomes = join_all(batch.iter().cloned().map(delete)).await;
            count(&tier.status.deleted_objects, u64_of(outcomes.iter().flatten().sum()));
            for outcome in outcomes {
                match outcome {
                    Ok(objects) => deleted += objects,
                    Err(ObjectError::Store(error)) => return Err(error.to_string()),
                    Err(error @ ObjectError::Damaged(..)) => damage = Some(error),
                }
            }
        }
        damage.map_or(Ok(Some(deleted)), |it| {
            Err(format!("{it}, so the segment's end is unknown; delete that object by hand"))
        })
    }

    async fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(Objects<'_>) -> T + Send + 'static,
    ) -> T {
        let name = self.name.clone();
        self.tier.request(move |it| work(Objects { bucket: &it.bucket, partition: &name })).await
    }
}
