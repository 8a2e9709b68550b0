//! Carries out the follower's tasks on the partitions.

use std::rc::Rc;

use super::reports::report_all;
use super::{Driver, keeping, remote};
use crate::broker::control::roles;
use crate::broker::files::truncated::NotKept;
use crate::internals::PartitionInternals;
use crate::internals::shell::shell_word;
use crate::log::{AppendError, ReplicateError};
use crate::logger;
use crate::replica::follower::{Action, Append, Key, Task, Ticket};
use crate::shard::{Partition, TruncateError, runtime};
use crate::units::{ByteCount, Offset};

/// The reason why a task has failed.
#[derive(Debug, thiserror::Error)]
enum TaskError {
    #[error("it is closed")]
    Closed,
    #[error(transparent)]
    Refused(#[from] ReplicateError),
    #[error("{}", .0.replica_message())]
    NotStored(AppendError),
    #[error(transparent)]
    Truncate(#[from] TruncateError),
    #[error(transparent)]
    RestartFromBucket(Box<remote::AttemptError>),
    #[error(
        "its leader lacks the committed records from offset {to} to {high_watermark}, and it \
         stays offline until it can keep a copy of them: {cause}. To lose them instead, stop \
         this broker and remove the folder {name}"
    )]
    CommittedNotKept { name: String, to: Offset, high_watermark: Offset, cause: NotKept },
}

/// Starts all tasks that the follower has queued. It does not wait for them, so all appends of a
/// response happen in one turn of the shard's loop, and share one journal record.
pub(super) fn start_all(driver: &Rc<Driver>) {
    let next_task = || driver.follower.borrow_mut().pop_task();
    while let Some(task) = next_task() {
        start(driver, task);
    }
    report_all(driver);
}

fn start(driver: &Rc<Driver>, Task { ticket, action }: Task) {
    let key = ticket.key;
    let (topic, number) = key;
    let Some(partition) = driver.broker.open_partition(topic, number) else {
        end_task(driver, ticket, Err(TaskError::Closed));
        return;
    };
    match action {
        // This is a replica of the share state topic, and its leader has advanced the log start.
        Action::Append(append)
            if append.restart_at.is_none()
                && partition.cursors().log_start < append.log_start
                && driver.is_share_state(key) =>
        {
            spawn(driver, ticket, store_and_prune(driver, partition, append));
        }
        Action::Append(append) if append.batches.is_empty() => {
            partition.follow_high_watermark(append.high_watermark);
            partition.follow_log_start(append.log_start);
            end_task(driver, ticket, Ok(()));
        }
        Action::Append(append) if append.restart_at.is_none() => {
            spawn(driver, ticket, store(driver, partition, append));
        }
        action => {
            let task_driver = driver.clone();
            let work = async move { truncate(&task_driver, key, partition, action).await };
            spawn(driver, ticket, work);
        }
    }
}

/// Appends the batches at once. The returned future waits until they are stored.
fn store(
    driver: &Driver,
    partition: Partition,
    append: Append,
) -> impl Future<Output = Result<(), TaskError>> + use<> {
    let Append { batches, high_watermark, log_start, throttled_bytes, .. } = append;
    if ByteCount(0) < throttled_bytes {
        driver.membership.throttle().record(throttled_bytes, driver.now());
    }
    let appended = match partition.append_replicated(batches) {
        Ok(end) => {
            partition.follow_high_watermark(high_watermark);
            partition.follow_log_start(log_start);
            Ok(partition.wait_until_stored(end))
        }
        Err(error) => Err(error),
    };
    async move {
        let stored = appended?;
        stored.await.map_err(TaskError::NotStored)?;
        // The log start is set again. It cannot pass the high watermark, so a log start inside
        // these batches could not take effect earlier.
        partition.follow_log_start(log_start);
        Ok(())
    }
}

/// Appends to a replica of the share state topic, and then advances its log start.
///
/// Share state needs the snapshots that the leader wrote before it moved its log start. A replica
/// keeps the earlier records until those snapshots are durable here, because it may become leader.
fn store_and_prune(
    driver: &Driver,
    partition: Partition,
    append: Append,
) -> impl Future<Output = Result<(), TaskError>> + use<> {
    let Append { high_watermark, log_start, is_caught_up, .. } = append;
    let stored = if append.batches.is_empty() {
        partition.follow_high_watermark(high_watermark);
        None
    } else {
        let without_log_start = Append { log_start: Offset(0), ..append };
        Some(store(driver, partition.clone(), without_log_start))
    };
    async move {
        if let Some(stored) = stored {
            stored.await?;
        }
        if is_caught_up && partition.sync_stored().await {
            partition.follow_log_start(log_start);
        }
        Ok(())
    }
}

/// Carries out an action that truncates the log, or restarts it at another offset.
async fn truncate(
    driver: &Driver,
    key: Key,
    partition: Partition,
    action: Action,
) -> Result<(), TaskError> {
    let before = partition.cursors();
    if let Action::Truncate(to) | Action::Restart(to) = action
        && to.max(before.log_start) < before.high_watermark
    {
        return truncate_committed(driver, key, &partition, to).await;
    }

    let new_end = match action {
        Action::Truncate(to) => partition.truncate_to(to).await?,
        Action::Restart(at) => partition.restart_at(at).await?,
        Action::RestartFromBucket(leader_epoch) => {
            let attempt = remote::Attempt { driver, key, partition: &partition, leader_epoch };
            let outcome = Box::pin(attempt.run()).await;
            return outcome.map_err(|error| TaskError::RestartFromBucket(Box::new(error)));
        }
        Action::Append(append) => {
            partition.restart_at(append.restart_at.unwrap_or(before.next)).await?;
            return store(driver, partition, append).await;
        }
    };

    let old_end = before.next;
    if new_end < old_end {
        let name = driver.broker.partition_name(key);
        driver.broker.replication.count_truncation(false);
        logger::info!("truncated {name} from offset {old_end} to {new_end} to match its leader");
    } else if old_end < new_end {
        let name = driver.broker.partition_name(key);
        logger::info!("{name} begins anew at offset {new_end}, where its leader's log starts");
    }
    Ok(())
}

/// Truncates below the high watermark, but only once the batches are copied to a file. Until then
/// the replica is offline, and each fetch makes its leader ask for the truncation again.
async fn truncate_committed(
    driver: &Driver,
    key: Key,
    partition: &Partition,
    to: Offset,
) -> Result<(), TaskError> {
    let name = driver.broker.partition_name(key);
    let before = partition.cursors();
    let from = before.next;
    let high_watermark = before.high_watermark;
    let copy_path = match keeping::keep(driver, key, partition, to).await {
        Ok(path) => path,
        Err(cause) => {
            let (topic, number) = key;
            if driver.broker.open_partition(topic, number).is_some() {
                driver.broker.note_refilling(key, true);
            }
            return Err(TaskError::CommittedNotKept { name, to, high_watermark, cause });
        }
    };

    let local_start = partition.cell().log().local_start();
    let evicted_note = if to.max(before.log_start) < local_start {
        format!("; those before offset {local_start} are only in the bucket, until they expire")
    } else {
        String::new()
    };
    if to < before.log_start {
        partition.restart_at(to).await?;
    } else {
        partition.truncate_committed(to).await?;
    }
    driver.broker.replication.count_truncation(true);
    logger::error!(
        "truncated {name} from offset {from} to {to}, below the high watermark {high_watermark}: \
         its leader lacks committed records, as after an unclean election. They are kept in a \
         file, which `uringlog dump {} --print-data-log` reads{evicted_note}",
        shell_word(&copy_path.to_string_lossy())
    );
    Ok(())
}

fn spawn(
    driver: &Rc<Driver>,
    ticket: Ticket,
    work: impl Future<Output = Result<(), TaskError>> + 'static,
) {
    let driver = driver.clone();
    runtime::spawn(async move {
        let outcome = work.await;
        end_task(&driver, ticket, outcome);
        report_all(&driver);
    });
}

/// Reports a task's outcome to the follower. A replica that was elected meanwhile may lead now.
fn end_task(driver: &Driver, ticket: Ticket, outcome: Result<(), TaskError>) {
    let outcome = outcome.map_err(|error| error.to_string());
    let follower = &driver.follower;
    let links = &driver.links;
    let now = driver.now();
    let is_elected = follower.borrow_mut().end_task(ticket, outcome, &mut links.borrow_mut(), now);
    if is_elected {
        roles::update(&driver.broker, [ticket.key]);
    }
}
