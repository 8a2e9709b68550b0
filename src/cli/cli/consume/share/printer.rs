//! The worker without `--exec`: it prints records, and accepts those that the output has taken.
//!
//! An acquired record cannot be given back without using up one of its attempts, and keeping it
//! holds its partition up. So an output that may block gets one record at a time.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use super::delivery::{Delivery, Lock};
use super::queue::{Acquisition, FETCH_WAIT, Queue, UNACKNOWLEDGED_MAX};
use super::sink::Sink;
use super::stop::Stop;
use super::{CLOSE_WAIT_MAX, STOP_WAIT_MAX};
use crate::cli::command::CommandError;
use crate::cli::output::{plural, say};
use crate::cli::record_format::Located;
use crate::tasks;
use crate::units::usize_of;
use crate::wire::share_client::Verdict;

/// The most records that one fetch acquires if the output is a file. It is a quarter of the records
/// that Kafka, by default, lets a group lock in one partition.
const FETCH_RECORDS_MAX: usize = 500;
/// The records that are printed within this time are accepted in one request.
const ACCEPT_INTERVAL: Duration = Duration::from_millis(50);
/// A record that a busy reader leaves in the pipe is accepted after this time, because its lock
/// would stop the other workers.
const UNREAD_MAX: Duration = Duration::from_secs(2);

pub(super) struct Printer {
    sink: Arc<Sink>,
    /// The records that the output has taken, and that are not accepted yet.
    printed: Vec<Lock>,
    accepted_at: Instant,
    /// The record that is accepted although the output has not taken it.
    unread: Option<Delivery<Vec<u8>>>,
}

/// The outcome of writing records in their order.
struct Written {
    count: usize,
    result: io::Result<()>,
}

impl Printer {
    pub(super) fn new() -> Result<Printer, CommandError> {
        let sink = Arc::new(Sink::of_standard_output().map_err(CommandError::Output)?);
        Ok(Printer { sink, printed: Vec::new(), accepted_at: Instant::now(), unread: None })
    }

    /// Prints until the count is reached, the queue is empty, or a stop is requested.
    pub(super) async fn work(
        mut self,
        queue: &mut Queue<'_>,
        stop: &Stop,
    ) -> Result<(), CommandError> {
        let outcome = tokio::select! {
            outcome = self.print_all(queue, stop) => outcome,
            () = stop.after(STOP_WAIT_MAX) => Ok(()),
        };
        let _ = timeout(CLOSE_WAIT_MAX, self.accept(queue)).await;
        // A broken pipe counts as success, so it must not hide an unsettled record.
        if let Some(Delivery { lock, topic, .. }) = self.unread {
            return Err(CommandError::Usage(format!(
                "one accepted record was not read from the pipe; to print it again, run: \
                 uringlog consume --partition {} --from {} -n 1 -- {topic}",
                lock.partition.index, lock.offset
            )));
        }
        queue.check_confirmed()?;
        outcome
    }

    async fn print_all(&mut self, queue: &mut Queue<'_>, stop: &Stop) -> Result<(), CommandError> {
        let options = queue.options;
        let format = |located: &Located<'_>| -> Result<Vec<u8>, CommandError> {
            let mut text = Vec::new();
            options.style.print(&mut text, located)?;
            Ok(text)
        };
        let mut remaining = options.count.map_or(usize::MAX, usize_of);
        let mut fetch_size = 1;
        while 0 < remaining && !stop.is_requested() {
            self.sink.check().map_err(CommandError::Output)?;
            match queue.take(remaining.min(fetch_size), FETCH_WAIT, &format).await? {
                Acquisition::Records(deliveries) => {
                    remaining -= deliveries.len();
                    self.print(deliveries, queue, stop).await?;
                    // Fetches start small, so that a file that cannot grow costs few attempts.
                    if !self.sink.has_reader() {
                        fetch_size = FETCH_RECORDS_MAX.min(2 * fetch_size);
                    }
                }
                Acquisition::Nothing => {
                    self.accept(queue).await;
                    if queue.is_finished().await? {
                        break;
                    }
                }
                Acquisition::Inconclusive => {}
            }
            let is_due = ACCEPT_INTERVAL <= self.accepted_at.elapsed();
            if is_due || UNACKNOWLEDGED_MAX <= self.printed.len() {
                self.accept(queue).await;
            }
        }
        Ok(())
    }

    /// Writes the records on another thread, because a blocked write would stop the heartbeats.
    async fn print(
        &mut self,
        mut deliveries: Vec<Delivery<Vec<u8>>>,
        queue: &mut Queue<'_>,
        stop: &Stop,
    ) -> Result<(), CommandError> {
        let texts = deliveries.iter_mut().map(|delivery| std::mem::take(&mut delivery.content));
        let texts: Vec<Vec<u8>> = texts.collect();
        let unread_at = Instant::now() + UNREAD_MAX.min(deliveries[0].lock_duration / 2);
        let sink = self.sink.clone();
        let mut writing = pin!(tasks::spawn_blocking(move || write(&sink, &texts)));
        // While the write takes long, the records that were printed earlier are accepted.
        let mut written = timeout(ACCEPT_INTERVAL, &mut writing).await;
        if written.is_err() {
            self.accept(queue).await;
            written = timeout_at(unread_at, &mut writing).await;
        }

        // If the reader still has not taken the record, the record is accepted unread.
        if written.is_err() && self.sink.has_reader() && !stop.is_requested() {
            let delivery = deliveries.pop().expect("a reader gets one record at a time");
            self.printed.push(delivery.lock);
            self.unread = Some(delivery);
            self.accept(queue).await;
        }

        let written = match written {
            Ok(written) => written,
            Err(_) => writing.await,
        };
        let Written { count, result } = written.expect("writing neither panics nor is aborted");
        self.printed.extend(deliveries.iter().take(count).map(|delivery| delivery.lock));
        result.map_err(CommandError::Output)?;
        self.unread = None;
        Ok(())
    }

    async fn accept(&mut self, queue: &mut Queue<'_>) {
        let printed = std::mem::take(&mut self.printed);
        for refusal in queue.acknowledge(printed, Verdict::Accept).await {
            let records = plural(refusal.locks.len(), "printed record");
            say(&format!("warning: {records} may be delivered again: {}", refusal.error));
        }
        self.accepted_at = Instant::now();
    }
}

fn write(sink: &Sink, texts: &[Vec<u8>]) -> Written {
    for (count, text) in texts.iter().enumerate() {
        let result = sink.write(text).and_then(|()| sink.wait_until_read());
        if result.is_err() {
            return Written { count, result };
        }
    }
    Written { count: texts.len(), result: Ok(()) }
}
