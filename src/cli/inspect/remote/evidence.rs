//! The evidence of whether a segment in the bucket belongs to the log in a folder.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::directory::Folder;
use super::{RemoteError, failed, side_files};
use crate::broker::files::catalog;
use crate::bucket::Object;
use crate::disk::log_file::{LogFile, read_whole};
use crate::format::batch::BatchHeader;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::format::remote::{
    CATALOG_NAME, IndexPart, Manifest, ObjectKind, ObjectName, RemoteSegment, SegmentId,
};
use crate::log::replication::epochs::LeaderEpochs;
use crate::tiered::objects::Objects;
use crate::units::Offset;

/// The degree to which a segment fits the log, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fit {
    /// It has other epochs or batches than the log.
    Refuted,
    /// Its snapshot lacks a producer that has written to these offsets of the log.
    Doubtful,
    /// Nothing speaks against it.
    Possible,
    /// It shares a later batch with the log, or the old catalog has its id.
    Confirmed,
    /// The operator has named it.
    Preferred,
}

/// The facts that a folder has about its earlier records.
pub(super) struct Evidence {
    /// The base offset of the first local segment.
    pub local_base: Option<Offset>,
    first_batch: Option<BatchHeader>,
    epochs: LeaderEpochs,
    /// The producers at `local_base`, by the offset of their last record.
    producers: BTreeMap<Offset, ProducerEntry>,
    /// The objects whose ids occur in the old catalog, by base offset.
    once_listed: BTreeMap<Offset, ObjectName>,
    /// The `.log` objects without a manifest, by base offset.
    without_manifest: BTreeMap<Offset, ObjectName>,
    preferred: Vec<SegmentId>,
    /// Whether the directory belongs to a cluster's broker. There, equal leader epochs prove equal
    /// records.
    is_member: bool,
}

impl Evidence {
    pub fn collect(
        folder: &Folder,
        listing: &[Object],
        preferred: &[SegmentId],
        is_member: bool,
    ) -> Result<Evidence, RemoteError> {
        let local_base = catalog::first_base(&folder.path).map_err(failed(&folder.path))?;
        let name = |kind| SegmentFile::new(local_base.unwrap_or_default(), kind).to_string();
        let snapshot = read_whole(&folder.path.join(name(FileKind::Snapshot))).unwrap_or_default();
        let producers = producer_snapshot::decode(&snapshot).unwrap_or_default().into_iter();
        let first_batch = || {
            let mut log = LogFile::open(&folder.path.join(name(FileKind::Log))).ok()?;
            let found = log.batch(0, log.length()).ok()??;
            side_files::header(&mut log, found).ok()
        };
        let by_last_offset =
            |producer: ProducerEntry| Some((producer.batch?.last_offset, producer));

        let objects: BTreeSet<_> = names(listing).collect();
        let by_id: HashMap<[u8; 16], _> =
            objects.iter().map(|object| (object.id.to_bytes(), object)).collect();
        // Even a damaged catalog has most of its ids, and no id occurs by chance.
        let old_catalog = catalog::read_bytes(&folder.path.join(CATALOG_NAME)).unwrap_or_default();
        let once_listed = old_catalog.windows(16).filter_map(|bytes| by_id.get(bytes));

        let lacks_manifest = |object: &&ObjectName| {
            let manifest = ObjectName { kind: ObjectKind::Manifest, ..**object };
            object.kind == ObjectKind::Log && !objects.contains(&manifest)
        };
        let without_manifest = objects.iter().filter(lacks_manifest);
        Ok(Evidence {
            local_base,
            first_batch: first_batch(),
            epochs: folder.epochs().unwrap_or_default(),
            producers: producers.filter_map(by_last_offset).collect(),
            once_listed: once_listed.map(|object| (object.base, **object)).collect(),
            without_manifest: without_manifest.map(|object| (object.base, *object)).collect(),
            preferred: preferred.to_vec(),
            is_member,
        })
    }

    /// The offset at which the leader epochs begin.
    pub fn noted_start(&self) -> Offset {
        self.epochs.entries().first().map(|entry| entry.start).unwrap_or_default()
    }

    /// Judges a segment's offsets before `end`. `next` is the log's remote segment at `end`.
    pub fn fit(
        &self,
        objects: Objects<'_>,
        manifest: &Manifest,
        end: Offset,
        next: Option<&RemoteSegment>,
    ) -> Result<Fit, RemoteError> {
        let segment = &manifest.segment;
        if self.preferred.contains(&segment.id) {
            return Ok(Fit::Preferred);
        }
        if !self.has_epochs_of(manifest, end.min(segment.end)) {
            return Ok(Fit::Refuted);
        }
        let listed = self.once_listed.get(&segment.base);
        let was_listed = listed.is_some_and(|object| object.id.log == segment.id.log);
        let was_another_listed = listed.is_some() && !was_listed;
        if self.is_member {
            return Ok(if was_listed { Fit::Confirmed } else { Fit::Possible });
        }

        // A segment that reaches beyond `end` has a batch there, which the log must have too.
        if end < segment.end && !was_listed {
            let batch_of_log = match next {
                Some(next) => objects.batch_from(next, end)?,
                None if self.local_base == Some(end) => self.first_batch,
                None => None,
            };
            let batch_of_segment = objects.batch_from(segment, end)?;
            if batch_of_log.is_some() && batch_of_segment.is_some() {
                let is_same = batch_of_log == batch_of_segment;
                return Ok(if is_same { Fit::Confirmed } else { Fit::Refuted });
            }
        }

        let fit = self.fit_of_producers(objects, segment)?;
        let rival = self.without_manifest.get(&segment.base);
        let is_rival_preferred = rival.is_some_and(|rival| self.preferred.contains(&rival.id));
        if is_rival_preferred || was_another_listed {
            return Ok(Fit::Refuted);
        }
        Ok(if fit == Fit::Possible && was_listed { Fit::Confirmed } else { fit })
    }

    /// Returns a `.log` with other records from the same offset on, which has no manifest.
    pub fn rival_without_manifest(&self, segment: &RemoteSegment) -> Option<ObjectName> {
        if self.is_member {
            return None;
        }
        let rival = self.without_manifest.get(&segment.base).copied();
        rival.filter(|rival| rival.id.log != segment.id.log)
    }

    /// Compares the epochs wherever one of the two lists changes and both know the offset.
    fn has_epochs_of(&self, manifest: &Manifest, end: Offset) -> bool {
        let mut theirs = LeaderEpochs::default();
        for entry in &manifest.epochs {
            theirs.assign(entry.epoch, entry.start);
        }
        let own = self.epochs.entries();
        let first_within = own.partition_point(|entry| entry.start < manifest.segment.base);
        let agrees_at = |offset| match (self.epochs.epoch_of(offset), theirs.epoch_of(offset)) {
            (Some(own_epoch), Some(their_epoch)) => own_epoch == their_epoch,
            _ => true,
        };
        [&own[first_within..], theirs.entries()].into_iter().all(|entries| {
            let starts = entries.iter().map(|entry| entry.start);
            starts.take_while(|&start| start < end).all(agrees_at)
        })
    }

    /// A producer whose last batch lies in the segment has that batch in the segment's snapshot.
    fn fit_of_producers(
        &self,
        objects: Objects<'_>,
        segment: &RemoteSegment,
    ) -> Result<Fit, RemoteError> {
        let in_segment = self.producers.range(segment.base..segment.end);
        let mut own = in_segment.map(|(_, producer)| producer).peekable();
        if own.peek().is_none() || self.local_base < Some(segment.end) {
            return Ok(Fit::Possible);
        }
        let Some(theirs) = snapshot(objects, segment)? else { return Ok(Fit::Possible) };
        // A later marker changes the timestamp of a transactional producer.
        let facts = |producer: &ProducerEntry, has_markers: bool| {
            let time = (!has_markers).then_some(producer.timestamp);
            producer.batch.map(|batch| (batch.last_offset, batch.last_sequence, time))
        };
        let theirs: BTreeMap<_, _> =
            theirs.iter().map(|producer| (producer.producer_id, producer)).collect();
        let fits = own.map(|producer| {
            let Some(other) = theirs.get(&producer.producer_id) else { return Fit::Doubtful };
            let has_markers = 0 <= producer.coordinator_epoch;
            let agrees = facts(other, has_markers) == facts(producer, has_markers);
            if agrees { Fit::Possible } else { Fit::Refuted }
        });
        Ok(fits.min().unwrap_or(Fit::Possible))
    }
}

/// The names of the segments' objects in a partition's listing.
pub(super) fn names(listing: &[Object]) -> impl Iterator<Item = ObjectName> {
    listing.iter().filter_map(|object| ObjectName::parse(object.key.rsplit('/').next()?))
}

/// The producers at a segment's end; `None` if their snapshot is damaged.
pub(super) fn snapshot(
    objects: Objects<'_>,
    segment: &RemoteSegment,
) -> Result<Option<Vec<ProducerEntry>>, RemoteError> {
    let key = objects.partition.key(segment, ObjectKind::Indexes);
    let range = segment.range_of(IndexPart::Snapshot);
    if range.is_empty() {
        return Ok(None);
    }
    let Some(bytes) = objects.bucket.get_range(&key, range)? else { return Ok(None) };
    Ok(producer_snapshot::decode(&bytes).ok())
}
