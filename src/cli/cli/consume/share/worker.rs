//! The loop of a worker: acquire a portion, print it on another thread, and acknowledge it.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::portion::Portion;
use super::sink::Sink;
use crate::cli::command::CommandError;
use crate::cli::consume::ConsumeOptions;
use crate::cli::group::share::command;
use crate::cli::output::{plural, say};
use crate::client::share::{Acquired, Polled, ShareConsumer};
use crate::client::{Client, timestamp};
use crate::tasks;
use crate::units::usize_of;
use crate::wire::share_client::{PartitionKey, Verdict};

/// Records that one fetch acquires: a quarter of Kafka's default window.
const PORTION_RECORDS_MAX: usize = 500;
/// A portion holds as many records as the output takes in this time.
const PORTION_TIME: Duration = Duration::from_millis(100);
/// The bounds of the interval between acknowledgements while a portion is being printed.
const TICK_MIN: Duration = Duration::from_millis(50);
const TICK_MAX: Duration = Duration::from_secs(1);
/// Locks are renewed for this long, so a reader that hangs does not stop a partition for ever.
const HOLD_MAX: Duration = Duration::from_secs(300);
/// Other workers may finish this many records past one in the pipe: half of the smallest window.
const LEAD_MAX: i64 = 50;
/// Without `--follow`, the time for which a worker waits for records that are not available.
const IDLE_MAX: Duration = Duration::from_secs(3);

pub(super) struct Worker<'a> {
    pub client: &'a Client,
    pub options: &'a ConsumeOptions,
    pub group: &'a str,
    pub consumer: ShareConsumer,
    pub sink: Arc<Sink>,
    pub portion: Arc<Mutex<Portion>>,
    /// Whether the last acceptance has failed or is still unanswered.
    pub is_unconfirmed: bool,
}

impl Worker<'_> {
    /// Works until the count is reached, the queue is empty, or `is_stopping` is set.
    pub(super) async fn work(&mut self, is_stopping: &Cell<bool>) -> Result<(), CommandError> {
        let count = self.options.count.map_or(usize::MAX, usize_of);
        let (mut total, mut size, mut idle_since) = (0, 1, None);
        while total < count && !is_stopping.get() {
            self.sink.check().map_err(CommandError::Output)?;
            size = size.min(count - total);
            match self.consumer.poll(size).await? {
                Polled::Records(acquired) => {
                    let took = self.print(acquired, count - total).await?;
                    let printed = lock(&self.portion).printed;
                    total += printed;
                    size = next_size(size, printed, took, total);
                    idle_since = None;
                }
                Polled::Nothing if !self.options.follow => {
                    if self.is_finished(*idle_since.get_or_insert_with(Instant::now)).await? {
                        break;
                    }
                }
                // A reader that has had nothing to do seems faster than it is.
                Polled::Nothing | Polled::Incomplete => {
                    (size, idle_since) = (size.div_ceil(2), None);
                }
            }
        }
        Ok(())
    }

    /// Stops the printing, and accepts the records that the output has taken.
    pub(super) async fn finish(&mut self) {
        lock(&self.portion).drop_waiting();
        self.acknowledge().await;
        if let Some((key, offset, count)) = lock(&self.portion).unread_again() {
            let (topic, index) = (self.consumer.topic_name(key.topic), key.index);
            say(&format!(
                "warning: offset {offset} of {topic}-{index} is unread after {count} deliveries, \
                 and is skipped at share.delivery.count.limit; check the program that reads it"
            ));
        }
    }

    /// Fails if the accepted records are not exactly those that the output has taken.
    pub(super) fn check_settled(&self) -> Result<(), CommandError> {
        if let Some((key, offset)) = lock(&self.portion).accepted_unread() {
            let (topic, index) = (self.consumer.topic_name(key.topic), key.index);
            return Err(CommandError::Usage(format!(
                "one accepted record was not read from the pipe; to print it again, run: \
                 uringlog consume --partition {index} --from {offset} -n 1 -- {topic}"
            )));
        }
        if self.is_unconfirmed {
            let text = "the broker has not confirmed the last printed records; the next run may \
                        print them again";
            return Err(CommandError::Usage(text.to_owned()));
        }
        Ok(())
    }

    /// Prints and accepts at most `records_max` records. Returns the time that the output took.
    async fn print(
        &mut self,
        acquired: Acquired,
        records_max: usize,
    ) -> Result<Duration, CommandError> {
        let (began, mut portion) = (Instant::now(), Portion::default());
        for partition in acquired.partitions {
            let topic = self.consumer.topic_name(partition.key.topic);
            portion.add(topic, partition, &self.options.style)?;
        }
        portion.release_after(records_max);
        *lock(&self.portion) = portion;
        let (portion, sink) = (self.portion.clone(), self.sink.clone());
        let mut writing = pin!(tasks::spawn_blocking(move || write(&portion, &sink)));
        let tick = (acquired.lock_duration / 8).clamp(TICK_MIN, TICK_MAX);
        let mut renewed = began;
        let written = loop {
            if let Ok(written) = timeout(tick, &mut writing).await {
                break written.expect("writing neither panics nor is aborted");
            }
            lock(&self.portion).release_first_deliveries();
            if acquired.lock_duration / 2 <= renewed.elapsed() {
                renewed = Instant::now();
                self.renew(began, acquired.lock_duration / 4).await;
            }
            self.acknowledge().await;
        };
        self.acknowledge().await;
        written.map_err(CommandError::Output)
    }

    /// Keeps the portion's locks. A record in the pipe is accepted instead if its lock cannot be
    /// kept, or would soon stop the other workers.
    async fn renew(&mut self, began: Instant, patience: Duration) {
        let renewals = lock(&self.portion).renewals();
        // Renewals go alone, since a group that forbids them refuses the whole request.
        if HOLD_MAX < began.elapsed() || self.consumer.acknowledge(renewals).await.is_err() {
            lock(&self.portion).drop_waiting();
            lock(&self.portion).accept_written();
        }
        let Some(key) = lock(&self.portion).locked_unread() else { return };
        if timeout(patience, self.done_count(key)).await.is_ok_and(|it| Some(LEAD_MAX) <= it) {
            lock(&self.portion).accept_written();
        }
    }

    /// The number of finished records after the partition's start offset.
    async fn done_count(&self, key: PartitionKey) -> Option<i64> {
        let offsets = self.client.share_offsets(self.group).await.ok()?;
        let own = offsets.iter().find(|it| it.key == key)?;
        let end = self.client.list_offsets(&own.topic, key.index, timestamp::LATEST).await.ok()?;
        Some(end.offset.saturating_sub(own.start?).saturating_sub(own.lag?))
    }

    async fn acknowledge(&mut self) {
        let due = lock(&self.portion).take_due();
        let accepted = due.iter().filter(|it| it.verdict == Verdict::Accept).count();
        self.is_unconfirmed |= 0 < accepted;
        match self.consumer.acknowledge(due).await {
            // The leader repeats gaps and releases by itself when their locks end.
            _ if accepted == 0 => {}
            Ok(()) => self.is_unconfirmed = false,
            Err(error) => {
                let records = plural(accepted, "printed record");
                say(&format!("warning: {records} may be delivered again: {error}"));
            }
        }
    }

    /// An empty answer does not show that the queue is empty: the leader may be loading its state.
    async fn is_finished(&self, idle_since: Instant) -> Result<bool, CommandError> {
        let is_late = IDLE_MAX <= idle_since.elapsed();
        let topics = &self.options.topics;
        let is_read = |topic: &str| topics.iter().any(|it| it == topic);
        let mut offsets = self.client.checked_share_offsets(self.group, &is_read).await?;
        offsets.retain(|it| is_read(&it.topic));
        let lag = offsets.iter().filter_map(|it| it.lag).fold(0, i64::saturating_add);
        if is_late && 0 < lag {
            say(&format!(
                "no record is available, but the group's lag is {lag}: other workers or an open \
                 transaction may hold the rest; --follow waits for it"
            ));
        }
        if is_late && let Some(one) = offsets.iter().find(|it| it.start.is_none()) {
            let unplaced = offsets.iter().filter(|it| it.start.is_none() && it.topic == one.topic);
            let indexes = Vec::from_iter(unplaced.map(|it| it.key.index.to_string()));
            let selection = format!("{}:{}", &*one.topic, indexes.join(","));
            let options = format!(" --topic={selection} --to-earliest --execute");
            say(&format!(
                "warning: the group has no stored position in {selection}, so it may miss \
                 records there; to set one, stop its workers and run: {}",
                command("reset", self.group, &options)
            ));
        }
        Ok(is_late || offsets.iter().all(|it| it.lag == Some(0)))
    }
}

fn write(portion: &Mutex<Portion>, sink: &Sink) -> io::Result<Duration> {
    let began = Instant::now();
    loop {
        let Some(text) = lock(portion).begin_next() else { return Ok(began.elapsed()) };
        sink.write(&text)?;
        lock(portion).note_written();
        sink.wait_until_read()?;
        lock(portion).note_read();
    }
}

fn lock(portion: &Mutex<Portion>) -> MutexGuard<'_, Portion> {
    portion.lock().expect("nothing panics while it holds the lock")
}

/// The size of the next portion. It is at most the `total` printed so far, so that the next run of
/// a command such as `| head` prints all records that this run acquires in vain.
fn next_size(size: usize, printed: usize, took: Duration, total: usize) -> usize {
    let next = match u32::try_from(printed).ok().and_then(|it| took.checked_div(it)) {
        // The portion had only gaps, and a compacted batch can have thousands.
        None => 2 * size,
        Some(each) => {
            let affordable = PORTION_TIME.as_nanos() / each.as_nanos().max(1);
            usize::try_from(affordable).unwrap_or(usize::MAX).min(2 * size).min(total)
        }
    };
    next.clamp(1, PORTION_RECORDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn portions_follow_the_speed_of_the_output() {
        let ms = Duration::from_millis;
        assert_eq!(next_size(1, 1, ms(0), 1), 1);
        assert_eq!(next_size(4, 4, ms(1), 100), 8);
        assert_eq!(next_size(500, 500, ms(1), 9_000), 500);
        assert_eq!(next_size(500, 500, ms(1_000), 9_000), 50);
        assert_eq!(next_size(500, 1, ms(1_000), 9_000), 1);
        assert_eq!(next_size(4, 0, ms(0), 0), 8);
    }
}
