//! Producers wait for space while the device is behind, and only where that can help.

use std::collections::VecDeque;
use std::ops::Range;

use uringlog::disk::{Disk, DiskError, Finished, Lane, Plan, StepFailure};
use uringlog::log::producers::Marker;
use uringlog::log::{CacheLimits, Durability, LogConfig, SyncPolicy};
use uringlog::units::{ByteCount, ProducerEpoch, ProducerId};

use crate::cache::Cache;
use crate::random::Random;
use crate::world::{JOURNAL_OWNER, Settings, World};

/// The journal's bytes, and the limit on unwritten ones.
const SHORT_JOURNAL: (u64, u64) = (128 << 10, u64::MAX);
const SHORT_CACHE: (u64, u64) = (2 << 20, 40_000);

/// A shard whose device completes background plans only when the test says so.
struct SlowDevice {
    world: World,
    background: VecDeque<Plan>,
    /// Appends that were written to their own files before their acknowledgement.
    own_writes: usize,
}

impl SlowDevice {
    fn new(partitions: u32, (journal_bytes, unwritten_max): (u64, u64)) -> SlowDevice {
        let mut random = Random::new(0);
        let limits = CacheLimits::new(ByteCount(64 << 20));
        let settings = Settings {
            partitions,
            shards: 1,
            journal_bytes: ByteCount(journal_bytes),
            plan_bytes_max: ByteCount(12_000),
            config: LogConfig {
                segment_index_bytes: ByteCount(10_000),
                ..LogConfig::defaults(Durability::Device)
            },
            cache: Some(Cache { limits, unwritten_max: ByteCount(unwritten_max) }),
            ..Settings::of(0, &mut random)
        };
        let mut world = World::new(settings, random);
        world.start(false).expect("nothing is wrong yet");
        (0..world.slots.len()).for_each(|slot| world.create(slot));
        SlowDevice { world, background: VecDeque::new(), own_writes: 0 }
    }

    /// Appends a batch to each of these logs; returns whether all are acknowledged.
    fn produce(&mut self, slots: Range<usize>) -> bool {
        for slot in slots.clone() {
            let batch = self.world.batch(1, 500);
            self.world.append(slot, batch);
        }
        self.is_acknowledged(slots)
    }

    /// Runs all plans but the background's. The timers never help.
    fn is_acknowledged(&mut self, slots: Range<usize>) -> bool {
        let World { shards, disk, now, .. } = &mut self.world;
        let mut plans = Vec::new();
        while shards[0].wants_end() {
            shards[0].end(*now, &mut plans);
            self.background.extend(plans.extract_if(.., |plan| plan.tag.lane != Lane::Append));
            for plan in plans.drain(..) {
                self.own_writes += usize::from(plan.tag.owner != JOURNAL_OWNER);
                shards[0].complete(disk.run(plan), *now);
            }
        }
        slots
            .filter_map(|slot| self.world.log(slot))
            .all(|log| log.stored_end() == log.cursors().next)
    }

    /// Completes background plans until these logs are acknowledged, and returns how many.
    fn serve(&mut self, slots: Range<usize>) -> usize {
        let mut count = 0;
        while !self.is_acknowledged(slots.clone()) {
            let plan = self.background.pop_front().expect("appends wait, and nothing is in flight");
            self.world.shards[0].complete(self.world.disk.run(plan), self.world.now);
            count += 1;
        }
        count
    }

    /// Produces to one log until it has to wait.
    fn fill(&mut self, slot: usize) {
        assert!((0..1_000).any(|_| !self.produce(slot..slot + 1)), "it never waits");
    }
}

#[test]
fn a_request_waits_for_a_few_write_outs_and_not_for_those_of_all_logs() {
    for unwritten_max in [u64::MAX, 1 << 20] {
        let mut device = SlowDevice::new(200, (2 << 20, unwritten_max));
        let waits = (0..200).step_by(10).cycle().take(800).map(|first| {
            device.produce(first..first + 10);
            device.serve(first..first + 10)
        });
        let longest = waits.max().expect("there were requests");
        assert!((1..=20).contains(&longest), "{unwritten_max}: {longest} plans");
        assert_eq!(device.own_writes, 0, "{unwritten_max}");
    }
}

#[test]
fn internal_logs_markers_and_rolls_pass_the_producers_that_wait() {
    for shortage in [SHORT_JOURNAL, SHORT_CACHE] {
        let mut device = SlowDevice::new(4, shortage);
        let [internal, marked, rolled] = [1, 2, 3].map(|slot| device.world.slots[slot].number);
        let now = device.world.now;
        device.world.shards[0].prioritize(internal);
        device.fill(0);
        assert!(device.produce(1..2));
        assert!(!device.produce(2..3) && !device.produce(3..4));

        let producer_id = ProducerId(1);
        let epoch = ProducerEpoch(0);
        let marker =
            Marker { producer_id, epoch, raises_epoch: false, coordinator_epoch: 0, commits: true };
        device.world.shards[0]
            .change(marked, |log| log.append_marker(&marker, now))
            .expect("it serves");
        device.world.shards[0].change(rolled, |log| log.roll_unless_empty(now));
        assert!(device.is_acknowledged(2..4));
        assert!(0 < device.serve(0..1));
    }
}

#[test]
fn nobody_waits_for_space_that_a_failed_log_holds() {
    for shortage in [SHORT_JOURNAL, SHORT_CACHE] {
        for (error, is_last_step) in [(DiskError::NoSpace, false), (DiskError::Io(5), true)] {
            let mut device = SlowDevice::new(2, shortage);
            device.fill(0);
            assert!(!device.produce(1..2));
            let plan = device.background.pop_front().expect("the first log is written out");
            let step = if is_last_step { plan.steps.len() - 1 } else { 0 };
            let result = Err(StepFailure { step, partial: true, error });
            device.world.shards[0].complete(Finished { plan, result }, device.world.now);
            for _ in 0..100 {
                device.serve(1..2);
                device.produce(1..2);
            }
            assert!(0 < device.own_writes, "{shortage:?}, {error}");
        }
    }
}

#[test]
fn nobody_waits_for_a_reserve_that_covers_nothing() {
    let mut device = SlowDevice::new(2, SHORT_CACHE);
    device.fill(0);
    device.world.shards[0].limit_unwritten(ByteCount(0));
    assert!(device.produce(1..2));
}

#[test]
fn nobody_waits_for_a_write_out_that_another_plan_holds_up() {
    let mut device = SlowDevice::new(1, SHORT_CACHE);
    let number = device.world.slots[0].number;
    let now = device.world.now;
    assert!(device.produce(0..1));
    device.world.shards[0].change(number, |log| log.roll_unless_empty(now));
    assert!(device.produce(0..1));
    let finishing = device.world.shards[0].change(number, |log| log.housekeeping(now));
    device.background.extend(finishing);
    assert_eq!(device.background.len(), 1, "the rolled segment is being finished");

    device.own_writes = 0;
    assert!((0..200).all(|_| device.produce(0..1)));
    assert!(0 < device.own_writes);
}

/// Produces to one log every millisecond. Returns when its first point was reached, and how many
/// syncs the journal had asked for by then.
fn first_point(journal_bytes: u64) -> (u64, u64) {
    let mut device = SlowDevice::new(1, (journal_bytes, u64::MAX));
    device.world.points.policy = Some(SyncPolicy {
        interval_ms: 10,
        journaled_interval_ms: 100,
        bytes: ByteCount(u64::MAX),
        unsynced_max: None,
        syncs_per_second: 10_000,
        crowded_from: 1,
    });
    let reached = (0..200).find(|_| {
        assert!(device.produce(0..1));
        device.world.pace();
        device.is_acknowledged(0..1);
        device.background.drain(..).for_each(|plan| device.world.disk.submit(plan));
        device.world.disk.enter();
        device.world.drain();
        device.world.pass_time(1);
        0 < device.world.counts.points
    });
    assert_eq!(device.own_writes, 0, "the write-out takes the index entries along");
    let journal = device.world.shards[0].journal().expect("it has one");
    (reached.expect("a point is reached"), journal.counters().segment_syncs)
}

#[test]
fn a_small_tail_gets_its_point_with_the_journals_sync_or_after_the_longer_interval() {
    assert_eq!(first_point(2 << 20), (100, 0));
    let (reached_ms, syncs) = first_point(128 << 10);
    assert!(reached_ms < 100 && 0 < syncs, "after {reached_ms} ms and {syncs} syncs");
}
