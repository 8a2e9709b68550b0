//! Recovers a replica. Its log must be a prefix of the leader's, so nothing after damage or a hole
//! is kept, and no marker, segment or epoch is invented.
//!
//! The examination of the segments fails at the first damage or hole. The log is then truncated
//! there and recovered again.

use std::collections::BTreeMap;
use std::ops::Range;

use super::cut_files::Cut;
use super::directory::ListedSegment;
use super::files::Files;
use super::repair::{Broken, RepairOutcome};
use super::report::{OpenError, RecoveryReport, Truncated};
use super::search::Search;
use super::segments::Examination;
use super::walk::{HEADER_WINDOW_BYTES, Window};
use super::{Opening, Recovery};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::config::Durability;
use crate::log::partition::PartitionLog;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::segments::segment::relative;
use crate::units::{Offset, Position};

/// The state of a replica that its recovery needs in addition to an [`Opening`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaOpening {
    /// The high watermark from `replication-offset-checkpoint`. It is clamped to the log's offsets.
    pub high_watermark: Offset,
    /// Whether no other replica is known to have these records. If so, opening fails where it would
    /// have to truncate records because of damage.
    pub is_last_copy: bool,
    /// Whether this process has served the log before, so that responses may still use its files.
    pub has_readers: bool,
    /// The offset up to which the cleaner has compacted the log. Gaps before that offset are
    /// harmless, whatever the cleanup policy is now.
    pub first_dirty: Option<Offset>,
}

impl ReplicaOpening {
    /// Returns the state for a server's start, when lost records can be fetched from other
    /// replicas.
    pub fn new(high_watermark: Offset) -> ReplicaOpening {
        ReplicaOpening {
            high_watermark,
            is_last_copy: false,
            has_readers: false,
            first_dirty: None,
        }
    }

    /// Returns the state for a resume or a truncation. The replica may be in the ISR, so recovery
    /// must not drop any of its records.
    pub(super) fn in_service(
        high_watermark: Offset,
        first_dirty: Option<Offset>,
    ) -> ReplicaOpening {
        ReplicaOpening { high_watermark, is_last_copy: true, has_readers: true, first_dirty }
    }
}

impl Recovery<'_> {
    /// Recovers a replica, truncating it at damage until no damage is left. Fails with
    /// [`OpenError::Unusable`] instead if the replica is the last copy.
    pub(super) fn run_replica(
        self,
        files: &mut Files<'_>,
        replica: ReplicaOpening,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let Recovery { spec, mut opening, now, parameters, points } = self;
        opening.leader_epoch_bump = false;
        let mut points = points.to_vec();
        // This has the place of the latest truncation, and the bytes that all of them removed.
        let mut cut_at_damage: Option<Truncated> = None;

        let (mut log, report) = loop {
            let recovery =
                Recovery { spec: spec.clone(), opening, now, parameters, points: &points };
            let outcome = recovery.run_deferring_sync(files);
            let cut = match files.damage.take() {
                Some(cut) if !replica.is_last_copy => cut,
                _ => break outcome?,
            };

            let mut truncated = match cut.apply(files, replica.has_readers) {
                Ok(truncated) => truncated,
                Err(error) => {
                    files.abandon();
                    return Err(error);
                }
            };
            if let Some(earlier) = cut_at_damage {
                truncated.bytes += earlier.bytes;
            }
            cut_at_damage = Some(truncated);
            points.retain(|point| point.next <= cut.end.offset);
            opening = opening.after_truncation_at(cut.end.offset);
        };

        // Appends do not wait for the epochs' file, so a crash may leave it stale (KAFKA-16541).
        log.confirm_epochs(files.disk);
        Ok((log, RecoveryReport { cut_at_damage, ..report }))
    }
}

impl Opening {
    /// Returns the state that holds after the log was truncated at `end`.
    fn after_truncation_at(self, end: Offset) -> Opening {
        let recovery_point =
            if self.clean { Some(end) } else { self.recovery_point.map(|point| point.min(end)) };
        Opening { clean: false, recovery_point, ..self }
    }
}

impl Examination<'_, '_> {
    /// Removes the segments before the log start. They may never have been flushed, and damage in
    /// them must not truncate the rest of the log.
    pub(super) fn remove_before_log_start(
        &mut self,
        pending: &mut BTreeMap<Offset, ListedSegment>,
    ) -> Result<(), OpenError> {
        while pending.keys().nth(1).is_some_and(|second_base| *second_base <= self.log_start) {
            let (base, segment) = pending.pop_first().expect("there are two");
            self.remove_segment(base, segment)?;
        }
        Ok(())
    }

    /// Whether the batches of an otherwise trusted segment reach the next segment. Unless a durable
    /// point covers the segment, the headers from its last index entry on are read.
    pub(super) fn reaches_next_segment(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: ListedSegment,
    ) -> Result<bool, OpenError> {
        if self.is_covered_by_point(base) {
            return Ok(true);
        }
        let mut at = self.last_indexed_position(base, segment)?;
        let mut end_offset = if at == Position(0) { Some(base) } else { None };
        let file = self.files.open(&SegmentFile::new(base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, segment.log_bytes);
        while at < window.length
            && let Some(header) = window.header_at(self.files, at, HEADER_WINDOW_BYTES)?
        {
            at += header.size;
            end_offset = header.last_offset().map(|last| Offset(last.0 + 1));
        }
        self.files.close(file)?;

        let may_have_gap = self.is_compacted_before(next_base);
        let reaches_next_base =
            end_offset.is_some_and(|end| end == next_base || (may_have_gap && end < next_base));
        Ok(at == window.length && reaches_next_base)
    }

    /// Repairs a replica's segment, as [`Examination::repair`] does for a standalone log. Truncates
    /// only a torn tail, or bytes that hold no offset of the log. Any other damage fails the
    /// examination.
    pub(super) fn repair_replica(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        replica: ReplicaOpening,
    ) -> Result<RepairOutcome, OpenError> {
        let Broken { base, next_base, segment, walked, .. } = *broken;
        let cut = Cut { segment: base, end: Boundary { at: walked.end, offset: walked.next } };
        let has_all_offsets = walked.next == self.limit || next_base == Some(walked.next);

        // If all bytes are valid, records may still be missing before the next segment.
        if walked.end == window.length {
            let is_hole = !has_all_offsets
                && next_base.is_some_and(|next_base| self.is_hole(walked.next..next_base, broken));
            if is_hole {
                return Err(self.fail_at_damage(cut));
            }
            return Ok(RepairOutcome::Kept);
        }

        if has_all_offsets {
            self.announce_truncation(base, segment)?;
            return self.truncate_segment(broken, window);
        }

        let is_sealed = next_base.is_some();
        if is_sealed || !self.is_torn_tail(broken, window, replica)? {
            return Err(self.fail_at_damage(cut));
        }
        self.announce_truncation(base, segment)?;
        // `is_torn_tail` accepts an intact batch with wrong offsets only if it was never synced.
        let has_misfit = false;
        self.truncate_tail(broken, window, has_misfit)
    }

    /// Whether the offsets that are missing before the next segment are lost records.
    fn is_hole(&self, gap: Range<Offset>, broken: &Broken<'_>) -> bool {
        if broken.segment.is_emptied() {
            return true;
        }

        // A replica that has copied a compacted log has gaps, although its cleaner never ran.
        let has_cleaner_never_run = self.replica.is_some_and(|state| state.first_dirty.is_none());
        let is_copy_of_compacted = broken.walked.has_gaps && has_cleaner_never_run;
        let is_compacted = self.is_compacted_before(gap.end) || is_copy_of_compacted;
        // Compaction leaves harmless gaps, but in the page-cache mode a power cut leaves gaps too.
        let is_durable = self.config.durability() == Durability::Device || gap.end <= self.synced;
        if is_compacted && is_durable {
            return false;
        }

        // Any other gap is a loss, unless it is too wide for an index's relative offsets. An append
        // leaves a gap only where the leader's log has such a wide one.
        relative(gap.start, gap.end).is_some()
    }

    /// Whether compaction may have removed records before `offset`.
    fn is_compacted_before(&self, offset: Offset) -> bool {
        let first_dirty = self.replica.and_then(|replica| replica.first_dirty);
        self.config.cleanup_policy.compact || first_dirty.is_some_and(|dirty| offset <= dirty)
    }

    /// Whether the rest of the last segment is a torn tail that may be truncated in place.
    fn is_torn_tail(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        replica: ReplicaOpening,
    ) -> Result<bool, OpenError> {
        let walked = broken.walked;
        if replica.has_readers {
            return window.is_empty_from(self.files, walked.end);
        }

        let search = Search {
            base: broken.base,
            next: walked.next,
            limit: broken.limit,
            from: walked.end,
            unpacked_max: self.config.decompressed_bytes_max,
        };
        let following = search.run(self.files, window)?;
        if let Some((batch_at, _)) = following.batch {
            return self.is_unsynced_hole(broken, window, batch_at);
        }
        let was_unsynced = self.synced <= walked.next;
        Ok(!following.has_misfit || was_unsynced)
    }

    /// Records where [`Recovery::run_replica`] must truncate, and returns the error that ends the
    /// examination.
    fn fail_at_damage(&mut self, cut: Cut) -> OpenError {
        self.files.damage = Some(cut);
        let name = SegmentFile::new(cut.segment, FileKind::Log).to_string();
        let why = "is damaged or lacks records, and no other replica is known to have what follows";
        OpenError::Unusable { name, why }
    }
}
