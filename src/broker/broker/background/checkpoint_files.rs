//! Writes Kafka's checkpoint files from the reports of all shards.

use tokio::sync::oneshot;

use crate::broker::files::checkpoints::Compared;
use crate::broker::files::directory::{DirectoryError, PartitionReport};
use crate::broker::state::Shared;
use crate::broker::state::commands::ShardCommand;
use crate::disk::DiskError;
use crate::disk::reserve::Need;
use crate::shard::Mailbox;
use crate::sorting::DynSort;

/// The way to tell whether the checkpoint files need a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Check {
    /// The files are read, so that one which was damaged or removed is repaired.
    Files,
    /// The reports are compared with those of the last write.
    Reports(Compared),
}

/// Writes the offsets of all partitions. Writes nothing and returns `None` if a shard has stopped,
/// because files without that shard's partitions would make them recover from their beginning.
pub fn write(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
) -> Option<Result<(), DirectoryError>> {
    update(shared, shards, Check::Files)
}

/// Like [`write()`], but may leave the files unread.
pub(super) fn update(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
    check: Check,
) -> Option<Result<(), DirectoryError>> {
    let log_dir = shared.log_dir();
    let _checkpointing = log_dir.root.checkpointing.lock();
    log_dir.startup_state().checkpoints.covering_cuts(|| write_reports(shared, shards, check))
}

fn write_reports(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
    check: Check,
) -> Option<Result<(), DirectoryError>> {
    let mut reports: Vec<PartitionReport> = Vec::new();
    for shard in shards {
        let (response, receiver) = oneshot::channel();
        shard.send_blocking(ShardCommand::Report { response }).ok()?;
        let shard_reports = receiver.blocking_recv().ok()?;
        reports.extend(shard_reports);
    }
    reports.dyn_sort_by(|left, right| left.key.cmp(&right.key));

    let root = &shared.log_dir().root;
    if let Check::Reports(compared) = check
        && root.has_checkpoints_of(&reports, compared)
    {
        return Some(Ok(()));
    }
    Some(root.write_checkpoints(&reports))
}

/// Writes the checkpoint files for a client that waits, with space from the reserve if needed.
/// DeleteRecords must be able to free a full disk.
pub fn write_with_reserve(
    shared: &Shared,
    shards: &[Mailbox<ShardCommand>],
) -> Option<Result<(), DirectoryError>> {
    let log_dir = shared.log_dir();
    let mut loan = log_dir.reserve.loan(Need::Freeing, "the checkpoint files");
    loop {
        let result = write(shared, shards)?;
        let lacks_space = match &result {
            // The failed write of a folder's copy returns no error, so the disk is asked.
            Ok(()) => log_dir.root.copies.has_failed_write() && log_dir.reserve.look(),
            Err(error) => error.disk_error() == Some(DiskError::NoSpace),
        };
        if !lacks_space {
            return Some(result);
        }
        let has_borrowed = loan.extend();
        if !has_borrowed {
            return Some(result);
        }
    }
}
