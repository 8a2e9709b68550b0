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
use crate::log::epochs::LeaderEpochs;
use crate::tiered::objects::Objects;
use crate::units::Offset;

/// How well a segment fits the log, from worst to best.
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
    /// In a cluster, equal epochs prove equal records.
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
        let all = BTreeSet::from_iter(names(listing));
        let by_id: HashMap<[u8; 16], _> = all.iter().map(|it| (it.id.to_bytes(), it)).collect();
        // Even a damaged catalog has most of its ids, and no id occurs by chance.
        let old = catalog::read_bytes(&folder.path.join(CATALOG_NAME)).unwrap_or_default();
        let once_listed = old.windows(16).filter_map(|it| by_id.get(it));
        let lacks_manifest = |it: &&ObjectName| {
            let manifest = ObjectName { kind: ObjectKind::Manifest, ..**it };
            it.kind == ObjectKind::Log && !all.contains(&manifest)
        };
        Ok(Evidence {
            local_base,
            first_batch: first_batch(),
            epochs: folder.epochs().unwrap_or_default(),
            producers: producers.filter_map(|it| Some((it.batch?.last_offset, it))).collect(),
            once_listed: once_listed.map(|it| (it.base, **it)).collect(),
            without_manifest: all.iter().filter(lacks_manifest).map(|it| (it.base, *it)).collect(),
            preferred: preferred.to_vec(),
            is_member,
        })
    }

    /// The offset at which the leader epochs begin.
    pub fn noted_start(&self) -> Offset {
        self.epochs.entries().first().map(|it| it.start).unwrap_or_default()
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
        let listed = self.once_listed.get(&segment.base).map(|it| it.id.log == segment.id.log);
        if self.is_member {
            return Ok(if listed == Some(true) { Fit::Confirmed } else { Fit::Possible });
        }
        if end < segment.end && listed != Some(true) {
            let own = match next {
                Some(next) => objects.batch_from(next, end)?,
                None => self.first_batch.filter(|_| self.local_base == Some(end)),
            };
            if let Some((own, other)) = own.zip(objects.batch_from(segment, end)?) {
                return Ok(if own == other { Fit::Confirmed } else { Fit::Refuted });
            }
        }
        let rival = self.without_manifest.get(&segment.base);
        Ok(match (self.fit_of_producers(objects, segment)?, listed) {
            _ if rival.is_some_and(|it| self.preferred.contains(&it.id)) => Fit::Refuted,
            (Fit::Possible, Some(true)) => Fit::Confirmed,
            (_, Some(false)) => Fit::Refuted,
            (fit, _) => fit,
        })
    }

    /// Returns a `.log` with other records from the same offset on, which has no manifest.
    pub fn rival_without_manifest(&self, segment: &RemoteSegment) -> Option<ObjectName> {
        let rival = self.without_manifest.get(&segment.base).copied();
        rival.filter(|it| !self.is_member && it.id.log != segment.id.log)
    }

    /// Compares the epochs wherever one of the two lists changes and both know the offset.
    fn has_epochs_of(&self, manifest: &Manifest, end: Offset) -> bool {
        let mut theirs = LeaderEpochs::default();
        for entry in &manifest.epochs {
            theirs.assign(entry.epoch, entry.start);
        }
        let own = self.epochs.entries();
        let own = &own[own.partition_point(|it| it.start < manifest.segment.base)..];
        let mut changes = [own, theirs.entries()]
            .into_iter()
            .flat_map(|entries| entries.iter().map(|it| it.start).take_while(|it| *it < end));
        changes
            .all(|at| self.epochs.epoch_of(at).zip(theirs.epoch_of(at)).is_none_or(|(a, b)| a == b))
    }

    /// A producer whose last batch lies in the segment has that batch in the segment's snapshot.
    fn fit_of_producers(
        &self,
        objects: Objects<'_>,
        segment: &RemoteSegment,
    ) -> Result<Fit, RemoteError> {
        let mut own = self.producers.range(segment.base..segment.end).map(|it| it.1).peekable();
        if own.peek().is_none() || self.local_base < Some(segment.end) {
            return Ok(Fit::Possible);
        }
        let Some(theirs) = snapshot(objects, segment)? else { return Ok(Fit::Possible) };
        // A later marker changes the timestamp of a transactional producer.
        let facts = |it: &ProducerEntry, has_markers: bool| {
            let time = (!has_markers).then_some(it.timestamp);
            it.batch.map(|it| (it.last_offset, it.last_sequence, time))
        };
        let theirs = BTreeMap::from_iter(theirs.iter().map(|it| (it.producer_id, it)));
        let fits = own.map(|it| match (theirs.get(&it.producer_id), 0 <= it.coordinator_epoch) {
            (Some(other), marked) if facts(other, marked) == facts(it, marked) => Fit::Possible,
            (Some(_), _) => Fit::Refuted,
            (None, _) => Fit::Doubtful,
        });
        Ok(fits.min().unwrap_or(Fit::Possible))
    }
}

/// The names of the segments' objects in a partition's listing.
pub(super) fn names(listing: &[Object]) -> impl Iterator<Item = ObjectName> {
    listing.iter().filter_map(|it| ObjectName::parse(it.key.rsplit('/').next()?))
}

/// The producers at a segment's end; `None` if their snapshot is damaged.
pub(super) fn snapshot(
    objects: Objects<'_>,
    segment: &RemoteSegment,
) -> Result<Option<Vec<ProducerEntry>>, RemoteError> {
    let key = objects.partition.key(segment, ObjectKind::Indexes);
    let range = Some(segment.range_of(IndexPart::Snapshot)).filter(|it| !it.is_empty());
    let bytes = range.map(|it| objects.bucket.get_range(&key, it)).transpose()?.flatten();
    Ok(bytes.and_then(|it| producer_snapshot::decode(&it).ok()))
}
