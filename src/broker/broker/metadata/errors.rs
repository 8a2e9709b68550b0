//! Maps the errors of the lower layers to Kafka's error codes, and limits the rate of log lines
//! about clients' faults.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic::Location;
use std::time::{Duration, Instant};

use crate::coordinator::transactions::Refused;
use crate::format::acl::UnknownCode;
use crate::log::{self, AppendError};
use crate::logger;
use crate::shard::ReadError;
use crate::wire::error::ErrorCode;

/// Why a request, or one part of it, is not carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// The error code that the client gets.
    pub code: ErrorCode,
    /// The cause and the remedy. The client gets this text if the response has a field for it.
    pub message: String,
}

impl Refusal {
    /// A refusal with its reason.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }

    /// A refusal for lack of a permission. The message does not reveal whether the resource exists.
    pub fn denied(code: ErrorCode) -> Refusal {
        Refusal::new(code, "Authorization failed.")
    }
}

impl From<UnknownCode> for Refusal {
    fn from(unknown: UnknownCode) -> Refusal {
        Refusal::new(ErrorCode::InvalidRequest, unknown.to_string())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

/// The code of a refused append.
pub fn of_append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::CorruptMessage(_) => ErrorCode::CorruptMessage,
        AppendError::MessageTooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::RecordListTooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::DecompressedTooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::InvalidTimestamp(_) => ErrorCode::InvalidTimestamp,
        AppendError::TooManyProducers { .. } => ErrorCode::PolicyViolation,
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
        AppendError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        AppendError::Offline { .. } if error.is_not_leader() => ErrorCode::NotLeaderOrFollower,
        AppendError::Offline { .. } | AppendError::NoSpace { .. } => ErrorCode::KafkaStorageError,
        AppendError::UnsupportedCompression(_) => ErrorCode::UnsupportedCompressionType,
        AppendError::InvalidBatch(_) | AppendError::InvalidRecord(_) => ErrorCode::InvalidRecord,
    }
}

/// The code of a transaction coordinator's refusal.
pub fn of_transaction(refused: &Refused) -> ErrorCode {
    match refused {
        Refused::EmptyId => ErrorCode::InvalidRequest,
        Refused::Timeout { .. } => ErrorCode::InvalidTransactionTimeout,
        Refused::Mapping => ErrorCode::InvalidProducerIdMapping,
        Refused::Fenced => ErrorCode::ProducerFenced,
        Refused::Concurrent => ErrorCode::ConcurrentTransactions,
        Refused::State(_) => ErrorCode::InvalidTxnState,
        Refused::NotFound => ErrorCode::TransactionalIdNotFound,
        Refused::TooManyIds | Refused::TooManyPartitions | Refused::NoMemory => {
            ErrorCode::PolicyViolation
        }
    }
}

/// The code of a failed read. A damaged batch is a fault of the server's storage, not of the
/// client. Kafka's CORRUPT_MESSAGE would end the consumer.
pub fn of_read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::Log(log::ReadError::OffsetOutOfRange { .. }) => ErrorCode::OffsetOutOfRange,
        ReadError::Log(log::ReadError::Offline(_))
        | ReadError::Disk(_)
        | ReadError::Corrupt { .. } => ErrorCode::KafkaStorageError,
    }
}

/// The most lines about clients' faults that a shard logs in a second. Further lines are counted.
const COMPLAINTS_PER_SECOND_MAX: u32 = 10;

/// The interval between two *rare* lines, which are about a lasting condition or about something
/// that clients do in good faith.
const RARE_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps a client that does the same thing wrong a thousand times a second from filling the log.
#[derive(Debug)]
pub struct Complaints {
    /// The beginning of the second in which lines are being counted.
    second_start: Cell<Instant>,
    written_count: Cell<u32>,
    suppressed_count: Cell<u64>,
    /// The time of the last line of [`Complaints::write_rarely`].
    last_rare_line: Cell<Option<Instant>>,
    /// The callers of [`Complaints::warn_rarely`] that have logged lately, each with its time.
    recent_warnings: RefCell<Vec<(&'static Location<'static>, Instant)>>,
}

impl Default for Complaints {
    fn default() -> Complaints {
        Complaints {
            second_start: Cell::new(Instant::now()),
            written_count: Cell::new(0),
            suppressed_count: Cell::new(0),
            last_rare_line: Cell::new(None),
            recent_warnings: RefCell::default(),
        }
    }
}

impl Complaints {
    /// Writes a line, unless too many came within this second.
    pub fn write(&self, now: Instant, line: impl FnOnce() -> String) {
        if self.admit(now) {
            Self::warn(&line());
        }
    }

    /// Keeps the logging macro out of `write`, which is compiled once for each caller.
    fn warn(line: &str) {
        logger::warn!("{line}");
    }

    /// Counts a line, and returns whether it may be written.
    fn admit(&self, now: Instant) -> bool {
        if now.duration_since(self.second_start.get()) >= Duration::from_secs(1) {
            self.second_start.set(now);
            self.written_count.set(0);
            let suppressed = self.suppressed_count.take();
            if suppressed > 0 {
                logger::warn!("{suppressed} more such lines were left out");
            }
        }

        let is_admitted = self.written_count.get() < COMPLAINTS_PER_SECOND_MAX;
        if is_admitted {
            self.written_count.set(self.written_count.get() + 1);
        } else {
            self.suppressed_count.set(self.suppressed_count.get() + 1);
        }
        is_admitted
    }

    /// Writes a warning about a lasting condition, once a minute for each place in the code.
    #[track_caller]
    pub fn warn_rarely(&self, now: Instant, line: &dyn Fn() -> String) {
        let caller = Location::caller();
        let mut recent_warnings = self.recent_warnings.borrow_mut();
        recent_warnings.retain(|(_, logged_at)| now.duration_since(*logged_at) < RARE_INTERVAL);
        let has_warned = recent_warnings.iter().any(|(location, _)| *location == caller);
        if !has_warned {
            recent_warnings.push((caller, now));
            Self::warn(&line());
        }
    }

    /// Writes a line about something that clients do repeatedly in good faith, once a minute.
    pub fn write_rarely(&self, now: Instant, line: impl FnOnce() -> String) {
        let last_line = self.last_rare_line.get();
        if last_line.is_none_or(|logged_at| now.duration_since(logged_at) >= RARE_INTERVAL) {
            self.last_rare_line.set(Some(now));
            let line = line();
            logger::info!("{line}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complaints_are_bounded_per_second() {
        let complaints = Complaints::default();
        let start = Instant::now();
        let mut written = 0;
        for _ in 0..1_000 {
            complaints.write(start, || {
                written += 1;
                String::new()
            });
        }
        assert_eq!(written, COMPLAINTS_PER_SECOND_MAX);
        complaints.write(start + Duration::from_secs(2), || {
            written += 1;
            String::new()
        });
        assert_eq!(written, COMPLAINTS_PER_SECOND_MAX + 1);
    }
    #[test]
    fn what_is_done_in_good_faith_is_said_once_a_minute() {
        let complaints = Complaints::default();
        let start = Instant::now();
        let mut written = Vec::new();
        for second in 0..121 {
            let now = start + Duration::from_secs(second);
            complaints.write_rarely(now, || {
                written.push(second);
                String::new()
            });
        }
        assert_eq!(written, [0, 60, 120]);
    }
}
