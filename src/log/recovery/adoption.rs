//! Taking over a log that another cluster has written.
//!
//! Every cluster counts its producer ids from 0. A producer of this one would pass for its namesake
//! in the log, and its batches for duplicates: acknowledged, and never written. So the log goes on
//! in a new segment, behind a snapshot without those producers. That is for producers which have
//! their id already; the controller gives later ones ids far beyond.

use super::files::Files;
use super::{OpenError, Opening, Recovery, RecoveryReport, Start, producers};
use crate::disk::Disk;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::{LogSpec, PartitionLog};
use crate::units::Timestamp;

impl PartitionLog {
    /// Opens a log of which nothing is known, and forgets its producers. Those with an open
    /// transaction stay, or its records would count as committed. The caller checkpoints the
    /// recovery point: a recovery from before it would find them all again.
    ///
    /// # Errors
    /// As [`PartitionLog::open`].
    pub fn adopt(
        disk: &mut dyn Disk,
        spec: LogSpec,
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let (mut log, report) = PartitionLog::salvage(disk, spec.clone(), None, now)?;
        if log.producers.is_empty() {
            return Ok((log, report));
        }
        log.producers.expire(Timestamp(i64::MAX), 0);
        let closed = disk.run(log.close(now)).result;
        closed
            .map_err(|it| OpenError::Disk { what: "seal the log".to_owned(), error: it.error })?;
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        files.count = log.files;
        // It may be read-only.
        files.remove(&SegmentFile::new(report.log_end, FileKind::Snapshot).to_string())?;
        producers::write_durably(&mut files, &log.producers, report.log_end)?;
        let file = files.create(&SegmentFile::new(report.log_end, FileKind::Log).to_string())?;
        files.close(file)?;
        files.sync_directory()?;
        let start = Start { files: files.count, ..Start::PLAIN };
        let how = Opening { clean: true, ..Opening::UNKNOWN };
        let (log, _) = Recovery { spec, how, now, start, points: &[] }.run(&mut files)?;
        Ok((log, report))
    }
}
