//! A read lists the aborted transactions up to a bound. With too low a bound, their records show.

use uringlog::log::{AppendOrigin, Durability, LogConfig};
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::shard::{Engine, EngineKind, EngineOptions, Partition};
use uringlog::units::{ByteCount, Offset, u64_of};

use crate::checklist::fixture::{marker, transactional};
use crate::engine::{spec, within};
use crate::support::{START, batch};

const TRANSACTIONS: i64 = 10;

async fn open(options: &EngineOptions) -> (Engine, Partition) {
    let config = LogConfig {
        segment_bytes: ByteCount(4_000),
        segment_ms: u64::MAX / 4,
        index_interval_bytes: ByteCount(0),
        ..LogConfig::defaults(Durability::PageCache)
    };
    let engine = Engine::start(options.clone()).expect("plain files need nothing");
    let partition = engine.open_or_create(spec(0, config)).await.expect("opened");
    (engine, partition)
}

/// Seals a segment of aborted transactions, each with ten records and its marker.
async fn fill(options: &EngineOptions) {
    let (engine, partition) = open(options).await;
    for producer in 0..TRANSACTIONS {
        partition
            .append_guarded(transactional(producer, 0, 10), AppendOrigin::Verified)
            .expect("serving");
        partition.append_marker(&marker(producer, false)).expect("serving");
    }
    partition.append(batch(1, 3_000, START)).expect("serving");
    assert!(within("the stop", engine.close()).await.is_empty());
}

#[test]
fn no_wrong_offset_index_hides_an_aborted_transaction() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
    let run = runtime::run(RuntimeKind::Tokio, async {
        fill(&options).await;
        let folder = directory.path().join("topic-0");
        let path = folder.join(format!("{:020}.index", 0));
        let right = std::fs::read(&path).expect("it is there");
        let log = std::fs::metadata(path.with_extension("log")).expect("it is there");
        let transaction_bytes = log.len() / TRANSACTIONS.unsigned_abs();

        // All entries name offsets that are too low, and are in order nevertheless.
        let mut renumbered = right.clone();
        for (entry, number) in renumbered.chunks_mut(8).zip(1_u32..) {
            entry[..4].copy_from_slice(&number.to_be_bytes());
        }
        let flipped = (0..right.len()).step_by(5).map(|at| {
            let mut bytes = right.clone();
            bytes[at] ^= 1 << (at % 7);
            bytes
        });
        for (case, wrong) in [renumbered].into_iter().chain(flipped).enumerate() {
            let (engine, partition) = open(&options).await;
            std::fs::write(&path, wrong).expect("it is ours");
            let range = (Offset(0), partition.last_stable());
            for count in (1..TRANSACTIONS.unsigned_abs()).rev() {
                let bytes_max = ByteCount(count * transaction_bytes + u64_of(case % 2));
                let slice = partition.locate_stable(range, bytes_max, true).await;
                let slice = slice.expect("readable").expect("batches");
                assert_eq!(slice.length.0, count * transaction_bytes, "case {case}");
                let listed = u64_of(partition.aborted_in(Offset(0), &slice).len());
                assert!(count <= listed, "case {case}: {listed} of {count}");
            }
            assert!(within("the stop", engine.close()).await.is_empty());
        }
    });
    run.expect("a runtime");
}
