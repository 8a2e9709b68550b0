//! Takes over a log that another cluster has written.
//!
//! Every cluster counts its producer ids from 0. A producer of this cluster could be mistaken for
//! the one with the same id in the log. Its batches would then be acknowledged as duplicates and
//! never written. So the log continues in a new segment, after a snapshot without the old
//! producers. That protects producers that already have an id; the controller gives later producers
//! much higher ids.

use super::files::Files;
use super::{OpenError, Opening, Recovery, Start, producers};
use crate::disk::Disk;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::{LogSpec, PartitionLog};
use crate::units::Timestamp;

impl PartitionLog {
    /// Closes a log that was just opened, and reopens it without its producers. Those with an open
    /// transaction stay, or that transaction's records would count as committed.
    pub(super) fn without_producers(
        mut self,
        disk: &mut dyn Disk,
        spec: LogSpec,
        now: Timestamp,
    ) -> Result<PartitionLog, OpenError> {
        let log_end = self.cursors.log_end;
        self.producers.expire(Timestamp(i64::MAX), 0);
        let closed = disk.run(self.close(now)).result;
        closed
            .map_err(|it| OpenError::Disk { what: "seal the log".to_owned(), error: it.error })?;
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        files.count = self.files;
        // An existing snapshot may be read-only, so it is removed and not overwritten.
        files.remove(&SegmentFile::new(log_end, FileKind::Snapshot).to_string())?;
        producers::write_durably(&mut files, &self.producers, log_end)?;
        let file = files.create(&SegmentFile::new(log_end, FileKind::Log).to_string())?;
        files.close(file)?;
        files.sync_directory()?;
        let start = Start { files: files.count, ..Start::PLAIN };
        let how = Opening { clean: true, ..Opening::UNKNOWN };
        let (log, _) = Recovery { spec, how, now, start, points: &[] }.run(&mut files)?;
        Ok(log)
    }
}
