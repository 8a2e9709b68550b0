//! A `.log` object that a repair has downloaded, to derive the other objects or to copy it.

use std::fs::File;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;

use super::directory::remove;
use super::{RemoteError, failed, side_files, staging};
use crate::bucket::FileBody;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::remote::{BlockTable, ObjectKind, RemoteSegment};
use crate::log::replication::epochs::LeaderEpochs;
use crate::tiered::objects::Objects;

/// The file is removed when this is dropped, so a repair needs the space of only one segment.
pub(super) struct FetchedLog {
    path: PathBuf,
}

/// The facts that follow from the batches alone.
pub(super) struct Batches {
    /// The block table, without its facts about transactions.
    pub table: BlockTable,
    pub epochs: LeaderEpochs,
}

impl FetchedLog {
    /// Fails with [`RemoteError::Damaged`] if the object is missing or damaged.
    pub fn fetch(
        objects: Objects<'_>,
        folder: &Path,
        segment: &RemoteSegment,
    ) -> Result<FetchedLog, RemoteError> {
        let attempt = || staging::fetch_log(objects, folder, segment, &ProgressBar::hidden());
        match attempt() {
            // A single corrupted response must not count as damage, so the download is repeated.
            Err(RemoteError::Damaged(_)) => attempt()?,
            outcome => outcome?,
        }
        Ok(FetchedLog { path: staging::log_path(folder, segment) })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn batches(&self) -> Result<Batches, LogFileError> {
        let mut log = LogFile::open(&self.path)?;
        let mut batches = Batches { table: BlockTable::default(), epochs: LeaderEpochs::default() };
        let mut at = 0;
        while let Some(found) = log.batch(at, log.length())? {
            let header = side_files::header(&mut log, found)?;
            let Some(last) = header.last_offset() else {
                return Err(LogFileError::corrupt(&self.path, "a batch has a negative offset"));
            };
            let crc = batches.table.add_batch(header.size, last + 1, header.max_timestamp);
            *crc = crc32c::crc32c_append(*crc, log.bytes(at, found.size)?);
            batches.epochs.assign(header.leader_epoch, header.base().unwrap_or(last));
            at = found.end();
        }
        Ok(batches)
    }

    /// Stores the file as the `.log` object of a segment with the same records.
    pub fn upload(&self, objects: Objects<'_>, segment: &RemoteSegment) -> Result<(), RemoteError> {
        let file = File::open(&self.path).map_err(failed(&self.path))?;
        let md5 = staging::md5_of(&file).map_err(failed(&self.path))?;
        if !md5.starts_with(&segment.id.log) {
            let why = "it has changed since its download; check the disk";
            return Err(LogFileError::corrupt(&self.path, why).into());
        }
        let key = objects.partition.key(segment, ObjectKind::Log);
        let body = FileBody { file: &file, bytes: segment.size.0, pace: &|_, _| {} };
        Ok(objects.bucket.put_file(&key, body, md5)?)
    }
}

impl Drop for FetchedLog {
    fn drop(&mut self) {
        // The server's next start removes a file that stays.
        let _ = remove(&self.path);
    }
}
