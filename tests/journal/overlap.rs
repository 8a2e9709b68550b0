//! Several records in flight: every order of completion, every failure and every power cut.

use std::path::{Path, PathBuf};

use uringlog::disk::sim::SimDisk;
use uringlog::disk::{Disk, DiskError, Finished, Plan, Step, StepFailure};
use uringlog::format::journal::{BLOCK_BYTES, RECORDS_START, Superblock};
use uringlog::log::manager::journal::{DEPTH_MAX, Replay};
use uringlog::log::{CacheLimits, Durability, JournalReplay, LogConfig};
use uringlog::units::{ByteCount, Offset, u64_of};

use crate::cache::Cache;
use crate::check::Asked;
use crate::random::Random;
use crate::world::{DIRECTORY_ID, JOURNAL_OWNER, MAKER, ROOT, Settings, World};

const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// One log with a write cache.
fn world() -> World {
    let mut random = Random::new(0);
    let limits = CacheLimits::new(ByteCount(1 << 20));
    let settings = Settings {
        partitions: 1,
        shards: 1,
        journal_bytes: ByteCount(256 << 10),
        config: LogConfig {
            segment_index_bytes: ByteCount(10_000),
            ..LogConfig::defaults(Durability::Device)
        },
        cache: Some(Cache { limits, unwritten_max: ByteCount(u64::MAX) }),
        ..Settings::of(0, &mut random)
    };
    let mut world = World::new(settings, random);
    world.start(false).expect("nothing is wrong yet");
    world.create(0);
    world
}

/// Appends one offset, and returns the plan of its record, which the disk has not got yet.
fn record(world: &mut World) -> Plan {
    world.shards[0].journal_mut().expect("there is one").set_depth(DEPTH_MAX);
    let batch = world.batch(1, 700);
    world.append(0, batch);
    let mut plans = Vec::new();
    world.shards[0].end(world.now, &mut plans);
    let [plan] = plans.try_into().expect("only a record");
    assert_eq!(plan.tag.owner, JOURNAL_OWNER);
    plan
}

fn complete(world: &mut World, plan: Plan) {
    let finished = world.disk.run(plan);
    world.take(finished);
}

fn fail(world: &mut World, plan: Plan) {
    let failure = StepFailure { step: 0, error: DiskError::Io(5), partial: false };
    world.take(Finished { plan, result: Err(failure) });
}

fn cut_power(world: &mut World) -> JournalReplay {
    world.swap_disk(SimDisk::crash);
    world.start(false).expect("the journal is readable")
}

fn journal_path() -> PathBuf {
    Path::new(ROOT).join("shard-0.journal")
}

#[test]
fn an_append_is_readable_when_its_record_and_all_earlier_ones_are_durable() {
    for order in ORDERS {
        let mut world = world();
        let mut plans = [(); 3].map(|()| Some(record(&mut world)));
        for index in order {
            complete(&mut world, plans[index].take().expect("each completes once"));
            let confirmed = plans.iter().take_while(|plan| plan.is_none()).count();
            assert_eq!(world.high_watermark(0), Offset(u64_of(confirmed)), "{order:?}");
        }
    }
}

#[test]
fn a_failed_record_takes_the_later_ones_with_it_and_leaves_no_hole() {
    for (order, failing) in ORDERS.into_iter().flat_map(|order| [0, 1, 2].map(|n| (order, n))) {
        let mut world = world();
        let mut plans = [(); 3].map(|()| Some(record(&mut world)));
        for index in order {
            let finish = if index == failing { fail } else { complete };
            finish(&mut world, plans[index].take().expect("each completes once"));
        }
        assert_eq!(world.high_watermark(0), Offset(u64_of(failing)), "{order:?}");

        world.run_dry();
        assert_eq!(world.high_watermark(0), Offset(3), "the log has synced its own file");
        assert!(!cut_power(&mut world).is_lossy());
        world.check(Asked::All);
    }
}

/// Each digit of `fates`, in base 3, says whether a record is whole, torn or absent. A fourth
/// record is whole. The smaller parts of the replay have two records.
#[test]
fn a_gap_is_no_damage_and_what_follows_it_never_returns() {
    for (fates, part_bytes_max) in (0..27).flat_map(|fates| [(fates, 2_000), (fates, 1 << 20)]) {
        let fates = [fates % 3, fates / 3 % 3, fates / 9, 0];
        let mut world = world();
        for fate in fates {
            let mut plan = record(&mut world);
            let Step::WriteDurable { buffer, .. } = &mut plan.steps[0] else { panic!("a record") };
            match fate {
                0 => {}
                1 => buffer.memory_mut()[512..1024].fill(0),
                _ => continue,
            }
            world.disk.run(plan);
        }
        world.swap_disk(SimDisk::crash);
        let replay = Replay {
            root: World::root(),
            directory: DIRECTORY_ID,
            shards: 1,
            nonce: 1,
            part_bytes_max,
        };
        let report = replay.run(&mut world.disk, MAKER).expect("the journal is readable");
        assert!(!report.is_lossy(), "{fates:?}: {report}");
        cut_power(&mut world);
        world.check(Asked::All);
        let whole = u64_of(fates.iter().take_while(|fate| **fate == 0).count());
        assert_eq!(world.high_watermark(0), Offset(whole), "{fates:?}");
        let first_dropped = (whole..4).find(|offset| fates[*offset as usize] == 0);
        let folder = world.slots[0].directory.display();
        let expected = first_dropped.map(|first| format!("offsets {first} to 3 of {folder}"));
        let dropped = report.journals[0].dropped.iter().map(ToString::to_string);
        assert_eq!(Vec::from_iter(dropped), Vec::from_iter(expected), "{fates:?}");

        // This record has the number, the place and the length of the first one before.
        let plan = record(&mut world);
        complete(&mut world, plan);
        let report = cut_power(&mut world);
        assert!(!report.is_lossy());
        assert_eq!(report.journals[0].dropped, [], "records of an earlier generation are stale");
        assert_eq!(world.high_watermark(0), Offset(whole + 1), "{fates:?}");
    }
}

/// Three acknowledged records, of which the third was sealed when only the first was confirmed.
fn with_flipped_bits(record_index: u64, bits: u8) -> World {
    let mut world = world();
    let [first, second] = [(); 2].map(|()| record(&mut world));
    complete(&mut world, first);
    let third = record(&mut world);
    complete(&mut world, second);
    complete(&mut world, third);
    let at = RECORDS_START + record_index * u64_of(BLOCK_BYTES) + 300;
    (0..bits).for_each(|bit| world.disk.flip_bit(&journal_path(), at, bit));
    world
}

#[test]
fn damage_to_a_confirmed_record_is_reported() {
    assert_eq!(cut_power(&mut with_flipped_bits(0, 8)).journals[0].damaged, Some(1));
}

#[test]
fn a_flipped_bit_does_not_pass_for_a_gap() {
    let mut world = with_flipped_bits(1, 1);
    assert!(!cut_power(&mut world).is_lossy());
    assert_eq!(world.high_watermark(0), Offset(3));
}

#[test]
fn only_an_emptied_journal_is_known_to_be_unwritten() {
    let is_unwritten = |world: &World| {
        let bytes = world.disk.durable_bytes(&journal_path()).expect("it is there");
        Superblock::newest(&bytes).expect("it is sound").is_unwritten(&bytes)
    };
    let mut world = world();
    assert!(!is_unwritten(&world));
    assert!(world.stop());
    assert!(is_unwritten(&world));

    cut_power(&mut world);
    assert!(!is_unwritten(&world));
    world.swap_disk(SimDisk::reopen);
    crate::directed::replayed(&mut world).expect("the journal is readable");
    assert!(is_unwritten(&world));
}
