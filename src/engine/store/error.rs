//! The one error of the embedded API, and how the engine's errors map to it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::disk::lock::LockError;
use crate::disk::{DiskError, errors};
use crate::log::{self, AppendError, JournalError};
use crate::ring::RingError;
use crate::shard::{EngineError, ReadError};

/// Why a call to a [`Store`](crate::Store) or a [`Log`](crate::Log) has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The store was closed, or its last [`Store`](crate::Store) handle was dropped. Keep a `Store`
    /// handle for as long as you use its logs.
    #[error("the store is closed; its logs work only while a Store handle exists")]
    Closed,
    /// A thread of the store has panicked, so the store has stopped. An append with this error may
    /// or may not be stored. Close the store and open it again, which recovers every acknowledged
    /// record.
    #[error("the store has stopped after a panic; close it and open it again")]
    Poisoned,
    /// The handle was inherited by `fork`, and the store's threads run only in the parent. Open the
    /// store after the `fork`.
    #[error("the store belongs to the process that opened it, and this is a forked child")]
    Forked,
    /// One of the store's own threads has called [`Pending::wait`](crate::Pending::wait), for
    /// example in a `tracing` subscriber. The call goes on as if its result had been dropped.
    #[error("a thread of the store cannot wait for the store; drop the result instead")]
    WouldDeadlock,
    /// This or another process has the directory open.
    #[error("{} is in use by process {pid}", .directory.display())]
    Locked {
        /// The store's directory.
        directory: PathBuf,
        /// The process id, or 0 if the process runs in another container or on another machine.
        pid: u32,
    },
    /// The directory is a backup, or belongs to a server or to a newer release. Nothing in it was
    /// changed.
    #[error("{} cannot be opened as a store: {reason}", .directory.display())]
    NotAStore {
        /// The directory.
        directory: PathBuf,
        /// A description of the problem, with advice.
        reason: String,
    },
    /// No log can have this name.
    #[error(
        "{0:?} is no name for a log: use 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-', but not \
         '.', '..' or the name of one of Kafka's internal topics"
    )]
    InvalidName(String),
    /// Kafka counts two names as one if they differ only by `.` and `_`.
    #[error("the name {name:?} differs from the log {existing:?} only by '.' and '_'")]
    NameCollision {
        /// The name that was asked for.
        name: String,
        /// The name of the log that exists.
        existing: String,
    },
    /// The log with this name does not exist, or was deleted.
    #[error("there is no log {0:?}")]
    NotFound(String),
    /// A log with this name exists.
    #[error("the log {0:?} exists already")]
    AlreadyExists(String),
    /// An option is out of its range, or does not allow the call.
    #[error("invalid option: {0}")]
    InvalidOption(String),
    /// The append breaks a rule of its log. Nothing of it was stored.
    #[error("invalid record: {0}")]
    InvalidRecord(String),
    /// The append exceeds the log's limit. Nothing of it was stored.
    #[error(
        "the append has at least {bytes} bytes, and the log allows {limit}; append less at a time, \
         or raise max_batch_bytes and segment_bytes in its LogOptions"
    )]
    TooLarge {
        /// The size of the append.
        bytes: u64,
        /// The log's limit.
        limit: u64,
    },
    /// The file system is full. Reads go on, and appends work again once there is space.
    ///
    /// The append is not stored. But if the program crashes before the log has room again, an
    /// append that was being written when the disk filled up may be found afterwards, whole.
    #[error("the disk is full: {0}")]
    DiskFull(String),
    /// The log has reached its [`max_bytes`](crate::LogOptions::max_bytes). Nothing was stored.
    #[error("the log is full: it has {size} of {limit} bytes; make room with delete_before")]
    Full {
        /// The size of the log.
        size: u64,
        /// The log's limit.
        limit: u64,
    },
    /// Appends whose results were dropped hold 64 MiB, and this log has more than an even share of
    /// that. Nothing was stored. Await a [flush](crate::Log::flush), and append again.
    #[error("appends whose results were dropped hold 64 MiB; await a flush before the next")]
    Backlog,
    /// The records of a [`Log::append_at`](crate::Log::append_at) would have got another offset.
    /// Nothing was stored. The log's records before `next` are acknowledged, and can be read.
    #[error("the append is for offset {offset}, and the log's next offset is {next}")]
    Conflict {
        /// The offset that was asked for.
        offset: u64,
        /// The offset that the first record would have got.
        next: u64,
    },
    /// An append or a cut before this append has failed, in a log that is bounded or truncatable,
    /// or an earlier [`Log::append_at`](crate::Log::append_at) on the same handle has. Nothing was
    /// stored. Handle the earlier failure, and append again.
    #[error("the append is not stored, because a call before it has failed: {0}")]
    AfterFailure(String),
    /// A cut has removed records that the reader has got already, or that its range has. Discard
    /// the records from `end` on, and read again from `offset.min(end)`.
    #[error("the log was cut at offset {end}, and the reader was at {offset}")]
    Truncated {
        /// The offset that the reader would have got next.
        offset: u64,
        /// The end of the log after the cut.
        end: u64,
    },
    /// A cut would divide the records of one append. Nothing was changed.
    #[error("offset {offset} is inside one append_batch, which has the offsets {batch:?}")]
    InsideBatch {
        /// The offset that was asked for.
        offset: u64,
        /// The offsets of the append.
        batch: Range<u64>,
    },
    /// Retention or [`Log::delete_before`](crate::Log::delete_before) has deleted the offset.
    /// Reading can go on at `start`.
    #[error("offset {offset} is deleted: the log starts at {start}")]
    Overtaken {
        /// The offset that was asked for.
        offset: u64,
        /// The first offset that can be read.
        start: u64,
    },
    /// The log has not reached the offset.
    #[error("offset {offset} is beyond the end of the log, which is {end}")]
    BeyondEnd {
        /// The offset that was asked for.
        offset: u64,
        /// The offset that the next record gets.
        end: u64,
    },
    /// These records are damaged or missing on disk. Reading can go on at `offsets.end`. The
    /// offsets of durable records that are known to be lost are never reused.
    #[error(
        "the records {offsets:?} are damaged on disk; reading can go on at {}", .offsets.end
    )]
    Damaged {
        /// The offsets that cannot be read.
        offsets: Range<u64>,
    },
    /// A file cannot be read, written or understood. An append with this error may or may not be
    /// stored, and its log may refuse further calls until the store is opened again. A lack of file
    /// descriptors needs no new opening. [`Error::kind`] gives the operating system's cause.
    #[error("{0}")]
    Io(String),
}

impl Error {
    /// The kind of I/O error that is closest to this one. For [`Error::Io`] it is that of the
    /// operating system's error, or [`Other`](io::ErrorKind::Other) if there was none.
    pub fn kind(&self) -> io::ErrorKind {
        use io::ErrorKind;
        match self {
            // The variant has only its message, because released programs match it that way.
            Error::Io(message) => errors::of_message(message)
                .and_then(DiskError::errno)
                .map_or(ErrorKind::Other, |errno| io::Error::from_raw_os_error(errno).kind()),
            Error::DiskFull(_) => ErrorKind::StorageFull,
            Error::Full { .. } => ErrorKind::QuotaExceeded,
            Error::Locked { .. } | Error::Backlog => ErrorKind::ResourceBusy,
            Error::WouldDeadlock => ErrorKind::Deadlock,
            Error::NotFound(_) | Error::Overtaken { .. } => ErrorKind::NotFound,
            Error::AlreadyExists(_) | Error::NameCollision { .. } => ErrorKind::AlreadyExists,
            Error::NotAStore { .. } | Error::Damaged { .. } => ErrorKind::InvalidData,
            Error::InvalidName(_)
            | Error::InvalidOption(_)
            | Error::InvalidRecord(_)
            | Error::TooLarge { .. }
            | Error::InsideBatch { .. }
            | Error::BeyondEnd { .. } => ErrorKind::InvalidInput,
            Error::Closed
            | Error::Poisoned
            | Error::Forked
            | Error::Conflict { .. }
            | Error::AfterFailure(_)
            | Error::Truncated { .. } => ErrorKind::Other,
        }
    }

    /// The error of the appends that fail because of this one.
    pub(super) fn for_later_appends(&self) -> Error {
        match self {
            Error::Full { .. } | Error::DiskFull(_) | Error::Backlog | Error::AfterFailure(_) => {
                self.clone()
            }
            _ => Error::AfterFailure(self.to_string()),
        }
    }

    /// The cause of the failure, if space or descriptors have run out.
    pub(super) fn shortage(&self) -> Option<DiskError> {
        let (Error::Io(message) | Error::DiskFull(message)) = self else { return None };
        // A log that lacks descriptors refuses calls with `DiskFull` too.
        match errors::of_message(message) {
            Some(cause) if cause.is_shortage() => Some(cause),
            _ => matches!(self, Error::DiskFull(_)).then_some(DiskError::NoSpace),
        }
    }

    /// Makes an I/O failure of a message that ends with its cause.
    pub(super) fn from_message(message: String) -> Error {
        match errors::of_message(&message) {
            Some(DiskError::NoSpace) => Error::DiskFull(message),
            _ => Error::Io(message),
        }
    }

    /// Makes an I/O failure of a message that has advice after its cause.
    fn with_errno(message: impl std::fmt::Display, errno: Option<i32>) -> Error {
        let suffix = errno.map(|errno| format!(" (os error {errno})"));
        Error::from_message(format!("{message}{}", suffix.unwrap_or_default()))
    }

    pub(super) fn from_file(path: &Path, error: &io::Error) -> Error {
        Error::from_message(format!("{}: {error}", path.display()))
    }

    pub(super) fn from_thread(error: io::Error) -> Error {
        let message = format!("a thread of the store cannot run: {error}");
        let is_at_limit = error.kind() == io::ErrorKind::WouldBlock;
        Error::with_errno(message, is_at_limit.then_some(libc::EAGAIN))
    }

    pub(super) fn from_append(error: AppendError) -> Error {
        match error {
            AppendError::MessageTooLarge { size, limit }
            | AppendError::DecompressedTooLarge { size, limit }
            | AppendError::RecordListTooLarge { size, limit } => {
                Error::TooLarge { bytes: size.0, limit: limit.0 }
            }
            AppendError::NoSpace { reason } => Error::DiskFull(reason),
            AppendError::Offline { reason } => {
                Error::Io(format!("the log is offline until the store is opened again: {reason}"))
            }
            other => Error::InvalidRecord(other.to_string()),
        }
    }

    pub(super) fn from_read(error: ReadError) -> Error {
        match error {
            ReadError::Log(log::ReadError::OffsetOutOfRange { offset, log_start, log_end }) => {
                if offset < log_start {
                    Error::Overtaken { offset: offset.0, start: log_start.0 }
                } else {
                    Error::BeyondEnd { offset: offset.0, end: log_end.0 }
                }
            }
            other => Error::Io(other.to_string()),
        }
    }

    pub(super) fn from_engine(error: EngineError) -> Error {
        match error {
            EngineError::Stopped => Error::Closed,
            EngineError::Lock(LockError::Locked { directory, pid }) => {
                Error::Locked { directory, pid }
            }
            EngineError::Journal(JournalError::Replay { error: cause, .. }) => {
                Error::with_errno(error, cause.errno())
            }
            EngineError::Ring(
                RingError::Refused { errno, .. } | RingError::Register { errno, .. },
            ) => Error::with_errno(error, Some(errno)),
            other => Error::from_message(other.to_string()),
        }
    }
}

impl From<Error> for io::Error {
    /// Keeps the error inside, where `io::Error::downcast` finds it.
    fn from(error: Error) -> io::Error {
        io::Error::new(error.kind(), error)
    }
}
