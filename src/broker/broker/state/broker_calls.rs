//! A shard's requests to other brokers about transactions and share state.
//!
//! Callers submit *entries*, and several entries are joined into one request. Each kind of entry
//! has a queue for each broker, so a marker that waits for replication holds up neither a
//! verification nor another broker.
//!
//! The response to a request waits for its slowest entry, and the connection is blocked until then.
//! So only entries that wait for the same partitions share a request, and a stalled partition
//! leaves the other connections free for the other entries.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

use crate::broker::state::BrokerShard;
use crate::broker::state::call_entries::{CallEntry, StateEntry};
use crate::broker::state::membership::Membership;
use crate::broker::state::outage::Outage;
use crate::client::{ClientError, ConnectionOptions, Peer, join_address};
use crate::coordinator::transactions::TopicPartition;
use crate::logger;
use crate::shard::runtime;
use crate::units::{BrokerId, PartitionId};
use crate::wire::cluster::{AdditionEntry, MarkerEntry};

/// The most connections of one queue. Another one is opened only when all are busy. The limit
/// suffices for all 50 partitions that `__transaction_state` has by default.
pub const CONNECTIONS_MAX: usize = 100;

/// The most requests in flight of one queue that wait for the same partitions.
pub const GROUP_REQUESTS_MAX: usize = 2;

/// The most entries in one queue. Further entries fail at once, and their senders try again.
pub const QUEUED_MAX: usize = 10_000;

/// The most entries in one request.
pub const JOINED_MAX: usize = 100;

/// A connection that has been idle for so long is closed.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The pause after a failure, so that a broker that is down isn't dialled for each request.
const BACKOFF: Duration = Duration::from_millis(100);

/// A shard's queues to the other brokers. They are unused in standalone mode.
#[derive(Default)]
pub struct BrokerCalls {
    /// The queues for WriteTxnMarkers.
    pub markers: Queues<MarkerEntry>,
    /// The queues for AddPartitionsToTxn.
    pub additions: Queues<AdditionEntry>,
    /// The queues for the APIs of the share coordinator.
    pub share_state: Queues<StateEntry>,
}

/// The queues of one kind of entry.
pub struct Queues<E: CallEntry> {
    by_target: RefCell<HashMap<Target, Rc<Queue<E>>>>,
}

/// One run of a broker's process. Each run gets a new queue, so that requests do not wait for dead
/// connections to an earlier run.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Target {
    id: BrokerId,
    broker_epoch: i64,
    address: String,
}

/// Delivers an entry's outcome to its caller. The channel is closed if the caller has given up.
type Reply<E> = oneshot::Sender<<E as CallEntry>::Outcome>;

/// Entries of one group may share a request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Group {
    /// Entries about transactions. The number is a hash of the partitions whose replication the
    /// response waits for.
    Transactions(u64),
    /// Operations for share coordinators.
    SharePartitions {
        /// The API key of the operations.
        api: i16,
        /// The share group of the operations.
        group: Arc<str>,
        /// The partition of the internal topic that the operations wait for. It is `None` if they
        /// may wait for other partitions.
        awaited: Option<PartitionId>,
    },
}

struct Queued<E: CallEntry> {
    entry: E,
    group: Group,
    reply: Reply<E>,
}

/// The entries for one request, and the reply channel of each in the same order.
struct Joined<E: CallEntry> {
    entries: Vec<E>,
    replies: Vec<Reply<E>>,
}

struct Queue<E: CallEntry> {
    target: Target,
    membership: Arc<Membership>,
    options: ConnectionOptions,
    request_timeout: Duration,
    entries: RefCell<VecDeque<Queued<E>>>,
    /// Wakes an idle task when an entry may be sent.
    has_sendable_entry: Notify,
    /// The number of tasks that serve the queue. Each has one connection.
    task_count: Cell<usize>,
    /// The number of unanswered requests of each group that has any.
    in_flight: RefCell<HashMap<Group, usize>>,
    outage: RefCell<Outage>,
}

impl Group {
    /// The group of transactions that are answered once a write to these partitions is replicated.
    pub fn awaiting(partitions: &[TopicPartition]) -> Group {
        let mut hasher = DefaultHasher::new();
        for TopicPartition { topic, partition } in partitions {
            (topic.as_str(), partition.0).hash(&mut hasher);
        }
        Group::Transactions(hasher.finish())
    }
}

impl<E: CallEntry> Default for Queues<E> {
    fn default() -> Queues<E> {
        Queues { by_target: RefCell::default() }
    }
}

impl<E: CallEntry> Queues<E> {
    /// Sends an entry once, and returns its outcome if the broker responds. The entry is not sent
    /// if the future is dropped while the entry is still queued.
    pub async fn call(
        &self,
        broker: &BrokerShard,
        to: BrokerId,
        group: Group,
        entry: E,
    ) -> Option<E::Outcome> {
        let (reply, outcome) = oneshot::channel();
        let queue = self.queue_to(broker, to)?;
        queue.push(Queued { entry, group, reply });
        outcome.await.ok()
    }

    /// Returns the queue to the current run of a broker, and creates it if necessary. Returns
    /// `None` if that broker has no known address.
    fn queue_to(&self, broker: &BrokerShard, id: BrokerId) -> Option<Rc<Queue<E>>> {
        let shared = &broker.shared;
        let image = broker.image();
        let config = shared.config.cluster.as_ref()?;
        let registration = image.broker(id)?;
        let listener = &config.inter_broker_listener;
        let Some(endpoint) = registration.endpoint(listener) else {
            broker.log_once_a_minute(|| {
                format!("broker {id} lacks the inter-broker listener {listener}")
            });
            return None;
        };
        let address = join_address(&endpoint.host, endpoint.port.into());
        let target = Target { id, broker_epoch: registration.epoch, address };

        let mut queues = self.by_target.borrow_mut();
        if let Some(queue) = queues.get(&target) {
            return Some(queue.clone());
        }

        let client_id = format!("broker-{}-{}-{}", shared.node, E::PURPOSE, broker.shard);
        let queue = Rc::new(Queue {
            target: target.clone(),
            membership: shared.cluster.clone()?,
            options: ConnectionOptions { client_id, ..ConnectionOptions::default() },
            request_timeout: Duration::from_millis(config.request_timeout_ms),
            entries: RefCell::default(),
            has_sendable_entry: Notify::new(),
            task_count: Cell::new(0),
            in_flight: RefCell::default(),
            outage: RefCell::default(),
        });
        queues.retain(|_, other| 0 < other.task_count.get());
        queues.insert(target, queue.clone());
        Some(queue)
    }
}

impl<E: CallEntry> Queue<E> {
    /// Queues an entry. A full queue drops the entry, which closes its reply channel.
    fn push(self: &Rc<Self>, queued: Queued<E>) {
        if self.entries.borrow().len() < QUEUED_MAX {
            self.entries.borrow_mut().push_back(queued);
            self.dispatch();
        }
    }

    /// Wakes or spawns a task for the next request, if one may be sent.
    fn dispatch(self: &Rc<Self>) {
        if self.next_group().is_none() {
            return;
        }

        let busy_tasks: usize = self.in_flight.borrow().values().sum();
        if busy_tasks == self.task_count.get() && busy_tasks < CONNECTIONS_MAX {
            self.task_count.update(|count| count + 1);
            runtime::spawn(self.clone().serve());
        }
        // Waking the task that was busy last lets spare connections reach their idle limit.
        self.has_sendable_entry.notify_last();
    }

    /// The group of the oldest entry that may be sent now.
    fn next_group(&self) -> Option<Group> {
        let entries = self.entries.borrow();
        let in_flight = self.in_flight.borrow();
        let has_room =
            |group: &Group| in_flight.get(group).is_none_or(|&count| count < GROUP_REQUESTS_MAX);
        let oldest = entries.iter().find(|queued| has_room(&queued.group))?;
        Some(oldest.group.clone())
    }

    /// Sends requests over one connection, until the task has been idle for [`IDLE_MAX`].
    async fn serve(self: Rc<Self>) {
        let mut idle_peer = None;
        while self.wait_for_work().await {
            match self.connect_and_send(idle_peer.take()).await {
                Ok(peer) => idle_peer = Some(peer),
                Err(error) => {
                    self.outage.borrow_mut().fail(&self.failure_line(&error.to_string()));
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
        self.task_count.update(|count| count - 1);
    }

    /// Sends the next request over `idle_peer`, or over a new connection if that one is missing or
    /// closed. Returns the connection for the next request.
    async fn connect_and_send(
        self: &Rc<Self>,
        idle_peer: Option<Peer>,
    ) -> Result<Peer, ClientError> {
        let peer = match idle_peer.filter(|peer| !peer.is_closed()) {
            Some(peer) => peer,
            None => {
                let security = &self.membership.to_brokers;
                match Peer::open(&self.target.address, &self.options, security).await {
                    Ok(peer) => peer,
                    Err(error) => {
                        // The broker is unreachable, so all queued entries fail.
                        self.entries.borrow_mut().clear();
                        return Err(error);
                    }
                }
            }
        };
        self.send_next(&peer).await?;
        Ok(peer)
    }

    /// Waits for an entry that may be sent. Returns `false` if none comes within [`IDLE_MAX`].
    async fn wait_for_work(&self) -> bool {
        while self.next_group().is_none() {
            let wakeup = tokio::time::timeout(IDLE_MAX, self.has_sendable_entry.notified()).await;
            if wakeup.is_err() {
                return self.next_group().is_some();
            }
        }
        true
    }

    /// Takes the group's oldest entries out of the queue, as many as one request may have. It also
    /// drops the entries of any group whose callers have given up.
    fn take(&self, group: &Group) -> Joined<E> {
        let mut queue = self.entries.borrow_mut();
        let mut joined = Joined { entries: Vec::new(), replies: Vec::new() };
        let mut ids = BTreeSet::new();
        let mut size = 0;
        for queued in std::mem::take(&mut *queue) {
            if queued.reply.is_closed() {
                continue;
            }
            if queued.group != *group {
                queue.push_back(queued);
                continue;
            }

            // The first entry is taken whatever its size, and a request has each id only once.
            size += queued.entry.size();
            let has_room = ids.is_empty() || (ids.len() < JOINED_MAX && size <= E::SIZE_MAX);
            if has_room && ids.insert(queued.entry.id()) {
                joined.entries.push(queued.entry);
                joined.replies.push(queued.reply);
            } else {
                queue.push_back(queued);
            }
        }
        joined
    }

    async fn send_next(self: &Rc<Self>, peer: &Peer) -> Result<(), ClientError> {
        let Some(group) = self.next_group() else { return Ok(()) };
        let joined = self.take(&group);
        *self.in_flight.borrow_mut().entry(group.clone()).or_default() += 1;
        // Another task may send the remaining entries meanwhile.
        self.dispatch();

        let outcome = self.send(peer, joined).await;

        let mut in_flight = self.in_flight.borrow_mut();
        if let Some(count) = in_flight.get_mut(&group) {
            *count -= 1;
            if *count == 0 {
                in_flight.remove(&group);
            }
        }
        outcome
    }

    /// Sends one request, and delivers the outcome of each of its entries.
    async fn send(&self, peer: &Peer, joined: Joined<E>) -> Result<(), ClientError> {
        let Joined { entries, replies } = joined;
        if entries.is_empty() {
            return Ok(());
        }
        let outcomes = E::send(entries, peer, self.request_timeout).await?;
        let is_denied = outcomes.iter().any(E::is_denied);
        for (outcome, reply) in outcomes.into_iter().zip(replies) {
            // The caller may have given up.
            drop(reply.send(outcome));
        }

        let mut outage = self.outage.borrow_mut();
        if is_denied {
            outage.warn(&self.failure_line("this broker's principal needs CLUSTER_ACTION"));
        } else if outage.end() {
            logger::info!("broker {} answers {} again", self.target.id, E::NAME);
        }
        Ok(())
    }

    fn failure_line(&self, why: &str) -> String {
        format!("{} to broker {} fails: {why}", E::NAME, self.target.id)
    }
}
