//! A truncation on a shard, while readers hold what it cuts.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use rustix::fs::{Advice, fadvise};
use tokio::task::{spawn_local, yield_now};
use uringlog::disk::faults::FaultHook;
use uringlog::log::{Durability, LogConfig, LogState, ReplicateError};
use uringlog::ring::RingOptions;
use uringlog::shard::journals::JournalMode;
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::shard::{
    Engine, EngineKind, EngineOptions, Partition, ReadSlice, TruncateError, WriteBehind,
};
use uringlog::units::{ByteCount, Offset};
use uringlog_engine::internals::{EngineInternals, FirstPass, ReadPolicy};

use super::{bytes_of, stamped};
use crate::engine::{spec, within, woken};
use crate::refusal::runnable;

pub const ALL: ByteCount = ByteCount(1 << 20);
const EIO: i32 = 5;

/// Runs a test on both engines, with a journal, a write cache, and room for so many files.
pub fn on_engines(files_max: u32, test: impl AsyncFn(Engine, FaultHook) + Copy + 'static) {
    for kind in runnable([EngineKind::Ring, EngineKind::PlainFile]) {
        let directory = tempfile::tempdir().expect("a directory");
        let faults = FaultHook::new();
        let mut options = EngineOptions::new(directory.path(), kind);
        options.journals.mode = JournalMode::Always;
        options.journals.bytes = ALL;
        options.write_behind = Some(WriteBehind::new(ByteCount(8 << 20)));
        options.ring = RingOptions { files_max, ..RingOptions::default() };
        options.files_max = usize::try_from(files_max).expect("small");
        options.faults = Some(faults.clone());
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let engine = Engine::open_directory(options).expect("io_uring");
            within("the test", test(engine, faults)).await;
        });
        run.expect("a runtime");
    }
}

/// A replica with offsets 0 to 7 in four batches, committed up to `high_watermark`.
pub async fn filled(engine: &Engine, number: u32, high_watermark: u64) -> Partition {
    let spec = spec(number, LogConfig::defaults(Durability::Device));
    let replica = engine.create_replica(spec).await.expect("it is made");
    follow(&replica, 1, &[0, 2, 4, 6]).await;
    replica.follow_high_watermark(Offset(high_watermark));
    replica
}

pub async fn follow(replica: &Partition, epoch: i32, bases: &[u64]) {
    let batches = bases.iter().map(|base| stamped(*base, epoch, 2)).collect();
    let end = replica.append_replicated(batches).expect("they follow");
    replica.wait_until_stored(end).await.expect("it serves");
}

/// Another leader's batches take the offsets and positions from 2 on, also in the file.
async fn diverge(replica: &Partition) {
    assert_eq!(woken("a cut", cut(replica, 3)).await, Ok(Offset(2)));
    replica.write_through();
    follow(replica, 2, &[2, 4, 6]).await;
    replica.follow_high_watermark(Offset(8));
}

fn cut(
    replica: &Partition,
    offset: u64,
) -> impl Future<Output = Result<Offset, TruncateError>> + use<> {
    let replica = replica.clone();
    async move { replica.truncate_to(Offset(offset)).await }
}

fn with_epochs(epochs: &[i32]) -> Vec<u8> {
    let batches = (0..).step_by(2).zip(epochs).map(|(base, epoch)| stamped(base, *epoch, 2));
    bytes_of(&Vec::from_iter(batches)).concat()
}

async fn held(replica: &Partition) -> ReadSlice {
    replica.locate(Offset(0), ALL, true).await.expect("it serves").expect("it has records")
}

fn segment(replica: &Partition) -> PathBuf {
    replica.directory().join("00000000000000000000.log")
}

#[test]
fn a_cut_above_the_high_watermark_is_made_in_place() {
    on_engines(64, async |engine, _| {
        let replica = filled(&engine, 0, 2).await;
        let slice = held(&replica).await;
        let file = File::open(segment(&replica)).expect("a file");
        diverge(&replica).await;
        assert_eq!(slice.bytes().await.expect("it is open"), with_epochs(&[1]));
        let inode = fs::metadata(segment(&replica)).expect("a file").ino();
        assert_eq!(file.metadata().expect("it is open").ino(), inode);
        assert_eq!(replica.read(Offset(0), ALL).await, Ok(with_epochs(&[1, 2, 2, 2]).into()));
        assert_eq!(engine.close().await, []);
    });
}

/// The socket has the file's own page, whose end a cut in place would zero.
#[test]
fn a_slice_and_a_socket_keep_their_bytes_when_those_are_cut() {
    on_engines(64, async |engine, _| {
        let replica = filled(&engine, 0, 8).await;
        let old = with_epochs(&[1, 1, 1, 1]);
        let slice = held(&replica).await;
        while fs::read(segment(&replica)).expect("a file") != old {
            yield_now().await;
        }
        let (sender, mut receiver) = UnixStream::pair().expect("sockets");
        let file = File::open(segment(&replica)).expect("a file");
        assert_eq!(rustix::fs::sendfile(&sender, file, None, old.len()), Ok(old.len()));
        drop(sender);
        diverge(&replica).await;
        assert_eq!(slice.bytes().await.expect("it is open"), old);
        let mut received = Vec::new();
        receiver.read_to_end(&mut received).expect("it was sent");
        assert_eq!(received, old);
        assert_eq!(replica.read(Offset(0), ALL).await, Ok(with_epochs(&[1, 2, 2, 2]).into()));
    });
}

#[test]
fn a_slice_whose_file_is_closed_for_room_does_not_open_the_new_one() {
    on_engines(6, async |engine, _| {
        let replica = filled(&engine, 0, 8).await;
        let slice = held(&replica).await;
        diverge(&replica).await;
        for number in 1..4 {
            filled(&engine, number, 8).await;
        }
        assert!(slice.bytes().await.ok().is_none_or(|bytes| bytes == with_epochs(&[1, 1, 1, 1])));
    });
}

#[test]
fn a_direct_read_gets_no_bytes_of_the_other_side_of_a_cut() {
    on_engines(64, async |engine, _| {
        engine
            .set_read_policy(ReadPolicy { first_pass: FirstPass::Direct, ..ReadPolicy::default() });
        let spec = spec(0, LogConfig::defaults(Durability::Device));
        let replica = engine.create_replica(spec).await.expect("it is made");
        replica.write_through();
        follow(&replica, 1, &[0, 2, 4, 6]).await;
        replica.follow_high_watermark(Offset(8));
        evict(&replica);
        let sending = held(&replica).await;
        let mut stalled = held(&replica).await;
        assert!(sending.has_buffers() && stalled.has_buffers());
        stalled.give_up_buffers();

        diverge(&replica).await;
        evict(&replica);
        assert_eq!(replica.read(Offset(0), ALL).await, Ok(with_epochs(&[1, 2, 2, 2]).into()));
        assert_eq!(sending.bytes().await.expect("it has buffers"), with_epochs(&[1, 1, 1, 1]));
        drop(sending);
        assert!(stalled.bytes().await.is_err());
    });
}

fn evict(replica: &Partition) {
    let file = File::open(segment(replica)).expect("a file");
    file.sync_all().expect("it is ours");
    fadvise(&file, 0, None, Advice::DontNeed).expect("advice");
}

#[test]
fn reads_wait_for_a_truncation_and_appends_are_refused() {
    on_engines(64, async |engine, _| {
        let replica = filled(&engine, 0, 8).await;
        let append = || replica.append_replicated(Vec::new());
        let cutting = spawn_local(cut(&replica, 4));
        while append() != Err(ReplicateError::Truncating) {
            yield_now().await;
        }
        // It is carried out all the same.
        cutting.abort();
        let reader = replica.clone();
        let read = woken("a read", async move { reader.read(Offset(0), ALL).await });
        assert_eq!(read.await, Ok(with_epochs(&[1, 1]).into()));
        assert_eq!(append(), Ok(Offset(4)));
    });
}

#[test]
fn a_cut_of_nothing_syncs_nothing_and_a_failed_one_takes_the_partition_offline() {
    on_engines(64, async |engine, faults| {
        let replica = filled(&engine, 0, 2).await;
        // Afterwards the files have everything, so that the next sync is one of the cut.
        assert_eq!(cut(&replica, 6).await, Ok(Offset(6)));
        faults.fail_sync(1, EIO);
        assert_eq!(cut(&replica, 6).await, Ok(Offset(6)));
        assert!(matches!(cut(&replica, 4).await, Err(TruncateError::Failed(_))));
        assert!(matches!(replica.state(), LogState::Offline(_)));
        assert!(matches!(cut(&replica, 4).await, Err(TruncateError::NotServing(_))));
        assert!(replica.read(Offset(0), ALL).await.is_err());
    });
}

#[test]
fn a_stop_waits_for_a_cut() {
    on_engines(64, async |engine, _| {
        let replica = filled(&engine, 0, 2).await;
        assert_eq!(cut(&replica, 6).await, Ok(Offset(6)));
        let cutting = spawn_local(cut(&replica, 4));
        while replica.append_replicated(Vec::new()).is_ok() {
            yield_now().await;
        }
        assert_eq!(engine.close().await, []);
        drop(cutting.await.expect("it doesn't panic"));
        assert_eq!(fs::read(segment(&replica)).expect("a file"), with_epochs(&[1, 1]));
    });
}
