//! The follower, case by case, on logs that are only their ends and epochs.

use std::collections::BTreeMap;

use bytes::BytesMut;
use uringlog::format::batch::{BatchError, Codec};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::replication::epochs::LeaderEpochs;
use uringlog::replica::follower::{
    Action, BadBatch, Bound, Ends, EpochEnd, Facts, Fetch, Follower, Key, LeaderResponse, Logs,
    Moment, Next, RESPONSE_MEMORY_BYTES_MAX, RESPONSES_PENDING_MAX, Reason, Row, STORE_WAIT_MS_MAX,
    Settings, Task, Throttle, code, select,
};
use uringlog::units::{
    BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, u64_of,
};

const LEADER: BrokerId = BrokerId(1);
const BACKOFF_MS: i64 = 1000;
const FACTS: Facts = Facts {
    leader: Some(LEADER),
    leader_epoch: LeaderEpoch(9),
    has_address: true,
    shares_bucket: false,
    is_in_isr: true,
    is_offline: false,
    is_throttled: false,
    is_shutting_down: false,
};
/// Where every log begins a test, with epoch 2 from offset 5 and epoch 5 from 12.
const ENDS: Ends = Ends {
    log_start: Offset(5),
    high_watermark: Offset(8),
    stored_end: Offset(20),
    next: Offset(20),
    last_epoch: LeaderEpoch(5),
};

struct Rig {
    follower: Follower,
    logs: Fakes,
    moment: Moment,
}

struct Fakes(BTreeMap<Key, Ends>);

impl Logs for Fakes {
    fn ends(&self, key: Key) -> Option<Ends> {
        self.0.get(&key).copied()
    }

    fn end_of_epoch(&self, key: Key, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        let epochs = LeaderEpochs::from_text(b"0\n2\n2 5\n5 12\n").expect("well-formed");
        epochs.end_offset_for(epoch, self.0[&key].next)
    }
}

impl Rig {
    fn new(partitions: u32) -> Rig {
        let mut follower = Follower::new(Settings {
            broker: BrokerId(4),
            wait_ms_max: 500,
            backoff_ms: BACKOFF_MS,
            response_bytes_max: ByteCount(10 << 20),
        });
        let logs = Fakes((0..partitions).map(|number| (key(number), ENDS)).collect());
        logs.0.keys().for_each(|key| follower.update(*key, FACTS));
        let moment = Moment { now: Timestamp(0), broker_epoch: 77, throttled_until: None };
        Rig { follower, logs, moment }
    }

    fn next(&mut self) -> Next {
        self.follower.next(LEADER, self.moment, &self.logs)
    }

    fn fetch(&mut self) -> Fetch {
        let Next::Fetch(fetch) = self.next() else { panic!("it does not fetch") };
        fetch
    }

    fn respond(&mut self, fetch: &Fetch, rows: Vec<Row>) -> Vec<Task> {
        let response =
            LeaderResponse { request: fetch.id, error: code::NONE, session_id: 33, rows };
        self.follower.fetched(response, self.moment.now, &self.logs);
        self.tasks()
    }

    fn round(&mut self, rows: Vec<Row>) -> Vec<Task> {
        let fetch = self.fetch();
        self.respond(&fetch, rows)
    }

    fn list(&mut self, bound: Bound, offset: u64) -> Vec<Task> {
        let Next::Lookup(lookup) = self.next() else { panic!("it looks nothing up") };
        assert_eq!((lookup.bound, lookup.leader_epoch), (bound, FACTS.leader_epoch));
        self.follower.listed(lookup.id, Ok(Offset(offset)), self.moment.now, &self.logs);
        self.tasks()
    }

    fn tasks(&mut self) -> Vec<Task> {
        std::iter::from_fn(|| self.follower.pop_task()).collect()
    }

    fn reports(&mut self) -> Vec<Reason> {
        std::iter::from_fn(|| self.follower.pop_report()).map(|report| report.1).collect()
    }

    /// The append of a task is stored.
    fn store(&mut self, task: &Task) {
        let Action::Append(append) = &task.action else { panic!("{task:?}") };
        let last = append.batches.last().expect("it has batches").header();
        let next = last.last_offset().expect("valid") + 1;
        let last_epoch = last.leader_epoch;
        self.logs.0.insert(task.ticket.key, Ends { next, stored_end: next, last_epoch, ..ENDS });
        self.follower.done(task.ticket, Ok::<(), std::convert::Infallible>(()), self.moment.now);
    }
}

fn key(partition: u32) -> Key {
    (TopicId([7; 16]), PartitionId(partition))
}

/// Batches of two records, each from its base offset and epoch.
fn batches(all: &[(u64, i32)]) -> BytesMut {
    let mut bytes = BytesMut::new();
    for &(base, epoch) in all {
        let mut builder = BatchBuilder::new(Codec::None);
        (0..2).for_each(|_| builder.push(&NewRecord::value(Timestamp(1), b"value")));
        let mut batch = builder.build();
        batch.assign(Offset(base), LeaderEpoch(epoch));
        bytes.extend_from_slice(batch.as_bytes());
    }
    bytes
}

fn row(partition: u32, all: &[(u64, i32)]) -> Row {
    Row {
        key: key(partition),
        error: code::NONE,
        high_watermark: Some(Offset(30)),
        log_start: Some(Offset(6)),
        diverging: None,
        records: batches(all),
    }
}

fn diverging(epoch: i32, end: u64) -> Row {
    Row { diverging: Some(EpochEnd { epoch: LeaderEpoch(epoch), end: Offset(end) }), ..row(0, &[]) }
}

fn failing(error: i16) -> Row {
    Row { error, ..row(0, &[]) }
}

/// Partitions with their offsets, and the forgotten ones.
fn named(fetch: &Fetch) -> (Vec<(u32, u64)>, Vec<u32>) {
    let partitions = fetch.partitions.iter().map(|(key, ask)| (key.1.0, ask.offset.0));
    (partitions.collect(), fetch.forgotten.iter().map(|partition| partition.1.0).collect())
}

fn cuts(tasks: &[Task]) -> String {
    Vec::from_iter(tasks.iter().map(|task| format!("{:?}", task.action))).join(", ")
}

#[test]
fn batches_are_taken_in_order_and_up_to_the_epoch_of_the_request() {
    let check = |records, ends| {
        let selected = select(records, FACTS.leader_epoch, ends);
        selected.map(|selection| {
            (selection.restart_at.map(|offset| offset.0), selection.batches.len(), selection.next.0)
        })
    };
    let at = Offset(20);
    let least = ENDS.last_epoch;
    let most = FACTS.leader_epoch;
    let epoch = |number| Err(BadBatch::Epoch { at, epoch: LeaderEpoch(number), least, most });
    assert_eq!(check(batches(&[]), ENDS), Ok((None, 0, 20)));
    assert_eq!(check(batches(&[(20, 5), (40, 9), (42, -1)]), ENDS), Ok((None, 3, 44)));
    assert_eq!(check(batches(&[(20, 5), (22, 10), (24, 9)]), ENDS), Ok((None, 1, 22)));
    assert_eq!(check(batches(&[(20, 10)]), ENDS), epoch(10));
    assert_eq!(check(batches(&[(20, 4)]), ENDS), epoch(4));
    check(batches(&[(20, 7), (22, 6)]), ENDS).expect_err("the epoch falls");
    let committed = Ends { high_watermark: Offset(24), ..ENDS };
    assert_eq!(check(batches(&[(20, 7), (22, 4), (24, 5)]), committed), Ok((None, 3, 26)));
    check(batches(&[(20, 7), (22, 7), (24, 5)]), committed).expect_err("it is not committed");
    check(batches(&[(20, 5), (21, 5)]), ENDS).expect_err("they overlap");
    check(batches(&[(Offset::MAX.0 - 1, 5)]), ENDS).expect_err("no offset is left");

    let empty = Ends { log_start: at, ..ENDS };
    assert_eq!(check(batches(&[(19, 5), (21, 5)]), empty), Ok((Some(19), 2, 23)));
    assert_eq!(check(batches(&[(19, 5)]), ENDS), Err(BadBatch::OutOfOrder { at, base: 19 }));
    assert_eq!(check(batches(&[(18, 5)]), empty), Err(BadBatch::OutOfOrder { at, base: 18 }));
}

#[test]
fn a_cut_batch_is_dropped_and_a_flipped_bit_spoils_all() {
    let two = batches(&[(20, 5), (22, 5)]);
    for length in 1..two.len() {
        let selected = select(BytesMut::from(&two[..length]), FACTS.leader_epoch, ENDS);
        let expected =
            if length < two.len() / 2 { Err(BadBatch::Cut { at: Offset(20) }) } else { Ok(1) };
        assert_eq!(selected.map(|selection| selection.batches.len()), expected);
    }
    let mut flipped = two.clone();
    flipped[two.len() - 2] ^= 1;
    let bad = select(flipped, FACTS.leader_epoch, ENDS).expect_err("damaged");
    assert!(matches!(bad, BadBatch::Unreadable { error: BatchError::Crc { .. }, .. }));
    let mut old = batches(&[(20, 5)]);
    old[16] = 1;
    let bad = select(old, FACTS.leader_epoch, ENDS).expect_err("of format 1");
    assert_eq!(bad, BadBatch::OldFormat { at: Offset(20) });
}

#[test]
fn a_session_hears_only_of_what_has_changed() {
    let mut rig = Rig::new(3);
    let first = rig.fetch();
    assert_eq!((first.session_id, first.session_epoch, first.broker_epoch), (0, 0, 77));
    assert_eq!(named(&first), (vec![(0, 20), (1, 20), (2, 20)], vec![]));
    let tasks = rig.respond(&first, vec![row(1, &[(20, 9)])]);
    let Action::Append(append) = &tasks[0].action else { panic!("{tasks:?}") };
    assert_eq!((append.high_watermark, append.log_start), (Offset(22), Offset(6)));
    assert_eq!(rig.follower.status(key(1)).and_then(|status| status.lag), Some(8));
    assert_eq!(rig.next(), Next::Wait(Some(Timestamp(STORE_WAIT_MS_MAX))));

    rig.store(&tasks[0]);
    rig.follower.update(key(0), Facts { is_in_isr: false, ..FACTS });
    rig.follower.update(key(2), Facts { is_offline: true, ..FACTS });
    let second = rig.fetch();
    assert_eq!((second.session_id, second.session_epoch), (33, 1));
    assert_eq!(named(&second), (vec![(1, 22)], vec![2]));
}

#[test]
fn a_lost_session_begins_anew_with_the_partitions_that_were_not_served() {
    for (error, id) in [(code::FETCH_SESSION_ID_NOT_FOUND, 0), (71, 33), (106, 33)] {
        let mut rig = Rig::new(2);
        let tasks = rig.round(vec![row(0, &[(20, 9)])]);
        rig.store(&tasks[0]);
        let response = LeaderResponse { request: rig.fetch().id, error, session_id: 0, rows: [] };
        rig.follower.fetched(response, rig.moment.now, &rig.logs);
        let full = rig.fetch();
        assert_eq!((full.session_id, full.session_epoch), (id, 0));
        assert_eq!(named(&full), (vec![(1, 20), (0, 22)], vec![]));
    }
}

#[test]
fn a_high_watermark_that_was_not_taken_is_asked_for_in_a_full_request() {
    let mut rig = Rig::new(2);
    let tasks = rig.round(vec![diverging(2, 10)]);
    rig.follower.done(tasks[0].ticket, Ok::<(), std::convert::Infallible>(()), rig.moment.now);
    let fetch = rig.fetch();
    assert_eq!(fetch.session_epoch, 0);
    rig.follower.update(key(0), Facts { leader_epoch: LeaderEpoch(10), ..FACTS });
    rig.respond(&fetch, vec![row(0, &[])]);
    assert_eq!(rig.fetch().session_epoch, 0);
}

#[test]
fn a_slow_partition_is_left_out_until_the_answers_fill_their_memory() {
    let mut rig = Rig::new(9);
    let mut slow = Vec::new();
    for partition in (0..).take(RESPONSES_PENDING_MAX) {
        let fetch = rig.fetch();
        assert_eq!(named(&fetch).1, Vec::from_iter(u32::checked_sub(partition, 1)));
        slow.extend(rig.respond(&fetch, vec![row(partition, &[(20, 9)])]));
        rig.moment.now.0 += STORE_WAIT_MS_MAX;
    }
    assert_eq!(rig.next(), Next::Wait(None));
    rig.store(&slow[0]);
    assert_eq!(named(&rig.fetch()), (vec![(0, 22)], vec![3]));
}

#[test]
fn the_leaders_share_the_memory() {
    let mut rig = Rig::new(8);
    for (partition, leader) in (1..8).zip(10..) {
        rig.follower.update(key(partition), Facts { leader: Some(BrokerId(leader)), ..FACTS });
    }
    assert_eq!(
        rig.fetch().bytes_max.0 * 8 * u64_of(RESPONSES_PENDING_MAX),
        RESPONSE_MEMORY_BYTES_MAX.0
    );
}

#[test]
fn a_log_that_has_not_stored_its_end_or_is_unusable_leaves_the_session() {
    let mut rig = Rig::new(3);
    rig.round(Vec::new());
    rig.logs.0.insert(key(0), Ends { stored_end: Offset(18), ..ENDS });
    rig.follower.update(key(0), FACTS);
    rig.logs.0.remove(&key(1));
    rig.follower.update(key(1), FACTS);
    assert_eq!(named(&rig.fetch()), (vec![], vec![0, 1]));
}

#[test]
fn a_divergence_is_cut_by_epoch_and_end() {
    let check = |epoch, end| cuts(&Rig::new(1).round(vec![diverging(epoch, end)]));
    assert_eq!(check(5, 16), "Truncate(Offset(16))");
    assert_eq!(check(2, 10), "Truncate(Offset(10))");
    assert_eq!(check(2, 25), "Truncate(Offset(12))");
    assert_eq!(check(4, 18), "Truncate(Offset(12))");
    assert_eq!(check(1, 18), "Truncate(Offset(5))");
    assert_eq!(check(1, 3), "Restart(Offset(3))");
    // These are not before the log's end, so no leader can mean them.
    assert_eq!(check(5, 20), "");
    assert_eq!(check(6, 10), "");
}

/// A bit of the batch's epoch has flipped, upwards or back to the epoch before.
#[test]
fn what_a_leader_has_sent_in_its_epoch_is_not_cut_for_a_divergence() {
    for (stamp, leaders_end) in [(7, 30), (5, 20)] {
        let mut rig = Rig::new(1);
        let tasks = rig.round(vec![row(0, &[(20, stamp)])]);
        rig.store(&tasks[0]);
        assert_eq!(cuts(&rig.round(vec![diverging(5, leaders_end)])), "");
        let damaged = Reason::DamagedEpoch { epoch: LeaderEpoch(stamp), next: Offset(22) };
        assert_eq!(rig.reports(), [damaged]);

        let fetch = rig.fetch();
        assert_eq!(fetch.partitions[0].1.last_epoch, LeaderEpoch::NONE);
        let uncommitted = Row { high_watermark: Some(Offset(22)), ..row(0, &[(22, 6)]) };
        let tasks = rig.respond(&fetch, vec![uncommitted]);
        rig.store(&tasks[0]);
        assert_eq!(rig.reports(), []);

        rig.follower.update(key(0), Facts { leader_epoch: LeaderEpoch(10), ..FACTS });
        assert_eq!(cuts(&rig.round(vec![diverging(2, 10)])), "Truncate(Offset(10))");
    }
}

#[test]
fn an_epoch_without_records_is_cut_too() {
    let mut rig = Rig::new(1);
    rig.logs.0.insert(key(0), Ends { next: Offset(12), stored_end: Offset(12), ..ENDS });
    assert_eq!(cuts(&rig.round(vec![diverging(2, 15)])), "Truncate(Offset(12))");
}

#[test]
fn a_log_without_epochs_is_first_cut_to_its_high_watermark() {
    let mut rig = Rig::new(1);
    rig.logs.0.insert(key(0), Ends { last_epoch: LeaderEpoch::NONE, ..ENDS });
    assert_eq!(rig.next(), Next::Wait(None));
    assert_eq!(cuts(&rig.tasks()), "Truncate(Offset(8))");
}

#[test]
fn an_answer_to_an_old_request_is_dropped() {
    let changes: [fn(&mut Rig); 5] = [
        |rig| rig.follower.update(key(0), Facts { leader_epoch: LeaderEpoch(10), ..FACTS }),
        |rig| rig.follower.update(key(0), Facts { leader: Some(BrokerId(2)), ..FACTS }),
        |rig| rig.follower.remove(key(0)),
        |rig| {
            rig.logs.0.extend([(key(0), Ends { next: Offset(18), stored_end: Offset(18), ..ENDS })])
        },
        |rig| rig.follower.lost(LEADER, rig.moment.now),
    ];
    for change in changes {
        let mut rig = Rig::new(2);
        let fetch = rig.fetch();
        change(&mut rig);
        assert_eq!(cuts(&rig.respond(&fetch, vec![diverging(2, 10)])), "");
    }
}

#[test]
fn an_offset_out_of_range_is_looked_up() {
    let out_of_range = || {
        let mut rig = Rig::new(1);
        rig.round(vec![Row { error: code::OFFSET_OUT_OF_RANGE, ..diverging(2, 10) }]);
        rig
    };
    assert_eq!(cuts(&out_of_range().list(Bound::Latest, 15)), "Truncate(Offset(15))");
    for (start, expected) in [(50, "Restart(Offset(50))"), (20, "")] {
        let mut rig = out_of_range();
        assert_eq!(cuts(&rig.list(Bound::Latest, 90)), "");
        assert_eq!(cuts(&rig.list(Bound::Earliest, start)), expected);
        assert!(matches!(rig.next(), Next::Wait(Some(_))));
    }
}

#[test]
fn a_bad_batch_is_told_once_and_fetched_again_after_a_delay() {
    let mut rig = Rig::new(1);
    for _ in 0..3 {
        assert_eq!(cuts(&rig.round(vec![row(0, &[(20, 9), (20, 9)])])), "");
        rig.moment.now.0 += BACKOFF_MS - 1;
        assert!(matches!(rig.next(), Next::Wait(Some(_))));
        rig.moment.now.0 += 1;
    }
    let bad = BadBatch::OutOfOrder { at: Offset(22), base: 20 };
    assert_eq!((rig.reports(), rig.follower.refused_responses()), (vec![Reason::Refused(bad)], 3));
    let tasks = rig.round(vec![row(0, &[(20, 9)])]);
    rig.store(&tasks[0]);
    assert_eq!(rig.follower.status(key(0)).and_then(|status| status.reason), None);
}

#[test]
fn a_log_that_refuses_again_and_again_is_told_once() {
    let mut rig = Rig::new(1);
    for _ in 0..3 {
        let tasks = rig.round(vec![row(0, &[(20, 9)])]);
        rig.follower.done(tasks[0].ticket, Err("no space".to_owned()), rig.moment.now);
        assert!(matches!(rig.next(), Next::Wait(Some(_))));
        rig.moment.now.0 += BACKOFF_MS;
    }
    assert_eq!(rig.reports(), [Reason::Log("no space".to_owned())]);
}

#[test]
fn an_error_is_tried_again_soon_and_told_only_if_it_lasts() {
    let mut rig = Rig::new(1);
    let mut delays = Vec::new();
    for _ in 0..8 {
        assert_eq!(cuts(&rig.round(vec![failing(75)])), "");
        let Next::Wait(Some(until)) = rig.next() else { panic!("it does not wait") };
        delays.push((until.0 - rig.moment.now.0, rig.reports().len()));
        rig.moment.now = until;
    }
    assert_eq!(delays[0], (25, 0));
    assert_eq!(delays[5..], [(800, 0), (BACKOFF_MS, 1), (BACKOFF_MS, 0)]);
}

#[test]
fn a_fenced_or_tiered_partition_waits_for_a_new_epoch() {
    let tiered = (code::OFFSET_MOVED_TO_TIERED_STORAGE, vec![Reason::TieredStorage]);
    for (error, reports) in [(code::FENCED_LEADER_EPOCH, Vec::new()), tiered] {
        let mut rig = Rig::new(1);
        rig.round(vec![failing(error)]);
        rig.moment.now.0 += 100 * BACKOFF_MS;
        rig.follower.update(key(0), Facts { is_in_isr: false, ..FACTS });
        assert_eq!((rig.next(), rig.reports()), (Next::Wait(None), reports));
        rig.follower.update(key(0), Facts { leader_epoch: LeaderEpoch(10), ..FACTS });
        assert_eq!(rig.fetch().partitions[0].1.leader_epoch, LeaderEpoch(10));
    }
}

#[test]
fn a_restart_from_the_bucket_delays_no_other_partition_and_is_repeated() {
    let mut rig = Rig::new(2);
    rig.follower.update(key(0), Facts { shares_bucket: true, ..FACTS });
    let tasks = rig.round(vec![failing(code::OFFSET_MOVED_TO_TIERED_STORAGE)]);
    assert!(matches!(tasks[0].action, Action::RestartFromBucket(LeaderEpoch(9))));
    let fetch = rig.fetch();
    assert_eq!(fetch.forgotten, [key(0)]);
    rig.respond(&fetch, Vec::new());
    rig.follower.done(tasks[0].ticket, Err("away".to_owned()), rig.moment.now);
    assert_eq!(rig.reports(), [Reason::Bucket("away".to_owned())]);
    rig.moment.now.0 += BACKOFF_MS;
    assert_eq!(rig.fetch().partitions[0].0, key(0));
}

#[test]
fn a_replica_that_is_not_followed_has_its_reason() {
    let check = |facts| {
        let mut rig = Rig::new(1);
        (0..2).for_each(|_| rig.follower.update(key(0), facts));
        let reason = rig.follower.status(key(0)).and_then(|status| status.reason);
        assert_eq!(rig.follower.leaders().count(), usize::from(reason.is_none()));
        (reason, rig.reports().len())
    };
    let leaving = Facts { is_shutting_down: true, ..FACTS };
    assert_eq!(check(leaving), (None, 0));
    assert_eq!(check(Facts { is_in_isr: false, ..leaving }), (Some(Reason::ShuttingDown), 0));
    assert_eq!(check(Facts { leader: None, ..FACTS }), (Some(Reason::NoLeader), 0));
    assert_eq!(check(Facts { leader: Some(BrokerId(4)), ..FACTS }), (Some(Reason::Elected), 0));
    assert_eq!(check(Facts { has_address: false, ..FACTS }), (Some(Reason::NoAddress(LEADER)), 1));
}

#[test]
fn the_throttle_holds_back_only_listed_replicas_that_are_out_of_sync() {
    let mut rig = Rig::new(3);
    rig.follower.update(key(0), Facts { is_throttled: true, ..FACTS });
    rig.follower.update(key(1), Facts { is_throttled: true, is_in_isr: false, ..FACTS });
    rig.follower.update(key(2), Facts { is_in_isr: false, ..FACTS });
    rig.round(Vec::new());
    rig.moment.throttled_until = Some(Timestamp(40));
    let fetch = rig.fetch();
    assert_eq!((named(&fetch), fetch.wait_ms_max), ((vec![], vec![1]), 40));
    rig.respond(&fetch, Vec::new());
    rig.moment.throttled_until = None;
    assert_eq!(named(&rig.fetch()), (vec![(1, 20)], vec![]));
}

#[test]
fn the_throttle_keeps_its_rate() {
    let mut throttle = Throttle::default();
    throttle.record(ByteCount(1 << 30), Timestamp(0));
    throttle.set_rate(Some(1000), Timestamp(0));
    assert_eq!(throttle.exceeded_until(Timestamp(0)), None);
    // A second of the idle minute is saved up.
    throttle.record(ByteCount(3500), Timestamp(60_000));
    assert_eq!(throttle.exceeded_until(Timestamp(60_100)), Some(Timestamp(62_500)));
    throttle.set_rate(Some(2000), Timestamp(60_500));
    assert_eq!(throttle.exceeded_until(Timestamp(60_500)), Some(Timestamp(61_500)));
    assert_eq!(throttle.exceeded_until(Timestamp(61_500)), None);
}
