//! Truncation of a replica, case by case. The crash simulation has it with the journal and faults.

use std::path::Path;

use uringlog::disk::Disk;
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::cleanup::compaction::{OffsetMap, RoundOptions};
use uringlog::log::recovery::CutError;
use uringlog::log::segments::corrupt_ranges::{Boundary, CorruptRange};
use uringlog::log::{CleanupPolicy, Durability, LogConfig, Logs, Truncation};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, Position};

use super::{MODES, Sim, assert_equal, copies, feed, leader, reopen, replica, stamped};
use crate::support::{KILLED, OWNER, START, Store, config};

pub const SEGMENT: &str = "/topic-0/00000000000000000000.log";

/// All stages of a truncation, as a shard runs them.
fn try_truncate(
    Store { log, mut disk, now }: Sim,
    truncation: Truncation,
) -> Result<Sim, CutError> {
    assert!(log.is_changed_by(truncation));
    let mut logs = Logs::new(None);
    let mut plans = Vec::new();
    logs.insert(log);
    logs.begin_truncation(OWNER).expect("it serves");
    while !logs.prepare_cut(OWNER, now).expect("it serves") {
        logs.end(now, &mut plans);
        assert!(!plans.is_empty(), "it waits for nothing");
        plans.drain(..).for_each(|plan| drop(logs.complete(disk.run(plan), now)));
    }
    let truncated = logs.start_cut(OWNER, truncation).run(&mut disk, now)?;
    logs.replace_truncated(truncated);
    logs.log_mut(OWNER).end_truncation();
    Ok(Store { log: logs.remove(OWNER).expect("it was inserted"), disk, now })
}

pub fn truncate_to(replica: Sim, offset: u64) -> Sim {
    try_truncate(replica, Truncation::To(Offset(offset))).expect("nothing fails")
}

/// A replica that has stored these batches, and knows that they are committed.
pub fn committed(config: LogConfig, batches: Vec<RecordBatch>) -> Sim {
    let mut replica = replica(config);
    let end = feed(&mut replica, batches);
    replica.log.follow_high_watermark(end);
    replica.settle();
    replica
}

/// Batches of two records each from offset 0 on; a new epoch begins every ten offsets.
pub fn pairs(count: u64) -> Vec<RecordBatch> {
    let epoch = |base: u64| i32::try_from(base / 10).expect("small");
    (0..count).map(|number| stamped(2 * number, epoch(2 * number), 2)).collect()
}

#[test]
fn a_cut_is_at_the_end_of_a_batch() {
    let batches = || vec![stamped(0, 1, 3), stamped(3, 2, 3), stamped(10, 4, 3)];
    for (offset, end, epoch) in [(12, 6, 2), (10, 6, 2), (8, 6, 2), (6, 6, 2), (5, 3, 1), (3, 3, 1)]
    {
        let replica = truncate_to(committed(config(Durability::Device), batches()), offset);
        let cursors = replica.log.cursors();
        assert_eq!((cursors.next, cursors.high_watermark), (Offset(end), Offset(end)));
        assert_eq!(replica.log.last_epoch(), Some(LeaderEpoch(epoch)));
    }
}

#[test]
fn a_replica_that_fetches_the_cut_part_again_is_as_its_leader() {
    let mut leader = leader();
    let batches = leader.batches_from(Offset(0));
    for (mode, kept) in MODES.into_iter().cycle().zip((0..batches.len()).step_by(3)) {
        let config = LogConfig { segment_bytes: ByteCount(1_500), ..config(mode) };
        let offset = batches[kept].header().base().expect("stored");
        let mut replica = truncate_to(committed(config, copies(&batches)), offset.0);
        assert!(replica.log.cursors().recovery_point <= offset);
        assert!(
            replica
                .log
                .aborted(Offset(0), Offset::MAX)
                .all(|transaction| transaction.last_offset < offset)
        );
        let end = feed(&mut replica, copies(&batches[kept..]));
        replica.log.follow_high_watermark(end);
        replica.settle();
        assert_equal(&mut replica, &mut leader);
        assert_equal(&mut reopen(replica, KILLED, end), &mut leader);
    }
}

/// KAFKA-10706: follower and leader named each other epochs without end.
#[test]
fn an_epoch_without_records_is_cut_although_no_byte_is() {
    let mut replica = committed(config(Durability::Device), pairs(7));
    assert!(!replica.log.is_changed_by(Truncation::To(Offset(14))));
    replica.log.become_leader(LeaderEpoch(5), START);
    replica.settle();
    let mut replica = truncate_to(replica, 20);
    assert_eq!(replica.log.last_epoch(), Some(LeaderEpoch(1)));
    assert_eq!(replica.read_from(Offset(0)).len(), 7);
    let file = replica.disk.durable_bytes(Path::new("/topic-0/leader-epoch-checkpoint"));
    assert_eq!(file.expect("it is durable"), b"0\n2\n0 0\n1 10\n");
}

/// The cut counts on the segments that the log had when it began.
#[test]
fn retention_waits_for_a_truncation() {
    let config = LogConfig { segment_bytes: ByteCount(500), ..config(Durability::Device) };
    let Store { mut log, now, .. } = committed(config, pairs(30));
    log.follow_log_start(Offset(40));
    let mut logs = Logs::new(None);
    logs.insert(log);
    logs.begin_truncation(OWNER).expect("it serves");
    assert_eq!(logs.log_mut(OWNER).retain(now).segments, 0);
    logs.log_mut(OWNER).end_truncation();
    assert_ne!(logs.log_mut(OWNER).retain(now).segments, 0);
}

#[test]
fn a_log_begins_anew_above_or_below() {
    for offset in [0, 7, 60, 1_000].map(Offset) {
        let mut replica = committed(config(Durability::Device), pairs(30));
        replica.log.follow_log_start(Offset(20));
        let mut replica = try_truncate(replica, Truncation::RestartAt(offset)).expect("it works");
        assert_eq!(replica.log.last_epoch(), None);
        let end = feed(&mut replica, vec![stamped(offset.0, 0, 2)]);
        replica.settle();
        let mut replica = reopen(replica, KILLED, end);
        assert_eq!(replica.log.cursors().log_start, offset);
        assert_eq!(replica.read_from(offset), [(offset.0, offset.0 + 1)]);
    }
}

#[test]
fn a_cut_at_the_first_damage_leaves_none() {
    let size = stamped(0, 0, 2).size().0;
    let boundary = |batch: u64| Boundary { at: Position(batch * size), offset: Offset(2 * batch) };
    // Inside of the damage nothing says where a batch begins.
    for offset in [6, 9] {
        let mut replica = committed(config(Durability::Device), pairs(30));
        replica.disk.flip_bit(Path::new(SEGMENT), 3 * size + 9, 6);
        replica.log.hide(CorruptRange { segment: Offset(0), from: boundary(3), to: boundary(5) });
        assert_eq!(replica.log.first_damage(), Some(Offset(6)));
        let mut replica = truncate_to(replica, offset);
        assert_eq!((replica.log.first_damage(), replica.log.cursors().next), (None, Offset(6)));
        assert_eq!(replica.read_from(Offset(0)), [(0, 1), (2, 3), (4, 5)]);
    }
}

/// The replica may be in sync, and must not lose more than it was told without leaving.
#[test]
fn unknown_damage_before_the_cut_fails_the_truncation() {
    let mut replica = committed(config(Durability::Device), pairs(30));
    replica.disk.flip_bit(Path::new(SEGMENT), 3 * stamped(0, 0, 2).size().0 + 9, 6);
    let error = try_truncate(replica, Truncation::To(Offset(10))).err().expect("it fails");
    assert!(error.to_string().contains("was damaged before the place of a cut"), "{error}");
}

fn keyed(offset: u64) -> RecordBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    let key = (offset % 25).to_be_bytes();
    builder.push(&NewRecord { key: Some(&key), ..NewRecord::value(START, &[b'v'; 300]) });
    let mut batch = builder.build();
    batch.assign(Offset(offset), LeaderEpoch(1));
    batch
}

#[test]
fn a_cut_ends_a_round_of_the_cleaner_and_empties_a_log_that_was_cleaned_beyond_it() {
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    let config = LogConfig { cleanup_policy, ..config(Durability::Device) };
    for plans in 0.. {
        let mut replica = committed(config.clone(), (0..45).map(keyed).collect());
        let map = OffsetMap::new(ByteCount(1 << 12), 900, (1, 2));
        let options = RoundOptions { map, slice_bytes: ByteCount(4_000), bytes_per_second: None };
        let cleanable = replica.log.cleanable(START).expect("it is compacted");
        replica.log.begin_cleaning(&cleanable, options, START);
        for _ in 0..plans {
            let Some(finished) = replica.step() else { break };
            replica.log.complete(finished, START);
        }
        let was_cleaned = replica.log.first_dirty().is_some();
        let mut replica = truncate_to(replica, 28);
        assert_eq!(replica.log.first_dirty(), None);
        assert!(!replica.log.is_cleaning());
        if was_cleaned {
            assert_eq!(replica.log.cursors().log_end, Offset(0));
        } else {
            // No round has dropped these: their keys come again only in the active segment.
            assert_eq!(
                replica.read_from(Offset(15)),
                Vec::from_iter((15..28).map(|offset| (offset, offset)))
            );
        }
        let names = replica.disk.list(Path::new("/topic-0")).expect("it is there");
        assert!(names.iter().all(|entry| !entry.name.ends_with(".cleaned")), "{names:?}");
        if was_cleaned {
            break;
        }
    }
}

/// A round whose map is full ends inside of a segment.
#[test]
fn a_partly_cleaned_segment_is_wholly_dirty_once_a_cut_makes_it_active() {
    let mut replica = committed(config(Durability::Device), (0..45).map(keyed).collect());
    let base = replica.log.segments().nth(1).expect("the log has rolled").base;
    replica.log.set_first_dirty(Some(base + 1));
    let replica = truncate_to(replica, base.0 + 2);
    assert_eq!(replica.log.cursors().log_end, base + 2);
    assert_eq!(replica.log.first_dirty(), Some(base));
}
