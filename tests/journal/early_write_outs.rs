//! The cached tail of a segment is written out before its roll.

use uringlog::log::CacheLimits;
use uringlog::units::ByteCount;

use crate::cache::Cache;
use crate::random::Random;
use crate::world::{Settings, World};

#[test]
fn write_outs_begin_when_the_tail_exceeds_the_room_and_halve_it() {
    let mut random = Random::new(0);
    let mut settings = Settings::of(0, &mut random);
    settings.partitions = 1;
    settings.shards = 1;
    settings.journal_bytes = ByteCount(8 << 20);
    settings.plan_bytes_max = ByteCount(128 << 10);
    settings.config.segment_bytes = ByteCount(400_000);
    settings.config.preallocate = false;
    let limits = CacheLimits::new(ByteCount(8 << 20));
    settings.cache = Some(Cache { limits, unwritten_max: ByteCount(u64::MAX) });
    let mut world = World::new(settings, random);
    world.points.policy = None;
    world.start(false).expect("nothing is wrong yet");
    world.create(0);
    let mut written_after = Vec::new();
    for number in 1..=39 {
        let batch = world.batch(1, 10_000);
        world.append(0, batch);
        world.run_dry();
        if !world.log_mut(0).has_unwritten() {
            written_after.push(number);
        }
    }
    assert_eq!(world.log_mut(0).segments().count(), 1);
    assert_eq!(written_after, [20, 30, 35, 39]);
}
