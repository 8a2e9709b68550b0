//! Joins a recovered log with its catalog. The rest of recovery sees only the local segments.

use std::sync::Arc;

use super::files::Files;
use super::transactions::replace_lost_snapshot;
use super::{OpenError, Recovery};
use crate::disk::{Disk, Listed};
use crate::format::names::{FileKind, PartitionDirectory, SegmentFile};
use crate::format::remote::{CATALOG_BYTES_MAX, CATALOG_NAME, Catalog, CatalogError};
use crate::log::epochs::LeaderEpochs;
use crate::log::partition::PartitionLog;
use crate::log::segment::SealedSegment;
use crate::units::{ByteCount, Offset};

impl Recovery<'_> {
    /// Reads the catalog, if there is one, and makes its log start and the checkpointed one agree.
    pub(super) fn read_catalog(
        &mut self,
        files: &mut Files<'_>,
        listed: &mut Vec<Listed>,
    ) -> Result<Option<Catalog>, OpenError> {
        let Some(entry) = listed.iter().find(|it| it.name == CATALOG_NAME) else { return Ok(None) };
        let bytes = files.read_range(CATALOG_NAME, 0, entry.length.0.min(CATALOG_BYTES_MAX))?;
        let mut catalog = Catalog::decode(&bytes)?;
        let name = self.spec.directory.file_name().and_then(|it| it.to_str());
        let folder = name.and_then(|it| PartitionDirectory::parse(it).ok());
        if catalog.partition.topic_id != self.spec.topic_id
            || folder.is_some_and(|it| it.partition != catalog.partition.partition)
        {
            return Err(CatalogError::Foreign.into());
        }
        catalog.advance_log_start(self.how.log_start.unwrap_or_default());
        self.how.log_start = Some(catalog.log_start);
        if self.start.replica.is_none() && lacks_last_segment(&catalog, listed) {
            let base = catalog.end.max(catalog.log_start);
            let file = files.create(&SegmentFile::new(base, FileKind::Log).to_string())?;
            files.close(file)?;
            *listed = files.list()?;
        }
        let first = logs(listed).next().filter(|(base, _)| catalog.log_start < *base);
        if let Some((base, _)) = first
            && replace_lost_snapshot(files, base, self.now)?
        {
            *listed = files.list()?;
        }
        Ok(Some(catalog))
    }
}

/// Whether the segment after the uploaded ones is lost. The log then continues after those, and
/// does not give their offsets to other records.
fn lacks_last_segment(catalog: &Catalog, listed: &[Listed]) -> bool {
    logs(listed).next_back().is_none_or(|(base, size)| {
        let copy = catalog.spans_from(base).next();
        copy.is_some_and(|it| {
            (it.segment.base, it.segment.end) == (base, it.end) && size <= it.segment.size
        })
    })
}

/// The base offset and the size of each `.log`.
fn logs(listed: &[Listed]) -> impl DoubleEndedIterator<Item = (Offset, ByteCount)> {
    listed.iter().filter_map(|it| {
        let file = SegmentFile::parse(&it.name)?;
        (file == SegmentFile::new(file.base, FileKind::Log)).then_some((file.base, it.length))
    })
}

impl PartitionLog {
    /// Lowers the log start to the catalog's. `noted` is where the file of epochs began, which
    /// shows how far Kafka's retention has come if Kafka has had the folder.
    pub(super) fn attach_catalog(
        &mut self,
        files: &mut Files<'_>,
        mut catalog: Catalog,
        noted: Option<Offset>,
    ) -> Result<(), OpenError> {
        let local_start = self.cursors.log_start;
        let listed_end = catalog.end;
        if catalog.end < local_start && Some(local_start) <= noted {
            catalog.advance_log_start(local_start);
        }
        let covered = catalog.end.max(catalog.log_start);
        if covered < local_start {
            return Err(CatalogError::Gap(covered, local_start).into());
        }
        // The offsets after the log end will be given to other records.
        catalog.truncate(self.cursors.log_end);
        if catalog.segments.is_empty() {
            self.housekeeping.has_new_epochs |= self.epochs.truncate_from_start(local_start);
            files.remove(CATALOG_NAME)?;
            return files.sync_directory();
        }
        if catalog.end < listed_end {
            files.replace(CATALOG_NAME, catalog.encode())?;
        } else {
            // A kill may have come between the file's rename and the sync of its name.
            files.sync_directory()?;
        }
        self.files = files.count;
        self.cursors = self.cursors.starting_at(catalog.log_start);
        let lacks_batches = |local: &&SealedSegment| {
            let copy = catalog.spans_from(local.base).next().map(|it| it.segment);
            copy.filter(|it| it.base == local.base && local.next_base <= catalog.end).is_some_and(
                |it| {
                    let is_same = (it.end, it.size) == (local.next_base, local.size);
                    it.end <= local.next_base && local.size <= it.size && !is_same
                },
            )
        };
        let incomplete = self.sealed.iter().rfind(lacks_batches);
        self.remote.incomplete_end = incomplete.map_or(Offset(0), |it| it.next_base);
        self.remote.listed_end = catalog.end;
        self.remote.catalog = Some(Arc::new(catalog));
        let epochs = self.with_remote_epochs(self.epochs.clone());
        self.housekeeping.has_new_epochs |= epochs != self.epochs;
        self.epochs = epochs;
        Ok(())
    }

    /// Replaces the epochs before the local start with the catalog's, which have a checksum.
    pub(super) fn with_remote_epochs(&self, mut local: LeaderEpochs) -> LeaderEpochs {
        let start = self.local_start();
        let mut all = LeaderEpochs::default();
        local.truncate_from_start(start);
        let remote = self.catalog().into_iter().flat_map(|it| &it.epochs);
        for entry in remote.filter(|it| it.start < start).chain(local.entries()) {
            all.assign(entry.epoch, entry.start);
        }
        all.truncate_from_start(self.cursors.log_start);
        all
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
        let extras = match self.sealed.iter_mut().find(|it| it.base == base) {
            Some(sealed) => &mut sealed.extras,
            None if self.active.base == base => &mut self.active.extras,
            None => return Ok(()),
        };
        let mut files = Files::new(disk, self.directory.clone(), owner);
        let written = files.replace(&SegmentFile::new(base, FileKind::Snapshot).to_string(), bytes);
        files.abandon();
        extras.snapshot |= written.is_ok();
        written
    }
}
