//! Rewrites the files at the root of the data directory after a log has been truncated.
//!
//! Those files still describe the old log. A start would apply its recovery point, high watermark,
//! log start and cleaner offset to the batches that replace the truncated ones. The files are
//! therefore rewritten before the next append.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Mutex;

use crate::broker::background::checkpoint_files;
use crate::broker::files::directory::DirectoryError;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::{BrokerShard, Shared};
use crate::internals::EngineInternals;
use crate::internals::RecordCut;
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
    #[error("a partition's uringlog-offsets can't be written")]
    OffsetCopy,
    #[error(transparent)]
    Checkpoints(DirectoryError),
}

/// Returns the engine's hook that rewrites the files after each truncation.
pub fn hook(broker: &Rc<BrokerShard>, shards: Vec<Mailbox<ShardCommand>>) -> RecordCut {
    let recorder =
        Rc::new(Recorder { shards, request_count: Cell::new(0), covered_count: Mutex::new(0) });
    let weak_broker = Rc::downgrade(broker);
    Box::new(move |_| {
        let broker = weak_broker.upgrade();
        let recorder = recorder.clone();
        Box::pin(async move {
            let broker = broker?;
            let result = recorder.write_checkpoints(&broker).await?;
            Some(result.map_err(Into::into))
        })
    })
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
