//! Finds the batches before and after a corrupt range, for each producer with an open transaction.

use std::collections::BTreeMap;

use super::batches::{self, BatchKind, Checksums, Item, start_of};
use super::folder::Folder;
use super::tracker::OpenTransactions;
use crate::format::batch::BatchHeader;
use crate::log::corrupt_ranges::CorruptRange;
use crate::log::recovery::files::Files;
use crate::log::recovery::report::OpenError;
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

/// Reads the log in both directions from `range`, up to a marker of each producer in `open`.
pub(super) fn find(
    files: &mut Files<'_>,
    folder: &Folder,
    range: CorruptRange,
    open: &OpenTransactions,
) -> Result<ByProducer, OpenError> {
    let mut found = open.by_producer.keys().map(|it| (*it, Neighbours::default())).collect();
    find_next(files, folder, range, &mut found)?;
    find_previous(files, folder, open, &mut found)?;
    Ok(found)
}

fn find_next(
    files: &mut Files<'_>,
    folder: &Folder,
    range: CorruptRange,
    found: &mut ByProducer,
) -> Result<(), OpenError> {
    let mut left = found.len();
    let mut has_more_damage = false;
    for span in folder.spans.iter().filter(|it| range.segment <= it.base) {
        if left == 0 {
            break;
        }
        let from = if span.base == range.segment { range.to } else { start_of(*span) };
        let mut at = from.at;
        batches::read(files, *span, from, Checksums::Markers, |_, item| {
            match item {
                Item::Damage(range) => {
                    has_more_damage = true;
                    at = range.to.at;
                }
                Item::Batch(header, kind) => {
                    if let Some(neighbours) = found.get_mut(&header.producer_id)
                        && neighbours.next_marker.is_none()
                    {
                        neighbours.take_next(span.base, at, &header, kind);
                        neighbours.follows_directly |= !has_more_damage;
                        neighbours.has_more_damage = has_more_damage;
                        left -= usize::from(neighbours.next_marker.is_some());
                    }
                    at += header.size;
                }
            }
            Ok(0 < left)
        })?;
    }
    for unended in found.values_mut().filter(|it| it.next_marker.is_none()) {
        unended.has_more_damage = has_more_damage && unended.next_epoch.is_some();
        unended.follows_directly |= !has_more_damage;
    }
    Ok(())
}

/// Fills in the previous markers. `found` has the producers of `open`.
pub(super) fn find_previous(
    files: &mut Files<'_>,
    folder: &Folder,
    open: &OpenTransactions,
    found: &mut ByProducer,
) -> Result<(), OpenError> {
    let Some(last) = open.by_producer.values().map(|it| it.first).max() else { return Ok(()) };
    let mut markers = BTreeMap::new();
    let mut gaps = Vec::new();
    for span in folder.spans.iter().rev().filter(|it| it.base < last) {
        if markers.len() == found.len() {
            break;
        }
        let mut next = span.base;
        batches::read(files, *span, start_of(*span), Checksums::Markers, |_, item| {
            let Item::Batch(header, kind) = item else { return Ok(true) };
            let Some((first, end)) = header.base().zip(header.last_offset()) else {
                return Ok(true);
            };
            gaps.extend((next < first).then_some(next));
            next = end + 1;
            let begun = open.by_producer.get(&header.producer_id);
            if kind != BatchKind::Data && begun.is_some_and(|it| first < it.first) {
                let marker = (first, header.max_timestamp);
                let newest = markers.entry(header.producer_id).or_insert(marker);
                *newest = marker.max(*newest);
            }
            Ok(next < last)
        })?;
        gaps.extend((next < span.end.min(last)).then_some(next));
    }
    // A restored marker may have no time, and then cannot be matched with the coordinator's log.
    markers.retain(|_, it| it.1 != Timestamp::NONE);
    for (producer, (offset, time)) in markers {
        let between = offset..open.by_producer[&producer].first;
        let neighbours = found.get_mut(&producer).expect("each open transaction has an entry");
        neighbours.previous_marker = Some(time);
        neighbours.is_adjacent = !gaps.iter().any(|gap| between.contains(gap));
    }
    Ok(())
}

impl Neighbours {
    /// Records a batch of the producer that follows the corrupt range.
    fn take_next(&mut self, segment: Offset, at: Position, header: &BatchHeader, kind: BatchKind) {
        let epoch = header.producer_epoch;
        let time = header.max_timestamp;
        let size = header.size;
        match (kind, header.base()) {
            (BatchKind::Commit | BatchKind::Abort, Some(offset)) => {
                let commits = kind == BatchKind::Commit;
                self.next_marker =
                    Some(NextMarker { segment, at, size, offset, epoch, time, commits });
            }
            (BatchKind::Data, _) | (_, None) => self.next_epoch = self.next_epoch.or(Some(epoch)),
        }
    }
}
