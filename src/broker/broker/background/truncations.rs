//! After a truncation the files at the root of the data directory still describe the old log. A
//! start would take its recovery point, high watermark, log start, cleaner offset and durable
//! points for those of the batches that replace it. So they are rewritten before the next append.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Mutex;

use crate::broker::background::checkpoint_files;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::format::journal::PartitionName;
use crate::internals::EngineInternals;
use crate::internals::RecordCut;
use crate::shard::Mailbox;

/// One shard's writes of the checkpoint files. An election cuts many partitions at once, and all
/// that wait meanwhile share the next write.
struct Recorder {
    shards: Vec<Mailbox<ShardCommand>>,
    /// How many cuts have asked for a write.
    asked: Cell<u64>,
    /// How many of them the last write has covered. Held during a write.
    covered: Mutex<u64>,
}

/// Has the shard's engine do that after each truncation.
pub fn record(broker: &Rc<BrokerShard>, shards: Vec<Mailbox<ShardCommand>>) {
    let recorder = Rc::new(Recorder { shards, asked: Cell::new(0), covered: Mutex::new(0) });
    let weak = Rc::downgrade(broker);
    let record: RecordCut = Box::new(move |name| {
        let broker = weak.upgrade();
        let recorder = recorder.clone();
        Box::pin(async move {
            let broker = broker?;
            match void_points(&broker, name).await {
                Ok(()) => recorder.write_checkpoints(&broker).await,
                Err(reason) => Some(Err(reason)),
            }
        })
    });
    broker.engine.core().truncations.record.get_or_init(|| record);
}

/// After the points that this shard has handed in before the cut.
async fn void_points(broker: &BrokerShard, name: PartitionName) -> Result<(), String> {
    let _turn = broker.checkpoint_writes.lock().await;
    let shared = broker.shared.clone();
    let void = move || shared.log_dir().startup_state().points.void(name);
    let voided = broker.engine.spawn_blocking(void).await;
    voided.map_err(|error| format!("writing durable-points: {error}"))
}

impl Recorder {
    /// `None` when a shard has stopped.
    async fn write_checkpoints(&self, broker: &BrokerShard) -> Option<Result<(), String>> {
        self.asked.set(self.asked.get() + 1);
        let own = self.asked.get();
        let mut covered = self.covered.lock().await;
        if own <= *covered {
            return Some(Ok(()));
        }
        let asked = self.asked.get();
        let shared = broker.shared.clone();
        let shards = self.shards.clone();
        let write = move || match checkpoint_files::write_with_reserve(&shared, &shards)? {
            // An old copy of a log start counts for more than the checkpoint.
            Ok(()) if shared.log_dir().root.copies.has_failed_write() => {
                Some(Err("a partition's uringlog-offsets can't be written".to_owned()))
            }
            written => Some(written.map_err(|error| error.to_string())),
        };
        let written = broker.engine.spawn_blocking(write).await?;
        Some(written.inspect(|()| *covered = asked))
    }
}
