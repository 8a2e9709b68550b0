//! The plans of index checks. Each opens and closes its own files, so a check can be dropped
//! between any two. No failure of one takes the log out of service.
//!
//! They go before the slices of a round, so no segment is swapped during its check. A confirmation
//! only reads, and so works on a full disk.

use bytes::{Bytes, BytesMut};

use super::Request;
use super::check::{Check, CheckOutcome};
use crate::disk::plan::{Parts, Steps};
use crate::disk::{DiskError, Plan, Step, StepFailure};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::clean::CleanError;
use crate::log::complete::Completed;
use crate::log::housekeeping::TEMPORARY_SUFFIX;
use crate::log::locate::opened;
use crate::log::mismatches::Mismatch;
use crate::log::partition::PartitionLog;
use crate::log::segment::{IndexBytes, Largest, SealedSegment, u32_of};
use crate::logger;
use crate::units::{Offset, Position, Timestamp, usize_of};

const KINDS: [FileKind; 2] = [FileKind::Index, FileKind::TimeIndex];

/// Each attempt at a rebuild reads the whole segment, so attempts are spaced to keep to this rate.
const RETRY_BYTES_PER_MS: u64 = 4 << 10;

/// The check that has the lane.
#[derive(Debug)]
pub(super) struct Running {
    pub base: Offset,
    /// Files that are known to be wrong.
    wrong: Vec<FileKind>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Read(Check),
    /// Replaces both files of a sealed segment.
    Replace(IndexBytes),
    /// Removes what a failed replacement has left.
    Undo,
    /// Writes the active segment's entries again, from memory.
    Rewrite,
}

impl PartitionLog {
    /// The next plan of the checks, if any is wanted.
    pub(in crate::log) fn index_check_steps(&mut self) -> Option<Steps> {
        self.choose_check();
        // A swap that found no room has left the files under other names.
        if self.is_swapping(self.index_checks.running.as_ref()?.base) {
            return None;
        }
        let running = self.index_checks.running.take()?;
        let base = running.base;
        let steps = match &running.phase {
            Phase::Read(check) => {
                let number = self.sealed_number(base).expect("it was just chosen");
                let (kind, at, length) = check.wanted(&self.sealed[number]);
                self.read_file_steps(SegmentFile::new(base, kind), at, length)
            }
            Phase::Replace(index) => self.replace_index_steps(base, index),
            Phase::Undo => KINDS.into_iter().map(|kind| self.undo_step(base, kind)).collect(),
            Phase::Rewrite => self.rewrite_steps(),
        };
        self.index_checks.running = Some(running);
        Some(steps)
    }

    /// A plan of a check is over. A retention pass that has waited for it is repeated.
    pub(in crate::log) fn complete_index_check(
        &mut self,
        plan: Plan,
        result: Result<(), StepFailure>,
        now: Timestamp,
    ) -> Completed {
        let done = result.map_or_else(|failure| failure.step, |()| plan.steps.len());
        self.housekeeping.close_later(opened(&plan.steps[..done]));
        let running = self.index_checks.running.take().expect("it stays while it has a plan");
        let Running { base, mut wrong, phase } = *running;
        let result = result.map_err(|failure| failure.error);
        let next = match phase {
            Phase::Read(check) => self.take_read(base, &mut wrong, check, result.map(|()| &plan)),
            Phase::Replace(index) => self.replaced(base, &wrong, &index, result, now),
            Phase::Undo => None,
            Phase::Rewrite => {
                self.note_rewritten(base, &wrong, result);
                None
            }
        };
        self.index_checks.running = next.map(|phase| Box::new(Running { base, wrong, phase }));
        self.choose_check();
        let has_checked = !self.is_checking(base);
        let is_due = self.index_checks.retention_awaits.is_some_and(|it| !self.is_checking(it));
        if is_due {
            self.index_checks.retention_awaits = None;
        }
        Completed {
            has_checked,
            retained: is_due.then(|| self.retain(now)),
            ..Completed::default()
        }
    }

    /// Leaves a check running whose segment is still there, if any such is wanted.
    fn choose_check(&mut self) {
        let is_possible = |it: &Running| match it.phase {
            Phase::Read(_) | Phase::Replace(_) => self.sealed_number(it.base).is_some(),
            Phase::Undo => true,
            Phase::Rewrite => it.base == self.active.base,
        };
        if self.index_checks.running.as_deref().is_some_and(is_possible) {
            return;
        }
        self.index_checks.running = None;
        while let Some((base, request)) = self.index_checks.wanted.pop_first() {
            if let Some(phase) = self.first_phase(base, &request) {
                let running = Running { base, wrong: request.wrong, phase };
                self.index_checks.running = Some(Box::new(running));
                return;
            }
        }
    }

    fn first_phase(&self, base: Offset, request: &Request) -> Option<Phase> {
        if base == self.active.base {
            let has_entries = self.active.written_entries().iter().any(|it| !it.is_empty());
            return (has_entries && !self.active.awaits_index_files()).then_some(Phase::Rewrite);
        }
        // The files of one that isn't flushed are open, and may still be written to.
        let segment =
            Some(&self.sealed[self.sealed_number(base)?]).filter(|it| it.unflushed.is_none())?;
        if segment.trust.is_unread && !segment.trust.is_confirmed {
            return Some(Phase::Read(Check::LastTime { compares_all: request.compares_all }));
        }
        match request.compares_all {
            true => Some(Phase::Read(Check::OffsetIndex)),
            false => (!segment.trust.is_confirmed).then_some(Phase::Read(Check::LastEntries)),
        }
    }

    fn read_file_steps(&mut self, name: SegmentFile, at: Position, length: u64) -> Steps {
        let file = self.new_file();
        let place = self.place_of(name);
        let mut steps = Steps::from_iter([Step::Open { file, place }]);
        if 0 < length {
            steps.push(Step::Read { file, at, bytes: BytesMut::zeroed(usize_of(length)) });
        }
        steps.push(Step::Close { file });
        steps
    }

    /// Not by way of `.cleaned`: such a leftover makes recovery undo a compaction's swap.
    fn replace_index_steps(&mut self, base: Offset, index: &IndexBytes) -> Steps {
        let mut steps = Steps::new();
        for (kind, bytes) in KINDS.into_iter().zip([&index.offsets, &index.times]) {
            let name = SegmentFile::new(base, kind).to_string();
            steps.extend(self.replace_steps(&name, bytes.clone()));
        }
        // An old file that a power cut brings back is found to be wrong again.
        steps.retain(|step| !matches!(step, Step::SyncDirectory { .. }));
        steps
    }

    fn undo_step(&self, base: Offset, kind: FileKind) -> Step {
        let mut place = self.place_of(SegmentFile::new(base, kind));
        place.name = format!("{}{TEMPORARY_SUFFIX}", place.name).into();
        Step::Remove { place }
    }

    /// In place. Appends go on meanwhile: they write the same bytes or later ones.
    fn rewrite_steps(&mut self) -> Steps {
        let written = self.active.written_entries().map(Bytes::copy_from_slice);
        let mut steps = Steps::new();
        for (kind, bytes) in KINDS.into_iter().zip(written).filter(|it| !it.1.is_empty()) {
            let file = self.new_file();
            steps.extend([
                Step::Open { file, place: self.place_of(SegmentFile::new(self.active.base, kind)) },
                Step::Write { file, at: Position(0), parts: Parts::from_iter([bytes]) },
                Step::Close { file },
            ]);
        }
        steps
    }

    fn take_read(
        &mut self,
        base: Offset,
        wrong: &mut Vec<FileKind>,
        mut check: Check,
        read: Result<&Plan, DiskError>,
    ) -> Option<Phase> {
        let number = self.sealed_number(base)?;
        let is_log = check.wanted(&self.sealed[number]).0 == FileKind::Log;
        let bytes = match read {
            Ok(plan) => Some(bytes_read(plan)),
            Err(DiskError::NotFound | DiskError::UnexpectedEnd | DiskError::Io(_)) => None,
            Err(DiskError::Denied(_)) if !is_log => None,
            Err(error) => {
                self.give_up_check(number, error);
                return None;
            }
        };
        self.sealed[number].trust.failure = None;
        match check.take(bytes, &mut self.sealed[number], &self.config) {
            Some(outcome) => self.take_outcome(number, outcome, wrong),
            None => Some(Phase::Read(check)),
        }
    }

    /// Whoever needs the segment asks again later.
    fn give_up_check(&mut self, number: usize, error: DiskError) {
        let partition = self.directory.display();
        let segment = &mut self.sealed[number];
        segment.trust.failure = Some(error);
        if !segment.trust.is_confirmed {
            self.index_checks.retention_awaits = None;
            self.cleaning.fail(CleanError::Disk(error));
        }
        logger::warn!(
            %partition, segment = %segment.base, %error,
            "cannot check a segment against its indexes; nothing is removed on their word"
        );
    }

    fn take_outcome(
        &mut self,
        number: usize,
        outcome: CheckOutcome,
        known_wrong: &mut Vec<FileKind>,
    ) -> Option<Phase> {
        let segment = &mut self.sealed[number];
        let base = segment.base;
        let before = segment.largest.timestamp;
        segment.trust.is_confirmed = true;
        segment.trust.is_compared |= !matches!(outcome, CheckOutcome::Confirmed);
        let mut next = None;
        match outcome {
            CheckOutcome::Confirmed => {}
            CheckOutcome::Compared { largest, rebuilt, wrong } => {
                segment.largest = largest;
                segment.trust.is_unread = false;
                if known_wrong.is_empty() {
                    *known_wrong = wrong;
                }
                next = (!known_wrong.is_empty()).then_some(Phase::Replace(rebuilt));
            }
            CheckOutcome::Damaged { .. } if segment.trust.is_unread => {
                let finding = "is unusable, so neither its damaged segment nor later ones expire \
                               by time; stop the server and run `uringlog repair`";
                self.note_mismatch(Mismatch::of_segment(base, FileKind::TimeIndex, finding));
            }
            // The index may be all that still knows the time of a damaged batch.
            CheckOutcome::Damaged { newest } if newest <= before => {}
            CheckOutcome::Damaged { newest } => {
                segment.largest = Largest { timestamp: newest, offset: base };
                segment.use_indexes(segment.index_bytes, 0);
                let finding = "disagrees with a segment that is damaged too, and is not used; stop \
                               the server and run `uringlog repair`";
                self.note_mismatch(Mismatch::of_segment(base, FileKind::TimeIndex, finding));
            }
        }
        if self.sealed[number].largest.timestamp != before {
            self.cleaning.abort();
        }
        next
    }

    fn replaced(
        &mut self,
        base: Offset,
        wrong: &[FileKind],
        index: &IndexBytes,
        result: Result<(), DiskError>,
        now: Timestamp,
    ) -> Option<Phase> {
        self.note_rewritten(base, wrong, result);
        if let Some(number) = self.sealed_number(base) {
            // Readers have met the old files meanwhile.
            self.index_checks.wanted.remove(&base);
            let segment = &mut self.sealed[number];
            match result {
                Ok(()) => {
                    segment.use_indexes(u32_of(index.offsets.len()), u32_of(index.times.len()))
                }
                Err(_) => segment.use_indexes(0, 0),
            }
            let may_pass = result.is_err_and(|error| CleanError::Disk(error).is_passing());
            let pause_ms = i64::try_from(segment.size.0 / RETRY_BYTES_PER_MS).unwrap_or(i64::MAX);
            let retry_at = Timestamp(now.0.saturating_add(pause_ms));
            segment.trust.unwritten = wrong.last().map(|it| (*it, retry_at)).filter(|_| may_pass);
            segment.trust.is_compared = result.is_err();
        }
        result.is_err().then_some(Phase::Undo)
    }

    fn note_rewritten(&mut self, base: Offset, wrong: &[FileKind], result: Result<(), DiskError>) {
        for kind in wrong {
            self.note_mismatch(match result {
                Ok(()) => Mismatch::rebuilt_index(base, *kind),
                Err(error) => {
                    let finding = format!(
                        "disagrees with the segment's batches and is not used; rebuilding it \
                         failed: {error}"
                    );
                    Mismatch::of_segment(base, *kind, &finding)
                }
            });
        }
    }
}

impl Mismatch {
    /// An `.index` or `.timeindex` that has been written anew.
    pub(in crate::log) fn rebuilt_index(base: Offset, kind: FileKind) -> Mismatch {
        Mismatch::of_segment(base, kind, "disagreed with the segment's batches and was rebuilt")
    }

    fn of_segment(base: Offset, kind: FileKind, finding: &str) -> Mismatch {
        Mismatch { file: SegmentFile::new(base, kind).to_string(), finding: finding.to_owned() }
    }
}

impl SealedSegment {
    /// The next read loads so many bytes of each index.
    fn use_indexes(&mut self, index_bytes: u32, time_index_bytes: u32) {
        self.index_bytes = index_bytes;
        self.time_index_bytes = time_index_bytes;
        self.loaded = None;
        self.trust.is_load_stale = self.is_loading;
    }
}

fn bytes_read(plan: &Plan) -> &[u8] {
    let read = plan.steps.iter().find_map(|step| match step {
        Step::Read { bytes, .. } => Some(&bytes[..]),
        _ => None,
    });
    read.unwrap_or_default()
}
