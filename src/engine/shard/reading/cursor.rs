//! The cursor of a lagging reader: the loads of one file that are checked, and the boundaries of
//! their batches. Readers that go through the same records together share a cursor.
//!
//! A load that the furthest reader has passed is *released*. It then stays for the other readers
//! only until the shard needs its buffers (`cursors`).

use std::cell::{RefCell, RefMut};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{Notify, oneshot};

use super::locate::{Start, Wanted};
use super::trust::TrustEnd;
use crate::disk::read_buffers::Buffers;
use crate::disk::scheduler::read_ahead::ReadAhead;
use crate::disk::{DiskError, FileId};
use crate::format::batch::HEADER_BYTES;
use crate::log::reads::batch_checker::{Checker, Doubt, Verified};
use crate::log::segments::corrupt_ranges::Boundary;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// A search from an index entry expects its offset within the default interval of the index, and
/// then doubles its loads up to the longer of these lengths.
const SEARCH_BYTES_MIN: ByteCount = ByteCount(4 << 10);
const SEARCH_BYTES_MAX: ByteCount = ByteCount(1 << 20);

/// Consecutive reads of one file.
pub(super) struct Cursor {
    pub segment: Offset,
    pub file: FileId,
    /// The position at which the check has begun.
    pub start: Position,
    /// The number of truncations that had begun when the cursor was opened.
    pub cuts: u64,
    /// Whether acknowledgements wait for the reads, so that the loads are no background work.
    pub is_awaited: bool,
    /// Notified when a load is checked, and when the cursor fails.
    pub changed: Notify,
    state: RefCell<State>,
}

/// The part of a [`Cursor`] that changes.
pub(super) struct State {
    pub read_ahead: ReadAhead,
    /// The offset that the first reader wants, and then the one after the furthest read.
    pub next_offset: Offset,
    pub last_read: Instant,
    /// A handle whose count is the number of cursors that divide the shard's memory.
    pub share: Option<Rc<()>>,
    /// The checker, once it has passed the load that was started last.
    pub checker: oneshot::Receiver<Checker>,
    /// Whether a task is starting loads.
    pub is_starting_loads: bool,
    /// Whether the page cache lacked any of the last load.
    pub was_cold: bool,
    /// Whether the kernel was allowed to read ahead, so that any read may start its next transfer.
    pub has_kernel_read_ahead: bool,
    pub failure: Option<Failure>,
    /// The end of the verified batches, or `None` until the index entry at the start is confirmed.
    pub verified: Option<Boundary>,
    /// Whether any batch so far belongs to a transaction.
    pub has_transactions: bool,
    /// The latest consecutive loads through the page cache, and the trust in which they began.
    pub cached: Option<(Range<Position>, TrustEnd)>,
    /// The end of the bytes that the checker has got.
    checked_to: Position,
    /// The first batch that is not verified, if its header is known.
    next_batch: Option<Range<Boundary>>,
    /// The checked loads, in order. The first `released_count` of them are released.
    loads: VecDeque<Arc<Loaded>>,
    released_count: usize,
    /// The first position that a waiting read needs.
    awaited_from: Option<Position>,
    /// The end of the loads that were dropped, if any was.
    dropped_to: Option<Position>,
    /// The boundaries of the verified batches whose loads are all still here.
    boundaries: VecDeque<Boundary>,
}

/// A load that is checked.
pub(super) struct Loaded {
    pub range: Range<Position>,
    /// The bytes of the range, unless the page cache keeps them.
    pub buffers: Option<Buffers>,
}

/// The reason why a cursor loads no more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// The file was truncated, replaced or deleted, or the cursor's findings are in doubt.
    Ended,
    Disk(DiskError),
    Check(Doubt),
}

/// The bounds within which a read is looked up.
pub(super) struct Bounds {
    /// The end of the batches that the reader may get from the file.
    pub end: Position,
    /// The bytes that are worth waiting for.
    pub read_bytes: ByteCount,
    /// Whether the bytes after the read would be dropped before their reader is back. The read then
    /// takes in the batch that those bytes begin.
    pub is_crowded: bool,
}

/// The result of [`State::look_up`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Lookup {
    /// The read gets these batches. There are none if the first one exceeds its limits.
    Ready(Range<Boundary>),
    /// The bytes before this position have to be checked first.
    Needs(Position),
    /// No batch before this boundary, which is at the end, has the offset or a later one.
    Passed(Boundary),
    /// The loads with the offset were dropped.
    Dropped,
}

impl Cursor {
    /// Creates a cursor, whose first reader wants `offset`.
    pub fn new(place: CursorPlace, start: Start, offset: Offset, read_ahead: ReadAhead) -> Cursor {
        let checker = match start {
            Start::Known(boundary) => Checker::at_boundary(boundary),
            Start::Entry { entry, offset_min } => Checker::at_entry(entry, offset_min),
        };
        let verified = checker.verified();
        let (sender, receiver) = oneshot::channel();
        let _ = sender.send(checker);
        let state = State {
            read_ahead,
            next_offset: offset,
            last_read: Instant::now(),
            share: None,
            checker: receiver,
            is_starting_loads: false,
            was_cold: false,
            has_kernel_read_ahead: false,
            failure: None,
            verified,
            has_transactions: false,
            cached: None,
            checked_to: start.at(),
            next_batch: None,
            loads: VecDeque::new(),
            released_count: 0,
            awaited_from: None,
            dropped_to: None,
            boundaries: verified.into_iter().collect(),
        };
        let CursorPlace { segment, file, cuts, is_awaited } = place;
        let start = start.at();
        let changed = Notify::new();
        Cursor { segment, file, start, cuts, is_awaited, changed, state: RefCell::new(state) }
    }

    pub fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Stops the loads, and wakes the readers. The first failure counts.
    pub fn fail(&self, failure: Failure) {
        self.state().failure.get_or_insert(failure);
        self.changed.notify_waiters();
    }
}

/// The file of a cursor, and the kind of its readers.
#[derive(Clone, Copy)]
pub(super) struct CursorPlace {
    pub segment: Offset,
    pub file: FileId,
    pub cuts: u64,
    pub is_awaited: bool,
}

impl State {
    /// Whether a read of the offset can use this cursor.
    pub fn covers(&self, offset: Offset) -> bool {
        match self.boundaries.front().zip(self.boundaries.back()) {
            Some((first, last)) => {
                first.offset <= offset && offset <= last.offset.max(self.next_offset)
            }
            None => self.verified.is_none() && offset == self.next_offset,
        }
    }

    /// Whether the batch with the offset is verified.
    pub fn has_verified(&self, offset: Offset) -> bool {
        self.covers(offset) && self.verified.is_some_and(|verified| offset < verified.offset)
    }

    /// Finds the batches for a read, or the bytes that it has to wait for.
    pub fn look_up(&self, start: Position, wanted: Wanted, bounds: &Bounds) -> Lookup {
        if !self.covers(wanted.offset) {
            return Lookup::Dropped;
        }
        let first_end = self.boundaries.partition_point(|end| end.offset <= wanted.offset);
        let first = first_end.checked_sub(1).map(|index| self.boundaries[index]);
        let read_bytes = bounds.read_bytes.min(wanted.bytes_max);
        match first {
            Some(first) if bounds.end <= first.at => Lookup::Passed(first),
            Some(first) if first_end < self.boundaries.len() => {
                self.look_up_end(first..self.boundaries[first_end], wanted, bounds)
            }
            Some(_) | None => self.look_up_first(start, wanted, read_bytes),
        }
    }

    /// Handles a read whose first batch is not verified yet.
    fn look_up_first(&self, start: Position, wanted: Wanted, read_bytes: ByteCount) -> Lookup {
        let first_at = match (self.verified, &self.next_batch) {
            (Some(verified), Some(batch)) if wanted.offset < batch.end.offset => {
                if !wanted.at_least_one && wanted.bytes_max < batch.end.at - verified.at {
                    return Lookup::Ready(verified..verified);
                }
                return self.needs(with_next_header(batch).max(verified.at + read_bytes));
            }
            (Some(verified), None) if wanted.offset == verified.offset => verified.at,
            (_, passed) => {
                let from = passed.as_ref().map_or(self.checked_to, |batch| batch.end.at);
                from + (from - start).clamp(SEARCH_BYTES_MIN, SEARCH_BYTES_MAX)
            }
        };
        self.needs(first_at + read_bytes.max(SEARCH_BYTES_MIN))
    }

    /// Handles a read that begins with the verified batch `first`.
    fn look_up_end(&self, first: Range<Boundary>, wanted: Wanted, bounds: &Bounds) -> Lookup {
        let start = first.start;
        let limit = wanted.limit(start.at, bounds.end);
        let fits = |end: &Boundary| end.at <= limit && end.offset <= wanted.stable;
        if !fits(&first.end) {
            let is_readable = first.end.at <= bounds.end && first.end.offset <= wanted.stable;
            let end = if wanted.at_least_one && is_readable { first.end } else { start };
            return Lookup::Ready(start..end);
        }

        let count = self.boundaries.partition_point(fits);
        let end = self.boundaries[count - 1];
        let is_complete = count < self.boundaries.len() || end.offset == wanted.stable;
        let worthwhile_end = limit.min(start.at + bounds.read_bytes);
        if is_complete || worthwhile_end <= end.at {
            return Lookup::Ready(start..end);
        }
        match &self.next_batch {
            Some(batch) if !fits(&batch.end) => Lookup::Ready(start..end),
            // A batch that ends the read is always waited for, or a client that asks for all that
            // there is would lack the last one.
            Some(batch) if bounds.is_crowded || worthwhile_end == limit => {
                self.needs(worthwhile_end.max(with_next_header(batch)))
            }
            Some(_) | None if self.checked_to < worthwhile_end => self.needs(worthwhile_end),
            Some(_) | None => Lookup::Ready(start..end),
        }
    }

    fn needs(&self, end: Position) -> Lookup {
        Lookup::Needs(end.max(self.checked_to + ByteCount(1)))
    }

    /// Returns the loads that have any of the bytes of a range.
    pub fn loads_in(&self, range: Range<Position>) -> impl Iterator<Item = &Arc<Loaded>> {
        let first = self.loads.partition_point(|load| load.range.end <= range.start);
        self.loads.range(first..).take_while(move |load| load.range.start < range.end)
    }

    /// Takes in a load, and what the checker has found in it.
    pub fn add(&mut self, loaded: Loaded, checker: &Checker, found: Verified) {
        self.verified = checker.verified();
        self.checked_to = checker.at();
        self.next_batch = checker.next_batch();
        self.has_transactions |= found.has_transactions;
        self.boundaries.extend(found.boundaries);
        self.loads.push_back(Arc::new(loaded));
        self.trim_boundaries();
    }

    /// The start of the batch at which a search has arrived.
    pub fn searched_to(&self) -> Position {
        match (self.verified, &self.next_batch) {
            (Some(verified), _) => verified.at,
            (None, Some(batch)) => batch.start.at,
            (None, None) => self.checked_to,
        }
    }

    /// Releases the next load if `is_passed` says so, and returns its length.
    pub fn release_next(&mut self, is_passed: impl Fn(&Range<Position>) -> bool) -> Option<u64> {
        let range = &self.loads.get(self.released_count)?.range;
        if !is_passed(range) {
            return None;
        }
        self.released_count += 1;
        Some((range.end - range.start).0)
    }

    /// Keeps the loads from the batch with the offset on, until [`State::end_wait`].
    pub fn begin_wait(&mut self, offset: Offset) {
        let count = self.boundaries.partition_point(|start| start.offset <= offset);
        let from = count.checked_sub(1).map(|index| self.boundaries[index].at);
        self.awaited_from = self.awaited_from.into_iter().chain(from).min();
    }

    pub fn end_wait(&mut self) {
        self.awaited_from = None;
    }

    /// Drops the oldest released load. Slices may still have its buffers. If a waiting read needs
    /// that load, the newest released one stops counting as released instead.
    pub fn drop_released(&mut self) {
        self.released_count -= 1;
        if self.awaited_from.is_some_and(|from| from < self.loads[0].range.end) {
            return;
        }
        let load = self.loads.pop_front().expect("it was released");
        self.dropped_to = Some(load.range.end);
        self.trim_boundaries();
    }

    /// Whether the cursor has neither loads nor a share of the memory.
    pub fn is_empty(&self) -> bool {
        self.loads.is_empty() && self.share.is_none()
    }

    fn trim_boundaries(&mut self) {
        let Some(dropped_to) = self.dropped_to else { return };
        self.boundaries.drain(..self.boundaries.partition_point(|start| start.at < dropped_to));
        if self.loads.is_empty() {
            self.boundaries.shrink_to_fit();
        }
    }
}

/// The end of the bytes that the checker may need to verify a batch.
fn with_next_header(batch: &Range<Boundary>) -> Position {
    batch.end.at + byte_count(HEADER_BYTES)
}
