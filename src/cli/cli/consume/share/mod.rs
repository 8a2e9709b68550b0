//! `uringlog consume --share`: one of several workers that take records from a queue.
//!
//! A record is accepted only after it has been written. Every acquisition uses up one of a record's
//! few delivery attempts, so a worker acquires no more than its output is about to take.

mod start;

mod sink;

mod portion;

mod worker;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use self::sink::Sink;
use self::worker::Worker;
use super::ConsumeOptions;
use crate::cli::command::{CommandError, Interrupt};
use crate::cli::group::share::advised;
use crate::cli::{output, topic};
use crate::client::Client;
use crate::client::share::{ShareConsumer, ShareMember};

/// After a signal, the output has this long to take the records that are already acquired.
const STOP_WAIT_MAX: Duration = Duration::from_secs(3);
/// The wait for the last acknowledgement, and again for leaving the group.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The share group of a worker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareOptions {
    /// The group's name.
    pub group: String,
    /// Whether a starting point was typed.
    pub has_from: bool,
    /// Whether an isolation level was typed.
    pub has_isolation: bool,
}

/// Prints the group's records to standard output.
///
/// # Errors
/// [`CommandError`], also if the broker has not confirmed the last acceptance.
pub async fn run(options: &ConsumeOptions, share: &ShareOptions) -> Result<(), CommandError> {
    let sink = Arc::new(Sink::of_standard_output().map_err(CommandError::Output)?);
    let (client, group) = (&options.server.connect().await?, share.group.as_str());
    let mut member = ShareMember::new(client.clone(), group, &options.topics);
    let consumer = ShareConsumer::new(client.sibling(client.options().clone()).await?, &member);
    let portion = Arc::default();
    let mut worker =
        Worker { client, options, group, consumer, sink, portion, is_unconfirmed: false };
    let (mut interrupt, is_stopping) = (Interrupt::install()?, Cell::new(false));
    let working = async {
        join(client, options, share, &mut member).await?;
        tokio::select! {
            worked = worker.work(&is_stopping) => worked,
            error = member.keep_alive() => Err(error.into()),
        }
    };
    let stopping = async {
        interrupt.wait().await;
        is_stopping.set(true);
        tokio::time::sleep(STOP_WAIT_MAX).await;
    };
    let worked = tokio::select! {
        worked = working => worked,
        () = stopping => Ok(()),
    };
    let _ = timeout(CLOSE_WAIT_MAX, worker.finish()).await;
    let (settled, consumer) = (worker.check_settled(), worker.consumer);
    let _ = timeout(CLOSE_WAIT_MAX, async { tokio::join!(consumer.close(), member.leave()) }).await;
    // A broken pipe counts as success, so it must not hide an unsettled record.
    settled.and(worked.map_err(|error| advised(error, group)))
}

async fn join(
    client: &Client,
    options: &ConsumeOptions,
    share: &ShareOptions,
    member: &mut ShareMember,
) -> Result<(), CommandError> {
    let mut partitions = Vec::new();
    for name in &options.topics {
        partitions.extend(topic::partitions_of(&topic::find(client, name).await?, None)?);
    }
    super::hints::say_if_no_coordinator(client, &share.group).await;
    client.check_share_support(&share.group).await?;
    start::check_options(client, options, share).await?;
    member.join().await?;
    if !share.has_from {
        output::hint(start::hint_of_skipping(client, &share.group, partitions).await);
    }
    Ok(())
}
