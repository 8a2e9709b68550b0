//! Reads: from an offset to whole batches of one file.
//!
//! The log's index gives the start of a batch at or before the offset and a batch-aligned end; the
//! headers in between, read in small windows, give the very batch. Bytes are read or spliced
//! afterwards, from exactly there.

mod entries;

mod times;

mod replay;

mod trust;

mod checks;

mod read_ahead;

mod tail;

use std::time::Instant;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use crate::disk::{DiskError, FileId, Lane, Plan, PlanTag, Step};
use crate::format::batch::BatchHeader;
use crate::format::scan::{self, Scan, Window};
use crate::log::producers::Ended;
use crate::log::{Located, ReadLimit, Slice};
use crate::shard::engine::{Core, now};
use crate::shard::partition::Partition;
use crate::shard::runtime;
use crate::shard::slice::{FilePin, ReadSlice};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, byte_count, usize_of};
pub(super) use checks::CHECKS_MAX;
use checks::CheckOutcome;
pub(super) use read_ahead::ReadAhead;
pub use times::find_record;
pub(super) use trust::{Allowance, Trust};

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
    pub fn remedy(self) -> &'static str {
        match self {
            ReadError::Corrupt { .. } => "; stop the server and run `uringlog repair`",
            ReadError::Log(_) | ReadError::Disk(_) => "",
        }
    }
}

/// A record found by its time.
pub type FoundRecord = (Timestamp, Offset, LeaderEpoch);

/// The batch at which a read begins.
struct Start {
    /// The readable range of the batch's segment.
    slice: Slice,
    at: Position,
    /// The bytes in which the batch's header was found; none if its position was known.
    headers: Headers,
    pin: FilePin,
}

impl Partition {
    /// Whole batches from the one that holds `offset` on, at most `bytes_max` bytes of one
    /// segment; with `at_least_one` the first batch comes whatever its size. `None` when nothing
    /// is readable there yet (or the first batch is too large). Damaged batches that it finds are
    /// reported in `lost.jsonl` and left out.
    ///
    /// # Errors
    /// [`ReadError::Log`] below the log start and beyond the log end; [`ReadError::Disk`].
    #[doc(hidden)]
    pub async fn locate(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let limit = ReadLimit::HighWatermark;
        self.past_damage(|| self.locate_once(offset, limit, None, bytes_max, at_least_one)).await
    }

    /// Locates batches like [`Partition::locate`], but none from the offset `stable` on.
    pub(crate) async fn locate_before(
        &self,
        offset: Offset,
        stable: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let limit = ReadLimit::HighWatermark;
        self.past_damage(|| self.locate_once(offset, limit, Some(stable), bytes_max, at_least_one))
            .await
    }

    pub(super) async fn locate_once(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let found = self.start(offset, limit, bytes_max).await?;
        let Some(mut start) = found else { return Ok(None) };
        if stable.is_some_and(|it| it <= offset) {
            return Ok(None);
        }
        // The end is a batch's, too: transactions begin with one.
        let next_segment = start.slice.next_segment;
        if let Some(stable) = stable.filter(|it| next_segment.is_none_or(|next| *it < next))
            && let Some(end) = self.start(stable, limit, ByteCount(0)).await?
            && end.slice.file == start.slice.file
        {
            start.slice.end = start.slice.end.min(end.at);
        }
        if start.slice.end <= start.at {
            return Ok(None);
        }
        self.cut(start, bytes_max, at_least_one).await
    }

    /// The aborted transactions that a reader of committed records has to leave out of what it
    /// reads from `offset` on in `slice`.
    #[doc(hidden)]
    pub fn aborted_in(&self, offset: Offset, slice: &ReadSlice) -> Vec<Ended> {
        let log = self.cell.log();
        let pin = slice.pin().expect("a slice of this partition");
        let end = log.offset_bound(pin.segment, pin.file, slice.at + slice.length);
        // A transaction whose marker is passed over would hide its producer's later ones.
        let from = log.offset_past_corruption(offset.max(pin.segment));
        log.confirmed_aborted(pin.segment, from, end)
    }

    /// What of a segment's readable range, from `start` on, is within the limits.
    async fn cut(
        &self,
        start: Start,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let Start { slice, at, headers, pin } = start;
        let whole = slice.end - at;
        let length = if whole <= bytes_max {
            whole
        } else {
            self.aligned_length(&slice, at, headers, bytes_max, at_least_one).await?
        };
        if length.0 == 0 {
            return Ok(None);
        }
        self.read_ahead(slice.segment, slice.file, at..at + length);
        Ok(Some(ReadSlice::new(pin, at, length)))
    }

    /// Whole batches of one segment, from the one that holds `offset` on: at most `bytes_max`
    /// bytes, but at least one batch. Empty when there are none yet. Damaged batches are reported
    /// in `lost.jsonl` and left out.
    ///
    /// # Errors
    /// [`ReadError::Log`] below the log start and beyond the log end; [`ReadError::Disk`].
    pub async fn read(&self, offset: Offset, bytes_max: ByteCount) -> Result<Bytes, ReadError> {
        match self.locate(offset, bytes_max, true).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// Finds the batch that holds `offset`, or the next one behind a gap. So many bytes from there
    /// on may be served.
    async fn start(
        &self,
        mut offset: Offset,
        limit: ReadLimit,
        bytes: ByteCount,
    ) -> Result<Option<Start>, ReadError> {
        loop {
            let Some(slice) = self.slice(offset, limit).await? else { return Ok(None) };
            let segment = slice.segment;
            let file = slice.file;
            let mut from = slice.at;
            let pin = FilePin::new(self, slice.segment, slice.file);
            let is_known = slice.exact && self.entry_at(segment, file, slice.at).is_none();
            let mut headers = Headers::default();
            let start = match is_known {
                true => Ok(Some(slice.at)),
                false => self.exact_start(&slice, offset, &mut from, &mut headers).await,
            };
            // Damage may have misled the walk, so all that it has passed is checked too.
            let until = match start {
                Ok(Some(at)) => slice.end.min(Position(at.0.saturating_add(bytes.0.max(1)))),
                Err(ReadError::Corrupt { at }) => at + ByteCount(1),
                Err(error) if !error.shows_damage() => return Err(error),
                Ok(None) | Err(_) => slice.end,
            };
            if self.check(segment, file, from..until).await? != CheckOutcome::Sound {
                continue;
            }
            if until == slice.end && slice.next_segment.is_none() {
                self.cell.trust.borrow_mut().note_end((slice.segment, until), Instant::now());
            }
            if let Some(start) = start? {
                if !is_known {
                    self.cell.log_mut().note(offset, slice.file, start);
                }
                return Ok(Some(Start { slice, at: start, headers, pin }));
            }
            let Some(next) = slice.next_segment else { return Ok(None) };
            offset = next;
        }
    }

    async fn slice(&self, offset: Offset, limit: ReadLimit) -> Result<Option<Slice>, ReadError> {
        loop {
            let located = self.cell.log_mut().locate_to(offset, limit)?;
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
        let running = self.core.run(plan);
        let partition = self.clone();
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
            partition.note_failed_load(segment, failed).await;
            // Whoever waited may have given up.
            let _ = outcome.send(failed);
        });
        let failed = loaded.await.expect("the task lives as long as its runtime");
        failed.map_or(Ok(()), |error| Err(ReadError::Disk(error)))
    }

    /// Walks headers from the index's floor, which it leaves in `from`, to the batch that holds
    /// `offset`. It leaves the bytes that it has read last in `headers`.
    async fn exact_start(
        &self,
        slice: &Slice,
        offset: Offset,
        from: &mut Position,
        headers: &mut Headers,
    ) -> Result<Option<Position>, ReadError> {
        let known = self.cell.log().sound_from(slice.segment, slice.at).at;
        let mut walk = self.walk(slice.segment, slice.file, slice.at..slice.end, known).await?;
        *from = walk.at;
        while let Some((header, at)) = walk.next().await? {
            let last = header.last_offset().ok_or(ReadError::Corrupt { at })?;
            if offset <= last {
                *headers = walk.headers;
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
        headers: Headers,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<ByteCount, ReadError> {
        let limit = start + bytes_max;
        let floor = self.cell.log().align_end(slice, start, limit);
        // Behind the last index entry lie a few more whole batches; none is when the index has an
        // entry a batch, so the walk costs one small read.
        let from = floor.max(start);
        let mut walk = self.walk(slice.segment, slice.file, from..slice.end, start).await?;
        if walk.at == start {
            // A new window would reach into a further page, and wait for the device once more.
            walk.headers = headers;
        }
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
    pub(crate) fn reader_plan(&self, step: Step) -> Plan {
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

    /// Fills `bytes` from a file that is known to have them, without a look at the write cache.
    pub(crate) async fn read_file(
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
    headers: Headers,
}

/// The window of a file that a walk has read last.
#[derive(Default)]
struct Headers {
    bytes: BytesMut,
    at: Position,
}

impl<'a> HeaderWalk<'a> {
    fn new(core: &'a Core, file: FileId, at: Position, end: Position) -> HeaderWalk<'a> {
        HeaderWalk { core, file, at, end, headers: Headers::default() }
    }

    /// The next header and its place; `None` at the end.
    async fn next(&mut self) -> Result<Option<(BatchHeader, Position)>, ReadError> {
        loop {
            let window = Window { bytes: &self.headers.bytes, at: self.headers.at };
            match scan::header_at(window, self.at, self.end) {
                Scan::End => return Ok(None),
                Scan::Batch { header, at, next } => {
                    self.at = next;
                    return Ok(Some((header, at)));
                }
                Scan::NeedMore { .. } => {
                    let length = (self.end - self.at).0.min(WINDOW_BYTES);
                    let bytes = self.core.bytes_of(self.file, self.at, ByteCount(length)).await?;
                    self.headers = Headers { bytes, at: self.at };
                }
                Scan::Invalid(_) => return Err(ReadError::Corrupt { at: self.at }),
            }
        }
    }
}
