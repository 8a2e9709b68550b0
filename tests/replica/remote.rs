//! The choice of the segments in a bucket that have a replica's records.

use std::ops::Range;

use uringlog::format::checkpoint::EpochStart;
use uringlog::format::names::TopicName;
use uringlog::format::remote::{Manifest, RemotePartition, RemoteSegment, SegmentId, Span};
use uringlog::log::replication::epochs::LeaderEpochs;
use uringlog::replica::remote::{before_gap, cover, up_to_restart, with_placeholders};
use uringlog::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// A segment's epochs with their first offsets, and its end.
type Upload = (&'static [(i32, u64)], u64);

/// Covers a log with epoch 1 from offset 0, epoch 3 from 15 and epoch 4 from 40. The segments are
/// given in the order of their upload.
fn spans(uploads: &[Upload], offsets: Range<u64>) -> Vec<Span> {
    let entry =
        |pair: &(i32, u64)| EpochStart { epoch: LeaderEpoch(pair.0), start: Offset(pair.1) };
    let manifest = |(time, (epochs, end)): (i64, &Upload)| Manifest {
        partition: RemotePartition {
            topic: TopicName::new("topic").expect("a valid name"),
            topic_id: TopicId([7; 16]),
            partition: PartitionId(0),
        },
        segment: RemoteSegment {
            id: SegmentId { log: time.to_be_bytes(), ..SegmentId::default() },
            base: Offset(epochs[0].1),
            end: Offset(*end),
            size: ByteCount(1000),
            max_timestamp: Timestamp(time),
            index_bytes: [0; 5],
        },
        epochs: epochs.iter().map(entry).collect(),
        broker: BrokerId(1),
        uploaded: Timestamp(time),
    };
    let epochs = LeaderEpochs::from_text(b"0\n3\n1 0\n3 15\n4 40\n").expect("well-formed");
    let manifests = Vec::from_iter((1..).zip(uploads).map(manifest));
    cover(&manifests, &epochs, Offset(offsets.start)..Offset(offsets.end))
}

fn ends(spans: &[Span]) -> Vec<(u64, u64)> {
    spans.iter().map(|span| (span.segment.base.0, span.end.0)).collect()
}

#[test]
fn the_segments_of_two_leaders_overlap_and_only_committed_ones_count() {
    let uploads: &[Upload] =
        &[(&[(1, 0)], 10), (&[(1, 10)], 14), (&[(1, 8), (3, 15)], 20), (&[(3, 20)], 30)];
    assert_eq!(ends(&spans(uploads, 0..30)), [(0, 10), (8, 20), (20, 30)]);
    assert_eq!(ends(&spans(uploads, 12..29)), [(8, 20)]);
    assert_eq!(ends(&spans(uploads, 12..19)), [(10, 14)]);
}

#[test]
fn a_segment_of_a_lost_history_counts_only_up_to_the_divergence() {
    let mut uploads: Vec<Upload> =
        vec![(&[(1, 0)], 10), (&[(1, 10), (2, 18)], 20), (&[(1, 16)], 25), (&[(2, 20)], 35)];
    assert_eq!(ends(&spans(&uploads, 0..50)), [(0, 10)]);
    uploads.insert(0, (&[(3, 15)], 30));
    assert_eq!(ends(&spans(&uploads, 0..50)), [(0, 10), (10, 15), (15, 30)]);
    assert_eq!(ends(up_to_restart(&spans(&uploads, 0..50), Offset(10))), [(0, 10)]);
    assert_eq!(up_to_restart(&spans(&uploads, 0..50), Offset(11)).len(), 3);
}

#[test]
fn a_second_upload_that_ends_at_the_divergence_is_a_place_to_restart() {
    let uploads: &[Upload] = &[(&[(1, 0)], 30), (&[(1, 8)], 12), (&[(1, 12)], 15)];
    assert_eq!(ends(up_to_restart(&spans(uploads, 0..15), Offset(8))), [(0, 15), (12, 15)]);
}

#[test]
fn a_segment_of_a_later_leader_does_not_fit_a_stale_replica() {
    assert!(spans(&[(&[(4, 40), (5, 42)], 45), (&[(5, 45)], 50)], 40..50).is_empty());
}

#[test]
fn a_gap_ends_an_adoption_and_gets_a_placeholder_in_a_restart() {
    let uploads: &[Upload] = &[(&[(1, 5)], 10), (&[(1, 10)], 25), (&[(3, 20)], 30)];
    assert_eq!(ends(&before_gap(spans(uploads, 5..50), Offset(5))), [(5, 10)]);
    let all = spans(uploads, 2..50);
    let placeholders =
        with_placeholders(&all, Offset(2)).filter(|segment| segment.id == SegmentId::default());
    assert_eq!(
        Vec::from_iter(placeholders.map(|segment| (segment.base.0, segment.end.0))),
        [(2, 5), (15, 20)]
    );
    assert!(before_gap(all, Offset(2)).is_empty());
}
