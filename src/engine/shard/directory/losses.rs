//! Reports lost records. Every loss gets a line in the partition's `lost.jsonl`, a line in the
//! process's log, a count in the metrics, and a higher leader epoch.
//!
//! The functions that read and write the report block.

use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::disk::fs::{self, File};
use crate::disk::uncached::Uncached;
use crate::disk::{Disk, DiskError, errors};
use crate::format::loss_report::{self, Entry, Extent, FILE_NAME, Loss, LossKind};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::recovery::{CoordinatorLog, EndLoss, Evidence, LostMarker, Scrub};
use crate::log::segments::corrupt_ranges::{Boundary, CorruptRange};
use crate::log::{Cause, LogState, OpenError, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::runtime::{Stats, now};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, u64_of};

/// The limit on a report's size, which is about 20,000 lines.
const REPORT_BYTES_MAX: u64 = 4 << 20;

/// The `lost.jsonl` of one directory.
pub struct LossReport {
    path: PathBuf,
    entries: Vec<Entry>,
    /// The index of the first entry that counts as added since the file was read.
    first_added: usize,
}

/// A report's contribution to the metrics.
#[derive(Clone, Copy, Default)]
pub struct Tally {
    losses: u64,
    offsets: u64,
    /// The time of the newest loss, in seconds since the Unix epoch.
    newest_seconds: u64,
}

/// Acknowledged records that may be lost because a sync has failed.
///
/// The next start can't always detect such a loss. The file may be as short as it was before the
/// records, or end in zeros that look like preallocated space.
pub(crate) struct Unsynced {
    directory: PathBuf,
    loss: Loss,
    epoch: Option<LeaderEpoch>,
    /// Whether the loss is durably in the report. Reading the report would not show that: after a
    /// failed sync, the page cache has a line that the device lacks.
    is_reported: AtomicBool,
}

impl LossReport {
    /// Reads the report in `directory`. A file or a line that can't be read causes a warning, and
    /// is left as it is.
    pub fn load(directory: &Path) -> LossReport {
        let path = directory.join(FILE_NAME);
        let mut bytes = Vec::new();
        if let Err(error) = read_report(&path, &mut bytes)
            && error.kind() != io::ErrorKind::NotFound
        {
            logger::warn!("{}: {error}; earlier losses are not known", path.display());
        }
        LossReport::parse(path, bytes)
    }

    /// Like [`LossReport::load`], but a lack of descriptors is an error.
    pub(crate) fn try_load(directory: &Path) -> io::Result<LossReport> {
        let path = directory.join(FILE_NAME);
        let mut bytes = Vec::new();
        if let Err(error) = read_report(&path, &mut bytes)
            && errors::of_io(&error).is_some_and(DiskError::is_shortage)
        {
            return Err(error);
        }
        Ok(LossReport::parse(path, bytes))
    }

    fn parse(path: PathBuf, mut bytes: Vec<u8>) -> LossReport {
        let corrected_lines = loss_report::correct(&mut bytes);
        if corrected_lines > 0 {
            logger::warn!(
                "{}: lines with a flipped bit, read as they were: {corrected_lines}",
                path.display()
            );
        }

        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let entries: Vec<Entry> = lines.clone().filter_map(Entry::parse).collect();
        let invalid_lines = lines.count() - entries.len();
        if invalid_lines > 0 {
            logger::warn!("{}: lines that are not understood: {invalid_lines}", path.display());
        }
        LossReport { path, first_added: entries.len(), entries }
    }

    /// Loads the report of a log that was just opened. Hides the reported ranges that are still
    /// damaged, and adds the losses of the recovery. The new entries require a leader epoch higher
    /// than `epoch`.
    pub fn after_recovery(
        log: &mut PartitionLog,
        recovery: &RecoveryReport,
        evidence: Evidence,
        epoch: Option<LeaderEpoch>,
    ) -> LossReport {
        let mut report = LossReport::load(log.directory());
        for loss in report.losses() {
            hide_if_still_damaged(log, loss);
        }
        report.add_recovered(recovery, evidence, epoch);
        report
    }

    /// The lost offsets that are in no segment, although the log goes on after them.
    pub(crate) fn holes(&self) -> Vec<std::ops::Range<Offset>> {
        let is_hole = |loss: &&Loss| matches!(loss.kind, LossKind::Quarantined | LossKind::Missing);
        self.losses().filter(is_hole).filter_map(|loss| Some(loss.from?..loss.to?)).collect()
    }

    /// The offset after the last acknowledged record that the report names.
    pub(crate) fn furthest_offset(&self) -> Option<Offset> {
        self.losses().filter(|loss| was_acknowledged(loss)).filter_map(|loss| loss.to).max()
    }

    /// Adds the journals that a replay could not finish, and has kept under these names.
    pub fn add_journals(&mut self, kept_names: impl IntoIterator<Item = String>) {
        let loss = |name| Loss { kind: LossKind::Journal, kept_in: Some(name), ..Loss::default() };
        self.add(kept_names.into_iter().map(loss).collect(), None);
    }

    /// Adds those losses of a recovery that the report does not have yet.
    pub fn add_recovered(
        &mut self,
        recovery: &RecoveryReport,
        evidence: Evidence,
        epoch: Option<LeaderEpoch>,
    ) {
        let mut losses = recovery.losses(evidence, &self.entries);
        losses
            .retain(|loss| !self.entries.iter().any(|entry| is_same_lost_end(entry, loss, epoch)));

        // The recovery has already written its transactions in doubt to the end of the file. They
        // count as added, but are not written again.
        let is_from_recovery = |loss: &Loss| is_doubt(loss) && losses.contains(loss);
        let newest_first = self.entries[..self.first_added].iter().rev();
        let written_count = newest_first.take_while(|entry| is_from_recovery(&entry.loss)).count();
        self.first_added -= written_count;
        losses.retain(|loss| {
            let is_known_doubt = is_doubt(loss) && self.contains(loss);
            !is_known_doubt
        });

        self.add(losses, epoch);
    }

    /// Adds those transactions in doubt that the report does not have yet. A transaction is *in
    /// doubt* if its marker is lost and its outcome can't be found out.
    pub fn add_doubts(&mut self, mut doubts: Vec<Loss>) {
        doubts.retain(|doubt| !self.contains(doubt));
        self.add(doubts, None);
    }

    /// Adds transactions in doubt to the report in `directory`, while its log is being recovered.
    pub fn report_doubts(directory: &Path, doubts: Vec<Loss>) {
        LossReport::load(directory).add_doubts(doubts);
    }

    /// In a log that was just opened, ends the transactions that are open only because their
    /// markers are lost. The transactions in doubt are reported before the markers are appended, so
    /// that a kill in between can't leave them unreported.
    pub fn end_transactions(
        &mut self,
        log: &mut PartitionLog,
        disk: &mut dyn Disk,
        recovery: &mut RecoveryReport,
        end_loss: EndLoss,
        coordinator: &CoordinatorLog,
    ) -> Result<(), OpenError> {
        let reported_losses = self.entries.iter().map(|entry| &entry.loss);
        let lost_markers = log.markers_lost_at_end(disk, end_loss, coordinator, reported_losses)?;
        self.add_doubts(lost_markers.iter().filter_map(LostMarker::loss).collect());

        log.append_lost_markers(disk, &lost_markers, now())?;
        recovery.lost_markers.extend(lost_markers);
        recovery.log_end = log.cursors().log_end;
        Ok(())
    }

    /// Appends losses to the report. With an `epoch`, the entries require the partition to continue
    /// in a higher leader epoch. Returns whether the entries are on the device. The losses are
    /// logged even if the disk is full.
    pub fn add(&mut self, losses: Vec<Loss>, epoch: Option<LeaderEpoch>) -> bool {
        let next_epoch = epoch.map(|ended_epoch| self.epoch_after(ended_epoch));
        let path = self.path.display();
        let mut text = String::new();
        for loss in losses {
            match loss.kind {
                LossKind::Torn => logger::info!("{path}: never acknowledged: {loss}"),
                LossKind::Unsynced => logger::error!("{path}: records may be lost: {loss}"),
                _ => logger::error!("{path}: records are lost: {loss}"),
            }
            let entry = Entry { loss, time: now(), epoch: next_epoch };
            text += &entry.print();
            self.entries.push(entry);
        }

        if text.is_empty() {
            return true;
        }
        if let Err(error) = append_durably(&self.path, &text) {
            logger::error!("{path} can't be written, so only this log has the loss: {error}");
            return false;
        }
        true
    }

    /// The first epoch that is higher than `ended_epoch` and than every epoch in the report.
    fn epoch_after(&self, ended_epoch: LeaderEpoch) -> LeaderEpoch {
        let highest = self.raise_epoch(ended_epoch);
        LeaderEpoch(highest.0.saturating_add(1))
    }

    /// Adds records that a replica lacks until it has fetched them again. They are not lost, so the
    /// entry requires no new leader epoch.
    pub fn keep_until_healed(&mut self, loss: Loss) {
        if self.contains(&loss) {
            return;
        }
        let path = self.path.display();
        logger::warn!("{path}: to be fetched again: {loss}");
        let entry = Entry { loss, time: now(), epoch: None };
        if let Err(error) = append_durably(&self.path, &entry.print()) {
            logger::warn!("{path} can't be written, so a restart would forget that: {error}");
        }
        self.entries.push(entry);
    }

    /// The lowest offset that the report names as lost, apart from torn writes.
    pub fn first_offset(&self) -> Option<Offset> {
        self.losses().filter(|loss| was_acknowledged(loss)).filter_map(|loss| loss.from).min()
    }

    /// Removes the report of a replica that was truncated before all the losses in the report.
    pub fn remove(directory: &Path) {
        let path = directory.join(FILE_NAME);
        let result = fs::remove_file(&path).and_then(|()| fs::open(directory)?.sync_all());
        if let Err(error) = result
            && error.kind() != io::ErrorKind::NotFound
        {
            logger::warn!("{}: {error}; the next start cuts the replica again", path.display());
        }
    }

    /// All losses, oldest first.
    pub fn losses(&self) -> impl Iterator<Item = &Loss> {
        self.entries.iter().map(|entry| &entry.loss)
    }

    fn contains(&self, loss: &Loss) -> bool {
        self.losses().any(|known_loss| known_loss == loss)
    }

    /// The losses that were added since the report was read.
    pub fn added(&self) -> impl Iterator<Item = &Loss> {
        self.losses().skip(self.first_added)
    }

    /// The lowest leader epoch that the partition may have. After a crash, the metadata may still
    /// have a lower one.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        self.entries.iter().filter_map(|entry| entry.epoch).max()
    }

    /// Raises `epoch` to the one that the losses require, if that is higher.
    pub fn raise_epoch(&self, epoch: LeaderEpoch) -> LeaderEpoch {
        self.epoch().map_or(epoch, |required| required.max(epoch))
    }

    /// Whether the log has lost its end in this leader epoch or a later one. New records then reuse
    /// the lost offsets, which they do not after damage within the log.
    pub fn has_cut_since(&self, epoch: LeaderEpoch) -> bool {
        self.entries.iter().any(|entry| {
            let kind = entry.loss.kind;
            let is_cut = matches!(kind, LossKind::Truncated | LossKind::Torn | LossKind::Unsynced);
            is_cut && Some(epoch) < entry.epoch
        })
    }

    /// The time of the newest loss of acknowledged records.
    pub fn newest(&self) -> Option<Timestamp> {
        let entries = self.entries.iter().filter(|entry| was_acknowledged(&entry.loss));
        entries.map(|entry| entry.time).max()
    }

    /// Counts the losses of acknowledged records that were added since the report was read.
    pub fn tally(&self) -> Tally {
        let newest_seconds = self.newest().map_or(0, seconds);
        let mut tally = Tally { losses: 0, offsets: 0, newest_seconds };
        for loss in self.added() {
            if was_acknowledged(loss) {
                tally.losses += 1;
                tally.offsets = tally.offsets.saturating_add(loss.offsets());
            }
        }
        tally
    }
}

impl Tally {
    /// Adds the tally to a shard's metrics.
    pub fn count(self, stats: &Stats) {
        stats.losses.add(self.losses);
        stats.lost_offsets.add(self.offsets);
        let last_loss = &stats.last_loss_timestamp_seconds;
        last_loss.set(last_loss.get().max(self.newest_seconds));
    }
}

impl Unsynced {
    /// Returns the log's unsynced records if a failed sync has stopped it. A replica has none,
    /// since it fetches them from its leader again.
    pub(crate) fn of(log: &PartitionLog) -> Option<Unsynced> {
        let durable_end = log.cursors().durable_end;
        let stored_end = log.stored_end();
        let has_failed_sync = matches!(log.state(), LogState::Offline(Cause::Sync { .. }));
        if !has_failed_sync || stored_end <= durable_end || log.is_replica() {
            return None;
        }
        Some(Unsynced {
            directory: log.directory().to_path_buf(),
            loss: Loss {
                kind: LossKind::Unsynced,
                from: Some(durable_end),
                to: Some(stored_end),
                ..Loss::default()
            },
            epoch: Some(log.leader_epoch()),
            is_reported: AtomicBool::new(false),
        })
    }

    /// Adds the records to the report, unless an earlier call has succeeded.
    pub fn report(&self) {
        if self.is_reported.load(Ordering::Relaxed) {
            return;
        }
        let mut report = LossReport::load(&self.directory);
        let is_reported = report.add(vec![self.loss.clone()], self.epoch);
        self.is_reported.store(is_reported, Ordering::Relaxed);
    }

    /// Counts one loss. The records may still be on the device, so no offset counts as lost.
    pub(crate) fn tally() -> Tally {
        Tally { losses: 1, offsets: 0, newest_seconds: seconds(now()) }
    }
}

fn seconds(time: Timestamp) -> u64 {
    u64::try_from(time.0 / 1_000).unwrap_or(0)
}

fn segment_path(directory: &Path, segment: Offset, kind: FileKind) -> PathBuf {
    directory.join(SegmentFile::new(segment, kind).to_string())
}

/// Reads a segment's `.index` file. The result is empty if the file can't be read.
pub fn read_index(directory: &Path, segment: Offset) -> Vec<u8> {
    fs::read(segment_path(directory, segment, FileKind::Index)).unwrap_or_default()
}

/// Reads the range again, bypassing the page cache, and returns whether it has only valid batches.
/// `admit` is passed to [`Uncached::open`].
pub fn is_whole(
    directory: &Path,
    corrupt_range: CorruptRange,
    admit: &dyn Fn(ByteCount) -> bool,
) -> bool {
    let path = segment_path(directory, corrupt_range.segment, FileKind::Log);
    let Ok((mut file, _)) = Uncached::open(&path, admit) else { return false };
    Scrub::new(&mut file, corrupt_range.from, corrupt_range.to).pass_good() == Ok(true)
}

fn is_doubt(loss: &Loss) -> bool {
    matches!(loss.kind, LossKind::InDoubt(_))
}

/// Whether the lost records may have been acknowledged. Those of a torn write never were.
fn was_acknowledged(loss: &Loss) -> bool {
    loss.kind != LossKind::Torn
}

/// Whether `loss` is a truncated end of the log that `entry` already reports. A repair, or a start
/// that was killed, may have written that entry. The two are the same loss only until the entry's
/// leader epoch begins: before that, only transaction markers can have reused the lost offsets.
fn is_same_lost_end(entry: &Entry, loss: &Loss, epoch: Option<LeaderEpoch>) -> bool {
    let are_both_ends = entry.loss.kind == LossKind::Truncated && loss.kind == LossKind::Truncated;
    let is_within_entry = entry.loss.from <= loss.from && loss.to <= entry.loss.to;
    let is_before_new_epoch = epoch.is_some() && epoch < entry.epoch;
    are_both_ends && loss.extent.is_none() && is_within_entry && is_before_new_epoch
}

/// Hides the bytes of a reported loss from readers, unless the segment has been deleted, repaired
/// or restored since the report.
fn hide_if_still_damaged(log: &mut PartitionLog, loss: &Loss) {
    let Loss { kind: LossKind::Damaged, from: Some(from), to: Some(to), .. } = *loss else {
        return;
    };
    let Some(Extent { segment: base, at, bytes }) = loss.extent else { return };
    let Some(segment) = log.resting_segment(base).or_else(|| log.segments().last()) else {
        return;
    };

    let end = Position((at.0 + bytes.0).min(segment.size.0));
    let has_bytes = segment.base == base && at < end;
    let has_offsets = base <= from && from <= to && to <= segment.next_base;
    if !has_bytes || !has_offsets {
        return;
    }

    let corrupt_range = CorruptRange {
        segment: base,
        from: Boundary { at, offset: from },
        to: Boundary { at: end, offset: to },
    };
    let is_same_segment = match loss.segment_bytes {
        Some(reported_size) => reported_size == segment.size,
        // The segment was active, so it may have been truncated and written again. The end of the
        // range must still be a boundary between batches, with the same offset.
        None if end.0 == segment.size.0 => to == segment.next_base,
        None => begins_batch(log.directory(), base, corrupt_range.to),
    };
    if is_same_segment && !is_whole(log.directory(), corrupt_range, &|_| true) {
        logger::warn!("{}: not served: {loss}", log.directory().display());
        log.hide(corrupt_range);
    }
}

/// Whether a batch seems to begin at the boundary: the bytes at the boundary's position, read as a
/// base offset, equal the boundary's offset.
fn begins_batch(directory: &Path, segment: Offset, boundary: Boundary) -> bool {
    let Ok(file) = fs::open(segment_path(directory, segment, FileKind::Log)) else { return false };
    let mut base_offset = [0; size_of::<u64>()];
    let result = file.read_exact_at(&mut base_offset, boundary.at.0);
    result.is_ok() && u64::from_be_bytes(base_offset) == boundary.offset.0
}

/// Reads the report's file into `bytes`, which keeps the part that was read before an error.
fn read_report(path: &Path, bytes: &mut Vec<u8>) -> io::Result<usize> {
    // Without `O_NONBLOCK`, a named pipe in place of the file would hold up the partition.
    let file = fs::open_with(path, File::options().read(true).custom_flags(libc::O_NONBLOCK))?;
    file.take(REPORT_BYTES_MAX).read_to_end(bytes)
}

/// Appends lines to the report's file, unless it is too large.
fn append_durably(path: &Path, text: &str) -> io::Result<()> {
    let length = fs::metadata(path).map_or(0, |metadata| metadata.len());
    if length + u64_of(text.len()) >= REPORT_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it may have {REPORT_BYTES_MAX} bytes; move it away"
        )));
    }
    fs::append_lines(path, text)
}
