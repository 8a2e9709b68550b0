//! The inputs and outputs of a leadership, independent of any wire format.

use crate::log::PartitionLog;
use crate::replica::follower::{Ends, EpochEnd, Key};
use crate::units::{BrokerId, LeaderEpoch, Offset};

/// The Kafka error codes that a leader returns or handles.
pub mod code {
    pub use crate::replica::follower::code::{
        FENCED_LEADER_EPOCH, OFFSET_MOVED_TO_TIERED_STORAGE, OFFSET_OUT_OF_RANGE,
    };

    /// The controller does not know the partition.
    pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    /// The follower should look at its metadata and try again.
    pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    /// The ISR is too small, and nothing was appended.
    pub const NOT_ENOUGH_REPLICAS: i16 = 19;
    /// The ISR became too small after the append.
    pub const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i16 = 20;
    /// The controller is not the active one, or knows less than this broker.
    pub const NOT_CONTROLLER: i16 = 41;
    /// The controller finds that the change does not fit the partition.
    pub const INVALID_REQUEST: i16 = 42;
    /// The change was not tried.
    pub const OPERATION_NOT_ATTEMPTED: i16 = 55;
    /// The request's leader epoch is newer than the leader's, or its sender is no replica yet.
    pub const UNKNOWN_LEADER_EPOCH: i16 = 75;
    /// A new leader does not know yet how much is committed.
    pub const OFFSET_NOT_AVAILABLE: i16 = 78;
    /// The change names an old partition epoch.
    pub const INVALID_UPDATE_VERSION: i16 = 95;
    /// The controller does not know the topic.
    pub const UNKNOWN_TOPIC_ID: i16 = 100;
    /// A proposed member is fenced, is shutting down, or has another broker epoch.
    pub const INELIGIBLE_REPLICA: i16 = 107;
    /// The change was made, and has ended a reassignment that moves the leadership.
    pub const NEW_LEADER_ELECTED: i16 = 108;
}

/// Stands for a broker epoch that is not known. It passes every check.
pub const BROKER_EPOCH_NONE: i64 = -1;

/// The leader's configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// This broker.
    pub broker: BrokerId,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: i64,
}

/// A partition that this broker leads, as the image of the cluster's metadata describes it.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The partition.
    pub key: Key,
    /// The partition's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which rises with each change of the partition.
    pub partition_epoch: i32,
    /// All replicas, also those that a reassignment adds or removes.
    pub replicas: &'a [BrokerId],
    /// The ISR, including this broker.
    pub isr: &'a [BrokerId],
    /// `min.insync.replicas`, from the same image.
    pub min_isr: usize,
    /// Looks up the broker of a replica in the image; `None` if that is not registered.
    pub peer: &'a dyn Fn(BrokerId) -> Option<Peer>,
}

/// The broker of a replica, as the image describes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The epoch of the broker's registration.
    pub broker_epoch: i64,
    /// Whether the broker's session has ended, or has not begun.
    pub is_fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub is_shutting_down: bool,
    /// Whether the directory of this replica is lost or offline.
    pub is_offline: bool,
}

/// One partition of a follower's Fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerFetch {
    /// The replica id.
    pub broker: BrokerId,
    /// The follower's broker epoch; [`BROKER_EPOCH_NONE`] before Fetch version 15.
    pub broker_epoch: i64,
    /// `CurrentLeaderEpoch`, or [`LeaderEpoch::NONE`].
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset. The follower has stored all records before it.
    pub offset: Offset,
    /// `LastFetchedEpoch`, or [`LeaderEpoch::NONE`].
    pub last_epoch: LeaderEpoch,
    /// The follower's log start offset; `None` if the request has a negative one.
    pub log_start: Option<Offset>,
}

/// The leader's log at the moment of a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogView {
    /// The log's offsets and last epoch.
    pub ends: Ends,
    /// The first offset on the disk.
    pub local_start: Offset,
    /// The result of `LeaderEpochs::end_offset_for` for [`FollowerFetch::last_epoch`].
    pub end_of_last_epoch: (LeaderEpoch, Option<Offset>),
}

impl LogView {
    /// Reads from the log all that the checks of this fetch need.
    pub fn of(log: &PartitionLog, fetch: &FollowerFetch) -> LogView {
        let end_of_last_epoch = log.end_offset_for_epoch(fetch.last_epoch);
        LogView { ends: Ends::in_any_state(log), local_start: log.local_start(), end_of_last_epoch }
    }
}

/// The response to a fetch that is not refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchDecision {
    /// Send the records from the fetch offset up to the stored end.
    Read,
    /// Respond at once, with this `DivergingEpoch` and no records.
    Diverging(EpochEnd),
}

/// One partition of an AlterPartition request. Its recovery state is always RECOVERED, since a
/// leader has nothing to do after an unclean election.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The partition.
    pub key: Key,
    /// The epoch of the leadership that asks.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of the ISR that the change replaces.
    pub partition_epoch: i32,
    pub(super) leader: BrokerId,
    /// The other members, with the broker epochs of their last fetches (KIP-903).
    pub(super) followers: Vec<(BrokerId, i64)>,
    /// A number that distinguishes this change from an equal one that was refused earlier.
    pub(super) serial: u64,
}

impl Change {
    /// `NewIsrWithEpochs`, given the epoch of this broker's registration.
    pub fn isr(&self, broker_epoch: i64) -> impl Iterator<Item = (BrokerId, i64)> {
        [(self.leader, broker_epoch)].into_iter().chain(self.followers.iter().copied())
    }
}

/// The partition's state after a change that the controller has made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// The leader.
    pub leader: BrokerId,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The new partition epoch.
    pub partition_epoch: i32,
    /// The new ISR.
    pub isr: Vec<BrokerId>,
}

/// The controller's response to a change, on its way to the leadership that asked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The change that was requested.
    pub change: Change,
    /// The partition's new state, or Kafka's error code.
    pub result: Result<Committed, i16>,
}

/// The kinds of change that an event has made to the ISR, for monitoring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IsrMoves {
    /// Whether a replica has joined.
    pub has_expanded: bool,
    /// Whether a replica has left.
    pub has_shrunk: bool,
}
