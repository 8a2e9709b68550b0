//! Reads from a partition: from an offset to a range of whole batches in one file.
//!
//! The log's sparse index gives the start of a batch at or before the offset, and an end at a batch
//! boundary. A walk over the batch headers (`header_walk`) then finds the exact batch. The result
//! is a [`ReadSlice`], whose bytes are read or spliced later.

use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::checks::{CHECK_BYTES_MIN, CheckOutcome};
use super::header_walk::{HeaderWindow, WINDOW_BYTES};
use super::slice::ReadSlice;
use super::{ReadError, Reader};
use crate::disk::Plan;
use crate::log::index_page::{IndexKey, IndexPage};
use crate::log::producers::Ended;
use crate::log::{Located, ReadLimit, Slice};
use crate::shard::plans::FilePin;
use crate::shard::runtime::{now, supervision};
use crate::units::{ByteCount, Offset, Position};

/// The start of a walk to an offset, and the bytes that the walk has read last.
struct WalkTrace {
    /// The position at which the walk began. It is before the requested start if the index entry
    /// there was wrong.
    start: Position,
    /// The window in which the walk found its batch.
    window: HeaderWindow,
}

/// The batch at which a read begins.
struct FirstBatch {
    /// The readable range of the batch's segment.
    slice: Slice,
    at: Position,
    /// The bytes in which the batch's header was found. They are empty if no walk was needed.
    window: HeaderWindow,
    pin: FilePin,
    /// The end of the bytes that were loaded and checked for the read.
    checked_end: Position,
    /// The time until which those bytes count as in the page cache, if they were found there.
    in_memory_until: Option<Instant>,
}

/// The end of the batches that fit into a read.
struct AlignedEnd {
    at: Position,
    /// An offset that is greater than that of every record before `at`. It comes from a header,
    /// because a wrong index could hide aborted transactions.
    offset_bound: Option<Offset>,
}

impl Reader {
    /// Implements [`crate::Partition::locate`].
    pub async fn locate(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let limit = ReadLimit::HighWatermark;
        self.past_damage(|| self.locate_once(offset, limit, None, bytes_max, at_least_one)).await
    }

    /// Locates batches like [`Reader::locate`], but only those before the offset `stable`.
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

    /// Makes one attempt to locate batches. The caller repeats it after damage or a truncation.
    /// `stable` is the last stable offset, if the reader may see only committed records.
    pub(super) async fn locate_once(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let Some(mut first) = self.find_batch(offset, limit, bytes_max).await? else {
            return Ok(None);
        };

        if let Some(stable) = stable {
            if stable <= offset {
                return Ok(None);
            }
            // The last stable offset is at a batch boundary, since a transaction begins at one.
            let is_in_segment = first.slice.next_segment.is_none_or(|next| stable < next);
            if is_in_segment
                && let Some(first_unstable) = self.find_batch(stable, limit, ByteCount(0)).await?
                && first_unstable.slice.file == first.slice.file
            {
                first.slice.end = first.slice.end.min(first_unstable.at);
            }
        }

        if first.slice.end <= first.at {
            return Ok(None);
        }
        self.slice_from(first, bytes_max, at_least_one).await
    }

    /// Implements [`crate::Partition::aborted_in`].
    pub fn aborted_in(&self, offset: Offset, slice: &ReadSlice) -> Vec<Ended> {
        let log = self.cell.log();
        let pin = slice.pin().expect("a slice of this partition");
        let end = log.offset_bound(pin.segment, pin.file, slice.at + slice.length);
        let end = slice.offset_bound.map_or(end, |bound| bound.min(end));
        // The reader never sees a marker in a corrupt range. If that marker's transaction were
        // listed, the reader would also skip the later transactions of the same producer.
        let from = log.offset_past_corruption(offset.max(pin.segment));
        log.confirmed_aborted(pin.segment, from, end)
    }

    /// Returns the readable batches of a segment, from `first` on, that fit into `bytes_max`.
    async fn slice_from(
        &self,
        first: FirstBatch,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let FirstBatch { slice, at, window, pin, checked_end, in_memory_until } = first;
        let readable = slice.end - at;
        let mut length = readable;
        let mut offset_bound = None;
        if bytes_max < readable {
            let key = IndexKey::Position(at + bytes_max);
            let page = self.index_page(slice.segment, slice.file, key).await;
            let wanted = at..at + bytes_max;
            let end = self.aligned_end(&slice, &page, wanted, window, at_least_one).await?;
            length = end.at - at;
            // For the active segment, the bound comes from the index, as in Kafka.
            if slice.next_segment.is_some() {
                offset_bound = end.offset_bound;
            }
        }
        if length.0 == 0 {
            return Ok(None);
        }

        let mut batches = ReadSlice::new(self.reading.clone(), pin, at, length);
        batches.is_limited = length < readable;
        batches.offset_bound = offset_bound;
        if at + length <= checked_end {
            batches.in_memory_until = in_memory_until;
        }
        Ok(Some(batches))
    }

    /// Implements [`crate::Partition::read`].
    pub async fn read(&self, offset: Offset, bytes_max: ByteCount) -> Result<Bytes, ReadError> {
        // `true` asks for at least one batch, even if it is larger than `bytes_max`.
        match self.locate(offset, bytes_max, true).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// Reads without a check, for a caller that computes the checksums anyway. No checksum covers a
    /// batch's offset, so this fails unless the batches before it, or the index, confirm its place.
    pub(crate) async fn read_unchecked(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Bytes, ReadError> {
        let unchecked = Reader { are_reads_unchecked: true, ..self.clone() };
        match unchecked.locate(offset, bytes_max, at_least_one).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// Finds the batch that holds `offset`, or the next batch if `offset` lies in a gap. The
    /// `bytes_to_serve` bytes from that batch on are checked for damage, unless they are trusted.
    async fn find_batch(
        &self,
        mut offset: Offset,
        limit: ReadLimit,
        bytes_to_serve: ByteCount,
    ) -> Result<Option<FirstBatch>, ReadError> {
        loop {
            let Some(mut slice) = self.readable_range(offset, limit).await? else {
                return Ok(None);
            };
            let segment = slice.segment;
            let file = slice.file;
            let pin = self.pin(segment, file);

            let is_position_known = slice.exact;
            let mut trace = WalkTrace { start: slice.at, window: HeaderWindow::default() };
            let search_result = if is_position_known {
                Ok(Some(slice.at))
            } else {
                let page = self.index_page(segment, file, IndexKey::Offset(offset)).await;
                if !self.cell.log().has_file(segment, file) {
                    continue;
                }
                slice.narrow(&page, offset);
                self.walk_to_offset(&slice, &page, offset, &mut trace).await
            };

            // Damage may have misled the walk, so the check covers the batches that the walk has
            // passed, as well as the bytes to serve.
            let check_end = match search_result {
                Ok(Some(at)) => {
                    let served_end = Position(at.0.saturating_add(bytes_to_serve.0.max(1)));
                    slice.end.min(served_end)
                }
                Err(ReadError::Corrupt { at }) => at + ByteCount(1),
                Err(error) if !error.shows_damage() => return Err(error),
                Ok(None) | Err(_) => slice.end,
            };
            let checked = self.check(segment, file, trace.start..check_end).await?;
            if checked.outcome != CheckOutcome::Sound {
                continue;
            }

            let reaches_log_end = check_end == slice.end && slice.next_segment.is_none();
            if reaches_log_end {
                self.cell.reading.trust.borrow_mut().note_end((segment, check_end), Instant::now());
            }
            if let Some(at) = search_result? {
                if !is_position_known {
                    self.cell.log_mut().note(offset, file, at);
                }
                return Ok(Some(FirstBatch {
                    slice,
                    at,
                    window: trace.window,
                    pin,
                    checked_end: check_end,
                    in_memory_until: checked.in_memory_until,
                }));
            }

            // The offset lies in a gap at the end of this segment.
            let Some(next_segment) = slice.next_segment else { return Ok(None) };
            offset = next_segment;
        }
    }

    /// Asks the log for the range of a segment that holds `offset`, and loads the segment if
    /// necessary.
    async fn readable_range(
        &self,
        offset: Offset,
        limit: ReadLimit,
    ) -> Result<Option<Slice>, ReadError> {
        loop {
            let located = self.cell.log_mut().locate_to(offset, limit)?;
            match located {
                Located::Empty => return Ok(None),
                Located::Load(plan) => self.load_segment(plan).await?,
                Located::Loading => self.cell.until_loaded().await,
                Located::Slice(slice) => {
                    self.reading.runner.touch_sealed(&self.cell, slice.segment);
                    return Ok(Some(slice));
                }
            }
        }
    }

    /// Runs the plan that opens a sealed segment's `.log`. The file stays open until the caller
    /// next waits, which leaves it the time to pin the file.
    ///
    /// A separate task completes the load, because the caller may be cancelled while other readers
    /// wait for the same segment.
    pub(super) async fn load_segment(&self, plan: Plan) -> Result<(), ReadError> {
        let running = self.reading.runner.run(plan);
        let reader = self.clone();
        let (sender, receiver) = oneshot::channel();
        supervision::spawn(async move {
            let finished = running.await;
            let segment = Offset(finished.plan.tag.number);
            // A failed plan is not always a failed load: retention may have deleted the segment.
            let load_error = reader.cell.log_mut().complete(finished, now()).load_failed;
            let file = reader.cell.log().open_log(segment);
            if let Some((earlier, file)) = reader.cell.log().earlier_log(segment).zip(file) {
                reader.cell.reading.trust.borrow_mut().note_reopened(earlier, file);
            }
            // Without this pin, the loads of other readers could close the file again before the
            // caller runs, and that could repeat for ever.
            let pin = file.map(|file| reader.pin(segment, file));

            reader.cell.notify_loaded();
            reader.reading.runner.note_loaded(&reader.cell, segment);
            reader.reading.runner.enter_and_reap();
            reader.note_failed_load(segment, load_error).await;
            // The caller may have been cancelled.
            let _ = sender.send(load_error.map_or(Ok(pin), Err));
        });

        let outcome = receiver.await.expect("the task lives as long as its runtime");
        outcome.map(drop).map_err(ReadError::Disk)
    }

    /// Walks from the start of `slice` to the first batch that reaches `offset`, and returns that
    /// batch's position. The walk's start is left in `trace` even if the walk fails.
    async fn walk_to_offset(
        &self,
        slice: &Slice,
        page: &IndexPage,
        offset: Offset,
        trace: &mut WalkTrace,
    ) -> Result<Option<Position>, ReadError> {
        let known_start = self.cell.log().sound_from(slice.segment, slice.at).at;
        let range = slice.at..slice.end;
        trace.start = slice.at;
        self.prepare_file(slice.segment, slice.file, slice.at);
        let mut walk = self.begin_walk(slice.segment, slice.file, page, range, known_start).await?;
        trace.start = walk.at;
        let mut loaded_to = walk.at + ByteCount(2 * WINDOW_BYTES);
        let mut expected_base = (walk.at == Position(0)).then_some(slice.segment);

        while let Some((header, at)) = walk.next().await? {
            let last_offset = header.last_offset().ok_or(ReadError::Corrupt { at })?;
            let is_doubtful = match expected_base {
                Some(base) => header.base() != Some(base),
                None => offset <= last_offset && !slice.exact,
            };
            if is_doubtful && self.are_reads_unchecked {
                return Err(ReadError::Corrupt { at });
            }
            expected_base = Some(last_offset + 1);
            if offset <= last_offset {
                trace.window = walk.window;
                return Ok(Some(at));
            }
            // With a very sparse index, the walk would wait for the device at each window.
            if loaded_to <= at {
                loaded_to = slice.end.min(at + CHECK_BYTES_MIN);
                self.load(slice.segment, slice.file, at..loaded_to, loaded_to).await;
            }
        }
        Ok(None)
    }

    /// Returns the end of the whole batches that lie in `wanted`, which begins with a batch.
    /// `window` has the bytes that were read in the search for that batch.
    async fn aligned_end(
        &self,
        slice: &Slice,
        page: &IndexPage,
        wanted: Range<Position>,
        window: HeaderWindow,
        at_least_one: bool,
    ) -> Result<AlignedEnd, ReadError> {
        let Range { start, end: limit } = wanted;
        // The walk begins at the last index entry before the limit, so it costs one small read. It
        // thus sees at least one header, and only those that the check of the read has covered.
        let last_byte = Position(limit.0.saturating_sub(1));
        let last_known = self.cell.log().align_end(slice, start, last_byte);
        let last_indexed = page.floor_by_position(last_byte).map_or(start, |entry| entry.at);
        let range = last_known.max(last_indexed).max(start)..slice.end;
        let mut walk = self.begin_walk(slice.segment, slice.file, page, range, start).await?;
        if walk.at == start {
            // Reuse the bytes that were read. A new window would reach into a further page, and
            // wait for the device once more.
            walk.window = window;
        }

        let mut end = AlignedEnd { at: walk.at, offset_bound: None };
        let mut next_offset = None;
        while let Some((header, at)) = walk.next().await? {
            let after_batch = header.last_offset().map(|last_offset| last_offset + 1);
            end.offset_bound = after_batch;

            let batch_end = at + header.size;
            let may_exceed_limit = at_least_one && at == start;
            if limit < batch_end && !may_exceed_limit {
                break;
            }
            end.at = batch_end;
            next_offset = after_batch;
            if limit <= batch_end {
                break;
            }
        }

        // The reader's next fetch then needs no walk, however sparse the index is.
        if let Some(next_offset) = next_offset
            && end.at < slice.end
            && !self.are_reads_unchecked
        {
            self.cell.log_mut().note(next_offset, slice.file, end.at);
        }
        Ok(end)
    }

    /// Locates batches up to the end of what is stored. The read is background work, unless this
    /// reader comes from [`Reader::awaited`].
    pub async fn locate_stored(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let limit = ReadLimit::Stored;
        let slice = self
            .past_damage(|| self.locate_once(offset, limit, None, bytes_max, at_least_one))
            .await?;
        Ok(slice.map(ReadSlice::guarded))
    }
}
