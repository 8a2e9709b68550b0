//! Stores the objects that a segment lacks under its partition's prefix.
//!
//! A segment's id consists of its checksums. Rebuilt objects that equal the uploaded ones therefore
//! get their old keys. Otherwise the segment gets a new id, and a copy of its `.log` under that id.
//! The objects of the old id stay until they expire, because backups may list them.

use std::path::Path;

use md5::{Digest, Md5};

use super::fetched_log::FetchedLog;
use super::side_files::SideFiles;
use super::survey::{self, Appearance};
use super::{RANGE_BYTES, RemoteError};
use crate::bucket::{BucketError, Object};
use crate::format::checkpoint::EpochStart;
use crate::format::producer_snapshot;
use crate::format::remote::{BlockTable, Manifest, ObjectKind, ObjectName, RemoteSegment, Span};
use crate::log::LogConfig;
use crate::log::replication::epochs::LeaderEpochs;
use crate::shard::now;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{BrokerId, Offset, Timestamp, usize_of};

/// Writes the segments of one partition.
pub(super) struct Rewriter<'a> {
    /// The objects that the catalog lists.
    pub source: Objects<'a>,
    /// The partition's own objects. They differ from `source` only in an imported folder.
    pub target: Objects<'a>,
    pub target_listing: &'a [Object],
    /// The folder for the download of a `.log`.
    pub folder: &'a Path,
    pub config: LogConfig,
    /// The catalog's leader epochs.
    pub epochs: &'a [EpochStart],
    pub broker: BrokerId,
}

impl Rewriter<'_> {
    /// Returns the segment's new entry in the catalog. `earlier` are the spans before it, whose
    /// objects are those of `source`. Fails with [`RemoteError::Damaged`] for a bad `.log`.
    pub fn rewrite(
        &self,
        earlier: &[Span],
        old: &RemoteSegment,
    ) -> Result<RemoteSegment, RemoteError> {
        let mut manifest = self.manifest(old)?;
        let mut log = None;
        let indexes = match self.intact_indexes(old)? {
            Some(indexes) => indexes,
            None => {
                let producers = self.producers_at(earlier, old.base)?;
                let fetched = log.insert(FetchedLog::fetch(self.source, self.folder, old)?);
                self.derive_indexes(fetched, producers.as_deref(), &mut manifest.segment)?
            }
        };
        // An earlier repair may have lowered the end in the catalog.
        let table_bytes = &indexes[usize_of(manifest.segment.table_range().start)..];
        let table = BlockTable::decode(&manifest.segment, table_bytes).unwrap_or_default();
        manifest.segment.end = manifest.segment.end.max(end_of(&table));
        manifest.partition = self.target.partition.clone();
        manifest.segment.id.manifest = manifest.checksum();

        let new = manifest.segment;
        if !self.has_log(old, &new) {
            let log = match log {
                Some(log) => log,
                None => FetchedLog::fetch(self.source, self.folder, old)?,
            };
            log.upload(self.target, &new)?;
        }
        let key = |kind| self.target.partition.key(&new, kind);
        self.target.bucket.put(&key(ObjectKind::Indexes), &indexes)?;
        // A rebuild of the catalog takes the newest of two segments with the same records. A
        // takeover tells histories apart by their times, so the new upload time is only 1 ms after
        // the old one.
        manifest.uploaded = Timestamp(manifest.uploaded.0.saturating_add(1));
        self.target.bucket.put(&key(ObjectKind::Manifest), &manifest.encode())?;
        Ok(RemoteSegment { end: old.end, ..new })
    }

    /// Whether the `.log` keeps its key, or an interrupted run has copied it.
    fn has_log(&self, old: &RemoteSegment, new: &RemoteSegment) -> bool {
        let listed = survey::appearance(self.target, self.target_listing, new, ObjectKind::Log);
        self.source.partition.stem(old) == self.target.partition.stem(new)
            || listed == Appearance::Confirmed
    }

    /// The segment's manifest, or one that is made from the catalog if that is lost.
    fn manifest(&self, segment: &RemoteSegment) -> Result<Manifest, BucketError> {
        let name = ObjectName { base: segment.base, id: segment.id, kind: ObjectKind::Manifest };
        if let Some(manifest) = self.source.sound_manifests(&[name])?.pop() {
            return Ok(manifest);
        }
        let mut epochs = self.epochs_before(segment.end);
        epochs.truncate_from_start(segment.base);
        let log_key = self.source.partition.key(segment, ObjectKind::Log);
        let log = survey::find(self.target_listing, &log_key);
        Ok(Manifest {
            partition: self.source.partition.clone(),
            segment: *segment,
            epochs: epochs.entries().to_vec(),
            broker: self.broker,
            uploaded: log.map_or_else(now, |object| Timestamp(object.modified_ms)),
        })
    }

    fn intact_indexes(&self, segment: &RemoteSegment) -> Result<Option<Vec<u8>>, BucketError> {
        let mut bytes = Vec::new();
        let mut take = |piece: &[u8]| bytes.extend_from_slice(piece);
        match self.source.read(segment, ObjectKind::Indexes, RANGE_BYTES, &mut take) {
            Ok(()) => Ok(Some(bytes)),
            Err(ObjectError::Store(error)) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Returns the `.indexes` object, and enters its sizes and its checksum into `segment`.
    fn derive_indexes(
        &self,
        log: &FetchedLog,
        producers: Option<&[u8]>,
        segment: &mut RemoteSegment,
    ) -> Result<Vec<u8>, RemoteError> {
        let mut table = log.batches()?.table;
        let whole = Span { segment: *segment, end: segment.end.max(end_of(&table)) };
        let files = SideFiles::of_span(log.path(), whole, None, producers, &self.config)?;
        let at_end = producer_snapshot::decode(&files.snapshot).unwrap_or_default();
        table.first_open = at_end.iter().filter_map(|producer| producer.transaction).min();
        table.transactions = files.transactions;
        let epochs = self.epochs_before(whole.end).to_text();
        let parts: [&[u8]; 5] =
            [&files.offsets, &files.times, &files.snapshot, epochs.as_bytes(), &table.transactions];
        // The encoded table begins with the last part.
        let mut indexes = parts[..4].concat();
        indexes.extend(table.encode(segment.id.log));
        let md5: [u8; 16] = Md5::digest(&indexes).into();
        segment.id.indexes = std::array::from_fn(|at| md5[at]);
        segment.index_bytes =
            parts.map(|part| part.len().try_into().expect("a valid index is below 4 GiB"));
        Ok(indexes)
    }

    /// The producer snapshot at `base`, which names the transactions that are open there. If the
    /// previous segment does not have it, the batches since the last intact snapshot are replayed.
    fn producers_at(&self, earlier: &[Span], base: Offset) -> Result<Option<Vec<u8>>, RemoteError> {
        let mut snapshot = None;
        let mut replayed = Vec::new();
        let mut end = base;
        for span in earlier.iter().rev() {
            if span.end != end {
                break;
            }
            let uploaded = SideFiles::download(self.source, &span.segment)?;
            if let Some(files) = uploaded.filter(|files| files.end == end) {
                snapshot = Some(files.snapshot);
                break;
            }
            replayed.push(*span);
            end = span.segment.base;
        }
        for span in replayed.into_iter().rev() {
            let log = match FetchedLog::fetch(self.source, self.folder, &span.segment) {
                Ok(log) => log,
                // The lost records may have ended any transaction that was open before them.
                Err(RemoteError::Damaged(_)) => {
                    snapshot = None;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let before = snapshot.as_deref();
            let files = SideFiles::of_span(log.path(), span, None, before, &self.config)?;
            snapshot = Some(files.snapshot);
        }
        Ok(snapshot)
    }

    fn epochs_before(&self, end: Offset) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::default();
        for entry in self.epochs.iter().filter(|entry| entry.start < end) {
            epochs.assign(entry.epoch, entry.start);
        }
        epochs
    }
}

/// The offset after the last batch.
fn end_of(table: &BlockTable) -> Offset {
    table.blocks.last().map(|block| block.end).unwrap_or_default()
}
