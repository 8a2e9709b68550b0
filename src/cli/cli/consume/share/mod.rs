//! `uringlog consume --share`: one of several workers that take records from a queue.
//!
//! A worker either runs a command for each record or prints it. Every acquisition uses up one of a
//! record's few delivery attempts, so a worker acquires only records that it can begin at once.

mod start;

mod stop;

mod outage;

mod delivery;

mod queue;

mod sink;

mod descendants;

pub(in crate::cli) mod supervisor;

mod command_check;

mod process;

mod outcome;

mod attempt;

mod throttle;

mod job;

mod runner;

mod printer;

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use self::outage::Outage;
use self::printer::Printer;
use self::queue::Queue;
use self::runner::Runner;
use self::stop::Stop;
use super::ConsumeOptions;
use crate::cli::command::{CommandError, Interrupt};
use crate::cli::group::share::advised;
use crate::cli::{output, topic};
use crate::client::Client;
use crate::client::share::{ShareConsumer, ShareMember};
use crate::tasks;

/// Jobs that one worker runs at once. Each takes up to two file descriptors.
pub const JOBS_MAX: u16 = 256;
/// The default of [`ExecOptions::retry_time`].
pub const RETRY_TIME_DEFAULT: Duration = Duration::from_secs(600);
/// After a signal, a fetch or a write that has begun has this long to end.
const STOP_WAIT_MAX: Duration = Duration::from_secs(3);
/// Signals within this time count as one. `timeout` signals both its child and its process group.
const REPEATED_SIGNAL_TIME: Duration = Duration::from_millis(500);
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
    /// The jobs to run. Without them, the records are printed.
    pub exec: Option<ExecOptions>,
}

/// The job that a worker runs for each record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExecOptions {
    /// The command for `sh -c`.
    pub command: String,
    /// The number of jobs that run at once, from 1 to [`JOBS_MAX`].
    pub jobs_max: usize,
    /// The time after which a job is ended and has failed.
    pub time_limit: Option<Duration>,
    /// The time after which a job's temporary failures count as a failed attempt.
    pub retry_time: Duration,
    /// Whether a job reads its record as it would be printed, instead of the bare value.
    pub is_input_styled: bool,
}

enum Worker<'a> {
    Runner(Box<Runner<'a>>),
    Printer(Box<Printer>),
}

/// Runs a job for each of the group's records, or prints them to standard output.
///
/// # Errors
/// [`CommandError`], also if the broker has not confirmed the last acceptance.
pub async fn run(options: &ConsumeOptions, share: &ShareOptions) -> Result<(), CommandError> {
    let stop = Stop::new();
    let worker = match &share.exec {
        Some(exec) => Worker::Runner(Box::new(Runner::new(exec, stop.clone())?)),
        None => Worker::Printer(Box::new(Printer::new()?)),
    };
    // The settings may come from a pipe, which can be read only once.
    let (settings, security) = options.server.settings()?;
    stop_on_signal(stop.clone())?;
    let outage = Outage::new(options.follow);
    let connecting = outage.retry(async || {
        let address = &options.server.bootstrap;
        let client = outage::connect(address, &settings, &security).await?;
        let fetching_client = client.sibling(settings.clone()).await?;
        Ok((client, fetching_client))
    });
    let (client, fetching_client) = tokio::select! {
        clients = connecting => clients?,
        () = stop.after(Duration::ZERO) => return Ok(()),
    };

    let mut member = ShareMember::new(client.clone(), &share.group, &options.topics);
    let consumer = ShareConsumer::new(fetching_client, &member);
    let mut queue = Queue::new(&client, options, &share.group, &outage, consumer);
    let joining = outage.retry(async || join(&client, options, share, &mut member).await);
    let joined = tokio::select! {
        joined = joining => Some(joined),
        () = stop.after(STOP_WAIT_MAX) => None,
    };
    let outcome = match joined {
        Some(Ok(())) => work(worker, &mut queue, &mut member, &stop).await,
        Some(Err(error)) => Err(error),
        None => Ok(()),
    };
    let close = async { tokio::join!(queue.close(), member.leave()) };
    let _ = timeout(CLOSE_WAIT_MAX, close).await;
    outcome.map_err(|error| advised(error, &share.group))
}

/// Lets the first signal request a stop. A later signal ends the process at once.
fn stop_on_signal(stop: Stop) -> Result<(), CommandError> {
    let mut interrupt = Interrupt::install_unarmed()?;
    tasks::spawn(async move {
        interrupt.wait().await;
        stop.request();
        sleep(REPEATED_SIGNAL_TIME).await;
        interrupt.arm();
    });
    Ok(())
}

/// Runs the worker while the member sends heartbeats. If the heartbeats fail, the worker is stopped
/// as if by a signal.
async fn work(
    worker: Worker<'_>,
    queue: &mut Queue<'_>,
    member: &mut ShareMember,
    stop: &Stop,
) -> Result<(), CommandError> {
    let beating =
        queue.outage.retry(async || Err::<Infallible, _>(member.keep_alive().await.into()));
    let mut working = pin!(async {
        match worker {
            Worker::Runner(runner) => runner.work(queue).await,
            Worker::Printer(printer) => printer.work(queue, stop).await,
        }
    });
    let error = tokio::select! {
        outcome = &mut working => return outcome,
        Err(error) = beating => error,
    };
    stop.request();
    working.await?;
    Err(error)
}

async fn join(
    client: &Client,
    options: &ConsumeOptions,
    share: &ShareOptions,
    member: &mut ShareMember,
) -> Result<(), CommandError> {
    let mut partitions = Vec::new();
    for name in &options.topics {
        let metadata = topic::find(client, name).await?;
        partitions.extend(topic::partitions_of(&metadata, None)?);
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
