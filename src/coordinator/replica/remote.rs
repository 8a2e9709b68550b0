//! Chooses the segments in a bucket that have a replica's records.
//!
//! Replicas roll at different offsets, so the uploads of two leaders overlap. After an unclean
//! election the bucket also has records that are no longer in the log. Two logs that have the same
//! leader epoch at an offset are equal up to that offset, which tells how far a segment *fits* a
//! log.
//!
//! A *span* is the part of a segment that fits. It is *whole* if it reaches the segment's end. A
//! *cover* is a list of spans that has the log's records in order.

use std::ops::Range;

use crate::format::batch::BatchHeader;
use crate::format::checkpoint::EpochStart;
use crate::format::remote::{Manifest, RemoteSegment, SegmentId, Span};
use crate::log::replication::epochs::LeaderEpochs;
use crate::sorting::DynSort;
use crate::units::{ByteCount, LeaderEpoch, Offset, Timestamp};

/// Returns a cover for the committed `offsets` of the log that has these epochs. Each span replaces
/// the offsets from its base on, and there is a gap where no segment fits. The last span is whole,
/// because a replica can restart only at a segment's end.
pub fn cover(manifests: &[Manifest], epochs: &LeaderEpochs, offsets: Range<Offset>) -> Vec<Span> {
    let fitting = manifests.iter().filter_map(|manifest| fit(manifest, epochs, offsets.end));
    cover_with(fitting.collect(), offsets.start)
}

/// Returns the part of a segment before `end` that fits a log with these epochs, and the time of
/// the segment's upload.
pub fn fit(manifest: &Manifest, epochs: &LeaderEpochs, end: Offset) -> Option<(Span, Timestamp)> {
    let end = fitting_end(manifest, epochs, end)?;
    Some((Span { segment: manifest.segment, end }, manifest.uploaded))
}

/// Like [`cover`], from the results of [`fit`], which are much smaller than the manifests.
pub fn cover_with(mut fitting: Vec<(Span, Timestamp)>, start: Offset) -> Vec<Span> {
    fitting.dyn_sort_by_key(|(span, _)| span.segment.base);
    let mut upcoming = fitting.into_iter().peekable();
    let mut covered_end = start;
    // The spans that begin at or before `covered_end`, with the times of their uploads.
    let mut candidates = Vec::new();
    let mut spans = Vec::new();
    loop {
        while let Some(candidate) = upcoming.next_if(|(span, _)| span.segment.base <= covered_end) {
            candidates.push(candidate);
        }

        // A candidate has to add offsets. The exception is a whole span that ends where a partial
        // one does, because it adds a place at which a replica can restart.
        let ends_in_partial_span = spans.last().is_some_and(|last| !is_whole(last));
        candidates.retain(|(span, _)| {
            let adds_restart = ends_in_partial_span && covered_end == span.end && is_whole(span);
            covered_end < span.end || adds_restart
        });

        // A later upload of the same offsets replaces a damaged one, or one from before a restore.
        let best = candidates.iter().max_by_key(|(span, uploaded)| (is_whole(span), *uploaded));
        if let Some((span, _)) = best {
            spans.push(*span);
            covered_end = span.end;
        } else if let Some((span_after_gap, _)) = upcoming.peek() {
            covered_end = span_after_gap.segment.base;
        } else {
            return up_to_last_whole(spans);
        }
    }
}

/// The part of a cover from `start` that comes before its first gap.
pub fn before_gap(mut spans: Vec<Span>, start: Offset) -> Vec<Span> {
    let gap_start = first_gap(&spans, start).map_or(Offset::MAX, |gap| gap.start);
    spans.retain(|span| span.end <= gap_start);
    up_to_last_whole(spans)
}

/// The first offsets that a cover from `start` skips.
pub fn first_gap(spans: &[Span], start: Offset) -> Option<Range<Offset>> {
    with_gaps(spans, start).map(|(gap, _)| gap).find(|gap| !gap.is_empty())
}

/// Returns the segments of a cover from `start`, with a placeholder in each gap. A placeholder has
/// no objects, so its readers get an error. Without it they would skip the gap unnoticed.
pub fn with_placeholders(spans: &[Span], start: Offset) -> impl Iterator<Item = RemoteSegment> {
    with_gaps(spans, start).flat_map(|(gap, segment)| {
        let id = SegmentId::default();
        let size = ByteCount(1);
        let placeholder = RemoteSegment { id, base: gap.start, end: gap.end, size, ..segment };
        let gap_filler = if gap.is_empty() { None } else { Some(placeholder) };
        gap_filler.into_iter().chain([segment])
    })
}

/// Returns the prefix of a cover after which a follower restarts. The prefix reaches the leader's
/// local start if it can, and ends soon after that, so that the follower has as much on its disk as
/// the leader.
pub fn up_to_restart(spans: &[Span], local_start: Offset) -> &[Span] {
    match spans.iter().position(|span| is_whole(span) && local_start <= span.end) {
        Some(last_index) => &spans[..=last_index],
        None => spans,
    }
}

/// Whether the segment has `offset` with this leader epoch.
pub fn has_record(manifest: &Manifest, offset: Offset, epoch: LeaderEpoch) -> bool {
    let entry = manifest.epochs.iter().rfind(|entry| entry.start <= offset);
    offset < manifest.segment.end && entry.is_some_and(|entry| entry.epoch == epoch)
}

/// Whether two batches show that their logs differ. Leader epochs alone cannot show that if a
/// restored standalone server has assigned offsets a second time.
pub fn contradict(first: &BatchHeader, second: &BatchHeader) -> bool {
    let has_same_offsets =
        first.base() == second.base() && first.last_offset() == second.last_offset();
    if has_same_offsets {
        // Replicas of a topic that once was compacted have kept different records.
        first.crc != second.crc && !is_compacted(first) && !is_compacted(second)
    } else {
        // Different batches of one log never overlap.
        first.base() <= second.last_offset() && second.base() <= first.last_offset()
    }
}

fn is_compacted(header: &BatchHeader) -> bool {
    let lacks_records = header.record_count <= header.last_offset_delta;
    lacks_records || header.has_delete_horizon()
}

/// Returns the end of the segment's last epoch that the log has too, up to `limit`. An epoch that
/// is older than all epochs of the log counts up to the start of the log's first epoch, as in the
/// check of a follower's fetch.
fn fitting_end(manifest: &Manifest, epochs: &LeaderEpochs, limit: Offset) -> Option<Offset> {
    // Batches of the old formats have no epoch, and come before all others.
    let oldest = [EpochStart { epoch: LeaderEpoch(0), start: manifest.segment.base }];
    let entries = if manifest.epochs.is_empty() { &oldest[..] } else { &manifest.epochs[..] };

    let mut end_in_segment = manifest.segment.end;
    for entry in entries.iter().rev() {
        let (epoch_in_log, end_in_log) = epochs.end_offset_for(entry.epoch, limit);
        if epoch_in_log == entry.epoch
            && let Some(end_in_log) = end_in_log
        {
            let common_end = end_in_log.min(end_in_segment).min(limit);
            if entry.start < common_end {
                return Some(common_end);
            }
        }
        end_in_segment = entry.start;
    }
    None
}

/// Each segment with the gap before it, which is usually empty.
fn with_gaps(
    spans: &[Span],
    start: Offset,
) -> impl Iterator<Item = (Range<Offset>, RemoteSegment)> {
    let previous_ends = [start].into_iter().chain(spans.iter().map(|span| span.end));
    previous_ends
        .zip(spans)
        .map(|(previous_end, span)| (previous_end..span.segment.base, span.segment))
}

fn up_to_last_whole(mut spans: Vec<Span>) -> Vec<Span> {
    let length = spans.iter().rposition(is_whole).map_or(0, |last| last + 1);
    spans.truncate(length);
    spans
}

fn is_whole(span: &Span) -> bool {
    span.end == span.segment.end
}
