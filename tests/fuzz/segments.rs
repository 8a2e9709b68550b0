//! What a log keeps on the heap.

use std::path::Path;

use uringlog::disk::Disk;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::log::{LogSpec, PartitionLog};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence};
use uringlog::{
    AppendOrigin, BatchBuilder, ByteCount, Codec, Durability, LeaderEpoch, LogConfig, NewRecord,
    Offset, Timestamp, TopicId,
};

use crate::counting;

const SEGMENTS: u64 = 1_500;

/// Its segments and bytes of heap, after a new producer has filled a segment each millisecond.
fn after_many_rolls(retention_ms: Option<u64>) -> (u64, u64) {
    let config = LogConfig {
        segment_bytes: ByteCount(100),
        retention_ms,
        file_delete_delay_ms: 0,
        producer_expiration_ms: 5,
        ..LogConfig::defaults(Durability::PageCache)
    };
    let directory = Path::new("/t-0").into();
    let topic_id = TopicId([7; 16]);
    let spec = LogSpec {
        number: 1,
        directory,
        topic_id,
        config,
        leader_epoch: LeaderEpoch(0),
        jitter_seed: 1,
    };
    let mut disk = SimDisk::new(SimOptions::default());
    let (mut log, plan) = PartitionLog::create(spec, Timestamp(1));
    log.complete(disk.run(plan), Timestamp(1));
    for number in 1..=SEGMENTS {
        let now = Timestamp(number as i64);
        let mut builder = BatchBuilder::new(Codec::None).with_producer(
            ProducerId(now.0),
            ProducerEpoch(0),
            Sequence(0),
        );
        builder.push(&NewRecord::value(now, b"value"));
        log.append(builder.build(), AppendOrigin::Unverified, now).expect("valid");
        log.retain(now);
        let cold = Offset(number.saturating_sub(3));
        while let Some(plan) =
            log.plan(now).or_else(|| log.housekeeping(now)).or_else(|| log.unload(cold))
        {
            log.complete(disk.run(plan), now);
        }
    }
    let segments = log.segments().count() as u64;
    let with = counting::held();
    drop(log);
    (segments, with.saturating_sub(counting::held()))
}

/// Pitfall E4: sealed segments keep their indexes and buffers, so memory grows with the data.
#[test]
fn a_cold_segment_costs_less_than_a_kilobyte() {
    let _alone = counting::alone();
    let (segments, heap) = after_many_rolls(None);
    assert_eq!(segments, SEGMENTS);
    assert!((SEGMENTS..1_000 * SEGMENTS).contains(&heap), "{heap}");
}

/// Pitfall B11: over a long run retention leaks memory, and in the end stops deleting.
#[test]
fn expired_segments_and_producers_leave_nothing_behind() {
    let _alone = counting::alone();
    let (segments, heap) = after_many_rolls(Some(5));
    assert_eq!(segments, 6);
    assert!(heap < 32 << 10, "{heap}");
}
