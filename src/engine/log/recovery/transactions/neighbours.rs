//! Finds the batches before and after a corrupt range, for each producer with an open transaction.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::batches::{self, BatchKind, Checksums, Item, start_of, stop_if};
use super::folder::Folder;
use super::tracker::OpenTransactions;
use crate::format::batch::BatchHeader;
use crate::log::recovery::files::Files;
use crate::log::recovery::report::OpenError;
use crate::log::segments::corrupt_ranges::CorruptRange;
use crate::units::{ByteCount, Offset, Position, ProducerEpoch, ProducerId, Timestamp};

/// A producer's first intact marker after a corrupt range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NextMarker {
    pub segment: Offset,
    pub at: Position,
    pub size: ByteCount,
    pub offset: Offset,
    pub epoch: ProducerEpoch,
    pub time: Timestamp,
    pub commits: bool,
}

/// One producer's nearest batches before and after a corrupt range.
#[derive(Clone, Copy, Default)]
pub(super) struct Neighbours {
    /// The time of the producer's last marker before the open transaction.
    pub previous_marker: Option<Timestamp>,
    /// Whether no offset is missing between the previous marker and the transaction.
    pub is_adjacent: bool,
    /// The epoch of the producer's first records after the range, if they precede its next marker.
    pub next_epoch: Option<ProducerEpoch>,
    pub next_marker: Option<NextMarker>,
    /// Whether more damage precedes the next marker, so that the transaction may have ended there.
    pub has_more_damage: bool,
    /// Whether the producer's next batch comes before any further damage.
    pub follows_directly: bool,
}

pub(super) type ByProducer = BTreeMap<ProducerId, Neighbours>;

/// A producer's marker before its open transaction. Markers are ordered by their offsets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PreviousMarker {
    offset: Offset,
    time: Timestamp,
}

/// Returns an empty entry for each producer in `open`.
pub(super) fn empty_for(open: &OpenTransactions) -> ByProducer {
    open.by_producer.keys().map(|&producer_id| (producer_id, Neighbours::default())).collect()
}

/// Reads the log in both directions from `range`, up to a marker of each producer in `open`.
pub(super) fn find(
    files: &mut Files<'_>,
    folder: &Folder,
    range: CorruptRange,
    open: &OpenTransactions,
) -> Result<ByProducer, OpenError> {
    let mut by_producer = empty_for(open);
    find_next(files, folder, range, &mut by_producer)?;
    find_previous(files, folder, open, &mut by_producer)?;
    Ok(by_producer)
}

/// Fills in the batches that follow `range`, up to each producer's next marker.
fn find_next(
    files: &mut Files<'_>,
    folder: &Folder,
    range: CorruptRange,
    by_producer: &mut ByProducer,
) -> Result<(), OpenError> {
    let mut markers_to_find = by_producer.len();
    let mut has_more_damage = false;
    for span in folder.spans.iter().filter(|span| range.segment <= span.base) {
        if markers_to_find == 0 {
            break;
        }
        let start = if span.base == range.segment { range.to } else { start_of(*span) };
        let mut at = start.at;
        batches::read(files, *span, start, Checksums::Markers, |_, item| {
            match item {
                Item::Damage(damage) => {
                    has_more_damage = true;
                    at = damage.to.at;
                }
                Item::Batch(header, kind) => {
                    if let Some(neighbours) = by_producer.get_mut(&header.producer_id)
                        && neighbours.next_marker.is_none()
                    {
                        neighbours.record_next_batch(span.base, at, &header, kind);
                        neighbours.follows_directly |= !has_more_damage;
                        neighbours.has_more_damage = has_more_damage;
                        if neighbours.next_marker.is_some() {
                            markers_to_find -= 1;
                        }
                    }
                    at += header.size;
                }
            }
            Ok(stop_if(markers_to_find == 0))
        })?;
    }

    // For the producers without a next marker, the search has reached the log's end.
    for neighbours in by_producer.values_mut() {
        if neighbours.next_marker.is_none() {
            let has_later_records = neighbours.next_epoch.is_some();
            neighbours.has_more_damage = has_more_damage && has_later_records;
            neighbours.follows_directly |= !has_more_damage;
        }
    }
    Ok(())
}

/// Fills in the previous markers. `by_producer` must have an entry for each producer in `open`.
pub(super) fn find_previous(
    files: &mut Files<'_>,
    folder: &Folder,
    open: &OpenTransactions,
    by_producer: &mut ByProducer,
) -> Result<(), OpenError> {
    // No previous marker can come after the start of the newest open transaction.
    let first_offsets = open.by_producer.values().map(|transaction| transaction.first_offset);
    let Some(search_end) = first_offsets.max() else { return Ok(()) };

    // The segments are visited newest first, and each is read from its start.
    let mut markers = BTreeMap::new();
    let mut gap_starts = Vec::new();
    for span in folder.spans.iter().rev().filter(|span| span.base < search_end) {
        if markers.len() == by_producer.len() {
            break;
        }
        let mut next_offset = span.base;
        batches::read(files, *span, start_of(*span), Checksums::Markers, |_, item| {
            let Item::Batch(header, kind) = item else { return Ok(ControlFlow::Continue(())) };
            let Some((base_offset, last_offset)) = header.base().zip(header.last_offset()) else {
                return Ok(ControlFlow::Continue(()));
            };
            if next_offset < base_offset {
                gap_starts.push(next_offset);
            }
            next_offset = last_offset + 1;

            if kind != BatchKind::Data
                && let Some(transaction) = open.by_producer.get(&header.producer_id)
                && base_offset < transaction.first_offset
            {
                let marker = PreviousMarker { offset: base_offset, time: header.max_timestamp };
                let newest = markers.entry(header.producer_id).or_insert(marker);
                *newest = marker.max(*newest);
            }
            Ok(stop_if(search_end <= next_offset))
        })?;
        if next_offset < span.end.min(search_end) {
            gap_starts.push(next_offset);
        }
    }

    for (producer_id, marker) in markers {
        // A restored marker may have no time, and then can't be matched with the coordinator's log.
        if marker.time == Timestamp::NONE {
            continue;
        }
        let between = marker.offset..open.by_producer[&producer_id].first_offset;
        let neighbours =
            by_producer.get_mut(&producer_id).expect("each open transaction has an entry");
        neighbours.previous_marker = Some(marker.time);
        neighbours.is_adjacent = !gap_starts.iter().any(|gap| between.contains(gap));
    }
    Ok(())
}

impl Neighbours {
    /// Records one of the producer's batches after the corrupt range.
    fn record_next_batch(
        &mut self,
        segment: Offset,
        at: Position,
        header: &BatchHeader,
        kind: BatchKind,
    ) {
        if kind != BatchKind::Data
            && let Some(offset) = header.base()
        {
            self.next_marker = Some(NextMarker {
                segment,
                at,
                size: header.size,
                offset,
                epoch: header.producer_epoch,
                time: header.max_timestamp,
                commits: kind == BatchKind::Commit,
            });
        } else if self.next_epoch.is_none() {
            self.next_epoch = Some(header.producer_epoch);
        }
    }
}
