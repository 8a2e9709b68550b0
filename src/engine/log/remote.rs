//! The part of a log that is in a bucket.
//!
//! ```text
//! log_start <= local_start <= uploaded_end <= high_watermark
//! ```
//!
//! Others move the bytes. The log keeps the catalog, writes it in its housekeeping lane, and
//! decides which local segments may be *evicted*: deleted without a move of the log start.

use std::sync::Arc;

use super::config::LogConfig;
use super::epochs::LeaderEpochs;
use super::partition::{LogState, PartitionLog};
use super::retention::{self, RetentionView, SegmentInfo};
use crate::disk::plan::Steps;
use crate::disk::{Place, Step};
use crate::format::remote::{CATALOG_NAME, Catalog, RemotePartition, RemoteSegment, Span};
use crate::units::{ByteCount, Offset, Timestamp};

/// The limits for a tiered partition's local segments. `None` has no limit.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct LocalRetention {
    /// `local.retention.ms`.
    pub ms: Option<u64>,
    /// `local.retention.bytes`.
    pub bytes: Option<ByteCount>,
}

/// The state with which an emptied replica continues after the segments in the bucket.
#[derive(Clone, Debug)]
pub struct RemoteStart {
    /// The segments from the log start on, and their epochs. The last segment is whole.
    pub catalog: Catalog,
    /// The producer snapshot at the catalog's end.
    pub snapshot: Vec<u8>,
}

/// How a log's topic uses the bucket.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum RemoteUse {
    /// The topic is not tiered.
    #[default]
    Off,
    /// The bucket may have records, and gets no further ones.
    ReadOnly,
    /// Sealed segments are uploaded.
    Uploading,
}

/// Deletions go on after so many writes of the log start have found no space. The shard offers its
/// reserve in between, so that happens only where there is none.
const FAILED_WRITES_MAX: u32 = 3;

/// A log's catalog, and the state of its file.
#[derive(Debug, Default)]
pub(super) struct Remote {
    /// It is never empty.
    pub catalog: Option<Arc<Catalog>>,
    /// The file is known to list the offsets before this one.
    pub listed_end: Offset,
    /// The value of `listed_end` once the write in flight has succeeded.
    pub writing_end: Option<Offset>,
    /// The end of the last local segment that was opened with fewer batches than its copy has.
    pub incomplete_end: Offset,
    /// Whether the file has to be written.
    pub is_dirty: bool,
    /// Whether the last write found no space. Deletions, which free some, then go first.
    pub lacks_room: bool,
    pub usage: RemoteUse,
    /// The writes of the epochs or the catalog that have found no space since the last success.
    pub failed_writes: u32,
}

impl PartitionLog {
    /// The log's segments in the bucket, if it has any.
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.remote.catalog.as_ref()
    }

    /// How the log's topic uses the bucket, as it was last set.
    pub fn remote_use(&self) -> RemoteUse {
        self.remote.usage
    }

    /// Tells the log how its topic uses the bucket.
    pub fn set_remote_use(&mut self, usage: RemoteUse) {
        self.remote.usage = usage;
    }

    /// Whether deletions wait for a write that lacks space. The epochs and the catalog record how
    /// far retention has come. Without that, a start would take the deleted records for those of a
    /// lost catalog, and keep the partition offline.
    pub(super) fn awaits_log_start(&self) -> bool {
        let is_unwritten = self.housekeeping.has_new_epochs || self.remote.is_dirty;
        let is_tiered = self.remote.usage != RemoteUse::Off;
        is_tiered && is_unwritten && self.remote.failed_writes < FAILED_WRITES_MAX
    }

    /// Whether the catalog's file must stay for now, because only the epochs can take its place.
    pub(super) fn awaits_epochs_for_removal(&self) -> bool {
        self.catalog().is_none() && self.housekeeping.has_new_epochs && self.awaits_log_start()
    }

    /// Whether the folder durably has the catalog as it is now.
    pub fn is_catalog_stored(&self) -> bool {
        !self.remote.is_dirty && self.remote.writing_end.is_none()
    }

    /// The first offset that can be read from the disk.
    pub fn local_start(&self) -> Offset {
        match self.remote.catalog {
            Some(_) => self.first_base().max(self.cursors.log_start),
            None => self.cursors.log_start,
        }
    }

    /// The offset before which consumers read from the bucket. That is the local start, unless a
    /// segment was damaged after its upload.
    pub fn remote_read_end(&self) -> Offset {
        let Some(catalog) = self.catalog() else { return self.cursors.log_start };
        let damaged = self.corrupt_ranges.iter().filter_map(|it| self.resting_segment(it.segment));
        let ends = damaged.map(|it| it.next_base).chain([self.remote.incomplete_end]);
        ends.filter(|it| *it <= catalog.end).fold(self.local_start(), Offset::max)
    }

    /// Whether a record that is read from the bucket may have this timestamp or a later one.
    pub fn may_have_remote_time(&self, least: Timestamp) -> bool {
        let start = self.cursors.log_start;
        let end = self.remote_read_end();
        let spans = self.catalog().into_iter().flat_map(|it| it.spans_from(start));
        let mut read = spans.take_while(|it| it.segment.base.max(start) < end);
        read.any(|it| least <= it.segment.max_timestamp)
    }

    /// Whether the local segments from `offset` on have all that their copies have.
    pub fn is_complete_from(&self, offset: Offset) -> bool {
        self.remote_read_end() <= offset.max(self.local_start())
    }

    /// The first offset that is still to be uploaded.
    pub fn uploaded_end(&self) -> Offset {
        self.catalog().map_or(self.cursors.log_start, |it| it.end)
    }

    /// The leader epochs from the log start to before `end`.
    pub fn epochs_before(&self, end: Offset) -> LeaderEpochs {
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(end);
        epochs
    }

    /// The sealed segments with offsets that the bucket lacks, oldest first.
    pub fn not_uploaded(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        let uploaded = self.sealed.partition_point(|it| it.next_base <= self.uploaded_end());
        self.sealed.range(uploaded..).map(|it| it.info())
    }

    /// The segments that can be uploaded now: they are flushed, and their transactions have ended.
    pub fn uploadable(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        let limit = self.last_stable().min(self.resting_end());
        self.not_uploaded().take_while(move |it| it.next_base <= limit)
    }

    /// Lists a segment whose objects are complete and have this log's records. Returns `false`,
    /// and changes nothing, unless it continues the catalog with committed offsets.
    pub fn add_remote(&mut self, partition: &RemotePartition, segment: RemoteSegment) -> bool {
        self.add_all_remote(partition, &[segment])
    }

    /// As [`PartitionLog::add_remote`], for segments without a gap between them. Each has this
    /// log's records up to the base of the next.
    pub fn add_all_remote(
        &mut self,
        partition: &RemotePartition,
        segments: &[RemoteSegment],
    ) -> bool {
        let base = segments.iter().map(|it| it.base).min();
        let Some((base, end)) = base.zip(segments.last().map(|it| it.end)) else { return false };
        let continues = (base..end).contains(&self.uploaded_end());
        if !continues || self.cursors.high_watermark < end || self.is_truncating() {
            return false;
        }
        let start = self.cursors.log_start;
        let epochs = self.epochs_before(end);
        self.remote.catalog.get_or_insert_with(|| Arc::new(Catalog::new(partition.clone(), start)));
        self.change_catalog(base, |catalog| {
            segments.iter().for_each(|it| catalog.push(*it));
            catalog.epochs = epochs.entries().to_vec();
        });
        true
    }

    /// Takes the local offsets from `offset` on out of the catalog, so that they are uploaded anew.
    pub fn forget_remote_from(&mut self, offset: Offset) {
        let end = offset.max(self.local_start());
        self.change_catalog(end, |catalog| catalog.truncate(end));
    }

    /// Gives up the records that only the bucket has, and the catalog.
    pub fn end_tiering(&mut self) {
        self.raise_log_start(self.local_start());
        self.forget_remote_from(Offset(0));
    }

    /// The offset before which the local segments have outlived `retention`, uploaded or not, or
    /// are not read any more.
    pub fn locally_expired_end(&self, retention: LocalRetention, now: Timestamp) -> Offset {
        // An eviction loses nothing, so a timestamp that is unread or in the future holds up none.
        let segments = Vec::from_iter(self.segments().map(|it| match now < it.largest_timestamp {
            true => SegmentInfo { largest_timestamp: Timestamp::NONE, ..it },
            false => it,
        }));
        let retention_ms = retention.ms;
        let retention_bytes = retention.bytes;
        let mut config = LogConfig { retention_ms, retention_bytes, ..self.config.clone() };
        config.cleanup_policy.delete = true;
        let count = retention::expired(self.retention_view(&segments), &config, now).count();
        let end = segments[..count].last().map_or(self.first_base(), |it| it.next_base);
        Some(self.remote_read_end())
            .filter(|it| self.local_start() < *it)
            .map_or(end, |it| it.max(end))
    }

    /// Rolls the active segment if it is the only one still to upload, and has outlived `retention`
    /// or is needed by new followers. For those, local records may be uploaded a second time.
    pub fn roll_for_upload(&mut self, retention: LocalRetention, now: Timestamp) {
        let is_free = self.state == LogState::Serving && !self.is_truncating();
        if !is_free || self.not_uploaded().next().is_some() {
            return;
        }
        let is_needed = self.lacks_restart_point();
        let committed = self.cursors.high_watermark;
        // Without the follower, the leader may be unable to commit a record for a new segment.
        let is_whole = self.first_damage().is_none() && self.is_complete_from(Offset(0));
        if is_needed && committed <= self.uploaded_end() && is_whole {
            self.forget_remote_from(self.local_start());
        }
        if (is_needed && self.active.base < committed)
            || self.active.base < self.locally_expired_end(retention, now)
        {
            self.roll(now);
        }
    }

    /// The end of the last segment before `limit` that may be evicted, if there is one.
    pub fn evictable_end(&self, limit: Offset) -> Option<Offset> {
        let limit = limit.min(self.remote.listed_end).min(self.resting_end());
        // No follower can restart inside an object, so a replica keeps a segment to upload for it.
        let is_cut = |it: &Catalog| it.segments.last().is_some_and(|last| it.end < last.end);
        let cut = self.catalog().filter(|it| self.is_replica() && is_cut(it)).map(|it| it.end);
        let count =
            self.sealed.partition_point(|it| it.next_base <= limit && Some(it.next_base) != cut);
        self.catalog().and(count.checked_sub(1)).map(|last| self.sealed[last].next_base)
    }

    /// Evicts the segments before `limit` that the durable catalog covers, and returns their count.
    /// The caller has just checked their objects.
    pub fn evict(&mut self, limit: Offset) -> usize {
        let Some(end) = self.evictable_end(limit) else { return 0 };
        assert!(end <= self.uploaded_end(), "only uploaded records leave the disk");
        let count = self.sealed.partition_point(|it| it.base < end);
        self.housekeeping.deleted.extend(self.sealed.drain(..count));
        self.aborted.drain(..self.aborted.partition_point(|it| it.last_offset < end));
        self.corrupt_ranges.retain(|it| end <= it.segment);
        count
    }

    /// The segments before the local start, as retention sees them. The size of a part of a segment
    /// is not known, so a part counts as one byte, and no byte counts twice.
    pub fn remote_segments(&self) -> Vec<SegmentInfo> {
        let start = self.cursors.log_start;
        let local = self.local_start();
        let Some(catalog) = self.catalog().filter(|_| start < local) else { return Vec::new() };
        let info = |Span { segment, end }| SegmentInfo {
            base: segment.base,
            size: if segment.end <= end.min(local) { segment.size } else { ByteCount(1) },
            largest_timestamp: segment.max_timestamp,
            modified_ms: segment.max_timestamp.0,
            next_base: end.min(local),
        };
        catalog.spans_from(start).take_while(|it| it.segment.base < local).map(info).collect()
    }

    pub(super) fn retention_view<'a>(&self, segments: &'a [SegmentInfo]) -> RetentionView<'a> {
        let high_watermark = self.cursors.high_watermark;
        let log_start = self.cursors.log_start;
        RetentionView { segments, high_watermark, log_start }
    }

    pub(super) fn first_base(&self) -> Offset {
        self.sealed.front().map_or(self.active.base, |segment| segment.base)
    }

    /// Drops the segments that the log start has passed.
    pub(super) fn trim_catalog(&mut self) {
        if self.catalog().is_some_and(|it| 0 < it.count_before(self.cursors.log_start)) {
            self.change_catalog(Offset::MAX, |_| {});
        }
    }

    /// The steps that replace or remove the catalog's file.
    pub(super) fn catalog_steps(&mut self) -> Steps {
        self.remote.is_dirty = false;
        self.remote.lacks_room = false;
        self.remote.writing_end = Some(self.uploaded_end());
        if let Some(bytes) = self.catalog().map(|it| it.encode()) {
            return self.replace_steps(CATALOG_NAME, bytes);
        }
        let directory = self.directory.clone();
        let place = Place { directory: directory.clone(), name: CATALOG_NAME.into() };
        Steps::from_iter([Step::Remove { place }, Step::SyncDirectory { directory }])
    }

    /// Whether a follower needs the upload of a local segment. It restarts at the end of an
    /// uploaded segment, and a truncation or a loss may have left none from the local start on.
    fn lacks_restart_point(&self) -> bool {
        let start = self.local_start();
        let is_leader = self.is_replica() && self.leadership().is_some();
        let is_point = |it: &RemoteSegment| (start..=self.uploaded_end()).contains(&it.end);
        is_leader
            && self.cursors.log_start < start
            && start < self.cursors.high_watermark
            && self.catalog().is_some_and(|it| !it.segments.iter().rev().any(is_point))
    }

    /// Applies a change that concerns no offset before `from`.
    fn change_catalog(&mut self, from: Offset, change: impl FnOnce(&mut Catalog)) {
        let Some(catalog) = self.remote.catalog.as_mut().map(Arc::make_mut) else { return };
        change(catalog);
        catalog.advance_log_start(self.cursors.log_start);
        let is_empty = catalog.segments.is_empty();
        self.remote.listed_end = self.remote.listed_end.min(from);
        self.remote.writing_end = self.remote.writing_end.map(|it| it.min(from));
        self.remote.is_dirty = true;
        if is_empty {
            self.remote.catalog = None;
            // The offsets in between, if there are any, are lost records.
            self.raise_log_start(self.first_base());
        }
    }

    /// The offset before which the segments are flushed, and nothing is changing their files.
    fn resting_end(&self) -> Offset {
        let is_changing = self.is_cleaning() || self.is_truncating();
        if is_changing || matches!(self.state, LogState::Offline(_)) {
            return Offset(0);
        }
        self.unflushed().next().map_or(self.active.base, |it| it.base)
    }
}
