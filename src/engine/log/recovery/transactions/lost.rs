//! Determines which transactions ended in a *hole*, a lost range of a segment, and how they ended.
//!
//! | evidence | shows |
//! |---|---|
//! | the marker's checksum | the whole marker, if one bit has flipped |
//! | `.txnindex` | an abort; a commit only if the file is right up to the hole and goes on after |
//! | the coordinator's log | an abort or a commit, unless compaction has removed the record |
//! | a later snapshot or epoch | whether the transaction had ended, but not how |

use std::fmt;
use std::path::Path;

use super::folder::{self, Folder};
use super::neighbours::{self, Neighbours, NextMarker};
use super::remains::{self, CorrectedBatch, Remains};
use super::tracker::{self, OngoingTransaction, Tracker};
use crate::format::batch::{HEADER_BYTES, RecordBatch};
use crate::format::control::{self, MARKER_BATCH_BYTES};
use crate::format::loss_report::{Loss, LossKind};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::record::RecordsIter;
use crate::log::appends::as_leader::marker_batch;
use crate::log::producers::{Ended, Marker};
use crate::log::recovery::files::Files;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::walk::Window;
use crate::log::segments::corrupt_ranges::CorruptRange;
use crate::sorting::DynSort;
use crate::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, usize_of,
};

/// Asks `__transaction_state` about transactions of one partition. Returns one decision for each
/// question.
pub type CoordinatorLog = dyn Fn(&[Question]) -> Vec<Decision>;

/// Adds transactions in doubt to the loss report of the partition in a directory.
pub type ReportDoubts = fn(&Path, Vec<Loss>);

/// Asks the coordinator's log about a transaction that was open at a hole in a partition's log.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The producer epoch of the transaction's records.
    pub epoch: ProducerEpoch,
    /// The time of the producer's last marker before the transaction.
    pub previous_marker: Option<Timestamp>,
    /// Whether no other transaction of the producer can be missing after that previous marker.
    pub is_adjacent: bool,
    /// Whether the transaction is known to have ended in the hole.
    pub has_ended: bool,
    /// The epoch and the time of the producer's first marker after the hole.
    pub next_marker: Option<(ProducerEpoch, Timestamp)>,
    /// Whether the hole is a possible loss after the log's last batch.
    pub is_at_log_end: bool,
}

/// The outcome of a transaction according to the coordinator's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// The transaction's marker was written, and is not the producer's next marker in the log.
    Ended {
        /// Whether the transaction was committed.
        commits: bool,
        /// The time of the coordinator's decision.
        time: Timestamp,
    },
    /// The producer's next marker ends the transaction, or the coordinator has yet to end it.
    Continues,
    /// Compaction or damage has removed the transaction from the coordinator's log.
    Unknown,
}

/// The evidence for how a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Basis {
    /// The marker's checksum showed which bit had flipped.
    Checksum,
    /// The `.txnindex` showed the outcome.
    Index,
    /// `__transaction_state` showed the outcome.
    Coordinator,
    /// There is no evidence. The transaction is *in doubt* and counts as aborted.
    Doubt,
    /// There is no evidence, and other markers have used up the hole's offsets. The producer's next
    /// marker becomes an abort, or else an abort is appended at the log's end.
    NoRoom,
}

/// The end of a transaction whose marker is damaged or gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LostMarker {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The producer epoch of the transaction's records.
    pub epoch: ProducerEpoch,
    /// The transaction's first offset, or the marker's offset if its checksum restored it.
    pub first_offset: Offset,
    /// The marker's offset if it is known, and otherwise the first lost offset.
    pub offset: Offset,
    /// The time at which the transaction ended, or `Timestamp::NONE` if it is unknown.
    pub time: Timestamp,
    /// Whether the transaction was committed.
    pub commits: bool,
    /// The evidence for the outcome.
    pub basis: Basis,
    /// Whether a marker must be written. None is needed if the producer's next marker aborts the
    /// transaction anyway.
    pub needs_marker: bool,
    /// The producer's next marker, if that was looked for.
    pub(super) next_marker: Option<NextMarker>,
}

/// Bytes or offsets of a segment that are lost.
#[derive(Clone, Copy)]
pub(super) struct Hole {
    /// The lost range. At the log's end it extends to `Offset::MAX`.
    pub range: CorruptRange,
    /// The most markers that the range can have held.
    pub markers_max: u64,
    /// Whether the range is known to have held acknowledged batches.
    pub is_loss: bool,
}

/// The evidence about one transaction that is open at a hole.
struct Case {
    producer_id: ProducerId,
    transaction: OngoingTransaction,
    neighbours: Neighbours,
    /// The offset of the transaction's abort marker according to a `.txnindex`.
    aborted_at: Option<Offset>,
    /// Whether the transaction ended in the hole, if the partition's own files show that.
    has_ended: Option<bool>,
}

/// The way in which a transaction ended, and the evidence for it.
struct Outcome {
    commits: bool,
    basis: Basis,
}

/// A marker that a hole may have held.
struct Candidate {
    marker: LostMarker,
    /// Whether the transaction is known to have ended in the hole.
    is_certain: bool,
    /// Whether the producer has records between the hole and its next marker.
    has_later_records: bool,
}

impl Hole {
    /// Describes a lost range of a `.log` that has `length` bytes.
    pub fn new(range: CorruptRange, length: ByteCount, is_loss: bool) -> Hole {
        let offset_count = range.to.offset - range.from.offset;
        let size = range.to.at - range.from.at;
        let markers_by_size = size.0 / MARKER_BATCH_BYTES.0;
        let may_be_all_markers =
            markers_by_size == offset_count && size.0.is_multiple_of(MARKER_BATCH_BYTES.0);
        // A hole at the file's end may have had more bytes.
        let is_at_file_end = length.0 <= range.to.at.0;
        let markers_max = if may_be_all_markers || is_at_file_end {
            offset_count
        } else {
            // Bytes that markers do not fill belong to a data batch, which had at least one offset.
            markers_by_size.min(offset_count.saturating_sub(1))
        };
        Hole { range, markers_max, is_loss }
    }
}

impl LostMarker {
    /// Returns the entry for the loss report, if the transaction is in doubt.
    pub fn loss(&self) -> Option<Loss> {
        if !matches!(self.basis, Basis::Doubt | Basis::NoRoom) {
            return None;
        }
        Some(Loss {
            kind: LossKind::InDoubt(self.producer_id),
            from: Some(self.first_offset),
            to: Some(self.offset),
            ..Loss::default()
        })
    }

    /// Returns the replacement marker. It has the lowest possible epochs, so it fences no producer.
    pub(super) fn marker(&self) -> Marker {
        let LostMarker { producer_id, epoch, commits, .. } = *self;
        Marker { producer_id, epoch, raises_epoch: false, coordinator_epoch: 0, commits }
    }

    /// Returns the control batch of the replacement marker.
    pub fn batch(&self, leader_epoch: LeaderEpoch) -> RecordBatch {
        let mut batch = marker_batch(&self.marker(), self.time);
        batch.assign(self.offset, leader_epoch);
        batch
    }

    /// Describes the marker in a batch that was corrected by its checksum. Returns `None` if the
    /// batch holds no marker.
    pub(super) fn corrected(batch: &CorrectedBatch, offset: Offset) -> Option<Self> {
        let CorrectedBatch { header, bytes } = batch;
        if !header.is_control() || !header.is_transactional() {
            return None;
        }
        let record = RecordsIter::new(header, &bytes[HEADER_BYTES..]).next()?.ok()?;
        let kind = control::kind(record.key).ok()?;
        if kind != control::ABORT && kind != control::COMMIT {
            return None;
        }
        Some(LostMarker {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            first_offset: offset,
            offset,
            time: header.max_timestamp,
            commits: kind == control::COMMIT,
            basis: Basis::Checksum,
            needs_marker: true,
            next_marker: None,
        })
    }
}

/// Returns the markers that a hole held, the most certain first. `tracker` must have taken the
/// batches before the hole.
pub(super) fn markers_in(
    files: &mut Files<'_>,
    hole: Hole,
    tracker: &Tracker,
) -> Result<Vec<LostMarker>, OpenError> {
    let CorruptRange { segment, from, to } = hole.range;
    if hole.markers_max == 0 || tracker.open.by_producer.is_empty() {
        return Ok(Vec::new());
    }

    let file = files.open(&SegmentFile::new(segment, FileKind::Log).to_string())?;
    let mut window = Window::new(file, ByteCount(to.at.0));
    let remains = remains::examine(files, &mut window, hole.range)?;
    let corrected_batch = remains::correct(files, &mut window, from.at)?;
    files.close(file)?;

    // The damaged bytes alone may show that the hole held no marker, or which one it held.
    let corrected_marker =
        corrected_batch.and_then(|batch| LostMarker::corrected(&batch, from.offset));
    match (remains, corrected_marker) {
        (Remains::NoMarker, _) => Ok(Vec::new()),
        (Remains::MarkerSized(_), Some(marker)) => Ok(vec![marker]),
        (Remains::MarkerSized(_), None) | (Remains::Unknown, _) => {
            let cases = collect_cases(files, hole, remains, tracker)?;
            Ok(judge_all(files.coordinator, &cases, hole, remains, tracker))
        }
    }
}

/// Asks the coordinator's log about all cases. Returns the lost markers, the most certain first.
fn judge_all(
    coordinator: Option<&CoordinatorLog>,
    cases: &[Case],
    hole: Hole,
    remains: Remains,
    tracker: &Tracker,
) -> Vec<LostMarker> {
    // A hole of one marker's size presumably ended the only transaction that is open.
    let is_sole_candidate = remains != Remains::Unknown && cases.len() == 1;
    let questions: Vec<Question> =
        cases.iter().map(|case| case.question(is_sole_candidate)).collect();
    let mut decisions = match coordinator {
        Some(ask) => ask(&questions),
        None => Vec::new(),
    };
    decisions.resize(cases.len(), Decision::Unknown);

    let is_index_right = tracker.is_right_across(hole.range.from.offset, hole.range.to.offset);
    let mut candidates = Vec::new();
    for (case, mut decision) in cases.iter().zip(decisions) {
        // With more damage ahead, the coordinator can't tell which hole had the marker.
        let ended_in_this_hole = case.has_ended.unwrap_or(is_sole_candidate);
        let may_be_in_later_hole = case.neighbours.has_more_damage && !ended_in_this_hole;
        if may_be_in_later_hole && decision != Decision::Continues {
            decision = Decision::Unknown;
        }
        let Some(marker) = case.judge(hole, decision, is_index_right) else { continue };
        candidates.push(Candidate {
            marker,
            is_certain: marker.basis != Basis::Doubt || case.has_ended == Some(true),
            has_later_records: case.neighbours.next_epoch.is_some(),
        });
    }

    // The hole's offsets are given out in this order, in which `false` sorts first. Later records
    // break a tie: without its own marker, a transaction in doubt would abort those records too.
    candidates.dyn_sort_by_key(|candidate| {
        let Candidate { marker, is_certain, has_later_records } = candidate;
        (!is_certain, !marker.needs_marker, marker.offset, !has_later_records)
    });

    // If the certain markers fill the hole, the other transactions continued after the hole.
    let markers_max = usize_of(hole.markers_max);
    let certain_count = candidates.iter().filter(|candidate| candidate.is_certain).count();
    if markers_max <= certain_count {
        candidates.truncate(markers_max);
    }
    candidates.into_iter().map(|candidate| candidate.marker).collect()
}

/// Collects the evidence in the partition's own files, for each transaction open at the hole.
fn collect_cases(
    files: &mut Files<'_>,
    hole: Hole,
    remains: Remains,
    tracker: &Tracker,
) -> Result<Vec<Case>, OpenError> {
    let folder = Folder::list(files)?;
    let open = &tracker.open;
    // Zeroed bytes read as producer 0, so that id proves nothing.
    let producer_in_remains = match remains {
        Remains::MarkerSized(id) if id != ProducerId(0) && open.by_producer.contains_key(&id) => {
            Some(id)
        }
        _ => None,
    };

    let mut cases = Vec::new();
    for (producer_id, neighbours) in neighbours::find(files, &folder, hole.range, open)? {
        let transaction = open.by_producer[&producer_id];
        let mut case =
            Case { producer_id, transaction, neighbours, aborted_at: None, has_ended: None };
        let index_entries = case.index_entries(files, hole.range.segment, tracker)?;
        case.aborted_at = index_entries
            .iter()
            .find(|entry| entry.first_offset < hole.range.from.offset)
            .map(|entry| entry.last_offset);

        let by_index = case.has_ended_by_index(&index_entries, hole.range);
        let by_snapshot = case.has_ended_by_snapshot(files, &folder, hole.range)?;
        let by_files = match by_index.or(by_snapshot) {
            // The transaction ended before the producer's next marker, but perhaps in a later hole.
            Some(true) if neighbours.has_more_damage => None,
            has_ended => has_ended,
        };
        let by_remains = producer_in_remains.map(|id| id == producer_id);
        case.has_ended = case.has_ended_by_epochs().or(by_files).or(by_remains);
        cases.push(case);
    }
    Ok(cases)
}

impl Case {
    /// Returns the question for the coordinator's log. `is_sole_candidate` says that the hole has
    /// the size of one marker and that no other transaction is open.
    fn question(&self, is_sole_candidate: bool) -> Question {
        Question {
            producer_id: self.producer_id,
            epoch: self.transaction.epoch,
            previous_marker: self.neighbours.previous_marker,
            is_adjacent: self.neighbours.is_adjacent,
            has_ended: self.has_ended.unwrap_or(is_sole_candidate),
            next_marker: self.neighbours.next_marker.map(|marker| (marker.epoch, marker.time)),
            is_at_log_end: false,
        }
    }

    /// Whether the transaction ended in the hole, if the producer's later epochs show that. All
    /// records of a transaction have one epoch, and its marker has that epoch or the next.
    fn has_ended_by_epochs(&self) -> Option<bool> {
        let Neighbours { next_epoch, next_marker, has_more_damage, .. } = self.neighbours;
        let own_epoch = i32::from(self.transaction.epoch.0);
        let rise_to = |epoch: ProducerEpoch| i32::from(epoch.0) - own_epoch;
        match (next_epoch, next_marker) {
            // The next records belong to a later transaction.
            (Some(epoch), _) if 0 < rise_to(epoch) => Some(true),
            // The next marker belongs to a later transaction.
            (None, Some(marker)) if 1 < rise_to(marker.epoch) => Some(true),
            // A commit raises the epoch only under transaction version 2, which gives each
            // transaction its own epoch. Later records of the same epoch are then part of this
            // transaction.
            (Some(epoch), Some(marker)) if rise_to(epoch) == 0 && !has_more_damage => {
                let is_raising_commit = marker.commits && rise_to(marker.epoch) == 1;
                if is_raising_commit { Some(false) } else { None }
            }
            _ => None,
        }
    }

    /// Returns the producer's `.txnindex` entries from the hole on. They come from the hole's
    /// segment, and from the segment of the producer's next marker.
    fn index_entries(
        &self,
        files: &mut Files<'_>,
        hole_segment: Offset,
        tracker: &Tracker,
    ) -> Result<Vec<Ended>, OpenError> {
        let mut entries: Vec<Ended> = tracker.entries_ahead().copied().collect();
        if let Some(next_marker) = self.neighbours.next_marker
            && next_marker.segment != hole_segment
        {
            let index = folder::read_whole(files, next_marker.segment, FileKind::TxnIndex)?;
            entries.extend(tracker::entries(&index));
        }
        entries.retain(|entry| entry.producer_id == self.producer_id);
        Ok(entries)
    }

    /// Whether the transaction ended in the hole, if the producer's index entries show that.
    /// `aborted_at` must be set before.
    fn has_ended_by_index(&self, entries: &[Ended], hole: CorruptRange) -> Option<bool> {
        let was_aborted_later = self.aborted_at.is_some_and(|offset| hole.to.offset <= offset);
        if self.neighbours.has_more_damage && was_aborted_later {
            return Some(false);
        }
        // The entry of the producer's next marker says which transaction that marker ends.
        let next_marker = self.neighbours.next_marker?;
        let next_entry = entries.iter().find(|entry| entry.last_offset == next_marker.offset)?;
        Some(hole.from.offset <= next_entry.first_offset)
    }

    /// Whether the transaction ended in the hole, according to the first snapshot after the hole. A
    /// snapshot after the producer's next marker shows nothing.
    fn has_ended_by_snapshot(
        &self,
        files: &mut Files<'_>,
        folder: &Folder,
        hole: CorruptRange,
    ) -> Result<Option<bool>, OpenError> {
        let is_at_log_end = hole.to.offset == Offset::MAX;
        let after_hole = if is_at_log_end { hole.from.offset + 1 } else { hole.to.offset };
        let Some(&snapshot_offset) = folder.snapshots.range(after_hole..).next() else {
            return Ok(None);
        };
        if self.neighbours.next_marker.is_some_and(|marker| marker.offset < snapshot_offset) {
            return Ok(None);
        }
        let Some(open_later) = folder::snapshot(files, snapshot_offset)? else { return Ok(None) };
        let is_still_open = open_later.began_before(self.producer_id, hole.from.offset);
        Ok(Some(!is_still_open))
    }

    /// Combines the evidence into a lost marker. Returns `None` if the transaction continues after
    /// the hole.
    fn judge(&self, hole: Hole, decision: Decision, is_index_right: bool) -> Option<LostMarker> {
        let lost_offsets = hole.range.from.offset..hole.range.to.offset;
        let abort_in_hole = self.aborted_at.filter(|offset| lost_offsets.contains(offset));
        let Outcome { commits, basis } = match abort_in_hole {
            Some(_) => Outcome { commits: false, basis: Basis::Index },
            None => self.outcome(hole, decision, is_index_right)?,
        };
        let time = match decision {
            Decision::Ended { time, .. } => time,
            Decision::Continues | Decision::Unknown => Timestamp::NONE,
        };

        // If the transaction may continue after the hole, the producer's next abort can end it.
        let next_marker = self.neighbours.next_marker;
        let may_continue = basis == Basis::Doubt && self.has_ended != Some(true);
        let is_aborted_anyway = may_continue && next_marker.is_some_and(|marker| !marker.commits);
        Some(LostMarker {
            producer_id: self.producer_id,
            epoch: self.transaction.epoch,
            first_offset: self.transaction.first_offset,
            offset: abort_in_hole.unwrap_or(lost_offsets.start),
            time,
            commits,
            basis,
            needs_marker: !is_aborted_anyway,
            next_marker,
        })
    }

    /// Returns the outcome of a transaction for which no `.txnindex` lists an abort in the hole, or
    /// `None` if the transaction continues after the hole.
    fn outcome(&self, hole: Hole, decision: Decision, is_index_right: bool) -> Option<Outcome> {
        let Neighbours { next_epoch, next_marker, follows_directly, .. } = self.neighbours;
        let index_has_no_abort = is_index_right && self.aborted_at.is_none();
        let has_later_batch = next_marker.is_some() || next_epoch.is_some();
        let next_marker_commits = next_marker.is_some_and(|marker| marker.commits);
        match (self.has_ended, decision) {
            (Some(false), _) | (None, Decision::Continues) => None,
            (_, Decision::Ended { commits, .. }) => {
                Some(Outcome { commits, basis: Basis::Coordinator })
            }
            // The index proves a commit only if no other hole precedes the producer's next batch.
            // Such a hole may have held an abort that this index does not list.
            (Some(true), _) if index_has_no_abort && follows_directly => {
                Some(Outcome { commits: true, basis: Basis::Index })
            }
            // The coordinator has yet to write its marker, and an abort by recovery would precede
            // that marker.
            (Some(true), Decision::Continues) if !has_later_batch => None,
            // The transaction was committed, whether by a lost marker or by the next one.
            (None, _) if index_has_no_abort && next_marker_commits => None,
            // Nothing shows that the hole held any acknowledged batch.
            (None, _) if !hole.is_loss => None,
            (Some(true) | None, _) => Some(Outcome { commits: false, basis: Basis::Doubt }),
        }
    }
}

impl fmt::Display for LostMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LostMarker { producer_id, first_offset, offset, .. } = self;
        let outcome = match self.basis {
            Basis::Checksum => "is restored by its checksum",
            Basis::Index => "is restored from the transaction index",
            Basis::Coordinator => "is restored from the coordinator's log",
            Basis::Doubt => "counts as aborted",
            Basis::NoRoom => "counts as aborted, with the producer's records up to its next marker",
        };
        if self.loss().is_some() {
            write!(f, "the transaction of producer {producer_id} at offsets {first_offset} to ")?;
            return write!(f, "before {offset} is in doubt and {outcome}");
        }
        let kind = if self.commits { "commit" } else { "abort" };
        write!(f, "the {kind} marker of producer {producer_id} at offset {offset} {outcome}")
    }
}
