//! The inputs and outputs of an [`Observer`](super::Observer).

use bytes::BytesMut;

use super::SNAPSHOT_BYTES_MAX;
use crate::format::batch::{BatchError, BatchHeader, RecordBatch};
use crate::format::kraft_snapshot::{Snapshot, SnapshotError, SnapshotId};
use crate::units::{LeaderEpoch, Offset, Position};

/// The timing of the search for the leader.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The first pause after a failure; it doubles with each further one.
    pub backoff_ms: u64,
    /// The time that the other controllers take to notice that their leader has failed.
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
    /// Returns the end of a log whose last batch has this header, or `None` if the header's offsets
    /// are invalid.
    pub fn after(header: &BatchHeader) -> Option<LogEnd> {
        let last = header.last_offset().filter(|last| *last < Offset::MAX)?;
        Some(LogEnd { offset: last + 1, epoch: header.leader_epoch })
    }
}

/// A request for a controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The request's number, which the caller passes back with the response.
    pub number: u64,
    /// The controller's host and port.
    pub address: String,
    /// The quorum's epoch, as far as it is known.
    pub epoch: LeaderEpoch,
    /// The data that the request asks for.
    pub wanted: FetchTarget,
}

/// The data that a [`Request`] asks for.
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
        /// The number of bytes that have arrived so far.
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
        /// The controller's own epoch.
        epoch: LeaderEpoch,
        /// The host and port of that epoch's leader, if the controller knows the leader.
        leader: Option<String>,
    },
    /// The observer's log is no prefix of the leader's.
    Diverging,
    /// The leader's log starts after the fetch offset, and this snapshot replaces the deleted
    /// records.
    Snapshot(SnapshotId),
    /// The records that follow the observer's log.
    Records {
        /// Unchecked batches, committed or not.
        records: BytesMut,
        /// The leader's high watermark. A new leader does not know one at first.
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
    /// The size of the whole snapshot in bytes.
    pub size: u64,
    /// The position of this part in the snapshot.
    pub position: Position,
    /// The bytes of this part.
    pub bytes: BytesMut,
}

/// An action that the observer's owner has to carry out.
#[derive(Debug)]
pub enum Action {
    /// Forget all that has been applied. This action never comes after an [`Action::Publish`].
    Discard,
    /// Replace all that has been applied by this snapshot.
    Load(SnapshotId, Snapshot),
    /// Apply this batch, which is committed and follows the last one.
    Apply(RecordBatch),
    /// Publish the image. It has everything below the leader's high watermark, and nothing else.
    Publish,
    /// Tell the operator. The observer tries again.
    Report(Trouble),
    /// The observer can't go on.
    Stop(Fault),
}

/// A fault in a controller's response, after which the observer tries again.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Trouble {
    /// A controller lags, or has lost its data.
    #[error("it is in epoch {0}, which is over")]
    OldEpoch(LeaderEpoch),
    /// The batch that should begin at this offset is wrong.
    #[error("its batch for offset {0} of the metadata log is refused, and is fetched again: {1}")]
    Batch(Offset, InvalidBatch),
    /// A snapshot is wrong.
    #[error("its snapshot {0} is refused, and is fetched again: {1}")]
    Snapshot(SnapshotId, InvalidSnapshot),
}

/// Why a batch of the metadata log is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidBatch {
    /// The batch cannot be decoded.
    #[error(transparent)]
    Unreadable(#[from] BatchError),
    /// The batch has this base offset, and does not continue the observer's log.
    #[error("it has the offset {0}")]
    Offset(i64),
    /// The batch's epoch is outside of the possible range.
    #[error("it has the epoch {epoch}, not {least} to {most}")]
    Epoch {
        /// The epoch in the batch's header.
        epoch: LeaderEpoch,
        /// The last epoch of the observer's log.
        least: LeaderEpoch,
        /// The quorum's epoch.
        most: LeaderEpoch,
    },
    /// The log of an earlier run has a different batch at this offset.
    #[error("the local log has another")]
    DiffersFromLocal,
}

/// Why the download of a snapshot is given up.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidSnapshot {
    /// The snapshot has this size, which is above the limit.
    #[error("it has {0} bytes, and the limit is {SNAPSHOT_BYTES_MAX}")]
    TooLarge(u64),
    /// A piece does not continue the download, or reaches beyond the snapshot's end.
    #[error("the piece after byte {at} of {size} does not fit")]
    WrongPiece {
        /// The number of bytes that have arrived.
        at: u64,
        /// The size of the snapshot.
        size: u64,
    },
    /// A piece is empty.
    #[error("it is cut short at byte {at} of {size}")]
    EmptyPiece {
        /// The number of bytes that have arrived.
        at: u64,
        /// The size of the snapshot.
        size: u64,
    },
    /// All bytes have arrived, but cannot be decoded.
    #[error("it is cut short or damaged ({0})")]
    Unreadable(SnapshotError),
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
