//! A worker's side of its share group: it acquires records, acknowledges them, and finds the end.

use std::time::Duration;

use tokio::time::Instant;

use super::delivery::{Delivery, Extract, Fetched, Lock};
use super::outage::Outage;
use crate::cli::command::CommandError;
use crate::cli::consume::ConsumeOptions;
use crate::cli::group::share::command;
use crate::cli::output::say;
use crate::client::share::{Polled, ShareConsumer};
use crate::client::{Client, ClientError};
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;
use crate::wire::share_client::{Acknowledgement, PartitionOffset, Verdict};

/// The time for which a fetch of an idle worker waits for records.
pub(super) const FETCH_WAIT: Duration = Duration::from_millis(500);
/// The number of finished offsets that may wait to be acknowledged together. It is half of the
/// lowest limit that a broker can set for the locked records of a partition.
pub(super) const UNACKNOWLEDGED_MAX: usize = 50;
/// Without `--follow`, the time for which a worker waits for records that are not available.
const IDLE_MAX: Duration = Duration::from_secs(3);

pub(super) struct Queue<'a> {
    pub client: &'a Client,
    pub options: &'a ConsumeOptions,
    pub group: &'a str,
    pub outage: &'a Outage,
    consumer: ShareConsumer,
    /// The acquired offsets without a record (gaps) that have not been acknowledged.
    gaps: Vec<Lock>,
    idle_since: Option<Instant>,
    /// Whether the last acceptance has failed or is still unanswered.
    is_unconfirmed: bool,
}

/// The outcome of one attempt to acquire records.
pub(super) enum Acquisition<T> {
    /// The list is not empty.
    Records(Vec<Delivery<T>>),
    /// No partition has an available record.
    Nothing,
    /// The fetch had only gaps, or a leader has not answered.
    Inconclusive,
}

/// Offsets whose acknowledgement the broker has not confirmed.
pub(super) struct Refusal {
    pub locks: Vec<Lock>,
    pub error: ClientError,
}

impl<'a> Queue<'a> {
    pub(super) fn new(
        client: &'a Client,
        options: &'a ConsumeOptions,
        group: &'a str,
        outage: &'a Outage,
        consumer: ShareConsumer,
    ) -> Queue<'a> {
        let gaps = Vec::new();
        Queue {
            client,
            options,
            group,
            outage,
            consumer,
            gaps,
            idle_since: None,
            is_unconfirmed: false,
        }
    }

    /// Acquires at most `records_max` records. If the last call found none, it waits up to `wait`.
    pub(super) async fn take<T>(
        &mut self,
        records_max: usize,
        wait: Duration,
        extract: Extract<'_, T>,
    ) -> Result<Acquisition<T>, CommandError> {
        let polled = match self.consumer.poll(records_max, wait).await {
            Ok(polled) => polled,
            Err(error) => {
                self.outage.pause_after(error.into()).await?;
                Polled::Incomplete
            }
        };
        if !matches!(polled, Polled::Incomplete) {
            self.outage.note_response();
        }
        let acquired = match polled {
            Polled::Records(acquired) => acquired,
            Polled::Nothing => {
                self.acknowledge_gaps().await;
                return Ok(Acquisition::Nothing);
            }
            Polled::Incomplete => {
                self.idle_since = None;
                return Ok(Acquisition::Inconclusive);
            }
        };
        self.idle_since = None;
        let mut fetched = Fetched::new(acquired.session, acquired.lock_duration);
        for partition in acquired.partitions {
            let topic = self.consumer.topic_name(partition.key.topic);
            fetched.add(topic, partition, extract)?;
        }
        let Fetched { mut deliveries, gaps, .. } = fetched;
        self.gaps.extend(gaps);
        // A compacted batch can have thousands of gaps, and each acknowledgement waits for a sync.
        if !deliveries.is_empty() || UNACKNOWLEDGED_MAX <= self.gaps.len() {
            self.acknowledge_gaps().await;
        }
        if records_max < deliveries.len() {
            let excess = deliveries.drain(records_max..).map(|delivery| delivery.lock).collect();
            self.acknowledge(excess, Verdict::Release).await;
        }
        Ok(if deliveries.is_empty() {
            Acquisition::Inconclusive
        } else {
            Acquisition::Records(deliveries)
        })
    }

    /// Gives all the locks one verdict, and returns those for which that has failed.
    pub(super) async fn acknowledge(
        &mut self,
        mut locks: Vec<Lock>,
        verdict: Verdict,
    ) -> Vec<Refusal> {
        let is_acceptance = verdict == Verdict::Accept && !locks.is_empty();
        self.is_unconfirmed |= is_acceptance;
        let mut refusals = Vec::new();
        locks.dyn_sort_by_key(|lock| lock.session);
        for session_locks in locks.chunk_by(|left, right| left.session == right.session) {
            let Err(refusal) = self.send(session_locks, verdict).await else { continue };
            let has_lost_lock = refusal.error.code() == Some(ErrorCode::InvalidRecordState);
            if !has_lost_lock || session_locks.len() == 1 {
                refusals.push(refusal);
                continue;
            }
            // One lock that has timed out makes the leader refuse all offsets of its partition. So
            // each offset is sent again in a request of its own.
            for &lock in session_locks {
                if let Err(refusal) = self.send(&[lock], verdict).await {
                    refusals.push(refusal);
                }
            }
        }
        if is_acceptance {
            self.is_unconfirmed = !refusals.is_empty();
        }
        refusals
    }

    /// Decides after [`Acquisition::Nothing`] whether the worker ends. An empty response does not
    /// show that the queue is empty, because the leader may be loading its state.
    pub(super) async fn is_finished(&mut self) -> Result<bool, CommandError> {
        if self.options.follow {
            return Ok(false);
        }
        let idle_time = self.idle_since.get_or_insert_with(Instant::now).elapsed();
        let topics = &self.options.topics;
        let is_read = |name: &str| topics.iter().any(|topic| topic == name);
        let mut offsets = self.client.checked_share_offsets(self.group, &is_read).await?;
        offsets.retain(|offset| is_read(&offset.topic));
        if idle_time < IDLE_MAX {
            return Ok(offsets.iter().all(|offset| offset.lag == Some(0)));
        }
        self.explain_rest(&offsets);
        Ok(true)
    }

    /// Fails if the broker has not confirmed the last acceptance.
    pub(super) fn check_confirmed(&self) -> Result<(), CommandError> {
        if self.is_unconfirmed {
            let text = "the broker has not confirmed the last accepted records; the next run may \
                        get them again";
            return Err(CommandError::Usage(text.to_owned()));
        }
        Ok(())
    }

    /// Releases all records that have not been acknowledged.
    pub(super) async fn close(mut self) {
        self.acknowledge_gaps().await;
        self.consumer.close().await;
    }

    /// A failure does no harm, because the leader hands the gaps out again.
    async fn acknowledge_gaps(&mut self) {
        let gaps = std::mem::take(&mut self.gaps);
        self.acknowledge(gaps, Verdict::Gap).await;
    }

    /// Sends one request. The locks belong to one session, and there is at least one.
    async fn send(&mut self, locks: &[Lock], verdict: Verdict) -> Result<(), Refusal> {
        let ranges = locks.iter().map(|lock| Acknowledgement {
            key: lock.partition,
            first: lock.offset,
            last: lock.offset,
            verdict,
        });
        let sent = self.consumer.acknowledge(locks[0].session, ranges.collect()).await;
        sent.map_err(|error| Refusal { locks: locks.to_vec(), error })
    }

    /// Says why the worker ends although the group may have unfinished records.
    fn explain_rest(&self, offsets: &[PartitionOffset]) {
        let lag = offsets.iter().filter_map(|offset| offset.lag).fold(0, i64::saturating_add);
        if 0 < lag {
            say(&format!(
                "no record is available, but the group's lag is {lag}: other workers or an open \
                 transaction may hold the rest; --follow waits for it"
            ));
        }
        let without_start: Vec<&PartitionOffset> =
            offsets.iter().filter(|offset| offset.start.is_none()).collect();
        let Some(first) = without_start.first() else { return };
        let same_topic = without_start.iter().filter(|offset| offset.topic == first.topic);
        let indexes: Vec<String> = same_topic.map(|offset| offset.key.index.to_string()).collect();
        let selection = format!("{}:{}", &*first.topic, indexes.join(","));
        let options = format!(" --topic={selection} --to-earliest --execute");
        say(&format!(
            "warning: the group has no stored position in {selection}, so it may miss records \
             there; to set one, stop its workers and run: {}",
            command("reset", self.group, &options)
        ));
    }
}
