//! Every loss is told in one way: a line in `lost.jsonl`, one in the log, the metrics, and a higher
//! leader epoch. Reading and writing the file blocks.

use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::disk::Disk;
use crate::disk::fs::{self, File};
use crate::disk::uncached::Uncached;
use crate::format::loss_report::{self, Entry, Extent, FILE_NAME, Loss, LossKind};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::corrupt_ranges::{Boundary, CorruptRange};
use crate::log::recovery::{CoordinatorLog, EndLoss, Evidence, LostMarker, Scrub};
use crate::log::{Cause, LogState, OpenError, PartitionLog, RecoveryReport};
use crate::logger;
use crate::shard::engine::{Core, now};
use crate::shard::partition::PartitionCell;
use crate::shard::stats::Stats;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, u64_of};

/// A report grows no further, at about 20,000 lines.
const REPORT_BYTES_MAX: u64 = 4 << 20;

/// The report in one directory.
pub struct LossReport {
    path: PathBuf,
    entries: Vec<Entry>,
    /// How many of them the file had.
    old: usize,
}

/// What the metrics take from a report.
#[derive(Clone, Copy, Default)]
pub struct Tally {
    losses: u64,
    offsets: u64,
    newest_seconds: u64,
}

/// Acknowledged records that a failed sync may have taken. The next start can't always tell: their
/// file may be as short as it was before them, or end in zeros that pass for preallocated room.
pub(crate) struct Unsynced {
    directory: PathBuf,
    loss: Loss,
    epoch: Option<LeaderEpoch>,
    /// The file can't tell: after a failed sync the page cache has a line that the device lacks.
    is_reported: AtomicBool,
}

impl LossReport {
    /// Reads it. What can't be read is named and left as it is.
    pub fn load(directory: &Path) -> LossReport {
        let path = directory.join(FILE_NAME);
        let mut bytes = Vec::new();
        // A pipe of that name must not hold up the partition.
        let file = fs::open_with(&path, File::options().read(true).custom_flags(libc::O_NONBLOCK));
        if let Err(error) = file.and_then(|it| it.take(REPORT_BYTES_MAX).read_to_end(&mut bytes))
            && error.kind() != io::ErrorKind::NotFound
        {
            logger::warn!("{}: {error}; earlier losses are not known", path.display());
        }
        if let lines @ 1.. = loss_report::correct(&mut bytes) {
            logger::warn!(
                "{}: lines with a flipped bit, read as they were: {lines}",
                path.display()
            );
        }
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let entries: Vec<Entry> = lines.clone().filter_map(Entry::parse).collect();
        if let others @ 1.. = lines.count() - entries.len() {
            logger::warn!("{}: lines that are not understood: {others}", path.display());
        }
        LossReport { path, old: entries.len(), entries }
    }

    /// For a log that was just opened: adds what its recovery has lost, which ends `epoch`, and
    /// hides what is still damaged.
    pub fn after_recovery(
        log: &mut PartitionLog,
        recovery: &RecoveryReport,
        evidence: Evidence,
        epoch: Option<LeaderEpoch>,
    ) -> LossReport {
        let mut report = LossReport::load(log.directory());
        report.entries.iter().for_each(|entry| hide_again(log, &entry.loss));
        report.add_recovered(recovery, evidence, epoch);
        report
    }

    /// The offsets whose damaged batches a recovery has moved out of their segments.
    pub(crate) fn quarantined(&self) -> Vec<std::ops::Range<Offset>> {
        let losses = self.entries.iter().map(|entry| &entry.loss);
        let moved = losses.filter(|loss| loss.kind == LossKind::Quarantined);
        moved.filter_map(|loss| Some(loss.from?..loss.to?)).collect()
    }

    /// Adds what a recovery has lost, as far as it is news.
    pub fn add_recovered(
        &mut self,
        recovery: &RecoveryReport,
        evidence: Evidence,
        epoch: Option<LeaderEpoch>,
    ) {
        let mut losses = recovery.losses(evidence, &self.entries);
        losses.retain(|loss| !self.entries.iter().any(|it| is_same_end(it, loss, epoch)));
        // What the recovery has reported on its way still counts as added.
        let is_its = |it: &&Entry| is_doubt(&it.loss) && losses.contains(&it.loss);
        self.old -= self.entries[..self.old].iter().rev().take_while(is_its).count();
        losses.retain(|loss| !(is_doubt(loss) && self.losses().any(|it| it == loss)));
        self.add(losses, epoch);
    }

    /// Reports transactions in doubt, as far as they are news.
    pub fn add_doubts(&mut self, mut doubts: Vec<Loss>) {
        doubts.retain(|doubt| !self.losses().any(|it| it == doubt));
        self.add(doubts, None);
    }

    /// Adds transactions in doubt to the report in `directory`, while its log is being recovered.
    pub fn report_doubts(directory: &Path, doubts: Vec<Loss>) {
        LossReport::load(directory).add_doubts(doubts);
    }

    /// For a log that was just opened: ends the transactions that are open only because their
    /// markers are lost. Those in doubt are reported first, so that a kill can't hide them.
    pub fn end_transactions(
        &mut self,
        log: &mut PartitionLog,
        disk: &mut dyn Disk,
        recovery: &mut RecoveryReport,
        end_loss: EndLoss,
        coordinator: &CoordinatorLog,
    ) -> Result<(), OpenError> {
        let reported = self.entries.iter().map(|it| &it.loss);
        let lost = log.markers_lost_at_end(disk, end_loss, coordinator, reported)?;
        self.add_doubts(lost.iter().filter_map(LostMarker::loss).collect());
        log.append_lost_markers(disk, &lost, now())?;
        recovery.lost_markers.extend(lost);
        recovery.log_end = log.cursors().log_end;
        Ok(())
    }

    /// Tells of losses that end `epoch`. The log has them even if the disk has no room; says
    /// whether the device has.
    pub fn add(&mut self, losses: Vec<Loss>, epoch: Option<LeaderEpoch>) -> bool {
        let ended = epoch.and(epoch.max(self.epoch()));
        let epoch = ended.map(|it| LeaderEpoch(it.0.saturating_add(1)));
        let path = self.path.display();
        let mut text = String::new();
        for loss in losses {
            match loss.kind {
                LossKind::Torn => logger::info!("{path}: never acknowledged: {loss}"),
                LossKind::Unsynced => logger::error!("{path}: records may be lost: {loss}"),
                _ => logger::error!("{path}: records are lost: {loss}"),
            }
            let entry = Entry { loss, time: now(), epoch };
            text += &entry.print();
            self.entries.push(entry);
        }
        if !text.is_empty()
            && let Err(error) = append(&self.path, text)
        {
            logger::error!("{path} can't be written, so only this log has the loss: {error}");
            return false;
        }
        true
    }

    /// Adds what a replica lacks until it has fetched it again. Nothing is lost, and no epoch ends.
    pub fn keep_until_healed(&mut self, loss: Loss) {
        if self.losses().any(|it| *it == loss) {
            return;
        }
        let path = self.path.display();
        logger::warn!("{path}: to be fetched again: {loss}");
        let entry = Entry { loss, time: now(), epoch: None };
        if let Err(error) = append(&self.path, entry.print()) {
            logger::warn!("{path} can't be written, so a restart would forget that: {error}");
        }
        self.entries.push(entry);
    }

    /// The lowest offset that a line names as lost.
    pub fn first_offset(&self) -> Option<Offset> {
        self.losses().filter(|it| it.kind != LossKind::Torn).filter_map(|it| it.from).min()
    }

    /// Removes the report of a replica that was cut before all that it names.
    pub fn remove(directory: &Path) {
        let path = directory.join(FILE_NAME);
        let removed = fs::remove_file(&path).and_then(|()| fs::open(directory)?.sync_all());
        if let Some(error) = removed.err().filter(|it| it.kind() != io::ErrorKind::NotFound) {
            logger::warn!("{}: {error}; the next start cuts the replica again", path.display());
        }
    }

    /// All losses, oldest first.
    pub fn losses(&self) -> impl Iterator<Item = &Loss> {
        self.entries.iter().map(|it| &it.loss)
    }

    /// Those that were added since it was read.
    pub fn added(&self) -> impl Iterator<Item = &Loss> {
        self.losses().skip(self.old)
    }

    /// The least leader epoch that the partition may have. A crash may have kept it from the
    /// metadata.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        self.entries.iter().filter_map(|it| it.epoch).max()
    }

    /// When something acknowledged was last lost.
    pub fn newest(&self) -> Option<Timestamp> {
        self.entries.iter().filter(|it| it.loss.kind != LossKind::Torn).map(|it| it.time).max()
    }

    /// Counts what was added since it was read.
    pub fn tally(&self) -> Tally {
        let counts = |it: &&Entry| it.loss.kind != LossKind::Torn;
        let new = self.entries[self.old..].iter().filter(counts);
        Tally {
            losses: u64_of(new.clone().count()),
            offsets: new.map(|it| it.loss.offsets()).fold(0, u64::saturating_add),
            newest_seconds: self.newest().map_or(0, seconds),
        }
    }
}

impl Tally {
    /// Adds it to a shard's metrics.
    pub fn count(self, stats: &Stats) {
        stats.losses.add(self.losses);
        stats.lost_offsets.add(self.offsets);
        let newest = &stats.last_loss_timestamp_seconds;
        newest.set(newest.get().max(self.newest_seconds));
    }
}

impl Unsynced {
    /// `None` unless a failed sync has stopped the log while it had such records. A replica gets
    /// them from its leader again.
    fn of(log: &PartitionLog) -> Option<Unsynced> {
        let from = Some(log.cursors().durable_end);
        let to = Some(log.stored_end());
        let has_failed = matches!(log.state(), LogState::Offline(Cause::Sync { .. }));
        (has_failed && from < to && !log.is_replica()).then(|| Unsynced {
            directory: log.directory().to_path_buf(),
            loss: Loss { kind: LossKind::Unsynced, from, to, ..Loss::default() },
            epoch: Some(log.leader_epoch()),
            is_reported: AtomicBool::new(false),
        })
    }

    /// Adds them to the report, unless that has succeeded before.
    pub fn report(&self) {
        if !self.is_reported.load(Ordering::Relaxed) {
            let mut report = LossReport::load(&self.directory);
            let is_reported = report.add(vec![self.loss.clone()], self.epoch);
            self.is_reported.store(is_reported, Ordering::Relaxed);
        }
    }
}

impl Core {
    /// A log has stopped: reports what a failed sync may have taken of it, once.
    pub(crate) fn note_unsynced(&self, cell: &PartitionCell) {
        let Some(unsynced) = Unsynced::of(&cell.log()).map(Arc::new) else { return };
        if cell.unsynced.set(unsynced.clone()).is_ok() {
            // No offset is known to be lost.
            Tally { losses: 1, offsets: 0, newest_seconds: seconds(now()) }.count(&self.stats);
            self.reporter.run(move || unsynced.report());
        }
    }
}

fn seconds(time: Timestamp) -> u64 {
    u64::try_from(time.0 / 1_000).unwrap_or(0)
}

/// A segment's `.index`; empty if it can't be read.
pub fn read_index(directory: &Path, segment: Offset) -> Vec<u8> {
    let path = directory.join(SegmentFile::new(segment, FileKind::Index).to_string());
    fs::read(path).unwrap_or_default()
}

/// Whether a fresh reading finds nothing but good batches there.
pub fn is_whole(
    directory: &Path,
    corrupt_range: CorruptRange,
    admit: &dyn Fn(ByteCount) -> bool,
) -> bool {
    let path = directory.join(SegmentFile::new(corrupt_range.segment, FileKind::Log).to_string());
    Uncached::open(&path, admit).is_ok_and(|(mut file, _)| {
        Scrub::new(&mut file, corrupt_range.from, corrupt_range.to).pass_good() == Ok(true)
    })
}

fn is_doubt(loss: &Loss) -> bool {
    matches!(loss.kind, LossKind::InDoubt(_))
}

/// Whether a lost end is the one that a repair or a killed start has reported: the epoch that they
/// asked for has not begun, so its offsets were given again only to markers.
fn is_same_end(known: &Entry, loss: &Loss, epoch: Option<LeaderEpoch>) -> bool {
    [known.loss.kind, loss.kind] == [LossKind::Truncated; 2]
        && loss.extent.is_none()
        && known.loss.from <= loss.from
        && loss.to <= known.loss.to
        && epoch.is_some()
        && epoch < known.epoch
}

/// The segment may have been deleted, repaired or restored since.
fn hide_again(log: &mut PartitionLog, loss: &Loss) {
    let Loss { kind: LossKind::Damaged, from: Some(from), to: Some(to), .. } = *loss else {
        return;
    };
    let Some(Extent { segment, at, bytes }) = loss.extent else { return };
    let Some(found) = log.resting_segment(segment).or_else(|| log.segments().last()) else {
        return;
    };
    let end = Position((at.0 + bytes.0).min(found.size.0));
    let fits =
        found.base == segment && at < end && [segment, from, to, found.next_base].is_sorted();
    let from = Boundary { at, offset: from };
    let to = Boundary { at: end, offset: to };
    let corrupt_range = CorruptRange { segment, from, to };
    let is_same = || match loss.segment_bytes {
        Some(length) => length == found.size,
        // It was active, and may have been cut there and written anew.
        None if end.0 == found.size.0 => to.offset == found.next_base,
        None => begins_batch(log.directory(), segment, to),
    };
    if fits && is_same() && !is_whole(log.directory(), corrupt_range, &|_| true) {
        logger::warn!("{}: not served: {loss}", log.directory().display());
        log.hide(corrupt_range);
    }
}

/// Whether a segment has the boundary's offset at its position, as a batch that begins there does.
fn begins_batch(directory: &Path, segment: Offset, Boundary { at, offset }: Boundary) -> bool {
    let path = directory.join(SegmentFile::new(segment, FileKind::Log).to_string());
    let mut base = [0; size_of::<u64>()];
    let read = fs::open(path).and_then(|file| file.read_exact_at(&mut base, at.0));
    read.is_ok() && u64::from_be_bytes(base) == offset.0
}

fn append(path: &Path, mut text: String) -> io::Result<()> {
    let mut file = fs::open_with(path, File::options().read(true).append(true).create(true))?;
    let length = file.metadata()?.len();
    let mut last = *b"\n";
    if REPORT_BYTES_MAX <= length + u64_of(text.len()) {
        return Err(io::Error::other(format!(
            "it may have {REPORT_BYTES_MAX} bytes; move it away"
        )));
    }
    // A crash or an editor may have left the last line without its end.
    if file.read_at(&mut last, length.saturating_sub(1))? == 1 && last != *b"\n" {
        text.insert(0, '\n');
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::open(path.parent().expect("it lies in a directory"))?.sync_all()
}
