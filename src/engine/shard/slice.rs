//! Ranges of files on their way to a reader, on this shard or on another.
//!
//! A range stays readable to its end whatever becomes of its segment: deletion is unlink, and the
//! file stays open. Here it does because a plan's `Close` of it is put off until the last slice is
//! gone; another shard is lent a descriptor of its own.
//!
//! The end of a range may be in the write cache and not yet in the file. A slice looks there first,
//! at the moment at which it is read, and keeps nothing from being evicted.

use std::collections::HashMap;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};

use crate::disk::{DiskError, FileId, Plan, PlanTag, Step, plain};
use crate::log::{CachedSuffix, WeakSuffix};
use crate::ring::SpliceFile;
use crate::shard::engine::{Core, Engine};
use crate::shard::lent;
use crate::shard::partition::{Partition, PartitionCell};
use crate::shard::reader::{ReadError, fill_start};
use crate::shard::storage::{EngineKind, Storage};
use crate::shard::truncation::CutFlag;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// Whole batches of one segment's file, ready to be sent. While it exists the file stays open.
pub struct ReadSlice {
    origin: Origin,
    /// The position of the first byte in the file.
    pub at: Position,
    /// How many bytes.
    pub length: ByteCount,
    /// The shard that sends the slice.
    pub core: Rc<Core>,
    /// Tells a slice beyond the high watermark that a truncation has cut its file in place.
    cut: Option<CutFlag>,
}

#[derive(Clone)]
enum Origin {
    Own(FilePin),
    Lent(Rc<Loan>),
}

/// What another shard needs to read a range.
struct Loan {
    file: Arc<OwnedFd>,
    cached: WeakSuffix,
    /// Its partition's count of bytes sent.
    sent: Arc<AtomicU64>,
}

/// A slice that can go to another shard, which makes it its own by `Engine::borrow_slice`.
pub struct LentSlice {
    loan: Loan,
    at: Position,
    length: ByteCount,
    cut: Option<CutFlag>,
}

/// A slice's file, which is not parked meanwhile.
pub struct HeldFile<'a> {
    slice: &'a ReadSlice,
    pub descriptor: Arc<OwnedFd>,
}

/// The files that a shard has lent: all who read one share its descriptor.
pub(crate) type Loans = HashMap<FileId, Weak<OwnedFd>>;

/// The pinned files that each plan in flight was to close.
pub(crate) type Spared = HashMap<PlanTag, (Rc<PartitionCell>, Vec<FileId>)>;

/// Keeps a segment's file open and its index loaded.
pub(crate) struct FilePin {
    partition: Partition,
    pub segment: Offset,
    pub file: FileId,
}

/// What a partition knows of a file that is pinned.
pub(crate) struct Pinned {
    pub segment: Offset,
    count: u32,
    /// The log takes it for closed; the last pin closes it.
    is_given_up: bool,
}

impl ReadSlice {
    pub(crate) fn new(pin: FilePin, at: Position, length: ByteCount) -> ReadSlice {
        let core = pin.partition.core.clone();
        ReadSlice { core, origin: Origin::Own(pin), at, length, cut: None }
    }

    /// For a slice that was just located, and may reach beyond the high watermark.
    pub(super) fn guarded(self) -> ReadSlice {
        let end = self.at + self.length;
        let pin = self.pin().filter(|it| !it.partition.cell.log().is_committed(it.segment, end));
        ReadSlice { cut: pin.map(|it| it.partition.cell.next_cut()), ..self }
    }

    /// Whether its bytes in the file never change, so that a socket may refer to their pages.
    pub fn is_immutable(&self) -> bool {
        self.cut.is_none()
    }

    /// Whether its segment will never have more: a reader behind it has no reason to wait.
    pub fn is_of_complete_segment(&self) -> bool {
        self.pin().is_some_and(|pin| pin.partition.cell.log().is_complete(pin.segment))
    }

    /// Reads the slice into memory.
    ///
    /// # Errors
    /// [`ReadError::Disk`].
    pub async fn bytes(&self) -> Result<Bytes, ReadError> {
        Ok(self.read_into(BytesMut::zeroed(usize_of(self.length.0))).await?.freeze())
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
        self.core.stats.cache_bytes_out.add(u64_of(buffer.len() - missing));
        fill_start(buffer, missing, |start| self.read_file(start)).await
    }

    async fn read_file(&self, buffer: BytesMut) -> Result<BytesMut, ReadError> {
        let read = self.read_origin(buffer).await;
        // Other batches may stand there now, with good checksums.
        let is_cut = self.cut.as_ref().is_some_and(CutFlag::is_set);
        if is_cut { Err(ReadError::Disk(DiskError::UnexpectedEnd)) } else { read }
    }

    async fn read_origin(&self, mut buffer: BytesMut) -> Result<BytesMut, ReadError> {
        match &self.origin {
            Origin::Own(pin) => self.core.read_file(pin.file, self.at, buffer).await,
            Origin::Lent(loan) if self.core.options.kind == EngineKind::Ring => {
                lent::read(loan.file.clone(), self.at, buffer).await.map_err(ReadError::Disk)
            }
            Origin::Lent(loan) => match plain::read_at(&loan.file, self.at, &mut buffer) {
                Ok(()) => Ok(buffer),
                Err((_, error)) => Err(ReadError::Disk(error)),
            },
        }
    }

    /// What the write cache has of its end right now. The file has the bytes before that.
    pub fn cached(&self) -> CachedSuffix {
        match &self.origin {
            Origin::Own(pin) => self.core.cached(pin.file, self.at, self.length),
            Origin::Lent(loan) => loan.cached.upgrade(self.at..self.at + self.length),
        }
    }

    /// Its partition's count of bytes sent.
    pub fn meter(&self) -> &Arc<AtomicU64> {
        match &self.origin {
            Origin::Own(pin) => &pin.partition.cell.meter.bytes_out,
            Origin::Lent(loan) => &loan.sent,
        }
    }

    /// Counts it as sent, for this shard and for its partition.
    pub fn count_sent(&self) {
        self.meter().fetch_add(self.length.0, Ordering::Relaxed);
        self.core.stats.bytes_out.add(self.length.0);
    }

    /// Whether a copy is cheaper than a splice.
    pub fn is_small(&self) -> bool {
        self.length < self.core.options.splice_bytes_min
    }

    /// Whether it goes to a socket by splice. On a ring a lent one does at any size: a read may be
    /// slow.
    pub fn is_spliced(&self) -> bool {
        !self.is_small() || (self.core.options.kind == EngineKind::Ring && self.pin().is_none())
    }

    /// Its file, for system calls that may wait for the device: `None` on a ring, and for want of
    /// room for open files.
    pub fn hold(&self) -> Option<HeldFile<'_>> {
        let mut storage = self.core.storage.borrow_mut();
        let Storage::Plain(plain) = storage.below() else { return None };
        let descriptor = match &self.origin {
            Origin::Own(pin) => plain.share(pin.file).filter(|_| storage.hold(pin.file))?,
            Origin::Lent(loan) => loan.file.clone(),
        };
        Some(HeldFile { slice: self, descriptor })
    }

    /// The file as a splice names it.
    pub(crate) fn source(&self) -> SpliceFile {
        match &self.origin {
            Origin::Own(pin) => SpliceFile::Own(pin.file),
            Origin::Lent(loan) => SpliceFile::Lent(loan.file.clone()),
        }
    }

    /// Its segment, if that is this shard's.
    pub(crate) fn pin(&self) -> Option<&FilePin> {
        match &self.origin {
            Origin::Own(pin) => Some(pin),
            Origin::Lent(..) => None,
        }
    }

    /// Its first `length` bytes.
    pub fn prefix(&self, length: ByteCount) -> ReadSlice {
        assert!(length <= self.length);
        let origin = self.origin.clone();
        let core = self.core.clone();
        let cut = self.cut.clone();
        ReadSlice { origin, at: self.at, length, core, cut }
    }

    /// Takes the first `length` bytes off, to be read on their own.
    pub fn split_to(&mut self, length: ByteCount) -> ReadSlice {
        let first = self.prefix(length);
        self.at += length;
        self.length = ByteCount(self.length.0 - length.0);
        first
    }

    /// Lends the slice to another shard; `None` when this shard has lent `files_max` other files,
    /// or the process has no descriptor left.
    pub fn lend(&self, files_max: usize) -> Option<LentSlice> {
        let file = self.core.loan_of(self.pin()?.file, files_max)?;
        let sent = self.pin()?.partition.cell.meter.bytes_out.clone();
        let loan = Loan { file, cached: self.cached().downgrade(), sent };
        Some(LentSlice { loan, at: self.at, length: self.length, cut: self.cut.clone() })
    }
}

impl LentSlice {
    /// Keeps only a range of its bytes.
    pub fn narrow(self, range: Range<usize>) -> LentSlice {
        assert!(byte_count(range.end) <= self.length);
        LentSlice { at: self.at + byte_count(range.start), length: byte_count(range.len()), ..self }
    }
}

impl Drop for HeldFile<'_> {
    fn drop(&mut self) {
        if let Some(pin) = self.slice.pin() {
            self.slice.core.storage.borrow_mut().release(pin.file);
        }
    }
}

impl Engine {
    /// What another shard has lent, to be sent by this one.
    pub(crate) fn borrow_slice(&self, LentSlice { loan, at, length, cut }: LentSlice) -> ReadSlice {
        ReadSlice { origin: Origin::Lent(Rc::new(loan)), at, length, core: self.core.clone(), cut }
    }
}

impl Core {
    fn loan_of(&self, file: FileId, files_max: usize) -> Option<Arc<OwnedFd>> {
        let mut loans = self.loans.borrow_mut();
        if let Some(lent) = loans.get(&file).and_then(Weak::upgrade) {
            return Some(lent);
        }
        if files_max <= loans.len() {
            loans.retain(|_, lent| lent.strong_count() != 0);
        }
        if files_max <= loans.len() {
            return None;
        }
        let lent = Arc::new(self.lend(file).ok()?);
        loans.insert(file, Arc::downgrade(&lent));
        Some(lent)
    }

    /// Takes the closing of pinned files out of a plan that deletes or retires them.
    pub(crate) fn spare_pinned(&self, plan: &mut Plan) {
        let closes = plan.steps.iter().filter(|step| matches!(step, Step::Close { .. })).count();
        // One that only closes is for files that nobody reads, and must not become empty.
        if closes == 0 || closes == plan.steps.len() {
            return;
        }
        let Some(cell) = self.cell(plan.tag.owner) else { return };
        let mut spared = Vec::new();
        plan.steps.retain(|step| match step {
            Step::Close { file } if cell.give_up(*file) => {
                spared.push(*file);
                false
            }
            _ => true,
        });
        if !spared.is_empty() {
            self.spared.borrow_mut().insert(plan.tag, (cell, spared));
        }
    }

    /// A plan is over, and no longer needs the files whose closing was taken out of it.
    pub(super) fn release_spared(&self, tag: PlanTag) {
        if self.spared.borrow().is_empty() {
            return;
        }
        let Some((cell, files)) = self.spared.borrow_mut().remove(&tag) else { return };
        files.into_iter().for_each(|file| self.unpin(&cell, file));
    }

    /// Closes a file that its log no longer has, or leaves that to its last pin.
    pub(super) fn close_after_readers(&self, cell: &PartitionCell, file: FileId) {
        match cell.give_up(file) {
            true => self.unpin(cell, file),
            false => self.submit(self.reader_plan(Step::Close { file })),
        }
    }

    fn unpin(&self, cell: &PartitionCell, file: FileId) {
        let mut pins = cell.pins.borrow_mut();
        let pinned = pins.get_mut(&file).expect("it was pinned before");
        pinned.count -= 1;
        if pinned.count == 0 && pins.remove(&file).is_some_and(|it| it.is_given_up) {
            self.submit(self.reader_plan(Step::Close { file }));
        }
    }
}

impl PartitionCell {
    /// Leaves the closing of a file to its pins; whether it has any. The plan becomes one of them:
    /// it may still sync the file when the last reader is gone.
    fn give_up(&self, file: FileId) -> bool {
        let mut pins = self.pins.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_given_up = true;
        pinned.count = pinned.count + 1;
        true
    }
}

impl FilePin {
    pub fn new(partition: &Partition, segment: Offset, file: FileId) -> FilePin {
        let first = Pinned { segment, count: 0, is_given_up: false };
        partition.cell.pins.borrow_mut().entry(file).or_insert(first).count += 1;
        FilePin { partition: partition.clone(), segment, file }
    }
}

impl Clone for FilePin {
    fn clone(&self) -> FilePin {
        FilePin::new(&self.partition, self.segment, self.file)
    }
}

impl Drop for FilePin {
    fn drop(&mut self) {
        self.partition.core.unpin(&self.partition.cell, self.file);
    }
}
