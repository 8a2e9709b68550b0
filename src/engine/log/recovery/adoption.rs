//! Takes over a log that another cluster has written.
//!
//! Every cluster counts its producer ids from 0. A producer of this cluster could be mistaken for
//! the one with the same id in the log. Its batches would then be acknowledged as duplicates and
//! never written. So the log continues in a new segment, after a snapshot without the old
//! producers. The snapshot protects this cluster's producers that already have an id. The
//! controller gives later producers much higher ids.

use super::files::Files;
use super::{OpenError, Opening, Parameters, Recovery, producers};
use crate::disk::Disk;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::PartitionLog;
use crate::log::spec::LogSpec;
use crate::units::Timestamp;

impl PartitionLog {
    /// Closes a log that was just opened, and reopens it without its producers. A producer with an
    /// open transaction stays, because that transaction's records would count as committed.
    pub(super) fn without_producers(
        mut self,
        disk: &mut dyn Disk,
        spec: LogSpec,
        now: Timestamp,
    ) -> Result<PartitionLog, OpenError> {
        let log_end = self.cursors().log_end;
        // At the latest possible time, every producer without an open transaction has expired.
        self.producers.expire(Timestamp(i64::MAX), 0);
        let close_plan = self.close(now);
        if let Err(failure) = disk.run(close_plan).result {
            return Err(OpenError::Disk { what: "seal the log".to_owned(), error: failure.error });
        }

        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        files.count = self.files;
        // An existing snapshot may be read-only, so it is removed and not overwritten.
        files.remove(&SegmentFile::new(log_end, FileKind::Snapshot).to_string())?;
        producers::write_snapshot_durably(&mut files, &self.producers, log_end)?;
        let new_segment = files.create(&SegmentFile::new(log_end, FileKind::Log).to_string())?;
        files.close(new_segment)?;
        files.sync_directory()?;

        let parameters = Parameters { file_count: files.count, ..Parameters::DEFAULT };
        let opening = Opening { clean: true, ..Opening::UNKNOWN };
        let recovery = Recovery { spec, opening, now, parameters, points: &[] };
        let (log, _report) = recovery.run(&mut files)?;
        Ok(log)
    }
}
