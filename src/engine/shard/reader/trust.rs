//! Which bytes of a partition are served without a check.
//!
//! | bytes | are checked |
//! |---|---|
//! | from before the log was opened | before they are first served |
//! | written or checked since | again, within the shard's [`Allowance`] |
//! | at the tail, where consumers keep up with producers | never |

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::disk::FileId;
use crate::log::corrupt_ranges::Boundary;
use crate::units::{ByteCount, Offset, Position};

/// A partition remembers so many checked ranges, those that grew last.
const CHECKED_RANGES_MAX: usize = 64;

/// What a shard checks in a second of bytes that it could trust. That covers every read of a quiet
/// server, and costs a busy one less than a hundredth of a core.
const RECHECK_BYTES_MAX: u64 = 16 << 20;

/// A check counts as at least this much, so that their number is bounded as well.
const RECHECK_BYTES_MIN: u64 = 32 << 10;

const PERIOD: Duration = Duration::from_secs(1);

/// A segment and a position in it; later places compare as greater.
pub(super) type Place = (Offset, Position);

/// What one partition's readers know.
#[derive(Default)]
pub(crate) struct Trust {
    /// This process has written the bytes from here on.
    own_from: Place,
    checked: Vec<Checked>,
    tail: Option<Tail>,
    /// Whether readers check nothing, and fail at damage that they notice.
    pub(super) is_strict: bool,
}

/// Good batches of one file. A segment that is cleaned or opened again has another.
struct Checked {
    file: FileId,
    from: Position,
    to: Boundary,
    has_transactions: bool,
}

/// Two places at which readers have reached the end of the log, a [`PERIOD`] or more apart.
struct Tail {
    older: Place,
    newer: Place,
    since: Instant,
}

/// What is left of a shard's [`RECHECK_BYTES_MAX`].
#[derive(Default)]
pub(crate) struct Allowance {
    since: Option<Instant>,
    spent: u64,
}

impl Trust {
    /// Nothing before `end` is trusted any more.
    pub(crate) fn begin_at(&mut self, end: Place) {
        self.own_from = end;
        self.checked.clear();
    }

    pub(super) fn is_own(&self, place: Place) -> bool {
        self.own_from <= place
    }

    /// Where the checked batches end that reach a position.
    pub(super) fn checked_to(&self, file: FileId, at: Position) -> Option<Boundary> {
        let has_it = |it: &&Checked| it.file == file && (it.from..=it.to.at).contains(&at);
        self.checked.iter().find(has_it).map(|it| it.to)
    }

    /// Whether a range was checked, and no batch in it belongs to a transaction.
    pub(in crate::shard) fn lacks_transactions(
        &self,
        file: FileId,
        range: Range<Position>,
    ) -> bool {
        let has_it =
            |it: &Checked| it.file == file && it.from <= range.start && range.end <= it.to.at;
        self.checked.iter().any(|it| has_it(it) && !it.has_transactions)
    }

    pub(super) fn note_checked(
        &mut self,
        file: FileId,
        range: Range<Boundary>,
        has_transactions: bool,
    ) {
        let mut joined = Checked { file, from: range.start.at, to: range.end, has_transactions };
        self.checked.retain(|it| {
            let touches = it.file == file && it.from <= range.end.at && range.start.at <= it.to.at;
            if touches {
                joined.has_transactions |= it.has_transactions;
                joined.from = joined.from.min(it.from);
                joined.to = std::cmp::max_by_key(joined.to, it.to, |it| it.at);
            }
            !touches
        });
        if self.checked.len() == CHECKED_RANGES_MAX {
            self.checked.remove(0);
        }
        self.checked.push(joined);
    }

    pub(super) fn is_tail(&self, place: Place) -> bool {
        self.tail.as_ref().is_some_and(|it| it.older <= place)
    }

    /// A reader has come to the end of the log.
    pub(super) fn note_end(&mut self, end: Place, now: Instant) {
        let tail = self.tail.get_or_insert(Tail { older: end, newer: end, since: now });
        if PERIOD <= now - tail.since {
            *tail = Tail { older: tail.newer, newer: end, since: now };
        }
    }
}

impl Allowance {
    /// Whether anything is left.
    pub(super) fn is_left(&mut self, now: Instant) -> bool {
        if self.since.is_none_or(|it| PERIOD <= now - it) {
            *self = Allowance { since: Some(now), spent: 0 };
        }
        self.spent + RECHECK_BYTES_MIN <= RECHECK_BYTES_MAX
    }

    /// Takes so many bytes, if it has them.
    pub(super) fn take(&mut self, bytes: ByteCount) -> bool {
        let spent = self.spent + bytes.0.max(RECHECK_BYTES_MIN);
        let has_them = spent <= RECHECK_BYTES_MAX;
        if has_them {
            self.spent = spent;
        }
        has_them
    }
}
