//! Kinds of histories, and many of each.

use std::path::Path;

use uringlog::disk::sim::SimDisk;
use uringlog::format::journal::{BLOCK_BYTES, RECORDS_START, Record, Superblock};
use uringlog::log::{JournalError, JournalReplay, PartitionLog};

use crate::actions::Weights;
use crate::check::Asked;
use crate::random::Random;
use crate::seeds::play_all;
use crate::start::Stopped;
use crate::world::{Counts, Phase, ROOT, Settings, World};

/// What happens in a kind of history.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub name: &'static str,
    weights: Weights,
    /// Out of 8 lives, how many end with a clean stop, and how many of the others with a kill.
    stops: u64,
    kills: u64,
    /// Whether a bit of a journal is flipped in the end.
    is_damaged: bool,
    has_producers: bool,
    /// Whether some histories are played in the page-cache mode.
    has_both_modes: bool,
    is_crowded: bool,
    has_bursts: bool,
    /// Whether several records are in flight.
    has_overlap: bool,
    has_cache: bool,
    is_replicated: bool,
    /// Whether replicas are elected, too.
    has_leaders: bool,
}

const PLAIN: Kind = Kind {
    name: "",
    weights: QUIET,
    stops: 1,
    kills: 4,
    is_damaged: false,
    has_producers: false,
    has_both_modes: false,
    is_crowded: false,
    has_bursts: false,
    has_overlap: false,
    has_cache: false,
    is_replicated: false,
    has_leaders: false,
};

const QUIET: Weights = Weights { retention: 6, topics: 0, space: 0, faults: 0 };

/// Seeds from here on give short histories.
pub const SHORT_FROM: u64 = 1_000_000_000_000_000;

/// All that decides what happens.
#[derive(Clone, Debug)]
pub struct History {
    /// The seed of the settings.
    pub seed: u64,
    /// The seed that decides what the disk reorders, tears and loses.
    pub disk: u64,
    /// Whether a record is a write and a linked sync.
    pub links_syncs: bool,
    /// The last one is a restart.
    pub events: Vec<Event>,
}

/// Each has dice of its own, so it stays what it is when others are left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    Act(u64),
    CutAfterSteps(u64),
    /// A life ends, and the power is cut in so many starts before the next.
    Restart {
        dice: u64,
        cuts: u64,
    },
}

/// How a life ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Clean,
    Killed,
    Cut,
}

/// A bit that was flipped.
#[derive(Clone, Copy, Debug)]
struct Flip {
    is_in_superblocks: bool,
    is_in_newest: bool,
}

impl Kind {
    /// One to three lives; from [`SHORT_FROM`] on a short one.
    pub fn history(self, seed: u64, links_syncs: bool) -> History {
        let salt = crc32c::crc32c(self.name.as_bytes());
        let mut random = Random::new(seed ^ (u64::from(salt) << 32));
        let mut events = Vec::new();
        let (lives, steps, actions) = if seed < SHORT_FROM { (3, 600, 50) } else { (1, 150, 12) };
        for _ in 0..=random.below(lives) {
            if random.one_in(2) {
                events.push(Event::CutAfterSteps(random.below(steps)));
            }
            let actions = if random.one_in(8) { 5 * actions } else { actions };
            events.extend((0..5 + random.below(actions)).map(|_| Event::Act(random.next())));
            events.push(Event::Restart { dice: random.next(), cuts: random.below(3) });
        }
        History { seed: random.next(), disk: seed, links_syncs, events }
    }

    pub fn play(self, history: &History, is_told: bool) -> Counts {
        let mut random = Random::new(history.seed);
        let mut settings = Settings::of(history.disk, &mut random);
        settings.links_syncs = history.links_syncs;
        if self.has_cache {
            settings = settings.with_cache(&mut random);
        }
        if self.has_both_modes {
            settings.config.flush_messages = random.of(&[1, 20, u64::MAX]);
        }
        if self.has_producers {
            settings.config.producer_expiration_ms = u64::MAX;
        }
        // A leader of a compacted log would ask for keys.
        if self.is_replicated && !self.has_leaders {
            settings.config.cleanup_policy.compact = random.one_in(2);
        }
        let mut world = World::new(settings, random);
        world.is_replicated = self.is_replicated;
        world.has_producers = self.has_producers;
        world.is_told = is_told;
        world.points.is_crowded = self.is_crowded;
        world.tell(|| format!("{:?}", world.settings));
        world.choose_policy();
        world.start(false).expect("nothing is wrong yet");
        for slot in 0..world.slots.len() {
            world.create(slot);
        }
        for (number, event) in (1..).zip(&history.events) {
            world.tell(|| format!("== {event:?}"));
            match *event {
                Event::Restart { dice, cuts } => {
                    world.random = Random::new(dice);
                    let end = self.end(&mut world);
                    let is_damaged = self.is_damaged && number == history.events.len();
                    let flip = is_damaged.then(|| flip_a_bit(&mut world)).flatten();
                    world.settings.shards = world.random.of(&[1, 2]);
                    world.choose_policy();
                    self.start(&mut world, end, cuts, flip);
                }
                _ if world.disk.is_crashed() => {}
                Event::CutAfterSteps(steps) => world.disk.crash_after_steps(steps),
                Event::Act(dice) => {
                    world.random = Random::new(dice);
                    let is_burst = self.has_bursts && world.random.one_in(5);
                    match self.is_replicated {
                        _ if is_burst => world.burst(),
                        _ if self.has_overlap && world.random.one_in(3) => world.overlap(),
                        true if self.has_leaders => world.act_as_candidate(self.weights),
                        true => world.act_as_follower(self.weights),
                        false => world.act(self.weights),
                    }
                }
            }
        }
        if !world.shards.is_empty() {
            go_on(&mut world, self.has_leaders);
        }
        world.counts.histories += 1;
        world.counts
    }

    fn end(self, world: &mut World) -> End {
        let is_stop = world.random.below(8) < self.stops;
        let is_closed = is_stop && !world.disk.is_crashed() && world.stop();
        world.count_journals();
        // The last step of a replica's life may be that of a kill, too.
        let may_be_killed = self.is_replicated || !world.disk.is_crashed();
        let is_killed = may_be_killed && (is_closed || world.random.below(8) < self.kills);
        world.swap_disk(if is_killed { SimDisk::reopen } else { SimDisk::crash });
        match (is_closed, is_killed) {
            (true, true) => End::Clean,
            (_, true) => End::Killed,
            (_, false) => End::Cut,
        }
    }

    /// Starts, with the power cut a few times on the way, and checks.
    fn start(self, world: &mut World, end: End, cuts: u64, flip: Option<Flip>) {
        let mut is_clean = end == End::Clean;
        world.tell(|| format!("ended {end:?}, {flip:?}"));
        let mut asked = Asked::All;
        for _ in 0..cuts {
            let steps = world.random.below(120);
            world.disk.crash_after_steps(steps);
            match world.start(is_clean) {
                Ok(report) => asked = judge(asked, &report, flip),
                Err(Stopped::Cut) if flip.is_some() => asked = Asked::NothingForeign,
                Err(Stopped::Cut) => {}
                Err(Stopped::Refused(error)) => return refused(world, flip, &error),
            }
            is_clean = false;
            world.counts.cut_starts += 1;
            let is_killed = self.is_replicated && world.random.one_in(2);
            world.swap_disk(if is_killed { SimDisk::reopen } else { SimDisk::crash });
        }
        match world.start(is_clean) {
            Ok(report) => {
                asked = judge(asked, &report, flip);
                world.tell(|| format!("started: {report}"));
                world.counts.note(&report);
                world.check(asked);
            }
            Err(Stopped::Cut) => panic!("nobody has cut the power"),
            Err(Stopped::Refused(error)) => refused(world, flip, &error),
        }
    }
}

/// What can be asked for after a replay.
fn judge(asked: Asked, report: &JournalReplay, flip: Option<Flip>) -> Asked {
    let Some(flip) = flip else {
        assert!(!report.is_lossy(), "nothing is damaged: {report}");
        return asked;
    };
    if report.is_lossy() || flip.is_in_newest { Asked::NothingForeign } else { asked }
}

fn refused(world: &mut World, flip: Option<Flip>, error: &JournalError) {
    let flip = flip.unwrap_or_else(|| panic!("nothing is damaged: {error}"));
    match error {
        JournalError::Superblock { .. } => assert!(flip.is_in_superblocks, "{error}"),
        // What takes back stood where the damage is.
        JournalError::Foreign { .. } => assert!(!flip.is_in_superblocks, "{error}"),
        other => panic!("{other}"),
    }
    world.counts.refused += 1;
    world.shards.clear();
}

/// Flips a bit of a journal, most often in a record that counts.
fn flip_a_bit(world: &mut World) -> Option<Flip> {
    let shard = world.random.below(u64::from(world.settings.shards));
    let name = format!("shard-{shard}.journal");
    let path = Path::new(ROOT).join(name);
    let bytes = world.disk.durable_bytes(&path).expect("the journal is there");
    let spans = spans(&bytes);
    let newest = spans.last().map(|(_, from, to)| *from..*to);
    let (from, to) = match spans.is_empty() || world.random.one_in(4) {
        true => (0, u64::try_from(bytes.len()).expect("small")),
        false => {
            let (_, from, to) = spans[world.random.size_below(spans.len())];
            (from, to)
        }
    };
    let byte = from + world.random.below(to - from);
    let bit = u8::try_from(world.random.below(8)).expect("small");
    world.disk.flip_bit(&path, byte, bit);
    world.counts.damaged += 1;
    let is_in_newest = newest.is_some_and(|newest| newest.contains(&byte));
    Some(Flip { is_in_superblocks: byte < RECORDS_START, is_in_newest })
}

/// Sequence, begin and end of each record of the round that is on, oldest first.
fn spans(bytes: &[u8]) -> Vec<(u64, u64, u64)> {
    let superblock = Superblock::newest(bytes).expect("nothing is damaged yet");
    let mut spans = Vec::new();
    let start = usize::try_from(RECORDS_START).expect("small");
    for at in (start..bytes.len()).step_by(BLOCK_BYTES) {
        let Some(record) = Record::parse(&bytes[at..], superblock.generation) else { continue };
        let at = u64::try_from(at).expect("small");
        spans.push((record.header.sequence, at, at + record.padded_length()));
    }
    spans.sort_unstable();
    spans
}

/// Every partition takes batches and acknowledges them.
fn go_on(world: &mut World, as_leader: bool) {
    for slot in 0..world.slots.len() {
        if world.slots[slot].phase == Phase::Gone {
            world.create(slot);
        }
        if as_leader {
            world.elect(slot, true);
        }
        let batch = world.batch(1, 50);
        world.append(slot, batch);
        let stored_end = |world: &World| world.log(slot).map(PartitionLog::stored_end);
        let before = stored_end(world);
        world.rest();
        assert!(before < stored_end(world), "it was appended and not acknowledged");
    }
}

impl Counts {
    fn note(&mut self, report: &JournalReplay) {
        self.starts += 1;
        for journal in &report.journals {
            self.replayed += journal.records;
            self.written += u64::from(0 < journal.written.0);
            self.rolled_back += journal.rolled_back;
            self.deleted += journal.deleted;
        }
    }
}

impl World {
    fn count_journals(&mut self) {
        self.counts.space_waits += self.shards.iter().map(|logs| logs.space_waits()).sum::<u64>();
        for journal in self.shards.iter().filter_map(|logs| logs.journal()) {
            let counters = journal.counters();
            self.counts.records += counters.records;
            self.counts.overlapping += counters.overlapping;
            self.counts.journaled_plans += counters.plans;
            self.counts.large_plans += counters.large;
            self.counts.full += counters.full;
            self.counts.segment_syncs += counters.segment_syncs;
        }
        for slot in &self.slots {
            self.counts.acked += u64::try_from(slot.known.acked().count()).expect("small");
        }
    }
}

/// Pitfall C18: with default settings a power cut takes acknowledged records.
#[test]
fn power_cuts_cost_nothing() {
    let kind = Kind { name: "power cuts", weights: QUIET, stops: 1, kills: 0, ..PLAIN };
    play_all(kind, 30_000, |counts| counts.written > counts.histories / 8);
}

#[test]
fn kills_and_stops_cost_nothing() {
    let weights = Weights { retention: 15, ..QUIET };
    let kind = Kind { name: "kills and stops", weights, stops: 4, kills: 5, ..PLAIN };
    play_all(kind, 20_000, |counts| counts.clean_stops > counts.histories / 4);
}

#[test]
fn full_and_failing_disks_cost_nothing() {
    let weights = Weights { retention: 8, topics: 1, space: 8, faults: 5 };
    let kind = Kind { name: "failing disks", weights, stops: 2, kills: 3, ..PLAIN };
    play_all(kind, 25_000, |counts| {
        counts.resumed > counts.histories / 4 && counts.rolled_back > 0 && counts.restarts > 0
    });
}

#[test]
fn deleted_topics_stay_away() {
    let weights = Weights { retention: 4, topics: 10, space: 0, faults: 0 };
    let kind = Kind { name: "topics", weights, stops: 1, kills: 3, ..PLAIN };
    play_all(kind, 10_000, |counts| counts.deleted > counts.histories / 10);
}

#[test]
fn damage_is_reported() {
    let weights = Weights { retention: 6, topics: 1, space: 2, faults: 1 };
    let kind = Kind { name: "damage", weights, stops: 0, kills: 3, is_damaged: true, ..PLAIN };
    play_all(kind, 10_000, |counts| counts.damaged > counts.histories / 2);
}

#[test]
fn durable_points_hold_in_both_tiers() {
    let weights = Weights { retention: 8, topics: 1, space: 2, faults: 2 };
    play_all(Kind { name: "points", weights, has_both_modes: true, ..PLAIN }, 10_000, |counts| {
        counts.tails > counts.histories / 8
    });
}

#[test]
fn index_entries_that_wait_for_a_point_cost_nothing() {
    let weights = Weights { retention: 8, topics: 1, space: 2, faults: 2 };
    let kind = Kind { name: "crowded", weights, has_both_modes: true, is_crowded: true, ..PLAIN };
    play_all(kind, 10_000, |counts| counts.tails > counts.histories / 8);
}

#[test]
fn producers_and_transactions_are_as_the_batches_say() {
    let weights = Weights { retention: 0, topics: 0, space: 2, faults: 1 };
    let kind =
        Kind { name: "producers", weights, has_producers: true, has_both_modes: true, ..PLAIN };
    play_all(kind, 10_000, |counts| counts.tails > counts.histories / 8);
}

const CACHED: Kind = Kind { has_cache: true, ..PLAIN };

fn has_used_cache(counts: &Counts) -> bool {
    counts.direct_writes > counts.histories / 2 && counts.cached_reads > counts.histories / 8
}

#[test]
fn with_a_cache_power_cuts_cost_nothing() {
    let kind = Kind { name: "cached power cuts", stops: 1, kills: 0, ..CACHED };
    play_all(kind, 25_000, |counts| {
        has_used_cache(counts) && counts.written > counts.histories / 4
    });
}

#[test]
fn with_a_cache_kills_and_late_writes_cost_nothing() {
    let weights = Weights { retention: 10, topics: 2, ..QUIET };
    let kind = Kind { name: "cached kills", weights, stops: 2, kills: 7, ..CACHED };
    play_all(kind, 25_000, |counts| {
        has_used_cache(counts) && counts.clean_stops > counts.histories / 8
    });
}

#[test]
fn with_a_cache_full_and_failing_disks_cost_nothing() {
    let weights = Weights { retention: 8, topics: 1, space: 8, faults: 5 };
    let kind = Kind { name: "cached failing disks", weights, stops: 2, kills: 3, ..CACHED };
    play_all(kind, 35_000, |counts| {
        counts.failed_write_outs > counts.histories / 20
            && counts.resumed > 0
            && counts.space_waits > 0
    });
}

#[test]
fn with_a_cache_damage_is_reported() {
    let weights = Weights { retention: 6, topics: 1, space: 2, faults: 1 };
    let kind = Kind { name: "cached damage", weights, stops: 0, is_damaged: true, ..CACHED };
    play_all(kind, 10_000, |counts| counts.damaged > counts.histories / 2);
}

#[test]
fn with_a_cache_checkpoints_hold_while_index_entries_wait() {
    let weights = Weights { retention: 8, topics: 1, space: 2, faults: 2 };
    let kind = Kind { name: "cached crowded", weights, is_crowded: true, ..CACHED };
    play_all(kind, 15_000, |counts| has_used_cache(counts) && counts.tails > counts.histories / 8);
}

#[test]
fn with_a_cache_producers_and_transactions_are_as_the_batches_say() {
    let weights = Weights { retention: 0, topics: 0, space: 2, faults: 1 };
    let kind = Kind { name: "cached producers", weights, has_producers: true, ..CACHED };
    play_all(kind, 15_000, |counts| counts.cached_reads > 0 && counts.tails > counts.histories / 8);
}

#[test]
fn no_fault_leaves_producers_waiting_for_a_full_journal() {
    let weights = Weights { retention: 8, topics: 3, space: 8, faults: 8 };
    for (name, has_cache) in [("bursts", false), ("cached bursts", true)] {
        let kind = Kind { name, weights, has_bursts: true, has_cache, ..PLAIN };
        play_all(kind, 10_000, |counts| {
            counts.space_waits > counts.histories / 4 && counts.full > 0
        });
    }
}

const REPLICAS: Kind = Kind { is_replicated: true, has_both_modes: true, ..PLAIN };

fn has_truncated(counts: &Counts) -> bool {
    counts.truncations > counts.histories / 2
        && counts.cuts_of_shown > 0
        && counts.interrupted_cuts > 0
}

#[test]
fn what_a_replica_has_cut_never_returns() {
    let kind = Kind { name: "replicas", has_cache: true, has_both_modes: false, ..REPLICAS };
    play_all(kind, 8_000, |counts| {
        has_truncated(counts) && counts.written > 0 && counts.reads_across_cuts > 0
    });
}

#[test]
fn a_replica_is_truncated_on_full_and_failing_disks() {
    let weights = Weights { retention: 8, topics: 0, space: 3, faults: 3 };
    let kind =
        Kind { name: "failing replicas", weights, has_cache: true, is_crowded: true, ..REPLICAS };
    play_all(kind, 7_000, |counts| counts.truncations > counts.histories / 4 && counts.resumed > 0);
}

#[test]
fn a_replica_has_the_producers_and_transactions_of_what_was_not_cut() {
    let weights = Weights { retention: 0, ..QUIET };
    let kind = Kind { name: "replicated producers", weights, has_producers: true, ..REPLICAS };
    play_all(kind, 5_000, has_truncated);
}

const LEADERS: Kind = Kind { has_leaders: true, ..REPLICAS };

fn has_led(counts: &Counts) -> bool {
    counts.leaderships > counts.histories
        && counts.follower_reads > 0
        && counts.truncations > counts.histories / 4
}

#[test]
fn a_replica_leads_resigns_and_is_truncated() {
    let kind = Kind { name: "leaders", has_cache: true, has_both_modes: false, ..LEADERS };
    play_all(kind, 3_000, has_led);
}

#[test]
fn a_replica_leads_on_full_and_failing_disks() {
    let weights = Weights { retention: 8, topics: 0, space: 4, faults: 3 };
    let kind = Kind { name: "failing leaders", weights, has_cache: true, ..LEADERS };
    play_all(kind, 3_000, |counts| counts.follower_reads > 0 && counts.resumed > 0);
}

#[test]
fn a_leader_has_the_producers_and_transactions_of_its_batches() {
    let weights = Weights { retention: 0, ..QUIET };
    let kind = Kind { name: "leading producers", weights, has_producers: true, ..LEADERS };
    play_all(kind, 3_000, has_led);
}

const OVERLAP: Kind = Kind { has_overlap: true, kills: 2, ..CACHED };

fn has_overlapped(counts: &Counts) -> bool {
    counts.overlapping > 2 * counts.histories
}

#[test]
fn any_records_in_flight_may_survive_a_power_cut() {
    let kind = Kind { name: "overlap", kills: 0, ..OVERLAP };
    play_all(kind, 10_000, has_overlapped);
    let weights = Weights { retention: 0, topics: 0, space: 2, faults: 1 };
    let kind = Kind { name: "overlapping producers", weights, has_producers: true, ..OVERLAP };
    play_all(kind, 4_000, has_overlapped);
}

#[test]
fn records_in_flight_complete_and_fail_in_any_order() {
    let weights = Weights { retention: 8, topics: 3, space: 8, faults: 8 };
    for (name, has_cache) in [("failing overlap", true), ("uncached overlap", false)] {
        let kind = Kind { name, weights, has_bursts: true, has_cache, ..OVERLAP };
        play_all(kind, 10_000, |counts| {
            counts.overlapping > counts.histories / 2
                && counts.rolled_back > 0
                && counts.restarts > 0
        });
    }
}

#[test]
fn damage_among_overlapping_records_is_reported() {
    let kind = Kind { name: "damaged overlap", stops: 0, is_damaged: true, ..OVERLAP };
    play_all(kind, 6_000, has_overlapped);
}

#[test]
fn a_replica_is_truncated_with_records_in_flight() {
    let weights = Weights { retention: 8, topics: 0, space: 2, faults: 2 };
    let kind = Kind { name: "overlapping replicas", weights, is_replicated: true, ..OVERLAP };
    play_all(kind, 6_000, |counts| has_overlapped(counts) && counts.truncations > 0);
}
