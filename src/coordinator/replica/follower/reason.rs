//! Why a replica is not followed, or makes no progress.

use super::batches::BadBatch;
use crate::units::{BrokerId, LeaderEpoch, Offset};

/// Why a replica is not followed, or makes no progress.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Reason {
    /// The controller has found no candidate.
    #[error("the partition has no leader")]
    NoLeader,
    /// This broker is the leader.
    #[error("this broker was elected its leader")]
    Elected,
    /// The replica's log is failed or not open.
    #[error("the replica is offline")]
    Offline,
    /// This broker is stopping, so the replica must not come back into the ISR.
    #[error("this broker is shutting down")]
    ShuttingDown,
    /// The leader's registration lacks the listener.
    #[error(
        "its leader, broker {0}, has no listener with the name in inter.broker.listener.name; \
         use the same name on all brokers"
    )]
    NoAddress(BrokerId),
    /// The last request as a whole has failed.
    #[error("its leader, broker {0}, does not answer")]
    Unreachable(BrokerId),
    /// The leader has responded with FENCED_LEADER_EPOCH.
    #[error("the leader has a newer epoch; waiting for the controller's metadata")]
    Fenced,
    /// OFFSET_MOVED_TO_TIERED_STORAGE from a leader that does not use this broker's bucket.
    #[error(
        "the leader has moved the records to tiered storage, which this broker cannot read; if the \
         leader is uringlog, start this broker with the same --remote, and otherwise reassign the \
         partition to Apache Kafka brokers"
    )]
    TieredStorage,
    /// A restart from the bucket has failed.
    #[error("it cannot continue after the records in the bucket: {0}")]
    Bucket(String),
    /// Any other error of the partition.
    #[error("the leader answers with error {0}")]
    Error(i16),
    /// OFFSET_OUT_OF_RANGE that the ends of the leader's log do not explain.
    #[error("the leader has no offset {offset} after epoch {epoch}, although its log covers it")]
    OutOfRange {
        /// The fetch offset.
        offset: Offset,
        /// The last fetched epoch.
        epoch: LeaderEpoch,
    },
    /// A `DivergingEpoch` that is not before the log's end.
    #[error("the leader says that the logs diverge after epoch {epoch} at {end}, beyond this log")]
    NoDivergence {
        /// The epoch in the leader's response.
        epoch: LeaderEpoch,
        /// The end of that epoch in the leader's response.
        end: Offset,
    },
    /// The leader finds a divergence in batches that it has sent itself.
    #[error(
        "a batch before offset {next} carries leader epoch {epoch}, which contradicts its leader's \
         list of epochs. No checksum covers that field, and the records are intact"
    )]
    DamagedEpoch {
        /// The last fetched epoch.
        epoch: LeaderEpoch,
        /// The fetch offset.
        next: Offset,
    },
    /// A batch in the response is invalid.
    #[error("the leader's answer is refused and will be fetched again: {0}")]
    Refused(BadBatch),
    /// The log takes no appends, or has not stored what it has.
    #[error("its log is not ready for appends")]
    NotStored,
    /// A task has failed.
    #[error("its log has failed: {0}")]
    Log(String),
}

impl Reason {
    /// A short name for metrics and JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Reason::NoLeader => "no_leader",
            Reason::Elected => "elected",
            Reason::Offline => "offline",
            Reason::ShuttingDown => "shutting_down",
            Reason::NoAddress(_) => "no_address",
            Reason::Unreachable(_) => "unreachable",
            Reason::Fenced => "fenced",
            Reason::TieredStorage | Reason::Bucket(_) => "tiered_storage",
            Reason::Error(_) | Reason::OutOfRange { .. } => "leader_error",
            Reason::NoDivergence { .. } | Reason::DamagedEpoch { .. } | Reason::Refused(_) => {
                "bad_answer"
            }
            Reason::NotStored | Reason::Log(_) => "storage",
        }
    }

    /// Whether the problem also occurs briefly in a healthy cluster. Such a problem is retried
    /// soon, and reported only if it lasts.
    pub(super) fn is_routine(&self) -> bool {
        matches!(
            self,
            Reason::Fenced | Reason::Error(_) | Reason::OutOfRange { .. } | Reason::NotStored
        )
    }

    /// Whether the leader's response was damaged or impossible.
    pub(super) fn is_bad_response(&self) -> bool {
        matches!(self, Reason::NoDivergence { .. } | Reason::Refused(_))
    }

    /// Whether asking again in the same leader epoch is in vain.
    pub(super) fn needs_new_epoch(&self) -> bool {
        matches!(self, Reason::Fenced | Reason::TieredStorage)
    }
}
