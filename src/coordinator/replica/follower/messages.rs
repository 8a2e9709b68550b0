//! What goes into the follower and what comes out, free of any wire format.

use bytes::BytesMut;

use crate::format::batch::RecordBatch;
use crate::log::{Cursors, LogState, PartitionLog};
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// Kafka's error codes that a follower tells apart.
pub mod code {
    /// No error.
    pub const NONE: i16 = 0;
    /// The offset is outside the leader's log, or the last epoch is unknown there.
    pub const OFFSET_OUT_OF_RANGE: i16 = 1;
    /// The leader has evicted the session.
    pub const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
    /// The request's leader epoch is older than the leader's.
    pub const FENCED_LEADER_EPOCH: i16 = 74;
    /// The leader has the offset only in remote storage.
    pub const OFFSET_MOVED_TO_TIERED_STORAGE: i16 = 109;
}

/// A partition. A topic that is deleted and created again has other keys.
pub type Key = (TopicId, PartitionId);

/// The logs of the replicas, as far as the follower looks at them.
pub trait Logs {
    /// `None` while the log takes no appends.
    fn ends(&self, key: Key) -> Option<Ends>;

    /// As [`LeaderEpochs::end_offset_for`](crate::log::epochs::LeaderEpochs::end_offset_for).
    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>);
}

/// Where a log stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ends {
    /// First offset still readable.
    pub log_start: Offset,
    /// First offset that consumers may not read.
    pub high_watermark: Offset,
    /// First offset that is not as durable as the mode promises.
    pub stored_end: Offset,
    /// First offset not appended yet.
    pub next: Offset,
    /// The newest entry of the epoch cache, or [`LeaderEpoch::NONE`].
    pub last_epoch: LeaderEpoch,
}

impl Ends {
    /// The ends of a log, if it takes appends.
    pub fn of(log: &PartitionLog) -> Option<Ends> {
        (log.state() == LogState::Serving && !log.is_truncating()).then(|| Ends::in_any_state(log))
    }

    /// The ends of a log even if it is read-only, since followers may still copy such a log.
    pub fn in_any_state(log: &PartitionLog) -> Ends {
        let Cursors { log_start, high_watermark, next, .. } = log.cursors();
        let last_epoch = log.last_epoch().unwrap_or(LeaderEpoch::NONE);
        Ends { log_start, high_watermark, stored_end: log.stored_end(), next, last_epoch }
    }
}

/// What to do for one leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// Send Fetch.
    Fetch(Fetch),
    /// Send ListOffsets, with this broker's id as the replica id.
    Lookup(Lookup),
    /// Ask again at this time, or earlier after an update or the end of a task.
    Wait(Option<Timestamp>),
}

/// Tells a request from all others of its follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestId {
    /// Where it goes.
    pub leader: BrokerId,
    pub(super) serial: u64,
}

/// A Fetch request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// To be given back with the outcome.
    pub id: RequestId,
    /// With it the controller refuses an ISR that rests on a fetch from before a crash (KIP-903).
    pub broker_epoch: i64,
    /// How long the leader may wait for records.
    pub wait_ms_max: i64,
    /// Bound of the response.
    pub bytes_max: ByteCount,
    /// 0 without a session.
    pub session_id: i32,
    /// 0 in a full request, which replaces the session.
    pub session_epoch: i32,
    /// In the order in which they should be served. An increment has only those that changed.
    pub partitions: Vec<(Key, Ask)>,
    /// What leaves the session.
    pub forgotten: Vec<Key>,
}

/// What a request says about one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ask {
    /// The partition's leader epoch in this broker's image.
    pub leader_epoch: LeaderEpoch,
    /// Everything before it is stored.
    pub offset: Offset,
    /// By it the leader finds out whether the logs diverge.
    pub last_epoch: LeaderEpoch,
    /// The leader's DeleteRecords waits for it.
    pub log_start: Offset,
}

impl Ask {
    /// Whether a response to one is a response to the other. Retention may move the log start
    /// meanwhile.
    pub(super) fn has_same_response(self, other: Ask) -> bool {
        Ask { log_start: other.log_start, ..self } == other
    }
}

/// The response to a Fetch request.
#[derive(Clone, Debug)]
pub struct LeaderResponse<Rows> {
    /// [`Fetch::id`].
    pub request: RequestId,
    /// The error code of the whole request.
    pub error: i16,
    /// 0 if the leader keeps no session.
    pub session_id: i32,
    /// In the response's order.
    pub rows: Rows,
}

/// What a response says about one partition.
#[derive(Clone, Debug)]
pub struct Row {
    /// The partition.
    pub key: Key,
    /// Kafka's code.
    pub error: i16,
    /// The leader's; `None` if negative.
    pub high_watermark: Option<Offset>,
    /// The leader's; `None` if negative.
    pub log_start: Option<Offset>,
    /// `DivergingEpoch`; `None` if one of its numbers is negative.
    pub diverging: Option<EpochEnd>,
    /// Unchecked.
    pub records: BytesMut,
}

/// The leader's largest epoch at or below the one asked for, and where it ends there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// First offset after it.
    pub end: Offset,
}

/// A ListOffsets request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lookup {
    /// To be given back with the outcome.
    pub id: RequestId,
    /// The partition.
    pub key: Key,
    /// As in [`Ask`].
    pub leader_epoch: LeaderEpoch,
    /// What is asked for.
    pub bound: Bound,
}

/// An end of the leader's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    /// Its log end offset: timestamp -1.
    Latest,
    /// Its log start offset: timestamp -2.
    Earliest,
}

/// A change of a log. A partition has one at a time, and is not asked for meanwhile.
#[derive(Debug)]
pub struct Task {
    /// To be given back when it is over.
    pub ticket: Ticket,
    /// What to do.
    pub action: Action,
}

/// Tells a task from all others of its follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// The partition.
    pub key: Key,
    pub(super) serial: u64,
    /// Whether the task has batches, which keep the whole response in memory.
    pub(super) holds_response: bool,
    /// Whether the task is an [`Action::RestartFromBucket`].
    pub(super) reads_bucket: bool,
}

/// What a task does.
#[derive(Debug)]
pub enum Action {
    /// Take over what the leader has sent.
    Append(Append),
    /// Drop the batches and the epochs from this offset on. Epochs go even if no batch does.
    Truncate(Offset),
    /// Empty the log and begin at this offset.
    Restart(Offset),
    /// Empty the log, and continue after the segments that the leader of this epoch has evicted.
    RestartFromBucket(LeaderEpoch),
}

/// The usable part of a response, to be applied in the order of the fields.
#[derive(Debug)]
pub struct Append {
    /// The log is empty and the first batch begins before it: begin anew at this offset.
    pub restart_at: Option<Offset>,
    /// Checked and in order; there may be none.
    pub batches: Vec<RecordBatch>,
    /// Not beyond the end of the batches. A greater one that the log has stays.
    pub high_watermark: Offset,
    /// Not beyond `high_watermark`. A greater one that the log has stays.
    pub log_start: Offset,
    /// What to tell the [`Throttle`](super::Throttle).
    pub throttled_bytes: ByteCount,
    /// Whether the log reaches the leader's high watermark with these batches.
    pub is_caught_up: bool,
}
