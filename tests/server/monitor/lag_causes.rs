//! The cause of a lag, for simulated consumers on a simulated clock.

use uringlog::monitor::diagnosis::{
    Cause, Diagnosis, Group, History, LogOffsets, Member, Partition, Sharing, Transaction,
};

/// How far apart a server's looks are: when it is small, busy, and very large.
const LOOKS_MS: [i64; 3] = [2_000, 7_300, 30_000];
const END_MS: i64 = 240_000;
const MEMBER: Member<'static> = Member { id: "m", client_id: "c", host: "h" };

/// Offsets in a partition by the time in milliseconds.
type Offsets = fn(i64) -> i64;

/// 100 records a second.
fn steady(ms: i64) -> i64 {
    ms / 10
}

/// A member commits how far it has read, every 5 s.
fn partition(now_ms: i64, end: Offsets, read: Offsets) -> Partition<'static> {
    committing_every(5_000, now_ms, end, read)
}

fn committing_every(
    interval_ms: i64,
    now_ms: i64,
    end: Offsets,
    read: Offsets,
) -> Partition<'static> {
    let age_ms = now_ms % interval_ms;
    let end = end(now_ms);
    Partition {
        topic: "t",
        member: Some(MEMBER.id),
        is_subscribed: true,
        committed: Some(read(now_ms - age_ms)),
        commit_age_ms: Some(age_ms),
        log: Some(LogOffsets { start: 0, stable: end, end, skipped: 0 }),
        ..Partition::default()
    }
}

fn uncommitted(now_ms: i64, end: Offsets) -> Partition<'static> {
    Partition { committed: None, commit_age_ms: None, ..partition(now_ms, end, end) }
}

/// With a transaction that began at this time, in a log that grows steadily.
fn held(now_ms: i64, began_ms: i64, one: Partition<'static>) -> Partition<'static> {
    let log = one.log.map(|offsets| LogOffsets { stable: steady(began_ms), skipped: 1, ..offsets });
    let age_ms = now_ms - began_ms;
    Partition {
        log,
        transaction: Some(Transaction { id: Some("-a b"), producer_id: 7, age_ms }),
        ..one
    }
}

fn group(mut partitions: Vec<Partition<'static>>) -> Group<'static> {
    (0..).zip(&mut partitions).for_each(|(number, partition)| partition.number = number);
    let members =
        Vec::from_iter(partitions.iter().find_map(|partition| partition.member).map(|_| MEMBER));
    let state = if members.is_empty() { "Empty" } else { "Stable" };
    Group { name: "g", state, epoch: 1, members, partitions, share: None }
}

/// The group's cause at each look, and its last history.
fn watch(
    look_ms: i64,
    at: &impl Fn(i64) -> Vec<Partition<'static>>,
) -> (Vec<(i64, Option<Cause>)>, History) {
    let mut history = History::default();
    let causes = (0..=END_MS / look_ms).map(|look| {
        let now_ms = look * look_ms;
        let group = group(at(look * look_ms));
        history.observe(&group, now_ms);
        (now_ms, Diagnosis::of(&group, Some(&history)).cause())
    });
    (causes.collect(), history)
}

/// No other cause is ever named, and this one from 25 s and a few looks on.
#[track_caller]
fn check(expected: Option<Cause>, at: impl Fn(i64) -> Vec<Partition<'static>>) {
    for look_ms in LOOKS_MS {
        for (now_ms, cause) in watch(look_ms, &at).0 {
            let is_early = cause.is_none() && now_ms < 25_000 + 3 * look_ms;
            assert!(is_early || cause == expected, "{cause:?} at {now_ms}, every {look_ms}");
        }
    }
}

#[test]
fn a_group_that_keeps_up_or_catches_up_has_no_cause() {
    check(None, |ms| vec![partition(ms, steady, steady)]);
    check(None, |ms| {
        vec![partition(ms, |ms| 20_000 + steady(ms), |ms| (ms / 5).min(20_000 + steady(ms)))]
    });
    // One record a minute, and one burst that takes 100 s.
    check(None, |ms| vec![partition(ms, |ms| (ms + 59_000) / 60_000, |ms| (ms + 59_000) / 60_000)]);
    let burst = |ms| if ms < 21_000 { 0 } else { 10_000 };
    check(None, |ms| vec![partition(ms, burst, |ms| steady(ms - 21_000).clamp(0, 10_000))]);
    // A client finishes one partition before it begins the next.
    let first: Offsets = |ms| steady(ms).min(9_000);
    let second: Offsets = |ms| (steady(ms) - 9_000).clamp(0, 9_000);
    check(None, |ms| vec![partition(ms, |_| 9_000, first), partition(ms, |_| 9_000, second)]);
}

#[test]
fn a_slow_member_is_not_taken_for_stalled_in_the_partitions_that_it_has_not_come_to() {
    let slow = Some(Cause::SlowConsumer);
    check(slow, |ms| vec![partition(ms, steady, |ms| ms / 100)]);
    check(slow, |ms| vec![partition(ms, steady, |ms| ms / 100), partition(ms, steady, |_| 0)]);
    check(slow, |ms| vec![partition(ms, steady, |ms| ms / 100), uncommitted(ms, steady)]);
    check(slow, |ms| vec![partition(ms, |_| 10_000_000, steady)]);
    // Half an hour of work, and nothing new.
    check(slow, |ms| vec![partition(ms, |_| 18_000, |ms| ms / 100)]);
    // As Kafka's protocol tells it.
    let behind = |ms| partition(ms, |ms| 1_000 + steady(ms), |ms| ms / 100);
    check(slow, |ms| vec![Partition { commit_age_ms: None, ..behind(ms) }]);
}

#[test]
fn only_a_stall_before_the_local_start_is_blamed_on_the_bucket() {
    for (from, cause) in [(1, Cause::UnreadableBucket), (0, Cause::StalledPartition)] {
        let readable_from = Some(from);
        check(Some(cause), |ms| vec![Partition { readable_from, ..partition(ms, steady, |_| 0) }]);
    }
}

#[test]
fn a_long_time_between_two_looks_is_no_stall() {
    let mut history = History::default();
    for now_ms in (0..=30_000).step_by(2_000).chain([56_000]) {
        let group = group(vec![partition(now_ms, steady, |ms| ms / 100)]);
        history.observe(&group, now_ms);
        let cause = Diagnosis::of(&group, Some(&history)).cause();
        assert!(now_ms < 30_000 || cause == Some(Cause::SlowConsumer), "{cause:?} at {now_ms}");
    }
}

#[test]
fn the_trend_rises_with_a_partition_that_was_never_committed() {
    let at = |ms| vec![partition(ms, steady, steady), uncommitted(ms, steady)];
    let group = group(at(END_MS));
    let (_, history) = watch(2_000, &at);
    assert_eq!(Diagnosis::of(&group, Some(&history)).summary()["trend"], "rising");
}

#[test]
fn a_lag_of_zero_is_not_rising() {
    let check = |at: &dyn Fn(i64) -> Vec<Partition<'static>>| {
        let (_, history) = watch(2_000, &at);
        let summary = Diagnosis::of(&group(at(END_MS)), Some(&history)).summary();
        assert!(summary["lag"] == 0 && summary["trend"] == "steady", "{summary}");
    };
    // A consumer that was stuck has caught up just now.
    let read: Offsets = |ms| if ms < END_MS { steady(ms.min(END_MS - 30_000)) } else { steady(ms) };
    check(&|ms| vec![partition(ms, steady, read)]);
    // Retention has emptied a partition that was never committed.
    check(&|ms| {
        let end = steady(ms);
        let log = Some(LogOffsets { start: end, stable: end, end, skipped: 0 });
        vec![partition(ms, steady, steady), Partition { log, ..uncommitted(ms, steady) }]
    });
}

#[test]
fn a_stall_is_placed_where_the_consumer_stopped_and_not_at_the_largest_backlog() {
    let check = |other: fn(i64) -> Partition<'static>, read: Offsets| {
        for stuck in 0..2 {
            let at = |ms| {
                let mut partitions = vec![other(ms)];
                partitions.insert(stuck, partition(ms, |_| 500, read));
                partitions
            };
            let (_, history) = watch(2_000, &at);
            let findings = Diagnosis::of(&group(at(END_MS)), Some(&history)).findings();
            let expected =
                format!("in t-{stuck}; the offset stays at 100. Also stalled: t-{}.", 1 - stuck);
            assert!(findings[0]["explanation"].to_string().contains(&expected), "{findings}");
        }
    };
    let from_20_s: Offsets = |ms| if ms < 20_000 { 0 } else { 100 };
    // The consumer has not come to the other partition, has left it earlier, or had finished it.
    check(|ms| uncommitted(ms, |_| 9_000), |_| 100);
    check(|ms| uncommitted(ms, |_| 9_000), from_20_s);
    check(|ms| partition(ms, |_| 9_000, |ms| steady(ms).min(500)), from_20_s);
    check(|ms| partition(ms, steady, |ms| steady(ms).min(500)), from_20_s);
    check(|ms| partition(ms, |ms| steady(ms - 9_000).max(0), |_| 0), |_| 100);
}

#[test]
fn a_stall_stays_in_its_partition_when_retention_empties_that() {
    let explanation = |third: Offsets| {
        let at = |ms| {
            let start = if ms < 60_000 { 0 } else { 500 };
            let log = Some(LogOffsets { start, stable: 500, end: 500, skipped: 0 });
            let emptied = Partition { log, ..partition(ms, |_| 500, |_| 100) };
            vec![emptied, uncommitted(ms, steady), partition(ms, third, third)]
        };
        let (_, history) = watch(2_000, &at);
        Diagnosis::of(&group(at(END_MS)), Some(&history)).findings()[0]["explanation"].clone()
    };
    let stuck = "The offset has stayed at 100 for 4 min in t-0, which is empty by now. Also \
                 stalled: t-1.";
    assert_eq!(explanation(|_| 0), stuck);
    // A consumer that goes on elsewhere is not stuck there.
    assert_eq!(
        explanation(steady),
        "Records have waited for 3 min in t-1, which has no offset yet."
    );
}

#[test]
fn a_partition_stalls_whether_its_offset_is_committed_again_or_not_or_never() {
    let stalled = Some(Cause::StalledPartition);
    let healthy = |ms| partition(ms, steady, steady);
    check(stalled, |ms| vec![healthy(ms), partition(ms, steady, |_| 0)]);
    check(stalled, |ms| vec![healthy(ms), committing_every(i64::MAX, ms, steady, steady)]);
    check(stalled, |ms| vec![healthy(ms), uncommitted(ms, |_| 50)]);
    check(stalled, |ms| vec![partition(ms, |_| 50, |_| 10)]);
    check(stalled, |ms| vec![uncommitted(ms, steady)]);
    // A consumer that began at the end has nothing to commit.
    check(None, |ms| vec![uncommitted(ms, |_| 50)]);
}

#[test]
fn only_a_group_that_stands_at_an_old_transaction_is_held_by_it() {
    let open = Some(Cause::OpenTransaction);
    let healthy = |ms| partition(ms, steady, steady);
    check(open, |ms| vec![healthy(ms), held(ms, 0, partition(ms, steady, |_| 0))]);
    check(open, |ms| vec![held(ms, 0, uncommitted(ms, steady))]);
    // Before the marker of the transaction before.
    check(open, |ms| vec![held(ms + 1_000, 1_000, partition(ms + 1_000, steady, |_| 99))]);
    check(None, |ms| vec![held(ms, 0, healthy(ms))]);
    let past = |ms| partition(ms, |ms| 50 + steady(ms), |_| 10);
    check(Some(Cause::StalledPartition), |ms| vec![held(ms, 0, past(ms))]);
    // Transactions of 8 s, one after another.
    check(None, |ms| {
        vec![held(ms, ms - ms % 8_000, partition(ms, steady, |ms| steady(ms - ms % 8_000)))]
    });

    let group = group(vec![held(70_000, 0, partition(70_000, steady, |_| 0))]);
    let finding = &Diagnosis::of(&group, None).findings()[0];
    let said =
        "Transaction -a b, open for 70 s, stops read_committed consumers at offset 0 in t-0.";
    assert_eq!(finding["explanation"], said);
    assert_eq!(finding["commands"][1], "uringlog transaction abort -- '-a b'");
}

#[test]
fn a_group_without_members_lags_unless_it_has_read_all_or_goes_on_committing() {
    let alone = |one| vec![Partition { member: None, is_subscribed: false, ..one }];
    check(Some(Cause::NoMembers), |ms| alone(partition(ms, steady, |_| 0)));
    check(None, |ms| alone(partition(ms, |_| 50, |_| 50)));
    let (causes, _) = watch(2_000, &|ms| alone(partition(ms, steady, steady)));
    assert!(causes.iter().all(|(ms, cause)| *ms < 10_000 || cause.is_none()), "{causes:?}");
}

#[test]
fn a_member_that_commits_rarely_is_suspected_only_once() {
    let (causes, _) = watch(2_000, &|ms| vec![committing_every(60_000, ms, steady, steady)]);
    assert!(causes.iter().all(|(ms, cause)| *ms < 60_000 || cause.is_none()), "{causes:?}");
}

#[test]
fn a_watch_goes_on_until_a_commit_shows_whether_the_member_keeps_up() {
    let reads: [(Offsets, bool); 2] = [(steady, false), (|ms| ms / 100, true)];
    for (read, is_slow) in reads {
        let mut history = History::default();
        for (ms, is_undecided) in [(7_000, true), (13_000, true), (19_000, is_slow)] {
            let one = Partition { commit_age_ms: None, ..partition(ms, steady, read) };
            history.observe(&group(vec![one]), ms);
            assert_eq!(history.is_undecided(), is_undecided, "at {ms}");
        }
    }
}

#[test]
fn the_trend_ignores_the_rise_between_commits() {
    let reads: [(Offsets, &str); 3] =
        [(steady, "steady"), (|ms| ms / 20, "rising"), (|ms| ms / 5, "falling")];
    for (read, expected) in reads {
        let at = |ms| vec![partition(ms, |ms| 50_000 + steady(ms), read)];
        let group = group(at(END_MS));
        let (_, history) = watch(2_000, &at);
        let details = Diagnosis::of(&group, Some(&history)).details(1);
        assert_eq!(details["trend"], expected);
        assert_eq!(details["history"].as_array().map(Vec::len), Some(60));
    }
}

#[test]
fn a_stall_is_still_named_after_its_member_is_expelled() {
    let at = |ms: i64| Vec::from_iter((ms < END_MS - 10_000).then(|| uncommitted(ms, steady)));
    let empty = group(Vec::new());
    let (_, mut history) = watch(2_000, &at);
    let details = Diagnosis::of(&empty, Some(&history)).details(1);
    assert_eq!(details["cause"], "no_members");
    assert!(details["findings"].to_string().contains("Nobody reads t-0"), "{details}");
    assert!(details["trend"].is_null(), "{details}");
    history.observe(&empty, END_MS + 600_000);
    let details = Diagnosis::of(&empty, Some(&history)).details(1);
    assert_eq!(details["remark"], "It has committed no offsets, so its lag is unknown.");
}

/// The causes that a share group with default settings is given, one after another.
fn share_causes(end: Offsets, start: Offsets, done: Offsets) -> Vec<Cause> {
    let mut history = History::default();
    let mut causes = Vec::from_iter((0..END_MS).step_by(2_000).filter_map(|ms| {
        let one = committing_every(1, ms, end, start);
        let partitions =
            vec![Partition { member: None, commit_age_ms: None, done: done(ms), ..one }];
        let group = Group { share: Some(Sharing::default()), partitions, ..group(vec![one]) };
        history.observe(&group, ms);
        Diagnosis::of(&group, Some(&history)).cause()
    }));
    causes.dedup();
    causes
}

#[test]
fn a_share_group_has_a_slow_record_only_when_its_window_waits() {
    assert_eq!(share_causes(steady, |_| 0, |ms| steady(ms).min(1_999)), [Cause::SlowRecord]);
    // The start offset stands still, and the window has room for all that arrives.
    assert_eq!(share_causes(|ms| 1 + ms / 200, |_| 0, |ms| ms / 200), []);
    // Four members fill the window and take 28 s for it. The first of them finishes 6 s late.
    let early = |ms| if ms % 28_000 < 22_000 { 0 } else { 1_500 };
    assert_eq!(share_causes(|_| 18_000, |ms| ms / 28_000 * 2_000, early), []);
    assert_eq!(share_causes(steady, |_| 0, |_| 0), [Cause::StalledPartition]);
    assert_eq!(share_causes(steady, |ms| ms / 100, |_| 0), [Cause::SlowConsumer]);
}
