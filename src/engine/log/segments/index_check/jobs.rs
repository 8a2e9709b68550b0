//! Runs a log's index checks, as a sequence of plans (lists of file operations).
//!
//! Each plan opens and closes its own files, so a check can be dropped between any two plans. A
//! failed plan never takes the log out of service.
//!
//! These plans run before those of a compaction, so no segment is swapped during its check. A
//! confirmation only reads, and therefore works on a full disk.

use bytes::{Bytes, BytesMut};

use super::check::{Check, CheckOutcome, ReadRequest};
use super::{CheckProgress, RebuildRetry, Request};
use crate::disk::plan::{Parts, Steps};
use crate::disk::{DiskError, Plan, Step, StepFailure};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::PartitionLog;
use crate::log::segments::file_steps::TEMPORARY_SUFFIX;
use crate::log::segments::file_steps::opened;
use crate::log::segments::mismatches::Mismatch;
use crate::log::segments::segment::{IndexBytes, Largest, SealedSegment, u32_of};
use crate::logger;
use crate::units::{Offset, Position, Timestamp, usize_of};

const INDEX_KINDS: [FileKind; 2] = [FileKind::Index, FileKind::TimeIndex];

/// The average read rate of the retries of a failed rebuild. Each attempt reads the whole segment,
/// so the pause before a retry is the segment's size divided by this rate.
const RETRY_BYTES_PER_MS: u64 = 4 << 10;

/// The check that is in progress.
#[derive(Debug)]
pub(super) struct RunningCheck {
    pub base: Offset,
    /// The files that are known to be wrong.
    wrong: Vec<FileKind>,
    phase: Phase,
}

/// The work that a check's next plan does.
#[derive(Debug)]
enum Phase {
    /// Reads a part of a sealed segment or of one of its indexes.
    Read(Check),
    /// Replaces both indexes of a sealed segment.
    Replace(IndexBytes),
    /// Removes the temporary files that a failed replacement has left.
    Undo,
    /// Writes the active segment's entries again, from memory.
    Rewrite,
}

impl PartitionLog {
    /// Returns the steps of the next plan of the check that [`PartitionLog::choose_check`] chose.
    pub(in crate::log) fn index_check_steps(&mut self) -> Steps {
        let running = self.index_checks.running.take().expect("it was just chosen");
        let base = running.base;
        let steps = match &running.phase {
            Phase::Read(check) => {
                let number = self.sealed_number_of_base(base).expect("it was just chosen");
                let read = check.next_read(&self.sealed[number]);
                self.read_file_steps(base, read)
            }
            Phase::Replace(index) => self.replace_index_steps(base, index),
            Phase::Undo => INDEX_KINDS.into_iter().map(|kind| self.undo_step(base, kind)).collect(),
            Phase::Rewrite => self.rewrite_steps(),
        };
        self.index_checks.running = Some(running);
        steps
    }

    /// Handles the result of a check's plan.
    pub(in crate::log) fn complete_index_check(
        &mut self,
        plan: Plan,
        result: Result<(), StepFailure>,
        now: Timestamp,
    ) -> CheckProgress {
        let steps_done = match &result {
            Ok(()) => plan.steps.len(),
            Err(failure) => failure.step,
        };
        self.close_later(opened(&plan.steps[..steps_done]));

        let running = self.index_checks.running.take().expect("it stays while it has a plan");
        let RunningCheck { base, mut wrong, phase } = *running;
        let result = result.map_err(|failure| failure.error);
        let mut progress = CheckProgress::default();
        let next_phase = match phase {
            Phase::Read(check) => {
                let read_result = result.map(|()| bytes_read(&plan));
                self.complete_check_read(base, &mut wrong, check, read_result, &mut progress)
            }
            Phase::Replace(index) => self.complete_replacement(base, &wrong, &index, result, now),
            Phase::Undo => None,
            Phase::Rewrite => {
                self.note_rewritten(base, &wrong, result);
                None
            }
        };
        if let Some(phase) = next_phase {
            self.index_checks.running = Some(Box::new(RunningCheck { base, wrong, phase }));
        }
        self.choose_check();

        progress.has_ended = !self.is_checking(base);
        if let Some(awaited_segment) = self.index_checks.retention_awaits
            && !self.is_checking(awaited_segment)
        {
            self.index_checks.retention_awaits = None;
            progress.repeats_retention = true;
        }
        progress
    }

    /// Keeps the running check if its segment still exists. Otherwise starts the first queued check
    /// that has work to do. Returns the base offset of the segment whose check is running.
    pub(in crate::log) fn choose_check(&mut self) -> Option<Offset> {
        if let Some(running) = &self.index_checks.running {
            let can_continue = match running.phase {
                Phase::Read(_) | Phase::Replace(_) => {
                    self.sealed_number_of_base(running.base).is_some()
                }
                Phase::Undo => true,
                Phase::Rewrite => running.base == self.active.base,
            };
            if can_continue {
                return Some(running.base);
            }
        }

        self.index_checks.running = None;
        while let Some((base, request)) = self.index_checks.queued.pop_first() {
            if let Some(phase) = self.first_phase(base, &request) {
                let running = RunningCheck { base, wrong: request.wrong, phase };
                self.index_checks.running = Some(Box::new(running));
                return Some(base);
            }
        }
        None
    }

    /// Returns the phase with which a check begins, or `None` if it is needless or impossible.
    fn first_phase(&self, base: Offset, request: &Request) -> Option<Phase> {
        if base == self.active.base {
            let has_entries = self.active.written_entries().iter().any(|bytes| !bytes.is_empty());
            let can_rewrite = has_entries && !self.active.awaits_index_files();
            return can_rewrite.then_some(Phase::Rewrite);
        }

        let segment = &self.sealed[self.sealed_number_of_base(base)?];
        // The files of a segment that is not yet synced are open, and may still be written to.
        if segment.unflushed.is_some() {
            return None;
        }
        if segment.trust.is_unread && !segment.trust.is_confirmed {
            Some(Phase::Read(Check::LastTime { compares_all: request.compares_all }))
        } else if request.compares_all {
            Some(Phase::Read(Check::OffsetIndex))
        } else if !segment.trust.is_confirmed {
            Some(Phase::Read(Check::LastEntries))
        } else {
            None
        }
    }

    fn read_file_steps(&mut self, base: Offset, read: ReadRequest) -> Steps {
        let ReadRequest { kind, at, length } = read;
        let file = self.new_file();
        let place = self.place_of(SegmentFile::new(base, kind));
        let mut steps = Steps::new();
        steps.push(Step::Open { file, place });
        if 0 < length {
            steps.push(Step::Read { file, at, bytes: BytesMut::zeroed(usize_of(length)) });
        }
        steps.push(Step::Close { file });
        steps
    }

    /// Returns the steps that replace both indexes of a sealed segment. The temporary files must
    /// not end in `.cleaned`, because such a leftover makes recovery undo a compaction's swap.
    fn replace_index_steps(&mut self, base: Offset, index: &IndexBytes) -> Steps {
        let mut steps = Steps::new();
        for (kind, bytes) in INDEX_KINDS.into_iter().zip([&index.offsets, &index.times]) {
            let name = SegmentFile::new(base, kind).to_string();
            steps.extend(self.replace_steps(&name, bytes.clone()));
        }
        // The directory needs no sync. If a power cut brings back an old file, a later check finds
        // that file to be wrong again.
        steps.retain(|step| !matches!(step, Step::SyncDirectory { .. }));
        steps
    }

    fn undo_step(&self, base: Offset, kind: FileKind) -> Step {
        let mut place = self.place_of(SegmentFile::new(base, kind));
        place.name = format!("{}{TEMPORARY_SUFFIX}", place.name).into();
        Step::Remove { place }
    }

    /// Returns the steps that overwrite the active segment's indexes in place. Appends may go on
    /// meanwhile, because they write the same bytes or later ones.
    fn rewrite_steps(&mut self) -> Steps {
        let contents = self.active.written_entries().map(Bytes::copy_from_slice);
        let mut steps = Steps::new();
        for (kind, bytes) in INDEX_KINDS.into_iter().zip(contents) {
            if bytes.is_empty() {
                continue;
            }
            let file = self.new_file();
            steps.extend([
                Step::Open { file, place: self.place_of(SegmentFile::new(self.active.base, kind)) },
                Step::Write { file, at: Position(0), parts: Parts::from_iter([bytes]) },
                Step::Close { file },
            ]);
        }
        steps
    }

    /// Passes the result of a read to the check. Returns the next phase, unless the check is over.
    fn complete_check_read(
        &mut self,
        base: Offset,
        wrong: &mut Vec<FileKind>,
        mut check: Check,
        read_result: Result<&[u8], DiskError>,
        progress: &mut CheckProgress,
    ) -> Option<Phase> {
        let number = self.sealed_number_of_base(base)?;
        let is_log = check.next_read(&self.sealed[number]).kind == FileKind::Log;
        let bytes = match read_result {
            Ok(bytes) => Some(bytes),
            // These errors are faults of the file, so the check goes on without the bytes.
            Err(DiskError::NotFound | DiskError::UnexpectedEnd | DiskError::Io(_)) => None,
            Err(DiskError::Denied(_)) if !is_log => None,
            Err(error) => {
                self.give_up_check(number, error, progress);
                return None;
            }
        };

        self.sealed[number].trust.failure = None;
        match check.take(bytes, &mut self.sealed[number], &self.config) {
            Some(outcome) => self.apply_check_outcome(number, outcome, wrong, progress),
            None => Some(Phase::Read(check)),
        }
    }

    /// Ends a check without a result. The next operation that needs the segment's check queues
    /// another one.
    fn give_up_check(&mut self, number: usize, error: DiskError, progress: &mut CheckProgress) {
        let partition = self.directory.display();
        let segment = &mut self.sealed[number];
        segment.trust.failure = Some(error);
        if !segment.trust.is_confirmed {
            self.index_checks.retention_awaits = None;
            progress.failure = Some(error);
        }
        logger::warn!(
            %partition, segment = %segment.base, %error,
            "cannot check a segment against its indexes; nothing is removed on their word"
        );
    }

    /// Updates a segment with the outcome of its check. Returns the phase that replaces the
    /// indexes, if one of them is wrong.
    fn apply_check_outcome(
        &mut self,
        number: usize,
        outcome: CheckOutcome,
        known_wrong: &mut Vec<FileKind>,
        progress: &mut CheckProgress,
    ) -> Option<Phase> {
        let segment = &mut self.sealed[number];
        let base = segment.base;
        let old_timestamp = segment.largest.timestamp;
        segment.trust.is_confirmed = true;
        segment.trust.is_compared |= !matches!(outcome, CheckOutcome::Confirmed);

        let mut next_phase = None;
        match outcome {
            CheckOutcome::Confirmed => {}
            CheckOutcome::Compared { largest, rebuilt, wrong } => {
                segment.largest = largest;
                segment.trust.is_unread = false;
                if known_wrong.is_empty() {
                    *known_wrong = wrong;
                }
                if !known_wrong.is_empty() {
                    next_phase = Some(Phase::Replace(rebuilt));
                }
            }
            CheckOutcome::Damaged { .. } if segment.trust.is_unread => {
                let finding = "is unusable, so neither its damaged segment nor later ones expire \
                               by time; stop the server and run `uringlog repair DIR --in-place`";
                self.note_mismatch(Mismatch::of_segment(base, FileKind::TimeIndex, finding));
            }
            // The index's timestamp stays, because it may be the only trace of a damaged batch.
            CheckOutcome::Damaged { newest } if newest <= old_timestamp => {}
            CheckOutcome::Damaged { newest } => {
                segment.largest = Largest { timestamp: newest, offset: base };
                segment.set_index_lengths(segment.index_bytes, 0);
                let finding = "disagrees with a segment that is damaged too, and is not used; stop \
                               the server and run `uringlog repair DIR --in-place`";
                self.note_mismatch(Mismatch::of_segment(base, FileKind::TimeIndex, finding));
            }
        }

        progress.has_corrected_timestamp = self.sealed[number].largest.timestamp != old_timestamp;
        next_phase
    }

    /// Handles the result of replacing a segment's indexes. After a failure, the segment is read
    /// without indexes, and the next phase removes the temporary files.
    fn complete_replacement(
        &mut self,
        base: Offset,
        wrong: &[FileKind],
        index: &IndexBytes,
        result: Result<(), DiskError>,
        now: Timestamp,
    ) -> Option<Phase> {
        // A segment before the log start may have been deleted without ever being synced.
        let log_start = self.cursors().log_start;
        let later_bases = self.sealed.iter().map(|segment| segment.base).chain([self.active.base]);
        if later_bases.filter(|later| base < *later).all(|later| log_start < later) {
            self.note_rewritten(base, wrong, result);
        }
        if let Some(number) = self.sealed_number_of_base(base) {
            // Any check that readers have queued meanwhile was about the old files.
            self.index_checks.queued.remove(&base);
            let segment = &mut self.sealed[number];
            match result {
                Ok(()) => {
                    let index_bytes = u32_of(index.offsets.len());
                    let time_index_bytes = u32_of(index.times.len());
                    segment.set_index_lengths(index_bytes, time_index_bytes);
                }
                Err(_) => segment.set_index_lengths(0, 0),
            }
            segment.trust.is_compared = result.is_err();

            segment.trust.rebuild_retry = None;
            let is_transient = result.is_err_and(DiskError::is_temporary);
            if is_transient && let Some(&kind) = wrong.last() {
                let pause_ms =
                    i64::try_from(segment.size.0 / RETRY_BYTES_PER_MS).unwrap_or(i64::MAX);
                let due = Timestamp(now.0.saturating_add(pause_ms));
                segment.trust.rebuild_retry = Some(RebuildRetry { kind, due });
            }
        }
        result.is_err().then_some(Phase::Undo)
    }

    /// Reports each wrong file, with the result of the attempt to rewrite it.
    fn note_rewritten(&mut self, base: Offset, wrong: &[FileKind], result: Result<(), DiskError>) {
        for &kind in wrong {
            let mismatch = match result {
                Ok(()) => Mismatch::rebuilt_index(base, kind),
                Err(error) => {
                    let finding = format!(
                        "disagrees with the segment's batches and is not used; rebuilding it \
                         failed: {error}"
                    );
                    Mismatch::of_segment(base, kind, &finding)
                }
            };
            self.note_mismatch(mismatch);
        }
    }
}

impl Mismatch {
    /// Describes an `.index` or `.timeindex` that was rebuilt.
    pub(in crate::log) fn rebuilt_index(base: Offset, kind: FileKind) -> Mismatch {
        Mismatch::of_segment(base, kind, "disagreed with the segment's batches and was rebuilt")
    }

    fn of_segment(base: Offset, kind: FileKind, finding: &str) -> Mismatch {
        Mismatch { file: SegmentFile::new(base, kind).to_string(), finding: finding.to_owned() }
    }
}

impl SealedSegment {
    /// Outdates the pages that readers have, and sets how many bytes of each index they may use.
    pub(in crate::log) fn set_index_lengths(&mut self, index_bytes: u32, time_index_bytes: u32) {
        self.index_bytes = index_bytes;
        self.time_index_bytes = time_index_bytes;
        self.indexes = None;
        self.trust.index_version = self.trust.index_version.wrapping_add(1);
    }
}

/// Returns the buffer of a plan's read step, or no bytes if the plan has no such step.
fn bytes_read(plan: &Plan) -> &[u8] {
    let buffer = plan.steps.iter().find_map(|step| match step {
        Step::Read { bytes, .. } => Some(&bytes[..]),
        _ => None,
    });
    buffer.unwrap_or_default()
}
