//! Tiered storage: the part of a log that is in a bucket of an object store.
//!
//! ```text
//! log_start <= local_start <= uploaded_end <= high_watermark
//! ```
//!
//! The broker uploads and downloads the bytes. The log keeps the *catalog*, which lists its
//! segments in the bucket, and writes the catalog's file as part of its housekeeping. The log also
//! decides which local segments may be *evicted*: deleted without a move of the log start.

use std::sync::Arc;

use super::retention::{self, RetentionView};
use crate::disk::plan::Steps;
use crate::disk::{DiskError, Place, Step};
use crate::format::remote::{CATALOG_NAME, Catalog, RemotePartition, RemoteSegment, Span};
use crate::log::partition::PartitionLog;
use crate::log::segments::list::SegmentInfo;
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Timestamp};

/// The limits for a tiered partition's local segments. `None` means no limit.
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

/// The way in which a log's topic uses the bucket.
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

/// The number of times that writing the log start may find no space before deletions stop waiting
/// for it. The shard offers its reserve of disk space between the attempts, so the limit is reached
/// only where there is no reserve.
const FAILED_WRITES_MAX: u32 = 3;

/// A log's catalog, and the state of its file.
#[derive(Debug, Default)]
pub(in crate::log) struct Remote {
    /// The catalog. It is `None` rather than empty.
    catalog: Option<Arc<Catalog>>,
    /// The offset up to which the catalog's file is known to list the uploaded segments.
    listed_end: Offset,
    /// The value of `listed_end` once the write in flight has succeeded.
    writing_end: Option<Offset>,
    /// The end of the last local segment that was opened with fewer batches than its copy has.
    incomplete_end: Offset,
    /// Whether the file has to be written.
    is_dirty: bool,
    /// Whether the last write found no space. Deletions then go first, because they free space.
    lacks_room: bool,
    usage: RemoteUse,
    /// The writes of the epochs or the catalog that have found no space since the last success.
    failed_writes: u32,
}

impl Remote {
    /// Takes the catalog that recovery has read from its file.
    pub fn attach(&mut self, catalog: Catalog, incomplete_end: Offset) {
        self.incomplete_end = incomplete_end;
        self.listed_end = catalog.end;
        self.catalog = Some(Arc::new(catalog));
    }

    pub fn is_dirty(&self) -> bool {
        self.is_dirty
    }

    pub fn lacks_room(&self) -> bool {
        self.lacks_room
    }

    /// Notes that the plan of [`PartitionLog::catalog_steps`] has succeeded.
    pub fn catalog_written(&mut self) {
        self.listed_end = self.writing_end.take().unwrap_or_default();
    }

    /// Notes that this plan has failed, so that it has to be repeated.
    pub fn catalog_failed(&mut self, error: DiskError) {
        self.is_dirty = true;
        if error == DiskError::NoSpace {
            self.count_failed_write();
            self.lacks_room = true;
        }
    }

    /// Notes that a write of the epochs or the catalog has found no space.
    pub fn count_failed_write(&mut self) {
        self.failed_writes = self.failed_writes.saturating_add(1);
    }

    /// Notes that such a write has succeeded, and that no new epochs wait.
    pub fn log_start_written(&mut self) {
        self.failed_writes = 0;
    }
}

impl PartitionLog {
    /// Returns the log's segments in the bucket, if it has any.
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.remote.catalog.as_ref()
    }

    /// Returns the value that was last given to [`PartitionLog::set_remote_use`].
    pub fn remote_use(&self) -> RemoteUse {
        self.remote.usage
    }

    /// Tells the log how its topic uses the bucket.
    pub fn set_remote_use(&mut self, usage: RemoteUse) {
        self.remote.usage = usage;
    }

    /// Whether deletions must wait until the new log start is written, a write that may lack space.
    ///
    /// The leader epochs and the catalog record how far retention has come. Without that record, a
    /// restart would conclude that the deleted records are in the bucket and that the catalog is
    /// lost, and would keep the partition offline.
    pub(super) fn awaits_log_start(&self) -> bool {
        let is_unwritten = self.has_new_epochs || self.remote.is_dirty;
        let is_tiered = self.remote.usage != RemoteUse::Off;
        is_tiered && is_unwritten && self.remote.failed_writes < FAILED_WRITES_MAX
    }

    /// Whether the file of an emptied catalog must stay until the leader epochs are written. After
    /// its removal, only the epochs record the log start.
    fn awaits_epochs_for_removal(&self) -> bool {
        self.catalog().is_none() && self.has_new_epochs && self.awaits_log_start()
    }

    /// Whether the catalog's file is durable and up to date.
    pub fn is_catalog_stored(&self) -> bool {
        !self.remote.is_dirty && self.remote.writing_end.is_none()
    }

    /// Returns the first offset that can be read from the disk.
    pub fn local_start(&self) -> Offset {
        match self.remote.catalog {
            Some(_) => self.first_base().max(self.cursors().log_start),
            None => self.cursors().log_start,
        }
    }

    /// Returns the offset before which consumers read from the bucket. That is the local start,
    /// unless a segment was damaged after its upload.
    pub fn remote_read_end(&self) -> Offset {
        let Some(catalog) = self.catalog() else { return self.cursors().log_start };
        let mut read_end = self.local_start();
        for range in &self.corrupt_ranges {
            if let Some(damaged) = self.resting_segment(range.segment)
                && damaged.next_base <= catalog.end
            {
                read_end = read_end.max(damaged.next_base);
            }
        }
        if self.remote.incomplete_end <= catalog.end {
            read_end = read_end.max(self.remote.incomplete_end);
        }
        read_end
    }

    /// Whether a record that is read from the bucket may have the timestamp `least` or a later one.
    pub fn may_have_remote_time(&self, least: Timestamp) -> bool {
        let Some(catalog) = self.catalog() else { return false };
        let log_start = self.cursors().log_start;
        let read_end = self.remote_read_end();
        catalog
            .spans_from(log_start)
            .take_while(|span| span.segment.base.max(log_start) < read_end)
            .any(|span| least <= span.segment.max_timestamp)
    }

    /// Whether the local segments from `offset` on have every batch that their copies have.
    pub fn is_complete_from(&self, offset: Offset) -> bool {
        self.remote_read_end() <= offset.max(self.local_start())
    }

    /// Returns the first offset that is still to be uploaded.
    pub fn uploaded_end(&self) -> Offset {
        self.catalog().map_or(self.cursors().log_start, |catalog| catalog.end)
    }

    /// Returns the sealed segments with offsets that the bucket lacks, oldest first.
    pub fn not_uploaded(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        let uploaded_end = self.uploaded_end();
        let uploaded_count = self.sealed.partition_point(|sealed| sealed.next_base <= uploaded_end);
        self.sealed.range(uploaded_count..).map(|sealed| sealed.info())
    }

    /// Returns the segments that can be uploaded now: they are synced, and their transactions have
    /// ended.
    pub fn uploadable(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        let limit = self.last_stable().min(self.resting_end());
        self.not_uploaded().take_while(move |segment| segment.next_base <= limit)
    }

    /// Adds a segment to the catalog. Its objects must be complete and have this log's records.
    /// Returns `false`, and changes nothing, unless the segment continues the catalog with
    /// committed offsets.
    pub fn add_remote(&mut self, partition: &RemotePartition, segment: RemoteSegment) -> bool {
        self.add_all_remote(partition, &[segment])
    }

    /// Adds several segments as [`PartitionLog::add_remote`] does. There must be no gap between
    /// them, and each must have this log's records up to the base of the next.
    pub fn add_all_remote(
        &mut self,
        partition: &RemotePartition,
        segments: &[RemoteSegment],
    ) -> bool {
        let Some(base) = segments.iter().map(|segment| segment.base).min() else { return false };
        let Some(end) = segments.last().map(|segment| segment.end) else { return false };
        let continues_catalog = (base..end).contains(&self.uploaded_end());
        let is_committed = end <= self.cursors().high_watermark;
        if !continues_catalog || !is_committed || self.is_truncating() {
            return false;
        }

        let epochs = self.epochs_before(end);
        if self.remote.catalog.is_none() {
            let catalog = Catalog::new(partition.clone(), self.cursors().log_start);
            self.remote.catalog = Some(Arc::new(catalog));
        }
        self.change_catalog(base, |catalog| {
            for segment in segments {
                catalog.push(*segment);
            }
            catalog.epochs = epochs.entries().to_vec();
        });
        true
    }

    /// Takes the local offsets from `offset` on out of the catalog, so that they are uploaded anew.
    pub fn forget_remote_from(&mut self, offset: Offset) {
        let new_end = offset.max(self.local_start());
        self.change_catalog(new_end, |catalog| catalog.truncate(new_end));
    }

    /// Drops the catalog, and with it the records that only the bucket has.
    pub fn end_tiering(&mut self) {
        self.raise_log_start(self.local_start());
        self.forget_remote_from(Offset(0));
    }

    /// Returns the offset before which the local segments are no longer wanted, whether or not they
    /// are uploaded. They have outlived `retention`, or consumers read their copies instead.
    pub fn locally_expired_end(&self, retention: LocalRetention, now: Timestamp) -> Offset {
        // An eviction loses no records, so a timestamp in the future must not delay it. A timestamp
        // that is not yet read from the time index also compares as later than `now`.
        let mut segments: Vec<SegmentInfo> = self.stored_segments().collect();
        for segment in &mut segments {
            if now < segment.largest_timestamp {
                segment.largest_timestamp = Timestamp::NONE;
            }
        }

        let mut config = self.config.clone();
        config.retention_ms = retention.ms;
        config.retention_bytes = retention.bytes;
        config.cleanup_policy.delete = true;
        // Held records may leave the disk, because the bucket keeps them.
        let view = RetentionView { hold: None, ..self.retention_view(&segments) };
        let expired_count = retention::expired(view, &config, now).count();
        let expired_end = match segments[..expired_count].last() {
            Some(last_expired) => last_expired.next_base,
            None => self.first_base(),
        };

        let read_end = self.remote_read_end();
        if self.local_start() < read_end { expired_end.max(read_end) } else { expired_end }
    }

    /// Rolls the active segment if it is the only one still to upload, and has outlived `retention`
    /// or is needed by new followers. For the followers, local records may be uploaded again.
    pub fn roll_for_upload(&mut self, retention: LocalRetention, now: Timestamp) {
        let can_roll = self.state == LogState::Serving && !self.is_truncating();
        if !can_roll || self.not_uploaded().next().is_some() {
            return;
        }

        // A follower that restarts needs a newly uploaded segment. But until that follower has
        // joined, the leader may be unable to commit any record for such a segment. So if all
        // committed records are uploaded, the local ones are uploaded a second time.
        let followers_need_upload = self.lacks_restart_point();
        let high_watermark = self.cursors().high_watermark;
        let is_all_uploaded = high_watermark <= self.uploaded_end();
        let is_undamaged = self.first_damage().is_none() && self.is_complete_from(Offset(0));
        if followers_need_upload && is_all_uploaded && is_undamaged {
            self.forget_remote_from(self.local_start());
        }

        let rolls_for_followers = followers_need_upload && self.active.base < high_watermark;
        if rolls_for_followers || self.active.base < self.locally_expired_end(retention, now) {
            self.roll(now);
        }
    }

    /// Returns the end of the last segment before `limit` that may be evicted, if there is one.
    pub fn evictable_end(&self, limit: Offset) -> Option<Offset> {
        let catalog = self.catalog()?;
        let limit = limit.min(self.remote.listed_end).min(self.resting_end());
        // No follower can restart inside an object. If the catalog ends inside one, a replica keeps
        // the local segment that ends there, so that it has a segment to upload for a follower.
        let ends_inside_object = catalog.segments.last().is_some_and(|last| catalog.end < last.end);
        let keeps_last_segment = self.is_replica() && ends_inside_object;
        let evictable_count = self.sealed.partition_point(|sealed| {
            let is_kept = keeps_last_segment && sealed.next_base == catalog.end;
            sealed.next_base <= limit && !is_kept
        });
        let last_evictable = evictable_count.checked_sub(1)?;
        Some(self.sealed[last_evictable].next_base)
    }

    /// Evicts the segments before `limit` that the durable catalog covers, and returns their count.
    /// The caller must have just checked their objects in the bucket.
    pub fn evict(&mut self, limit: Offset) -> usize {
        let Some(end) = self.evictable_end(limit) else { return 0 };
        assert!(end <= self.uploaded_end(), "only uploaded records leave the disk");
        let evicted_count = self.sealed.partition_point(|sealed| sealed.base < end);
        let evicted = self.sealed.drain(..evicted_count);
        self.deleted.extend(evicted);

        let aborted_count = self.aborted.partition_point(|entry| entry.last_offset < end);
        self.aborted.drain(..aborted_count);
        self.corrupt_ranges.retain(|range| end <= range.segment);
        evicted_count
    }

    /// Returns the segments before the local start, as retention sees them.
    pub fn remote_segments(&self) -> Vec<SegmentInfo> {
        let Some(catalog) = self.catalog() else { return Vec::new() };
        let log_start = self.cursors().log_start;
        let local_start = self.local_start();
        if local_start <= log_start {
            return Vec::new();
        }

        let mut segments = Vec::new();
        for Span { segment, end } in catalog.spans_from(log_start) {
            if local_start <= segment.base {
                break;
            }
            let next_base = end.min(local_start);
            // The size of a part of a segment is unknown. A part counts as one byte, so that no
            // byte counts twice.
            let is_whole = segment.end <= next_base;
            segments.push(SegmentInfo {
                base: segment.base,
                size: if is_whole { segment.size } else { ByteCount(1) },
                largest_timestamp: segment.max_timestamp,
                modified_ms: segment.max_timestamp.0,
                next_base,
            });
        }
        segments
    }

    /// Drops the segments that the log start has passed from the catalog.
    pub(super) fn trim_catalog(&mut self) {
        let Some(catalog) = self.catalog() else { return };
        if 0 < catalog.count_before(self.cursors().log_start) {
            // Every change advances the catalog's log start, so an empty change is enough.
            self.change_catalog(Offset::MAX, |_| {});
        }
    }

    /// Returns the steps that replace or remove the catalog's file, and marks them as in flight.
    pub(in crate::log) fn catalog_steps(&mut self) -> Steps {
        self.remote.is_dirty = false;
        self.remote.lacks_room = false;
        self.remote.writing_end = Some(self.uploaded_end());
        if let Some(catalog) = self.catalog() {
            let bytes = catalog.encode();
            return self.replace_steps(CATALOG_NAME, bytes);
        }
        let directory = self.directory.clone();
        let place = Place { directory: directory.clone(), name: CATALOG_NAME.into() };
        Steps::from_iter([Step::Remove { place }, Step::SyncDirectory { directory }])
    }

    /// Whether a follower needs the upload of a local segment. A follower restarts at the end of an
    /// uploaded segment, and a truncation or a loss may have left no such end in the local log.
    fn lacks_restart_point(&self) -> bool {
        let Some(catalog) = self.catalog() else { return false };
        let local_start = self.local_start();
        let is_leader = self.is_replica() && self.leadership().is_some();
        let has_remote_only_records = self.cursors().log_start < local_start;
        let has_committed_local_records = local_start < self.cursors().high_watermark;
        if !is_leader || !has_remote_only_records || !has_committed_local_records {
            return false;
        }
        let usable_ends = local_start..=catalog.end;
        !catalog.segments.iter().rev().any(|segment| usable_ends.contains(&segment.end))
    }

    /// Applies `change` to the catalog, and advances the catalog's log start. The change must
    /// affect no offset before `from`, because the file still counts as listing those offsets.
    fn change_catalog(&mut self, from: Offset, change: impl FnOnce(&mut Catalog)) {
        let Some(catalog) = self.remote.catalog.as_mut().map(Arc::make_mut) else { return };
        change(catalog);
        catalog.advance_log_start(self.boundaries.cursors().log_start);
        let is_empty = catalog.segments.is_empty();

        self.remote.listed_end = self.remote.listed_end.min(from);
        self.remote.writing_end = self.remote.writing_end.map(|end| end.min(from));
        self.remote.is_dirty = true;
        if is_empty {
            self.remote.catalog = None;
            // Any offsets between the log start and the first local segment are lost records.
            self.raise_log_start(self.first_base());
        }
    }

    /// Returns the offset before which the segments are synced and nothing is changing their files.
    fn resting_end(&self) -> Offset {
        let is_changing = self.is_cleaning() || self.is_truncating();
        if is_changing || matches!(self.state, LogState::Offline(_)) {
            return Offset(0);
        }
        self.unflushed().next().map_or(self.active.base, |segment| segment.base)
    }

    /// Whether the catalog has changed and may be written now. It is not written while a backup
    /// has frozen the names of the segments, because the backup needs the catalog that matches
    /// them.
    pub(in crate::log) fn is_catalog_due(&self) -> bool {
        self.remote.is_dirty()
            && !self.deletions.are_names_frozen
            && !self.awaits_epochs_for_removal()
    }
}
