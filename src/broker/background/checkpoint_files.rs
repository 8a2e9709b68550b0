//! Writes Kafka's checkpoint files from the reports of all shards.

use tokio::sync::oneshot;

use crate::broker::files::directory::{DirectoryError, PartitionReport};
use crate::broker::state::Shared;
use crate::broker::state::commands::ShardCommand;
use crate::shard::Mailbox;

/// Writes where all partitions stand; `None` when a shard has stopped, since a file without its
/// partitions would make them recover from the start.
pub fn write(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
) -> Option<Result<(), DirectoryError>> {
    let _alone = shared.root.checkpointing.lock();
    let mut all = Vec::new();
    for shard in shards {
        let (answer, answered) = oneshot::channel();
        shard.send_blocking(ShardCommand::Report { answer }).ok()?;
        all.extend(answered.blocking_recv().ok()?);
    }
    all.sort_by(|one: &PartitionReport, other| one.key.cmp(&other.key));
    Some(shared.root.write_checkpoints(&all))
}
