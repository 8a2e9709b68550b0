//! Single rules, and seeded histories against a model that has one entry for each offset.

use super::*;
use crate::coordinator::share::Acknowledgement;
use crate::coordinator::share::state::merge;
use crate::coordinator::size::sized;

const ACCEPT: u8 = 1;
const RELEASE: u8 = 2;
const RENEW: u8 = 4;
const LOG_END: u64 = 60;

fn config() -> ShareGroupConfig {
    ShareGroupConfig {
        lock_duration_ms: 30,
        delivery_count_max: 3,
        locks_max: 12,
        ..Default::default()
    }
}

fn owner(member: u64) -> Owner {
    Owner { member: member.to_string().into(), session: 1 }
}

fn demand(member: u64, records_left: u64, is_exact: bool) -> Demand {
    Demand {
        owner: owner(member),
        config: config(),
        records_left,
        is_exact,
        has_records: false,
        span_max: SPAN_MAX,
    }
}

fn span(offsets: Range<u64>) -> Range<Offset> {
    Offset(offsets.start)..Offset(offsets.end)
}

fn stored(start: Option<Offset>, batches: Vec<StateBatch>) -> StoredState {
    StoredState { state_epoch: 1, leader_epoch: LeaderEpoch(0), start, done_count: 0, batches }
}

fn load(state: &StoredState) -> SharePartition {
    SharePartition::load(state, LeaderEpoch(0), Offset(0))
}

/// Offers batches of five records, and returns each acquired offset with its count.
fn fetch(state: &mut SharePartition, mut demand: Demand, now: i64) -> Vec<(u64, i16)> {
    let mut acquired = Vec::new();
    for base in (0..LOG_END).step_by(5) {
        state.acquire(span(base..base + 5), &mut demand, Timestamp(now), &mut acquired);
    }
    let each =
        |run: Acquired| (run.offsets.start.0..run.offsets.end.0).map(move |at| (at, run.count));
    acquired.into_iter().flat_map(each).collect()
}

fn acknowledgements(all: &[(i64, i64, &[u8])]) -> Option<Acknowledgements> {
    let one = |&(first, last, types): &(_, _, &[u8])| Acknowledgement {
        first,
        last,
        types: types.to_vec().into(),
    };
    Acknowledgements::new(all.iter().map(one).collect(), true)
}

#[test]
fn a_chosen_start_offset_is_stored_at_once() {
    let mut state = SharePartition::load(&stored(None, Vec::new()), LeaderEpoch(0), Offset(7));
    assert_eq!(
        [state.take_change(), state.take_change()],
        [Some(stored(Some(Offset(7)), Vec::new())), None]
    );
}

#[test]
fn loaded_holes_are_available_and_ranges_may_cut_through_batches() {
    let done = StateBatch { offsets: span(3..7), state: DeliveryState::Acknowledged, count: 1 };
    let released = StateBatch { offsets: span(8..9), state: DeliveryState::Available, count: 1 };
    let mut state = load(&stored(Some(Offset(2)), vec![done, released]));
    assert_eq!(fetch(&mut state, demand(0, 2, false), 0), [(2, 1), (7, 1), (8, 2), (9, 1)]);
}

#[test]
fn a_failed_write_that_arrives_late_undoes_no_acceptance() {
    let mut durable = stored(Some(Offset(0)), Vec::new());
    let mut failed = load(&durable);
    let mut next = load(&durable);
    for _ in 0..2 {
        fetch(&mut failed, demand(0, 2, true), 0);
        failed.release(&owner(0), &config());
    }
    fetch(&mut next, demand(0, 2, true), 0);
    let accepted = acknowledgements(&[(1, 1, &[ACCEPT])]).expect("it is well-formed");
    assert_eq!(next.acknowledge(&owner(0), &accepted, &config(), Timestamp(0)), Ok(()));
    for change in [next.take_change(), failed.take_change()].iter().flatten() {
        merge(&mut durable, change);
    }
    assert_eq!(fetch(&mut load(&durable), demand(0, 2, true), 0), [(0, 2), (2, 1)]);
}

#[test]
fn a_bad_acknowledgement_changes_nothing() {
    let mut state = load(&stored(Some(Offset(0)), Vec::new()));
    for member in 0..2 {
        fetch(&mut state, demand(member, 5, true), 0);
    }
    let before = state.clone();
    let config = ShareGroupConfig { may_renew: false, ..config() };
    for (bad, expected) in [
        ((3, 2, &[ACCEPT][..]), None),
        ((0, 2, &[ACCEPT]), None),
        ((i64::MIN, i64::MAX, &[ACCEPT]), None),
        ((2, 2, &[]), None),
        ((2, 2, &[5]), None),
        ((2, 4, &[ACCEPT, ACCEPT]), None),
        ((1, 2, &[RELEASE]), Some(AcknowledgeError::NotOwned)),
        ((4, 5, &[ACCEPT]), Some(AcknowledgeError::NotOwned)),
        ((2, i64::MAX, &[ACCEPT]), Some(AcknowledgeError::NotHandedOut)),
        ((2, 2, &[RENEW]), Some(AcknowledgeError::RenewalIsOff)),
    ] {
        let all = acknowledgements(&[(-1, 1, &[ACCEPT]), bad]);
        let outcome = all.map(|all| state.acknowledge(&owner(0), &all, &config, Timestamp(0)));
        assert_eq!((outcome, &state), (expected.map(Err), &before), "{bad:?}");
    }
}

#[test]
fn a_large_batch_is_cut_to_the_span_and_holds_the_partition_up() {
    let mut state = load(&stored(None, Vec::new()));
    let mut acquired = Vec::new();
    state.acquire(span(0..1 << 30), &mut demand(0, 1, false), Timestamp(0), &mut acquired);
    assert_eq!(acquired, [Acquired { offsets: span(0..SPAN_MAX), count: 1 }]);
    state.release(&Owner { session: 0, ..owner(0) }, &config());
    assert_eq!(state.blocking_lock(Offset::MAX, &config()), acquired.pop().zip(Some(&owner(0))));
    assert_eq!(state.blocking_lock(Offset(SPAN_MAX), &config()), None);
}

#[test]
fn only_unfinished_offsets_are_given_up() {
    let done = StateBatch { offsets: span(3..7), state: DeliveryState::Acknowledged, count: 1 };
    let failing = StateBatch { offsets: span(1..2), state: DeliveryState::Available, count: 2 };
    let mut state = load(&stored(Some(Offset(1)), vec![failing, done]));
    assert_eq!(fetch(&mut state, demand(0, 1, true), 0), [(1, 3)]);
    state.expire(Timestamp(30), &config());
    state.advance_start(Offset(9));
    let expected = [
        GivenUp { offsets: span(1..2), cause: GivenUpCause::DeliveryLimit },
        GivenUp { offsets: span(2..3), cause: GivenUpCause::Deleted },
        GivenUp { offsets: span(7..9), cause: GivenUpCause::Deleted },
    ];
    assert_eq!(state.take_given_up(), expected);
}

#[derive(Clone, Copy, Default)]
struct Entry {
    count: i16,
    is_done: bool,
    has_untaken_release: bool,
    /// The member and the deadline.
    lock: Option<(u64, i64)>,
}

#[derive(Clone)]
struct Model(Vec<Entry>);

impl Entry {
    fn unlock(&mut self, is_done: bool) {
        self.lock = None;
        self.is_done = is_done || 3 <= self.count;
        self.has_untaken_release |= !self.is_done;
    }
}

impl Model {
    fn start(&self) -> u64 {
        let first_open = (0..).zip(&self.0).find(|(_, entry)| !entry.is_done);
        first_open.map_or(LOG_END, |(offset, _)| offset)
    }

    fn entries(&mut self, offsets: Range<u64>) -> impl Iterator<Item = &mut Entry> {
        let numbered = (0..).zip(&mut self.0);
        numbered.filter(move |(offset, _)| offsets.contains(offset)).map(|(_, entry)| entry)
    }

    fn fetch(&mut self, member: u64, mut left: u64, is_exact: bool, now: i64) -> Vec<(u64, i16)> {
        if self.0.iter().any(|entry| entry.has_untaken_release) {
            return Vec::new();
        }
        let touched =
            (1..).zip(&self.0).filter(|(_, entry)| entry.is_done || entry.count != 0).last();
        let end = touched.map_or(0, |(end, _)| end).max(self.start() + 12);
        let mut taken = Vec::<(u64, i16)>::new();
        let mut skipped_batch = None;
        for (at, entry) in
            (0..).zip(&mut self.0).filter(|(_, entry)| !entry.is_done && entry.lock.is_none())
        {
            let rounds_up =
                !is_exact && taken.last().is_some_and(|(previous, _)| previous / 5 == at / 5);
            if entry.count == 2 && !taken.is_empty() {
                skipped_batch = Some(at / 5);
            }
            if skipped_batch != Some(at / 5) && (rounds_up || (left != 0 && at < end)) {
                entry.count += 1;
                entry.lock = Some((member, now + 30));
                taken.push((at, entry.count));
                left = left.saturating_sub(1);
                if entry.count == 3 {
                    break;
                }
            }
        }
        taken
    }

    fn acknowledge(&mut self, member: u64, offsets: Range<u64>, types: &[u8], now: i64) -> bool {
        let mut next = self.clone();
        let start = self.start();
        for ((at, kind), entry) in
            offsets.clone().zip(types.iter().cycle()).zip(next.entries(offsets))
        {
            match *kind {
                _ if at < start => {}
                _ if entry.lock.is_none_or(|(holder, _)| holder != member) => return false,
                RENEW => entry.lock = Some((member, now + 30)),
                kind => entry.unlock(kind != RELEASE),
            }
        }
        *self = next;
        true
    }

    fn unlock_all(&mut self, is_over: impl Fn((u64, i64)) -> bool) {
        for entry in &mut self.0 {
            if entry.lock.is_some_and(&is_over) {
                entry.unlock(false);
            }
        }
    }

    /// A running delivery is not stored, and so not counted.
    fn stored(&self) -> Model {
        let unlocked = |entry: &Entry| Entry {
            count: entry.count - i16::from(entry.lock.is_some()),
            lock: None,
            ..*entry
        };
        Model(self.0.iter().map(unlocked).collect())
    }
}

/// Returns the start offset that the history reaches.
fn check_history(seed: u64) -> u64 {
    let mut bits = seed;
    let mut below = |end: u64| {
        bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (bits >> 33) % end
    };
    let mut model = Model((0..LOG_END).map(|_| Entry::default()).collect());
    let mut durable = stored(Some(Offset(0)), Vec::new());
    let mut durable_model = model.clone();
    let mut state = load(&durable);
    for now in 0..300 {
        let member = below(2);
        let first = (model.start() + below(12)).saturating_sub(2).min(LOG_END - 4);
        let offsets = first..first + 1 + below(4);
        match below(40) {
            0..10 => {
                let most = below(8);
                let is_exact = below(2) == 0;
                let expected = model.fetch(member, most, is_exact, now);
                assert_eq!(
                    fetch(&mut state, demand(member, most, is_exact), now),
                    expected,
                    "seed {seed}"
                );
            }
            10..30 => {
                let each = offsets.clone().take(if below(2) == 0 { 1 } else { 4 });
                let types: Vec<_> = each.map(|_| below(5).to_le_bytes()[0]).collect();
                let all = [(first.cast_signed(), offsets.end.cast_signed() - 1, &types[..])];
                let all = acknowledgements(&all).expect("they are well-formed");
                let outcome = state.acknowledge(&owner(member), &all, &config(), Timestamp(now));
                assert_eq!(
                    outcome.is_ok(),
                    model.acknowledge(member, offsets, &types, now),
                    "seed {seed}"
                );
            }
            30 | 31 => {
                state.release(&owner(member), &config());
                model.unlock_all(|(holder, _)| holder == member);
            }
            32 => {
                state.pass_over(span(offsets.clone()));
                for entry in model.entries(offsets) {
                    entry.is_done |= entry.lock.is_none();
                }
            }
            33 => {
                state.advance_start(Offset(first));
                for entry in model.entries(0..first) {
                    entry.unlock(true);
                }
            }
            34 | 35 => {
                state = load(&durable);
                model = durable_model.clone();
            }
            _ => {
                if let Some(change) = state.take_change() {
                    merge(&mut durable, &change);
                }
                for entry in &mut model.0 {
                    entry.has_untaken_release = false;
                }
                durable_model = model.stored();
                let done =
                    model.entries(model.start()..LOG_END).map(|entry| i32::from(entry.is_done));
                assert_eq!(durable.done_count, done.sum::<i32>(), "seed {seed}");
            }
        }
        state.expire(Timestamp(now), &config());
        model.unlock_all(|(_, deadline)| deadline <= now);
        let deadline = model.0.iter().filter_map(|entry| Some(Timestamp(entry.lock?.1))).min();
        assert_eq!((state.start.0, state.deadline()), (model.start(), deadline), "seed {seed}");
    }
    model.start()
}

#[test]
fn random_events_with_reloads_follow_the_model() {
    assert_eq!((0..sized(100, 20_000)).map(check_history).max(), Some(LOG_END));
}
