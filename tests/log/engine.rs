//! The engine on its own: many partitions of one shard, on a real ring.

use std::cell::Cell;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use uringlog::disk::Place;
use uringlog::disk::faults::FaultHook;
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::journal_count::KAFKA_GUARD_NAME;
use uringlog::format::names::TopicName;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::{Durability, LogConfig};
use uringlog::ring::RingOptions;
use uringlog::shard::journals::JournalMode;
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::shard::write_behind::{WriteBehind, check_direct_writes};
use uringlog::shard::{Engine, EngineError, EngineKind, EngineOptions, Partition, PartitionSpec};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

use crate::refusal::{lacks_io_uring, runnable};

const PARTITIONS: u32 = 6;
const ROUNDS: usize = 30;
const DEVICE: Durability = Durability::Device;
const EIO: i32 = 5;
/// Files of one partition, and one that is replaced meanwhile.
const FILES_MAX: u32 = 4;
/// Beyond it a wait is taken for one that never ends.
const PATIENCE: Duration = Duration::from_secs(60);

/// A batch of one record.
fn batch(bytes: usize) -> RecordBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    let timestamp = Timestamp(1_700_000_000_000);
    let value = vec![b'x'; bytes];
    builder.push(&NewRecord { timestamp, key: None, value: Some(&value), headers: &[] });
    builder.build()
}

pub async fn within<F: Future>(what: &str, wait: F) -> F::Output {
    // A timeout would ask once more at its end, and so hide a wake-up that never came.
    tokio::select! {
        biased;
        () = tokio::time::sleep(PATIENCE) => panic!("{what} takes for ever"),
        outcome = wait => outcome,
    }
}

/// Waits in a task of its own: the main one is polled whenever any task is woken.
pub async fn woken<F: Future<Output: 'static> + 'static>(what: &str, wait: F) -> F::Output {
    within(what, tokio::task::spawn_local(wait)).await.expect("it doesn't panic")
}

pub fn spec(number: u32, config: LogConfig) -> PartitionSpec {
    PartitionSpec {
        topic: TopicName::new("topic").expect("a legal name"),
        partition: PartitionId(number),
        topic_id: TopicId([7; 16]),
        config,
        leader_epoch: LeaderEpoch(0),
    }
}

async fn partitions(engine: &Engine) -> Vec<Partition> {
    let mut partitions = Vec::new();
    for number in 0..PARTITIONS {
        let config = LogConfig { segment_bytes: ByteCount(4_000), ..LogConfig::defaults(DEVICE) };
        let spec = spec(number, config);
        partitions.push(within("creating", engine.create(spec)).await.expect("created"));
    }
    partitions
}

/// A plan takes several chains, and each outcome may be come upon while the engine looks for
/// something else. Every one has to reach whoever waits for it: a stop once waited for ever for the
/// plan that closes a partition.
#[test]
fn every_outcome_arrives() {
    if lacks_io_uring() {
        return;
    }
    for _ in 0..ROUNDS {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let options = EngineOptions::new(directory.path(), EngineKind::Ring);
        let run = runtime::run(RuntimeKind::Uring, async move {
            let engine = Engine::start(options).expect("io_uring");
            let partitions = partitions(&engine).await;
            for partition in &partitions {
                // Several segments, so that housekeeping is under way when the stop comes.
                for _ in 0..3 {
                    let appended = partition.append(batch(3_000)).expect("serving");
                    woken("an append", partition.wait_for_high_watermark(appended.due))
                        .await
                        .expect("serving");
                }
            }
            let failed = within("the stop", engine.close()).await;
            assert!(failed.is_empty(), "{failed:?}");
        });
        run.expect("a runtime");
    }
}

#[test]
fn whoever_waits_for_a_sync_that_fails_is_refused() {
    for kind in runnable([EngineKind::Ring, EngineKind::PlainFile]) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let faults = FaultHook::new();
        let options = EngineOptions {
            faults: Some(faults.clone()),
            ..EngineOptions::new(directory.path(), kind)
        };
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let engine = Engine::start(options).expect("io_uring");
            let partition = partitions(&engine).await.remove(0);
            faults.fail_sync(1, EIO);
            let appended = partition.append(batch(10)).expect("serving");
            assert!(
                woken("the refusal", partition.wait_for_high_watermark(appended.due))
                    .await
                    .is_err()
            );
        });
        run.expect("a runtime");
    }
}

/// A creation that fails half-way is tried again by clients; each try once kept the files that it
/// had opened.
#[test]
fn a_failed_creation_keeps_no_file_open() {
    for kind in runnable([EngineKind::Ring, EngineKind::PlainFile]) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let faults = FaultHook::new();
        let ring = RingOptions { files_max: FILES_MAX, ..RingOptions::default() };
        let options = EngineOptions {
            files_max: usize::try_from(FILES_MAX).expect("small"),
            ring,
            faults: Some(faults.clone()),
            ..EngineOptions::new(directory.path(), kind)
        };
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let engine = Engine::start(options).expect("io_uring");
            let spec = || PartitionSpec::new(TopicName::new("topic").expect("a name"), DEVICE);
            // Each sync of the plan in turn, those of the directories included.
            let mut failures = 0;
            loop {
                faults.fail_sync(failures + 1, EIO);
                match within("creating", engine.create(spec())).await {
                    Ok(_) => break,
                    Err(error) => assert!(error.to_string().contains("(errno 5)"), "{error}"),
                }
                let open = std::fs::read_dir("/proc/self/fd").expect("Linux has it").flatten();
                let mut open = open.filter_map(|entry| entry.path().read_link().ok());
                assert_eq!(open.find(|path| path.starts_with(directory.path())), None);
                failures += 1;
            }
            assert_eq!(failures, 3, "{kind:?}: three files are synced");
            assert_eq!(engine.partitions().len(), 1);
            // The fault that is still set hits the stop.
            assert_eq!(within("the stop", engine.close()).await.len(), 1);
            let late = engine.create(spec()).await.map(|_| ());
            assert!(matches!(late, Err(EngineError::Stopped)), "nobody would close it");
        });
        run.expect("a runtime");
    }
}

#[test]
fn no_partition_is_made_over_records() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(directory.path().join("topic-0")).expect("it is ours");
    std::fs::write(directory.path().join(format!("topic-0/{:020}.log", 0)), "x").expect("ours");
    let run = runtime::run(RuntimeKind::Tokio, async {
        let engine = Engine::start(EngineOptions::new(directory.path(), EngineKind::PlainFile));
        let spec = PartitionSpec::new(TopicName::new("topic").expect("a name"), DEVICE);
        engine.expect("it starts").create(spec).await.map(drop)
    });
    assert!(matches!(run, Ok(Err(EngineError::Directory { .. }))));
}

/// A reader that gave up while a segment was loaded once took the outcome with it, and every later
/// reader of the segment waited for ever.
#[test]
fn a_read_that_is_given_up_stops_no_other() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = || PartitionSpec {
        config: LogConfig {
            segment_bytes: ByteCount(4_000),
            ..LogConfig::defaults(Durability::PageCache)
        },
        ..PartitionSpec::new(TopicName::new("topic").expect("a name"), DEVICE)
    };
    let run = runtime::run(RuntimeKind::Uring, async {
        let options = || EngineOptions::new(directory.path(), EngineKind::Ring);
        let engine = Engine::start(options()).expect("io_uring");
        let partition = engine.open_or_create(spec()).await.expect("created");
        for _ in 0..3 {
            let appended = partition.append(batch(3_000)).expect("serving");
            within("an append", partition.wait_for_high_watermark(appended.due))
                .await
                .expect("serving");
        }
        assert!(within("the stop", engine.close()).await.is_empty());
        // Opened anew, nothing of the sealed segments is in memory.
        let engine = Engine::start(options()).expect("io_uring");
        let partition = engine.open_or_create(spec()).await.expect("opened");
        for offset in [0, 1] {
            let mut given_up = Box::pin(partition.read(Offset(offset), ByteCount(1)));
            let mut context = Context::from_waker(Waker::noop());
            assert!(given_up.as_mut().poll(&mut context).is_pending());
            drop(given_up);
            let read = within("a read", partition.read(Offset(offset), ByteCount(1))).await;
            assert!(3_000 < read.expect("readable").len());
        }
        assert!(within("the stop", engine.close()).await.is_empty());
    });
    run.expect("a runtime");
}

/// Begins something, and gives it up before its end.
fn give_up(what: &str, begun: impl Future) {
    let mut begun = Box::pin(begun);
    let mut context = Context::from_waker(Waker::noop());
    assert!(begun.as_mut().poll(&mut context).is_pending(), "{what} was over at once");
}

/// Ctrl-C during a creation once left a log whose plan nobody brought to its end, and the stop
/// waited for it for ever. So did the renaming of a partition that is deleted.
///
/// Pitfall H5: a dropped future frees a buffer that the kernel still uses.
#[test]
fn what_is_given_up_is_carried_out_and_the_engine_stops() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = EngineOptions::new(directory.path(), EngineKind::Ring);
    let run = runtime::run(RuntimeKind::Uring, async {
        let engine = Engine::start(options).expect("io_uring");
        let spec = |number| PartitionSpec {
            partition: PartitionId(number),
            ..PartitionSpec::new(TopicName::new("topic").expect("a name"), DEVICE)
        };
        let retired = within("creating", engine.create(spec(0))).await.expect("created");
        let place = Place { directory: directory.path().into(), name: "renamed".into() };
        give_up("a renaming", retired.retire(place));
        give_up("a creation", engine.create(spec(1)));
        let failed = within("the stop", engine.close()).await;
        assert!(failed.is_empty(), "{failed:?}");
    });
    run.expect("a runtime");
    let is_there = |name: &str| directory.path().join(name).is_dir();
    assert_eq!(
        [is_there("topic-0"), is_there("renamed"), is_there("topic-1")],
        [false, true, true]
    );
}

/// The closing plan still has to sync the file that the reader had kept open.
#[test]
fn a_reader_that_ends_during_a_stop_does_not_close_its_file_too_early() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let hook = FaultHook::new();
    let mut options = EngineOptions::new(directory.path(), EngineKind::Ring);
    options.faults = Some(hook.clone());
    let unclosed = runtime::run(RuntimeKind::Tokio, async {
        let engine = Engine::start(options).expect("it starts");
        let spec = PartitionSpec::new(TopicName::new("t").expect("legal"), Durability::Device);
        let partition = engine.create(spec).await.expect("it is made");
        partition.append_record(None, b"value").await.expect("it is stored");
        let slice = partition.locate(Offset(0), ByteCount(1 << 20), true).await;
        let slice = slice.expect("it is readable").expect("a record");
        hook.stall_syncs();
        let reader = async {
            while hook.syncs_waiting() == 0 {
                tokio::task::yield_now().await;
            }
            drop(slice);
            hook.release_syncs();
        };
        tokio::join!(engine.close(), reader).0
    });
    assert_eq!(unclosed.expect("a runtime"), []);
}

/// No read of a warm file waits, so a search that reads many would have the shard to itself.
#[test]
fn other_tasks_run_during_a_long_search_of_cached_batches() {
    if lacks_io_uring() {
        return;
    }
    const BATCHES: u64 = 1_000;
    for kind in [EngineKind::Ring, EngineKind::PlainFile] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Uring, async {
            let engine = Engine::start(EngineOptions::new(directory.path(), kind)).expect("one");
            let defaults = LogConfig::defaults(Durability::PageCache);
            let config = LogConfig { index_interval_bytes: ByteCount(1 << 30), ..defaults };
            let partition = within("creating", engine.create(spec(0, config))).await.expect("made");
            // Each header takes a read of its own.
            for _ in 0..BATCHES {
                let appended = partition.append(batch(9_000)).expect("serving");
                within("an append", partition.wait_for_high_watermark(appended.due))
                    .await
                    .expect("serving");
            }
            let turns = Rc::new(Cell::new(0));
            let counted = turns.clone();
            let other = tokio::task::spawn_local(async move {
                loop {
                    counted.update(|count| count + 1);
                    runtime::yield_to_reactor().await;
                }
            });
            let found = partition.locate(Offset(BATCHES / 2), ByteCount(1), true).await;
            assert!(found.expect("readable").is_some());
            assert!(0 < turns.get(), "{kind:?}");
            other.abort();
        });
        run.expect("a runtime");
    }
}

/// The library's files are complete at each acknowledgement unless it asks for write-behind, and
/// either way once it has closed the directory.
#[test]
fn write_behind_is_an_option() {
    if lacks_io_uring() {
        return;
    }
    for write_behind in [None, Some(WriteBehind::new(ByteCount(8 << 20)))] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let guard = directory.path().join(KAFKA_GUARD_NAME);
        let file = directory.path().join("topic-0/00000000000000000000.log");
        let length = move || std::fs::metadata(&file).expect("a segment").len();
        let mut options = EngineOptions::new(directory.path(), EngineKind::Ring);
        options.journals.mode = JournalMode::Always;
        options.write_behind = write_behind;
        let run = runtime::run(RuntimeKind::Uring, async move {
            let engine = Engine::open_directory(options).expect("io_uring");
            let spec = spec(0, LogConfig::defaults(DEVICE));
            let partition = within("creating", engine.create(spec)).await.expect("created");
            let possible = check_direct_writes(&partition.directory().join("partition.metadata"));
            let is_behind = write_behind.is_some() && possible.is_ok();

            let appended = partition.append(batch(1_000)).expect("serving");
            let acknowledged = partition.wait_for_high_watermark(appended.due);
            woken("an append", acknowledged).await.expect("serving");
            assert!(is_behind || length() == partition.size().0);
            assert_eq!(guard.is_dir(), is_behind);
            let read = within("a read", partition.follow(Offset(0)).next()).await;
            assert_eq!(read.expect("serving").payload(), batch(1_000).payload());
            assert_eq!(engine.stats().count("cache_bytes_out") != Some(0), is_behind);

            let size = partition.size();
            assert!(within("the stop", engine.close()).await.is_empty());
            assert_eq!((length(), guard.exists()), (size.0, false));
        });
        run.expect("a runtime");
    }
}
