//! Slices: ranges of segment files on their way to a reader, on this shard or on another.
//!
//! A slice stays readable whatever becomes of its segment, because a deletion only unlinks the
//! file. On the segment's own shard, the slice pins the file (`plans/pins`). A slice that is *lent*
//! to another shard has a descriptor of its own.
//!
//! The end of a slice may be in the write cache and not yet in the file. A slice looks in the cache
//! first, at the moment when it is read. It keeps nothing in the cache from being evicted.

use std::collections::HashMap;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use super::header_walk::fill_start;
use super::{ReadError, Reading};
use crate::disk::page_cache::{self, PRESENT_FOR, Presence};
use crate::disk::{DiskError, FileId};
use crate::log::{CachedSuffix, WeakSuffix};
use crate::ring::{SendError, SpliceFile, SpliceRange};
use crate::shard::partitions::CutFlag;
use crate::shard::plans::{EngineKind, FilePin, blocking_read};
use crate::shard::runtime::{Stats, on};
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// Whole batches of one segment's file, ready to be sent. The file stays open while the slice
/// exists.
pub struct ReadSlice {
    origin: Origin,
    /// The position of the first byte in the file.
    pub at: Position,
    /// The number of bytes.
    pub length: ByteCount,
    /// Whether the reader's limit on bytes has left out further batches of the segment.
    pub is_limited: bool,
    /// The read state of the shard that sends the slice.
    reading: Rc<Reading>,
    /// Only a slice that reaches beyond the high watermark has this flag. It is set when a
    /// truncation begins, which may change the file in place.
    cut_flag: Option<CutFlag>,
    /// The time until which the slice counts as in the page cache, if it was found there.
    pub(super) in_memory_until: Option<Instant>,
    /// An offset beyond the slice's records, if its reader has seen one in a batch's header.
    pub(super) offset_bound: Option<Offset>,
}

#[derive(Clone)]
enum Origin {
    /// The segment belongs to this shard.
    Own(FilePin),
    /// The segment belongs to another shard.
    Lent(Rc<Loan>),
}

/// The resources with which a shard reads a slice of another shard's segment.
struct Loan {
    file: Arc<OwnedFd>,
    /// The suffix of the slice that was in the write cache when the slice was lent.
    cached: WeakSuffix,
    /// The partition's counter of the bytes sent to readers.
    sent: Arc<AtomicU64>,
}

/// A slice that can be sent to another shard. There, `Engine::borrow_slice` turns it into a
/// [`ReadSlice`].
pub struct LentSlice {
    loan: Loan,
    at: Position,
    length: ByteCount,
    cut_flag: Option<CutFlag>,
    in_memory_until: Option<Instant>,
}

/// The descriptor of a slice's file. While this value exists, the shard does not *park* the file,
/// that is, close it temporarily to make room for other files.
pub struct HeldFile<'a> {
    slice: &'a ReadSlice,
    pub descriptor: Arc<OwnedFd>,
    /// The time until which the rest of the slice counts as in the page cache.
    in_memory_until: Option<Instant>,
}

/// The files that a shard has lent. All lent slices of one file share a descriptor.
pub(super) type Loans = HashMap<FileId, Weak<OwnedFd>>;

impl ReadSlice {
    pub(super) fn new(
        reading: Rc<Reading>,
        pin: FilePin,
        at: Position,
        length: ByteCount,
    ) -> ReadSlice {
        ReadSlice::of(reading, Origin::Own(pin), at, length)
    }

    fn of(reading: Rc<Reading>, origin: Origin, at: Position, length: ByteCount) -> ReadSlice {
        ReadSlice {
            reading,
            origin,
            at,
            length,
            is_limited: false,
            cut_flag: None,
            in_memory_until: None,
            offset_bound: None,
        }
    }

    /// Makes the slice's reads fail after a truncation, if it reaches beyond the high watermark.
    /// Call this right after the slice was located.
    pub(super) fn guarded(self) -> ReadSlice {
        let end = self.at + self.length;
        let cut_flag = match self.pin() {
            Some(pin) if !pin.cell().log().is_committed(pin.segment, end) => {
                Some(pin.cell().next_cut())
            }
            _ => None,
        };
        ReadSlice { cut_flag, ..self }
    }

    /// Whether the slice's bytes in the file never change, so that a socket may refer to their
    /// pages.
    pub fn is_immutable(&self) -> bool {
        self.cut_flag.is_none()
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

    /// Reads the slice into memory.
    ///
    /// # Errors
    /// [`ReadError::Disk`].
    pub async fn bytes(&self) -> Result<Bytes, ReadError> {
        let buffer = BytesMut::zeroed(usize_of(self.length.0));
        let bytes = self.read_into(buffer).await?;
        Ok(bytes.freeze())
    }

    /// Reads the slice into `buffer`, whose length is the slice's.
    ///
    /// # Errors
    /// [`ReadError::Disk`].
    ///
    /// # Panics
    /// When the lengths differ.
    pub async fn read_into(&self, mut buffer: BytesMut) -> Result<BytesMut, ReadError> {
        assert!(u64_of(buffer.len()) == self.length.0);
        let missing = self.cached().copy_to_end_of(&mut buffer);
        self.reading.stats.cache_bytes_out.add(u64_of(buffer.len() - missing));
        fill_start(buffer, missing, |start| self.read_file(start)).await
    }

    /// Fills `buffer` with the start of the slice from the file. It fails after a truncation.
    async fn read_file(&self, buffer: BytesMut) -> Result<BytesMut, DiskError> {
        let result = self.read_origin(buffer).await;
        // After a truncation, other batches with valid checksums may be at this position.
        if self.cut_flag.as_ref().is_some_and(CutFlag::is_set) {
            return Err(DiskError::UnexpectedEnd);
        }
        result
    }

    async fn read_origin(&self, mut buffer: BytesMut) -> Result<BytesMut, DiskError> {
        match &self.origin {
            Origin::Own(pin) => self.reading.runner.read_file(pin.file, self.at, buffer).await,
            Origin::Lent(loan) => {
                let is_plain = self.reading.runner.kind() == EngineKind::PlainFile;
                if is_plain && page_cache::read_unless_cold(loan.file.as_fd(), self.at, &mut buffer)
                {
                    return Ok(buffer);
                }
                blocking_read::read(loan.file.clone(), self.at, buffer).await
            }
        }
    }

    /// Returns the suffix of the slice that is in the write cache right now. The file has the bytes
    /// before that suffix.
    pub fn cached(&self) -> CachedSuffix {
        match &self.origin {
            Origin::Own(pin) => self.reading.runner.cached(pin.file, self.at, self.length),
            Origin::Lent(loan) => loan.cached.upgrade(self.at..self.at + self.length),
        }
    }

    /// The partition's counter of the bytes sent to readers.
    pub fn meter(&self) -> &Arc<AtomicU64> {
        match &self.origin {
            Origin::Own(pin) => &pin.cell().meter.bytes_out,
            Origin::Lent(loan) => &loan.sent,
        }
    }

    /// Counts the slice as sent, for this shard and for its partition.
    pub fn count_sent(&self) {
        self.meter().fetch_add(self.length.0, Ordering::Relaxed);
        self.reading.stats.bytes_out.add(self.length.0);
    }

    /// Whether a copy is cheaper than a splice.
    pub fn is_small(&self) -> bool {
        self.length < self.reading.splice_bytes_min
    }

    /// Whether the slice is sent by splice. With io_uring, a lent slice is spliced even if it is
    /// small, because reading it may be slow.
    pub fn is_spliced(&self) -> bool {
        let is_lent = matches!(self.origin, Origin::Lent(_));
        !self.is_small() || (is_lent && self.reading.runner.kind() == EngineKind::Ring)
    }

    /// Returns the slice's file, for system calls on the shard's thread. Returns `None` with
    /// io_uring, and if the shard has no room to keep the file open.
    pub fn hold(&self) -> Option<HeldFile<'_>> {
        let descriptor = match &self.origin {
            _ if self.reading.runner.kind() == EngineKind::Ring => return None,
            Origin::Own(pin) => self.reading.runner.hold_plain(pin.file)?,
            Origin::Lent(loan) => loan.file.clone(),
        };
        Some(HeldFile { slice: self, descriptor, in_memory_until: self.in_memory_until })
    }

    /// Starts a splice of the slice to a socket. Returns `None` if the bytes have to be sent in
    /// another way.
    pub fn splice_to(
        &self,
        socket: &Rc<OwnedFd>,
    ) -> Option<oneshot::Receiver<Result<(), SendError>>> {
        let file = match &self.origin {
            Origin::Own(pin) => SpliceFile::Own(pin.file),
            Origin::Lent(loan) => SpliceFile::Lent(loan.file.clone()),
        };
        let ReadSlice { at, length, in_memory_until, .. } = *self;
        self.reading.runner.splice(SpliceRange { file, at, length, in_memory_until }, socket)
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
        ReadSlice {
            origin: self.origin.clone(),
            length,
            reading: self.reading.clone(),
            cut_flag: self.cut_flag.clone(),
            ..*self
        }
    }

    /// Splits off and returns the first `length` bytes. This slice keeps the rest.
    pub fn split_to(&mut self, length: ByteCount) -> ReadSlice {
        let first = self.prefix(length);
        self.at += length;
        self.length = ByteCount(self.length.0 - length.0);
        first
    }

    /// Lends the slice to another shard. Returns `None` if this shard has already lent `files_max`
    /// other files, or if the process has no descriptor left.
    pub fn lend(&self, files_max: usize) -> Option<LentSlice> {
        let pin = self.pin()?;
        let file = self.reading.loan_of(pin.file, files_max)?;
        let sent = pin.cell().meter.bytes_out.clone();
        let loan = Loan { file, cached: self.cached().downgrade(), sent };
        Some(LentSlice {
            loan,
            at: self.at,
            length: self.length,
            cut_flag: self.cut_flag.clone(),
            in_memory_until: self.in_memory_until,
        })
    }
}

impl LentSlice {
    /// Keeps only `range`, which is relative to the start of the slice.
    pub fn narrow(self, range: Range<usize>) -> LentSlice {
        assert!(byte_count(range.end) <= self.length);
        LentSlice { at: self.at + byte_count(range.start), length: byte_count(range.len()), ..self }
    }
}

impl HeldFile<'_> {
    /// Waits until the slice is in the page cache from `at` on, so that a system call need not wait
    /// for the device. That call meets any error of the load again.
    pub async fn load_from(&mut self, at: Position) {
        if self.in_memory_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        let rest = at.0..(self.slice.at + self.slice.length).0;
        if page_cache::presence(self.descriptor.as_fd(), rest.clone()) == Presence::Partial {
            let descriptor = self.descriptor.clone();
            let load = move || page_cache::load(descriptor.as_fd(), rest);
            let _ = on(&self.slice.reading.read_ahead.loaders, load).await;
        }
        self.in_memory_until = Some(Instant::now() + PRESENT_FOR);
    }
}

impl Drop for HeldFile<'_> {
    fn drop(&mut self) {
        if let Some(pin) = self.slice.pin() {
            self.slice.reading.runner.release(pin.file);
        }
    }
}

impl Reading {
    /// Takes a slice that another shard has lent, so that this shard can send it.
    pub(crate) fn borrow_slice(self: &Rc<Self>, slice: LentSlice) -> ReadSlice {
        let LentSlice { loan, at, length, cut_flag, in_memory_until } = slice;
        let origin = Origin::Lent(Rc::new(loan));
        ReadSlice { cut_flag, in_memory_until, ..ReadSlice::of(self.clone(), origin, at, length) }
    }

    /// Returns the descriptor that all lent slices of a file share, and opens it if necessary.
    fn loan_of(&self, file: FileId, files_max: usize) -> Option<Arc<OwnedFd>> {
        let mut loans = self.loans.borrow_mut();
        if let Some(descriptor) = loans.get(&file).and_then(Weak::upgrade) {
            return Some(descriptor);
        }

        if files_max <= loans.len() {
            // Make room by removing the loans whose slices are all gone.
            loans.retain(|_, descriptor| descriptor.strong_count() != 0);
            if files_max <= loans.len() {
                return None;
            }
        }

        let descriptor = Arc::new(self.runner.lend(file).ok()?);
        loans.insert(file, Arc::downgrade(&descriptor));
        Some(descriptor)
    }
}
