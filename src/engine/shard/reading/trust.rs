//! Tracks which bytes of a partition are *trusted*, which means that they may be served without a
//! check for damage.
//!
//! | bytes | are checked |
//! |---|---|
//! | written before the log was opened | before they are first served |
//! | written or checked since then | again, as far as the shard's [`Allowance`] lasts |
//! | at the tail, where consumers keep up with producers | never |

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::disk::FileId;
use crate::log::corrupt_ranges::Boundary;
use crate::units::{ByteCount, Offset, Position};

/// The number of checked ranges that a partition remembers. It keeps those that grew most recently.
const CHECKED_RANGES_MAX: usize = 64;

/// The number of trusted bytes that a shard may check anyway in each [`PERIOD`]. That covers every
/// read of a quiet server, and costs a busy one less than a hundredth of a core.
const RECHECK_BYTES_MAX: u64 = 16 << 20;

/// A check is charged at least this many bytes, so that the number of checks is bounded as well.
const RECHECK_BYTES_MIN: u64 = 32 << 10;

/// The interval at which an [`Allowance`] is renewed and the start of a [`Tail`] advances.
const PERIOD: Duration = Duration::from_secs(1);

/// A segment's base offset and a position in that segment. A later byte compares as greater.
pub(super) type LogPosition = (Offset, Position);

/// The trusted bytes of one partition.
#[derive(Default)]
pub(super) struct Trust {
    /// This process has written the bytes from here on.
    written_from: LogPosition,
    /// The ranges that checks have found valid. The range that grew most recently is the last one.
    checked: Vec<CheckedRange>,
    tail: Option<Tail>,
    /// If set, readers check nothing, and fail at any damage that they notice.
    pub(super) is_strict: bool,
}

/// Batches of one file that a check has found valid. A segment gets another [`FileId`] when it is
/// cleaned, so its old ranges no longer match.
struct CheckedRange {
    file: FileId,
    from: Position,
    to: Boundary,
    has_transactions: bool,
}

/// The newest part of a log, where consumers keep up with producers. Its start is a position at
/// which a reader once found the end of the log. The start advances at most once in a [`PERIOD`],
/// to the end that was noted at the previous advance.
struct Tail {
    start: LogPosition,
    /// The end that a reader reached at `advanced_at`. The next advance makes it the start.
    next_start: LogPosition,
    advanced_at: Instant,
}

/// A shard's budget of [`RECHECK_BYTES_MAX`] for checks of trusted bytes.
#[derive(Default)]
pub(super) struct Allowance {
    period_start: Option<Instant>,
    spent_bytes: u64,
}

impl Trust {
    /// Stops trusting the bytes before `end`.
    pub(crate) fn begin_at(&mut self, end: LogPosition) {
        self.written_from = end;
        self.checked.clear();
    }

    /// Whether this process has written the byte at `position` since [`Trust::begin_at`].
    pub(super) fn is_freshly_written(&self, position: LogPosition) -> bool {
        self.written_from <= position
    }

    /// Returns the end of the checked range that contains `at` or ends there.
    pub(super) fn checked_to(&self, file: FileId, at: Position) -> Option<Boundary> {
        let checked = self.checked.iter().find(|checked| checked.covers(file, at, at))?;
        Some(checked.to)
    }

    pub(super) fn is_checked(&self, file: FileId, range: Range<Position>) -> bool {
        self.checked.iter().any(|checked| checked.covers(file, range.start, range.end))
    }

    /// Whether a range was checked, and no batch in it belongs to a transaction.
    pub(super) fn lacks_transactions(&self, file: FileId, range: Range<Position>) -> bool {
        self.checked.iter().any(|checked| {
            checked.covers(file, range.start, range.end) && !checked.has_transactions
        })
    }

    /// Remembers a range of valid batches, and merges it with the ranges that it touches.
    pub(super) fn note_checked(
        &mut self,
        file: FileId,
        range: Range<Boundary>,
        has_transactions: bool,
    ) {
        let mut merged =
            CheckedRange { file, from: range.start.at, to: range.end, has_transactions };
        let touches = |checked: &mut CheckedRange| {
            checked.file == file && checked.from <= range.end.at && range.start.at <= checked.to.at
        };
        for neighbour in self.checked.extract_if(.., touches) {
            merged.has_transactions |= neighbour.has_transactions;
            merged.from = merged.from.min(neighbour.from);
            if merged.to.at <= neighbour.to.at {
                merged.to = neighbour.to;
            }
        }

        if self.checked.len() == CHECKED_RANGES_MAX {
            self.checked.remove(0);
        }
        self.checked.push(merged);
    }

    /// Keeps the checked ranges of a file that was closed, and is open again under another handle.
    pub(super) fn note_reopened(&mut self, earlier: FileId, file: FileId) {
        for checked in self.checked.iter_mut().filter(|checked| checked.file == earlier) {
            checked.file = file;
        }
    }

    pub(super) fn is_tail(&self, position: LogPosition) -> bool {
        self.tail.as_ref().is_some_and(|tail| tail.start <= position)
    }

    /// Notes that a reader has reached the end of the log, which is at `end`.
    pub(super) fn note_end(&mut self, end: LogPosition, now: Instant) {
        let tail = self.tail.get_or_insert(Tail { start: end, next_start: end, advanced_at: now });
        if PERIOD <= now - tail.advanced_at {
            *tail = Tail { start: tail.next_start, next_start: end, advanced_at: now };
        }
    }
}

impl CheckedRange {
    fn covers(&self, file: FileId, from: Position, to: Position) -> bool {
        self.file == file && self.from <= from && to <= self.to.at
    }
}

impl Allowance {
    /// Begins a new period with a full budget, if the current period is over.
    pub(super) fn renew_if_due(&mut self, now: Instant) {
        if self.period_start.is_none_or(|start| PERIOD <= now - start) {
            *self = Allowance { period_start: Some(now), spent_bytes: 0 };
        }
    }

    /// Whether the rest of the budget is too small even for the shortest check.
    pub(super) fn is_used_up(&self) -> bool {
        RECHECK_BYTES_MAX < self.spent_bytes + RECHECK_BYTES_MIN
    }

    /// Charges a check of this many bytes. Returns `false`, and charges nothing, if the rest of the
    /// budget is too small.
    pub(super) fn try_spend(&mut self, bytes: ByteCount) -> bool {
        let spent_bytes = self.spent_bytes + bytes.0.max(RECHECK_BYTES_MIN);
        if RECHECK_BYTES_MAX < spent_bytes {
            return false;
        }
        self.spent_bytes = spent_bytes;
        true
    }
}
