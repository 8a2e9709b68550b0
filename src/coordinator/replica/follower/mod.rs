//! The follower: what to ask the leaders for, and what their responses mean.
//!
//! ```text
//! update(key, facts)     the image or the health of a log has changed
//! next(leader)           -> a request for that leader, or how long to wait
//! fetched, listed, lost  its outcome -> tasks: append, truncate, begin anew
//! done(task)             the log has stored it, so the partition is asked for again
//! ```
//!
//! The *image* is this broker's copy of the cluster's metadata, and a *task* is a change of a log
//! that the caller carries out.
//!
//! A fetch offset acknowledges all records before it. So the follower keeps no offsets of its own:
//! it reads the log's ends when it makes a request, and again when the response arrives. A request
//! costs work only for the partitions that have changed, because the others stay in the leader's
//! fetch session.

mod messages;

mod replica;

mod fetcher;

mod links;

mod session;

mod tasks;

mod reaction;

mod batches;

mod reason;

mod throttle;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;

pub use batches::{BadBatch, Selected, select};
pub use links::LeaderLink;
pub use messages::{
    Action, Append, Ask, Bound, Ends, EpochEnd, Fetch, Key, LeaderResponse, Logs, Lookup, Next,
    RequestId, Row, Task, Ticket, code,
};
pub use reason::Reason;
pub use replica::{Facts, Status};
pub use tasks::{RESPONSES_PENDING_MAX, STORE_WAIT_MS_MAX};
pub use throttle::Throttle;

use crate::units::{BrokerId, ByteCount, Offset, Timestamp, u64_of};
use fetcher::Fetcher;
use replica::Replica;

/// The most bytes of responses that one follower holds at a time. A leader exceeds its part of this
/// limit only to send one whole batch.
pub const RESPONSE_MEMORY_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// The follower's configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// This broker.
    pub broker: BrokerId,
    /// `replica.fetch.wait.max.ms`.
    pub wait_ms_max: i64,
    /// `replica.fetch.backoff.ms`: the longest delay after an error.
    pub backoff_ms: i64,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes_max: ByteCount,
}

/// The time and the broker's state at the moment of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// The time, by a clock that never goes back.
    pub now: Timestamp,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// See [`Throttle::exceeded_until`].
    pub throttled_until: Option<Timestamp>,
}

/// The replicas of one shard, and the state of their replication.
#[derive(Debug)]
pub struct Follower {
    /// One fetcher for each leader that has a followed partition.
    fetchers: BTreeMap<BrokerId, Fetcher>,
    /// The leader of each followed replica, which is the key of its fetcher.
    leaders: BTreeMap<Key, BrokerId>,
    /// The replicas that fetch from nobody, such as those that this broker leads.
    unfollowed: BTreeMap<Key, Replica>,
    context: Context,
    /// The most bytes of responses that the follower holds at a time.
    memory: ByteCount,
}

/// The state that all fetchers share.
#[derive(Debug)]
struct Context {
    settings: Settings,
    /// The size limit of one response, which keeps all fetchers within the follower's memory.
    response_bytes_max: ByteCount,
    /// The last serial number that a request or a task got.
    serial: u64,
    tasks: VecDeque<Task>,
    reports: VecDeque<(Key, Reason)>,
    refused_responses: u64,
}

impl Follower {
    /// A follower without replicas.
    pub fn new(settings: Settings) -> Follower {
        let context = Context {
            settings,
            response_bytes_max: settings.response_bytes_max,
            serial: 0,
            tasks: VecDeque::new(),
            reports: VecDeque::new(),
            refused_responses: 0,
        };
        Follower {
            fetchers: BTreeMap::new(),
            leaders: BTreeMap::new(),
            unfollowed: BTreeMap::new(),
            context,
            memory: RESPONSE_MEMORY_BYTES_MAX,
        }
    }

    /// Lowers the limit on the bytes of responses that the follower holds at a time.
    #[must_use]
    pub fn within(self, memory: ByteCount) -> Follower {
        Follower { memory: memory.min(self.memory), ..self }
    }

    /// Takes the current facts about a replica.
    ///
    /// This must also be called, even with the same facts, when anything other than a task has
    /// changed the replica's log. The leader goes on counting the old offset until a request names
    /// the partition.
    pub fn update(&mut self, key: Key, facts: Facts) {
        let broker = self.context.settings.broker;
        let leader_or_reason = facts.leader_to_follow(broker);
        if let Some(fetcher) = self.fetcher_of(key)
            && leader_or_reason == Ok(fetcher.leader())
        {
            fetcher.update(key, facts);
            return;
        }

        // The replica starts anew, and keeps only a task that is under way.
        let previous = self.take(key);
        let has_changed = previous
            .as_ref()
            .is_none_or(|previous| previous.facts.leader_to_follow(broker) != leader_or_reason);
        let replica = Replica::new(facts, previous.and_then(|previous| previous.task));

        match leader_or_reason {
            Ok(leader) => {
                self.leaders.insert(key, leader);
                let fetcher = self.fetchers.entry(leader).or_insert_with(|| Fetcher::new(leader));
                fetcher.add(key, replica);
            }
            Err(reason) => {
                // The other reasons come from the controller, or are reported where they arise.
                if has_changed && matches!(reason, Reason::NoAddress(_)) {
                    self.context.reports.push_back((key, reason));
                }
                self.unfollowed.insert(key, replica);
            }
        }
    }

    /// Forgets a replica that is deleted, or assigned to other brokers.
    pub fn remove(&mut self, key: Key) {
        self.take(key);
    }

    /// Whether a replica that is not followed any more still has a task under way.
    pub fn has_task(&self, key: Key) -> bool {
        self.unfollowed.get(&key).is_some_and(|replica| replica.task.is_some())
    }

    /// Whether this broker is the replica's leader, by the last facts.
    pub fn is_elected(&self, key: Key) -> bool {
        let this_broker = Some(self.context.settings.broker);
        self.unfollowed.get(&key).is_some_and(|replica| replica.facts.leader == this_broker)
    }

    /// Whether a fetch in flight confirms an offset of the replica to a leader.
    pub fn is_confirming(&self, key: Key) -> bool {
        self.fetchers.values().any(|fetcher| fetcher.is_confirming(key))
    }

    /// The brokers that lead a followed partition.
    pub fn leaders(&self) -> impl Iterator<Item = BrokerId> {
        self.fetchers.keys().copied()
    }

    /// Returns the next request for `leader`, or the time to wait. After a request, one of
    /// [`Follower::fetched`], [`Follower::listed`] and [`Follower::lost`] has to follow. This call
    /// may also queue tasks for [`Follower::pop_task`].
    pub fn next(&mut self, leader: BrokerId, moment: Moment, logs: &impl Logs) -> Next {
        let responses_max = u64_of(self.fetchers.len().max(1) * RESPONSES_PENDING_MAX);
        let bytes_per_response = ByteCount(self.memory.0 / responses_max);
        self.context.response_bytes_max =
            bytes_per_response.min(self.context.settings.response_bytes_max);

        match self.fetchers.get_mut(&leader) {
            Some(fetcher) => fetcher.next(moment, logs, &mut self.context),
            None => Next::Wait(None),
        }
    }

    /// Takes the response to a [`Fetch`].
    pub fn fetched(
        &mut self,
        response: LeaderResponse<impl IntoIterator<Item = Row>>,
        now: Timestamp,
        logs: &impl Logs,
    ) {
        if let Some(fetcher) = self.fetchers.get_mut(&response.request.leader) {
            fetcher.fetched(response, now, logs, &mut self.context);
        }
    }

    /// Takes the response to a [`Lookup`]: an offset or an error code.
    pub fn listed(
        &mut self,
        id: RequestId,
        response: Result<Offset, i16>,
        now: Timestamp,
        logs: &impl Logs,
    ) {
        if let Some(fetcher) = self.fetchers.get_mut(&id.leader) {
            fetcher.listed(id, response, now, logs, &mut self.context);
        }
    }

    /// Notes that the connection to `leader` has failed or was closed, so that its request gets no
    /// response.
    pub fn lost(&mut self, leader: BrokerId, now: Timestamp) {
        if let Some(fetcher) = self.fetchers.get_mut(&leader) {
            fetcher.lost(now, &self.context.settings);
        }
    }

    /// Returns the next change to make to a log. Each task has to be started before the logs are
    /// changed in any other way, and ends with [`Follower::done`].
    pub fn pop_task(&mut self) -> Option<Task> {
        self.context.tasks.pop_front()
    }

    /// Returns the next problem to report to the operator. A lasting problem is returned once.
    pub fn pop_report(&mut self) -> Option<(Key, Reason)> {
        self.context.reports.pop_front()
    }

    /// Notes that a task is over: either its records are stored, or `outcome` has the error.
    /// Returns the leader for which [`Follower::next`] may now have a request.
    pub fn done(
        &mut self,
        ticket: Ticket,
        outcome: Result<(), impl Display>,
        now: Timestamp,
    ) -> Option<BrokerId> {
        if let Some(replica) = self.unfollowed.get_mut(&ticket.key) {
            replica.finish(ticket);
        }
        let leader = *self.leaders.get(&ticket.key)?;
        let fetcher = self.fetchers.get_mut(&leader)?;
        let failure = match outcome {
            Ok(()) => None,
            Err(error) if ticket.reads_bucket => Some(Reason::Bucket(error.to_string())),
            Err(error) => Some(Reason::Log(error.to_string())),
        };
        let may_send = fetcher.end_task(ticket, failure, now, &mut self.context);
        may_send.then_some(leader)
    }

    /// The status of a replica, for monitoring.
    pub fn status(&self, key: Key) -> Option<Status> {
        match self.leaders.get(&key) {
            Some(leader) => self.fetchers.get(leader)?.status(key),
            None => Some(self.unfollowed.get(&key)?.status(self.context.settings.broker)),
        }
    }

    /// The number of times that a leader's response for a partition was damaged or impossible.
    pub fn refused_responses(&self) -> u64 {
        self.context.refused_responses
    }

    fn fetcher_of(&mut self, key: Key) -> Option<&mut Fetcher> {
        self.fetchers.get_mut(self.leaders.get(&key)?)
    }

    /// Removes a replica, and also its fetcher if that has no other replica.
    fn take(&mut self, key: Key) -> Option<Replica> {
        let Some(leader) = self.leaders.remove(&key) else { return self.unfollowed.remove(&key) };
        let fetcher = self.fetchers.get_mut(&leader).expect("a followed replica has a fetcher");
        let replica = fetcher.take(key);
        if fetcher.is_empty() {
            self.fetchers.remove(&leader);
        }
        replica
    }
}

impl Context {
    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }
}
