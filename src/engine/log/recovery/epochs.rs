//! Checks `leader-epoch-checkpoint` against the batches. The file has no checksum, and a wrong line
//! tells consumers that records which they have read are lost.

use bytes::BytesMut;

use super::files::Files;
use super::report::OpenError;
use super::walk::Window;
use crate::disk::Disk;
use crate::format::batch::HEADER_BYTES;
use crate::format::checkpoint::{EPOCHS_NAME, EpochStart};
use crate::format::index::{self, OFFSET_ENTRY_BYTES, OffsetEntry};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::scan::{self, Scan};
use crate::log::epochs::LeaderEpochs;
use crate::log::mismatches::Mismatch;
use crate::log::partition::PartitionLog;
use crate::log::retention::SegmentInfo;
use crate::logger;
use crate::units::{LeaderEpoch, Offset, Position, u64_of};

/// How many of the newest epochs are checked. Each restart of Kafka adds an epoch.
const EPOCHS_CHECKED_MAX: usize = 16;
/// The most batch headers that one lookup reads, however sparse the index is.
const HEADERS_READ_MAX: usize = 1024;
/// The size of one read: twice the usual distance between two index entries.
const READ_BYTES: u64 = 8 << 10;

/// The offsets and the leader epoch in a batch's header.
#[derive(Clone, Copy)]
struct Stamped {
    first: Offset,
    last: Offset,
    epoch: LeaderEpoch,
}

impl PartitionLog {
    /// Checks the batches at which the leader epoch changes, and rebuilds all epochs from the
    /// batches if one disagrees. The log must have just been opened on `disk`. Nothing is read if
    /// its epoch never changed.
    pub fn confirm_epochs(&mut self, disk: &mut dyn Disk) {
        let start = self.local_start();
        let end = self.cursors.log_end;
        let is_plain = |it: &EpochStart| it.epoch == self.leader_epoch && it.start <= start;
        if start == end || matches!(self.epochs.entries(), [only] if is_plain(only)) {
            return;
        }
        let mut files = Files::new(disk, self.directory.clone(), self.number);
        files.count = self.files;
        let rebuilt = self.do_epochs_hold(&mut files).and_then(|do_hold| {
            if do_hold { Ok(None) } else { self.epochs_of_batches(&mut files).map(Some) }
        });
        files.abandon();
        self.files = files.count;
        match rebuilt {
            Ok(Some(epochs)) if epochs != self.epochs => {
                // The file records a new log start before the checkpoint does. After a crash
                // between the two, it lacks only the epochs of the records that have come back.
                // A file that begins exactly with an epoch may have lost a line instead.
                let mut recorded = epochs.clone();
                if let Some(first) = self.epochs.entries().first()
                    && !epochs.entries().contains(first)
                {
                    recorded.truncate_from_start(first.start);
                }
                if recorded != self.epochs {
                    let finding = "disagrees with the batches, and is rebuilt from them".to_owned();
                    self.note_mismatch(Mismatch { file: EPOCHS_NAME.to_owned(), finding });
                }
                self.epochs = epochs;
                self.housekeeping.has_new_epochs = true;
            }
            Ok(_) => {}
            // An unreadable segment does not keep the others from being served.
            Err(error) => logger::debug!("{}: epochs: {error}", self.directory.display()),
        }
    }

    fn do_epochs_hold(&self, files: &mut Files<'_>) -> Result<bool, OpenError> {
        let start = self.local_start();
        let end = self.cursors.log_end;
        // A replica's file that lacked the epochs of the tail may lack earlier ones too.
        let is_old = self.is_replica() && self.housekeeping.has_new_epochs;
        let count = if is_old { usize::MAX } else { EPOCHS_CHECKED_MAX };
        let starts = self.epochs.entries().iter().rev().take(count).map(|it| it.start);
        let starts = starts.chain([end]).chain(self.is_replica().then_some(start));
        let around = starts.flat_map(|it| [Offset(it.0.saturating_sub(1)), it]);
        let mut do_hold = true;
        for offset in around.filter(|it| (start..end).contains(it)) {
            do_hold &= self.do_epochs_hold_at(files, offset)?;
        }
        Ok(do_hold)
    }

    /// Whether the batches around an offset have the recorded epochs. If a replica's segment begins
    /// with a gap, the check continues in the segment before it.
    fn do_epochs_hold_at(&self, files: &mut Files<'_>, offset: Offset) -> Result<bool, OpenError> {
        let start = self.local_start();
        let mut wanted = Some(offset);
        let mut do_hold = true;
        while let Some(offset) = wanted
            && let Some(segment) = self.segments().find(|it| offset < it.next_base)
        {
            let from = self.position_before(files, segment, offset)?;
            let mut left = HEADERS_READ_MAX;
            wanted =
                (self.is_replica() && start < segment.base).then(|| Offset(segment.base.0 - 1));
            self.read_headers(files, segment, from, |batch| {
                let mut readable = [batch.first, batch.last].into_iter().filter(|it| start <= *it);
                do_hold &= readable.all(|it| self.epochs.epoch_of(it) == Some(batch.epoch));
                wanted = wanted.filter(|_| offset < batch.first);
                left -= 1;
                batch.last < offset && 0 < left
            })?;
        }
        Ok(do_hold)
    }

    /// Derives the leader epochs from all batch headers. No checksum covers a batch's epoch, so a
    /// single batch that is out of order is ignored.
    fn epochs_of_batches(&self, files: &mut Files<'_>) -> Result<LeaderEpochs, OpenError> {
        let mut epochs = LeaderEpochs::default();
        let mut pending = None::<Stamped>;
        let mut take = |batch: Stamped, next: Option<Stamped>| {
            let latest = epochs.latest().map(|it| it.epoch);
            let is_too_high =
                next.is_some_and(|it| it.epoch < batch.epoch && latest <= Some(it.epoch));
            if latest < Some(batch.epoch) && !is_too_high {
                epochs.assign(batch.epoch, batch.first);
            }
            // A replica has copied such a series from its leader, see `LeaderEpochs::follow`.
            if self.is_replica() && next.is_some_and(|it| Some(it.epoch.max(batch.epoch)) < latest)
            {
                epochs.assign(batch.epoch, batch.first);
            }
        };
        for segment in self.segments() {
            self.read_headers(files, segment, Position(0), |batch| {
                pending.replace(batch).into_iter().for_each(|before| take(before, Some(batch)));
                true
            })?;
        }
        pending.into_iter().for_each(|last| take(last, None));
        Ok(self.with_remote_epochs(epochs))
    }

    /// Returns the position of the last indexed batch that ends at or before an offset.
    fn position_before(
        &self,
        files: &mut Files<'_>,
        segment: SegmentInfo,
        offset: Offset,
    ) -> Result<Position, OpenError> {
        let wanted = u32::try_from(offset.0.saturating_sub(segment.base.0)).unwrap_or(u32::MAX);
        let position = |entry: OffsetEntry| Position(u64::from(entry.position));
        let Some(sealed) = self.sealed.iter().find(|it| it.base == segment.base) else {
            let entry = index::floor_by_offset(&self.active.index.offsets, wanted);
            return Ok(entry.map_or(Position(0), position));
        };
        let file = files.open(&SegmentFile::new(segment.base, FileKind::Index).to_string())?;
        let entry_bytes = u64_of(OFFSET_ENTRY_BYTES);
        let mut left = 0..u64::from(sealed.index_bytes) / entry_bytes;
        let mut found = Position(0);
        while !left.is_empty() {
            let middle = left.start.midpoint(left.end);
            let buffer = BytesMut::zeroed(OFFSET_ENTRY_BYTES);
            let bytes = files.read(file, Position(middle * entry_bytes), buffer)?;
            match bytes.first_chunk().map(OffsetEntry::decode) {
                Some(entry) if entry.offset(segment.base) <= offset => {
                    left.start = middle + 1;
                    found = position(entry);
                }
                Some(_) | None => left.end = middle,
            }
        }
        files.close(file).map(|()| found)
    }

    /// Passes the batch headers from `at` on to `take`, until it returns `false` or damage is
    /// reached. Skips headers without an epoch, and those with an impossible epoch or offset.
    fn read_headers(
        &self,
        files: &mut Files<'_>,
        segment: SegmentInfo,
        mut at: Position,
        mut take: impl FnMut(Stamped) -> bool,
    ) -> Result<(), OpenError> {
        let newest = self.epochs.latest().map_or(self.leader_epoch, |it| it.epoch);
        let epochs = LeaderEpoch(0)..=newest.max(self.leader_epoch);
        let file = files.open(&SegmentFile::new(segment.base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, segment.size);
        let mut least = segment.base;
        let end = window.length;
        while at < end {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), READ_BYTES)?;
            let found = scan::header_at(scan::Window { bytes, at }, at, end);
            let Scan::Batch { header, next, .. } = found else { break };
            at = next;
            let Some((first, last)) = header.base().zip(header.last_offset()) else { continue };
            let epoch = header.leader_epoch;
            if least <= first && last < segment.next_base && epochs.contains(&epoch) {
                least = Offset(last.0 + 1);
                if !take(Stamped { first, last, epoch }) {
                    break;
                }
            }
        }
        files.close(file)
    }
}
