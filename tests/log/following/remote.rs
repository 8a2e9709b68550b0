//! A replica's restart after the segments in a bucket.

use uringlog::disk::Disk;
use uringlog::disk::sim::SimDisk;
use uringlog::format::names::TopicName;
use uringlog::format::remote::{Catalog, RemotePartition, RemoteSegment, SegmentId};
use uringlog::log::{Durability, LocalRetention, LogConfig, Logs, RemoteStart, Truncation};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, PartitionId, TopicId};

use super::truncation::{committed, pairs, truncate_to};
use super::{open, stamped};
use crate::support::{KILLED, OWNER, START, Store, config, idempotent};

const END: Offset = Offset(100);

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: ByteCount(1_000), ..config(Durability::Device) }
}

/// The state after one segment that ends with a producer's batch in epoch 5.
fn remote_start() -> RemoteStart {
    let mut last = idempotent(42, 0, 1);
    last.assign(Offset(END.0 - 1), LeaderEpoch(5));
    let leader = committed(config(Durability::Device), vec![stamped(0, 0, 2), last]).log;
    let topic = TopicName::new("topic").expect("a valid name");
    let topic_id = TopicId([7; 16]);
    let partition = RemotePartition { topic, topic_id, partition: PartitionId(0) };
    let mut catalog = Catalog::new(partition, Offset(0));
    catalog.push(RemoteSegment {
        id: SegmentId::default(),
        base: Offset(0),
        end: END,
        size: ByteCount(1_000),
        max_timestamp: START,
        index_bytes: [0; 5],
    });
    catalog.epochs = leader.epochs_before(END).entries().to_vec();
    RemoteStart { catalog, snapshot: leader.producers().snapshot() }
}

/// Returns the disk after so many steps of the restart of a replica that has ten records.
fn interrupted(steps: u64) -> SimDisk {
    let Store { log, mut disk, now } = committed(small_segments(), pairs(5));
    let mut logs = Logs::new(None);
    let mut plans = Vec::new();
    logs.insert(log);
    logs.begin_truncation(OWNER).expect("it serves");
    while !logs.prepare_cut(OWNER, now).expect("it serves") {
        logs.end(now, &mut plans);
        plans.drain(..).for_each(|plan| drop(logs.complete(disk.run(plan), now)));
    }
    let mut job = logs.start_cut(OWNER, Truncation::RestartAt(Offset(0)));
    job.continue_after(remote_start());
    disk.crash_after_steps(steps);
    assert!(job.run(&mut disk, now).is_ok() || disk.is_crashed());
    disk
}

#[test]
fn a_crash_during_a_restart_leaves_a_prefix_or_the_whole_new_state() {
    for steps in 0.. {
        let disk = interrupted(steps);
        let is_complete = !disk.is_crashed();
        let log = open(disk.crash(), small_segments(), KILLED, Offset(0)).log;
        assert_eq!(log.cursors().log_start, Offset(0), "after {steps} steps");
        let found = (log.catalog().map(|catalog| catalog.end), log.producers().is_empty());
        if is_complete || Offset(10) < log.cursors().next {
            assert_eq!(found, (Some(END), false), "after {steps} steps");
            assert_eq!((log.local_start(), log.cursors().high_watermark), (END, END));
            assert_eq!(log.epochs_before(END).entries(), remote_start().catalog.epochs);
        } else {
            assert_eq!(found, (None, true), "after {steps} steps");
            assert!(log.last_epoch() <= Some(LeaderEpoch(0)), "after {steps} steps");
        }
        if is_complete {
            break;
        }
    }
}

/// A replica whose local offsets from 40 to before 50 lie inside its only object.
fn cut_inside_an_object() -> Store<SimDisk> {
    let one_batch_each = LogConfig { segment_bytes: stamped(0, 0, 2).size(), ..small_segments() };
    let mut replica = committed(one_batch_each, pairs(END.0 / 2));
    let Catalog { partition, segments, .. } = remote_start().catalog;
    assert!(replica.log.add_remote(&partition, segments[0]));
    replica.settle();
    replica.log.evict(Offset(40));
    replica.settle();
    let replica = truncate_to(replica, 50);
    assert_eq!((replica.log.local_start(), replica.log.uploaded_end()), (Offset(40), Offset(50)));
    replica
}

#[test]
fn a_leader_without_a_restart_point_uploads_its_local_records_again() {
    let mut replica = cut_inside_an_object();
    replica.log.lead(LeaderEpoch(20));
    replica.log.roll_for_upload(LocalRetention::default(), START);
    replica.settle();
    assert_eq!(replica.log.uploadable().last().map(|segment| segment.next_base), Some(Offset(50)));
    assert_eq!(replica.log.cursors().log_start, Offset(0));
}

#[test]
fn a_replica_keeps_the_segment_that_ends_at_a_cut() {
    let mut replica = cut_inside_an_object();
    replica.log.roll_for_upload(LocalRetention { ms: None, bytes: Some(ByteCount(0)) }, START);
    replica.settle();
    assert_eq!(replica.log.segments().last().map(|segment| segment.base), Some(Offset(50)));
    assert_eq!(replica.log.evictable_end(Offset::MAX), Some(Offset(48)));
}
