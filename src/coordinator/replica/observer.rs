//! The observer, which follows the controllers' metadata log without being a voter.
//!
//! ```text
//!   applied: below the high watermark  |  pending: may still be replaced  |  to be fetched
//! ```
//!
//! The leader also sends records that no majority has yet. Such records wait here, and are handed
//! out once the high watermark has passed them. So neither the image of the metadata nor the node's
//! files are ever truncated.
//!
//! A log from an earlier run is not trusted: it may have an uncommitted tail, or be another
//! cluster's. Its last batch is fetched again, and the log counts only if the leader sends the same
//! batch.

mod messages;
mod search;

use std::collections::VecDeque;

use bytes::BytesMut;

pub use messages::{
    Action, Fault, FetchTarget, InvalidBatch, InvalidSnapshot, LogEnd, ObserverResponse, Piece,
    Request, Settings, Trouble,
};
use search::Search;

use super::lineage::LastBatch;
use crate::format::batch::{BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::units::{LeaderEpoch, Offset, Position, u64_of, usize_of};

/// The most bytes that wait for the high watermark. Further batches are dropped, and fetched again
/// later.
pub const PENDING_BYTES_MAX: u64 = 64 << 20;

/// The size limit of a snapshot. A snapshot of a million partitions has about 150 MB.
pub const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// The time for which a newly named epoch makes the observer ignore controllers in lower epochs,
/// while no leader of that epoch has served a request.
const NAMED_EPOCH_MS_MAX: u64 = 2_000;

/// A deposed leader resigns after one and a half fetch timeouts. A controller that goes on leading
/// in an old epoch for this many timeouts must have a quorum, and therefore a different log.
const OLD_LEADER_TIMEOUTS_MAX: u32 = 6;

/// The state of one observer.
#[derive(Debug)]
pub struct Observer {
    search: Search,
    fetch_timeout_ms: u64,
    old_leader: OldLeader,
    /// The quorum's epoch. It is 0 until it is known, and then never below the epoch of a batch.
    epoch: LeaderEpoch,
    /// The time at which a controller first named that epoch.
    epoch_named_ms: u64,
    /// The last epoch whose leader has served a request. The leader of an earlier epoch may lack
    /// records that have been applied.
    served_epoch: LeaderEpoch,
    /// The end of the records that have been handed out.
    applied: LogEnd,
    /// The batches after `applied`, which wait for the high watermark.
    pending: VecDeque<RecordBatch>,
    high_watermark: Option<Offset>,
    /// The last batch of an earlier run's log, until the leader has sent the same batch.
    unconfirmed_batch: Option<BatchHeader>,
    last_batch: LastBatch,
    download: Option<Download>,
    /// Whether [`Action::Publish`] has been returned. Before that, applied records can still be
    /// discarded.
    has_published: bool,
    last_request_number: u64,
    /// Whether the last request has no outcome yet.
    is_waiting: bool,
}

/// Counts how often controllers have claimed to lead in an epoch before the applied one. The count
/// restarts whenever a leader serves a request.
#[derive(Default, Debug)]
struct OldLeader {
    /// At most one claim counts in each fetch timeout, so a pause of the leader adds nothing.
    claims: u32,
    /// The time from which another claim counts.
    next_claim_ms: u64,
}

#[derive(Debug)]
struct Download {
    id: SnapshotId,
    /// The size of the snapshot, according to its first piece.
    size: Option<u64>,
    bytes: Vec<u8>,
}

impl Observer {
    /// Starts with an empty log.
    pub fn new(settings: Settings) -> Observer {
        Observer {
            search: Search::new(settings),
            fetch_timeout_ms: settings.fetch_timeout_ms,
            old_leader: OldLeader::default(),
            epoch: LeaderEpoch(0),
            epoch_named_ms: 0,
            served_epoch: LeaderEpoch(0),
            applied: LogEnd::default(),
            pending: VecDeque::new(),
            high_watermark: None,
            unconfirmed_batch: None,
            last_batch: LastBatch::Unknown,
            download: None,
            has_published: false,
            last_request_number: 0,
            is_waiting: false,
        }
    }

    /// Continues the log of an earlier run, which has been applied except for its `last` batch.
    pub fn resume(settings: Settings, applied: LogEnd, last: BatchHeader) -> Observer {
        Observer { applied, unconfirmed_batch: Some(last), ..Observer::new(settings) }
    }

    /// The leader's response for the last batch of an earlier run.
    pub fn last_batch(&self) -> LastBatch {
        self.last_batch
    }

    /// The earliest time at which the next request should be sent.
    pub fn not_before_ms(&self) -> u64 {
        self.search.not_before_ms()
    }

    /// Returns the next request, which goes to one of `addresses` or to a leader that a response
    /// has named. Responses to earlier requests no longer count.
    pub fn request(&mut self, addresses: &[String], now_ms: u64) -> Request {
        self.last_request_number += 1;
        self.is_waiting = true;
        let address = self.search.address(addresses, now_ms);
        Request {
            number: self.last_request_number,
            address,
            epoch: self.epoch,
            wanted: self.fetch_target(),
        }
    }

    /// Takes the outcome of a request. The actions have to be carried out in order.
    pub fn answered(
        &mut self,
        number: u64,
        response: ObserverResponse,
        now_ms: u64,
    ) -> Vec<Action> {
        if number != self.last_request_number || !self.is_waiting {
            return Vec::new();
        }
        self.is_waiting = false;

        let mut actions = Vec::new();
        let download = self.download.take();
        if !matches!(response, ObserverResponse::Failed | ObserverResponse::NotLeader { .. }) {
            self.served_epoch = self.epoch;
            self.old_leader = OldLeader::default();
        }

        match (response, download) {
            (ObserverResponse::Failed, _) => self.search.failed(now_ms),
            (ObserverResponse::NotLeader { epoch, leader }, _) => {
                self.redirect(epoch, leader, now_ms, &mut actions);
            }
            // The request had an epoch that no leader has.
            _ if self.epoch < self.applied.epoch => self.search.failed(now_ms),
            (ObserverResponse::Records { records, high_watermark }, None) => {
                self.take_records(records, high_watermark, now_ms, &mut actions);
            }
            (ObserverResponse::Diverging, None) => self.truncate(now_ms, &mut actions),
            (ObserverResponse::Snapshot(id), None) => self.begin_download(id, now_ms, &mut actions),
            (ObserverResponse::Piece(piece), Some(download)) => {
                self.take_piece(download, &piece, now_ms, &mut actions);
            }
            // The response is of another kind than the request.
            (ObserverResponse::Piece(_), None) | (_, Some(_)) => self.search.failed(now_ms),
        }
        actions
    }

    fn fetch_target(&self) -> FetchTarget {
        if let Some(Download { id, bytes, .. }) = &self.download {
            return FetchTarget::Snapshot { id: *id, position: Position(u64_of(bytes.len())) };
        }
        let end = self.end();
        // A controller refuses a request whose last epoch is above its current epoch as invalid,
        // and then names no leader.
        let from = LogEnd { epoch: end.epoch.min(self.epoch), ..end };
        // The leader responds at once if its high watermark is ahead of this one. Otherwise the
        // observer would learn of a commit only with the next record, and would always be one
        // record behind in a quiet cluster (KIP-1166).
        FetchTarget::Log { from, high_watermark: self.high_watermark }
    }

    /// The end of the observer's log, including the pending batches.
    fn end(&self) -> LogEnd {
        self.pending.back().map_or(self.applied, end_of)
    }

    /// Handles the response of a controller that does not lead in the request's epoch.
    fn redirect(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<String>,
        now_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        if leader.is_some() && epoch < self.applied.epoch && self.unconfirmed_batch.is_some() {
            self.discard(actions);
        }

        if epoch < self.least_epoch(now_ms) {
            actions.push(Action::Report(Trouble::OldEpoch(epoch)));
            let claims_to_lead = leader.is_some_and(|leader| self.search.is_asking(&leader));
            if epoch < self.applied.epoch && claims_to_lead {
                self.count_old_leader(now_ms, actions);
            }
            self.search.try_next(now_ms);
            return;
        }

        let is_new_epoch = self.epoch < epoch;
        self.epoch = epoch;
        if is_new_epoch {
            self.epoch_named_ms = now_ms;
        }
        match leader {
            Some(leader) => self.search.follow(leader, is_new_epoch, now_ms),
            None => self.search.try_next(now_ms),
        }
    }

    fn count_old_leader(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.old_leader.next_claim_ms <= now_ms {
            self.old_leader.claims += 1;
            self.old_leader.next_claim_ms = now_ms.saturating_add(self.fetch_timeout_ms);
        }
        if OLD_LEADER_TIMEOUTS_MAX < self.old_leader.claims {
            self.handle_divergence(now_ms, actions);
        }
    }

    /// Returns the epoch below which a controller is ignored.
    ///
    /// An epoch that was only named counts for a short time. No checksum covers the epoch in a
    /// response, and a value that is too high would otherwise shut out every leader until a
    /// restart.
    fn least_epoch(&self, now_ms: u64) -> LeaderEpoch {
        let is_recent = now_ms < self.epoch_named_ms.saturating_add(NAMED_EPOCH_MS_MAX);
        let trusted_epoch = if is_recent { self.epoch } else { self.served_epoch };
        trusted_epoch.max(self.applied.epoch)
    }

    fn take_records(
        &mut self,
        mut records: BytesMut,
        high_watermark: Option<Offset>,
        now_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        let end_before = self.end();
        let has_bytes = !records.is_empty();
        let outcome = self.append(&mut records);

        // The leader has not sent the last batch of the earlier run, so that run's log is void.
        if self.unconfirmed_batch.is_some() && (outcome.is_err() || !has_bytes) {
            self.discard(actions);
            self.search.succeeded(now_ms);
            return;
        }
        if self.unconfirmed_batch.is_none() {
            self.commit(high_watermark, actions);
        }

        // If the leader has more but the log has not grown, the next request would get the same
        // response at once.
        let leader_has_more = has_bytes || Some(end_before.offset) < high_watermark;
        let is_stuck = leader_has_more && self.end() == end_before;
        match outcome {
            Err(error) => {
                actions.push(Action::Report(Trouble::Batch(self.end().offset, error)));
                self.search.back_off(now_ms);
            }
            Ok(()) if is_stuck => self.search.back_off(now_ms),
            Ok(()) => self.search.succeeded(now_ms),
        }
    }

    /// Adds the whole batches in `records` to the pending ones. An incomplete last batch comes
    /// again with the next response.
    fn append(&mut self, records: &mut BytesMut) -> Result<(), InvalidBatch> {
        let mut pending_bytes: u64 = self.pending.iter().map(|batch| batch.size().0).sum();
        while HEADER_BYTES <= records.len() && pending_bytes < PENDING_BYTES_MAX {
            let header = BatchHeader::decode(records)?;
            if u64_of(records.len()) < header.size.0 {
                break;
            }
            self.check(&header)?;

            let bytes = records.split_to(usize_of(header.size.0));
            self.pending.push_back(RecordBatch::decode(bytes)?);
            pending_bytes += header.size.0;
            if self.unconfirmed_batch.is_some() {
                self.unconfirmed_batch = None;
                self.last_batch = LastBatch::Confirmed;
            }
        }
        Ok(())
    }

    /// Checks that a batch continues the observer's log.
    fn check(&self, header: &BatchHeader) -> Result<(), InvalidBatch> {
        let end = self.end();
        let epoch = header.leader_epoch;
        if header.base() != Some(end.offset) || LogEnd::after(header).is_none() {
            return Err(InvalidBatch::Offset(header.base_offset));
        }
        if epoch < end.epoch || self.epoch < epoch {
            return Err(InvalidBatch::Epoch { epoch, least: end.epoch, most: self.epoch });
        }
        if self.unconfirmed_batch.is_some_and(|local| local != *header) {
            return Err(InvalidBatch::DiffersFromLocal);
        }
        Ok(())
    }

    /// Applies the pending batches below the leader's high watermark. The leader has accepted the
    /// end of this log, so the whole log is a prefix of the leader's.
    fn commit(&mut self, leader_watermark: Option<Offset>, actions: &mut Vec<Action>) {
        let Some(leader_watermark) = leader_watermark else { return };
        let committed_end = leader_watermark.min(self.end().offset);
        self.high_watermark = self.high_watermark.max(Some(committed_end));

        let is_committed = |batch: &mut RecordBatch| end_of(batch).offset <= committed_end;
        while let Some(batch) = self.pending.pop_front_if(is_committed) {
            self.applied = end_of(&batch);
            actions.push(Action::Apply(batch));
        }
        if self.applied.offset == leader_watermark {
            self.has_published = true;
            actions.push(Action::Publish);
        }
    }

    /// Drops all pending batches, which are then fetched again, so the exact point of the
    /// divergence does not matter. If none is pending, the divergence is in the applied records.
    fn truncate(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.pending.is_empty() {
            self.handle_divergence(now_ms, actions);
        }
        self.pending.clear();
    }

    fn begin_download(&mut self, id: SnapshotId, now_ms: u64, actions: &mut Vec<Action>) {
        if id.end <= self.applied.offset || id.epoch < self.applied.epoch {
            self.handle_divergence(now_ms, actions);
            return;
        }
        if self.epoch < id.epoch {
            self.search.failed(now_ms);
            return;
        }
        self.download = Some(Download { id, size: None, bytes: Vec::new() });
    }

    /// Reacts to a leader whose log lacks records that have been applied here.
    fn handle_divergence(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.has_published {
            actions.push(Action::Stop(Fault::Diverged(self.applied)));
        } else {
            self.discard(actions);
        }
        self.search.back_off(now_ms);
    }

    /// Forgets the observer's whole log.
    fn discard(&mut self, actions: &mut Vec<Action>) {
        self.applied = LogEnd::default();
        self.high_watermark = None;
        self.unconfirmed_batch = None;
        self.last_batch = LastBatch::Contradicted;
        self.pending.clear();
        actions.push(Action::Discard);
    }

    /// Adds a piece to the download. A fault ends the download, so the next request is a Fetch,
    /// whose response names the leader's newest snapshot.
    fn take_piece(
        &mut self,
        mut download: Download,
        piece: &Piece,
        now_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        let id = download.id;
        match download.add(piece) {
            Ok(None) => self.download = Some(download),
            Ok(Some(snapshot)) => {
                self.applied = LogEnd { offset: id.end, epoch: id.epoch };
                self.unconfirmed_batch = None;
                self.high_watermark = Some(id.end);
                self.pending.clear();
                self.search.succeeded(now_ms);
                actions.push(Action::Load(id, snapshot));
            }
            Err(error) => {
                self.search.back_off(now_ms);
                actions.push(Action::Report(Trouble::Snapshot(id, error)));
            }
        }
    }
}

impl Download {
    /// Appends a piece. Returns the snapshot if that piece was the last one.
    fn add(&mut self, piece: &Piece) -> Result<Option<Snapshot>, InvalidSnapshot> {
        let size = *self.size.get_or_insert(piece.size);
        if SNAPSHOT_BYTES_MAX < size {
            return Err(InvalidSnapshot::TooLarge(size));
        }
        let at = u64_of(self.bytes.len());
        let end = at + u64_of(piece.bytes.len());
        let is_same_snapshot = piece.id == self.id && piece.size == size;
        if !is_same_snapshot || piece.position != Position(at) || size < end {
            return Err(InvalidSnapshot::WrongPiece { at, size });
        }
        if piece.bytes.is_empty() {
            return Err(InvalidSnapshot::EmptyPiece { at, size });
        }

        self.bytes.extend_from_slice(&piece.bytes);
        if end < size {
            return Ok(None);
        }
        let snapshot = Snapshot::decode(&self.bytes).map_err(InvalidSnapshot::Unreadable)?;
        Ok(Some(snapshot))
    }
}

fn end_of(batch: &RecordBatch) -> LogEnd {
    LogEnd::after(batch.header()).expect("its offsets were checked")
}
