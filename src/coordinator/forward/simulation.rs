//! Seeded histories of gateways and a hub that behaves as Apache Kafka does.
//!
//! Each gateway takes the steps of the real loop, and may be killed between any two. Requests and
//! answers are lost, and requests of dead connections arrive late.

mod gateway;
mod hub;

use self::gateway::{Gateway, Record};
use self::hub::{Hub, Request};
use super::Rules;

const SEEDS: u64 = 60;
const STEPS: usize = 1500;

const RULES: Rules = Rules {
    is_idempotent: true,
    skips_refused: false,
    linger_ms: 0,
    request_bytes_max: 1000,
    plain_bytes_max: 4000,
    spread: 5,
};

/// A xorshift generator, so that a seed means the same history in every build.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        crate::units::usize_of(self.0 >> 11) % bound
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }
}

struct World {
    dice: Dice,
    now_ms: u64,
    hub: Hub,
    gateways: Vec<Gateway>,
    /// Requests whose connections have ended, and which may still arrive.
    late: Vec<Request>,
    next_value: u32,
    /// Whether some records are such that the hub refuses them.
    has_refused: bool,
}

impl World {
    fn new(seed: u64, rules: Rules) -> World {
        World {
            dice: Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1),
            now_ms: 0,
            hub: Hub::new(0),
            gateways: vec![Gateway::new(rules)],
            late: Vec::new(),
            next_value: 0,
            has_refused: false,
        }
    }

    /// Runs a history with kills, cuts and restarts of the hub, and with `mishap` now and then.
    fn play(mut self, mut mishap: impl FnMut(&mut World)) -> World {
        for _ in 0..STEPS {
            match self.dice.below(100) {
                0..25 => self.append(),
                25..28 => self.any_gateway().restart(),
                28 => self.hub.restart(),
                29 => mishap(&mut self),
                30..34 if !self.late.is_empty() => {
                    let request = self.late.swap_remove(self.dice.below(self.late.len()));
                    self.hub.produce(&request);
                }
                _ => self.step(true),
            }
        }
        for _ in 0..100 * STEPS {
            if self.gateways.iter().all(Gateway::is_drained) {
                return self;
            }
            self.step(false);
        }
        panic!("the backlog does not drain");
    }

    fn any_gateway(&mut self) -> &mut Gateway {
        let index = self.dice.below(self.gateways.len());
        &mut self.gateways[index]
    }

    fn append(&mut self) {
        for _ in 0..=self.dice.below(4) {
            self.next_value += 1;
            let mut record = Record::new(self.next_value, 1 + self.dice.below(200));
            record.is_hidden = self.dice.one_in(6);
            match self.dice.below(30) {
                0 if self.has_refused => record.is_invalid = true,
                1 if self.has_refused => record.bytes = hub::BATCH_BYTES_MAX + 1,
                _ => {}
            }
            self.any_gateway().append(record);
        }
    }

    fn step(&mut self, has_faults: bool) {
        self.now_ms += 700;
        let index = self.dice.below(self.gateways.len());
        let gateway = &mut self.gateways[index];
        let fails = has_faults && self.dice.one_in(5);
        let takes_effect = !fails || self.dice.one_in(2);
        let Some(request) = gateway.take_request() else {
            let share_bytes = 1 + self.dice.below(1200);
            return gateway.step(&mut self.hub, share_bytes, (takes_effect, fails), self.now_ms);
        };
        let answer = takes_effect.then(|| self.hub.produce(&request));
        gateway.answer(answer.filter(|_| !fails), self.now_ms);
        if !takes_effect {
            self.late.push(request);
        }
    }

    /// The values that the first gateway has to deliver, in order.
    fn wanted(&self) -> Vec<u32> {
        self.gateways[0].deliverable().collect()
    }

    fn assert_nothing_lost(&self, seed: u64) {
        for value in self.gateways.iter().flat_map(Gateway::deliverable) {
            assert!(self.hub.values().contains(&value), "seed {seed}: {value} is lost");
        }
    }
}

#[test]
fn each_record_arrives_once_and_in_order() {
    let mut duplicates = 0;
    for seed in 0..SEEDS {
        let world = World::new(seed, RULES).play(|world| world.hub.add_partition());
        assert_eq!(world.hub.values(), world.wanted(), "seed {seed}");
        duplicates += world.hub.recognized_duplicates;
    }
    assert!(10 * SEEDS < duplicates, "the histories repeat too few batches: {duplicates}");
}

#[test]
fn only_refused_records_are_skipped() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, Rules { skips_refused: true, ..RULES });
        world.has_refused = true;
        let world = world.play(|world| world.hub.names_records ^= true);
        assert_eq!(world.hub.values(), world.wanted(), "seed {seed}");
    }
}

#[test]
fn a_refused_record_stops_its_partition_until_an_operator_skips_it() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, RULES);
        world.has_refused = true;
        world.gateways[0].follows_advice = true;
        let world = world.play(|world| world.hub.names_records ^= true);
        assert_eq!(world.hub.values(), world.wanted(), "seed {seed}");
        assert!(0 < world.gateways[0].resets, "seed {seed}");
    }
}

#[test]
fn a_hub_that_forgets_producers_gets_only_repeated_batches_twice() {
    for seed in 0..SEEDS {
        let world = World::new(seed, RULES).play(|world| world.hub.forget_producers());
        let mut firsts = world.hub.values();
        let mut seen = std::collections::BTreeSet::new();
        firsts.retain(|value| seen.insert(*value));
        assert_eq!(firsts, world.wanted(), "seed {seed}");
    }
}

#[test]
fn clones_and_restored_copies_lose_nothing() {
    for seed in 0..SEEDS {
        let mut backup = None;
        let world = World::new(seed, RULES).play(|world| {
            let mut copy = world.any_gateway().clone();
            copy.restart();
            match backup.replace(copy) {
                Some(old) if world.gateways.len() < 3 => world.gateways.push(old),
                Some(old) => *world.any_gateway() = old,
                None => {}
            }
        });
        world.assert_nothing_lost(seed);
    }
}

#[test]
fn a_log_that_loses_its_end_or_is_made_anew_loses_no_new_record() {
    for seed in 0..SEEDS {
        let world = World::new(seed, RULES).play(|world| {
            let lost = world.dice.below(30);
            match world.dice.below(4) {
                0 => world.gateways[0].recreate(),
                _ => world.gateways[0].lose_end(lost),
            }
            world.append();
        });
        world.assert_nothing_lost(seed);
    }
}

#[test]
fn another_hub_gets_none_of_the_old_hubs_producer_ids() {
    for seed in 0..SEEDS {
        let mut earlier = Vec::new();
        let mut world = World::new(seed, RULES);
        world.gateways.push(Gateway::new(RULES));
        let world = world.play(|world| {
            earlier.extend(world.hub.values());
            world.hub = Hub::new(world.now_ms);
            world.late.clear();
            world.gateways.iter_mut().for_each(|gateway| gateway.disconnect(world.now_ms));
        });
        earlier.extend(world.hub.values());
        for value in world.gateways.iter().flat_map(Gateway::deliverable) {
            assert!(earlier.contains(&value), "seed {seed}: {value} is lost");
        }
    }
}

#[test]
fn without_idempotence_each_record_arrives_at_least_once() {
    for seed in 0..SEEDS {
        let world = World::new(seed, Rules { is_idempotent: false, ..RULES }).play(|_| {});
        world.assert_nothing_lost(seed);
        assert_eq!(world.hub.producer_ids, 0);
    }
}
