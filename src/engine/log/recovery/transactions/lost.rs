//! Determines which transactions ended in a *hole*, a lost range of a segment, and how they ended.
//!
//! | evidence | shows |
//! |---|---|
//! | the marker's checksum | the whole marker, if one bit has flipped |
//! | `.txnindex` | an abort; a commit only if it is right up to the hole and continues after it |
//! | the coordinator's log | an abort or a commit, unless compaction has removed the record |
//! | a later snapshot or epoch | whether the transaction had ended, but not how |

use std::fmt;
use std::path::Path;

use super::folder::{self, Folder};
use super::neighbours::{self, Neighbours, NextMarker};
use super::remains::{self, Remains};
use super::tracker::{self, Begun, Tracker};
use crate::format::batch::{BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::control::{self, MARKER_BATCH_BYTES};
use crate::format::loss_report::{Loss, LossKind};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::record::RecordsIter;
use crate::log::append::marker_batch;
use crate::log::corrupt_ranges::CorruptRange;
use crate::log::producers::Marker;
use crate::log::recovery::files::Files;
use crate::log::recovery::report::OpenError;
use crate::log::recovery::walk::Window;
use crate::sorting::DynSort;
use crate::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, usize_of,
};

/// Asks `__transaction_state` about transactions of one partition; one decision for each question.
pub type CoordinatorLog = dyn Fn(&[Question]) -> Vec<Decision>;

/// Adds transactions in doubt to the loss report of the partition in a directory.
pub type ReportDoubts = fn(&Path, Vec<Loss>);

/// A transaction that was open where a partition's log has a hole.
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
    /// Epoch and time of the producer's first marker after the hole.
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
    /// Whether a marker must be written; `false` if the producer's next marker aborts anyway.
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
    pub room: u64,
    /// Whether the range is known to have held acknowledged batches.
    pub is_loss: bool,
}

/// The evidence about one transaction that is open at a hole.
struct Case {
    producer_id: ProducerId,
    begun: Begun,
    neighbours: Neighbours,
    /// The offset of the transaction's abort marker according to a `.txnindex`.
    aborted_at: Option<Offset>,
    /// Whether the transaction ended in the hole, if the partition's own files show that.
    has_ended: Option<bool>,
}

impl Hole {
    /// Describes a lost range of a `.log` that has `length` bytes.
    pub fn new(range: CorruptRange, length: ByteCount, is_loss: bool) -> Hole {
        let offsets = range.to.offset - range.from.offset;
        let bytes = range.to.at - range.from.at;
        let fitting = bytes.0 / MARKER_BATCH_BYTES.0;
        let is_full = fitting == offsets && bytes.0.is_multiple_of(MARKER_BATCH_BYTES.0);
        // A hole at the file's end may have had more bytes. Elsewhere, bytes that markers do not
        // fill belong to a data batch, which had at least one offset.
        let is_open_ended = length.0 <= range.to.at.0;
        let room =
            if is_full || is_open_ended { offsets } else { fitting.min(offsets.saturating_sub(1)) };
        Hole { range, room, is_loss }
    }
}

impl LostMarker {
    /// Returns the entry for the loss report, if the transaction is in doubt.
    pub fn loss(&self) -> Option<Loss> {
        matches!(self.basis, Basis::Doubt | Basis::NoRoom).then(|| Loss {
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

    /// Describes the marker in a batch that was corrected by its checksum; `None` if it holds no
    /// marker.
    pub(super) fn corrected(header: &BatchHeader, bytes: &[u8], offset: Offset) -> Option<Self> {
        let is_marker = header.is_control() && header.is_transactional();
        let record = RecordsIter::new(header, &bytes[HEADER_BYTES..]).next()?.ok()?;
        let kind = control::kind(record.key).ok().filter(|_| is_marker)?;
        [control::ABORT, control::COMMIT].contains(&kind).then_some(LostMarker {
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
    if hole.room == 0 || tracker.open.by_producer.is_empty() {
        return Ok(Vec::new());
    }
    let file = files.open(&SegmentFile::new(segment, FileKind::Log).to_string())?;
    let mut window = Window::new(file, ByteCount(to.at.0));
    let remains = remains::examine(files, &mut window, hole.range)?;
    let corrected = remains::correct(files, &mut window, from.at)?;
    files.close(file)?;
    let corrected = corrected.and_then(|it| LostMarker::corrected(&it.0, &it.1, from.offset));
    match (remains, corrected) {
        (Remains::NoMarker, _) => Ok(Vec::new()),
        (Remains::MarkerSized(_), Some(marker)) => Ok(vec![marker]),
        _ => {
            let cases = cases(files, hole, remains, tracker)?;
            Ok(judge_all(files.coordinator, &cases, hole, remains, tracker))
        }
    }
}

fn judge_all(
    coordinator: Option<&CoordinatorLog>,
    cases: &[Case],
    hole: Hole,
    remains: Remains,
    tracker: &Tracker,
) -> Vec<LostMarker> {
    let is_sole = remains != Remains::Unknown && cases.len() == 1;
    let questions = Vec::from_iter(cases.iter().map(|it| it.question(is_sole)));
    let mut decisions = coordinator.map(|ask| ask(&questions)).unwrap_or_default();
    decisions.resize(cases.len(), Decision::Unknown);
    let is_index_right = tracker.is_right_across(hole.range.from.offset, hole.range.to.offset);
    let judged = cases.iter().zip(decisions).filter_map(|(case, decision)| {
        // With more damage ahead, the coordinator can't tell which hole had the marker.
        let is_here = !case.neighbours.has_more_damage || case.has_ended.unwrap_or(is_sole);
        let is_of_use = is_here || decision == Decision::Continues;
        let decision = if is_of_use { decision } else { Decision::Unknown };
        let marker = case.judge(hole, decision, is_index_right)?;
        let is_certain = marker.basis != Basis::Doubt || case.has_ended == Some(true);
        Some((marker, is_certain, case.neighbours.next_epoch.is_some()))
    });
    let mut judged: Vec<(LostMarker, bool, bool)> = judged.collect();
    // Without its own marker, a transaction in doubt also aborts the producer's later records.
    judged.dyn_sort_by_key(|(it, is_certain, has_later_records)| {
        (!is_certain, !it.needs_marker, it.offset, !has_later_records)
    });
    // Where the certain markers fill the hole, the other transactions went on after it.
    let room = usize_of(hole.room);
    if room <= judged.iter().filter(|(_, is_certain, _)| *is_certain).count() {
        judged.truncate(room);
    }
    judged.into_iter().map(|(marker, ..)| marker).collect()
}

fn cases(
    files: &mut Files<'_>,
    hole: Hole,
    remains: Remains,
    tracker: &Tracker,
) -> Result<Vec<Case>, OpenError> {
    let folder = Folder::list(files)?;
    let open = &tracker.open;
    let named = match remains {
        Remains::MarkerSized(id) if open.by_producer.contains_key(&id) => Some(id),
        _ => None,
    };
    let mut cases = Vec::new();
    for (producer_id, neighbours) in neighbours::find(files, &folder, hole.range, open)? {
        let begun = open.by_producer[&producer_id];
        let mut case = Case { producer_id, begun, neighbours, aborted_at: None, has_ended: None };
        let by_index = case.ask_indexes(files, hole.range, tracker)?;
        let by_snapshot = case.ask_snapshot(files, &folder, hole.range)?;
        // Zeroed bytes read as producer 0, so that id proves nothing.
        let by_name = named.filter(|it| it.0 != 0).map(|it| it == producer_id);
        let before_next =
            by_index.or(by_snapshot).filter(|it| !(*it && neighbours.has_more_damage));
        case.has_ended = case.ask_epochs().or(before_next).or(by_name);
        cases.push(case);
    }
    Ok(cases)
}

impl Case {
    /// Returns the question for the coordinator's log. `is_sole` says that the hole has the size of
    /// one marker and that no other transaction is open.
    fn question(&self, is_sole: bool) -> Question {
        let Neighbours { previous_marker, is_adjacent, next_marker, .. } = self.neighbours;
        let producer_id = self.producer_id;
        let epoch = self.begun.epoch;
        let next_marker = next_marker.map(|it| (it.epoch, it.time));
        let has_ended = self.has_ended.unwrap_or(is_sole);
        Question {
            producer_id,
            epoch,
            previous_marker,
            is_adjacent,
            has_ended,
            next_marker,
            is_at_log_end: false,
        }
    }

    /// Whether the transaction ended in the hole, if the producer's later epochs show that. A
    /// transaction's records have one epoch, and its marker has that epoch or the next. A commit
    /// raises the epoch only under the protocol that gives each transaction its own.
    fn ask_epochs(&self) -> Option<bool> {
        let Neighbours { next_epoch, next_marker, has_more_damage, .. } = self.neighbours;
        let rise = |epoch: ProducerEpoch| i32::from(epoch.0) - i32::from(self.begun.epoch.0);
        match (next_epoch.map(rise), next_marker.map(|it| (rise(it.epoch), it.commits))) {
            (Some(1..), _) | (None, Some((2.., _))) => Some(true),
            (Some(0), Some((1, true))) if !has_more_damage => Some(false),
            _ => None,
        }
    }

    /// Whether the transaction ended in the hole, if a `.txnindex` shows that: the entry of the
    /// producer's next marker says which transaction it ends. Also sets `aborted_at`.
    fn ask_indexes(
        &mut self,
        files: &mut Files<'_>,
        CorruptRange { segment, from, to }: CorruptRange,
        tracker: &Tracker,
    ) -> Result<Option<bool>, OpenError> {
        let next = self.neighbours.next_marker;
        let mut listed = Vec::from_iter(tracker.listed().copied());
        if let Some(next) = next.filter(|it| it.segment != segment) {
            let index = folder::read_whole(files, next.segment, FileKind::TxnIndex)?;
            listed.extend(tracker::entries(&index));
        }
        listed.retain(|it| it.producer_id == self.producer_id);
        let its = listed.iter().find(|it| it.first_offset < from.offset);
        self.aborted_at = its.map(|it| it.last_offset);
        if self.neighbours.has_more_damage && Some(to.offset) <= self.aborted_at {
            return Ok(Some(false));
        }
        let of_next = listed.iter().find(|it| Some(it.last_offset) == next.map(|it| it.offset));
        Ok(of_next.map(|it| from.offset <= it.first_offset))
    }

    /// Whether the transaction ended in the hole, according to the first snapshot after the hole. A
    /// snapshot after the producer's next marker shows nothing.
    fn ask_snapshot(
        &self,
        files: &mut Files<'_>,
        folder: &Folder,
        CorruptRange { from, to, .. }: CorruptRange,
    ) -> Result<Option<bool>, OpenError> {
        let least = if to.offset == Offset::MAX { from.offset + 1 } else { to.offset };
        let most = self.neighbours.next_marker.map_or(Offset::MAX, |it| it.offset);
        let at = folder.snapshots.range(least..).next().filter(|it| **it <= most);
        let Some(at) = at else { return Ok(None) };
        Ok(folder::snapshot(files, *at)?.map(|open| {
            open.by_producer.get(&self.producer_id).is_none_or(|it| from.offset <= it.first)
        }))
    }

    /// Combines the evidence into a lost marker. Returns `None` if the transaction continues after
    /// the hole.
    fn judge(&self, hole: Hole, decision: Decision, is_index_right: bool) -> Option<LostMarker> {
        let lost = hole.range.from.offset..hole.range.to.offset;
        let listed_at = self.aborted_at.filter(|it| lost.contains(it));
        let next_commits = self.neighbours.next_marker.map(|it| it.commits);
        let is_unlisted = is_index_right && self.aborted_at.is_none();
        let is_last = next_commits.is_none() && self.neighbours.next_epoch.is_none();
        let (commits, basis) = match (self.has_ended, decision) {
            _ if listed_at.is_some() => (false, Basis::Index),
            (Some(false), _) | (None, Decision::Continues) => return None,
            (_, Decision::Ended { commits, .. }) => (commits, Basis::Coordinator),
            // A later hole may have held an abort that this index does not list, so none may
            // follow.
            (Some(true), _) if is_unlisted && self.neighbours.follows_directly => {
                (true, Basis::Index)
            }
            // The coordinator has yet to write the marker, and an abort would come before its own.
            (Some(true), Decision::Continues) if is_last => return None,
            // The transaction was committed, whether by a lost marker or by the next one.
            (None, _) if is_unlisted && next_commits == Some(true) => return None,
            (None, _) if !hole.is_loss => return None,
            (Some(true) | None, _) => (false, Basis::Doubt),
        };
        Some(LostMarker {
            producer_id: self.producer_id,
            epoch: self.begun.epoch,
            first_offset: self.begun.first,
            offset: listed_at.unwrap_or(lost.start),
            time: if let Decision::Ended { time, .. } = decision { time } else { Timestamp::NONE },
            commits,
            basis,
            needs_marker: basis != Basis::Doubt
                || self.has_ended == Some(true)
                || next_commits != Some(false),
            next_marker: self.neighbours.next_marker,
        })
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
