//! Follows the controllers' metadata log without a vote.
//!
//! ```text
//!   applied: below the high watermark  |  pending: may still be replaced  |  to be fetched
//! ```
//!
//! The leader also sends records that no majority has. They wait here and are handed out once the
//! high watermark has passed them, so neither the image nor the files are ever truncated.
//!
//! A log from an earlier run is not trusted: it may have an uncommitted tail, or be another
//! cluster's. Its last batch is fetched again, and the log counts only if the leader has the same.

mod messages;
mod search;

use std::collections::VecDeque;

use bytes::BytesMut;

pub use messages::{
    Action, Fault, FetchTarget, LogEnd, ObserverResponse, Piece, Request, Settings, Trouble,
};
use search::Search;

use super::lineage::LastBatch;
use crate::format::batch::{BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::units::{LeaderEpoch, Offset, Position, u64_of, usize_of};

/// Most bytes that wait for the high watermark. What comes beyond is fetched again later.
pub const PENDING_BYTES_MAX: u64 = 64 << 20;

/// Largest snapshot; one of a million partitions has about 150 MB.
pub const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// How long an epoch in which no leader has served yet counts against lower ones.
const NAMED_EPOCH_MS_MAX: u64 = 2_000;

/// A deposed leader resigns after one and a half fetch timeouts. One that leads in an old epoch
/// during so many of them has a quorum, and so another log.
const OLD_LEADER_TIMEOUTS_MAX: u32 = 6;

/// The state of one observer.
#[derive(Debug)]
pub struct Observer {
    search: Search,
    fetch_timeout_ms: u64,
    old_leader: OldLeader,
    /// The quorum's epoch: 0 until it is known, then never below that of a batch.
    epoch: LeaderEpoch,
    /// When a controller first named it.
    named_ms: u64,
    /// The last epoch whose leader has served a request. An earlier one may lack what is applied.
    served_epoch: LeaderEpoch,
    applied: LogEnd,
    pending: VecDeque<RecordBatch>,
    high_watermark: Option<Offset>,
    /// The last batch of the log of an earlier run, until the leader has sent the same.
    witness: Option<BatchHeader>,
    last_batch: LastBatch,
    download: Option<Download>,
    /// Until then, what has been applied can still be thrown away.
    has_published: bool,
    requests: u64,
    is_waiting: bool,
}

/// The claims of controllers to lead in an epoch before the applied one, since a leader has served.
#[derive(Default, Debug)]
struct OldLeader {
    /// One claim counts for each fetch timeout, so a leader's pause adds nothing.
    claims: u32,
    counts_again_ms: u64,
}

#[derive(Debug)]
struct Download {
    id: SnapshotId,
    /// As the first piece says.
    size: Option<u64>,
    bytes: Vec<u8>,
}

impl Observer {
    /// With an empty log.
    pub fn new(settings: Settings) -> Observer {
        Observer {
            search: Search::new(settings),
            fetch_timeout_ms: settings.fetch_timeout_ms,
            old_leader: OldLeader::default(),
            epoch: LeaderEpoch(0),
            named_ms: 0,
            served_epoch: LeaderEpoch(0),
            applied: LogEnd::default(),
            pending: VecDeque::new(),
            high_watermark: None,
            witness: None,
            last_batch: LastBatch::Unknown,
            download: None,
            has_published: false,
            requests: 0,
            is_waiting: false,
        }
    }

    /// With the log of an earlier run, which is applied but for its `last` batch.
    pub fn resume(settings: Settings, applied: LogEnd, last: BatchHeader) -> Observer {
        Observer { applied, witness: Some(last), ..Observer::new(settings) }
    }

    /// The leader's response for the last batch of an earlier run.
    pub fn last_batch(&self) -> LastBatch {
        self.last_batch
    }

    /// The next request should not leave before this time.
    pub fn not_before_ms(&self) -> u64 {
        self.search.not_before_ms()
    }

    /// The next request, for one of `addresses` or for a leader that has been named. Answers to
    /// earlier requests no longer count.
    pub fn request(&mut self, addresses: &[String], now_ms: u64) -> Request {
        self.requests = self.requests + 1;
        self.is_waiting = true;
        let address = self.search.address(addresses, now_ms);
        Request { number: self.requests, address, epoch: self.epoch, wanted: self.wanted() }
    }

    /// Takes the outcome of a request. The actions have to be carried out in order.
    pub fn answered(
        &mut self,
        number: u64,
        response: ObserverResponse,
        now_ms: u64,
    ) -> Vec<Action> {
        if number != self.requests || !std::mem::take(&mut self.is_waiting) {
            return Vec::new();
        }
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
                actions.extend(self.take_piece(download, &piece, now_ms));
            }
            (ObserverResponse::Piece(_), None) | (_, Some(_)) => self.search.failed(now_ms),
        }
        actions
    }

    fn wanted(&self) -> FetchTarget {
        if let Some(Download { id, bytes, .. }) = &self.download {
            return FetchTarget::Snapshot { id: *id, position: Position(u64_of(bytes.len())) };
        }
        let end = self.end();
        // A controller calls a last epoch above the current one invalid, and names no leader then.
        let from = LogEnd { epoch: end.epoch.min(self.epoch), ..end };
        // The leader answers at once if its own is ahead. Otherwise a commit would be heard of only
        // with the next record, and a quiet cluster would always be one behind (KIP-1166).
        FetchTarget::Log { from, high_watermark: self.high_watermark }
    }

    fn end(&self) -> LogEnd {
        self.pending.back().map_or(self.applied, end_of)
    }

    fn redirect(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<String>,
        now_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        if leader.is_some() && epoch < self.applied.epoch && self.witness.is_some() {
            self.discard(actions);
        }
        if epoch < self.least_epoch(now_ms) {
            actions.push(Action::Report(Trouble::OldEpoch(epoch)));
            if epoch < self.applied.epoch && leader.is_some_and(|it| self.search.has_asked(&it)) {
                self.count_old_leader(now_ms, actions);
            }
            return self.search.pass_on(now_ms);
        }
        let is_news = std::mem::replace(&mut self.epoch, epoch) < epoch;
        if is_news {
            self.named_ms = now_ms;
        }
        match leader {
            Some(leader) => self.search.follow(leader, is_news, now_ms),
            None => self.search.pass_on(now_ms),
        }
    }

    fn count_old_leader(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.old_leader.counts_again_ms <= now_ms {
            self.old_leader.claims += 1;
            self.old_leader.counts_again_ms = now_ms.saturating_add(self.fetch_timeout_ms);
        }
        if OLD_LEADER_TIMEOUTS_MAX < self.old_leader.claims {
            self.contradict(now_ms, actions);
        }
    }

    /// A controller below it is ignored. No checksum covers the epoch in a response, and one that
    /// is too high would otherwise shut out every leader until a restart.
    fn least_epoch(&self, now_ms: u64) -> LeaderEpoch {
        let is_recent = now_ms < self.named_ms.saturating_add(NAMED_EPOCH_MS_MAX);
        let known = if is_recent { self.epoch } else { self.served_epoch };
        known.max(self.applied.epoch)
    }

    fn take_records(
        &mut self,
        mut records: BytesMut,
        high_watermark: Option<Offset>,
        now_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        let before = self.end();
        let has_bytes = !records.is_empty();
        let appended = self.append(&mut records);
        if self.witness.is_some() && (appended.is_err() || !has_bytes) {
            self.discard(actions);
            return self.search.succeeded(now_ms);
        }
        if self.witness.is_none() {
            self.commit(high_watermark, actions);
        }
        // Either way the leader would answer at once, and the same.
        let is_stuck = self.end() == before && (has_bytes || Some(before.offset) < high_watermark);
        match appended {
            Err(why) => {
                actions.push(Action::Report(Trouble::Batch(self.end().offset, why)));
                self.search.back_off(now_ms);
            }
            Ok(()) if is_stuck => self.search.back_off(now_ms),
            Ok(()) => self.search.succeeded(now_ms),
        }
    }

    /// Takes the whole batches. A last one that is cut comes again with the next response.
    fn append(&mut self, records: &mut BytesMut) -> Result<(), String> {
        let mut pending_bytes: u64 = self.pending.iter().map(|it| it.size().0).sum();
        while HEADER_BYTES <= records.len() && pending_bytes < PENDING_BYTES_MAX {
            let header = BatchHeader::decode(records).map_err(|error| error.to_string())?;
            if u64_of(records.len()) < header.size.0 {
                break;
            }
            self.check(&header)?;
            let batch = RecordBatch::decode(records.split_to(usize_of(header.size.0)));
            self.pending.push_back(batch.map_err(|error| error.to_string())?);
            pending_bytes += header.size.0;
            if self.witness.take().is_some() {
                self.last_batch = LastBatch::Confirmed;
            }
        }
        Ok(())
    }

    fn check(&self, header: &BatchHeader) -> Result<(), String> {
        let end = self.end();
        let epoch = header.leader_epoch;
        if header.base() != Some(end.offset) || LogEnd::after(header).is_none() {
            return Err(format!("it has the offset {}", header.base_offset));
        }
        if epoch < end.epoch || self.epoch < epoch {
            return Err(format!("it has the epoch {epoch}, not {} to {}", end.epoch, self.epoch));
        }
        match self.witness {
            Some(witness) if witness != *header => Err("the local log has another".to_owned()),
            Some(_) | None => Ok(()),
        }
    }

    /// The leader has accepted the end of this log, so all of it is a prefix of the leader's.
    fn commit(&mut self, answered: Option<Offset>, actions: &mut Vec<Action>) {
        let Some(answered) = answered else { return };
        let committed = answered.min(self.end().offset);
        self.high_watermark = self.high_watermark.max(Some(committed));
        while let Some(batch) = self.pending.pop_front_if(|it| end_of(it).offset <= committed) {
            self.applied = end_of(&batch);
            actions.push(Action::Apply(batch));
        }
        if self.applied.offset == answered {
            self.has_published = true;
            actions.push(Action::Publish);
        }
    }

    /// Where the logs part doesn't matter: all that is pending is fetched again.
    fn truncate(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.pending.is_empty() {
            self.contradict(now_ms, actions);
        }
        self.pending.clear();
    }

    fn begin_download(&mut self, id: SnapshotId, now_ms: u64, actions: &mut Vec<Action>) {
        if id.end <= self.applied.offset || id.epoch < self.applied.epoch {
            return self.contradict(now_ms, actions);
        }
        if self.epoch < id.epoch {
            return self.search.failed(now_ms);
        }
        self.download = Some(Download { id, size: None, bytes: Vec::new() });
    }

    /// The leader's log lacks what has been applied here.
    fn contradict(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.has_published {
            actions.push(Action::Stop(Fault::Diverged(self.applied)));
        } else {
            self.discard(actions);
        }
        self.search.back_off(now_ms);
    }

    fn discard(&mut self, actions: &mut Vec<Action>) {
        self.applied = LogEnd::default();
        self.high_watermark = None;
        self.witness = None;
        self.last_batch = LastBatch::Contradicted;
        self.pending.clear();
        actions.push(Action::Discard);
    }

    /// After any fault the next request is a Fetch, which names the leader's newest snapshot.
    fn take_piece(&mut self, mut download: Download, piece: &Piece, now_ms: u64) -> Option<Action> {
        let id = download.id;
        match download.take(piece) {
            Ok(None) => self.download = Some(download),
            Ok(Some(snapshot)) => {
                self.applied = LogEnd { offset: id.end, epoch: id.epoch };
                self.witness = None;
                self.high_watermark = Some(id.end);
                self.pending.clear();
                self.search.succeeded(now_ms);
                return Some(Action::Load(id, snapshot));
            }
            Err(why) => {
                self.search.back_off(now_ms);
                return Some(Action::Report(Trouble::Snapshot(id, why)));
            }
        }
        None
    }
}

impl Download {
    /// Gives the snapshot with its last piece.
    fn take(&mut self, piece: &Piece) -> Result<Option<Snapshot>, String> {
        let size = *self.size.get_or_insert(piece.size);
        let at = u64_of(self.bytes.len());
        if SNAPSHOT_BYTES_MAX < size {
            return Err(format!("it has {size} bytes, and the limit is {SNAPSHOT_BYTES_MAX}"));
        }
        let end = at + u64_of(piece.bytes.len());
        if (piece.id, piece.size, piece.position) != (self.id, size, Position(at)) || size < end {
            return Err(format!("the piece after byte {at} of {size} does not fit"));
        }
        if end == at {
            return Err(format!("it is cut short at byte {at} of {size}"));
        }
        self.bytes.extend_from_slice(&piece.bytes);
        if end < size {
            return Ok(None);
        }
        let snapshot = Snapshot::decode(&self.bytes);
        snapshot.map(Some).map_err(|error| format!("it is cut short or damaged ({error})"))
    }
}

fn end_of(batch: &RecordBatch) -> LogEnd {
    LogEnd::after(batch.header()).expect("its offsets were checked")
}
