//! A replica that is elected: the gate, the limit of the high watermark, and followers' reads.

use std::path::Path;
use std::sync::Arc;

use tokio::task::{spawn_local, yield_now};
use uringlog::disk::Disk;
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::producers::Marker;
use uringlog::log::{
    AppendOrigin, Durability, Located, LogConfig, LogState, ReadLimit, ReplicateError,
};
use uringlog::shard::{Engine, Feed, Partition, ReaderEnd, TruncateError, Watch};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use uringlog_engine::internals::PartitionInternals;

use super::readers::{ALL, filled, follow, on_engines};
use super::{MODES, Sim, assert_equal, copies, feed, leader, reopen, replica, stamped};
use crate::checklist::fixture::transactional;
use crate::engine::woken;
use crate::support::{KILLED, START, batch, config, idempotent};

const EPOCH: LeaderEpoch = LeaderEpoch(9);

/// It has followed offsets 0 to 3 in epoch 1, and knows of none that it is committed.
fn elected(config: LogConfig) -> Sim {
    let mut sim = replica(config);
    feed(&mut sim, vec![stamped(0, 1, 2), stamped(2, 1, 2)]);
    sim.settle();
    assert_eq!(sim.log.lead(EPOCH), Some(Offset(4)));
    sim
}

fn ends(sim: &Sim) -> (u64, u64) {
    (sim.log.cursors().high_watermark.0, sim.log.stored_end().0)
}

fn run_appends(sim: &mut Sim) {
    while let Some(plan) = sim.log.plan(START) {
        sim.log.complete(sim.disk.run(plan), START);
    }
}

fn epochs_file(sim: &Sim) -> String {
    let bytes = sim.disk.durable_bytes(Path::new("/topic-0/leader-epoch-checkpoint"));
    String::from_utf8(bytes.expect("it is durable")).expect("text")
}

fn marker(producer: i64, commits: bool) -> Marker {
    let producer_id = ProducerId(producer);
    let epoch = ProducerEpoch(0);
    Marker { producer_id, epoch, raises_epoch: false, coordinator_epoch: 5, commits }
}

#[test]
fn a_log_takes_either_own_batches_or_a_leaders() {
    let mut sim = elected(config(Durability::Device));
    let theirs = || vec![stamped(6, 10, 2)];
    assert_eq!(sim.append(batch(2, 10, START)).base_offset, Offset(4));
    assert_eq!(sim.log.append_replicated(theirs(), START), Err(ReplicateError::Leading));
    assert_eq!(sim.log.follow_high_watermark(Offset(4)), None);

    sim.log.become_follower(LeaderEpoch(10));
    let own = sim.log.append(batch(1, 10, START), AppendOrigin::Unverified, START);
    for refused in [own, sim.log.append_marker(&marker(1, true), START)] {
        assert!(refused.is_err_and(|error| error.is_not_leader()));
    }
    assert_eq!(sim.log.limit_high_watermark(Offset::MAX), None);
    assert_eq!(feed(&mut sim, theirs()), Offset(8));
}

#[test]
fn no_batch_of_an_epoch_is_stored_before_the_file_has_that_epoch() {
    for mode in MODES {
        let mut sim = elected(config(mode));
        sim.log.limit_high_watermark(Offset::MAX);
        sim.append(batch(2, 10, START));
        run_appends(&mut sim);
        assert_eq!((ends(&sim), epochs_file(&sim).as_str()), ((4, 4), "0\n1\n1 0\n"));
        sim.settle();
        assert_eq!((ends(&sim), epochs_file(&sim).as_str()), ((6, 6), "0\n2\n1 0\n9 4\n"));
    }
}

#[test]
fn a_crash_before_that_file_leaves_the_epoch_in_its_batches() {
    let mut sim = elected(config(Durability::Device));
    sim.append(batch(2, 10, START));
    run_appends(&mut sim);
    let sim = reopen(sim, KILLED, Offset(0));
    assert_eq!((sim.log.leadership(), sim.log.last_epoch()), (None, Some(EPOCH)));
    assert_eq!(sim.log.end_offset_for_epoch(LeaderEpoch(1)), (LeaderEpoch(1), Some(Offset(4))));
}

#[test]
fn the_high_watermark_follows_what_is_stored_up_to_the_limit_of_its_epoch() {
    for mode in MODES {
        let mut sim = elected(config(mode));
        let mut append_under = |limit: Option<Offset>| {
            limit.into_iter().for_each(|offset| _ = sim.log.limit_high_watermark(offset));
            sim.append(batch(2, 10, START));
            sim.settle();
            ends(&sim)
        };
        assert_eq!(append_under(None), (0, 6));
        assert_eq!(append_under(Some(Offset(5))), (4, 8));
        assert_eq!(append_under(Some(Offset::MAX)), (10, 10));
        assert_eq!(append_under(None), (12, 12));
        assert_eq!(append_under(Some(Offset(0))), (12, 14));
        assert_eq!(append_under(Some(Offset::MAX)), (16, 16));

        assert_eq!(sim.log.lead(EPOCH), Some(Offset(4)));
        assert_eq!(sim.log.lead(LeaderEpoch(10)), Some(Offset(16)));
        sim.append(batch(2, 10, START));
        sim.settle();
        assert_eq!(ends(&sim), (16, 18));
    }
}

#[test]
fn followers_read_across_rolls_up_to_what_is_stored() {
    let mut sim = elected(config(Durability::Device));
    (0..6).for_each(|_| _ = sim.append(batch(1, 1_500, START)));
    sim.settle();
    sim.append(batch(1, 10, START));
    let mut bytes = 0;
    let segments = Vec::from_iter(sim.log.segments());
    for segment in &segments {
        let Ok(Located::Slice(slice)) = sim.log.locate_to(segment.base, ReadLimit::Stored) else {
            panic!("segment {} is stored", segment.base)
        };
        bytes += (slice.end - slice.at).0;
    }
    assert!(2 < segments.len());
    assert_eq!(bytes, sim.log.size().0 - batch(1, 10, START).size().0);
    assert_eq!(sim.log.locate_to(Offset(10), ReadLimit::Stored), Ok(Located::Empty));
    assert_eq!(sim.log.locate(Offset(0)), Ok(Located::Empty));
}

#[test]
fn a_new_leader_goes_on_with_the_producers_and_transactions_of_the_old_one() {
    let mut old = leader();
    let mut new = replica(config(Durability::Device));
    let end = feed(&mut new, copies(&old.batches_from(Offset(0))));
    new.settle();
    new.log.lead(EPOCH);
    old.log.become_leader(EPOCH, START);
    let again = new.append(idempotent(1, 30, 3));
    assert_eq!(again, old.append(idempotent(1, 30, 3)));
    assert!(again.duplicate && new.log.cursors().high_watermark < again.due);
    for sim in [&mut old, &mut new] {
        sim.append(idempotent(1, 36, 3));
        sim.log.append_marker(&marker(2, false), START).expect("its transaction is open");
        sim.settle();
    }
    new.log.limit_high_watermark(end);
    assert!(new.log.last_stable() < old.log.last_stable(), "the marker is not committed");
    new.log.limit_high_watermark(Offset::MAX);
    assert_equal(&mut new, &mut old);
}

#[test]
fn a_leader_that_ran_out_of_space_resumes_in_its_epoch_and_under_its_limit() {
    let mut sim = elected(config(Durability::Device));
    sim.append(batch(2, 10, START));
    sim.settle();
    sim.disk.set_quota(Some(ByteCount(0)));
    sim.append(batch(1, 3_700, START));
    sim.settle();
    assert!(matches!(sim.log.state(), LogState::ReadOnly(_)));
    assert_eq!(sim.log.limit_high_watermark(Offset::MAX), Some(Offset(6)));

    sim.disk.set_quota(None);
    sim.log.resume(&mut sim.disk, START).expect("there is room");
    assert_eq!(sim.append(batch(1, 10, START)).base_offset, Offset(6));
    sim.settle();
    assert_eq!((sim.log.leadership(), ends(&sim)), (Some(EPOCH), (7, 7)));
    assert_eq!(epochs_file(&sim), "0\n2\n1 0\n9 4\n");
}

#[test]
fn retention_and_the_cleaner_stay_below_the_high_watermark() {
    let mut config =
        LogConfig { retention_bytes: Some(ByteCount(1)), ..config(Durability::Device) };
    config.cleanup_policy.compact = true;
    let mut sim = replica(config);
    sim.log.lead(EPOCH);
    for _ in 0..5 {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord { key: Some(b"key"), ..NewRecord::value(START, &[1; 3_000]) });
        sim.append(builder.build());
    }
    sim.settle();
    for limit in [0, 2].map(Offset) {
        sim.log.limit_high_watermark(limit);
        assert_eq!(
            sim.log.cleanable(START).map(|cleanable| cleanable.first_uncleanable),
            Some(limit)
        );
        sim.log.retain(START);
        assert_eq!(sim.log.cursors().log_start, limit);
    }
}

/// It leads from offset 8 on, and the batches before that are committed.
async fn leading(engine: &Engine) -> Partition {
    let partition = filled(engine, 0, 8).await;
    assert_eq!(partition.lead(EPOCH), Some(Offset(8)));
    partition
}

async fn stored(partition: &Partition, batch: RecordBatch) -> Offset {
    let due = partition.append(batch).expect("it leads").due;
    woken("an append", partition.wait_until_stored(due)).await.expect("it serves");
    due
}

#[test]
fn followers_are_woken_by_the_disk_and_producers_by_the_limit() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        let own = partition.clone();
        let follower = spawn_local(async move { own.changed_stored(Offset(8)).await });
        let sent = || {
            let builder = BatchBuilder::new(Codec::None);
            let mut builder = builder.with_producer(ProducerId(1), ProducerEpoch(0), Sequence(0));
            builder.push(&NewRecord::value(START, b"once"));
            builder.build()
        };
        let due = stored(&partition, sent()).await;
        follower.await.expect("it doesn't panic");
        let read = partition.read_stored(Offset(8), ALL).await.expect("it serves");
        assert_eq!(RecordBatch::decode(read.into()).expect("one batch").size(), sent().size());

        assert_eq!(stored(&partition, sent()).await, due, "a duplicate");
        let producer = spawn_local(partition.wait_for_high_watermark(due));
        yield_now().await;
        assert!(!producer.is_finished());
        partition.limit_high_watermark(due);
        assert_eq!(producer.await.expect("it doesn't panic"), Ok(()));
    });
}

#[test]
fn who_waits_for_a_leader_that_resigns_is_never_answered_through_other_records() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        let committed = partition.wait_for_high_watermark(Offset(8));
        let waiting =
            partition.wait_for_high_watermark(stored(&partition, batch(2, 9, START)).await);
        let one = partition.clone();
        let other = partition.clone();
        let consumer = spawn_local(async move { one.changed(Offset(8)).await });
        let follower = spawn_local(async move { other.changed_stored(Offset(99)).await });
        yield_now().await;
        assert_eq!(partition.truncate_to(Offset(8)).await, Err(TruncateError::Leading));
        let staged = partition.append(batch(2, 9, START)).expect("it leads").due;
        let staged = partition.wait_until_stored(staged);

        partition.become_follower(LeaderEpoch(10));
        assert_eq!(partition.truncate_to(Offset(8)).await, Ok(Offset(8)));
        for reader in [consumer, follower] {
            reader.await.expect("it doesn't panic");
        }
        follow(&partition, 10, &[8, 10]).await;
        partition.follow_high_watermark(Offset(12));
        assert_eq!(committed.await, Ok(()));
        for refused in [waiting.await, staged.await] {
            assert!(refused.is_err_and(|error| error.is_not_leader()));
        }
    });
}

#[test]
fn a_followers_slice_never_gives_the_batches_that_have_taken_its_place() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        stored(&partition, batch(2, 100, START)).await;
        let locate = async |offset, bytes| {
            let located = partition.locate_stored(Offset(offset), ByteCount(bytes), true).await;
            located.expect("it serves").expect("it is stored")
        };
        let committed = locate(6, 1).await;
        let uncommitted = locate(6, ALL.0).await;
        assert_eq!(uncommitted.length.0, 2 * committed.length.0);

        partition.become_follower(LeaderEpoch(10));
        assert_eq!(partition.truncate_to(Offset(8)).await, Ok(Offset(8)));
        partition.write_through();
        follow(&partition, 10, &[8]).await;
        assert_eq!(committed.bytes().await.expect("it stays"), stamped(6, 1, 2).as_bytes());
        uncommitted.bytes().await.expect_err("it was cut");
    });
}

async fn moved(mut watch: Watch) -> Vec<usize> {
    watch.wait().await;
    watch.moved().collect()
}

#[test]
fn a_watch_names_only_the_ends_that_were_passed_before_or_during_its_wait() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        let watch = || {
            let mut watch = Watch::new(ReaderEnd::Stored, 3);
            for beyond in [99, 8, 99] {
                watch.add(partition.clone(), Offset(beyond));
            }
            watch
        };
        let early = watch();
        assert_eq!(early.moved().count(), 0);
        stored(&partition, batch(2, 9, START)).await;
        assert_eq!(Vec::from_iter(watch().moved()), [1]);
        assert_eq!(woken("a watch", moved(early)).await, [1]);
    });
}

/// Returns whether a change notifies a subscriber who reads up to this end.
async fn notifies(partition: &Partition, end: ReaderEnd, change: impl AsyncFnOnce()) -> bool {
    let feed = Arc::new(Feed::default());
    let _subscription = partition.subscribe(&feed, 7, end).expect("it leads, and is sound");
    change().await;
    feed.take() == [7]
}

#[test]
fn a_subscriber_hears_of_its_end_of_damage_and_of_a_new_epoch() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        let consumer = ReaderEnd::HighWatermark;
        let append = async || _ = stored(&partition, batch(2, 9, START)).await;
        assert!(notifies(&partition, ReaderEnd::Stored, append).await);
        assert!(!notifies(&partition, consumer, append).await, "nothing is committed");
        let damage = async || partition.set_damaged_from(Some(Offset(2)));
        assert!(notifies(&partition, consumer, damage).await);
        partition.set_damaged_from(None);
        let depose = async || partition.become_follower(LeaderEpoch(10));
        assert!(notifies(&partition, consumer, depose).await);
    });
}

#[test]
fn a_subscriber_hears_of_a_commit_inside_a_transaction_and_of_a_raised_epoch() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        let consumer = ReaderEnd::HighWatermark;
        partition.append_guarded(transactional(3, 0, 1), AppendOrigin::Verified).expect("it leads");
        let end = stored(&partition, batch(2, 9, START)).await;
        partition.limit_high_watermark(Offset(9));
        let commit = async || partition.limit_high_watermark(end);
        assert!(notifies(&partition, consumer, commit).await, "the stable offset stays at 8");
        let raise = async || partition.become_leader(LeaderEpoch(10));
        assert!(notifies(&partition, consumer, raise).await);
    });
}

#[test]
fn a_new_epoch_ends_a_watch() {
    on_engines(64, async |engine, _| {
        let partition = leading(&engine).await;
        let mut watch = Watch::new(ReaderEnd::LastStable, 1);
        watch.add(partition.clone(), Offset(8));
        partition.become_follower(LeaderEpoch(10));
        assert_eq!(woken("a watch", moved(watch)).await, [0]);
    });
}
