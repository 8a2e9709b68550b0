//! Writes Kafka's checkpoint files from the reports of all shards.

use tokio::sync::oneshot;

use crate::broker::files::directory::{DirectoryError, PartitionReport};
use crate::broker::state::Shared;
use crate::broker::state::commands::ShardCommand;
use crate::disk::DiskError;
use crate::disk::reserve::Need;
use crate::shard::Mailbox;
use crate::sorting::DynSort;

/// Whether files that already hold the reports are written again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rewrite {
    /// The write also repairs a file that was damaged or removed.
    Always,
    /// An idle server saves the write and its syncs.
    IfChanged,
}

/// Writes where all partitions stand; `None` when a shard has stopped, since a file without its
/// partitions would make them recover from the start.
pub fn write(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
) -> Option<Result<(), DirectoryError>> {
    update(shared, shards, Rewrite::Always)
}

pub(super) fn update(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
    rewrite: Rewrite,
) -> Option<Result<(), DirectoryError>> {
    let log_dir = shared.log_dir();
    let _alone = log_dir.root.checkpointing.lock();
    log_dir.startup_state().checkpoints.covering_cuts(|| write_reports(shared, shards, rewrite))
}

fn write_reports(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
    rewrite: Rewrite,
) -> Option<Result<(), DirectoryError>> {
    let mut all = Vec::new();
    for shard in shards {
        let (response, answered) = oneshot::channel();
        shard.send_blocking(ShardCommand::Report { response }).ok()?;
        all.extend(answered.blocking_recv().ok()?);
    }
    all.dyn_sort_by(|one: &PartitionReport, other| one.key.cmp(&other.key));
    let root = &shared.log_dir().root;
    if rewrite == Rewrite::IfChanged && root.has_checkpoints_of(&all) {
        return Some(Ok(()));
    }
    Some(root.write_checkpoints(&all))
}

/// Writes the checkpoint files for a client that waits, with space from the reserve if needed.
/// DeleteRecords must be able to free a full disk.
pub fn write_with_reserve(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
) -> Option<Result<(), DirectoryError>> {
    let mut loan = shared.log_dir().reserve.loan(Need::Serving, "the checkpoint files");
    loop {
        let written = write(shared, shards)?;
        let lacks_space = match &written {
            Ok(()) => {
                shared.log_dir().root.copies.has_failed_write() && shared.log_dir().reserve.look()
            }
            Err(error) => error.disk_error() == Some(DiskError::NoSpace),
        };
        if !(lacks_space && loan.extend()) {
            return Some(written);
        }
    }
}
