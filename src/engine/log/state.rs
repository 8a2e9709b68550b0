//! Whether a log is in service, and why it is not.

use super::error::AppendError;
use super::partition::PartitionLog;
use crate::disk::DiskError;
use crate::units::Offset;

/// The operations that a log serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogState {
    /// The log serves reads and appends.
    Serving,
    /// The log serves only reads, until [`PartitionLog::resume`] finds free space.
    ReadOnly(Cause),
    /// The log serves nothing until it is opened again. Only with [`Cause::Closed`] is the
    /// directory in the state of a clean stop.
    Offline(Cause),
}

impl LogState {
    /// Ranks the states by how bad they are. A failure never moves a log to a lower rank.
    pub(super) fn severity(self) -> u8 {
        match self {
            // A log counts as closed while its closing plan may still fail, so any failure must be
            // able to replace that state.
            LogState::Serving | LogState::Offline(Cause::Closed) => 0,
            LogState::ReadOnly(_) => 1,
            LogState::Offline(Cause::Write { .. }) => 2,
            LogState::Offline(Cause::Sync { .. }) => 3,
            LogState::Offline(Cause::Retired) => 4,
        }
    }
}

/// The reason why a log is out of service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Cause {
    /// A write, or another step that is not a sync, failed.
    #[error("writing {file}: {error}")]
    Write {
        /// The file of the failed step.
        file: FileName,
        /// The disk's error.
        error: DiskError,
    },
    /// A sync failed. The page cache may now differ from the device, and a second sync could report
    /// success without writing the lost pages.
    #[error("syncing {file}: {error}")]
    Sync {
        /// The file that could not be synced.
        file: FileName,
        /// The disk's error.
        error: DiskError,
    },
    /// The log was closed by a clean stop.
    #[error("the log is closed")]
    Closed,
    /// The log's topic was deleted.
    #[error("the topic is deleted")]
    Retired,
}

/// The file of a log that an error is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileName {
    /// A file of the segment with this base offset.
    Segment(Offset),
    /// Another file of the partition, or its directory.
    Other,
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            FileName::Segment(base) => write!(f, "a file of segment {base:020}", base = base.0),
            FileName::Other => f.write_str("the partition's directory"),
        }
    }
}

/// The stages of a truncation, which `recovery/truncation` describes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TruncationStage {
    Syncing,
    Aborting,
    Cutting,
    Recording,
}

impl PartitionLog {
    /// Whether the log is serving, read-only or offline.
    pub fn state(&self) -> LogState {
        self.state
    }

    /// The error of a log that is out of service. It applies to new appends, and to earlier appends
    /// that cannot be acknowledged yet.
    pub fn append_refusal(&self) -> Option<AppendError> {
        self.check_serving().err()
    }

    /// Fails if the log is read-only or offline.
    pub(super) fn check_serving(&self) -> Result<(), AppendError> {
        match self.state {
            LogState::Serving => Ok(()),
            LogState::ReadOnly(cause) => Err(AppendError::NoSpace { reason: cause.to_string() }),
            LogState::Offline(cause) => Err(AppendError::Offline { reason: cause.to_string() }),
        }
    }

    /// Whether a truncation has begun and not ended.
    pub fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// Whether a truncation keeps the log from starting work on its files.
    pub(super) fn is_paused(&self) -> bool {
        self.truncation.is_some_and(|stage| stage != TruncationStage::Recording)
    }

    /// Whether another thread may be changing the files.
    pub(super) fn is_being_cut(&self) -> bool {
        self.truncation == Some(TruncationStage::Cutting)
    }
}
