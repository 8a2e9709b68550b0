//! Carries out the follower's tasks on the partitions.

use std::rc::Rc;

use super::reports::report_all;
use super::{Driver, keeping, remote};
use crate::broker::control::roles;
use crate::internals::PartitionInternals;
use crate::logger;
use crate::replica::follower::{Action, Append, Key, Task, Ticket};
use crate::shard::{Partition, runtime};
use crate::units::{ByteCount, Offset};

/// Starts all that the follower has decided. It does not wait, so all appends of a response are in
/// one turn, and share one journal record.
pub(super) fn start_all(driver: &Rc<Driver>) {
    let next_task = || driver.follower.borrow_mut().pop_task();
    while let Some(task) = next_task() {
        start(driver, task);
    }
    report_all(driver);
}

fn start(driver: &Rc<Driver>, Task { ticket, action }: Task) {
    let Some(partition) = driver.broker.open_partition(ticket.key.0, ticket.key.1) else {
        return end(driver, ticket, Err("it is closed".to_owned()));
    };
    let key = ticket.key;
    match action {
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
            end(driver, ticket, Ok(()));
        }
        Action::Append(append) if append.restart_at.is_none() => {
            spawn(driver, ticket, store(driver, partition, append));
        }
        action => {
            let own = driver.clone();
            spawn(driver, ticket, async move { cut(&own, key, partition, action).await });
        }
    }
}

/// Appends now; the future waits until that is stored.
fn store(
    driver: &Driver,
    partition: Partition,
    append: Append,
) -> impl Future<Output = Result<(), String>> + use<> {
    let Append { batches, high_watermark, log_start, throttled_bytes, .. } = append;
    if ByteCount(0) < throttled_bytes {
        driver.membership.throttle().record(throttled_bytes, driver.now());
    }
    let stored = partition.append_replicated(batches).map(|end| {
        partition.follow_high_watermark(high_watermark);
        partition.follow_log_start(log_start);
        partition.wait_until_stored(end)
    });
    async move {
        let waiting = stored.map_err(|error| error.to_string())?;
        waiting.await.map_err(|error| error.replica_message())?;
        // A log start inside these batches had to wait for the high watermark.
        partition.follow_log_start(log_start);
        Ok(())
    }
}

/// Share state needs the snapshots that the leader wrote before it moved its log start. A replica
/// keeps the earlier records until those snapshots are durable here, because it may become leader.
fn store_and_prune(
    driver: &Driver,
    partition: Partition,
    append: Append,
) -> impl Future<Output = Result<(), String>> + use<> {
    let Append { high_watermark, log_start, is_caught_up, .. } = append;
    let stored = (!append.batches.is_empty())
        .then(|| store(driver, partition.clone(), Append { log_start: Offset(0), ..append }));
    if stored.is_none() {
        partition.follow_high_watermark(high_watermark);
    }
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

async fn cut(
    driver: &Driver,
    key: Key,
    partition: Partition,
    action: Action,
) -> Result<(), String> {
    let before = partition.cursors();
    if let Action::Truncate(to) | Action::Restart(to) = action
        && to.max(before.log_start) < before.high_watermark
    {
        return cut_committed(driver, key, &partition, to).await;
    }
    let cut = match &action {
        Action::Truncate(to) => partition.truncate_to(*to).await,
        Action::Restart(at) => partition.restart_at(*at).await,
        Action::RestartFromBucket(leader_epoch) => {
            let partition = &partition;
            let leader_epoch = *leader_epoch;
            return Box::pin(remote::Attempt { driver, key, partition, leader_epoch }.run()).await;
        }
        Action::Append(append) => {
            partition.restart_at(append.restart_at.unwrap_or(before.next)).await
        }
    };
    let end = cut.map_err(|error| error.to_string())?;
    match action {
        Action::Append(append) => return store(driver, partition, append).await,
        _ if end < before.next => {
            let name = driver.broker.partition_name(key);
            let from = before.next;
            driver.broker.replication.count_truncation(false);
            logger::info!("truncated {name} from offset {from} to {end} to match its leader");
        }
        _ if before.next < end => {
            let name = driver.broker.partition_name(key);
            logger::info!("{name} begins anew at offset {end}, where its leader's log starts");
        }
        _ => {}
    }
    Ok(())
}

/// Cuts below the high watermark, but only once the batches are kept. Until then the replica is
/// offline, and its leader orders the cut again with each fetch.
async fn cut_committed(
    driver: &Driver,
    key: Key,
    partition: &Partition,
    to: Offset,
) -> Result<(), String> {
    let name = driver.broker.partition_name(key);
    let before = partition.cursors();
    let from = before.next;
    let high_watermark = before.high_watermark;
    let kept = keeping::keep(driver, key, partition, to).await.map_err(|why| {
        if driver.broker.open_partition(key.0, key.1).is_some() {
            driver.broker.note_refilling(key, true);
        }
        format!(
            "its leader lacks the committed records from offset {to} to {high_watermark}, and it \
             stays offline until it can keep a copy of them: {why}. To lose them instead, stop \
             this broker and remove the folder {name}"
        )
    })?;
    let evicted = match partition.cell().log().local_start() {
        start if to.max(before.log_start) < start => {
            format!("; those before offset {start} are only in the bucket, until they expire")
        }
        _ => String::new(),
    };
    let cut = match to < before.log_start {
        true => partition.restart_at(to).await,
        false => partition.truncate_committed(to).await,
    };
    cut.map_err(|error| error.to_string())?;
    driver.broker.replication.count_truncation(true);
    logger::error!(
        "truncated {name} from offset {from} to {to}, below the high watermark {high_watermark}: \
         its leader lacks committed records, as after an unclean election. They are kept in {}, \
         which `uringlog dump` reads{evicted}",
        kept.display()
    );
    Ok(())
}

fn spawn(
    driver: &Rc<Driver>,
    ticket: Ticket,
    work: impl Future<Output = Result<(), String>> + 'static,
) {
    let driver = driver.clone();
    runtime::spawn(async move {
        end(&driver, ticket, work.await);
        report_all(&driver);
    });
}

fn end(driver: &Driver, ticket: Ticket, outcome: Result<(), String>) {
    let follower = &driver.follower;
    let links = &driver.links;
    let now = driver.now();
    let is_elected = follower.borrow_mut().end_task(ticket, outcome, &mut links.borrow_mut(), now);
    if is_elected {
        roles::update(&driver.broker, [ticket.key]);
    }
}
