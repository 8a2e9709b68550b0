//! The recovery of a replica. Its log must be a prefix of the leader's, so nothing after damage or
//! a hole is kept, and nothing is made up: no marker, no segment and no epoch.
//!
//! The examination only finds the first such place, and fails there. The log is then cut as for a
//! truncation, and recovered again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::cut::Cut;
use super::directory::Seen;
use super::files::Files;
use super::repair::{Broken, Left};
use super::report::{OpenError, RecoveryReport, Truncated};
use super::search::Search;
use super::segments::Examination;
use super::walk::{HEADER_WINDOW_BYTES, Window};
use super::{Opening, Recovery, Start};
use crate::disk::Disk;
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::index::{self, OFFSET_ENTRY_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::config::Durability;
use crate::log::corrupt_ranges::Boundary;
use crate::log::partition::{LogSpec, PartitionLog};
use crate::log::segment::relative;
use crate::units::{Offset, Position, Timestamp, u64_of};

/// What is known of a replica beyond its [`Opening`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaOpening {
    /// From `replication-offset-checkpoint`. The log gets it, but none before its start or beyond
    /// its end.
    pub high_watermark: Offset,
    /// Whether no other replica is known to have its records. If any would be cut with damage, the
    /// log is not opened.
    pub is_last_copy: bool,
    /// Whether this process has served it before, so that answers may still refer to its files.
    pub has_readers: bool,
}

impl ReplicaOpening {
    /// At a start, with other replicas to fetch from.
    pub fn new(high_watermark: Offset) -> ReplicaOpening {
        ReplicaOpening { high_watermark, is_last_copy: false, has_readers: false }
    }

    /// For a resume or a truncation. The replica may be in sync, so it must lose nothing unasked.
    pub(super) fn in_service(high_watermark: Offset) -> ReplicaOpening {
        ReplicaOpening { high_watermark, is_last_copy: true, has_readers: true }
    }
}

impl PartitionLog {
    /// [`PartitionLog::open_at`] for a replica. The log is cut at the first damage or hole that is
    /// found, see [`RecoveryReport::cut_at_damage`]. Its epochs are confirmed against its batches.
    ///
    /// # Errors
    /// As [`PartitionLog::open`]; [`OpenError::Unusable`] for a last copy that is damaged.
    pub fn recover_replica(
        disk: &mut dyn Disk,
        spec: LogSpec,
        (mut how, points, replica): (Opening, &[Arc<RecoveryCheckpoint>], ReplicaOpening),
        now: Timestamp,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        let mut files = Files::new(disk, spec.directory.clone(), spec.number);
        let (mut points, mut removed) = (points.to_vec(), None::<Truncated>);
        how.leader_epoch_bump = false;
        let (mut log, report) = loop {
            let start = Start { replica: Some(replica), ..Start::PLAIN };
            let recovery = Recovery { spec: spec.clone(), how, now, start, points: &points };
            let opened = recovery.run_deferring(&mut files);
            let Some(cut) = files.damage.take().filter(|_| !replica.is_last_copy) else {
                break opened?;
            };
            let cut_off = cut.apply(&mut files, replica.has_readers);
            let cut_off = cut_off.inspect_err(|_| files.abandon())?;
            let bytes = cut_off.bytes + removed.map(|it| it.bytes).unwrap_or_default();
            removed = Some(Truncated { bytes, ..cut_off });
            points.retain(|it| it.next <= cut.end.offset);
            how = how.before(cut.end.offset);
        };
        // Appends do not wait for the file of epochs, so a crash may leave it old (KAFKA-16541).
        log.confirm_epochs(files.disk);
        Ok((log, RecoveryReport { cut_at_damage: removed, ..report }))
    }
}

impl Opening {
    /// What is left of it when the log has been cut at this offset.
    fn before(self, end: Offset) -> Opening {
        let durable = if self.clean { Some(end) } else { self.recovery_point };
        Opening { clean: false, recovery_point: durable.map(|it| it.min(end)), ..self }
    }
}

impl Examination<'_, '_> {
    /// Segments before the log start may never have been flushed, and their damage must not cost
    /// the others.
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

    /// Whether a sealed segment that is otherwise trusted has its last batches and its successor.
    /// A durable point vouches for that; else the headers from its last index entry on are read.
    pub(super) fn is_continued(
        &mut self,
        (base, next_base): (Offset, Offset),
        segment: Seen,
    ) -> Result<bool, OpenError> {
        if self.proven.is_some_and(|it| it.knows_sealed && base < it.point.segment) {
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
            (at, next) = (at + header.size, header.last_offset().map(|last| Offset(last.0 + 1)));
        }
        self.files.close(window.file)?;
        let is_compacted = self.config.cleanup_policy.compact;
        let follows = |next| next == next_base || (is_compacted && next < next_base);
        Ok(at == window.length && next.is_some_and(follows))
    }

    /// [`Examination::repair`] for a replica. Only what no offset is lost with, and a torn tail,
    /// are cut here.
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
                !is_complete && next_base.is_some_and(|it| self.is_hole(walked.next..it, segment));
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

    /// Whether offsets that are missing before the next segment are lost. The cleaner leaves such
    /// gaps too, but so does a power cut in the page-cache tier. An append leaves one only where
    /// the leader's log has a gap that no index can span.
    fn is_hole(&self, gap: Range<Offset>, segment: Seen) -> bool {
        let is_durable = self.config.durability() == Durability::Device || gap.end <= self.synced;
        let is_cleaned = self.config.cleanup_policy.compact && is_durable;
        segment.is_emptied() || !(is_cleaned || relative(gap.start, gap.end).is_none())
    }

    /// Whether the rest of the last segment has no batch that was ever stored, and may be cut in
    /// place.
    fn is_tail(
        &mut self,
        broken: &Broken<'_>,
        window: &mut Window,
        replica: ReplicaOpening,
    ) -> Result<bool, OpenError> {
        let (from, next) = (broken.walked.end, broken.walked.next);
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

    /// Ends the examination, and leaves the place for [`PartitionLog::recover_replica`].
    fn damaged(&mut self, cut: Cut) -> OpenError {
        self.files.damage = Some(cut);
        let name = SegmentFile::new(cut.segment, FileKind::Log).to_string();
        let why = "is damaged or lacks records, and no other replica is known to have what follows";
        OpenError::Unusable { name, why }
    }
}
