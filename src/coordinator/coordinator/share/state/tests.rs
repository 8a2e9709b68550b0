//! The share coordinator against Kafka's records, and against a model with one entry per offset.

use std::collections::BTreeSet;
use std::ops::Range;

use super::*;
use crate::coordinator::group::request::Client;
use crate::coordinator::size::sized;
use crate::coordinator::{BatchSize, Origin, Write};
use crate::format::share_state::DeliveryState::{
    self, Acknowledged, Archived, Archiving, Available,
};
use crate::format::share_state::StateOperation::{Delete, Read, Summarize};
use crate::format::share_state::{SNAPSHOT_BYTES_MAX, StateBatch};
use crate::units::{LeaderEpoch, Offset, PartitionId, byte_count, usize_of};

const TOPIC: TopicId = TopicId(0x69f3_a159_c933_4552_8895_85cd_90fb_8997_u128.to_be_bytes());

/// Every topic has this number of partitions.
#[derive(Debug)]
struct Partitions(u32);

impl Topics for Partitions {
    fn version(&self) -> u64 {
        0
    }

    fn by_name(&self, _: &str) -> Option<(TopicId, u32)> {
        None
    }

    fn by_id(&self, _: TopicId) -> Option<(&str, u32)> {
        (0 < self.0).then_some(("topic", self.0))
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(std::iter::empty())
    }

    fn is_visible(&self, _: &str, _: &Client) -> bool {
        true
    }

    fn group_config(&self, _: &str, _: &str) -> Option<i32> {
        None
    }
}

/// A coordinator with its log.
struct World {
    machine: ShareCoordinator,
    log: Vec<Record>,
    now: Timestamp,
}

impl World {
    fn new(updates_per_snapshot: u32, states_max: usize) -> World {
        let context =
            StateContext { topics: Arc::new(Partitions(3)), updates_per_snapshot, states_max };
        World { machine: ShareCoordinator::new(&context), log: Vec::new(), now: Timestamp(1) }
    }

    fn handle(&mut self, request: StateRequest) -> Result<StoredState, StateError> {
        let mut output = self.machine.handle(Ticket(0), request, self.now);
        for write in output.writes {
            let Write::Records(records) = write else { panic!("no write is transactional") };
            self.log.extend(records);
        }
        output.responses.remove(0).1
    }

    fn ask(
        &mut self,
        key: &ShareKey,
        operation: StateOperation,
    ) -> Result<StoredState, StateError> {
        self.handle(StateRequest::Operate(key.clone(), operation))
    }

    fn ok(&mut self, key: &ShareKey, operation: StateOperation) -> StoredState {
        self.ask(key, operation).expect("it is allowed")
    }

    fn snapshot_all(&mut self) {
        self.handle(StateRequest::SnapshotAll).expect("it is never refused");
    }

    fn reload(&mut self) {
        self.machine = ShareCoordinator::new(&self.machine.context);
        for (offset, Record { key, value }) in (0..).zip(&self.log) {
            let entry = Entry { key, value: value.as_deref(), origin: Origin::Own, offset };
            self.machine.replay(entry).expect("it reads its own records");
        }
    }
}

fn key(partition: u32) -> ShareKey {
    ShareKey { group: "jobs".into(), topic: TOPIC, partition: PartitionId(partition) }
}

fn batch(offsets: Range<u64>, state: DeliveryState, count: i16) -> StateBatch {
    StateBatch { offsets: Offset(offsets.start)..Offset(offsets.end), state, count }
}

fn initialize(state_epoch: i32, start: Option<u64>) -> StateOperation {
    StateOperation::Initialize(Initialization { state_epoch, start: start.map(Offset) })
}

fn change(start: u64, done_count: i32, batches: Vec<StateBatch>) -> StoredState {
    let leader_epoch = LeaderEpoch::NONE;
    let start = Some(Offset(start));
    StoredState { state_epoch: -1, leader_epoch, start, done_count, batches }
}

fn write(start: u64, done_count: i32, batches: Vec<StateBatch>) -> StateOperation {
    StateOperation::Write(change(start, done_count, batches))
}

/// Apache Kafka 4.3.1 wrote these bytes for the same requests at the same times.
#[test]
fn the_records_are_kafkas() {
    let mut world = World::new(500, 9);
    let key = key(1);
    world.now = Timestamp(0x1a2_cd87_27a2);
    world.ok(&key, initialize(3, None));
    world.ok(&key, Read(LeaderEpoch(2)));
    world.ok(&key, write(5, 2, vec![batch(9..11, Acknowledged, 1), batch(3..7, Available, 2)]));
    world.now = Timestamp(0x1a2_cd87_2a61);
    world.ok(&key, initialize(4, Some(7)));
    world.ok(&key, Delete);
    world.ok(&key, Delete);
    let kafkas = [
        (
            0,
            "0000000000000000000300000000ffffffffffffffff\
             000001a2cd8727a2000001a2cd8727a20100",
        ),
        (1, "00000000000000000002ffffffffffffffff0100"),
        (
            1,
            "0000000000000000000200000000000000050300000000000000050000000000000006\
             000002000000000000000009000000000000000a0200010001000400000002",
        ),
        (
            0,
            "00000000000100000004000000000000000000000007\
             000001a2cd872a61000001a2cd872a610101000400000000",
        ),
        (0, "tombstone"),
    ];
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(world.log.len(), kafkas.len());
    for (record, (kind, value)) in world.log.iter().zip(kafkas) {
        let key = format!("000{kind}00046a6f627369f3a159c9334552889585cd90fb899700000001");
        assert_eq!(hex(&record.key), key);
        assert_eq!(record.value.as_deref().map_or("tombstone".to_owned(), hex), value);
    }
    assert_eq!(key.to_string(), "jobs:afOhWckzRVKIlYXNkPuJlw:1");
}

#[test]
fn a_write_never_lowers_the_start_offset_but_a_record_of_kafka_does() {
    let mut world = World::new(500, 9);
    let key = key(0);
    world.ok(&key, initialize(1, Some(0)));
    world.ok(&key, write(10, 1, vec![batch(15..16, Archived, 1)]));
    world.ok(&key, write(2, 9, vec![batch(3..12, Acknowledged, 1)]));
    world.reload();
    let found = world.ok(&key, Summarize);
    assert_eq!((found.start, found.done_count), (Some(Offset(10)), 3));
    let record = ShareRecord::Update { epoch: 0, change: change(2, 0, Vec::new()) };
    world.log.push(Record { key: record.encode_key(&key), value: record.encode_value() });
    world.reload();
    assert_eq!(world.ok(&key, Summarize).start, Some(Offset(2)));
}

#[test]
fn a_snapshot_follows_so_many_updates_across_reloads() {
    let mut world = World::new(2, 9);
    world.ok(&key(0), initialize(1, None));
    for start in 0..6 {
        world.ok(&key(0), write(start, 0, Vec::new()));
        world.reload();
    }
    let record_types: Vec<_> = world.log.iter().map(|record| record.key[1]).collect();
    assert_eq!(record_types, [0, 1, 1, 0, 1, 1, 0]);
}

#[test]
fn the_state_of_a_deleted_topic_goes_at_once_or_with_the_next_pruning() {
    let mut world = World::new(500, 9);
    world.ok(&key(0), initialize(1, None));
    world.ok(&ShareKey { topic: TopicId([1; 16]), ..key(2) }, initialize(1, None));
    world.handle(StateRequest::TopicsDeleted([TOPIC].into())).expect("it is never refused");
    world.machine.context.topics = Arc::new(Partitions(1));
    world.snapshot_all();
    world.reload();
    assert_eq!((world.machine.count(), world.machine.has_deleted_topics()), (1, false));
    world.machine.context.topics = Arc::new(Partitions(0));
    assert!(world.machine.has_deleted_topics());
    assert_eq!(world.ask(&key(0), initialize(1, None)), Err(StateError::UnknownPartition));
    world.snapshot_all();
    world.reload();
    assert_eq!(world.machine.usage(), (0, 9));
}

#[test]
fn pruned_records_are_replaced_by_snapshots_with_all_ranges_and_the_highest_epochs() {
    let mut world = World::new(500, 9);
    let batches = vec![batch(7..9, Acknowledged, 1)];
    for number in 0..2 {
        world.ok(&key(number), initialize(3, None));
        world.ok(&key(number), Read(LeaderEpoch(2)));
        // The last of these has the lowest epochs, and fences as the others do.
        world.ok(&key(number), initialize(4, None));
        world.ok(&key(number), initialize(-1, Some(5)));
        world.ok(&key(number), write(5, 2, batches.clone()));
    }
    let end = world.log.len();
    world.snapshot_all();
    world.log.drain(..end);
    world.reload();
    for number in 0..2 {
        assert_eq!(world.ok(&key(number), Read(LeaderEpoch(-1))).batches, batches);
        assert_eq!(world.ask(&key(number), Read(LeaderEpoch(1))), Err(StateError::FencedLeader));
        assert_eq!(world.ask(&key(number), initialize(3, None)), Err(StateError::FencedState));
    }
}

#[test]
fn a_cut_keeps_only_the_offsets_below_it() {
    let batches = vec![batch(6..8, Available, 2), batch(9..12, Acknowledged, 1)];
    let stored = StoredState { state_epoch: 4, ..change(5, 3, batches) };
    let next = |state| Some(StoredState { state_epoch: 5, ..state });
    assert_eq!(below_cut(&stored, Offset(12)), None);
    let kept = vec![batch(6..8, Available, 2), batch(9..11, Acknowledged, 1)];
    assert_eq!(below_cut(&stored, Offset(11)), next(change(5, 2, kept)));
    assert_eq!(below_cut(&stored, Offset(3)), next(change(3, 0, Vec::new())));
    assert_eq!(below_cut(&StoredState::UNKNOWN, Offset(0)), None);
}

#[test]
fn a_full_coordinator_refuses_only_new_states() {
    let mut world = World::new(500, 3);
    let named = |bytes: usize| ShareKey { group: "g".repeat(bytes).into(), ..key(0) };
    world.ok(&named(NAME_BYTES_PER_STATE), initialize(1, None));
    world.ok(&key(0), initialize(1, None));
    assert_eq!(world.ask(&key(1), initialize(1, None)), Err(StateError::TooManyStates));
    assert_eq!(world.ask(&named(1 << 15), initialize(1, None)), Err(StateError::Invalid));
    world.ok(&key(0), initialize(2, None));
    world.ok(&key(0), Delete);
    world.ok(&key(1), initialize(1, None));
}

#[test]
fn the_largest_state_fits_a_batch_and_can_shrink_but_not_grow() {
    let mut world = World::new(500, (STATE_RANGES_MAX - RANGES_MIN) / RANGES_PER_STATE + 65);
    let large = ShareKey { group: "g".repeat(TEXT_BYTES_MAX).into(), ..key(0) };
    let apart = |count: usize| {
        Vec::from_iter(
            (1..).take(count).map(|index: u64| batch(2 * index..2 * index + 1, Archived, 1)),
        )
    };
    world.ok(&large, initialize(1, None));
    world.ok(&key(0), initialize(1, None));
    world.ok(&large, write(0, 0, apart(STATE_RANGES_MAX)));
    world.snapshot_all();
    let largest =
        world.log.iter().map(|record| byte_count(BatchSize::default().with(record))).max();
    assert!(largest <= Some(SNAPSHOT_BYTES_MAX));
    let free = 65 * RANGES_PER_STATE;
    let refused = Err(StateError::TooManyRanges);
    assert_eq!(world.ask(&large, write(0, 0, vec![batch(0..1, Available, 1)])), refused);
    assert_eq!(world.ask(&key(0), write(0, 0, apart(free + 1))), refused);
    world.ok(&key(0), write(0, 0, apart(free)));
    world.ok(&large, write(3, 0, Vec::new()));
    world.ok(&key(0), write(0, 0, apart(free + 1)));
}

#[test]
fn odd_batches_skip_no_record() {
    let read = |first: i64, last: i64, state: i8| StateBatch::from_wire(first..=last, state, -7);
    assert_eq!(read(-5, i64::MAX, 1), Some(batch(0..Offset::MAX.0, Available, 0)));
    assert_eq!(read(1, 1, 3), Some(batch(1..2, Archiving, 0)));
    assert_eq!([read(2, 1, 2), read(-3, -1, 2), read(i64::MAX, i64::MAX, 2)], [None, None, None]);
}

/// One share-partition, with an entry for each offset.
#[derive(Default)]
struct Model {
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    start: Option<Offset>,
    done_count: i32,
    offsets: BTreeMap<u64, (i16, DeliveryState)>,
}

fn entries(batches: &[StateBatch]) -> impl Iterator<Item = (u64, (i16, DeliveryState))> {
    batches.iter().flat_map(|batch| {
        (batch.offsets.start.0..batch.offsets.end.0)
            .map(move |offset| (offset, (batch.count, batch.state)))
    })
}

impl Model {
    fn operate(slot: &mut Option<Model>, operation: &StateOperation) -> Result<(), StateError> {
        match operation {
            StateOperation::Initialize(wanted) => {
                let model = slot.get_or_insert_default();
                model.check(wanted.state_epoch, model.leader_epoch)?;
                model.state_epoch = wanted.state_epoch;
                model.start = wanted.start;
                model.done_count = wanted.start.map_or(-1, |_| 0);
                model.offsets.clear();
            }
            Read(epoch) => {
                let model = slot.as_mut().ok_or(StateError::Invalid)?;
                model.check(model.state_epoch, *epoch)?;
                model.leader_epoch = *epoch;
            }
            StateOperation::Write(change) => {
                slot.as_mut().ok_or(StateError::Invalid)?.write(change)?
            }
            Delete => *slot = None,
            Summarize => {}
        }
        Ok(())
    }

    fn check(&self, state_epoch: i32, leader_epoch: LeaderEpoch) -> Result<(), StateError> {
        if leader_epoch < self.leader_epoch {
            return Err(StateError::FencedLeader);
        }
        if state_epoch < self.state_epoch {
            return Err(StateError::FencedState);
        }
        Ok(())
    }

    fn write(&mut self, change: &StoredState) -> Result<(), StateError> {
        self.check(change.state_epoch, change.leader_epoch)?;
        for (offset, new) in entries(&change.batches) {
            self.offsets.entry(offset).and_modify(|old| *old = new.max(*old)).or_insert(new);
        }
        self.start = self.start.max(change.start);
        self.done_count = change.done_count;
        self.offsets = self.offsets.split_off(&self.start.unwrap_or_default().0);
        if change.start.is_some() && change.start < self.start {
            self.done_count =
                self.offsets.values().map(|(_, state)| i32::from(*state != Available)).sum();
        }
        Ok(())
    }
}

/// A linear congruential generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % bound
    }

    fn among<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.up_to(all.len() - 1)]
    }

    fn up_to(&mut self, last: usize) -> usize {
        usize_of(self.below(u64::MAX)) % (last + 1)
    }

    /// An operation whose epochs and offsets are near those of the model.
    fn operation(&mut self, model: &Model) -> StateOperation {
        let mut near = |epoch: i32| (epoch + self.among(&[-1, 0, 0, 0, 0, 1, 1])).max(0);
        let state_epoch = near(model.state_epoch);
        let leader_epoch = near(model.leader_epoch.0);
        let base = model.start.unwrap_or_default().0.saturating_sub(2);
        let offset = base + self.below(7);
        let has_start = self.below(8) != 0;
        let start = has_start.then_some(offset);
        let batches = Vec::from_iter((0..self.below(4)).map(|_| {
            let first = base + self.below(24);
            let state = self.among(&[Available, Acknowledged, Archiving, Archived]);
            batch(first..first + 1 + self.below(6), state, self.among(&[0, 1, 2]))
        }));
        let leader_epoch = LeaderEpoch(leader_epoch);
        let done_count = self.among(&[-1, 0, 7]);
        match self.below(30) {
            0 => Delete,
            1..5 => initialize(state_epoch, start),
            5..10 => Read(leader_epoch),
            _ => StateOperation::Write(StoredState {
                state_epoch,
                leader_epoch,
                start: start.map(Offset),
                done_count,
                batches,
            }),
        }
    }
}

/// Reloads, or prunes. A crash may keep some of the snapshots, or some of the pruned records.
fn disturb(world: &mut World, dice: &mut Dice) {
    let end = world.log.len();
    world.snapshot_all();
    match dice.below(3) {
        0 => world.log.truncate(end + dice.up_to(world.log.len() - end)),
        1 => drop(world.log.drain(..dice.up_to(end))),
        _ => drop(world.log.drain(..end)),
    }
    world.reload();
}

#[test]
fn any_history_matches_the_model() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..sized(30, 2000) {
        let mut dice = Dice(seed);
        let mut world = World::new(dice.among(&[0, 3, 500]), 3);
        let mut models: [Option<Model>; 3] = Default::default();
        for _ in 0..200 {
            let number: u32 = dice.among(&[0, 0, 0, 1, 2]);
            let key = key(number);
            let slot = &mut models[usize_of(number.into())];
            let operation = dice.operation(slot.as_ref().unwrap_or(&Model::default()));
            let wanted = Model::operate(slot, &operation);
            assert_eq!(world.ask(&key, operation).map(drop), wanted, "seed {seed}");
            outcomes.insert(format!("{wanted:?}"));
            if dice.below(12) == 0 {
                disturb(&mut world, &mut dice);
            }
            let found = world.ask(&key, Read(LeaderEpoch::NONE)).ok();
            let found = found.map(|state| {
                (
                    state.state_epoch,
                    state.start,
                    state.done_count,
                    Vec::from_iter(entries(&state.batches)),
                )
            });
            let wanted = slot.as_ref().map(|model| {
                (
                    model.state_epoch,
                    model.start,
                    model.done_count,
                    Vec::from_iter(model.offsets.clone()),
                )
            });
            assert_eq!(found, wanted, "seed {seed}");
        }
    }
    assert_eq!(outcomes.len(), 4, "the histories have successes and three kinds of refusal");
}
