//! Rewrites the files at the root of the data directory after a log has been truncated.
//!
//! Those files still describe the old log. A start would apply its recovery point, high watermark,
//! log start, cleaner offset and durable points to the batches that replace the truncated ones. The
//! files are therefore rewritten before the next append.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Mutex;

use crate::broker::background::checkpoint_files;
use crate::broker::files::directory::DirectoryError;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::{BrokerShard, Shared};
use crate::format::journal::PartitionName;
use crate::internals::EngineInternals;
use crate::internals::RecordCut;
use crate::log::OpenError;
use crate::shard::Mailbox;

/// One shard's writes of the checkpoint files. An election truncates many partitions at once, and
/// all truncations that wait during one write share the next.
struct Recorder {
    shards: Vec<Mailbox<ShardCommand>>,
    /// The number of truncations that have requested a write.
    request_count: Cell<u64>,
    /// The number of requests that the last successful write has covered. The lock is held during
    /// a write.
    covered_count: Mutex<u64>,
}

/// Why a truncation is not recorded in the files.
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error("writing durable-points: {0}")]
    DurablePoints(OpenError),
    #[error("a partition's uringlog-offsets can't be written")]
    OffsetCopy,
    #[error(transparent)]
    Checkpoints(DirectoryError),
}

/// Makes the shard's engine rewrite the files after each truncation.
pub fn record(broker: &Rc<BrokerShard>, shards: Vec<Mailbox<ShardCommand>>) {
    let recorder =
        Rc::new(Recorder { shards, request_count: Cell::new(0), covered_count: Mutex::new(0) });
    let weak_broker = Rc::downgrade(broker);
    let record_cut: RecordCut = Box::new(move |name| {
        let broker = weak_broker.upgrade();
        let recorder = recorder.clone();
        Box::pin(async move {
            let broker = broker?;
            let result = match void_points(&broker, name).await {
                Ok(()) => recorder.write_checkpoints(&broker).await?,
                Err(error) => Err(error),
            };
            Some(result.map_err(Into::into))
        })
    });
    broker.engine.core().truncations.record.get_or_init(|| record_cut);
}

/// Voids a partition's durable points, including those that this shard has submitted before the
/// truncation and that are still being written.
async fn void_points(broker: &BrokerShard, name: PartitionName) -> Result<(), RecordError> {
    let _write_lock = broker.checkpoint_writes.lock().await;
    let shared = broker.shared.clone();
    let void = move || shared.log_dir().startup_state().points.void(name);
    broker.engine.spawn_blocking(void).await.map_err(RecordError::DurablePoints)
}

impl Recorder {
    /// Waits for a write of the checkpoint files that begins after this call. Returns `None` if a
    /// shard has stopped.
    async fn write_checkpoints(&self, broker: &BrokerShard) -> Option<Result<(), RecordError>> {
        let request_number = self.request_count.get() + 1;
        self.request_count.set(request_number);
        let mut covered_count = self.covered_count.lock().await;
        if request_number <= *covered_count {
            return Some(Ok(()));
        }

        let requests_before_write = self.request_count.get();
        let shared = broker.shared.clone();
        let shards = self.shards.clone();
        let result = broker.engine.spawn_blocking(move || write_files(&shared, &shards)).await?;
        if result.is_ok() {
            *covered_count = requests_before_write;
        }
        Some(result)
    }
}

/// Writes the checkpoint files and the folders' copies of their offsets. Returns `None` if a shard
/// has stopped. Blocks.
fn write_files(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
) -> Option<Result<(), RecordError>> {
    if let Err(error) = checkpoint_files::write_with_reserve(shared, shards)? {
        return Some(Err(RecordError::Checkpoints(error)));
    }
    // A folder's outdated copy of its log start would override the checkpoint file.
    if shared.log_dir().root.copies.has_failed_write() {
        return Some(Err(RecordError::OffsetCopy));
    }
    Some(Ok(()))
}
