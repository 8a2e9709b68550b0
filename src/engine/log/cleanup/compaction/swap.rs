//! Replaces a group of segments with their cleaned copy.
//!
//! The files of a new segment have the suffix `.cleaned` until they are complete and durable. Then
//! one plan, the *swap*, replaces the old segments with the new one (`LocalLog#replaceSegments`). A
//! crash at any step leaves either the old segments or a swap that recovery can finish:
//!
//! 1. Every new file is renamed to `.swap`, and the directory is synced. Recovery undoes a swap
//!    that has not reached this point, and finishes one that has.
//! 2. Every old file is renamed to `.deleted`, and the directory is synced.
//! 3. The new files lose the suffix `.swap`, and the directory is synced.
//!
//! During the swap nobody may open one of these segments by name. Readers that have the old files
//! open can continue, because those files are unlinked after the same delay as in any deletion.
//!
//! A swap that runs out of space or descriptors is *interrupted*: its remaining steps run later.
//! After a crash, `recovery/directory` finishes or undoes the swap.

use std::ops::Range;

use super::jobs::OUTPUT_KINDS;
use super::output::Output;
use super::round::{InputSegment, Phase, Round};
use crate::disk::plan::Steps;
use crate::disk::{Step, StepFailure};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::partition::PartitionLog;
use crate::log::segments::index_check::IndexTrust;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::segment::{Extras, SealedSegment, u32_of};
use crate::log::state::{Cause, FileName, LogState};
use crate::units::{Offset, Timestamp};

impl PartitionLog {
    /// The record of the commit journal that holds up the round's swap, if any. The swap can begin
    /// once a replay of the journal would start after this record.
    pub fn awaited_record(&self) -> Option<u64> {
        let round = self.cleaning.round.as_ref()?;
        let waits_for_swap = round.phase == Phase::Swap && !round.is_swapping;
        if !waits_for_swap {
            return None;
        }
        self.segments_of_group(round)
            .filter_map(|segment| segment.last_record)
            .filter(|&record| self.journal_records.is_needed(record))
            .max()
    }

    /// Whether a swap has renamed some of its files, and now waits for space or descriptors.
    pub fn is_swap_interrupted(&self) -> bool {
        self.cleaning.swap_rest.is_some()
    }

    /// Whether a swap or a truncation may be replacing this segment's files, so that they must not
    /// be opened by name.
    pub(in crate::log) fn is_swapping(&self, segment: Offset) -> bool {
        self.is_paused()
            || self.cleaning.round.as_ref().is_some_and(|round| round.is_swapping(segment))
    }

    /// Returns the first segment from `base` on that is *at rest*: its file is complete, is on the
    /// device, and has its final name.
    pub fn resting_segment(&self, base: Offset) -> Option<SegmentInfo> {
        if matches!(self.state, LogState::Offline(_)) {
            return None;
        }
        let first = self.sealed.partition_point(|sealed| sealed.base < base);
        self.sealed
            .range(first..)
            .find(|sealed| sealed.unflushed.is_none() && !self.is_swapping(sealed.base))
            .map(|sealed| sealed.info())
    }

    /// Plans the swap that the module comment describes. Returns `None` if the swap must wait.
    pub(super) fn swap_steps(&self, round: &mut Round) -> Option<Steps> {
        if self.is_swap_blocked(round) {
            return None;
        }
        round.is_swapping = true;
        let output = round.output.as_ref().expect("a group is written");
        let sync_directory = || Step::SyncDirectory { directory: self.directory.clone() };

        let mut steps = self.rename_output_steps(output, Suffix::Cleaned, Suffix::Swap);
        steps.push(sync_directory());

        for segment in self.segments_of_group(round) {
            let without_snapshot = Extras { snapshot: false, ..segment.extras };
            steps.extend(self.deleted_steps(segment.base, without_snapshot));
        }
        steps.push(sync_directory());

        steps.extend(self.rename_output_steps(output, Suffix::Swap, Suffix::None));
        steps.push(sync_directory());

        // The new segment inherits the producer snapshot at its base. The others are deleted.
        for segment in self.segments_of_group(round) {
            if segment.extras.snapshot && segment.base != output.base {
                let snapshot = SegmentFile::new(segment.base, FileKind::Snapshot);
                let from = self.place_of(snapshot);
                let to = self.place_of(snapshot.with(Suffix::Deleted));
                steps.push(Step::Rename { from, to });
            }
        }
        Some(steps)
    }

    /// Replaces the group's segments in memory, now that their files are swapped, and moves on to
    /// the next group. Returns the offsets that the new segment covers.
    pub(super) fn complete_swap(&mut self, round: &mut Round, now: Timestamp) -> Range<Offset> {
        round.is_swapping = false;
        let group = std::mem::take(&mut round.group);
        let output = round.output.take().expect("a group is written");
        let last_input = group.last().expect("a group has a segment");
        let offsets = output.base..last_input.next_base;

        self.aborted.retain(|transaction| !offsets.contains(&transaction.last_offset));
        let insert_at =
            self.aborted.partition_point(|transaction| transaction.last_offset < offsets.start);
        self.aborted.splice(insert_at..insert_at, output.aborted.iter().copied());

        let old_indexes = self.sealed_with_bases_in(offsets.clone());
        let first_index = old_indexes.start;
        let has_snapshot = self.sealed[first_index].extras.snapshot;
        let old_segments: Vec<SealedSegment> = self.sealed.drain(old_indexes).collect();
        let new_segment = cleaned_segment(output, last_input, has_snapshot);
        self.sealed.insert(first_index, new_segment);
        self.boundaries.move_past_replaced(offsets.clone());

        for mut segment in old_segments {
            if segment.base == offsets.start {
                // The new segment has inherited this snapshot.
                segment.extras.snapshot = false;
            }
            self.unlink_later(segment, now);
        }

        if round.end.is_none() {
            self.begin_next_group_or_end(round);
        }
        offsets
    }

    /// Whether the swap must wait: a backup is opening the log's files, an old segment is being
    /// loaded, or a replay of the commit journal would still write into an old segment.
    fn is_swap_blocked(&self, round: &Round) -> bool {
        if self.deletions.are_names_frozen {
            return true;
        }
        self.segments_of_group(round).any(|segment| {
            segment.is_loading
                || segment.last_record.is_some_and(|record| self.journal_records.is_needed(record))
        })
    }

    /// Plans to change the suffix of each file of the new segment.
    fn rename_output_steps(&self, output: &Output, from: Suffix, to: Suffix) -> Steps {
        let mut steps = Steps::new();
        for kind in OUTPUT_KINDS {
            if kind == FileKind::TxnIndex && output.aborted.is_empty() {
                continue;
            }
            steps.push(Step::Rename {
                from: self.suffixed_place(output.base, kind, from),
                to: self.suffixed_place(output.base, kind, to),
            });
        }
        steps
    }

    /// The log's segments that belong to the round's current group.
    fn segments_of_group<'a>(
        &'a self,
        round: &'a Round,
    ) -> impl Iterator<Item = &'a SealedSegment> {
        let start = round.group.first().map_or(Offset(0), |first| first.base);
        let end = round.group.last().map_or(Offset(0), |last| last.next_base);
        self.sealed.range(self.sealed_with_bases_in(start..end)).filter(|segment| {
            round.group.binary_search_by_key(&segment.base, |input| input.base).is_ok()
        })
    }

    /// The indexes in `self.sealed` of the segments whose base offsets lie in `offsets`.
    fn sealed_with_bases_in(&self, offsets: Range<Offset>) -> Range<usize> {
        let start = self.sealed.partition_point(|segment| segment.base < offsets.start);
        let end = self.sealed.partition_point(|segment| segment.base < offsets.end);
        start..end
    }
}

/// Turns a rename to `.deleted` into an unlink, and leaves other steps alone. The longer name may
/// need a new block of the directory, whereas an unlink needs no space.
pub(super) fn delete_by_unlinking(step: Step) -> Step {
    match step {
        Step::Rename { from, to } if to.name.ends_with(Suffix::Deleted.as_str()) => {
            Step::Remove { place: from }
        }
        other => other,
    }
}

/// A failed swap takes the log offline, because only recovery can tell which files were renamed.
/// Recovery then finishes or undoes the swap.
pub(super) fn state_after_failed_swap(failed_step: &Step, failure: StepFailure) -> LogState {
    let file = FileName::Other;
    let error = failure.error;
    let cause = match failed_step {
        Step::SyncDirectory { .. } => Cause::Sync { file, error },
        _ => Cause::Write { file, error },
    };
    LogState::Offline(cause)
}

/// Describes the segment that a round has written, synced and swapped in. It has the end and
/// the modification time of the last segment that it replaces.
fn cleaned_segment(output: Output, last_input: &InputSegment, has_snapshot: bool) -> SealedSegment {
    SealedSegment {
        base: output.base,
        next_base: last_input.next_base,
        size: output.size,
        largest: output.largest,
        trust: IndexTrust::confirmed(),
        first_timestamp: Some(output.first_timestamp.unwrap_or(Timestamp::NONE)),
        modified_ms: last_input.modified_ms,
        index_bytes: u32_of(output.index.offsets.len()),
        time_index_bytes: u32_of(output.index.times.len()),
        extras: Extras { snapshot: has_snapshot, txn_index: !output.aborted.is_empty() },
        log: None,
        unflushed: None,
        is_seal_complete: true,
        is_log_durable: true,
        last_record: None,
        earlier_log: None,
        is_loading: false,
        indexes: None,
    }
}
