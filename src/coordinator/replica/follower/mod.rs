//! The follower: what to ask the leaders for, and what their responses mean.
//!
//! ```text
//! update(key, facts)     the image or the health of a log has changed
//! next(leader)           -> a request for that leader, or how long to wait
//! fetched, listed, lost  its outcome -> tasks: append, truncate, begin anew
//! done(task)             the log has stored it, so the partition is asked for again
//! ```
//!
//! A fetch offset is the follower's acknowledgement of everything before it. So the follower keeps
//! no offsets of its own: it looks at the log when it asks, and again when the response arrives.
//! A round costs work only for the partitions that changed, because the rest stay in the leader's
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

pub use batches::{BadBatch, Selected, select};
pub use links::LeaderLink;
pub use messages::{
    Action, Append, Ask, Bound, Ends, EpochEnd, Fetch, Key, LeaderResponse, Logs, Lookup, Next,
    RequestId, Row, Task, Ticket, code,
};
pub use reason::Reason;
pub use replica::{Facts, Status};
pub use tasks::{RESPONSES_HELD_MAX, STORE_WAIT_MS_MAX};
pub use throttle::Throttle;

use crate::units::{BrokerId, ByteCount, Offset, Timestamp, u64_of};
use fetcher::Fetcher;
use replica::Replica;

/// The bytes of all responses that one follower holds at a time. A leader exceeds its share only to
/// send one whole batch.
pub const RESPONSE_MEMORY_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// What the operator chooses.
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

/// What holds when a request is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// By a clock that never goes back.
    pub now: Timestamp,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// See [`Throttle::exceeded_until`].
    pub throttled_until: Option<Timestamp>,
}

/// The replicas of one shard, and the state of their replication.
#[derive(Debug)]
pub struct Follower {
    /// One for each leader that has a followed partition.
    fetchers: BTreeMap<BrokerId, Fetcher>,
    /// Which fetcher has a followed replica.
    leaders: BTreeMap<Key, BrokerId>,
    unfollowed: BTreeMap<Key, Replica>,
    context: Context,
    /// The bytes of all responses that it holds at a time.
    memory: ByteCount,
}

/// What the fetchers have in common.
#[derive(Debug)]
struct Context {
    settings: Settings,
    /// A fetcher's share of the memory.
    response_bytes_max: ByteCount,
    /// The last number that a request or a task got.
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
        let (fetchers, leaders, unfollowed) = Default::default();
        Follower { fetchers, leaders, unfollowed, context, memory: RESPONSE_MEMORY_BYTES_MAX }
    }

    /// Lowers the bytes of all responses that it holds at a time.
    #[must_use]
    pub fn within(self, memory: ByteCount) -> Follower {
        Follower { memory: memory.min(self.memory), ..self }
    }

    /// Takes what is true of a replica now. Also to be called, even with the same facts, when its
    /// log was changed by anything but a task: the leader goes on counting the old offset until a
    /// request names the partition.
    pub fn update(&mut self, key: Key, facts: Facts) {
        let broker = self.context.settings.broker;
        let leader = facts.leader_to_follow(broker);
        if let Some(fetcher) = self.fetcher_of(key).filter(|it| Ok(it.leader()) == leader) {
            return fetcher.update(key, facts);
        }
        let known = self.take(key);
        let is_news = known.as_ref().is_none_or(|it| it.facts.leader_to_follow(broker) != leader);
        let replica = Replica::new(facts, known.and_then(|it| it.task));
        let leader = match leader {
            Ok(leader) => leader,
            Err(reason) => {
                // The others are the controller's doing, or are told where they arise.
                if is_news && matches!(reason, Reason::NoAddress(_)) {
                    self.context.reports.push_back((key, reason));
                }
                self.unfollowed.insert(key, replica);
                return;
            }
        };
        self.leaders.insert(key, leader);
        self.fetchers.entry(leader).or_insert_with(|| Fetcher::new(leader)).add(key, replica);
    }

    /// Forgets a replica that is deleted, or assigned to other brokers.
    pub fn remove(&mut self, key: Key) {
        self.take(key);
    }

    /// Whether a replica that is not followed any more still has a task under way.
    pub fn has_task(&self, key: Key) -> bool {
        self.unfollowed.get(&key).is_some_and(|it| it.task.is_some())
    }

    /// Whether this broker is the replica's leader, by the last facts.
    pub fn is_elected(&self, key: Key) -> bool {
        let own = Some(self.context.settings.broker);
        self.unfollowed.get(&key).is_some_and(|it| it.facts.leader == own)
    }

    /// Whether an unanswered fetch confirms an offset of the replica to a leader.
    pub fn is_confirming(&self, key: Key) -> bool {
        self.fetchers.values().any(|it| it.is_confirming(key))
    }

    /// The brokers that lead a followed partition.
    pub fn leaders(&self) -> impl Iterator<Item = BrokerId> {
        self.fetchers.keys().copied()
    }

    /// What to send to `leader`. After a request, one of [`Follower::fetched`],
    /// [`Follower::listed`] and [`Follower::lost`] has to follow. It may leave tasks.
    pub fn next(&mut self, leader: BrokerId, moment: Moment, logs: &impl Logs) -> Next {
        let responses = u64_of(self.fetchers.len().max(1) * RESPONSES_HELD_MAX);
        let share = ByteCount(self.memory.0 / responses);
        self.context.response_bytes_max = share.min(self.context.settings.response_bytes_max);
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
        listed: Result<Offset, i16>,
        now: Timestamp,
        logs: &impl Logs,
    ) {
        if let Some(fetcher) = self.fetchers.get_mut(&id.leader) {
            fetcher.listed(id, listed, now, logs, &mut self.context);
        }
    }

    /// The connection to `leader` has failed or is given up, and its request with it.
    pub fn lost(&mut self, leader: BrokerId, now: Timestamp) {
        if let Some(fetcher) = self.fetchers.get_mut(&leader) {
            fetcher.lost(now, &self.context.settings);
        }
    }

    /// The next thing to do to a log. Each has to be started before the logs are changed in any
    /// other way, and ends with [`Follower::done`].
    pub fn pop_task(&mut self) -> Option<Task> {
        self.context.tasks.pop_front()
    }

    /// The next reason to tell the operator. One that lasts comes once.
    pub fn pop_report(&mut self) -> Option<(Key, Reason)> {
        self.context.reports.pop_front()
    }

    /// A task is over: what it appended is stored, or the log says why not. Names the leader for
    /// which [`Follower::next`] may have something new.
    pub fn done(
        &mut self,
        ticket: Ticket,
        outcome: Result<(), String>,
        now: Timestamp,
    ) -> Option<BrokerId> {
        if let Some(replica) = self.unfollowed.get_mut(&ticket.key) {
            replica.finish(ticket);
        }
        let leader = *self.leaders.get(&ticket.key)?;
        let reason = if ticket.reads_bucket { Reason::Bucket } else { Reason::Log };
        let fetcher = self.fetchers.get_mut(&leader)?;
        let failure = outcome.err().map(reason);
        fetcher.end_task(ticket, failure, now, &mut self.context).then_some(leader)
    }

    /// How a replica fares.
    pub fn status(&self, key: Key) -> Option<Status> {
        match self.leaders.get(&key) {
            Some(leader) => self.fetchers.get(leader)?.status(key),
            None => Some(self.unfollowed.get(&key)?.status(self.context.settings.broker)),
        }
    }

    /// How often a leader's response for a partition was damaged or impossible.
    pub fn refused_responses(&self) -> u64 {
        self.context.refused_responses
    }

    fn fetcher_of(&mut self, key: Key) -> Option<&mut Fetcher> {
        self.fetchers.get_mut(self.leaders.get(&key)?)
    }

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
