//! Reads from a partition: from an offset to a [`ReadSlice`], a range of whole batches in one file.
//!
//! The log names the segment, and its sparse index a batch at or before the offset. From there the
//! batches are found in memory (`in_memory`), or else by a cursor (`cold`).

use bytes::Bytes;
use tokio::sync::oneshot;

use super::slice::ReadSlice;
use super::{ReadError, Reader};
use crate::disk::Plan;
use crate::log::producers::Ended;
use crate::log::reads::index_page::{IndexKey, IndexPage, IndexedBatch};
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::{self, Located, PartitionLog, ReadLimit, Slice};
use crate::shard::runtime::{now, supervision};
use crate::units::{ByteCount, Offset, Position};

/// The batches that a read asks for.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    /// The first batch holds this offset, or follows the gap in which it lies.
    pub offset: Offset,
    pub limit: ReadLimit,
    /// Only batches that end before this offset are read.
    pub stable: Offset,
    pub bytes_max: ByteCount,
    /// Whether the first batch is read even if it is larger.
    pub at_least_one: bool,
    /// Whether an earlier attempt of the same read has come to nothing.
    pub is_repeated: bool,
}

/// A place at or before the batch that a read wants.
#[derive(Clone, Copy)]
pub(super) enum Start {
    Known(Boundary),
    /// An index entry, which may be wrong. No batch there is before `offset_min`.
    Entry {
        entry: IndexedBatch,
        offset_min: Offset,
    },
}

/// The outcome of a search in one segment.
pub(super) enum Found {
    Batches(ReadSlice),
    /// The first batch exceeds the read's limits.
    Nothing,
    /// The offset lies in a gap at the end of the readable range.
    SegmentEnd,
    /// The file ends here, before the offset, and the write cache has the rest.
    Unwritten(Boundary),
    /// The file, or what is known about it, has changed.
    Again,
}

impl Wanted {
    pub fn new(
        offset: Offset,
        limit: ReadLimit,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Wanted {
        let stable = Offset(u64::MAX);
        Wanted { offset, limit, stable, bytes_max, at_least_one, is_repeated: false }
    }

    /// The position up to which a read from `start` may go, if the batches end at `end`.
    pub fn limit(self, start: Position, end: Position) -> Position {
        end.min(Position(start.0.saturating_add(self.bytes_max.0)))
    }

    /// Whether a read from `start` gets all the rest of a slice.
    pub fn takes_all(self, start: Position, slice: &Slice, log: &PartitionLog) -> bool {
        let end_offset = slice.next_segment.unwrap_or(match self.limit {
            ReadLimit::HighWatermark => log.cursors().high_watermark,
            ReadLimit::Stored => log.cursors().next,
        });
        self.limit(start, slice.end) == slice.end && end_offset <= self.stable
    }
}

impl Start {
    pub fn at(self) -> Position {
        match self {
            Start::Known(boundary) => boundary.at,
            Start::Entry { entry, .. } => entry.at,
        }
    }
}

impl Reader {
    /// Implements [`crate::Partition::locate`].
    pub async fn locate(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let wanted = Wanted::new(offset, ReadLimit::HighWatermark, bytes_max, at_least_one);
        self.past_damage(|| self.locate_once(wanted)).await
    }

    /// Locates batches like [`Reader::locate`], but only those before the offset `stable`.
    pub(crate) async fn locate_before(
        &self,
        offset: Offset,
        stable: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let wanted = Wanted::new(offset, ReadLimit::HighWatermark, bytes_max, at_least_one);
        self.past_damage(|| self.locate_once(Wanted { stable, ..wanted })).await
    }

    /// Locates batches up to the end of what is stored. The read is background work, unless this
    /// reader comes from [`Reader::awaited`].
    pub async fn locate_stored(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let wanted = Wanted::new(offset, ReadLimit::Stored, bytes_max, at_least_one);
        self.past_damage(|| self.locate_once(wanted)).await
    }

    /// Implements [`crate::Partition::read`].
    pub async fn read(&self, offset: Offset, bytes_max: ByteCount) -> Result<Bytes, ReadError> {
        // `true` asks for at least one batch, even if it is larger than `bytes_max`.
        match self.locate(offset, bytes_max, true).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// Reads for a caller that computes the checksums anyway, and so may get any bytes that the
    /// page cache has. The batches before the first one, or the index, confirm its offset.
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

    /// Implements [`crate::Partition::aborted_in`].
    pub fn aborted_in(&self, offset: Offset, slice: &ReadSlice) -> Vec<Ended> {
        let log = self.cell.log();
        let pin = slice.pin().expect("a slice of this partition");
        let mut end = log.offset_bound(pin.segment, pin.file, slice.at + slice.length);
        // For the active segment, the bound comes from the index, as in Kafka. Otherwise it comes
        // from a header, because a wrong index could hide aborted transactions.
        if log.is_complete(pin.segment) {
            end = slice.contents.batches.end.offset;
        }
        // The reader never sees a marker in a corrupt range. If that marker's transaction were
        // listed, the reader would also skip the later transactions of the same producer.
        let from = log.offset_past_corruption(offset.max(pin.segment));
        log.confirmed_aborted(pin.segment, from, end)
    }

    /// Runs `read`, and repeats it in two cases:
    ///
    /// - A truncation (a *cut*) has begun while it ran.
    /// - It has met damage that a fresh load and check may skip, or may not find again. If that
    ///   attempt meets damage too, its error is returned.
    pub(super) async fn past_damage<T, F: Future<Output = Result<T, ReadError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, ReadError> {
        let mut has_met_damage = false;
        loop {
            let cuts_before = self.cell.between_cuts().await;
            let result = read().await;
            if cuts_before != self.cell.cuts_begun() {
                continue;
            }

            let shows_damage = result.as_ref().is_err_and(|error| error.shows_damage());
            if shows_damage && !has_met_damage {
                has_met_damage = true;
                self.distrust();
                continue;
            }

            self.check_undamaged()?;
            return result;
        }
    }

    /// Makes one attempt to locate batches. The caller repeats it after damage or a truncation.
    pub(super) async fn locate_once(
        &self,
        mut wanted: Wanted,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let cuts = self.cell.cuts_begun();
        while let Some(slice) = self.readable_range(wanted.offset, wanted.limit).await? {
            wanted.offset =
                self.cell.log().offset_past_corruption(wanted.offset.max(slice.segment));
            if wanted.stable <= wanted.offset || self.cell.cuts_begun() != cuts {
                break;
            }
            let _pin = self.pin(slice.segment, slice.file);
            match (self.locate_in(&slice, wanted).await?, slice.next_segment) {
                (Found::Batches(located), _) => return Ok(Some(located)),
                (Found::Nothing, _) | (Found::SegmentEnd, None) => break,
                (Found::SegmentEnd, Some(next_segment)) => wanted.offset = next_segment,
                (Found::Again | Found::Unwritten(_), _) => wanted.is_repeated = true,
            }
        }
        Ok(None)
    }

    async fn locate_in(&self, slice: &Slice, wanted: Wanted) -> Result<Found, ReadError> {
        let mut cursor = self.cursor_for(slice, wanted);
        // A cursor that has nothing yet may have arrived at bytes that need no load.
        let is_cursor_ready = cursor.as_ref().is_some_and(|cursor| {
            self.are_reads_unchecked || cursor.state().has_verified(wanted.offset)
        });
        if !is_cursor_ready {
            let start = self.start_of(*slice, wanted.offset).await;
            if !self.cell.log().has_file(slice.segment, slice.file) {
                return Ok(Found::Again);
            }
            if let Some(found) = self.locate_in_memory(slice, start, wanted).await {
                return Ok(found);
            }
            let open = || self.open_cursor(slice, start, wanted);
            cursor = Some(self.cursor_for(slice, wanted).unwrap_or_else(open));
        }

        let cursor = cursor.expect("it was found or opened");
        let found = Box::pin(self.locate_cold(slice, cursor, wanted)).await?;
        let Found::Unwritten(start) = found else { return Ok(found) };
        let checked = Reader { are_reads_unchecked: false, ..self.clone() };
        match Box::pin(checked.locate_in_memory(slice, Start::Known(start), wanted)).await {
            Some(found) => Ok(found),
            // The batches have been written and evicted meanwhile.
            None if start.at < self.cell.log().stored_around(slice.segment, start.at).end.at => {
                Ok(Found::Again)
            }
            None => Err(ReadError::Corrupt { at: start.at }),
        }
    }

    /// Returns the nearest place from which the batch with `offset` can be found.
    pub(super) async fn start_of(&self, mut slice: Slice, offset: Offset) -> Start {
        if self.cell.log().noted_start(offset, slice.file) == Some(slice.at) {
            return Start::Known(Boundary { at: slice.at, offset });
        }
        let mut page = IndexPage::default();
        if !slice.exact {
            page = self.index_page(slice.segment, slice.file, IndexKey::Offset(offset)).await;
            slice.narrow(&page, offset);
        }
        self.start_before(&slice, &page, slice.at)
    }

    /// Returns the last index entry at or before `limit`, or the start of the undamaged part.
    pub(super) fn start_before(&self, slice: &Slice, page: &IndexPage, limit: Position) -> Start {
        let log = self.cell.log();
        let sound_start = log.sound_from(slice.segment, limit);
        match log.floor_entry(slice.segment, slice.file, page, limit) {
            Some(entry) if sound_start.at < entry.at => {
                Start::Entry { entry, offset_min: sound_start.offset }
            }
            Some(_) | None => Start::Known(sound_start),
        }
    }

    /// Asks the log for the place of the read's last stable offset, which must not be in a later
    /// segment.
    pub(super) fn locate_stable_end(&self, wanted: Wanted) -> Result<Located, log::ReadError> {
        let mut log = self.cell.log_mut();
        let stable = wanted.stable.min(log.cursors().next);
        log.locate_to(stable, wanted.limit)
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
                    self.reading.runner.sealed_files().touch(self.cell.number, slice.segment);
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
                reader.trust().note_reopened(earlier, file);
            }
            // Without this pin, the loads of other readers could close the file again before the
            // caller runs, and that could repeat for ever.
            let pin = file.map(|file| reader.pin(segment, file));

            reader.cell.notify_loaded();
            reader.reading.runner.note_open(&reader.cell, segment);
            reader.reading.runner.enter_and_reap();
            reader.note_failed_load(segment, load_error).await;
            // The caller may have been cancelled.
            let _ = sender.send(load_error.map_or(Ok(pin), Err));
        });

        let outcome = receiver.await.expect("the task lives as long as its runtime");
        outcome.map(drop).map_err(ReadError::Disk)
    }
}
