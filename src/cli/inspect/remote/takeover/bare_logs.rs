//! Reads the `.log` objects whose manifest or `.indexes` is missing or damaged.
//!
//! Each object is downloaded into a folder with the name of a deleted partition, so a server
//! removes what a kill leaves.

use std::fs;
use std::path::Path;

use super::local_log::{LocalLog, batch_in_file};
use super::work_folder::WorkFolder;
use crate::broker::files::directory::deleted_name;
use crate::format::batch::BatchHeader;
use crate::format::remote::{Manifest, ObjectName, RemoteSegment};
use crate::inspect::convert::root::give_to_owner;
use crate::inspect::remote::fetched_log::FetchedLog;
use crate::inspect::remote::{RemoteError, failed, orphans};
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::Offset;

/// The objects of one partition, and the data directory that has room for one of them.
#[derive(Clone, Copy)]
pub(super) struct Segments<'a> {
    pub objects: Objects<'a>,
    pub root: &'a Path,
}

impl Segments<'_> {
    /// Adds a manifest for each object in `logs` that is intact, has no manifest, and may continue
    /// the local log.
    pub fn describe(
        self,
        logs: &[ObjectName],
        local: &LocalLog,
        manifests: &mut Vec<Manifest>,
    ) -> Result<(), RemoteError> {
        let listed_end = local.listed_end().min(local.last_base());
        let earlier = logs.iter().rfind(|log| log.base <= listed_end);
        let floor = earlier.map_or(listed_end, |log| log.base);
        let mut described = orphans::logs_of(manifests);
        for segment in local.catalog.iter().flat_map(|catalog| &catalog.segments) {
            described.insert((segment.base, segment.id.log));
        }
        let mut candidates = logs.to_vec();
        candidates.retain(|log| floor <= log.base && !described.contains(&(log.base, log.id.log)));
        if candidates.is_empty() {
            return Ok(());
        }
        let listing = self.objects.bucket.list(&self.objects.partition.prefix())?;
        let folder = self.work_folder()?;
        orphans::describe(self.objects, &listing, &candidates, folder.path(), manifests)
    }

    /// The header of a segment's first batch that reaches `offset`; `None` if it cannot be read.
    pub fn batch_from(
        self,
        segment: &RemoteSegment,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, RemoteError> {
        if let Some(header) = self.objects.batch_from(segment, offset)? {
            return Ok(Some(header));
        }
        match self.objects.block_table(segment) {
            Ok(_) => return Ok(None),
            Err(ObjectError::Store(error)) => return Err(error.into()),
            Err(_) => {}
        }
        let folder = self.work_folder()?;
        match FetchedLog::fetch(self.objects, folder.path(), segment) {
            Ok(log) => batch_in_file(log.path(), offset),
            Err(RemoteError::Damaged(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn work_folder(self) -> Result<WorkFolder, RemoteError> {
        let name = self.objects.partition;
        let path = self.root.join(deleted_name(&(name.topic.clone(), name.partition)));
        fs::create_dir(&path).map_err(failed(&path))?;
        let folder = WorkFolder::new(path);
        give_to_owner(folder.path()).map_err(failed(folder.path()))?;
        Ok(folder)
    }
}
