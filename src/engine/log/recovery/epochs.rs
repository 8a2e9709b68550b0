//! Checks `leader-epoch-checkpoint` against the batches. The file has no checksum, and a wrong line
//! tells consumers that records which they have read are lost.

use std::ops::ControlFlow;

use bytes::BytesMut;

use super::files::Files;
use super::report::OpenError;
use super::walk::Window;
use crate::disk::Disk;
use crate::format::batch::HEADER_BYTES;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::index::{self, OFFSET_ENTRY_BYTES, OffsetEntry};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::scan::{self, Scan};
use crate::log::partition::PartitionLog;
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::mismatches::Mismatch;
use crate::logger;
use crate::units::{LeaderEpoch, Offset, Position, u64_of};

/// The number of epochs that are checked, from the newest back. Each restart of Kafka adds one.
const EPOCHS_CHECKED_MAX: usize = 16;
/// The most batch headers that one lookup reads, however sparse the index is.
const HEADERS_READ_MAX: usize = 1024;
/// The size of one read: twice the usual distance between two index entries.
const READ_BYTES: u64 = 8 << 10;

/// The offsets and the leader epoch in a batch's header.
#[derive(Clone, Copy)]
struct BatchEpoch {
    first: Offset,
    last: Offset,
    epoch: LeaderEpoch,
}

impl PartitionLog {
    /// Checks the batches at which the leader epoch changes, and rebuilds all epochs from the
    /// batches if one disagrees. The log must have just been opened on `disk`. Nothing is read if
    /// the log's epoch never changed.
    pub fn confirm_epochs(&mut self, disk: &mut dyn Disk) {
        let local_start = self.local_start();
        let has_only_current_epoch = match self.epochs.entries() {
            [entry] => entry.epoch == self.leader_epoch && entry.start <= local_start,
            _ => false,
        };
        if local_start == self.cursors().log_end || has_only_current_epoch {
            return;
        }

        let mut files = Files::new(disk, self.directory.clone(), self.number);
        files.count = self.files;
        let outcome = self.rebuild_epochs_if_wrong(&mut files);
        files.abandon();
        self.files = files.count;

        match outcome {
            Ok(Some(rebuilt)) if rebuilt != self.epochs => self.replace_epochs(rebuilt),
            Ok(_) => {}
            // An unreadable segment does not keep the others from being served.
            Err(error) => logger::debug!("{}: epochs: {error}", self.directory.display()),
        }
    }

    /// Returns the epochs according to the batches, or `None` if the recorded ones pass the check.
    fn rebuild_epochs_if_wrong(
        &self,
        files: &mut Files<'_>,
    ) -> Result<Option<LeaderEpochs>, OpenError> {
        if self.epochs_match_batches(files, &self.epochs)? {
            return Ok(None);
        }
        if let Some(completed) = self.with_deleted_epochs(files)?
            && self.epochs_match_batches(files, &completed)?
        {
            return Ok(Some(completed));
        }
        self.epochs_of_batches(files, None).map(Some)
    }

    /// Returns the recorded epochs, preceded by those of the batches before them. Returns `None` if
    /// there are no such batches.
    ///
    /// Retention writes the epochs before it renames the expired segments, so a kill between the
    /// two leaves such batches. That must not make a start read the rest of the log.
    fn with_deleted_epochs(
        &self,
        files: &mut Files<'_>,
    ) -> Result<Option<LeaderEpochs>, OpenError> {
        let Some(&first_recorded) = self.epochs.entries().first() else { return Ok(None) };
        if first_recorded.start <= self.local_start() {
            return Ok(None);
        }

        let mut epochs = self.epochs_of_batches(files, Some(first_recorded.epoch))?;
        if epochs.latest().is_none_or(|latest| latest.epoch != first_recorded.epoch) {
            // No batch has that epoch, so the file is wrong in more than its beginning.
            return Ok(None);
        }
        for entry in &self.epochs.entries()[1..] {
            epochs.assign(entry.epoch, entry.start);
        }
        Ok(Some(epochs))
    }

    /// Replaces the recorded epochs, and reports the difference unless a crash explains it.
    fn replace_epochs(&mut self, rebuilt: LeaderEpochs) {
        // The file of epochs records a new log start before the checkpoint of log starts does.
        // After a crash between the two writes, the file lacks only the epochs of the records that
        // the older log start makes readable again. A file that begins exactly with an epoch may
        // have lost a line instead.
        let mut expected = rebuilt.clone();
        if let Some(first_recorded) = self.epochs.entries().first()
            && !rebuilt.entries().contains(first_recorded)
        {
            expected.truncate_from_start(first_recorded.start);
        }
        if expected != self.epochs {
            let finding = "disagrees with the batches, and is rebuilt from them".to_owned();
            self.note_mismatch(Mismatch { file: EPOCHS_NAME.to_owned(), finding });
        }

        self.epochs = rebuilt;
        self.has_new_epochs = true;
    }

    /// Whether the batches have these epochs on both sides of each recent change of the epoch, and
    /// at the log's end. In a replica, the first batch is checked too.
    fn epochs_match_batches(
        &self,
        files: &mut Files<'_>,
        epochs: &LeaderEpochs,
    ) -> Result<bool, OpenError> {
        let local_offsets = self.local_start()..self.cursors().log_end;
        // If a replica's `leader-epoch-checkpoint` lacked the epochs of the log's tail, it may lack
        // earlier ones too.
        let is_file_stale = self.is_replica() && self.has_new_epochs;
        let epoch_count = if is_file_stale { usize::MAX } else { EPOCHS_CHECKED_MAX };
        let newest_epochs = epochs.entries().iter().rev().take(epoch_count);

        let mut boundaries: Vec<Offset> = newest_epochs.map(|entry| entry.start).collect();
        boundaries.push(local_offsets.end);
        if self.is_replica() {
            boundaries.push(local_offsets.start);
        }

        let mut all_match = true;
        for boundary in boundaries {
            let before_boundary = Offset(boundary.0.saturating_sub(1));
            for offset in [before_boundary, boundary] {
                if local_offsets.contains(&offset) {
                    all_match &= self.epochs_match_around(files, epochs, offset)?;
                }
            }
        }
        Ok(all_match)
    }

    /// Whether the batches around an offset have these epochs. If a replica's segment begins with a
    /// gap that contains the offset, the check continues in the previous segment.
    fn epochs_match_around(
        &self,
        files: &mut Files<'_>,
        epochs: &LeaderEpochs,
        mut offset: Offset,
    ) -> Result<bool, OpenError> {
        let local_start = self.local_start();
        let mut all_match = true;
        while let Some(segment) = self.segments().find(|segment| offset < segment.next_base) {
            let from = self.position_before(files, segment, offset)?;
            let mut headers_left = HEADERS_READ_MAX;
            let mut is_before_first_batch = true;
            self.read_headers(files, segment, from, |batch| {
                for batch_offset in [batch.first, batch.last] {
                    if batch_offset >= local_start {
                        all_match &= epochs.epoch_of(batch_offset) == Some(batch.epoch);
                    }
                }
                if batch.first <= offset {
                    is_before_first_batch = false;
                }
                headers_left -= 1;
                if batch.last < offset && headers_left > 0 {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;

            let has_previous_segment = local_start < segment.base;
            if !(self.is_replica() && is_before_first_batch && has_previous_segment) {
                break;
            }
            offset = Offset(segment.base.0 - 1);
        }
        Ok(all_match)
    }

    /// Derives the leader epochs from the batch headers. The scan ends early if it finds where
    /// `last_epoch` or a later epoch begins.
    fn epochs_of_batches(
        &self,
        files: &mut Files<'_>,
        last_epoch: Option<LeaderEpoch>,
    ) -> Result<LeaderEpochs, OpenError> {
        let is_complete = |epochs: &LeaderEpochs| {
            last_epoch.is_some_and(|last| epochs.latest().is_some_and(|entry| last <= entry.epoch))
        };
        let mut epochs = LeaderEpochs::default();
        // A batch is judged only when the batch after it is known.
        let mut previous_batch: Option<BatchEpoch> = None;
        for segment in self.segments() {
            self.read_headers(files, segment, Position(0), |batch| {
                if let Some(previous) = previous_batch {
                    self.add_epoch_of(previous, Some(batch.epoch), &mut epochs);
                }
                previous_batch = Some(batch);
                if is_complete(&epochs) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
            if is_complete(&epochs) {
                return Ok(self.with_remote_epochs(epochs));
            }
        }
        if let Some(last_batch) = previous_batch {
            self.add_epoch_of(last_batch, None, &mut epochs);
        }
        Ok(self.with_remote_epochs(epochs))
    }

    /// Adds a batch's epoch to `epochs` if the batch begins that epoch. `next_epoch` is the epoch
    /// of the following batch. No checksum covers a batch's epoch, so a single batch that is out of
    /// order is ignored.
    fn add_epoch_of(
        &self,
        batch: BatchEpoch,
        next_epoch: Option<LeaderEpoch>,
        epochs: &mut LeaderEpochs,
    ) {
        let latest = epochs.latest().map(|entry| entry.epoch);
        let is_below_latest = |epoch: LeaderEpoch| latest.is_some_and(|latest| epoch < latest);

        let is_newer = latest.is_none_or(|latest| latest < batch.epoch);
        let is_outlier =
            next_epoch.is_some_and(|next| next < batch.epoch && !is_below_latest(next));
        if is_newer && !is_outlier {
            epochs.assign(batch.epoch, batch.first);
        }

        // If the epoch goes back for two batches in a row, a replica has copied that series from
        // its leader. See `LeaderEpochs::follow`.
        let goes_back = is_below_latest(batch.epoch) && next_epoch.is_some_and(is_below_latest);
        if self.is_replica() && goes_back {
            epochs.assign(batch.epoch, batch.first);
        }
    }

    /// Returns the position of the last indexed batch that ends at or before an offset.
    fn position_before(
        &self,
        files: &mut Files<'_>,
        segment: SegmentInfo,
        offset: Offset,
    ) -> Result<Position, OpenError> {
        let position_of = |entry: OffsetEntry| Position(u64::from(entry.position));
        let Some(sealed) = self.sealed.iter().find(|sealed| sealed.base == segment.base) else {
            // The active segment's index is in memory.
            let distance = offset.0.saturating_sub(segment.base.0);
            let relative_offset = u32::try_from(distance).unwrap_or(u32::MAX);
            let entry = index::floor_by_offset(&self.active.index.offsets, relative_offset);
            return Ok(entry.map_or(Position(0), position_of));
        };

        // A binary search in the file reads one entry at each step.
        let file = files.open(&SegmentFile::new(segment.base, FileKind::Index).to_string())?;
        let entry_bytes = u64_of(OFFSET_ENTRY_BYTES);
        let entry_count = u64::from(sealed.index_bytes) / entry_bytes;
        let mut candidates = 0..entry_count;
        let mut position = Position(0);
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            let buffer = BytesMut::zeroed(OFFSET_ENTRY_BYTES);
            let bytes = files.read(file, Position(middle * entry_bytes), buffer)?;
            match bytes.first_chunk().map(OffsetEntry::decode) {
                Some(entry) if entry.offset(segment.base) <= offset => {
                    candidates.start = middle + 1;
                    position = position_of(entry);
                }
                Some(_) | None => candidates.end = middle,
            }
        }
        files.close(file)?;
        Ok(position)
    }

    /// Passes the batch headers from `at` on to `visit`, until `visit` breaks or damage is reached.
    /// Skips headers without an epoch, and those with an impossible epoch or offset.
    fn read_headers(
        &self,
        files: &mut Files<'_>,
        segment: SegmentInfo,
        mut at: Position,
        mut visit: impl FnMut(BatchEpoch) -> ControlFlow<()>,
    ) -> Result<(), OpenError> {
        let latest_epoch = self.epochs.latest().map_or(self.leader_epoch, |entry| entry.epoch);
        let possible_epochs = LeaderEpoch(0)..=latest_epoch.max(self.leader_epoch);
        let file = files.open(&SegmentFile::new(segment.base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, segment.size);
        let end = window.length;

        let mut next_offset = segment.base;
        while at < end {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), READ_BYTES)?;
            let scanned = scan::header_at(scan::Window { bytes, at }, at, end);
            let Scan::Batch { header, next: batch_end, .. } = scanned else { break };
            at = batch_end;

            let Some((first, last)) = header.base().zip(header.last_offset()) else { continue };
            let epoch = header.leader_epoch;
            let are_offsets_possible = next_offset <= first && last < segment.next_base;
            if !are_offsets_possible || !possible_epochs.contains(&epoch) {
                continue;
            }
            next_offset = Offset(last.0 + 1);
            if visit(BatchEpoch { first, last, epoch }).is_break() {
                break;
            }
        }
        files.close(file)
    }
}
