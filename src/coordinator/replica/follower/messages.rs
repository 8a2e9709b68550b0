//! The inputs and outputs of the follower, independent of any wire format.

use bytes::BytesMut;

use crate::format::batch::RecordBatch;
use crate::log::{Cursors, LogState, PartitionLog};
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// The Kafka error codes that a follower handles.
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

/// The follower's view of the replicas' logs.
pub trait Logs {
    /// Returns the ends of a log, or `None` while the log takes no appends.
    fn ends(&self, key: Key) -> Option<Ends>;

    /// Calls `LeaderEpochs::end_offset_for` for a log.
    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>);
}

/// The offsets and the last epoch of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ends {
    /// The first offset still readable.
    pub log_start: Offset,
    /// The first offset that consumers may not read.
    pub high_watermark: Offset,
    /// The first offset that is not as durable as the mode promises.
    pub stored_end: Offset,
    /// The first offset not appended yet.
    pub next: Offset,
    /// The newest entry of the epoch cache, or [`LeaderEpoch::NONE`].
    pub last_epoch: LeaderEpoch,
}

impl Ends {
    /// The ends of a log, if it takes appends.
    pub fn of(log: &PartitionLog) -> Option<Ends> {
        let takes_appends = log.state() == LogState::Serving && !log.is_truncating();
        takes_appends.then(|| Ends::in_any_state(log))
    }

    /// The ends of a log even if it is read-only, since followers may still copy such a log.
    pub fn in_any_state(log: &PartitionLog) -> Ends {
        let Cursors { log_start, high_watermark, next, .. } = log.cursors();
        let last_epoch = log.last_epoch().unwrap_or(LeaderEpoch::NONE);
        Ends { log_start, high_watermark, stored_end: log.stored_end(), next, last_epoch }
    }
}

/// The follower's next step towards one leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// Send Fetch.
    Fetch(Fetch),
    /// Send ListOffsets, with this broker's id as the replica id.
    Lookup(Lookup),
    /// Call [`Follower::next`](super::Follower::next) again at this time, or earlier after an
    /// update or the end of a task.
    Wait(Option<Timestamp>),
}

/// Identifies a request among all requests of one follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestId {
    /// The leader that the request goes to.
    pub leader: BrokerId,
    pub(super) serial: u64,
}

/// A Fetch request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The request's id, which the caller passes back with the outcome.
    pub id: RequestId,
    /// This broker's epoch. It lets the controller refuse an ISR that rests on a fetch from before
    /// a crash (KIP-903).
    pub broker_epoch: i64,
    /// The longest time for which the leader may wait for records.
    pub wait_ms_max: i64,
    /// The size limit of the response.
    pub bytes_max: ByteCount,
    /// The id of the fetch session; 0 without a session.
    pub session_id: i32,
    /// The epoch of the fetch session; 0 in a full request, which replaces the session.
    pub session_epoch: i32,
    /// The partitions, in the order in which the leader should serve them. An incremental request
    /// has only the partitions that have changed.
    pub partitions: Vec<(Key, Ask)>,
    /// The partitions that leave the session.
    pub forgotten: Vec<Key>,
}

/// One partition of a Fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ask {
    /// The partition's leader epoch in this broker's image.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset. The follower has stored all records before it.
    pub offset: Offset,
    /// The last epoch of the follower's log, by which the leader detects that the logs diverge.
    pub last_epoch: LeaderEpoch,
    /// The follower's log start offset, for which DeleteRecords waits on the leader.
    pub log_start: Offset,
}

impl Ask {
    /// Whether a response to `self` is also valid for `other`. The log start does not count,
    /// because retention may move it while a request is in flight.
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
    /// The id of the fetch session; 0 if the leader keeps no session.
    pub session_id: i32,
    /// The partitions, in the response's order.
    pub rows: Rows,
}

/// One partition of a Fetch response.
#[derive(Clone, Debug)]
pub struct Row {
    /// The partition.
    pub key: Key,
    /// The partition's Kafka error code.
    pub error: i16,
    /// The leader's high watermark; `None` if the response has a negative one.
    pub high_watermark: Option<Offset>,
    /// The leader's log start offset; `None` if the response has a negative one.
    pub log_start: Option<Offset>,
    /// `DivergingEpoch`; `None` if one of its numbers is negative.
    pub diverging: Option<EpochEnd>,
    /// The record batches, which have not been checked yet.
    pub records: BytesMut,
}

/// The leader's largest epoch at or below the requested one, and its end in the leader's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The first offset after the epoch.
    pub end: Offset,
}

/// A ListOffsets request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lookup {
    /// The request's id, which the caller passes back with the outcome.
    pub id: RequestId,
    /// The partition.
    pub key: Key,
    /// The partition's leader epoch in this broker's image.
    pub leader_epoch: LeaderEpoch,
    /// The end of the leader's log that is requested.
    pub bound: Bound,
}

/// An end of the leader's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    /// The log end offset, which ListOffsets calls timestamp -1.
    Latest,
    /// The log start offset, which ListOffsets calls timestamp -2.
    Earliest,
}

/// A change of a log. A partition has one task at a time, and is left out of requests until that
/// task ends.
#[derive(Debug)]
pub struct Task {
    /// The task's ticket, which the caller passes back when the task is over.
    pub ticket: Ticket,
    /// The change to make.
    pub action: Action,
}

/// Identifies a task among all tasks of one follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// The partition.
    pub key: Key,
    pub(super) serial: u64,
    /// Whether the task has batches, which keep the whole response in memory.
    pub(super) carries_response: bool,
    /// Whether the task is an [`Action::RestartFromBucket`].
    pub(super) reads_bucket: bool,
}

/// The change that a task makes to a log.
#[derive(Debug)]
pub enum Action {
    /// Append the records that the leader has sent.
    Append(Append),
    /// Drop the batches and the epochs from this offset on. The epochs are dropped even if there is
    /// no such batch.
    Truncate(Offset),
    /// Empty the log and begin at this offset.
    Restart(Offset),
    /// Empty the log, and continue after the segments that the leader of this epoch has evicted.
    RestartFromBucket(LeaderEpoch),
}

/// The usable part of a response, to be applied in the order of the fields.
#[derive(Debug)]
pub struct Append {
    /// The offset at which the log has to restart, if the log is empty and the first batch begins
    /// before the log's start.
    pub restart_at: Option<Offset>,
    /// The batches, checked and in order. There may be none.
    pub batches: Vec<RecordBatch>,
    /// The new high watermark, which is not beyond the end of the batches. If the log has a greater
    /// one, that stays.
    pub high_watermark: Offset,
    /// The new log start offset, which is not beyond `high_watermark`. If the log has a greater
    /// one, that stays.
    pub log_start: Offset,
    /// The bytes to count in the [`Throttle`](super::Throttle).
    pub throttled_bytes: ByteCount,
    /// Whether the log reaches the leader's high watermark with these batches.
    pub is_caught_up: bool,
}
