//! Plans the reads and writes that compact a log's sealed segments, up to the [swap](super::swap).
//!
//! A *round* of compaction runs as a series of plans in the housekeeping lane (the log's background
//! I/O), one at a time, and only when that lane has nothing else to do. Appends and reads continue
//! meanwhile.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::BytesMut;

use super::output::Output;
use super::round::{InputSegment, LogContext, Phase, ReadRange, Round};
use super::swap::{delete_by_unlinking, state_after_failed_swap};
use super::{
    CleanError, Cleanable, CleanedTransactions, RoundEnd, RoundOptions, RoundReport, SegmentSizes,
    cleanable, groups,
};
use crate::disk::plan::{Parts, Steps};
use crate::disk::{FileId, Place, Plan, Step, StepFailure};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::config::LogConfig;
use crate::log::partition::PartitionLog;
use crate::log::segments::segment::SealedSegment;
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Position, Timestamp, usize_of};

/// The kinds of files that a round writes for a new segment.
pub(super) const OUTPUT_KINDS: [FileKind; 4] =
    [FileKind::Log, FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex];

/// The purpose of one plan of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum Slice {
    /// Writes the records that were kept from the previous read, and reads the next bytes.
    Read,
    /// Writes the new segment's indexes, and syncs its files.
    Finish,
    /// Renames the files, so that the new segment replaces the old ones.
    Swap,
    /// Closes the files of a round that ends early, and removes its unfinished output.
    Undo,
}

/// The effect of one plan of a round on the log.
pub(in crate::log) enum SliceOutcome {
    /// The log's segments are the same.
    Unchanged,
    /// One segment has replaced those with these offsets.
    Swapped(Range<Offset>),
    /// The swap has failed, and the log has to go out of service with this state.
    SwapFailed(LogState),
}

/// The compaction state of a log.
#[derive(Debug, Default)]
pub(in crate::log) struct Cleaning {
    pub(super) round: Option<Box<Round>>,
    /// The first offset that no round has cleaned. It is `None` before the first round.
    first_dirty: Option<Offset>,
    /// The report of the last round, until the shard takes it.
    report: Option<RoundReport>,
    /// The remaining steps of an interrupted swap.
    pub(super) swap_rest: Option<Vec<Step>>,
}

impl Cleaning {
    /// Whether a swap has begun and is not complete.
    pub fn is_swapping(&self) -> bool {
        self.round.as_ref().is_some_and(|round| round.is_swapping)
    }

    pub fn is_in_flight(&self) -> bool {
        self.round.is_some()
    }

    /// The time at which the round may continue, if there is a round.
    pub fn due(&self) -> Option<Timestamp> {
        self.round.as_ref().map(|round| round.due())
    }

    /// The files that the round has open.
    pub fn open_files(&self) -> impl Iterator<Item = FileId> + '_ {
        self.round.iter().flat_map(|round| round.open_files.iter().copied())
    }

    /// Takes the steps that finish an interrupted swap, even if its round was aborted since.
    pub fn take_swap_rest(&mut self) -> Option<Steps> {
        self.swap_rest.take().map(Steps::from_vec)
    }

    /// Lets the round continue at once, despite its rate limit.
    pub fn end_pause(&mut self) {
        if let Some(round) = &mut self.round {
            round.not_before = None;
        }
    }

    /// Ends the round at the next opportunity.
    pub fn abort(&mut self) {
        if let Some(round) = &mut self.round {
            round.end_with(RoundEnd::Aborted);
        }
    }

    /// Ends the round with an error at the next opportunity.
    pub fn fail(&mut self, error: CleanError) {
        if let Some(round) = &mut self.round {
            round.end_with(RoundEnd::Failed(error));
        }
    }
}

impl PartitionLog {
    /// The part of the log that a round could clean now. Returns `None` if the log is not
    /// compacted, is out of service, is busy, has corrupt ranges or has segments in the bucket of
    /// tiered storage.
    pub fn cleanable(&self, now: Timestamp) -> Option<Cleanable> {
        if self.state != LogState::Serving || !self.config.cleanup_policy.compact {
            return None;
        }
        let is_busy = self.cleaning.is_in_flight() || self.is_paused();
        // Compaction would remove tombstones and markers whose records are still in the bucket.
        let has_remote_segments = self.catalog().is_some();
        if is_busy || self.has_corrupt_ranges() || has_remote_segments {
            return None;
        }

        let segments: Vec<_> = self.segments().collect();
        let first_timestamps: Vec<_> = self
            .sealed
            .iter()
            .map(|segment| segment.first_timestamp.unwrap_or(Timestamp::NONE))
            .collect();
        // A segment that is not flushed yet is open, and may still be written to.
        let first_unflushed = self.unflushed().next().map_or(Offset::MAX, |segment| segment.base);
        let first_held = self.hold().map_or(Offset::MAX, |hold| hold.offset);
        let limit = self.last_stable().min(first_unflushed).min(first_held);
        let checkpoint = self.cleaning.first_dirty;
        let log_start = self.cursors().log_start;
        let config = &self.config;
        Some(cleanable(&segments, &first_timestamps, checkpoint, log_start, limit, config, now))
    }

    /// Whether the last round ended inside a segment, as it does when its offset map is full.
    pub fn is_partly_cleaned(&self) -> bool {
        let Some(first_dirty) = self.cleaning.first_dirty else { return false };
        let is_segment_base = self.sealed_number_of_base(first_dirty).is_some();
        !is_segment_base && self.cursors().log_start < first_dirty && first_dirty < self.active.base
    }

    /// The first offset that no round has cleaned. `cleaner-offset-checkpoint` stores this value.
    pub fn first_dirty(&self) -> Option<Offset> {
        self.cleaning.first_dirty
    }

    /// Whether the log is compacted, or was under an earlier policy.
    pub fn is_or_was_compacted(&self) -> bool {
        self.config.cleanup_policy.compact || self.first_dirty().is_some()
    }

    /// Sets the first dirty offset from `cleaner-offset-checkpoint`, or forgets it with `None`.
    /// [`PartitionLog::cleanable`] detects a value that lies outside the log.
    pub fn set_first_dirty(&mut self, first_dirty: Option<Offset>) {
        self.cleaning.first_dirty = first_dirty;
    }

    /// Begins a round. Its plans have the lowest priority in the housekeeping lane.
    ///
    /// # Panics
    /// If a round is already in flight.
    pub fn begin_cleaning(&mut self, cleanable: &Cleanable, options: RoundOptions, now: Timestamp) {
        assert!(!self.cleaning.is_in_flight(), "one round at a time");
        let from = cleanable.first_dirty;
        let upper = cleanable.first_uncleanable;
        self.confirm_dirty(from);

        let dirty_segments = self
            .sealed
            .iter()
            .filter(|segment| segment.next_base > from && segment.base < upper)
            .map(input_of)
            .collect();
        let mut round = Round::new(options, from, upper, dirty_segments, now);
        round.transactions.add(self.aborted(from, upper).copied());
        self.cleaning.report = None;
        self.cleaning.round = Some(Box::new(round));
    }

    /// Whether a round is in flight.
    pub fn is_cleaning(&self) -> bool {
        self.cleaning.is_in_flight()
    }

    /// Ends the round in flight, if there is one, at the next opportunity.
    pub fn abort_cleaning(&mut self) {
        self.cleaning.abort();
    }

    /// Takes the report of the round that has ended. Each report is returned once.
    pub fn take_cleaned(&mut self) -> Option<RoundReport> {
        self.cleaning.report.take()
    }

    /// Returns the round's next plan, unless the round has to wait or has ended.
    pub(in crate::log) fn cleaning_job(&mut self, now: Timestamp) -> Option<(Slice, Steps)> {
        if let Some(steps) = self.cleaning.take_swap_rest() {
            return Some((Slice::Swap, steps));
        }
        let mut round = self.cleaning.round.take()?;
        if round.is_paused(now) {
            self.cleaning.round = Some(round);
            return None;
        }

        let job = if round.end.is_some() {
            self.undo_steps(&round).map(|steps| (Slice::Undo, steps))
        } else {
            self.next_slice(&mut round)
        };
        if job.is_none() && round.end.is_some() {
            self.end_round(&round);
        } else {
            self.cleaning.round = Some(round);
        }
        job
    }

    /// Advances the round to its next plan. Returns `None` if the swap has to wait, or if there is
    /// nothing to clean. In the second case it sets `round.end`.
    fn next_slice(&mut self, round: &mut Round) -> Option<(Slice, Steps)> {
        loop {
            if let Some(range) = round.next_read() {
                return Some((Slice::Read, self.read_steps(round, range)));
            }
            if round.begin_next_segment() {
                continue;
            }

            // The current phase has read all of its segments.
            match round.phase {
                Phase::Map => {
                    self.prepare_second_pass(round);
                    self.begin_next_group_or_end(round);
                    if round.end.is_some() {
                        return None;
                    }
                }
                Phase::Copy => return Some((Slice::Finish, self.finish_steps(round))),
                Phase::Swap => return self.swap_steps(round).map(|steps| (Slice::Swap, steps)),
            }
        }
    }

    /// Plans to write the output so far, to close finished input files, and to read `range`.
    fn read_steps(&mut self, round: &mut Round, range: ReadRange) -> Steps {
        let mut steps = Steps::new();
        if let Some(output) = &mut round.output {
            if output.size.0 == 0 && !round.open_files.contains(&output.file) {
                steps.extend(self.create_output_steps(output));
            }
            if let Some(write) = output.take_write_step() {
                steps.push(write);
            }
        }

        let cursor = round.cursor.as_mut().expect("it has more");
        let output_file = round.output.as_ref().map(|output| output.file);
        for &file in &round.open_files {
            let is_in_use = Some(file) == output_file || Some(file) == cursor.file;
            if !is_in_use {
                steps.push(Step::Close { file });
            }
        }

        let file = match cursor.file {
            Some(file) => file,
            None => {
                let file = self.new_file();
                let place = self.place_of(SegmentFile::new(cursor.segment.base, FileKind::Log));
                steps.push(Step::Open { file, place });
                cursor.file = Some(file);
                file
            }
        };
        let bytes = BytesMut::zeroed(usize_of(range.length));
        steps.push(Step::Read { file, at: range.at, bytes });
        steps
    }

    /// Plans to create the new segment's `.log`, after removing any files of an earlier round.
    fn create_output_steps(&self, output: &Output) -> Steps {
        let mut steps = self.remove_output_steps(output);
        let place = self.suffixed_place(output.base, FileKind::Log, Suffix::Cleaned);
        steps.push(Step::Create { file: output.file, place });
        steps
    }

    /// Plans to remove the `.cleaned` files of the new segment.
    fn remove_output_steps(&self, output: &Output) -> Steps {
        let mut steps = Steps::new();
        for kind in OUTPUT_KINDS {
            let place = self.suffixed_place(output.base, kind, Suffix::Cleaned);
            steps.push(Step::Remove { place });
        }
        steps
    }

    pub(super) fn suffixed_place(&self, base: Offset, kind: FileKind, suffix: Suffix) -> Place {
        self.place_of(SegmentFile::new(base, kind).with(suffix))
    }

    /// Groups all segments that begin before the offset up to which the first pass has filled the
    /// offset map. Restarts the tracking of transactions at the first of these segments.
    fn prepare_second_pass(&self, round: &mut Round) {
        let mapped_end = round.mapped_end();
        if mapped_end <= round.from {
            return;
        }
        let segments: Vec<&SealedSegment> =
            self.sealed.iter().take_while(|segment| segment.base < mapped_end).collect();
        let mut sizes: Vec<SegmentSizes> =
            segments.iter().map(|segment| sizes_of(segment)).collect();
        if let Some(last) = sizes.last_mut() {
            last.next_base = round.upper;
        }

        let mut inputs = segments.into_iter().map(input_of);
        round.remaining_groups.clear();
        // Merged segments must stay small enough for retention to free a small disk.
        let config = LogConfig { segment_bytes: self.segment_bytes(), ..self.config.clone() };
        for group in groups(&sizes, &config) {
            let group_inputs = inputs.by_ref().take(group.len()).collect();
            round.remaining_groups.push_back(group_inputs);
        }

        let first_base = sizes.first().map_or(mapped_end, |first| first.base);
        round.transactions = CleanedTransactions::default();
        round.transactions.add(self.aborted(first_base, round.upper).copied());
    }

    /// Begins to copy the next group. If there is none, the round is done.
    pub(super) fn begin_next_group_or_end(&mut self, round: &mut Round) {
        let Some(group) = round.remaining_groups.pop_front() else {
            round.end_with(RoundEnd::Done);
            return;
        };
        let base = group.first().expect("a group has a segment").base;
        round.unread_segments = VecDeque::from(group.clone());
        round.group = group;
        round.output = Some(Output::new(base, self.new_file()));
        round.phase = Phase::Copy;
    }

    /// Plans to complete the new segment and to make it durable
    /// (`LogSegment#onBecomeInactiveSegment`, `#flush`, `#setLastModified`).
    fn finish_steps(&mut self, round: &mut Round) -> Steps {
        let output = round.output.as_mut().expect("a group is written");
        let mut steps = Steps::new();
        if !round.open_files.contains(&output.file) {
            // All segments of the group were empty, so no read has created the file.
            steps.extend(self.create_output_steps(output));
        }
        if let Some(write) = output.take_write_step() {
            steps.push(write);
        }
        output.close();

        let mut indexes = vec![
            (FileKind::Index, output.index.offsets.clone()),
            (FileKind::TimeIndex, output.index.times.clone()),
        ];
        if !output.aborted.is_empty() {
            let entries =
                output.aborted.iter().flat_map(|transaction| transaction.entry().encode());
            indexes.push((FileKind::TxnIndex, entries.collect()));
        }
        let mut output_files = vec![output.file];
        for (kind, bytes) in indexes {
            let file = self.new_file();
            let place = self.suffixed_place(output.base, kind, Suffix::Cleaned);
            steps.push(Step::Create { file, place });
            if !bytes.is_empty() {
                let parts = Parts::from_iter([bytes.into()]);
                steps.push(Step::Write { file, at: Position(0), parts });
            }
            output_files.push(file);
        }
        steps.extend(output_files.iter().map(|&file| Step::Sync { file }));

        let modified_ms = round.group.last().expect("a group has a segment").modified_ms;
        for kind in [FileKind::Log, FileKind::Index, FileKind::TimeIndex] {
            let place = self.suffixed_place(output.base, kind, Suffix::Cleaned);
            steps.push(Step::SetModified { place, modified_ms });
        }

        let input_files = round.open_files.iter().filter(|&&file| file != output.file);
        for &file in output_files.iter().chain(input_files) {
            steps.push(Step::Close { file });
        }
        steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        steps
    }

    /// Plans to close the round's files and to remove its unfinished output. Returns `None` if
    /// there is nothing to do.
    fn undo_steps(&self, round: &Round) -> Option<Steps> {
        let mut steps: Steps = round.open_files.iter().map(|&file| Step::Close { file }).collect();
        if let Some(output) = &round.output {
            steps.extend(self.remove_output_steps(output));
        }
        if steps.is_empty() { None } else { Some(steps) }
    }

    /// Aborts the round for a clean shutdown. Returns the steps that finish an interrupted swap and
    /// remove the round's other files.
    pub(in crate::log) fn drop_round(&mut self) -> Steps {
        let Some(mut round) = self.cleaning.round.take() else { return Steps::new() };
        round.end_with(RoundEnd::Aborted);
        let mut steps = self.cleaning.take_swap_rest().unwrap_or_default();
        steps.extend(self.undo_steps(&round).unwrap_or_default());
        self.end_round(&round);
        steps
    }

    fn end_round(&mut self, round: &Round) {
        let report = round.report();
        if report.end == RoundEnd::Done {
            self.cleaning.first_dirty = Some(report.to);
        }
        self.cleaning.report = Some(report);
    }

    /// Applies the outcome of one of the round's plans.
    pub(in crate::log) fn complete_slice(
        &mut self,
        slice: Slice,
        plan: Plan,
        result: Result<(), StepFailure>,
        now: Timestamp,
    ) -> SliceOutcome {
        let mut round = self.cleaning.round.take().expect("it stays while a plan is under way");
        let successful_steps = match result {
            Ok(()) => &plan.steps[..],
            Err(failure) => &plan.steps[..failure.step],
        };
        round.track_open_files(successful_steps);

        let mut outcome = SliceOutcome::Unchanged;
        match (slice, result) {
            (Slice::Read, Ok(())) => self.complete_cleaning_read(&mut round, plan, now),
            (Slice::Finish, Ok(())) => round.phase = Phase::Swap,
            (Slice::Read | Slice::Finish, Err(failure)) => {
                round.end_with(RoundEnd::Failed(CleanError::Disk(failure.error)));
            }
            (Slice::Swap, Ok(())) => {
                outcome = SliceOutcome::Swapped(self.complete_swap(&mut round, now))
            }
            (Slice::Swap, Err(failure)) if failure.error.is_shortage() => {
                let remaining_steps = plan.steps.into_iter().skip(failure.step);
                self.cleaning.swap_rest = Some(remaining_steps.map(delete_by_unlinking).collect());
            }
            (Slice::Swap, Err(failure)) => {
                round.end_with(RoundEnd::Failed(CleanError::Disk(failure.error)));
                // The new segment's files must not be removed, because recovery finishes or undoes
                // the swap according to the file names that it finds.
                round.output = None;
                let state = state_after_failed_swap(&plan.steps[failure.step], failure);
                outcome = SliceOutcome::SwapFailed(state);
            }
            (Slice::Undo, _) => {
                self.end_round(&round);
                return outcome;
            }
        }
        self.cleaning.round = Some(round);
        outcome
    }

    /// Hands the bytes that a plan has read to the round, unless the round is ending.
    fn complete_cleaning_read(&mut self, round: &mut Round, mut plan: Plan, now: Timestamp) {
        if round.end.is_some() {
            return;
        }
        let Some(Step::Read { bytes, .. }) = plan.steps.pop() else {
            unreachable!("the last step is the read")
        };
        let context = LogContext { config: &self.config, producers: &self.producers, now };
        if let Err(error) = round.process_slice(&bytes, &context) {
            round.end_with(RoundEnd::Failed(error));
        }
    }

    /// Aborts the round in flight if `config` differs from the settings with which it began.
    pub(in crate::log) fn abort_if_changed(&mut self, config: &LogConfig) {
        if self.config != *config {
            self.cleaning.abort();
        }
    }
}

fn input_of(segment: &SealedSegment) -> InputSegment {
    InputSegment {
        base: segment.base,
        next_base: segment.next_base,
        size: segment.size,
        modified_ms: segment.modified_ms,
    }
}

fn sizes_of(segment: &SealedSegment) -> SegmentSizes {
    SegmentSizes {
        base: segment.base,
        next_base: segment.next_base,
        size: segment.size,
        index_bytes: ByteCount(u64::from(segment.index_bytes)),
        time_index_bytes: ByteCount(u64::from(segment.time_index_bytes)),
    }
}
