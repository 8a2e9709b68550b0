//! Many readers of many sealed segments, under the smallest limits on indexes and files.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use uringlog::format::batch::BatchHeader;
use uringlog::log::{Durability, LogConfig};
use uringlog::ring::RingOptions;
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::shard::{Engine, EngineKind, EngineOptions, Partition};
use uringlog::units::{ByteCount, Offset, Timestamp, u64_of, usize_of};

use crate::compaction::history::Random;
use crate::engine::{spec, within, woken};
use crate::refusal::runnable;
use crate::size::sized;
use crate::support::{START, batch};

const PARTITIONS: u32 = 4;
const BATCHES: u64 = 4_410;
const READERS: u64 = 24;
const READS: usize = 25;

fn time_of(offset: u64) -> Timestamp {
    Timestamp(START.0 + i64::try_from(offset).expect("small"))
}

/// Each batch has an index entry. So the first partition's indexes have three pages, and the other
/// partitions have more segments than there are readers.
fn segment_batches(partition: u32) -> u64 {
    if partition == 0 { 2_200 } else { 100 }
}

fn batch_bytes() -> u64 {
    batch(1, 10, START).size().0
}

fn index_faults(engine: &Engine) -> u64 {
    engine.stats().count("index_faults").expect("a counter")
}

async fn open(options: EngineOptions, count: u32) -> (Engine, Vec<Partition>) {
    let engine = Engine::start(options).expect("it starts");
    let mut partitions = Vec::new();
    for number in 0..count {
        let config = LogConfig {
            segment_bytes: ByteCount(segment_batches(number) * batch_bytes()),
            index_interval_bytes: ByteCount(0),
            retention_ms: None,
            ..LogConfig::defaults(Durability::PageCache)
        };
        let opening = engine.open_or_create(spec(number, config));
        partitions.push(within("opening", opening).await.expect("opened"));
    }
    (engine, partitions)
}

/// Writes partitions whose batches have one record each, and closes them.
async fn fill(directory: &Path, count: u32) {
    let (engine, partitions) =
        open(EngineOptions::new(directory, EngineKind::PlainFile), count).await;
    for partition in partitions {
        for offset in 0..BATCHES {
            let appended = partition.append(batch(1, 10, time_of(offset))).expect("serving");
            if offset % 100 == 0 {
                partition.wait_for_high_watermark(appended.due).await.expect("written");
            }
        }
    }
    assert!(within("the stop", engine.close()).await.is_empty());
}

/// Checks that `bytes` are the batches with these offsets.
fn check_batches(bytes: &Bytes, offsets: Range<u64>) {
    assert_eq!(u64_of(bytes.len()), (offsets.end - offsets.start) * batch_bytes(), "{offsets:?}");
    for (expected, batch) in offsets.zip(bytes.chunks(usize_of(batch_bytes()))) {
        let header = BatchHeader::decode(batch).expect("a batch");
        assert_eq!(header.base(), Some(Offset(expected)));
    }
}

/// Reads on, jumps, looks up times, gives reads up, and keeps slices like a stalled client.
async fn read_at_random(partitions: Vec<Partition>, mut random: Random) {
    let mut number = 0;
    let mut offset = BATCHES;
    let mut stalled = Vec::new();
    for _ in 0..READS {
        if offset == BATCHES || random.below(2) == 0 {
            number = u32::try_from(random.below(PARTITIONS.into())).expect("small");
            offset = random.below(BATCHES);
        }
        let partition = &partitions[usize_of(number.into())];
        let batches_max = 1 + random.below(segment_batches(number));
        let segment_end = BATCHES.min((offset + 1).next_multiple_of(segment_batches(number)));
        let expected = offset..segment_end.min(offset + batches_max);
        let bytes_max = ByteCount(batches_max * batch_bytes() + random.below(batch_bytes()));
        match random.below(6) {
            0 => {
                let found = partition.offset_for_timestamp(time_of(offset)).await;
                assert_eq!(found.expect("readable").map(|record| record.1), Some(Offset(offset)));
            }
            1 => tokio::select! {
                biased;
                _ = partition.read(Offset(offset), bytes_max) => {}
                () = tokio::task::yield_now() => {}
            },
            2 => {
                let slice = partition.locate(Offset(offset), bytes_max, true).await;
                stalled.push((slice.expect("readable").expect("batches"), expected));
            }
            _ => {
                let bytes = partition.read(Offset(offset), bytes_max).await.expect("readable");
                offset = expected.end;
                check_batches(&bytes, expected);
            }
        }
    }
    for (slice, expected) in stalled {
        check_batches(&slice.bytes().await.expect("still readable"), expected);
    }
}

#[test]
fn every_reader_finishes_under_the_smallest_limits() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    runtime::run(RuntimeKind::Tokio, fill(directory.path(), PARTITIONS)).expect("a runtime");
    for kind in runnable([EngineKind::Ring, EngineKind::PlainFile]) {
        for seed in 1..=sized(3, 30) {
            let options = EngineOptions {
                // The cache has room for no page, for one, or for a few.
                sealed_index_bytes_max: ByteCount([0, 13_000, 50_000][usize_of(seed % 3)]),
                sealed_files_max: 1,
                files_max: 4,
                ring: RingOptions { files_max: 4, ..RingOptions::default() },
                ..EngineOptions::new(directory.path(), kind)
            };
            let run = runtime::run(RuntimeKind::Tokio, async {
                let (engine, partitions) = open(options, PARTITIONS).await;
                let start = |reader| {
                    let random = Random((seed * READERS + reader) * 0x9E37_79B9);
                    tokio::task::spawn_local(read_at_random(partitions.clone(), random))
                };
                for reader in Vec::from_iter((0..READERS).map(start)) {
                    woken(&format!("{kind:?}, seed {seed}"), reader).await.expect("it is right");
                }
                assert_eq!(index_faults(&engine), 0);
                assert!(within("the stop", engine.close()).await.is_empty());
            });
            run.expect("a runtime");
        }
    }
}

#[test]
fn a_read_by_offset_depends_on_one_page_of_one_index() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let run = runtime::run(RuntimeKind::Tokio, async {
        fill(directory.path(), 1).await;
        let options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
        let (engine, partitions) = open(options, 1).await;
        let partition = &partitions[0];
        for (extension, from) in [("index", 9_000), ("timeindex", 0)] {
            let path = partition.directory().join(format!("{:020}.{extension}", 0));
            let mut bytes = std::fs::read(&path).expect("it is there");
            bytes[from..].fill(0xff);
            std::fs::write(&path, bytes).expect("it is ours");
        }

        for (offset, has_fault) in [(500, false), (1_500, true)] {
            let bytes = partition.read(Offset(offset), ByteCount(10 * batch_bytes())).await;
            check_batches(&bytes.expect("readable"), offset..offset + 10);
            assert_eq!(0 < index_faults(&engine), has_fault, "{offset}");
        }
    });
    run.expect("a runtime");
}
