//! Recovers a replica. Its log must be a prefix of the leader's, so nothing after damage or a hole
//! is kept, and no marker, segment or epoch is invented.
//!
//! The examination of the segments fails at the first damage or hole. The log is then truncated
//! there and recovered again.

use std::collections::BTreeMap;
use std::ops::Range;

use super::cut::Cut;
use super::directory::Seen;
use super::files::Files;
use super::repair::{Broken, Left};
use super::report::{OpenError, RecoveryReport, Truncated};
use super::search::Search;
use super::segments::Examination;
use super::walk::{HEADER_WINDOW_BYTES, Window};
use super::{Opening, Recovery};
use crate::format::index::{self, OFFSET_ENTRY_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::config::Durability;
use crate::log::corrupt_ranges::Boundary;
use crate::log::partition::PartitionLog;
use crate::log::segment::relative;
use crate::units::{Offset, Position, u64_of};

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
    /// How far the cleaner has come. Gaps before that are harmless, whatever the policy is now.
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
    /// must not drop records from it.
    pub(super) fn in_service(
        high_watermark: Offset,
        first_dirty: Option<Offset>,
    ) -> ReplicaOpening {
        ReplicaOpening { high_watermark, is_last_copy: true, has_readers: true, first_dirty }
    }
}

impl Recovery<'_> {
    /// Recovers a replica, truncating it at damage until none is left. Fails with
    /// [`OpenError::Unusable`] instead if the replica is the last copy.
    pub(super) fn run_replica(
        self,
        files: &mut Files<'_>,
        replica: ReplicaOpening,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let Recovery { spec, mut how, now, start, points } = self;
        let mut points = points.to_vec();
        let mut removed = None::<Truncated>;
        how.leader_epoch_bump = false;
        let (mut log, report) = loop {
            let recovery = Recovery { spec: spec.clone(), how, now, start, points: &points };
            let opened = recovery.run_deferring(files);
            let Some(cut) = files.damage.take().filter(|_| !replica.is_last_copy) else {
                break opened?;
            };
            let cut_off = cut.apply(files, replica.has_readers);
            let cut_off = cut_off.inspect_err(|_| files.abandon())?;
            let bytes = cut_off.bytes + removed.map(|it| it.bytes).unwrap_or_default();
            removed = Some(Truncated { bytes, ..cut_off });
            points.retain(|it| it.next <= cut.end.offset);
            how = how.before(cut.end.offset);
        };
        // Appends do not wait for the epochs' file, so a crash may leave it stale (KAFKA-16541).
        log.confirm_epochs(files.disk);
        Ok((log, RecoveryReport { cut_at_damage: removed, ..report }))
    }
}

impl Opening {
    /// Returns the state that holds after the log was truncated at `end`.
    fn before(self, end: Offset) -> Opening {
        let durable = if self.clean { Some(end) } else { self.recovery_point };
        Opening { clean: false, recovery_point: durable.map(|it| it.min(end)), ..self }
    }
}

impl Examination<'_, '_> {
    /// Removes the segments before the log start. They may never have been flushed, and damage in
    /// them must not truncate the rest of the log.
    pub(super) fn remove_unreadable(
        &mut self,
        seen: &mut BTreeMap<Offset, Seen>,
    ) -> Result<(), OpenError> {
        while seen.keys().nth(1).is_some_and(|next_base| *next_base <= self.log_start) {
            let (base, segment) = seen.pop_first().expect("there are two");
            self.remove_segment(base, segment)?;
        }
        Ok(())
    }

    /// Whether the batches of an otherwise trusted segment reach the next segment. Unless a durable
    /// point covers the segment, the headers from its last index entry on are read.
    pub(super) fn is_continued(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: Seen,
    ) -> Result<bool, OpenError> {
        if self.is_covered(base) {
            return Ok(true);
        }
        let name = |kind| SegmentFile::new(base, kind).to_string();
        let indexed = segment.index_bytes.map_or(0, |it| it.0);
        let length = indexed.min(u64_of(OFFSET_ENTRY_BYTES));
        let entry = self.files.read_range(&name(FileKind::Index), indexed - length, length)?;
        let at = index::offset_entries(&entry).last().map_or(0, |it| u64::from(it.position));
        let mut window = Window::new(self.files.open(&name(FileKind::Log))?, segment.log_bytes);
        let (mut at, mut next) = (Position(at), (at == 0).then_some(base));
        while at < window.length
            && let Some(header) = window.header_at(self.files, at, HEADER_WINDOW_BYTES)?
        {
            at = at + header.size;
            next = header.last_offset().map(|last| Offset(last.0 + 1));
        }
        self.files.close(window.file)?;
        let is_compacted = self.is_compacted_before(next_base);
        let follows = |next| next == next_base || (is_compacted && next < next_base);
        Ok(at == window.length && next.is_some_and(follows))
    }

    /// Replaces [`Examination::repair`] for a replica. Truncates only a torn tail, or bytes that
    /// hold no offset of the log. Any other damage fails the examination.
    pub(super) fn repair_replica(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        replica: ReplicaOpening,
    ) -> Result<Left, OpenError> {
        let Broken { base, next_base, segment, walked, .. } = *broken;
        let cut = Cut { segment: base, end: Boundary { at: walked.end, offset: walked.next } };
        let is_complete = walked.next == self.limit || next_base == Some(walked.next);
        if walked.end == window.length {
            let is_hole =
                !is_complete && next_base.is_some_and(|it| self.is_hole(walked.next..it, broken));
            return if is_hole { Err(self.damaged(cut)) } else { Ok(Left::Batches(())) };
        }
        if !is_complete && (next_base.is_some() || !self.is_tail(broken, window, replica)?) {
            return Err(self.damaged(cut));
        }
        self.announce_cut(base, segment)?;
        match is_complete {
            true => self.cut(base, walked.end, window),
            false => self.cut_tail(broken, window, false),
        }
    }

    /// Whether the offsets that are missing before the next segment are lost records. Compaction
    /// leaves harmless gaps, but in the page-cache mode a power cut leaves gaps too. An append
    /// leaves one only where the leader's log has a gap that no index can span.
    fn is_hole(&self, gap: Range<Offset>, broken: &Broken<'_>) -> bool {
        let is_durable = self.config.durability() == Durability::Device || gap.end <= self.synced;
        // A replica that has copied a compacted log has gaps, although its cleaner never ran.
        let is_copy =
            broken.walked.has_gaps && self.replica.is_some_and(|it| it.first_dirty.is_none());
        let is_cleaned = (self.is_compacted_before(gap.end) || is_copy) && is_durable;
        broken.segment.is_emptied() || !(is_cleaned || relative(gap.start, gap.end).is_none())
    }

    fn is_compacted_before(&self, offset: Offset) -> bool {
        let first_dirty = self.replica.and_then(|it| it.first_dirty);
        self.config.cleanup_policy.compact || Some(offset) <= first_dirty
    }

    /// Whether the rest of the last segment is a torn tail that may be truncated in place.
    fn is_tail(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        replica: ReplicaOpening,
    ) -> Result<bool, OpenError> {
        let from = broken.walked.end;
        let next = broken.walked.next;
        if replica.has_readers {
            return window.is_empty_from(self.files, from);
        }
        let unpacked_max = self.config.decompressed_bytes_max;
        let search = Search { base: broken.base, next, limit: broken.limit, from, unpacked_max };
        let after = search.run(self.files, window)?;
        match after.batch {
            Some((to, _)) => self.is_unsynced(broken, window, to),
            None => Ok(!after.has_misfit || self.synced <= next),
        }
    }

    /// Records where [`Recovery::run_replica`] must truncate, and returns the error that ends the
    /// examination.
    fn damaged(&mut self, cut: Cut) -> OpenError {
        self.files.damage = Some(cut);
        let name = SegmentFile::new(cut.segment, FileKind::Log).to_string();
        let why = "is damaged or lacks records, and no other replica is known to have what follows";
        OpenError::Unusable { name, why }
    }
}
