//! Joins a recovered log with its *catalog*, the file that lists the log's segments in a bucket.
//! The rest of recovery sees only the local segments.

use super::files::Files;
use super::transactions::replace_lost_snapshot;
use super::{OpenError, Recovery};
use crate::disk::{Disk, Listed};
use crate::format::names::{FileKind, PartitionDirectory, SegmentFile};
use crate::format::remote::{CATALOG_BYTES_MAX, CATALOG_NAME, Catalog, CatalogError};
use crate::log::partition::PartitionLog;
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::segments::segment::SealedSegment;
use crate::units::{ByteCount, Offset};

impl Recovery<'_> {
    /// Reads the catalog, if there is one, and makes its log start and the checkpointed one agree.
    /// Also replaces a lost last segment or first snapshot, and then updates `listing`.
    pub(super) fn read_catalog(
        &mut self,
        files: &mut Files<'_>,
        listing: &mut Vec<Listed>,
    ) -> Result<Option<Catalog>, OpenError> {
        let Some(entry) = listing.iter().find(|entry| entry.name == CATALOG_NAME) else {
            return Ok(None);
        };
        let bytes = files.read_range(CATALOG_NAME, 0, entry.length.0.min(CATALOG_BYTES_MAX))?;
        let mut catalog = Catalog::decode(&bytes)?;
        if self.is_foreign(&catalog) {
            return Err(CatalogError::Foreign.into());
        }
        catalog.advance_log_start(self.opening.log_start.unwrap_or_default());
        self.opening.log_start = Some(catalog.log_start);

        if self.parameters.replica.is_none() && lacks_last_segment(&catalog, listing) {
            let base = catalog.end.max(catalog.log_start);
            let file = files.create(&SegmentFile::new(base, FileKind::Log).to_string())?;
            files.close(file)?;
            *listing = files.list()?;
        }

        let first_local = local_segments(listing).next();
        if let Some(first) = first_local
            && catalog.log_start < first.base
        {
            let has_new_snapshot = replace_lost_snapshot(files, first.base, self.now)?;
            if has_new_snapshot {
                *listing = files.list()?;
            }
        }
        Ok(Some(catalog))
    }

    /// Whether a catalog belongs to another topic, or to another partition than the one in the
    /// directory's name.
    fn is_foreign(&self, catalog: &Catalog) -> bool {
        let name = self.spec.directory.file_name().and_then(|name| name.to_str());
        let directory = name.and_then(|name| PartitionDirectory::parse(name).ok());
        catalog.partition.topic_id != self.spec.topic_id
            || directory.is_some_and(|directory| directory.partition != catalog.partition.partition)
    }
}

/// Whether the segment after the uploaded ones is lost: there is no local segment, or the last one
/// is already in the bucket. The log then continues after the uploaded segments, and does not give
/// their offsets to other records.
fn lacks_last_segment(catalog: &Catalog, listing: &[Listed]) -> bool {
    let Some(last_local) = local_segments(listing).next_back() else { return true };
    let Some(span) = catalog.spans_from(last_local.base).next() else { return false };
    let copy = span.segment;
    let is_whole_copy_in_log = copy.end == span.end;
    copy.base == last_local.base && is_whole_copy_in_log && last_local.size <= copy.size
}

/// Whether a sealed segment has fewer batches than its copy in the bucket.
fn is_shorter_than_copy(local: &SealedSegment, catalog: &Catalog) -> bool {
    let Some(span) = catalog.spans_from(local.base).next() else { return false };
    let copy = span.segment;
    let is_uploaded = copy.base == local.base && local.next_base <= catalog.end;
    let is_identical = copy.end == local.next_base && copy.size == local.size;
    is_uploaded && copy.end <= local.next_base && local.size <= copy.size && !is_identical
}

/// The base offset and the size of a `.log` in the directory.
struct LocalSegment {
    base: Offset,
    size: ByteCount,
}

/// Returns the segments in a listing, oldest first.
fn local_segments(listing: &[Listed]) -> impl DoubleEndedIterator<Item = LocalSegment> {
    listing.iter().filter_map(|entry| {
        let file = SegmentFile::parse(&entry.name)?;
        let is_log = file == SegmentFile::new(file.base, FileKind::Log);
        is_log.then_some(LocalSegment { base: file.base, size: entry.length })
    })
}

impl PartitionLog {
    /// Adds the catalog's segments to the log, and lowers the log start to the catalog's.
    ///
    /// `first_epoch_start` is the first offset in `leader-epoch-checkpoint`. If Kafka has run on
    /// the directory, that offset shows how much Kafka's retention has deleted.
    pub(super) fn attach_catalog(
        &mut self,
        files: &mut Files<'_>,
        mut catalog: Catalog,
        first_epoch_start: Option<Offset>,
    ) -> Result<(), OpenError> {
        let local_start = self.cursors().log_start;
        let end_in_file = catalog.end;
        let were_earlier_offsets_deleted =
            first_epoch_start.is_some_and(|offset| local_start <= offset);
        if catalog.end < local_start && were_earlier_offsets_deleted {
            catalog.advance_log_start(local_start);
        }
        let remote_end = catalog.end.max(catalog.log_start);
        if remote_end < local_start {
            return Err(CatalogError::Gap(remote_end, local_start).into());
        }

        // The offsets after the log end will be given to other records.
        catalog.truncate(self.cursors().log_end);
        if catalog.segments.is_empty() {
            let have_epochs_changed = self.epochs.truncate_from_start(local_start);
            self.has_new_epochs |= have_epochs_changed;
            files.remove(CATALOG_NAME)?;
            return files.sync_directory();
        }
        if catalog.end < end_in_file {
            files.replace(CATALOG_NAME, catalog.encode())?;
        } else {
            // A kill may have come between the file's rename and the sync of its name.
            files.sync_directory()?;
        }
        self.files = files.count;

        self.boundaries.lower_log_start(catalog.log_start);
        let last_incomplete =
            self.sealed.iter().rfind(|local| is_shorter_than_copy(local, &catalog));
        let incomplete_end = last_incomplete.map_or(Offset(0), |local| local.next_base);
        self.remote.attach(catalog, incomplete_end);

        let epochs = self.with_remote_epochs(self.epochs.clone());
        self.has_new_epochs |= epochs != self.epochs;
        self.epochs = epochs;
        Ok(())
    }

    /// Replaces the epochs before the local start with the catalog's, which have a checksum.
    pub(super) fn with_remote_epochs(&self, mut local: LeaderEpochs) -> LeaderEpochs {
        let local_start = self.local_start();
        let mut merged = LeaderEpochs::default();
        if let Some(catalog) = self.catalog() {
            for entry in catalog.epochs.iter().filter(|entry| entry.start < local_start) {
                merged.assign(entry.epoch, entry.start);
            }
        }

        local.truncate_from_start(local_start);
        for entry in local.entries() {
            merged.assign(entry.epoch, entry.start);
        }
        merged.truncate_from_start(self.cursors().log_start);
        merged
    }

    /// Stores a rebuilt `.snapshot` at the base of a segment. `owner` is a number that no log has.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn restore_snapshot(
        &mut self,
        disk: &mut dyn Disk,
        owner: u32,
        base: Offset,
        bytes: Vec<u8>,
    ) -> Result<(), OpenError> {
        let extras = match self.sealed.iter_mut().find(|sealed| sealed.base == base) {
            Some(sealed) => &mut sealed.extras,
            None if self.active.base == base => &mut self.active.extras,
            None => return Ok(()),
        };

        let mut files = Files::new(disk, self.directory.clone(), owner);
        let outcome = files.replace(&SegmentFile::new(base, FileKind::Snapshot).to_string(), bytes);
        files.abandon();
        if outcome.is_ok() {
            extras.snapshot = true;
        }
        outcome
    }
}
