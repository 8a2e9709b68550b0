//! Rebuilds the state of a replica's batches after the high watermark. At a start, the high
//! watermark is known only as an offset. So the batch headers from there on are read, to find the
//! positions of the batches.
//!
//! A [`Target`] is a place between two batches, with its offset, its position and the segment's
//! largest timestamp up to there.

use std::collections::BTreeMap;

use super::files::Files;
use super::report::OpenError;
use super::walk::{HEADER_WINDOW_BYTES, Window, read_ahead_after};
use crate::format::batch::BatchHeader;
use crate::format::index;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::PartitionLog;
use crate::log::replication::high_watermark::Replication;
use crate::log::segments::boundaries::Target;
use crate::log::segments::segment::{IndexBytes, Largest, relative};
use crate::units::{ByteCount, Offset, Position, ProducerId, Timestamp};

/// The state of a scan over the batches from the high watermark's index entry on.
struct TailScan {
    high_watermark: Offset,
    /// The last end of a batch at or before the high watermark.
    committed_end: Target,
    /// The ends of the batches after the high watermark; `None` until one is found.
    replication: Option<Box<Replication>>,
    log_end: Target,
    /// This has an entry for each producer whose marker the scan has passed. The value is the first
    /// offset of the producer's next transaction, or `None` until that transaction begins.
    transaction_starts: BTreeMap<ProducerId, Option<Offset>>,
    uncommitted_markers: Vec<UncommittedMarker>,
}

/// A transaction marker after the high watermark.
struct UncommittedMarker {
    offset: Offset,
    /// The first offset of the marker's transaction; `None` if that may lie before the scan.
    transaction_start: Option<Offset>,
}

impl PartitionLog {
    /// Turns a log that was just recovered into a replica with the high watermark `offset`.
    pub(super) fn replicate_from(
        &mut self,
        files: &mut Files<'_>,
        offset: Offset,
    ) -> Result<(), OpenError> {
        let end = self.boundaries.end();
        // Only committed records are uploaded, so the high watermark is not below their end.
        let high_watermark = offset.clamp(self.uploaded_end(), self.cursors().log_end);
        let scan = self.scan_tail(files, high_watermark)?;
        self.files = files.count;

        // The log start may lie inside a batch.
        let readable_end = scan.committed_end.next.max(self.local_start());
        self.boundaries.lower_readable(Target { next: readable_end, ..scan.committed_end });

        for marker in scan.uncommitted_markers {
            let start = self.start_of_aborted(marker.offset).or(marker.transaction_start);
            // If the first offset is unknown, the log start stands in for it. `read_committed`
            // consumers then wait until the marker is replicated.
            let start = start.unwrap_or(self.cursors().log_start);
            self.producers.ended_unreplicated(start, marker.offset);
        }
        let replication = scan.replication.unwrap_or_else(|| Replication::new(end, end));
        self.replication = Some(replication);
        Ok(())
    }

    /// Scans each segment that has offsets at or after the high watermark.
    fn scan_tail(
        &self,
        files: &mut Files<'_>,
        high_watermark: Offset,
    ) -> Result<TailScan, OpenError> {
        let sealed_ends = self.sealed.iter().map(|sealed| Target {
            next: sealed.next_base,
            segment: sealed.base,
            at: Position(sealed.size.0),
            largest: sealed.largest,
        });
        let mut scan = TailScan::new(high_watermark, self.boundaries.end());
        for segment_end in sealed_ends.chain([self.boundaries.end()]) {
            if segment_end.next <= high_watermark {
                continue;
            }
            // The indexes only serve to skip committed batches.
            let index = if segment_end.segment < high_watermark {
                self.indexes_of(files, segment_end.segment)?
            } else {
                IndexBytes::default()
            };
            scan.read_segment(files, segment_end, &index)?;
        }
        Ok(scan)
    }

    /// Returns the first offset of the aborted transaction whose marker is at `marker`, if any.
    fn start_of_aborted(&self, marker: Offset) -> Option<Offset> {
        let search = self.aborted.binary_search_by_key(&marker, |aborted| aborted.last_offset);
        let number = search.ok()?;
        Some(self.aborted[number].first_offset)
    }

    /// Returns both indexes of a segment, or empty ones if either is invalid.
    fn indexes_of(&self, files: &mut Files<'_>, base: Offset) -> Result<IndexBytes, OpenError> {
        let Some(sealed) = self.sealed.iter().find(|sealed| sealed.base == base) else {
            return Ok(self.active.index.clone());
        };
        let mut read_index = |kind, length: u32| {
            files.read_range(&SegmentFile::new(base, kind).to_string(), 0, length.into())
        };
        let offsets = read_index(FileKind::Index, sealed.index_bytes)?.to_vec();
        let times = read_index(FileKind::TimeIndex, sealed.time_index_bytes)?.to_vec();

        let are_valid =
            index::check_offset_index(&offsets).is_ok() && index::check_time_index(&times).is_ok();
        Ok(if are_valid { IndexBytes { offsets, times } } else { IndexBytes::default() })
    }
}

impl TailScan {
    fn new(high_watermark: Offset, log_end: Target) -> TailScan {
        TailScan {
            high_watermark,
            committed_end: log_end,
            replication: None,
            log_end,
            transaction_starts: BTreeMap::new(),
            uncommitted_markers: Vec::new(),
        }
    }

    /// Reads the batch headers of the segment that ends at `segment_end`. After damage, the rest of
    /// the segment counts as one batch.
    fn read_segment(
        &mut self,
        files: &mut Files<'_>,
        segment_end: Target,
        index: &IndexBytes,
    ) -> Result<(), OpenError> {
        let base = segment_end.segment;
        let file = files.open(&SegmentFile::new(base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, ByteCount(segment_end.at.0));
        let mut place = self.find_start(files, &mut window, base, index)?;
        if self.replication.is_none() {
            self.committed_end = place;
        }

        let mut read_ahead = HEADER_WINDOW_BYTES;
        while let Some(header) = header_at(files, &mut window, place.at, read_ahead)?
            && let Some(batch_end) = place.after(&header)
            && batch_end.next <= segment_end.next
        {
            self.track_transaction(&header, batch_end.next);
            self.add_batch_end(batch_end);
            place = batch_end;
            read_ahead = read_ahead_after(&header);
        }
        if place.next < segment_end.next {
            self.add_batch_end(segment_end);
        }
        files.close(file)
    }

    /// Returns where the scan of a segment begins. The scan begins after the last indexed batch
    /// before the high watermark if that batch's header matches its entry, and otherwise at the
    /// segment's start.
    fn find_start(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        base: Offset,
        index: &IndexBytes,
    ) -> Result<Target, OpenError> {
        let segment_start = Target::base_of(base);
        let last_committed = Offset(self.high_watermark.0.saturating_sub(1));
        let entry = relative(base, last_committed)
            .and_then(|relative_offset| index::floor_by_offset(&index.offsets, relative_offset));
        let Some(entry) = entry else { return Ok(segment_start) };
        let indexed_offset = entry.offset(base);
        let at = Position(entry.position.into());

        let time_entry = index::time_entries(&index.times)
            .take_while(|time_entry| time_entry.offset(base) <= indexed_offset)
            .last();
        let largest = match time_entry {
            Some(time_entry) => Largest {
                timestamp: Timestamp(time_entry.timestamp),
                offset: time_entry.offset(base),
            },
            None => segment_start.largest,
        };

        let batch_start = Target { at, largest, ..segment_start };
        if let Some(header) = header_at(files, window, at, HEADER_WINDOW_BYTES)?
            && let Some(batch_end) = batch_start.after(&header)
            && batch_end.next == indexed_offset + 1
        {
            return Ok(batch_end);
        }
        Ok(segment_start)
    }

    fn add_batch_end(&mut self, batch_end: Target) {
        if batch_end.next <= self.high_watermark {
            self.committed_end = batch_end;
            return;
        }
        let replication = self
            .replication
            .get_or_insert_with(|| Replication::new(self.committed_end, self.log_end));
        replication.push(batch_end);
    }

    /// Notes a batch that begins or ends a transaction. `end_offset` is the offset after the batch.
    fn track_transaction(&mut self, header: &BatchHeader, end_offset: Offset) {
        if !header.is_transactional() {
            return;
        }
        let Some(base) = header.base() else { return };
        if !header.is_control() {
            if let Some(start) = self.transaction_starts.get_mut(&header.producer_id) {
                start.get_or_insert(base);
            }
            return;
        }

        let previous_entry = self.transaction_starts.insert(header.producer_id, None);
        if self.high_watermark < end_offset {
            // A transaction without records begins at its marker.
            let transaction_start = previous_entry.map(|start| start.unwrap_or(base));
            self.uncommitted_markers.push(UncommittedMarker { offset: base, transaction_start });
        }
    }
}

/// Reads the header at `at`, which may lie at or beyond the window's end.
fn header_at(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
    read_ahead: u64,
) -> Result<Option<BatchHeader>, OpenError> {
    if at < window.length { window.header_at(files, at, read_ahead) } else { Ok(None) }
}
