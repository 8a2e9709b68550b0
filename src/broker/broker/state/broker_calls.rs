//! A shard's requests to other brokers about transactions and share state.
//!
//! Each kind of entry has a queue for each broker, so a marker that waits for replication holds up
//! neither a verification nor another broker. A request is answered when its slowest entry is, and
//! blocks its connection until then. So only entries that wait for the same partitions share a
//! request, and a stalled partition leaves the other connections to the other entries.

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

/// Connections of one queue. Another is opened only when all are busy. They suffice for all 50
/// partitions that `__transaction_state` has by default.
pub const CONNECTIONS_MAX: usize = 100;

/// Requests of one queue in flight that wait for the same partitions.
pub const GROUP_REQUESTS_MAX: usize = 2;

/// Entries in one queue. Further ones fail at once, and their senders try again.
pub const QUEUED_MAX: usize = 10_000;

/// Entries in one request.
pub const JOINED_MAX: usize = 100;

/// A connection that has been idle for so long is closed.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The pause after a failure, so that a broker that is down isn't dialled for each request.
const BACKOFF: Duration = Duration::from_millis(100);

/// Unused in standalone mode.
#[derive(Default)]
pub struct BrokerCalls {
    /// WriteTxnMarkers.
    pub markers: Queues<MarkerEntry>,
    /// AddPartitionsToTxn.
    pub additions: Queues<AdditionEntry>,
    /// The APIs of the share coordinator.
    pub share_state: Queues<StateEntry>,
}

/// The queues of one kind of entry.
pub struct Queues<E: CallEntry>(RefCell<HashMap<Target, Rc<Queue<E>>>>);

/// One run of a broker's process: requests to the next don't wait for dead connections to this one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Target {
    id: BrokerId,
    broker_epoch: i64,
    address: String,
}

/// Receives an entry's outcome. It is closed when the entry is no longer wanted.
type Reply<E> = oneshot::Sender<<E as CallEntry>::Outcome>;

/// Entries of one group may share a request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Group {
    /// Transactions, by a hash of the partitions whose replication the response waits for.
    Transactions(u64),
    /// Operations for share coordinators.
    SharePartitions {
        /// Their API.
        api: i16,
        /// Their share group.
        group: Arc<str>,
        /// Their partition of the internal topic, unless they may wait for other partitions.
        awaited: Option<PartitionId>,
    },
}

struct Queued<E: CallEntry> {
    entry: E,
    group: Group,
    reply: Reply<E>,
}

struct Queue<E: CallEntry> {
    target: Target,
    membership: Arc<Membership>,
    options: ConnectionOptions,
    request_timeout: Duration,
    entries: RefCell<VecDeque<Queued<E>>>,
    arrived: Notify,
    /// Tasks that serve the queue, each with one connection.
    tasks: Cell<usize>,
    /// The number of unanswered requests of each group that has any.
    in_flight: RefCell<HashMap<Group, usize>>,
    outage: RefCell<Outage>,
}

impl Group {
    /// The group of transactions that are answered once a write to these partitions is replicated.
    pub fn awaiting(partitions: &[TopicPartition]) -> Group {
        let mut hasher = DefaultHasher::new();
        partitions.iter().for_each(|it| (it.topic.as_str(), it.partition.0).hash(&mut hasher));
        Group::Transactions(hasher.finish())
    }
}

impl<E: CallEntry> Default for Queues<E> {
    fn default() -> Queues<E> {
        Queues(RefCell::default())
    }
}

impl<E: CallEntry> Queues<E> {
    /// Sends an entry once, and returns its outcome if the broker answers. An entry whose future is
    /// dropped in time is not sent.
    pub async fn call(
        &self,
        broker: &BrokerShard,
        to: BrokerId,
        group: Group,
        entry: E,
    ) -> Option<E::Outcome> {
        let (reply, replied) = oneshot::channel();
        self.queue(broker, to)?.push(Queued { entry, group, reply });
        replied.await.ok()
    }

    fn queue(&self, broker: &BrokerShard, id: BrokerId) -> Option<Rc<Queue<E>>> {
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
        let mut queues = self.0.borrow_mut();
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
            arrived: Notify::new(),
            tasks: Cell::new(0),
            in_flight: RefCell::default(),
            outage: RefCell::default(),
        });
        queues.retain(|_, it| 0 < it.tasks.get());
        queues.insert(target, queue.clone());
        Some(queue)
    }
}

impl<E: CallEntry> Queue<E> {
    fn push(self: &Rc<Self>, queued: Queued<E>) {
        if self.entries.borrow().len() < QUEUED_MAX {
            self.entries.borrow_mut().push_back(queued);
            self.dispatch();
        }
    }

    /// Finds a task for the next request, if one may be sent.
    fn dispatch(self: &Rc<Self>) {
        if self.next_group().is_none() {
            return;
        }
        let busy: usize = self.in_flight.borrow().values().sum();
        if busy == self.tasks.get() && busy < CONNECTIONS_MAX {
            self.tasks.update(|it| it + 1);
            runtime::spawn(self.clone().serve());
        }
        // Waking the task that was busy last lets spare connections reach their idle limit.
        self.arrived.notify_last();
    }

    /// The group of the oldest entry that may be sent now.
    fn next_group(&self) -> Option<Group> {
        let entries = self.entries.borrow();
        let in_flight = self.in_flight.borrow();
        let has_room = |it: &&Group| in_flight.get(*it).is_none_or(|it| *it < GROUP_REQUESTS_MAX);
        entries.iter().map(|it| &it.group).find(has_room).cloned()
    }

    async fn serve(self: Rc<Self>) {
        let mut kept: Option<Peer> = None;
        while self.has_work().await {
            let peer = match kept.take().filter(|it| !it.is_closed()) {
                Some(peer) => Ok(peer),
                None => {
                    let security = &self.membership.to_brokers;
                    Peer::open(&self.target.address, &self.options, security).await
                }
            };
            let outcome = match peer {
                Ok(peer) => self.send_next(&peer).await.map(|()| peer),
                Err(error) => {
                    self.entries.borrow_mut().clear();
                    Err(error)
                }
            };
            match outcome {
                Ok(peer) => kept = Some(peer),
                Err(error) => {
                    self.outage.borrow_mut().fail(&self.failure(&error.to_string()));
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
        self.tasks.update(|it| it - 1);
    }

    /// Waits for an entry that may be sent; `false` if none comes within [`IDLE_MAX`].
    async fn has_work(&self) -> bool {
        while self.next_group().is_none() {
            if tokio::time::timeout(IDLE_MAX, self.arrived.notified()).await.is_err() {
                return self.next_group().is_some();
            }
        }
        true
    }

    /// The group's oldest entries that are still wanted, as many as one request may have.
    fn take(&self, group: &Group) -> (Vec<E>, Vec<Reply<E>>) {
        let mut queued = self.entries.borrow_mut();
        let mut taken = (Vec::new(), Vec::new());
        let mut keys = BTreeSet::new();
        let mut size = 0;
        let mut fits = |entry: &E| {
            size += entry.size();
            let is_full = JOINED_MAX <= keys.len() || E::SIZE_MAX < size;
            (!is_full || keys.is_empty()) && keys.insert(entry.id())
        };
        for it in std::mem::take(&mut *queued).into_iter().filter(|it| !it.reply.is_closed()) {
            if it.group == *group && fits(&it.entry) {
                taken.0.push(it.entry);
                taken.1.push(it.reply);
            } else {
                queued.push_back(it);
            }
        }
        taken
    }

    async fn send_next(self: &Rc<Self>, peer: &Peer) -> Result<(), ClientError> {
        let Some(group) = self.next_group() else { return Ok(()) };
        let (entries, replies) = self.take(&group);
        *self.in_flight.borrow_mut().entry(group.clone()).or_default() += 1;
        self.dispatch();
        let outcome = self.send(peer, entries, replies).await;
        self.in_flight.borrow_mut().retain(|it, count| {
            *count -= usize::from(*it == group);
            0 < *count
        });
        outcome
    }

    async fn send(
        &self,
        peer: &Peer,
        entries: Vec<E>,
        replies: Vec<Reply<E>>,
    ) -> Result<(), ClientError> {
        if entries.is_empty() {
            return Ok(());
        }
        let outcomes = E::send(entries, peer, self.request_timeout).await?;
        let is_denied = outcomes.iter().any(E::is_denied);
        for (outcome, reply) in outcomes.into_iter().zip(replies) {
            // Whoever asked may be gone.
            drop(reply.send(outcome));
        }
        let mut outage = self.outage.borrow_mut();
        if is_denied {
            outage.warn(&self.failure("this broker's principal needs CLUSTER_ACTION"));
        } else if outage.end() {
            logger::info!("broker {} answers {} again", self.target.id, E::NAME);
        }
        Ok(())
    }

    fn failure(&self, why: &str) -> String {
        format!("{} to broker {} fails: {why}", E::NAME, self.target.id)
    }
}
