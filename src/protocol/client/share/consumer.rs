//! Acquires a share group's records from one leader after the other, so a record limit is exact.
//!
//! It reads every initialized partition of its topics, which leaders allow whatever the assignment
//! is. Otherwise a short run would miss the partitions of a member that is slow or was killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::session::{Session, SessionId};
use super::{ShareMember, check};
use crate::client::{Client, ClientError, Topic};
use crate::sorting::DynSort;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;
use crate::wire::share_client::{Acknowledgement, AcquiredPartition, PartitionKey};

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
    sessions_opened: u64,
    refresh_at: Instant,
    is_idle: bool,
    failing_since: Option<Instant>,
}

struct Leader {
    id: i32,
    /// The partitions that this broker leads, sorted.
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
    pub session: SessionId,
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
            sessions_opened: 0,
            refresh_at: Instant::now(),
            is_idle: false,
            failing_since: None,
        }
    }

    pub fn topic_name(&self, id: TopicId) -> &str {
        self.topics.iter().find(|topic| topic.id == id).map_or("", |topic| &topic.name)
    }

    /// Acquires at most `records_max` offsets. After a poll without records, all leaders together
    /// wait up to `wait`. A transient error is returned only when it has lasted for the client's
    /// time-out.
    pub async fn poll(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<Polled, ClientError> {
        let mut errors = Vec::new();
        if self.refresh_at <= Instant::now() {
            self.refresh_at = Instant::now() + METADATA_AGE_MAX;
            self.refresh(&mut errors).await?;
        }
        let wait = if self.is_idle { wait } else { Duration::ZERO };
        let acquired = self.ask_leaders(records_max, wait, &mut errors).await;
        self.is_idle = acquired.is_none();
        // A permanent error takes precedence over a transient one, since `false < true`.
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

    /// Acknowledges offsets that this session has acquired. It is not retried, because locks end
    /// with their session.
    pub async fn acknowledge(
        &mut self,
        id: SessionId,
        mut ranges: Vec<Acknowledgement>,
    ) -> Result<(), ClientError> {
        ranges.dyn_sort_by_key(|range| (range.key, range.first));
        // Merge adjacent ranges that have the same verdict.
        ranges.dedup_by(|next, run| {
            let continues = (next.key, next.verdict) == (run.key, run.verdict)
                && run.last.checked_add(1) == Some(next.first);
            if continues {
                run.last = next.last;
            }
            continues
        });
        let limit = self.client.options().timeout;
        for leader in &mut self.leaders {
            let Some(session) = leader.session.as_mut().filter(|session| session.id == id) else {
                continue;
            };
            if let Ok(answered) = timeout(limit, session.acknowledge(&ranges)).await {
                return answered;
            }
            // Each further request to a silent leader would wait as long.
            leader.abandon_session();
            return Err(silence(leader.id, limit));
        }
        Err(session_ended(&self.group))
    }

    /// Releases all records that have not been acknowledged.
    pub async fn close(self) {
        for session in self.leaders.iter().rev().filter_map(|leader| leader.session.as_ref()) {
            session.close().await;
        }
    }

    async fn ask_leaders(
        &mut self,
        records_max: usize,
        wait: Duration,
        errors: &mut Vec<ClientError>,
    ) -> Option<Acquired> {
        let count = u32::try_from(self.leaders.len()).unwrap_or(u32::MAX);
        let limit = self.client.options().timeout;
        for _ in 0..count {
            let fetched = timeout(limit, self.fetch_from_first(records_max, wait / count)).await;
            let fetched = fetched.unwrap_or_else(|_| Err(silence(self.leaders[0].id, limit)));
            if fetched.is_err() {
                self.leaders[0].abandon_session();
            }
            self.leaders.rotate_left(1);
            let mut acquired = match fetched {
                Ok(acquired) => acquired,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            for failed in acquired.partitions.iter().filter(|partition| partition.status.code != 0)
            {
                let topic = self.topic_name(failed.key.topic);
                let index = failed.key.index;
                let action = format!("fetch from partition {index} of topic {topic:?} for");
                if let Err(error) = check(&failed.status, &action, &self.group) {
                    errors.push(error);
                }
            }
            acquired.partitions.retain(|partition| !partition.ranges.is_empty());
            if !acquired.partitions.is_empty() {
                return Some(acquired);
            }
        }
        None
    }

    async fn fetch_from_first(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<Acquired, ClientError> {
        let Leader { id, partitions, session } = &mut self.leaders[0];
        let session = match session {
            Some(session) => session,
            None => {
                let connection = self.client.broker(*id).await?;
                self.sessions_opened += 1;
                let session_id = SessionId(self.sessions_opened);
                session.insert(Session::new(session_id, connection, &self.group, &self.member))
            }
        };
        let response = session.fetch(partitions, records_max, wait).await?;
        let lock_ms = u64::try_from(response.lock_duration_ms).unwrap_or(0);
        let lock_duration = Duration::from_millis(lock_ms);
        Ok(Acquired { session: session.id, lock_duration, partitions: response.partitions })
    }

    /// Finds the leaders, and notes in `errors` why a topic or partition cannot be read yet.
    async fn refresh(&mut self, errors: &mut Vec<ClientError>) -> Result<(), ClientError> {
        let names: Vec<&str> = self.names.iter().map(String::as_str).collect();
        let cluster = self.client.metadata(Some(&names)).await?;
        let mut partitions_by_leader = BTreeMap::<i32, Vec<PartitionKey>>::new();
        let mut has_asked = false;
        for topic in &cluster.topics {
            let what = || format!("look for topic {:?}", topic.name);
            if let Err(error) = ClientError::check(topic.error_code, what) {
                errors.push(error);
            }
            for partition in &topic.partitions {
                let key = PartitionKey { topic: topic.id, index: partition.index };
                if !self.initialized.contains(&key) && !has_asked {
                    has_asked = true;
                    let offsets = self.client.share_offsets(&self.group).await?;
                    self.initialized.extend(offsets.iter().map(|offset| offset.key));
                }
                if !self.initialized.contains(&key) {
                    errors.push(uninitialized(&topic.name));
                } else if cluster.brokers.iter().any(|broker| broker.id == partition.leader) {
                    partitions_by_leader.entry(partition.leader).or_default().push(key);
                } else {
                    let topic = topic.name.clone();
                    errors.push(ClientError::NoLeader { topic, partition: key.index });
                }
            }
        }
        self.topics = cluster.topics;
        self.set_leaders(partitions_by_leader);
        Ok(())
    }

    fn set_leaders(&mut self, mut partitions_by_leader: BTreeMap<i32, Vec<PartitionKey>>) {
        for partitions in partitions_by_leader.values_mut() {
            partitions.dyn_sort();
        }
        let is_first = self.leaders.is_empty();
        for mut leader in std::mem::take(&mut self.leaders) {
            match partitions_by_leader.remove(&leader.id) {
                Some(partitions) => self.leaders.push(Leader { partitions, ..leader }),
                None => leader.abandon_session(),
            }
        }
        let new = partitions_by_leader.into_iter().map(|(id, partitions)| Leader {
            id,
            partitions,
            session: None,
        });
        self.leaders.extend(new);
        // Runs that take one record each must not all begin with the same leader.
        let random = usize::from(uuid::Uuid::new_v4().as_bytes()[0]);
        if is_first && let Some(first) = random.checked_rem(self.leaders.len()) {
            self.leaders.rotate_left(first);
        }
    }
}

impl Leader {
    fn abandon_session(&mut self) {
        if let Some(session) = self.session.take() {
            session.abandon();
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
    error.is_retriable() || error.code().is_some_and(|code| codes.contains(&code))
}

fn silence(broker: i32, after: Duration) -> ClientError {
    ClientError::Timeout { what: format!("asking broker {broker}"), after, last: String::new() }
}

fn session_ended(group: &str) -> ClientError {
    ClientError::Refused {
        what: format!("acknowledge records of share group {group:?}"),
        code: ErrorCode::ShareSessionNotFound.to_wire(),
        message: "their locks have ended with the connection to their leader".to_owned(),
    }
}

fn uninitialized(topic: &str) -> ClientError {
    ClientError::Refused {
        what: format!("wait for the share group to start on topic {topic:?}"),
        code: ErrorCode::CoordinatorNotAvailable.to_wire(),
        message: "its state cannot be stored in __share_group_state; the broker's log says why"
            .to_owned(),
    }
}
