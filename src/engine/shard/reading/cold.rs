//! Locates batches with a cursor, for a read whose bytes are not known to be in memory and sound.

use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use super::cursor::{Bounds, Cursor, CursorPlace, Failure, Lookup};
use super::locate::{Found, Start, Wanted};
use super::slice::ReadSlice;
use super::{ReadError, Reader};
use crate::disk::scheduler::read_ahead::{ReadAhead, Share};
use crate::log::Slice;
use crate::log::reads::batch_checker::Doubt;
use crate::log::reads::index_page::IndexKey;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::units::{ByteCount, Position};

impl Reader {
    /// Returns the cursor that a read continues.
    pub(super) fn cursor_for(&self, slice: &Slice, wanted: Wanted) -> Option<Rc<Cursor>> {
        self.reading.cursors.borrow().find(self.cursor_place(slice), wanted.offset)
    }

    pub(super) fn open_cursor(&self, slice: &Slice, start: Start, wanted: Wanted) -> Rc<Cursor> {
        let mut read_ahead = ReadAhead::new(start.at().0, self.cell.meter.bytes_in.get());
        read_ahead.begin_read(wanted.bytes_max.0);
        let place = self.cursor_place(slice);
        self.reading.cursors.borrow_mut().open(place, (start, wanted.offset), read_ahead)
    }

    fn cursor_place(&self, slice: &Slice) -> CursorPlace {
        CursorPlace {
            segment: slice.segment,
            file: slice.file,
            cuts: self.cell.cuts_begun(),
            is_awaited: self.are_reads_awaited,
        }
    }

    /// Reads at a cursor. If the cursor began at a wrong index entry, earlier entries are tried.
    pub(super) async fn locate_cold(
        &self,
        slice: &Slice,
        mut cursor: Rc<Cursor>,
        wanted: Wanted,
    ) -> Result<Found, ReadError> {
        let first_start = cursor.start;
        loop {
            let doubt = match self.wait_at(&cursor, slice, wanted).await {
                Ok(found) => return Ok(found),
                Err(failure) => {
                    self.reading.cursors.borrow_mut().end(&cursor);
                    match failure {
                        Failure::Ended => return Ok(Found::Again),
                        Failure::Disk(error) => return Err(ReadError::Disk(error)),
                        Failure::Check(doubt) => doubt,
                    }
                }
            };
            let verified = cursor.state().verified;
            match (doubt, verified) {
                (Doubt::Batch(at), Some(from)) => {
                    return self.diagnose(slice, from, at).await.map(|()| Found::Again);
                }
                (Doubt::Entry, _) => self.note_wrong_index(slice.segment),
                (Doubt::Batch(_), None) => {}
            }

            // All entries may be wrong, so each attempt goes back twice as far as the last one.
            let distance = first_start - cursor.start;
            let limit = Position(cursor.start.0.saturating_sub(distance.0 + 1));
            let page = self.index_page(slice.segment, slice.file, IndexKey::Position(limit)).await;
            let sound_start = self.cell.log().sound_from(slice.segment, first_start);
            let start = self.start_before(slice, &page, limit.max(sound_start.at));
            cursor = self.open_cursor(slice, start, wanted);
        }
    }

    /// Waits until a cursor has what a read needs.
    async fn wait_at(
        &self,
        cursor: &Rc<Cursor>,
        slice: &Slice,
        wanted: Wanted,
    ) -> Result<Found, Failure> {
        let reading = &self.reading;
        reading.cursors.borrow().begin_read(cursor, wanted.bytes_max.0);
        loop {
            let Share { read_bytes, ahead_bytes } =
                reading.memory().share(self.way_of(cursor), wanted.bytes_max.0);
            let bounds = Bounds {
                end: slice.end.min(self.stored_end(cursor).at),
                read_bytes: ByteCount(read_bytes),
                is_crowded: ahead_bytes == 0,
            };
            let lookup = cursor.state().look_up(cursor.start, wanted, &bounds);
            let needed_to = match lookup {
                _ if cursor.state().failure == Some(Failure::Ended) => return Err(Failure::Ended),
                Lookup::Ready(batches) if batches.start == batches.end => {
                    return Ok(Found::Nothing);
                }
                Lookup::Ready(batches) => {
                    let found = self.slice_at(cursor, slice, batches.clone(), wanted);
                    self.advance(cursor, batches, ahead_bytes);
                    return found;
                }
                Lookup::Passed(end) if end.at < slice.end => return Ok(Found::Unwritten(end)),
                Lookup::Passed(_) => return Ok(Found::SegmentEnd),
                Lookup::Dropped => return Ok(Found::Again),
                Lookup::Needs(end) => end,
            };

            // Damage that was found meanwhile may include the index entry at the cursor's start.
            if bounds.end <= cursor.start {
                return Err(Failure::Check(Doubt::Batch(cursor.start)));
            }
            cursor.state().read_ahead.need(needed_to.0);
            cursor.state().begin_wait(wanted.offset);
            if !cursor.state().has_verified(wanted.offset) {
                let searched_to = cursor.state().searched_to();
                self.release(cursor, |load| load.end <= searched_to);
            }
            self.start_loads(cursor);
            if let Some(failure) = cursor.state().failure {
                return Err(failure);
            }
            cursor.changed.notified().await;
            cursor.state().end_wait();
        }
    }

    /// Makes the slice for batches of a cursor. Fails if the page cache has lost its part of them.
    fn slice_at(
        &self,
        cursor: &Cursor,
        slice: &Slice,
        mut batches: Range<Boundary>,
        wanted: Wanted,
    ) -> Result<Found, Failure> {
        let range = batches.start.at..batches.end.at;
        let state = cursor.state();
        let (with_buffers, in_page_cache): (Vec<_>, Vec<_>) =
            state.loads_in(range.clone()).cloned().partition(|load| load.buffers.is_some());
        let mut lacks_transactions = !state.has_transactions;
        drop(state);

        // The newest batches follow from the write cache, if all of them fit.
        let rest = range.end..slice.end;
        let takes_rest = !rest.is_empty()
            && wanted.takes_all(range.start, slice, &self.cell.log())
            && self.reading.cached(slice.file, rest).start() == range.end;
        if takes_rest {
            batches.end = self.end_of(slice);
            lacks_transactions = false;
        }
        let mut located = ReadSlice::new(self, slice, batches.clone(), wanted);
        located.lacks_transactions = lacks_transactions;

        // If this attempt fails, the next one then takes all of its bytes through the page cache.
        if !with_buffers.is_empty() {
            let offsets = batches.start.offset..batches.end.offset;
            self.cell.reading.direct_reads.borrow_mut().add(offsets, Instant::now());
            located.keep(with_buffers);
        }
        if let Some((first, last)) = in_page_cache.first().zip(in_page_cache.last()) {
            let part = first.range.start.max(range.start)..last.range.end.min(range.end);
            let is_trusted =
                self.trusted_end((slice.segment, slice.file), part.clone()) == part.end;
            let is_usable = is_trusted && self.use_page_cache(&mut located, part);
            // A batch may be too large for the page cache. Its sender then loads and checks it.
            if !is_usable && !wanted.is_repeated {
                return Err(Failure::Ended);
            }
        }
        Ok(Found::Batches(located))
    }

    /// Moves a cursor past the batches of a read, and starts its read-ahead.
    fn advance(&self, cursor: &Rc<Cursor>, batches: Range<Boundary>, ahead_bytes: u64) {
        let end = batches.end;
        self.cell.log_mut().note(end.offset, cursor.file, end.at);
        let mut state = cursor.state();
        let inflow = self.cell.meter.bytes_in.get();
        state.read_ahead.end_read(batches.start.at.0..end.at.0, inflow, ahead_bytes);
        state.next_offset = state.next_offset.max(end.offset);
        if self.stored_end(cursor).at <= end.at {
            state.share = None;
        }
        // Only a cursor with a share keeps the load in which its reader has stopped.
        let keeps_rest = state.share.is_some() && 0 < ahead_bytes;
        drop(state);
        self.release(
            cursor,
            |load| if keeps_rest { load.end <= end.at } else { load.start < end.at },
        );
        self.start_loads(cursor);
    }

    fn release(&self, cursor: &Rc<Cursor>, is_passed: impl Fn(&Range<Position>) -> bool) {
        let bytes_max = self.reading.memory().released_bytes();
        let mut cursors = self.reading.cursors.borrow_mut();
        cursors.release(cursor, is_passed);
        cursors.limit_released(bytes_max);
    }
}
