//! Slices: verified ranges of segment files on their way to a reader, on this shard or on another.
//!
//! A slice stays readable whatever becomes of its segment, because a deletion only unlinks the
//! file. On the segment's own shard, the slice pins the file. A slice that is *lent* to another
//! shard has a descriptor of its own. `slice_bytes` has the ways to the bytes.

use std::collections::HashMap;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::cursor::Loaded;
use super::locate::Wanted;
use super::pin::FilePin;
use super::trust::TrustEnd;
use super::{Reader, Reading};
use crate::disk::FileId;
use crate::log::reads::batch_checker::Checker;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::{ReadLimit, Slice, WeakSuffix};
use crate::shard::partitions::CutFlag;
use crate::shard::runtime::Stats;
use crate::units::{ByteCount, Offset, Position, byte_count};

/// A range that was found in the page cache counts as present for this long. The kernel may evict
/// it at any moment, and does so while a response waits for a slow reader.
const PRESENT_FOR: Duration = Duration::from_millis(50);

/// Whole batches of one segment's file, ready to be sent. The file stays open while the slice
/// exists.
pub struct ReadSlice {
    pub(super) origin: Origin,
    /// The position of the first byte in the file.
    pub at: Position,
    /// The number of bytes.
    pub length: ByteCount,
    /// Whether a limit on bytes has left out further batches of the segment.
    pub is_limited: bool,
    /// Whether it is known that no batch belongs to a transaction.
    pub(super) lacks_transactions: bool,
    /// Whether any of the bytes have left by splice.
    was_spliced: bool,
    /// The read state of the shard that sends the slice.
    pub(super) reading: Rc<Reading>,
    pub(super) contents: Box<Contents>,
    /// The second check, once the verified bytes have left memory. It sees all further bytes.
    pub(super) second_check: Option<Box<Checker>>,
}

/// The batches of a slice, and the places in which they were verified.
#[derive(Clone)]
pub(super) struct Contents {
    /// Whole batches that include the slice's bytes.
    pub batches: Range<Boundary>,
    /// The loads whose buffers have bytes of the slice, in order.
    pub loads: Vec<Weak<Loaded>>,
    /// Strong handles of `loads`, until the slice gives their buffers up.
    kept: Vec<Arc<Loaded>>,
    /// The bytes that may be taken from the page cache, unless `trust_end` is set.
    pub trusted: Range<Position>,
    pub trust_end: TrustEnd,
    /// The time until which `trusted` counts as in the page cache, if each page was found there.
    pub present_until: Option<Instant>,
    /// Whether the slice lies below the high watermark.
    is_committed: bool,
    /// If a truncation has set this flag, the file may have other batches at these positions.
    pub cut_flag: Option<CutFlag>,
}

#[derive(Clone)]
pub(super) enum Origin {
    /// The segment belongs to this shard.
    Own(FilePin),
    /// The segment belongs to another shard.
    Lent(Rc<Loan>),
}

/// The resources with which a shard reads a slice of another shard's segment.
pub(super) struct Loan {
    pub file: Arc<OwnedFd>,
    /// The suffix of the slice that was in the write cache when the slice was lent.
    pub cached: WeakSuffix,
    /// The partition's counter of the bytes sent to readers.
    sent: Arc<AtomicU64>,
}

/// A slice that can be sent to another shard. There, `Engine::borrow_slice` turns it into a
/// [`ReadSlice`].
pub struct LentSlice {
    loan: Loan,
    at: Position,
    length: ByteCount,
    contents: Box<Contents>,
}

/// The files that a shard has lent. All lent slices of one file share a descriptor.
pub(super) type Loans = HashMap<FileId, Weak<OwnedFd>>;

impl ReadSlice {
    /// Creates the slice of some batches in `slice`. So far it may take only the write cache's
    /// bytes without a second check.
    pub(super) fn new(
        reader: &Reader,
        slice: &Slice,
        batches: Range<Boundary>,
        wanted: Wanted,
    ) -> ReadSlice {
        let Range { start, end } = batches;
        let is_committed = wanted.limit == ReadLimit::HighWatermark
            || reader.cell.log().is_committed(slice.segment, end.at);
        let contents = Box::new(Contents {
            batches,
            loads: Vec::new(),
            kept: Vec::new(),
            trusted: Position(0)..Position(0),
            trust_end: reader.trust().end_flag.clone(),
            present_until: None,
            is_committed,
            cut_flag: (!is_committed).then(|| reader.cell.next_cut()),
        });
        let origin = Origin::Own(reader.pin(slice.segment, slice.file));
        let mut located = reader.reading.slice_of(origin, start.at, end.at - start.at, contents);
        located.is_limited = end.at < slice.end && end.offset < wanted.stable;
        located
    }

    /// Lets the slice take a range from the page cache. `is_tested` says whether each page of the
    /// range has just been found there.
    pub(super) fn trust(&mut self, range: Range<Position>, is_tested: bool) {
        self.contents.trusted = range;
        self.contents.present_until = is_tested.then(|| Instant::now() + PRESENT_FOR);
    }

    /// Lets the slice take bytes from the buffers of these loads, and keeps them from reuse.
    pub(super) fn keep(&mut self, loads: Vec<Arc<Loaded>>) {
        self.contents.cut_flag = self.pin().map(|pin| pin.cell().next_cut());
        self.contents.loads = loads.iter().map(Arc::downgrade).collect();
        self.contents.kept = loads;
    }

    /// Whether the slice keeps read buffers from being reused.
    pub fn has_buffers(&self) -> bool {
        !self.contents.kept.is_empty()
    }

    /// Lets the slice's read buffers be reused. It then reads and checks its file again.
    pub fn give_up_buffers(&mut self) {
        self.contents.kept.clear();
    }

    /// Whether the slice's bytes in the file never change, so that a socket may refer to their
    /// pages.
    pub fn is_immutable(&self) -> bool {
        self.contents.is_committed
    }

    /// Whether the slice's segment will get no more records. A reader of such a segment is lagging,
    /// and has no reason to wait for more.
    pub fn is_of_complete_segment(&self) -> bool {
        self.pin().is_some_and(|pin| pin.cell().log().is_complete(pin.segment))
    }

    /// The base offset of the slice's segment, unless another shard has lent the slice.
    pub(crate) fn segment(&self) -> Option<Offset> {
        self.pin().map(|pin| pin.segment)
    }

    /// The partition's counter of the bytes sent to readers.
    pub fn meter(&self) -> &Arc<AtomicU64> {
        match &self.origin {
            Origin::Own(pin) => &pin.cell().meter.bytes_out,
            Origin::Lent(loan) => &loan.sent,
        }
    }

    /// Counts bytes that the slice has just advanced past as sent, for this shard and for the
    /// partition.
    pub fn count_sent(&self, bytes: ByteCount) {
        let stats = self.stats();
        self.meter().fetch_add(bytes.0, Ordering::Relaxed);
        stats.bytes_out.add(bytes.0);
        if self.length.0 == 0 && !self.was_spliced {
            stats.slices_copied.add(1);
        }
    }

    /// Notes that bytes of the slice have entered a pipe.
    pub(super) fn note_splice(&mut self) {
        if !std::mem::replace(&mut self.was_spliced, true) {
            self.stats().slices_spliced.add(1);
        }
    }

    /// Whether a copy is cheaper than a splice.
    pub fn is_small(&self) -> bool {
        self.length < self.reading.splice_bytes_min
    }

    /// Whether the next bytes are to be sent by splice, unless the shard's own memory has them.
    pub fn is_spliced(&self) -> bool {
        (self.was_spliced || !self.is_small()) && self.is_immutable() && self.is_next_trusted()
    }

    /// The counters of the shard that sends the slice.
    pub fn stats(&self) -> &Stats {
        &self.reading.stats
    }

    /// Returns the pin of the slice's file, or `None` if another shard has lent the slice.
    pub(crate) fn pin(&self) -> Option<&FilePin> {
        match &self.origin {
            Origin::Own(pin) => Some(pin),
            Origin::Lent(..) => None,
        }
    }

    /// Returns a slice of the first `length` bytes.
    pub fn prefix(&self, length: ByteCount) -> ReadSlice {
        assert!(length <= self.length);
        self.reading.slice_of(self.origin.clone(), self.at, length, self.contents.clone())
    }

    /// Removes the first `length` bytes, which must end with a batch.
    pub fn skip_batches(&mut self, length: ByteCount) {
        self.advance(length);
        self.contents.batches.start.at = self.at;
    }

    /// Removes the first `length` bytes, and gives up the buffers that held only those.
    pub(super) fn advance(&mut self, length: ByteCount) {
        self.at += length;
        self.length = ByteCount(self.length.0 - length.0);
        let at = self.at;
        self.contents.kept.retain(|load| at < load.range.end);
    }

    /// Lends the slice to another shard. Returns `None` if this shard has already lent `files_max`
    /// other files, or if the process has no descriptor left.
    pub fn lend(&self, files_max: usize) -> Option<LentSlice> {
        let pin = self.pin()?;
        let file = self.reading.loan_of(pin.file, files_max)?;
        let sent = pin.cell().meter.bytes_out.clone();
        let cached = self.cached(self.at..self.at + self.length).downgrade();
        let loan = Loan { file, cached, sent };
        Some(LentSlice { loan, at: self.at, length: self.length, contents: self.contents.clone() })
    }
}

impl LentSlice {
    /// Keeps only `range`, which is relative to the start of the slice.
    pub fn narrow(self, range: Range<usize>) -> LentSlice {
        assert!(byte_count(range.end) <= self.length);
        LentSlice { at: self.at + byte_count(range.start), length: byte_count(range.len()), ..self }
    }
}

impl Reading {
    /// Takes a slice that another shard has lent, so that this shard can send it.
    pub(crate) fn borrow_slice(self: &Rc<Self>, slice: LentSlice) -> ReadSlice {
        let LentSlice { loan, at, length, contents } = slice;
        self.slice_of(Origin::Lent(Rc::new(loan)), at, length, contents)
    }

    fn slice_of(
        self: &Rc<Self>,
        origin: Origin,
        at: Position,
        length: ByteCount,
        contents: Box<Contents>,
    ) -> ReadSlice {
        ReadSlice {
            origin,
            at,
            length,
            is_limited: false,
            lacks_transactions: false,
            was_spliced: false,
            reading: self.clone(),
            contents,
            second_check: None,
        }
    }

    /// Returns the descriptor that all lent slices of a file share, and opens it if necessary.
    fn loan_of(&self, file: FileId, files_max: usize) -> Option<Arc<OwnedFd>> {
        if let Some(descriptor) = self.loans.borrow().get(&file).and_then(Weak::upgrade) {
            return Some(descriptor);
        }
        if files_max <= self.loans.borrow().len() {
            // Make room by removing the loans whose slices are all gone.
            let mut loans = self.loans.borrow_mut();
            loans.retain(|_, descriptor| descriptor.strong_count() != 0);
            if files_max <= loans.len() {
                return None;
            }
        }

        let descriptor = Arc::new(self.descriptor(file)?.try_clone().ok()?);
        self.loans.borrow_mut().insert(file, Arc::downgrade(&descriptor));
        Some(descriptor)
    }
}
