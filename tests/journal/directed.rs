//! Short stories, each about one rule that chance would meet too rarely.

use std::ops::Range;

use bytes::Bytes;
use uringlog::disk::sim::SimDisk;
use uringlog::disk::{
    Disk, DiskError, FileId, Finished, Lane, Place, Plan, PlanTag, Step, StepFailure,
};
use uringlog::format::journal::RECORDS_START;
use uringlog::log::manager::journal::{Journal, Replay, replay};
use uringlog::log::{JournalError, JournalReplay};
use uringlog::units::{ByteCount, Position};

use crate::random::Random;
use crate::world::{DIRECTORY_ID, HANDS, JOURNAL_OWNER, MAKER, Settings, World};

pub const SMALL_BYTES: usize = 300;

pub fn world() -> World {
    world_of(1)
}

/// Partitions with one journal, nothing random about the sizes.
pub fn world_of(partitions: u32) -> World {
    let mut random = Random::new(0);
    let mut settings = Settings::of(0, &mut random);
    settings.partitions = partitions;
    settings.shards = 1;
    settings.journal_bytes = ByteCount(4096 * (2 + 24));
    settings.plan_bytes_max = ByteCount(4_000);
    settings.config.segment_bytes = ByteCount(1 << 20);
    let mut world = World::new(settings, random);
    world.start(false).expect("nothing is wrong yet");
    for slot in 0..world.slots.len() {
        world.create(slot);
    }
    world
}

impl World {
    pub fn appended(&mut self, bytes: usize) {
        let batch = self.batch(1, bytes);
        self.append(0, batch);
        self.rest();
    }

    fn journal(&self) -> &Journal {
        self.shards[0].journal().expect("these stories have one")
    }

    fn used(&self) -> u64 {
        self.journal().used().0
    }
}

/// Files that are synced make a record needless, but a replay only learns it from a later record:
/// until that one is durable, the old one's place must not be written to.
#[test]
fn space_is_free_only_when_a_durable_record_says_so() {
    let mut world = world();
    // Too few for a sync to be asked for.
    for _ in 0..2 {
        world.appended(SMALL_BYTES);
    }
    let used = world.used();
    assert_eq!(used, 2 * 4096, "each has a record");
    // It syncs the file, and goes past the journal.
    world.appended(9_000);
    assert_eq!(world.journal().counters().large, 1);
    assert_eq!(world.used(), used, "no record has said so");
    world.appended(SMALL_BYTES);
    assert_eq!(world.used(), 4096, "the newest record says that it is the only one needed");
}

/// The journal names segments, and takes one that isn't there for deleted.
#[test]
fn a_segment_that_retention_begins_has_a_durable_name_before_a_record_names_it() {
    let mut world = world();
    world.appended(SMALL_BYTES);
    world.pass_time(100_000);
    let now = world.now;
    let log = world.log_mut(0);
    log.retain(now);
    assert_eq!(log.recordable_bytes(), None, "nothing is recorded in front of the roll");
    let plan = log.plan(now).expect("the roll");
    let is_made = plan.steps.iter().any(|step| matches!(step, Step::Create { .. }));
    assert!(is_made, "{plan:?}");
    let is_named = plan.steps.iter().any(|step| matches!(step, Step::SyncDirectory { .. }));
    assert!(is_named, "{plan:?}");
}

/// When two syncs of one file overlap, only one learns that pages were lost. The other's success
/// proves nothing.
#[test]
fn a_log_has_one_sync_under_way() {
    let mut world = world();
    world.appended(SMALL_BYTES);
    let large = world.batch(1, 9_000);
    world.append(0, large);
    let now = world.now;
    let log = world.log_mut(0);
    log.sync_segments();
    let segment_sync = log.housekeeping(now).expect("a record has what no sync has covered");
    assert!(segment_sync.steps.iter().any(|step| matches!(step, Step::Sync { .. })));
    assert!(log.plan(now).is_none(), "a plan that syncs waits for it");
    let finished = world.disk.run(segment_sync);
    let log = world.log_mut(0);
    log.complete(finished, now);
    let plan = log.plan(now).expect("now it may");
    log.sync_segments();
    assert!(log.housekeeping(now).is_none(), "and the other way round");
    let finished = world.disk.run(plan);
    let log = world.log_mut(0);
    log.complete(finished, now);
    assert!(log.housekeeping(now).is_none(), "the plan has synced everything");
    assert!(!log.is_syncing_segments());
}

/// A plan of nobody's.
pub fn by_hand(world: &mut World, steps: impl IntoIterator<Item = Step>) {
    let tag = PlanTag { owner: HANDS, lane: Lane::Append, number: 0 };
    let plan = Plan { tag, steps: steps.into_iter().collect() };
    assert_eq!(world.disk.run(plan).result, Ok(()));
}

pub fn replayed(world: &mut World) -> Result<JournalReplay, JournalError> {
    replay(&mut world.disk, MAKER, &World::root(), DIRECTORY_ID, 1, 1)
}

#[test]
fn a_replay_with_enough_memory_syncs_a_segment_once() {
    let [whole, in_parts] = [1 << 20, 1].map(|part_bytes_max| {
        let mut world = world();
        (0..4).for_each(|_| world.appended(SMALL_BYTES));
        world.swap_disk(SimDisk::reopen);
        let root = World::root();
        let directory = DIRECTORY_ID;
        let before = world.hook.syncs();
        let replay = Replay { root, directory, shards: 1, nonce: 1, part_bytes_max };
        replay.run(&mut world.disk, MAKER).expect("nothing is damaged");
        world.hook.syncs() - before
    });
    assert_eq!(whole + 3, in_parts);
}

/// Kafka was started on a directory that a crash had left, and has acknowledged something where the
/// journal has something else. Whichever is longer, it is left alone.
#[test]
fn what_another_program_has_written_is_not_written_over() {
    for (own, others) in [(300, 300), (300, 90), (300, 5_000)] {
        let mut world = world();
        world.appended(own);
        world.swap_disk(SimDisk::reopen);
        let batch = Bytes::copy_from_slice(world.batch(1, others).as_bytes());
        let directory = world.slots[0].directory.clone();
        let place = Place { directory, name: "00000000000000000000.log".into() };
        let file = FileId { owner: HANDS, number: 1 };
        let length = ByteCount(0);
        let parts = [batch.clone()].into_iter().collect();
        let steps = [
            Step::Open { file, place },
            Step::Truncate { file, length },
            Step::Write { file, at: Position(0), parts },
            Step::Sync { file },
        ];
        by_hand(&mut world, steps);
        let path = world.slots[0].directory.join("00000000000000000000.log");
        // The finding outlives a power cut, whichever step of the replay that ends.
        for steps in 0.. {
            world.disk.crash_after_steps(steps);
            let is_over = replayed(&mut world).is_ok();
            world.swap_disk(SimDisk::crash);
            if is_over {
                break;
            }
        }
        let report = replayed(&mut world).expect("only that partition is concerned");
        assert!(matches!(&report.conflicts[..], [conflict] if conflict.offset.0 == 0), "{report}");
        assert!(world.disk.durable_bytes(&path).is_some_and(|bytes| bytes[..] == batch[..]));
    }
}

#[test]
fn a_journal_that_is_gone_is_missed_until_a_stop_in_order() {
    let remove = |world: &mut World| {
        let steps = [
            Step::Remove { place: World::journal_place(0) },
            Step::SyncDirectory { directory: World::root() },
        ];
        let tag = PlanTag { owner: HANDS, lane: Lane::Append, number: 0 };
        let plan = Plan { tag, steps: steps.into_iter().collect() };
        assert_eq!(world.disk.run(plan).result, Ok(()));
    };
    let replayed =
        |world: &mut World| replay(&mut world.disk, MAKER, &World::root(), DIRECTORY_ID, 1, 1);
    let mut killed = world();
    killed.appended(SMALL_BYTES);
    remove(&mut killed);
    let missing =
        JournalError::Missing { directory: World::root().to_path_buf(), shard: 0, shards: 1 };
    assert_eq!(replayed(&mut killed), Err(missing));
    let count = Place { directory: World::root(), name: "commit-journals".into() };
    by_hand(&mut killed, [Step::Remove { place: count }]);
    assert!(replayed(&mut killed).is_ok_and(|report| report.journals.is_empty()));

    let mut stopped = world();
    stopped.appended(SMALL_BYTES);
    assert!(stopped.stop());
    remove(&mut stopped);
    assert!(replayed(&mut stopped).is_ok_and(|report| report.journals.is_empty()));
}

/// Ends the turn: the record, if there is one, and the other plans. None of them has begun.
fn end(world: &mut World) -> (Option<Plan>, Vec<Plan>) {
    let mut plans = Vec::new();
    if world.shards[0].wants_end() {
        world.shards[0].end(world.now, &mut plans);
    }
    let has_record = plans.first().is_some_and(|plan| plan.tag.owner == JOURNAL_OWNER);
    (has_record.then(|| plans.remove(0)), plans)
}

fn run(world: &mut World, plans: impl IntoIterator<Item = Plan>) {
    for plan in plans {
        let finished = world.disk.run(plan);
        world.shards[0].complete(finished, world.now);
    }
}

fn fail(world: &mut World, plan: Plan) {
    let result = Err(StepFailure { step: 0, partial: false, error: DiskError::NoSpace });
    world.shards[0].complete(Finished { plan, result }, world.now);
}

/// A turn with a small batch for each of these: its record and its appends. Syncs never end.
fn turn_of(world: &mut World, slots: Range<usize>) -> (Option<Plan>, Vec<Plan>) {
    for slot in slots {
        let batch = world.batch(1, 100);
        world.append(slot, batch);
    }
    let (record, mut plans) = end(world);
    plans.retain(|plan| plan.tag.lane == Lane::Append);
    (record, plans)
}

/// Without the timer's help, and whether the plan or its record is over first.
#[test]
fn what_failed_is_taken_back_by_the_next_record() {
    for is_record_first in [true, false] {
        let mut world = world();
        let number = world.slots[0].number;
        let (mut record, mut plans) = turn_of(&mut world, 0..1);
        run(&mut world, record.take_if(|_| is_record_first));
        fail(&mut world, plans.remove(0));
        if !is_record_first {
            assert_eq!(end(&mut world).0, None, "one record is under way at a time");
            run(&mut world, record);
        }
        let abort = end(&mut world).0.expect("the record that takes back");
        assert!(!world.shards[0].may_resume(number));
        run(&mut world, [abort]);
        assert!(world.shards[0].may_resume(number));
    }
}

#[test]
fn a_void_waits_for_the_record_of_another_log() {
    let mut world = world_of(2);
    let (first, mut failing) = turn_of(&mut world, 0..1);
    run(&mut world, first);
    let (second, _) = turn_of(&mut world, 1..2);
    fail(&mut world, failing.remove(0));
    assert_eq!(end(&mut world).0, None, "one record is under way at a time");
    run(&mut world, second);
    assert!(end(&mut world).0.is_some(), "nothing takes back what failed");
}

#[test]
fn a_void_behind_damage_still_takes_back() {
    let mut world = world_of(2);
    let (first, mut plans) = turn_of(&mut world, 0..2);
    run(&mut world, first.into_iter().chain(plans.pop()));
    let (second, _) = turn_of(&mut world, 1..2);
    run(&mut world, second);
    fail(&mut world, plans.remove(0));
    let (abort, _) = end(&mut world);
    run(&mut world, abort);
    world.swap_disk(SimDisk::reopen);
    world.disk.flip_bit(&World::root().join("shard-0.journal"), RECORDS_START + 4096 + 100, 0);
    let report = replayed(&mut world).expect("it is replayed up to the damage");
    assert!(report.is_lossy() && report.journals[0].rolled_back == 1, "{report}");
}

#[test]
fn files_are_synced_before_the_journal_is_full() {
    let mut world = world();
    for _ in 0..100 {
        let batch = world.batch(1, SMALL_BYTES);
        world.append(0, batch);
        world.run_dry();
    }
    let counters = world.journal().counters();
    assert_eq!((counters.plans, counters.full), (100, 0));
}

/// Several partitions want something taken back when the journal is full. The voids must not take
/// the last block: the record that gives space back needs it.
#[test]
fn voids_leave_room_for_the_record_that_gives_space_back() {
    let mut world = world_of(8);
    let (record, mut slow) = turn_of(&mut world, 0..8);
    run(&mut world, record.into_iter().chain([slow.remove(0)]));
    // The first one fills the journal, and no sync is over meanwhile.
    world.shards[0].prioritize(world.slots[0].number);
    while let (Some(record), plans) = turn_of(&mut world, 0..1) {
        run(&mut world, plans.into_iter().chain([record]));
    }
    assert_eq!(world.journal().counters().full, 1);
    for plan in slow {
        fail(&mut world, plan);
        let (abort, _) = end(&mut world);
        run(&mut world, abort);
    }
    // Now nothing is needed any more.
    for slot in 0..8 {
        world.remove(slot);
    }
    world.tick();
    let record = end(&mut world).0.expect("no record can be written any more");
    run(&mut world, [record]);
    assert!(world.used() <= 4096);
}
