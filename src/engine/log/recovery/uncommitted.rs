//! Rebuilds the state of a replica's batches after the high watermark. A start knows the high
//! watermark only as an offset, so it reads the batch headers from there on for their positions.

use std::collections::BTreeMap;

use super::files::Files;
use super::report::OpenError;
use super::walk::{HEADER_WINDOW_BYTES, WINDOW_BYTES, Window};
use crate::format::batch::BatchHeader;
use crate::format::index;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::{PartitionLog, Target};
use crate::log::replication::Replication;
use crate::log::segment::{IndexBytes, Largest, relative};
use crate::units::{ByteCount, Offset, Position, ProducerId, Timestamp};

/// The state of a scan over the batches from the high watermark's index entry on.
struct Tail {
    high_watermark: Offset,
    /// The last end of a batch at or before the high watermark.
    committed: Target,
    /// The ends of the batches after the high watermark; `None` until one is found.
    replication: Option<Box<Replication>>,
    stored: Target,
    /// For each producer with a marker in the scan, the first transactional offset after its last
    /// one.
    begun: BTreeMap<ProducerId, Option<Offset>>,
    /// Uncommitted markers, each with the first offset of its transaction if that is known.
    markers: Vec<(Option<Offset>, Offset)>,
}

impl PartitionLog {
    /// Turns a log that was just recovered into a replica with the high watermark `offset`.
    pub(super) fn replicate_from(
        &mut self,
        files: &mut Files<'_>,
        offset: Offset,
    ) -> Result<(), OpenError> {
        // Only committed records are uploaded.
        let high_watermark = offset.clamp(self.uploaded_end(), self.cursors.log_end);
        let mut tail = Tail::new(high_watermark, self.end);
        let sealed = self.sealed.iter().map(|it| Target {
            next: it.next_base,
            segment: it.base,
            at: Position(it.size.0),
            largest: it.largest,
        });
        for end in sealed.chain([self.end]).filter(|it| high_watermark < it.next) {
            let index = match end.segment < high_watermark {
                true => self.indexes_of(files, end.segment)?,
                false => IndexBytes::default(),
            };
            tail.read(files, end, &index)?;
        }
        self.files = files.count;
        // The log start may lie inside a batch.
        let next = tail.committed.next.max(self.local_start());
        self.readable = Target { next, ..tail.committed };
        self.cursors = self.cursors.shown_only_to(next);
        for (first, marker) in tail.markers {
            let aborted = self.aborted.binary_search_by_key(&marker, |it| it.last_offset);
            let first = aborted.ok().map(|it| self.aborted[it].first_offset).or(first);
            // If the first offset is unknown, `read_committed` consumers wait for the marker.
            self.producers.ended_unreplicated(first.unwrap_or(self.cursors.log_start), marker);
        }
        self.replication = tail.replication.or_else(|| Some(Replication::new(self.end, self.end)));
        Ok(())
    }

    /// Returns both indexes of a segment, or empty ones if either is invalid.
    fn indexes_of(&self, files: &mut Files<'_>, base: Offset) -> Result<IndexBytes, OpenError> {
        let Some(sealed) = self.sealed.iter().find(|it| it.base == base) else {
            return Ok(self.active.index.clone());
        };
        let mut read = |kind, length: u32| {
            files.read_range(&SegmentFile::new(base, kind).to_string(), 0, length.into())
        };
        let offsets = read(FileKind::Index, sealed.index_bytes)?.to_vec();
        let times = read(FileKind::TimeIndex, sealed.time_index_bytes)?.to_vec();
        let is_sound =
            index::check_offset_index(&offsets).is_ok() && index::check_time_index(&times).is_ok();
        Ok(if is_sound { IndexBytes { offsets, times } } else { IndexBytes::default() })
    }
}

impl Tail {
    fn new(high_watermark: Offset, stored: Target) -> Tail {
        let begun = BTreeMap::new();
        let markers = Vec::new();
        Tail { high_watermark, committed: stored, replication: None, stored, begun, markers }
    }

    /// Reads the batch headers of the segment that ends at `end`. After damage, the rest of the
    /// segment counts as one batch.
    fn read(
        &mut self,
        files: &mut Files<'_>,
        end: Target,
        index: &IndexBytes,
    ) -> Result<(), OpenError> {
        let file = files.open(&SegmentFile::new(end.segment, FileKind::Log).to_string())?;
        let mut window = Window::new(file, ByteCount(end.at.0));
        let mut place = self.start_in(files, &mut window, end.segment, index)?;
        if self.replication.is_none() {
            self.committed = place;
        }
        let mut ahead = HEADER_WINDOW_BYTES;
        while let Some(header) = header_at(files, &mut window, place.at, ahead)?
            && let Some(after) = place.after(&header).filter(|it| it.next <= end.next)
        {
            self.take_transaction(&header, after.next);
            self.take_end(after);
            let is_large = header.size.0 > WINDOW_BYTES / 16;
            place = after;
            ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
        }
        if place.next < end.next {
            self.take_end(end);
        }
        files.close(file)
    }

    /// Returns where the scan of a segment begins: after the last indexed batch before the high
    /// watermark if its header matches the entry, and otherwise at the segment's start.
    fn start_in(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        segment: Offset,
        index: &IndexBytes,
    ) -> Result<Target, OpenError> {
        let start = Target::base_of(segment);
        let last = self.high_watermark.0.saturating_sub(1);
        let entry = relative(segment, Offset(last))
            .and_then(|distance| index::floor_by_offset(&index.offsets, distance));
        let Some(entry) = entry else { return Ok(start) };
        let offset = entry.offset(segment);
        let at = Position(entry.position.into());
        let times = index::time_entries(&index.times);
        let time = times.take_while(|it| it.offset(segment) <= offset).last();
        let largest = time.map_or(start.largest, |it| Largest {
            timestamp: Timestamp(it.timestamp),
            offset: it.offset(segment),
        });
        let header = header_at(files, window, at, HEADER_WINDOW_BYTES)?;
        let after = header.and_then(|it| Target { at, largest, ..start }.after(&it));
        Ok(after.filter(|it| it.next == offset + 1).unwrap_or(start))
    }

    fn take_end(&mut self, end: Target) {
        if end.next <= self.high_watermark {
            self.committed = end;
        } else {
            let new = || Replication::new(self.committed, self.stored);
            self.replication.get_or_insert_with(new).push(end);
        }
    }

    fn take_transaction(&mut self, header: &BatchHeader, next: Offset) {
        let Some(base) = header.base().filter(|_| header.is_transactional()) else { return };
        if header.is_control() {
            let begun = self.begun.insert(header.producer_id, None);
            if self.high_watermark < next {
                self.markers.push((begun.map(|first| first.unwrap_or(base)), base));
            }
        } else if let Some(first) = self.begun.get_mut(&header.producer_id) {
            first.get_or_insert(base);
        }
    }
}

impl Target {
    /// Returns the end of the batch that begins at this place, or `None` if its offsets go
    /// backwards.
    fn after(self, header: &BatchHeader) -> Option<Target> {
        let last = header.last_offset().filter(|_| Some(self.next) <= header.base())?;
        let largest = match self.largest.timestamp < header.max_timestamp {
            true => Largest { timestamp: header.max_timestamp, offset: last },
            false => self.largest,
        };
        let next = Offset(last.0 + 1);
        Some(Target { next, segment: self.segment, at: self.at + header.size, largest })
    }
}

fn header_at(
    files: &mut Files<'_>,
    window: &mut Window,
    at: Position,
    ahead: u64,
) -> Result<Option<BatchHeader>, OpenError> {
    if at < window.length { window.header_at(files, at, ahead) } else { Ok(None) }
}
