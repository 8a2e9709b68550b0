//! What a replica shows, and keeps, of records that are not known to be committed.

use uringlog::disk::Disk;
use uringlog::log::replication::high_watermark::UNCOMMITTED_ENDS_MAX;
use uringlog::log::{Durability, LogConfig, LogState, Opening, TimestampSearch};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, Timestamp};

use super::{MODES, Sim, compacted, feed, leader, reopen, replica, stamped, time_of};
use crate::support::{CLEAN, KILLED, START, config};

const END: u64 = 100;

/// Batches of two records up to [`END`], in several segments. None is committed.
fn filled(config: LogConfig) -> Sim {
    let mut replica = replica(config);
    feed(&mut replica, (0..END).step_by(2).map(|base| stamped(base, 0, 2)).collect());
    replica.settle();
    assert!(3 < replica.log.segments().count());
    replica
}

/// Reads and lookups by time end exactly before this offset.
fn assert_shows(replica: &mut Sim, end: u64) {
    assert_eq!(replica.log.cursors().high_watermark, Offset(end));
    let expected = Vec::from_iter((0..end).step_by(2).map(|base| (base, base + 1)));
    assert_eq!(replica.read_from(Offset(0)), expected);
    let newest = loop {
        match replica.log.max_timestamp_search().expect("it serves") {
            TimestampSearch::Scan(scan) => break Some(scan.timestamp),
            TimestampSearch::Load(plan) => {
                drop(replica.log.complete(replica.disk.run(plan), START))
            }
            TimestampSearch::Loading | TimestampSearch::Nothing => break None,
        }
    };
    assert_eq!(newest, end.checked_sub(2).map(time_of));
}

#[test]
fn reads_stop_at_the_high_watermark() {
    for mode in MODES {
        let mut replica = filled(config(mode));
        assert_shows(&mut replica, 0);
        assert_eq!(replica.log.end_offset_for_epoch(LeaderEpoch(0)).1, Some(Offset(END)));
        for end in (2..=END).step_by(2) {
            assert_eq!(replica.log.follow_high_watermark(Offset(end - 1)), None);
            assert_eq!(replica.log.follow_high_watermark(Offset(end)), Some(Offset(end)));
            assert_eq!(replica.log.follow_high_watermark(Offset(end - 2)), None);
            assert_shows(&mut replica, end);
        }
    }
}

#[test]
fn the_leaders_high_watermark_counts_only_for_batches_that_are_there_and_stored() {
    for mode in MODES {
        let mut replica = replica(config(mode));
        feed(&mut replica, vec![stamped(0, 0, 2)]);
        assert_eq!(replica.log.follow_high_watermark(Offset(50)), None);
        assert_eq!(replica.log.stored_end(), Offset(0));
        feed(&mut replica, vec![stamped(2, 1, 2)]);
        replica.settle();
        assert_eq!(replica.log.stored_end(), Offset(4));
        assert_shows(&mut replica, 2);
    }
}

#[test]
fn an_opened_replica_shows_what_its_checkpoint_says_and_follows_exactly_from_there() {
    for how in [KILLED, CLEAN] {
        for checkpoint in (0..END + 9).step_by(7) {
            let mut replica = filled(config(Durability::Device));
            if how.clean {
                replica.close();
            }
            let mut replica = reopen(replica, how, Offset(checkpoint));
            let first = checkpoint.min(END) / 2 * 2;
            assert_shows(&mut replica, first);
            for end in (first..=END).step_by(6) {
                replica.log.follow_high_watermark(Offset(end));
                assert_shows(&mut replica, end);
            }
        }
    }
}

#[test]
fn the_log_start_follows_the_leaders_and_never_passes_the_high_watermark() {
    let mut replica = filled(config(Durability::Device));
    replica.log.follow_high_watermark(Offset(40));
    for (leaders, own) in [(33, 33), (10, 33), (90, 40)] {
        replica.log.follow_log_start(Offset(leaders));
        assert_eq!(replica.log.cursors().log_start, Offset(own));
    }
    let how = Opening { log_start: Some(Offset(33)), ..KILLED };
    let mut replica = reopen(replica, how, Offset(4));
    assert_eq!(replica.log.cursors().high_watermark, Offset(33));
    assert_eq!(replica.read_from(Offset(33)), []);
    replica.log.follow_high_watermark(Offset(36));
    assert_eq!(replica.read_from(Offset(33)), [(32, 33), (34, 35)]);
}

#[test]
fn retention_and_compaction_leave_what_is_not_committed() {
    let later = Timestamp(START.0 + 10_000);
    let mut replica = filled(LogConfig { retention_ms: Some(1), ..compacted(Durability::Device) });
    let third = replica.log.segments().nth(2).expect("there are more").base;
    assert_eq!(replica.log.retain(later).segments, 0);
    replica.log.follow_high_watermark(third + 2);
    assert_eq!(replica.log.cleanable(later).expect("it is compacted").first_uncleanable, third);
    assert_eq!(replica.log.retain(later).segments, 2);
    assert_eq!(replica.read_from(third), [(third.0, third.0 + 1)]);
}

/// After an opening it may be lower than the leader's was, and never higher.
#[test]
fn a_transaction_is_unstable_until_its_marker_is_committed() {
    let batches = leader().batches_from(Offset(0));
    let ends = batches.iter().map(|batch| batch.header().last_offset().expect("stored") + 1);
    let mut live = replica(config(Durability::Device));
    let mut opened = replica(config(Durability::Device));
    for replica in [&mut live, &mut opened] {
        feed(replica, super::copies(&batches));
        replica.settle();
    }
    let mut open = Vec::new();
    for (header, end) in batches.iter().map(|batch| batch.header()).zip(ends) {
        if header.is_control() {
            open.retain(|(producer, _)| *producer != header.producer_id);
        } else if header.is_transactional() {
            open.push((header.producer_id, header.base().expect("stored")));
        }
        let stable = open.first().map_or(end, |(_, first)| *first);
        live.log.follow_high_watermark(end);
        assert_eq!(live.log.last_stable(), stable);
        opened = reopen(opened, KILLED, end);
        assert!(opened.log.last_stable() <= stable, "at {end}");
    }
    assert_eq!(opened.log.last_stable(), live.log.last_stable());
}

#[test]
fn a_long_uncommitted_tail_is_followed_in_small_steps() {
    let mut replica = replica(LogConfig::defaults(Durability::PageCache));
    let count = 3 * u64::try_from(UNCOMMITTED_ENDS_MAX).expect("small");
    feed(&mut replica, (0..count).map(|base| stamped(base, 0, 1)).collect());
    replica.settle();
    for leaders in (0..count).step_by(999).chain([count]) {
        replica.log.follow_high_watermark(Offset(leaders));
        let own = replica.log.cursors().high_watermark.0;
        assert!(own <= leaders && leaders < own + 4, "{own} for {leaders}");
    }
    assert_eq!(replica.log.cursors().high_watermark, Offset(count));
}

#[test]
fn a_resume_after_a_full_disk_keeps_the_high_watermark_and_adds_no_epoch() {
    for mode in MODES {
        let mut replica = filled(config(mode));
        replica.log.follow_high_watermark(Offset(40));
        replica.disk.set_quota(Some(ByteCount(0)));
        feed(&mut replica, vec![stamped(END, 1, 100)]);
        replica.settle();
        assert!(matches!(replica.log.state(), LogState::ReadOnly(_)));
        replica.disk.set_quota(None);
        replica.log.resume(&mut replica.disk, START).expect("there is room");
        assert_eq!(replica.log.last_epoch(), Some(LeaderEpoch(0)));
        assert_eq!(replica.log.stored_end(), Offset(END));
        assert_shows(&mut replica, 40);
        replica.log.follow_high_watermark(Offset(62));
        assert_shows(&mut replica, 62);
    }
}
