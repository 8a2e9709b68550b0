//! The shard's cleaner, which chooses the next log to compact and reports the result. It matches
//! Kafka's `LogCleaner` and `LogCleanerManager`.
//!
//! A *round* is one compaction of one log. The shard runs one round at a time, and takes the
//! dirtiest log first. A round consists of *slices*, each of which is a housekeeping plan of the
//! log, so the other tasks get a turn between two slices. See
//! [`crate::log::cleanup::compaction`].
//!
//! Before a log's first round, its transaction indexes are *confirmed*: checked against its
//! segments. One log is confirmed at a time. Rounds over confirmed logs continue meanwhile.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Upkeep;
use crate::log::LogState;
use crate::log::cleanup::compaction::{
    CleanError, Cleanable, OffsetMap, RoundEnd, RoundOptions, RoundReport,
};
use crate::logger;
use crate::shard::directory::nonce;
use crate::shard::partitions::PartitionCell;
use crate::shard::reading::ReadError;
use crate::shard::runtime::{now, supervision};
use crate::units::{ByteCount, Offset, Timestamp, u64_of};

/// The upper limit on the size of a slice, whatever `log.cleaner.io.buffer.size` says. Appends have
/// to wait while a slice is processed.
const SLICE_BYTES_MAX: u64 = 512 << 10;

/// The lower limit on the size of a slice.
const SLICE_BYTES_MIN: u64 = 16 << 10;

/// The lower limit on the memory for keys.
const MEMORY_MIN: u64 = 1 << 20;

/// The cleaner's settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanerOptions {
    /// Whether logs are compacted (`log.cleaner.enable`).
    pub is_enabled: bool,
    /// The memory for keys, for all shards together (`log.cleaner.dedupe.buffer.size`).
    pub memory: ByteCount,
    /// The highest load of the map of keys, in thousandths (`log.cleaner.io.buffer.load.factor`).
    pub load_thousandths: u64,
    /// The memory for reading and writing, for all shards together (`log.cleaner.io.buffer.size`).
    pub buffer: ByteCount,
    /// The limit on reads and writes, for all shards together
    /// (`log.cleaner.io.max.bytes.per.second`).
    pub bytes_per_second: Option<u64>,
    /// The pause when no log is dirty enough (`log.cleaner.backoff.ms`).
    pub backoff_ms: u64,
}

impl Default for CleanerOptions {
    fn default() -> CleanerOptions {
        CleanerOptions {
            is_enabled: true,
            memory: ByteCount(128 << 20),
            load_thousandths: 900,
            buffer: ByteCount(512 << 10),
            bytes_per_second: None,
            backoff_ms: 15_000,
        }
    }
}

impl CleanerOptions {
    /// Divides the memory and the rate limit evenly, and returns the options for one shard.
    pub fn share(self, shards: usize) -> CleanerOptions {
        let shards = u64_of(shards.max(1));
        CleanerOptions {
            memory: ByteCount(self.memory.0 / shards),
            buffer: ByteCount(self.buffer.0 / shards),
            bytes_per_second: self.bytes_per_second.map(|rate| (rate / shards).max(1)),
            ..self
        }
    }

    /// The options for a round over the `cleanable` part of a log.
    fn for_round(&self, cleanable: &Cleanable) -> RoundOptions {
        let memory = ByteCount(self.memory.0.max(MEMORY_MIN));
        let dirty_offsets = cleanable.first_uncleanable - cleanable.first_dirty;
        let hash_secret = (nonce(), nonce());
        // One half of the buffer is for reading, and the other half for writing.
        let slice_bytes = (self.buffer.0 / 2).clamp(SLICE_BYTES_MIN, SLICE_BYTES_MAX);
        RoundOptions {
            map: OffsetMap::for_offsets(dirty_offsets, memory, self.load_thousandths, hash_secret),
            slice_bytes: ByteCount(slice_bytes),
            bytes_per_second: self.bytes_per_second,
        }
    }
}

/// The state of a shard's cleaner.
#[derive(Default)]
pub struct Cleaner {
    /// The current round. It stays here after its end, until its report is taken.
    round: RefCell<Option<Round>>,
    /// The options that have replaced the engine's at run time.
    options: Cell<Option<CleanerOptions>>,
    /// Whether the transaction indexes of a log are being confirmed.
    is_confirming: Cell<bool>,
    /// Whether logs are being opened. The cleaner waits, since one of them may be the dirtiest.
    is_opening: Cell<bool>,
    /// No round begins before this time.
    backoff_end: Cell<Option<Instant>>,
    /// The time of the last retention pass over all compacted logs.
    last_retention: Cell<Option<Instant>>,
    /// The number of slices that the appends of the current turn have waited for.
    turn_slices: Cell<u64>,
}

impl Cleaner {
    /// Ends the cleaner's backoff, for example because there is a log that it has not seen.
    pub fn look_soon(&self) {
        self.backoff_end.set(None);
    }

    /// Notes whether logs are being opened.
    pub fn set_opening(&self, is_opening: bool) {
        self.is_opening.set(is_opening);
    }

    /// Whether the cleaner has found nothing more to do, or has met an error.
    pub(crate) fn is_resting(&self) -> bool {
        let is_backing_off = self.backoff_end.get().is_some_and(|end| Instant::now() < end);
        is_backing_off && self.round.borrow().is_none()
    }

    /// Notes the end of a turn, whose appends no longer wait for slices.
    pub(crate) fn turn_ends(&self) {
        self.turn_slices.set(0);
    }
}

/// A round that has begun.
struct Round {
    cell: Rc<PartitionCell>,
    started: Instant,
}

/// A log that is due for a round.
struct Candidate {
    cell: Rc<PartitionCell>,
    cleanable: Cleanable,
}

impl Upkeep {
    /// Finishes the current round if it is over, and then begins the next one.
    pub(super) fn run_cleaner(self: &Rc<Self>, now: Timestamp) {
        if !self.cleaner_options().is_enabled || self.partitions.is_stopped() {
            return;
        }
        self.unblock_round();
        if self.is_round_running() {
            return;
        }
        if let Some(round) = self.cleaner.round.take() {
            self.finish_round(&round, now);
        }

        let is_backing_off = self.cleaner.backoff_end.get().is_some_and(|end| Instant::now() < end);
        if is_backing_off || self.cleaner.is_opening.get() {
            return;
        }
        match self.dirtiest_log(now) {
            Some(Candidate { cell, .. }) if !is_confirmed(&cell) => self.begin_confirming(cell),
            Some(Candidate { cell, cleanable }) => self.begin_round(&cell, &cleanable, now),
            // A backoff would delay the round that waits for the confirmation.
            None if self.cleaner.is_confirming.get() => {}
            None => {
                self.retain_compacted(now);
                self.begin_cleaner_backoff();
            }
        }
    }

    /// Reports a round that is over, and applies retention to its log. A cleaner that is never idle
    /// also applies retention to the other compacted logs here, once in each backoff period.
    fn finish_round(&self, round: &Round, now: Timestamp) {
        let report = round.cell.log_mut().take_cleaned();
        self.stats.clean.record(round.started.elapsed());
        match report {
            Some(report) => self.report_round(&round.cell, report),
            // There is no report if the log was recovered during the round.
            None => self.stats.cleaner_aborted.add(1),
        }

        self.retain_one(&round.cell, now);
        let last_retention = self.cleaner.last_retention.get();
        if last_retention.is_none_or(|time| time.elapsed() > self.cleaner_backoff()) {
            self.retain_compacted(now);
        }
    }

    /// Confirms a log's transaction indexes in a task, which then runs the cleaner again.
    fn begin_confirming(self: &Rc<Self>, cell: Rc<PartitionCell>) {
        self.cleaner.is_confirming.set(true);
        let upkeep = self.clone();
        supervision::spawn(async move {
            let outcome = upkeep.reading.reader(&cell).confirm_all().await;
            upkeep.cleaner.is_confirming.set(false);
            match outcome {
                Ok(()) => upkeep.run_cleaner(now()),
                Err(ReadError::Disk(error)) => {
                    upkeep.handle_clean_error(&cell, &CleanError::Disk(error));
                }
                // The log no longer serves, so it is not chosen again.
                Err(ReadError::Log(_) | ReadError::Corrupt { .. }) => {}
            }
        });
    }

    /// Applies new options at once: ends a backoff, and aborts a round that has the old limits.
    pub fn reconfigure_cleaner(&self, options: CleanerOptions) {
        if self.cleaner_options() == options {
            return;
        }
        self.cleaner.options.set(Some(options));
        self.cleaner.look_soon();
        if let Some(round) = self.cleaner.round.borrow().as_ref() {
            round.cell.log_mut().abort_cleaning();
        }
    }

    fn cleaner_options(&self) -> CleanerOptions {
        self.cleaner.options.get().unwrap_or(self.options.cleaner)
    }

    /// The time for which an idle cleaner waits before it checks the logs again.
    fn cleaner_backoff(&self) -> Duration {
        Duration::from_millis(self.cleaner_options().backoff_ms)
    }

    fn begin_cleaner_backoff(&self) {
        let backoff_end = Instant::now().checked_add(self.cleaner_backoff());
        self.cleaner.backoff_end.set(backoff_end);
    }

    /// Counts the log's new housekeeping plan if it is a slice and appends are waiting. The
    /// statistic shows whether appends ever wait for more than one slice, which they should not.
    pub(super) fn count_cleaning_slice(&self, cell: &PartitionCell) {
        let are_appends_waiting = self.partitions.logs().is_dirty();
        if !are_appends_waiting || !cell.log().is_cleaning() {
            return;
        }
        let slices = self.cleaner.turn_slices.get() + 1;
        self.cleaner.turn_slices.set(slices);
        let slices_max = &self.stats.cleaner_turn_slices_max;
        slices_max.set(slices_max.get().max(slices));
    }

    /// Whether the appends of the turn that is about to end have already waited for a slice.
    pub(super) fn has_slice_delayed_turn(&self) -> bool {
        0 < self.cleaner.turn_slices.get() && self.partitions.logs().wants_end()
    }

    /// Resets a first dirty offset that lies outside of the log, before the log grows past it.
    pub(crate) fn check_first_dirty(&self, cell: &PartitionCell, now: Timestamp) {
        let _ = self.cleanable(cell, now);
    }

    /// A round may not replace segments while a replay of the commit journal would write to them.
    /// If the current round waits for that reason, this asks the journal to advance its tail, the
    /// record at which a replay begins.
    fn unblock_round(&self) {
        let round = self.cleaner.round.borrow();
        let Some(round) = round.as_ref() else { return };
        let Some(record) = round.cell.log().awaited_record() else { return };
        self.runner.in_turn(|logs| {
            if let Some(journal) = logs.journal_mut() {
                journal.pass(record);
            }
        });
    }

    /// Whether a round has begun and can still make progress.
    fn is_round_running(&self) -> bool {
        let round = self.cleaner.round.borrow();
        let Some(round) = round.as_ref() else { return false };
        let log = round.cell.log();
        // The round of an offline log can't continue, and is dropped with the log.
        log.is_cleaning() && !matches!(log.state(), LogState::Offline(_))
    }

    /// Among the logs that are dirty enough or overdue, finds the one with the highest dirty ratio.
    /// During a confirmation only confirmed logs qualify. Also updates the cleaner's gauges.
    fn dirtiest_log(&self, now: Timestamp) -> Option<Candidate> {
        if self.retention.keeps_all(now) {
            return None;
        }
        let mut dirtiest: Option<Candidate> = None;
        let mut highest_ratio = 0;
        let mut uncleanable_count = 0;
        for cell in self.compacted_cells(now) {
            if cell.is_uncleanable() {
                uncleanable_count += 1;
                continue;
            }
            if cell.log().has_corrupt_ranges() && self.is_managed_by_cleaner(&cell) {
                uncleanable_count += 1;
            }
            let Some(cleanable) = self.cleanable(&cell, now) else { continue };
            let ratio = cleanable.ratio_millionths();
            highest_ratio = highest_ratio.max(ratio);

            if !is_round_due(&cell, &cleanable) {
                continue;
            }
            if dirtiest.as_ref().is_some_and(|other| ratio <= other.cleanable.ratio_millionths()) {
                continue;
            }
            if self.cleaner.is_confirming.get() && !is_confirmed(&cell) {
                continue;
            }
            dirtiest = Some(Candidate { cell, cleanable });
        }
        self.stats.cleaner_uncleanable_partitions.set(uncleanable_count);
        self.stats.cleaner_max_dirty_percent.set(highest_ratio / 10_000);
        dirtiest
    }

    /// Returns the part of a log that a round could clean. Resets the log's first dirty offset if
    /// that lies outside of the log.
    fn cleanable(&self, cell: &PartitionCell, now: Timestamp) -> Option<Cleanable> {
        let cleanable = cell.log().cleanable(now)?;
        if cleanable.resets_checkpoint {
            let mut log = cell.log_mut();
            let policy = log.config().cleanup_policy;
            let checkpoint = log.first_dirty().unwrap_or_default();
            log.set_first_dirty(Some(cleanable.first_dirty));

            // It is normal for retention to move the log start offset past the checkpoint.
            let is_due_to_retention = policy.delete && checkpoint <= cleanable.first_dirty;
            if !is_due_to_retention {
                logger::warn!(
                    partition = %cell.directory.display(),
                    "it was cleaned up to {checkpoint}, which lies outside of the log; cleaning \
                     begins at its start {}", cleanable.first_dirty
                );
            }
        }
        Some(cleanable)
    }

    fn begin_round(&self, cell: &Rc<PartitionCell>, cleanable: &Cleanable, now: Timestamp) {
        let options = self.cleaner_options().for_round(cleanable);
        cell.log_mut().begin_cleaning(cleanable, options, now);
        let round = Round { cell: cell.clone(), started: Instant::now() };
        self.cleaner.round.replace(Some(round));
        self.partitions.queue_housekeeping(cell);
    }

    /// Logs and counts the result of a round.
    fn report_round(&self, cell: &PartitionCell, report: RoundReport) {
        let partition = cell.directory.display();
        let RoundReport { from, to, seen, mapped, read, written, .. } = report;
        self.stats.cleaner_bytes_read.add(mapped + read);
        self.stats.cleaner_bytes_written.add(written);
        match report.end {
            RoundEnd::Done => {
                self.stats.cleaner_rounds.add(1);
                self.stats.cleaner_records_dropped.add(seen.records - seen.kept);
                self.stats.cleaner_map_percent.set(report.map_thousandths / 10);
                logger::info!(
                    %partition,
                    "cleaned from {from} to {to}: {written} of {read} bytes and {} of {} records \
                     stay", seen.kept, seen.records
                );
                if seen.keyless > 0 {
                    logger::warn!(%partition, "{} records without a key went", seen.keyless);
                }
            }
            RoundEnd::Aborted => self.stats.cleaner_aborted.add(1),
            RoundEnd::Failed(error) => self.handle_clean_error(cell, &error),
        }
    }

    /// Logs and counts a failure to clean a log. After a transient error the cleaner backs off.
    /// After any other error it skips the log until the next start.
    fn handle_clean_error(&self, cell: &PartitionCell, error: &CleanError) {
        let partition = cell.directory.display();
        if error.is_transient() {
            self.stats.cleaner_aborted.add(1);
            self.begin_cleaner_backoff();
            logger::warn!(%partition, %error, "not cleaned; to be tried again");
            return;
        }

        self.stats.cleaner_failed.add(1);
        cell.set_uncleanable(true);
        if let Some(limit) = error.exceeded_decompression_limit() {
            logger::error!(
                %partition,
                "this partition is not cleaned: a batch has more than {limit} bytes when \
                 decompressed. Give the server more memory, or raise \
                 uringlog.decompressed.bytes.max"
            );
        } else {
            logger::error!(
                %partition, %error,
                "this partition can't be cleaned and is left alone until the next start"
            );
        }
    }

    /// Applies retention to the compacted logs. The cleaner does this between rounds, so that
    /// retention and compaction never work on one log at the same time.
    fn retain_compacted(&self, now: Timestamp) {
        self.cleaner.last_retention.set(Some(Instant::now()));
        for cell in self.compacted_cells(now) {
            if self.is_managed_by_cleaner(&cell) {
                self.retain_one(&cell, now);
            }
        }
    }

    fn compacted_cells(&self, now: Timestamp) -> Vec<Rc<PartitionCell>> {
        let log_numbers: Vec<u32> = self.partitions.logs_mut().compacted(now).collect();
        log_numbers.into_iter().filter_map(|number| self.partitions.cell(number)).collect()
    }

    /// Whether the cleaner applies retention to this log, in place of the periodic retention pass.
    pub(super) fn is_managed_by_cleaner(&self, cell: &PartitionCell) -> bool {
        self.cleaner_options().is_enabled && cell.log().config().cleanup_policy.compact
    }

    /// Runs the cleaner if its round is over, so that the next round need not wait for a tick.
    pub(super) fn continue_cleaning(self: &Rc<Self>, now: Timestamp) {
        let is_round_over = match self.cleaner.round.borrow().as_ref() {
            Some(round) => !round.cell.log().is_cleaning(),
            None => false,
        };
        if is_round_over {
            self.run_cleaner(now);
        }
    }
}

/// Whether a log is dirty enough, overdue, awaited, or only partly cleaned by its last round.
fn is_round_due(cell: &PartitionCell, cleanable: &Cleanable) -> bool {
    let ratio_min = cell.log().config().cleanable_ratio_millionths;
    // The ratio counts a partly cleaned segment as both clean and dirty. By the ratio alone, a log
    // with more keys than the map holds would never be finished.
    let is_unfinished = cell.log().is_partly_cleaned() || cell.upkeep.is_compaction_awaited.get();
    cleanable.is_due(ratio_min) || (cleanable.dirty.0 > 0 && is_unfinished)
}

/// Whether all transaction indexes of a log are confirmed. A round relies on them when it removes
/// records and markers.
fn is_confirmed(cell: &PartitionCell) -> bool {
    cell.log().first_unconfirmed(Offset(0)).is_none()
}
