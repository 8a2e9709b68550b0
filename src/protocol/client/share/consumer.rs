//! Acquires a share group's records from one leader after the other, so a record limit is exact.
//!
//! It reads every initialized partition of its topics, which leaders allow whatever the assignment
//! is. Otherwise a short run would miss the partitions of a member that is slow or was killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::session::Session;
use super::{ShareMember, check};
use crate::client::{Client, ClientError, Topic};
use crate::sorting::DynSort;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;
use crate::wire::share_client::{Acknowledgement, AcquiredPartition, FetchAnswer, PartitionKey};

/// The time that all leaders together wait for records, after a poll without any.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// The interval between looks for new partitions.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);

pub struct ShareConsumer {
    client: Client,
    group: String,
    member: String,
    names: Vec<String>,
    topics: Vec<Topic>,
    initialized: BTreeSet<PartitionKey>,
    /// The leader that was asked last is at the end.
    leaders: Vec<Leader>,
    refresh_at: Instant,
    is_idle: bool,
    failing_since: Option<Instant>,
}

struct Leader {
    id: i32,
    /// Sorted.
    partitions: Vec<PartitionKey>,
    session: Option<Session>,
}

/// The outcome of asking each leader at most once.
pub enum Polled {
    Records(Acquired),
    /// Every partition has answered, and none had an available record.
    Nothing,
    /// Some partitions could not be asked; the next poll tries again.
    Incomplete,
}

/// Offsets that one leader has locked for the member.
pub struct Acquired {
    pub lock_duration: Duration,
    pub partitions: Vec<AcquiredPartition>,
}

impl ShareConsumer {
    /// The client must be the consumer's own, because a failed session closes its connection.
    pub fn new(client: Client, member: &ShareMember) -> ShareConsumer {
        ShareConsumer {
            client,
            group: member.group.clone(),
            member: member.id.clone(),
            names: member.topics.clone(),
            topics: Vec::new(),
            initialized: BTreeSet::new(),
            leaders: Vec::new(),
            refresh_at: Instant::now(),
            is_idle: false,
            failing_since: None,
        }
    }

    pub fn topic_name(&self, id: TopicId) -> &str {
        self.topics.iter().find(|it| it.id == id).map_or("", |it| &it.name)
    }

    /// Acquires at most `records_max` offsets, which must be acknowledged before the next poll. A
    /// transient error is returned only when it has lasted for the client's time-out.
    pub async fn poll(&mut self, records_max: usize) -> Result<Polled, ClientError> {
        let mut errors = Vec::new();
        if self.refresh_at <= Instant::now() {
            self.refresh_at = Instant::now() + METADATA_AGE_MAX;
            self.refresh(&mut errors).await?;
        }
        let acquired = self.ask_leaders(records_max, &mut errors).await;
        self.is_idle = acquired.is_none();
        let error = errors.into_iter().min_by_key(is_transient);
        let since = self.failing_since.take().unwrap_or_else(Instant::now);
        let options = self.client.options();
        if error.is_some() {
            self.refresh_at = Instant::now();
        }
        match (acquired, error) {
            // Dropping these records for another partition's error would cost them an attempt.
            (Some(acquired), _) => Ok(Polled::Records(acquired)),
            (None, None) => Ok(Polled::Nothing),
            (None, Some(error)) if is_transient(&error) && since.elapsed() < options.timeout => {
                self.failing_since = Some(since);
                tokio::time::sleep(options.retry_pause).await;
                Ok(Polled::Incomplete)
            }
            (None, Some(error)) => Err(error),
        }
    }

    /// Acknowledges offsets of the last poll. It is not retried: locks end with their session.
    pub async fn acknowledge(
        &mut self,
        mut ranges: Vec<Acknowledgement>,
    ) -> Result<(), ClientError> {
        if ranges.is_empty() {
            return Ok(());
        }
        ranges.dyn_sort_by_key(|it| (it.key, it.first));
        ranges.dedup_by(|next, run| {
            let continues = (next.key, next.verdict) == (run.key, run.verdict)
                && run.last.checked_add(1) == Some(next.first);
            if continues {
                run.last = next.last;
            }
            continues
        });
        let leader = self.leaders.last_mut().expect("the last poll has acquired the offsets");
        let session = leader.session.as_mut().expect("only a poll ends a session");
        let limit = self.client.options().timeout;
        timeout(limit, session.acknowledge(&ranges)).await.map_err(|_| silence(leader.id, limit))?
    }

    /// Releases all records that have not been acknowledged.
    pub async fn close(self) {
        for session in self.leaders.iter().rev().filter_map(|it| it.session.as_ref()) {
            session.close().await;
        }
    }

    async fn ask_leaders(
        &mut self,
        records_max: usize,
        errors: &mut Vec<ClientError>,
    ) -> Option<Acquired> {
        let count = u32::try_from(self.leaders.len()).unwrap_or(u32::MAX);
        let limit = self.client.options().timeout;
        for _ in 0..count {
            let wait = if self.is_idle { POLL_WAIT / count } else { Duration::ZERO };
            let fetched = timeout(limit, self.fetch_from_first(records_max, wait)).await;
            let fetched = fetched.unwrap_or_else(|_| Err(silence(self.leaders[0].id, limit)));
            if let Some(session) = self.leaders[0].session.take_if(|_| fetched.is_err()) {
                session.abandon();
            }
            self.leaders.rotate_left(1);
            let Ok(mut answer) = fetched.map_err(|error| errors.push(error)) else { continue };
            for failed in answer.partitions.iter().filter(|it| it.status.code != 0) {
                let (topic, index) = (self.topic_name(failed.key.topic), failed.key.index);
                let action = format!("fetch from partition {index} of topic {topic:?} for");
                errors.extend(check(&failed.status, &action, &self.group).err());
            }
            answer.partitions.retain(|it| !it.ranges.is_empty());
            if !answer.partitions.is_empty() {
                let lock_ms = u64::try_from(answer.lock_duration_ms).unwrap_or(0);
                let lock_duration = Duration::from_millis(lock_ms);
                return Some(Acquired { lock_duration, partitions: answer.partitions });
            }
        }
        None
    }

    async fn fetch_from_first(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<FetchAnswer, ClientError> {
        let Leader { id, partitions, session } = &mut self.leaders[0];
        let session = match session {
            Some(session) => session,
            None => {
                let connection = self.client.broker(*id).await?;
                session.insert(Session::new(connection, &self.group, &self.member))
            }
        };
        session.fetch(partitions, records_max, wait).await
    }

    /// Finds the leaders, and notes in `errors` why a topic or partition cannot be read yet.
    async fn refresh(&mut self, errors: &mut Vec<ClientError>) -> Result<(), ClientError> {
        let names = Vec::from_iter(self.names.iter().map(String::as_str));
        let cluster = self.client.metadata(Some(&names)).await?;
        let (mut led, mut has_asked) = (BTreeMap::<i32, Vec<PartitionKey>>::new(), false);
        for topic in &cluster.topics {
            let what = || format!("look for topic {:?}", topic.name);
            errors.extend(ClientError::check(topic.error_code, what).err());
            for partition in &topic.partitions {
                let key = PartitionKey { topic: topic.id, index: partition.index };
                if !self.initialized.contains(&key) && !std::mem::replace(&mut has_asked, true) {
                    let offsets = self.client.share_offsets(&self.group).await?;
                    self.initialized.extend(offsets.iter().map(|it| it.key));
                }
                if !self.initialized.contains(&key) {
                    errors.push(uninitialized(&topic.name));
                } else if cluster.brokers.iter().any(|it| it.id == partition.leader) {
                    led.entry(partition.leader).or_default().push(key);
                } else {
                    let topic = topic.name.clone();
                    errors.push(ClientError::NoLeader { topic, partition: key.index });
                }
            }
        }
        self.topics = cluster.topics;
        self.set_leaders(led);
        Ok(())
    }

    fn set_leaders(&mut self, mut led: BTreeMap<i32, Vec<PartitionKey>>) {
        led.values_mut().for_each(|it| it.dyn_sort());
        let is_first = self.leaders.is_empty();
        for leader in std::mem::take(&mut self.leaders) {
            match led.remove(&leader.id) {
                Some(partitions) => self.leaders.push(Leader { partitions, ..leader }),
                None => leader.session.into_iter().for_each(Session::abandon),
            }
        }
        let new = led.into_iter().map(|(id, partitions)| Leader { id, partitions, session: None });
        self.leaders.extend(new);
        // Runs that take one record each must not all begin with the same leader.
        let random = usize::from(uuid::Uuid::new_v4().as_bytes()[0]);
        if let Some(first) = random.checked_rem(self.leaders.len()).filter(|_| is_first) {
            self.leaders.rotate_left(first);
        }
    }
}

fn is_transient(error: &ClientError) -> bool {
    let codes = [
        ErrorCode::ShareSessionNotFound,
        ErrorCode::InvalidShareSessionEpoch,
        ErrorCode::ShareSessionLimitReached,
        ErrorCode::FencedStateEpoch,
        // Kafka answers so when it has failed to load a share-partition.
        ErrorCode::UnknownServerError,
    ];
    error.is_retriable() || error.code().is_some_and(|it| codes.contains(&it))
}

fn silence(broker: i32, after: Duration) -> ClientError {
    ClientError::Timeout { what: format!("asking broker {broker}"), after, last: String::new() }
}

fn uninitialized(topic: &str) -> ClientError {
    ClientError::Refused {
        what: format!("wait for the share group to start on topic {topic:?}"),
        code: ErrorCode::CoordinatorNotAvailable.to_wire(),
        message: "its state cannot be stored in __share_group_state; the broker's log says why"
            .to_owned(),
    }
}
