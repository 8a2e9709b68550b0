//! The work for a log with a hold that needs the disk: measuring its backlog, and deleting the
//! segments that the hold has released.

use std::rc::Rc;

use super::Upkeep;
use super::retention::Deletable;
use crate::format::batch::BatchHeader;
use crate::log::cleanup::retention::hold::BacklogStart;
use crate::shard::partitions::PartitionCell;
use crate::shard::reading::ReadError;
use crate::shard::runtime::{self, now};
use crate::units::{ByteCount, Offset, usize_of};

/// The bytes that the search for a record to deliver reads at a time.
const SEARCH_BYTES: ByteCount = ByteCount(256 << 10);

impl Upkeep {
    /// Brings the size of the backlog up to date with the hold, and frees space that is short.
    pub(crate) async fn follow_hold(&self, cell: &Rc<PartitionCell>) {
        self.locate_backlog(cell).await;
        while self.skip_undeliverable(cell).await {
            self.locate_backlog(cell).await;
            runtime::yield_to_reactor().await;
        }
        self.retain_if_short(cell);
    }

    /// Finds the position of the backlog's first batch, unless that has been tried.
    async fn locate_backlog(&self, cell: &Rc<PartitionCell>) {
        let Some(offset) = cell.log().backlog_start() else { return };
        if cell.log().known_backlog_start().is_some() {
            return;
        }
        let mut place = cell.log().known_place_of(offset);
        let at_least_one = true;
        if place.is_none()
            && let Ok(Some(slice)) =
                self.reading.reader(cell).locate(offset, ByteCount(1), at_least_one).await
        {
            place = slice.segment().map(|segment| (segment, slice.at));
        }
        cell.log_mut().note_backlog_start(BacklogStart { offset, place, is_examined: false });
    }

    /// Takes markers and aborted records from the front of a full backlog, and returns whether
    /// there were any. Many consumers commit only after they have got a record, so their group
    /// would wait for a producer that waits for the group.
    async fn skip_undeliverable(&self, cell: &Rc<PartitionCell>) -> bool {
        let Some(start) = cell.log().known_backlog_start() else { return false };
        let is_readable = start.offset < cell.log().last_stable();
        if start.is_examined || !is_readable || !cell.log().is_backlog_full() {
            return false;
        }
        match self.end_of_undeliverable(cell, start.offset).await {
            Ok(end) if start.offset < end => {
                cell.log_mut().skip_in_backlog(start.offset, end);
                true
            }
            Ok(_) | Err(_) => {
                cell.log_mut().note_backlog_start(BacklogStart { is_examined: true, ..start });
                false
            }
        }
    }

    /// Reads some batches, and returns the offset after the markers and aborted batches that they
    /// begin with.
    async fn end_of_undeliverable(
        &self,
        cell: &Rc<PartitionCell>,
        from: Offset,
    ) -> Result<Offset, ReadError> {
        let at_least_one = true;
        let reader = self.reading.reader(cell);
        let last_stable = cell.log().last_stable();
        let located = reader.locate_before(from, last_stable, SEARCH_BYTES, at_least_one);
        let Some(slice) = located.await? else { return Ok(from) };
        let aborted = reader.aborted_in(from, &slice);
        let bytes = slice.bytes().await?;

        let mut end = from;
        let mut rest = &bytes[..];
        while let Ok(header) = BatchHeader::decode(rest)
            && let Some(last_offset) = header.last_offset()
        {
            let is_aborted = aborted.iter().any(|transaction| {
                let offsets = transaction.first_offset..transaction.last_offset;
                transaction.producer_id == header.producer_id && offsets.contains(&last_offset)
            });
            if !header.is_control() && !is_aborted {
                break;
            }
            end = last_offset + 1;
            rest = rest.get(usize_of(header.size.0)..).unwrap_or_default();
        }
        Ok(end)
    }

    /// Deletes expired segments without waiting for the next pass, in which time a small disk could
    /// fill. The delay of the first pass stays.
    fn retain_if_short(&self, cell: &Rc<PartitionCell>) {
        let may_retain = self.retention.has_run() && !self.partitions.is_stopped();
        if !may_retain || cell.is_removed() || !cell.log().is_short_of_space() {
            return;
        }
        // The active segment is left to the pass, or each commit would roll the log.
        let has_expired = cell.log().next_expiry().is_some_and(|expiry| expiry <= now());
        if has_expired && 1 < cell.log().segment_count() {
            self.delete_segments(cell, Deletable::Expired, now());
            self.partitions.queue_housekeeping(cell);
        }
    }
}
