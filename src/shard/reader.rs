//! Reads: from an offset to whole batches of one file.
//!
//! The log's index gives the start of a batch at or before the offset and a batch-aligned end; the
//! headers in between, read in small windows, give the very batch. Bytes are read or spliced
//! afterwards, from exactly there.

mod entries;

mod times;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use crate::disk::{DiskError, FileId, Lane, Plan, PlanTag, Step};
use crate::format::batch::{BatchHeader, RecordBatch};
use crate::format::scan::{self, Scan, Window};
use crate::format::stored;
use crate::log::producers::Ended;
use crate::log::{Located, Slice};
use crate::shard::engine::{Core, now};
use crate::shard::partition::Partition;
use crate::shard::runtime;
use crate::shard::slice::{FilePin, ReadSlice};
use crate::units::{
    ByteCount, LeaderEpoch, Offset, Position, Timestamp, byte_count, u64_of, usize_of,
};

/// How much of a file is read at a time while only headers matter.
const WINDOW_BYTES: u64 = 8 << 10;

/// The owner that reads on behalf of fetches carry; no log has this number.
const READER: u32 = u32::MAX;

/// Why records could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// The log refuses: out of range, or offline.
    #[error(transparent)]
    Log(#[from] crate::log::ReadError),
    /// The file could not be read.
    #[error("reading failed: {0}")]
    Disk(DiskError),
    /// No valid batch stands where one must.
    #[error("no valid batch at position {at}")]
    Corrupt {
        /// Where in the segment's `.log`.
        at: Position,
    },
}

impl ReadError {
    /// What the operator of a server can do, to follow the message.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            ReadError::Corrupt { .. } => "; stop the server and run `uringlog repair`",
            ReadError::Log(_) | ReadError::Disk(_) => "",
        }
    }
}

/// A record found by its time.
pub type FoundRecord = (Timestamp, Offset, LeaderEpoch);

impl Partition {
    /// Whole batches from the one that holds `offset` on, at most `bytes_max` bytes of one
    /// segment; with `at_least_one` the first batch comes whatever its size. `None` when nothing
    /// is readable there yet (or the first batch is too large).
    ///
    /// # Errors
    /// [`ReadError::Log`] below the log start and beyond the log end; [`ReadError::Disk`].
    pub async fn locate(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let Some((slice, start, _pin)) = self.start(offset).await? else { return Ok(None) };
        self.cut(&slice, start, (bytes_max, at_least_one)).await
    }

    /// The same for a reader of committed records: no batch from `stable` on, which is a last
    /// stable offset of this partition.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn locate_stable(
        &self,
        (offset, stable): (Offset, Offset),
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let Some((mut slice, start, _pin)) = self.start(offset).await? else { return Ok(None) };
        if stable <= offset {
            return Ok(None);
        }
        // The end is a batch's, too: transactions begin with one.
        let ends_here = slice.next_segment.is_none_or(|next| stable < next);
        if ends_here
            && let Some((end, at, _pin)) = self.start(stable).await?
            && end.file == slice.file
        {
            slice.end = slice.end.min(at);
        }
        if slice.end <= start {
            return Ok(None);
        }
        self.cut(&slice, start, (bytes_max, at_least_one)).await
    }

    /// The aborted transactions that a reader of committed records has to leave out of what it
    /// reads from `offset` on in `slice`.
    pub fn aborted_in(&self, offset: Offset, slice: &ReadSlice) -> Vec<Ended> {
        let (log, pin) = (self.cell.log(), slice.pin().expect("a slice of this partition"));
        let end = log.offset_bound((pin.segment, pin.file), slice.at + slice.length);
        // A transaction whose marker is passed over would hide its producer's later ones.
        log.aborted(log.offset_past_corruption(offset), end).copied().collect()
    }

    /// What of a segment's readable range, from `start` on, is within the limits.
    async fn cut(
        &self,
        slice: &Slice,
        start: Position,
        limits: (ByteCount, bool),
    ) -> Result<Option<ReadSlice>, ReadError> {
        let whole = slice.end - start;
        let length = if whole <= limits.0 {
            whole
        } else {
            self.aligned_length(slice, start, limits).await?
        };
        if length.0 == 0 {
            return Ok(None);
        }
        Ok(Some(ReadSlice::new(FilePin::new(self, slice.segment, slice.file), start, length)))
    }

    /// The bytes that [`Partition::locate`] names; empty when there are none yet.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn read(&self, offset: Offset, bytes_max: ByteCount) -> Result<Bytes, ReadError> {
        match self.locate(offset, bytes_max, true).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// The segment and the start of the batch that holds `offset`, or of the next one behind a gap;
    /// and what keeps the segment's file open meanwhile.
    async fn start(
        &self,
        mut offset: Offset,
    ) -> Result<Option<(Slice, Position, FilePin)>, ReadError> {
        loop {
            let Some(slice) = self.slice(offset).await? else { return Ok(None) };
            let pin = FilePin::new(self, slice.segment, slice.file);
            if slice.exact && self.entry_at((slice.segment, slice.file), slice.at).is_none() {
                return Ok(Some((slice, slice.at, pin)));
            }
            if let Some(start) = self.exact_start(&slice, offset).await? {
                return Ok(Some((slice, start, pin)));
            }
            let Some(next) = slice.next_segment else { return Ok(None) };
            offset = next;
        }
    }

    async fn slice(&self, offset: Offset) -> Result<Option<Slice>, ReadError> {
        loop {
            let located = self.cell.log_mut().locate(offset)?;
            match located {
                Located::Empty => return Ok(None),
                Located::Load(plan) => self.load(plan).await?,
                Located::Loading => self.cell.loaded.notified().await,
                Located::Slice(slice) => {
                    self.core.sealed.borrow_mut().touch(self.cell.number, slice.segment);
                    return Ok(Some(slice));
                }
            }
        }
    }

    /// Loads a sealed segment's index and opens its file. In a task of its own: others may wait for
    /// the same load, and whoever began it may give up.
    async fn load(&self, plan: Plan) -> Result<(), ReadError> {
        let (running, partition) = (self.core.run(plan), self.clone());
        let (outcome, loaded) = oneshot::channel();
        runtime::spawn(async move {
            let finished = running.await;
            let segment = Offset(finished.plan.tag.number);
            // Not every failed plan is a failed load: retention may have taken the segment.
            let failed = partition.cell.log_mut().complete(finished, now()).load_failed;
            if partition.cell.log().has_refused_index(segment) {
                partition.note_wrong_index(segment);
            }
            partition.cell.loaded.notify_waiters();
            partition.core.note_loaded(&partition.cell, &[segment]);
            partition.core.enter_and_reap();
            // Whoever waited may have given up.
            let _ = outcome.send(failed);
        });
        let failed = loaded.await.expect("the task lives as long as its runtime");
        failed.map_or(Ok(()), |error| Err(ReadError::Disk(error)))
    }

    /// Walks headers from the index's floor to the batch that holds `offset`.
    async fn exact_start(
        &self,
        slice: &Slice,
        offset: Offset,
    ) -> Result<Option<Position>, ReadError> {
        let mut walk =
            self.walk((slice.segment, slice.file), slice.at..slice.end, Position(0)).await?;
        while let Some((header, at)) = walk.next().await? {
            let last = header.last_offset().ok_or(ReadError::Corrupt { at })?;
            if offset <= last {
                self.cell.log_mut().note(offset, slice.file, at);
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// The largest length within the limit that ends at a batch's end.
    async fn aligned_length(
        &self,
        slice: &Slice,
        start: Position,
        (bytes_max, at_least_one): (ByteCount, bool),
    ) -> Result<ByteCount, ReadError> {
        let limit = start + bytes_max;
        let floor = self.cell.log().align_end(slice, start, limit);
        // Behind the last index entry lie a few more whole batches; none is when the index has an
        // entry a batch, so the walk costs one small read.
        let from = floor.max(start);
        let mut walk = self.walk((slice.segment, slice.file), from..slice.end, start).await?;
        let mut end = walk.at;
        while let Some((header, at)) = walk.next().await? {
            let next = at + header.size;
            let first = at == start;
            if limit < next && !(first && at_least_one) {
                break;
            }
            end = next;
            if limit <= next {
                break;
            }
        }
        Ok(end - start)
    }

    /// All batches from `offset` to the high watermark, one after the other: for replaying a log
    /// of one's own at start.
    ///
    /// # Errors
    /// As [`Partition::read`]; [`ReadError::Corrupt`] for a batch that is none.
    pub async fn replay(
        &self,
        mut offset: Offset,
        bytes_max: ByteCount,
        mut take: impl FnMut(RecordBatch),
    ) -> Result<Offset, ReadError> {
        loop {
            let Some(slice) = self.locate(offset, bytes_max, true).await? else {
                return Ok(offset);
            };
            let bytes = slice.bytes().await?;
            let limit = self.config().decompressed_bytes_max;
            let mut rest = BytesMut::from(bytes);
            while !rest.is_empty() {
                let at = slice.at + ByteCount(slice.length.0 - u64_of(rest.len()));
                let corrupt = ReadError::Corrupt { at };
                let batch = stored::take(&mut rest, limit).map_err(|_| corrupt)?;
                // Offsets that fall back would have the same batches read for ever.
                offset =
                    batch.header().last_offset().filter(|last| offset <= *last).ok_or(corrupt)? + 1;
                take(batch);
            }
            // With plain files a read is over at once, as a rule.
            crate::shard::background_tasks::yield_briefly().await;
        }
    }
}

impl Core {
    async fn bytes_of(
        &self,
        file: FileId,
        at: Position,
        length: ByteCount,
    ) -> Result<BytesMut, ReadError> {
        self.fill(file, at, BytesMut::zeroed(usize_of(length.0))).await
    }

    /// A plan that belongs to no log.
    pub fn reader_plan(&self, step: Step) -> Plan {
        let tag = PlanTag { owner: READER, lane: Lane::Read, number: self.read_number() };
        Plan { tag, steps: [step].into_iter().collect() }
    }

    /// Fills `bytes` from a position of a `.log` on, from the write cache where that has them.
    async fn fill(
        &self,
        file: FileId,
        at: Position,
        mut bytes: BytesMut,
    ) -> Result<BytesMut, ReadError> {
        let missing = self.cached(file, at, byte_count(bytes.len())).copy_to_end_of(&mut bytes);
        fill_start(bytes, missing, |start| self.read_file(file, at, start)).await
    }

    /// The same for bytes that the file is known to have.
    pub async fn read_file(
        &self,
        file: FileId,
        at: Position,
        mut bytes: BytesMut,
    ) -> Result<BytesMut, ReadError> {
        if self.read_at_once(file, at, &mut bytes) {
            // A long scan would hold the shard.
            tokio::task::coop::consume_budget().await;
            return Ok(bytes);
        }
        let mut finished = self.run(self.reader_plan(Step::Read { file, at, bytes })).await;
        finished.result.map_err(|failure| ReadError::Disk(failure.error))?;
        match finished.plan.steps.pop() {
            Some(Step::Read { bytes, .. }) => Ok(bytes),
            _ => unreachable!("the plan was one read"),
        }
    }
}

/// Has `read` fill the first `missing` bytes of a buffer whose other bytes came from the cache.
pub(super) async fn fill_start<F: Future<Output = Result<BytesMut, ReadError>>>(
    mut bytes: BytesMut,
    missing: usize,
    read: impl FnOnce(BytesMut) -> F,
) -> Result<BytesMut, ReadError> {
    if missing == 0 {
        // A long scan would hold the shard.
        tokio::task::coop::consume_budget().await;
        return Ok(bytes);
    }
    if missing == bytes.len() {
        return read(bytes).await;
    }
    let cached = bytes.split_off(missing);
    let mut bytes = read(bytes).await?;
    bytes.unsplit(cached);
    Ok(bytes)
}

/// Batch headers of a file, one after the other, read in windows.
struct HeaderWalk<'a> {
    core: &'a Core,
    file: FileId,
    at: Position,
    end: Position,
    window: BytesMut,
    window_at: Position,
}

impl<'a> HeaderWalk<'a> {
    fn new(core: &'a Core, file: FileId, at: Position, end: Position) -> HeaderWalk<'a> {
        HeaderWalk { core, file, at, end, window: BytesMut::new(), window_at: at }
    }

    /// The next header and its place; `None` at the end.
    async fn next(&mut self) -> Result<Option<(BatchHeader, Position)>, ReadError> {
        loop {
            let window = Window { bytes: &self.window, at: self.window_at };
            match scan::header_at(window, self.at, self.end) {
                Scan::End => return Ok(None),
                Scan::Batch { header, at, next } => {
                    self.at = next;
                    return Ok(Some((header, at)));
                }
                Scan::NeedMore { .. } => {
                    let length = (self.end - self.at).0.min(WINDOW_BYTES);
                    self.window = self.core.bytes_of(self.file, self.at, ByteCount(length)).await?;
                    self.window_at = self.at;
                }
                Scan::Invalid(_) => return Err(ReadError::Corrupt { at: self.at }),
            }
        }
    }
}
