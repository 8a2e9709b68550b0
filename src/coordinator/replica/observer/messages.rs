//! What goes into an [`Observer`](super::Observer), and what comes out.

use bytes::BytesMut;

use crate::format::batch::{BatchHeader, RecordBatch};
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::units::{LeaderEpoch, Offset, Position};

/// The times of the search for the leader.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The first pause after a failure; it doubles with each further one.
    pub backoff_ms: u64,
    /// How long the other controllers take to notice that their leader has failed.
    pub fetch_timeout_ms: u64,
}

/// The end of a log.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct LogEnd {
    /// The offset after its last record.
    pub offset: Offset,
    /// The epoch of that record; 0 for an empty log.
    pub epoch: LeaderEpoch,
}

impl LogEnd {
    /// The end of a log whose last batch this is; `None` if its offsets make no sense.
    pub fn after(header: &BatchHeader) -> Option<LogEnd> {
        let last = header.last_offset().filter(|it| *it < Offset::MAX)?;
        Some(LogEnd { offset: last + 1, epoch: header.leader_epoch })
    }
}

/// A request for a controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// Has to come back with the response.
    pub number: u64,
    /// Host and port.
    pub address: String,
    /// The quorum's epoch, as far as it is known.
    pub epoch: LeaderEpoch,
    /// What it asks for.
    pub wanted: FetchTarget,
}

/// What a [`Request`] asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchTarget {
    /// A Fetch.
    Log {
        /// The end of the observer's log.
        from: LogEnd,
        /// The observer's high watermark.
        high_watermark: Option<Offset>,
    },
    /// A FetchSnapshot.
    Snapshot {
        /// The snapshot.
        id: SnapshotId,
        /// How much of it has come.
        position: Position,
    },
}

/// The outcome of a [`Request`].
#[derive(Clone, Debug)]
pub enum ObserverResponse {
    /// No response, or an error that says nothing about the leader.
    Failed,
    /// The controller doesn't lead in the request's epoch.
    NotLeader {
        /// The epoch that it is in.
        epoch: LeaderEpoch,
        /// Host and port of the leader of that epoch, if it knows one.
        leader: Option<String>,
    },
    /// The observer's log is no prefix of the leader's.
    Diverging,
    /// The leader's log no longer reaches back that far, but this snapshot does.
    Snapshot(SnapshotId),
    /// What follows the observer's log.
    Records {
        /// Unchecked batches, committed or not.
        records: BytesMut,
        /// A new leader knows none at first.
        high_watermark: Option<Offset>,
    },
    /// A part of a snapshot.
    Piece(Piece),
}

/// A part of a snapshot, as the leader describes it.
#[derive(Clone, Debug)]
pub struct Piece {
    /// The snapshot.
    pub id: SnapshotId,
    /// Bytes of all of it.
    pub size: u64,
    /// Where this part begins.
    pub position: Position,
    /// The part.
    pub bytes: BytesMut,
}

/// What the observer's owner has to do.
#[derive(Debug)]
pub enum Action {
    /// Forget all that has been applied. It never comes after a [`Action::Publish`].
    Discard,
    /// Replace all that has been applied by this snapshot.
    Load(SnapshotId, Snapshot),
    /// Apply this batch, which is committed and follows the last one.
    Apply(RecordBatch),
    /// Everything below the leader's high watermark has been applied, and nothing else.
    Publish,
    /// Tell the operator. The observer tries again.
    Report(Trouble),
    /// The observer can't go on.
    Stop(Fault),
}

/// What is wrong with a response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Trouble {
    /// A controller lags, or has lost its data.
    #[error("it is in epoch {0}, which is over")]
    OldEpoch(LeaderEpoch),
    /// The batch that should begin at this offset is wrong.
    #[error("its batch for offset {0} of the metadata log is refused, and is fetched again: {1}")]
    Batch(Offset, String),
    /// A snapshot is wrong.
    #[error("its snapshot {0} is refused, and is fetched again: {1}")]
    Snapshot(SnapshotId, String),
}

/// Why an observer can't go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Fault {
    /// Records that were committed are gone.
    #[error(
        "the active controller lacks metadata that was committed (up to offset {} in epoch {}): \
         the controllers have lost data or were formatted anew; this node stays out until they are \
         restored as docs/cluster-recovery.md says",
        .0.offset,
        .0.epoch
    )]
    Diverged(LogEnd),
}
