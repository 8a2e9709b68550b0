//! A replica on a shard: the waits, the commit journal and the write cache.

use std::fs;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Waker};

use uringlog::disk::faults::FaultHook;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::producers::Marker;
use uringlog::log::{AppendError, AppendOrigin, Durability, LogConfig};
use uringlog::shard::journals::JournalMode;
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::shard::{Engine, EngineKind, EngineOptions, Partition, PartitionSpec, WriteBehind};
use uringlog::units::{ByteCount, Offset, ProducerEpoch, ProducerId, Sequence};

use super::{bytes_of, spec_of, stamped};
use crate::engine::{spec, within, woken};
use crate::refusal::runnable;
use crate::support::{CLEAN, KILLED, START, Store, batch, config};

const EIO: i32 = 5;

fn device() -> PartitionSpec {
    spec(0, LogConfig::defaults(Durability::Device))
}

fn is_pending(wait: impl Future) -> bool {
    pin!(wait).poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

async fn store(replica: &Partition, base: u64) -> Result<(), AppendError> {
    let end = replica.append_replicated(vec![stamped(base, 1, 2)]).expect("it follows");
    assert!(is_pending(replica.wait_until_stored(end)));
    woken("an append", replica.wait_until_stored(end)).await
}

/// KAFKA-14334: a consumer that waited at a follower was not woken by the high watermark.
#[test]
fn a_follower_waits_for_the_disk_and_a_consumer_for_the_leader() {
    for kind in runnable([EngineKind::Ring, EngineKind::PlainFile]) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let faults = FaultHook::new();
        let options = EngineOptions::new(directory.path(), kind);
        let options = EngineOptions { faults: Some(faults.clone()), ..options };
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let engine = Engine::start(options).expect("io_uring");
            let replica = within("creating", engine.create_replica(device())).await.expect("made");
            let consumer = replica.clone();
            let consumer =
                tokio::task::spawn_local(async move { consumer.changed(Offset(0)).await });
            store(&replica, 0).await.expect("it serves");
            store(&replica, 2).await.expect("it serves");
            assert_eq!(replica.cursors().durable_end, Offset(4));
            assert!(!consumer.is_finished());
            replica.follow_high_watermark(Offset(2));
            within("the consumer", consumer).await.expect("it doesn't panic");
            let read = replica.read(Offset(0), ByteCount(1 << 20)).await.expect("it serves");
            assert_eq!(read, stamped(0, 1, 2).as_bytes());

            let stored_before = replica.wait_until_stored(Offset(4));
            faults.fail_sync(1, EIO);
            store(&replica, 4).await.expect_err("the sync fails");
            stored_before.await.expect("that was stored");
        });
        run.expect("a runtime");
    }
}

/// What a power cut leaves if no segment was synced: the journal, and empty `.log` files.
fn copy_without_batches(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("room");
    for entry in fs::read_dir(from).expect("it is there").flatten() {
        let from = entry.path();
        let to = to.join(entry.file_name());
        match from.extension().and_then(|extension| extension.to_str()) {
            _ if from.is_dir() => copy_without_batches(&from, &to),
            Some("log" | "index" | "timeindex") => fs::write(to, b"").expect("room"),
            Some("tmp") => {}
            _ => drop(fs::copy(from, to).expect("room")),
        }
    }
}

#[test]
fn batches_with_gaps_come_back_from_the_journal() {
    const BASES: [u64; 3] = [7, 20, 500];
    let directory = tempfile::tempdir().expect("a temporary directory");
    let first = directory.path().join("first");
    let second = directory.path().join("second");
    let options = |path: &Path| {
        let mut options = EngineOptions::new(path, EngineKind::PlainFile);
        options.journals.mode = JournalMode::Always;
        options.journals.bytes = ByteCount(1 << 20);
        options.write_behind = Some(WriteBehind::new(ByteCount(8 << 20)));
        options
    };
    let run = runtime::run(RuntimeKind::Tokio, async move {
        let engine = Engine::open_directory(options(&first)).expect("a directory");
        let replica = within("creating", engine.create_replica(device())).await.expect("made");
        for base in BASES {
            store(&replica, base).await.expect("it serves");
        }
        copy_without_batches(&first, &second);
        let engine = Engine::open_directory(options(&second)).expect("a directory");
        let (replica, _) = engine.open_replica(device(), KILLED, Offset(22)).expect("it opens");
        assert_eq!(replica.cursors().high_watermark, Offset(22));
        replica.follow_high_watermark(Offset(502));
        let read = replica.read(Offset(0), ByteCount(1 << 20)).await.expect("it serves");
        assert_eq!(read, bytes_of(&BASES.map(|base| stamped(base, 1, 2))).concat());
    });
    run.expect("a runtime");
}

/// For segments of 4,000 bytes: a transaction in the first, its marker at the end of the second,
/// which begins at offset 2, and a third.
fn transaction_across_segments() -> Vec<RecordBatch> {
    let spec = spec_of(config(Durability::PageCache));
    let mut leader = Store::create(SimDisk::new(SimOptions::default()), spec);
    let producer_id = ProducerId(2);
    let epoch = ProducerEpoch(0);
    let builder = BatchBuilder::new(Codec::None);
    let mut builder = builder.with_producer(producer_id, epoch, Sequence(0)).transactional();
    builder.push(&NewRecord::value(START, b"in a transaction"));
    leader.log.append(builder.build(), AppendOrigin::Verified, START).expect("it is valid");
    leader.append(batch(1, 3_000, START));
    leader.append(batch(1, 3_000, START));
    let marker =
        Marker { producer_id, epoch, raises_epoch: false, coordinator_epoch: 5, commits: true };
    leader.log.append_marker(&marker, START).expect("its transaction is open");
    leader.append(batch(1, 3_000, START));
    leader.settle();
    leader.batches_from(Offset(0))
}

fn flip_bit_near_end(file: &Path) {
    let mut bytes = fs::read(file).expect("it is there");
    let at = bytes.len() - 2;
    bytes[at] ^= 1;
    fs::write(file, bytes).expect("room");
}

#[test]
fn the_end_of_a_transaction_whose_marker_is_damaged_is_not_guessed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = |path: &Path| EngineOptions::new(path, EngineKind::PlainFile);
    let path = directory.path().to_owned();
    let small = || spec(0, config(Durability::Device));
    let run = runtime::run(RuntimeKind::Tokio, async move {
        let engine = Engine::start(options(&path)).expect("a directory");
        let replica = within("creating", engine.create_replica(small())).await.expect("made");
        let end = replica.append_replicated(transaction_across_segments()).expect("it follows");
        within("an append", replica.wait_until_stored(end)).await.expect("it serves");
        replica.follow_high_watermark(end);
        let second = SegmentFile::new(Offset(2), FileKind::Log).to_string();
        let second = replica.directory().join(second);
        assert!(within("closing", engine.close()).await.is_empty());
        drop((replica, engine));
        flip_bit_near_end(&second);

        let engine = Engine::start(options(&path)).expect("a directory");
        let (replica, _) = engine.open_replica(small(), CLEAN, end).expect("it opens");
        let read = || within("a read", replica.read(Offset(0), ByteCount(1)));
        read().await.expect("the first segment is sound");
        let stable = replica.locate_stable((Offset(0), end), ByteCount(1), true);
        assert!(within("a committed read", stable).await.is_err());
        assert!(read().await.is_err(), "a damaged replica serves nobody");
        let kept = fs::read_to_string(second.with_file_name("lost.jsonl")).expect("it is noted");
        assert!(kept.contains("damaged"), "{kept}");
    });
    run.expect("a runtime");
}
