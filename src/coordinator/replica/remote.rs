//! Chooses the segments in a bucket that have a replica's records.
//!
//! Replicas roll at different offsets, so the uploads of two leaders overlap. After an unclean
//! election the bucket also has records that are no longer in the log. Two logs that have the same
//! leader epoch at an offset are equal up to there, and that tells how far a segment *fits*.

use std::ops::Range;

use crate::format::batch::BatchHeader;
use crate::format::checkpoint::EpochStart;
use crate::format::remote::{Manifest, RemoteSegment, SegmentId, Span};
use crate::log::epochs::LeaderEpochs;
use crate::sorting::DynSort;
use crate::units::{ByteCount, LeaderEpoch, Offset, Timestamp};

/// Covers committed `offsets` of the log that has these epochs. Each span replaces the offsets from
/// its base on, and there is a gap where no segment fits. The last span is a whole segment, because
/// a replica can restart only at a segment's end.
pub fn cover(manifests: &[Manifest], epochs: &LeaderEpochs, offsets: Range<Offset>) -> Vec<Span> {
    let fitting = manifests.iter().filter_map(|it| fit(it, epochs, offsets.end));
    cover_with(fitting.collect(), offsets.start)
}

/// The part of a segment before `end` that fits a log with these epochs, and the upload's time.
pub fn fit(manifest: &Manifest, epochs: &LeaderEpochs, end: Offset) -> Option<(Span, Timestamp)> {
    let end = fitting_end(manifest, epochs, end)?;
    Some((Span { segment: manifest.segment, end }, manifest.uploaded))
}

/// Like [`cover`], from the results of [`fit`], which are much smaller than the manifests.
pub fn cover_with(mut fitting: Vec<(Span, Timestamp)>, start: Offset) -> Vec<Span> {
    fitting.dyn_sort_by_key(|(span, _)| span.segment.base);
    let mut later = fitting.into_iter().peekable();
    let mut at = start;
    let mut candidates = Vec::new();
    let mut spans = Vec::new();
    loop {
        candidates.extend(std::iter::from_fn(|| later.next_if(|it| it.0.segment.base <= at)));
        // A whole segment that ends with a cut one adds no offset, but a place to restart at.
        let is_cut = spans.last().is_some_and(|it| !is_whole(it));
        candidates
            .retain(|(span, _)| at < span.end || (is_cut && at == span.end && is_whole(span)));
        // A later upload of the same offsets replaces a damaged one, or one from before a restore.
        let best = candidates.iter().max_by_key(|(span, uploaded)| (is_whole(span), *uploaded));
        spans.extend(best.map(|(span, _)| *span));
        at = match (best, later.peek()) {
            (Some((span, _)), _) => span.end,
            (None, Some((next, _))) => next.segment.base,
            (None, None) => return up_to_last_whole(spans),
        };
    }
}

/// The part of a cover from `start` that comes before its first gap.
pub fn before_gap(mut spans: Vec<Span>, start: Offset) -> Vec<Span> {
    let gap = first_gap(&spans, start).map_or(Offset::MAX, |it| it.start);
    spans.retain(|it| it.end <= gap);
    up_to_last_whole(spans)
}

/// The first offsets that a cover from `start` skips.
pub fn first_gap(spans: &[Span], start: Offset) -> Option<Range<Offset>> {
    with_gaps(spans, start).map(|(gap, _)| gap).find(|it| !it.is_empty())
}

/// The segments of a cover from `start`, with a placeholder in each gap. A placeholder has no
/// objects, so its readers get an error. They would pass over a gap without notice.
pub fn with_placeholders(spans: &[Span], start: Offset) -> impl Iterator<Item = RemoteSegment> {
    with_gaps(spans, start).flat_map(|(gap, segment)| {
        let id = SegmentId::default();
        let size = ByteCount(1);
        let placeholder = RemoteSegment { id, base: gap.start, end: gap.end, size, ..segment };
        (!gap.is_empty()).then_some(placeholder).into_iter().chain([segment])
    })
}

/// The part of a cover after which a follower restarts. It reaches the leader's local start if it
/// can, and ends soon after that, so that the follower has as much on its disk as the leader.
pub fn up_to_restart(spans: &[Span], local_start: Offset) -> &[Span] {
    let last = spans.iter().position(|it| is_whole(it) && local_start <= it.end);
    last.map_or(spans, |it| &spans[..=it])
}

/// Whether the segment has `offset` with this leader epoch.
pub fn has_record(manifest: &Manifest, offset: Offset, epoch: LeaderEpoch) -> bool {
    let entry = manifest.epochs.iter().rfind(|it| it.start <= offset);
    offset < manifest.segment.end && entry.is_some_and(|it| it.epoch == epoch)
}

/// Whether two batches show that their logs differ. Epochs alone do not, if a restored standalone
/// server has given offsets a second time.
pub fn contradict(one: &BatchHeader, other: &BatchHeader) -> bool {
    let offsets = |it: &BatchHeader| (it.base(), it.last_offset());
    // Replicas of a topic that once was compacted have kept different records.
    let is_cleaned =
        |it: &BatchHeader| it.record_count <= it.last_offset_delta || it.has_delete_horizon();
    match offsets(one) == offsets(other) {
        true => one.crc != other.crc && !is_cleaned(one) && !is_cleaned(other),
        false => one.base() <= other.last_offset() && other.base() <= one.last_offset(),
    }
}

/// The end of the segment's last epoch that the log has too. An epoch that is older than all of
/// the log's counts up to the first of those, as in the check of a follower's fetch.
fn fitting_end(manifest: &Manifest, epochs: &LeaderEpochs, limit: Offset) -> Option<Offset> {
    // Batches of the old formats have no epoch, and come before all others.
    let oldest = [EpochStart { epoch: LeaderEpoch(0), start: manifest.segment.base }];
    let entries = if manifest.epochs.is_empty() { &oldest[..] } else { &manifest.epochs[..] };
    let mut next = manifest.segment.end;
    entries.iter().rev().find_map(|entry| {
        let in_segment = std::mem::replace(&mut next, entry.start);
        let (epoch, in_log) = epochs.end_offset_for(entry.epoch, limit);
        let end = in_log?.min(in_segment).min(limit);
        (epoch == entry.epoch && entry.start < end).then_some(end)
    })
}

/// Each segment with the gap before it, which is usually empty.
fn with_gaps(
    spans: &[Span],
    start: Offset,
) -> impl Iterator<Item = (Range<Offset>, RemoteSegment)> {
    let ends = [start].into_iter().chain(spans.iter().map(|it| it.end));
    ends.zip(spans).map(|(end, span)| (end..span.segment.base, span.segment))
}

fn up_to_last_whole(mut spans: Vec<Span>) -> Vec<Span> {
    spans.truncate(spans.iter().rposition(is_whole).map_or(0, |last| last + 1));
    spans
}

fn is_whole(span: &Span) -> bool {
    span.end == span.segment.end
}
