//! The hub's two brokers, and connections to them that lose requests and answers.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;

use super::Dice;
use super::gateway::{Directory, describe};
use super::hub::Cluster;
use super::log::{Log, number, records, refusal, unpacked};
use crate::client::{
    self, Broker, ClientError, Fetched, Isolation, ProduceOutcome, ProducerIdentity, Topic,
    TopicPartition,
};
use crate::format::stored;
use crate::forward::Place;
use crate::forwarder::sides::{Access, Channel, Description, Logs, Wanted};
use crate::units::{ProducerEpoch, ProducerId, TopicId, usize_of};
use crate::wire::error::ErrorCode;

pub const ADDRESSES: [&str; 2] = ["a.example:9092", "b.example:9092"];

pub struct Hub {
    pub cluster: Cluster,
    pub dice: Dice,
    /// A broker that has lost its controllers, with its last state.
    pub stale: Option<(usize, Cluster)>,
    /// The number of brokers that metadata names.
    pub brokers: usize,
    /// The directories of all gateways, in all their runs.
    pub gateways: Vec<Rc<RefCell<Directory>>>,
    pub may_read: bool,
    /// Whether the topic has yet to be created by a lookup.
    pub lacks_topic: bool,
    pub names_records: bool,
    /// The error that every batch gets, if any.
    pub breakdown: Option<ErrorCode>,
    /// The connections before this number are closed.
    pub first_open: u64,
    /// The connections before this number carry nothing, and nobody is told.
    pub first_alive: u64,
    pub connections: u64,
    /// Batches whose connections have ended, and which may still arrive.
    pub late: Vec<Request>,
    /// The numbers of all records that were ever stored, in that order.
    pub stored: Vec<u32>,
    /// The number of requests for producer ids that were answered, of batches, and of the others.
    pub ids_given: u64,
    pub batches: u64,
    pub questions: u64,
}

#[derive(Clone)]
pub struct Request {
    broker: usize,
    partition: usize,
    topic_id: TopicId,
    batch: Bytes,
}

pub struct Connection {
    hub: Rc<RefCell<Hub>>,
    broker: usize,
    number: u64,
    is_closed: Cell<bool>,
    is_silent: Cell<bool>,
    /// A broker takes the requests of a connection in their order.
    turn: Mutex<()>,
}

impl Hub {
    pub fn new(cluster: Cluster, dice: Dice) -> Hub {
        Hub {
            cluster,
            dice,
            stale: None,
            brokers: ADDRESSES.len(),
            gateways: Vec::new(),
            may_read: true,
            lacks_topic: false,
            names_records: true,
            breakdown: None,
            first_open: 0,
            first_alive: 0,
            connections: 0,
            late: Vec::new(),
            stored: Vec::new(),
            ids_given: 0,
            batches: 0,
            questions: 0,
        }
    }

    /// Ends the brokers' processes. Their connections may fail at once, or stay silent.
    pub fn stop(&mut self) {
        self.late.clear();
        self.stale = None;
        if self.dice.is_fault(4) {
            self.first_alive = self.connections;
        } else {
            self.first_open = self.connections;
        }
    }

    pub fn produce(&mut self, request: &Request) -> Result<ProduceOutcome, ClientError> {
        let Request { broker, partition, topic_id, batch } = request;
        if self.view(*broker).leader == *broker && self.cluster.leader != *broker {
            return Err(refusal(ErrorCode::RequestTimedOut));
        }
        let end = self.log(*broker, *partition)?.end;
        if *topic_id != self.cluster.topic_id {
            return Err(refusal(ErrorCode::UnknownTopicId));
        }
        self.breakdown.map(refusal).map_or(Ok(()), Err)?;
        let outcome = self.cluster.produce(*partition, batch, self.names_records);
        if end < self.cluster.logs[*partition].end {
            self.stored.extend(records(&unpacked(batch)).map(|record| number(&record)));
        }
        Ok(outcome)
    }

    fn view(&self, broker: usize) -> &Cluster {
        let stale = self.stale.as_ref().filter(|(stale, _)| *stale == broker);
        stale.map_or(&self.cluster, |(_, cluster)| cluster)
    }

    fn log(&self, broker: usize, partition: usize) -> Result<&Log, ClientError> {
        let cluster = self.view(broker);
        if cluster.leader != broker {
            return Err(refusal(ErrorCode::NotLeaderOrFollower));
        }
        cluster.logs.get(partition).ok_or(refusal(ErrorCode::UnknownTopicOrPartition))
    }
}

impl Connection {
    /// `request` is the batch that may arrive late if the request is lost.
    async fn exchange<T>(
        &self,
        request: Option<&Request>,
        respond: impl FnOnce(&mut Hub) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let turn = self.turn.lock().await;
        // Batches are large, and so the likeliest to be lost.
        let odds = if request.is_some() { 10 } else { 80 };
        if let Err(lost) = self.travel(odds).await {
            let hub = &mut *self.hub.borrow_mut();
            if hub.first_open.max(hub.first_alive) <= self.number {
                hub.late.extend(request.cloned());
            }
            return Err(lost);
        }
        let response = {
            let hub = &mut *self.hub.borrow_mut();
            hub.batches += u64::from(request.is_some());
            hub.questions += u64::from(request.is_none());
            respond(hub)
        };
        drop(turn);
        self.travel(odds).await?;
        response
    }

    async fn travel(&self, odds: u64) -> Result<(), ClientError> {
        let dice = self.hub.borrow().dice.clone();
        tokio::time::sleep(Duration::from_millis(dice.below(60))).await;
        if dice.is_fault(odds) {
            let end = if dice.one_in(12) { &self.is_silent } else { &self.is_closed };
            end.set(true);
        }
        while !self.is_closed() {
            if !self.is_silent.get() && self.hub.borrow().first_alive <= self.number {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Err(ClientError::Lost { address: ADDRESSES[self.broker].into(), why: String::new() })
    }

    async fn look<T>(
        &self,
        at: &TopicPartition,
        look: impl FnOnce(&Log) -> T,
    ) -> Result<T, ClientError> {
        self.exchange(None, |hub| hub.log(self.broker, index(at)).map(look)).await
    }
}

impl Logs for Connection {
    async fn offset(&self, at: &TopicPartition, target: i64) -> Result<Place, ClientError> {
        self.look(at, |log| log.offset(target)).await
    }

    async fn epoch_end(
        &self,
        at: &TopicPartition,
        epoch: i32,
    ) -> Result<Option<Place>, ClientError> {
        self.look(at, |log| log.epoch_end(epoch)).await
    }

    async fn read(
        &self,
        at: &TopicPartition,
        offset: i64,
        bytes_max: usize,
        _: Isolation,
    ) -> Result<Fetched, ClientError> {
        assert!(self.hub.borrow().may_read, "the hub has said that it would refuse this");
        self.look(at, |log| log.read(offset, bytes_max)).await?
    }
}

impl Channel for Connection {
    type Network = Rc<RefCell<Hub>>;

    async fn open(network: &Self::Network, address: &str) -> Result<Connection, ClientError> {
        let hub = &mut *network.borrow_mut();
        hub.connections += 1;
        Ok(Connection {
            hub: network.clone(),
            broker: ADDRESSES.iter().position(|known| *known == address).expect("it is a broker"),
            number: hub.connections - 1,
            is_closed: Cell::new(false),
            is_silent: Cell::new(false),
            turn: Mutex::new(()),
        })
    }

    fn is_closed(&self) -> bool {
        self.is_closed.get() || self.number < self.hub.borrow().first_open
    }

    fn close(&self) {
        self.is_closed.set(true);
    }

    fn set_waiting(&self, _: bool) {}

    fn logs(&self) -> &impl Logs {
        self
    }

    async fn describe(
        &self,
        topics: &[Wanted],
        may_create: bool,
    ) -> Result<Description, ClientError> {
        let describe = |hub: &mut Hub| {
            hub.lacks_topic &= !may_create;
            let view = hub.view(self.broker);
            let leader = i32::try_from(view.leader).expect("there are two brokers");
            let partitions = (0..).zip(&view.logs).map(|(index, log)| describe(index, leader, log));
            let topic = |wanted: &Wanted| Topic {
                name: wanted.name.clone(),
                id: view.topic_id,
                error_code: 0,
                partitions: partitions.clone().collect(),
            };
            let brokers = (0..).zip(ADDRESSES).map(|(id, at)| Broker { id, address: at.into() });
            let cluster = client::Cluster {
                id: Some(view.id.to_string()),
                controller: -1,
                brokers: brokers.take(hub.brokers).collect(),
                topics: if hub.lacks_topic {
                    Vec::new()
                } else {
                    topics.iter().map(topic).collect()
                },
            };
            let access = Access { denies_reading: !hub.may_read, ..Access::default() };
            let access = topics.iter().map(|topic| (topic.name.clone(), access)).collect();
            Ok(Description { cluster, access })
        };
        self.exchange(None, describe).await
    }

    async fn producer_id(&self) -> Result<ProducerIdentity, ClientError> {
        let next = |hub: &mut Hub| {
            hub.cluster.producer_ids += 1;
            Ok(ProducerId(hub.cluster.producer_ids))
        };
        let id = self.exchange(None, next).await?;
        self.hub.borrow_mut().ids_given += 1;
        Ok(ProducerIdentity { id, epoch: ProducerEpoch(0) })
    }

    async fn produce(
        &self,
        to: &TopicPartition,
        topic_id: TopicId,
        batch: Bytes,
    ) -> Result<ProduceOutcome, ClientError> {
        let header = stored::header(&batch).expect("it is a batch");
        let is_planned = |gateway: &Rc<RefCell<Directory>>| gateway.borrow().has_plan_of(&header);
        assert!(self.hub.borrow().gateways.iter().any(is_planned), "it is sent before its commit");
        let request = Request { broker: self.broker, partition: index(to), topic_id, batch };
        self.exchange(Some(&request), |hub| hub.produce(&request)).await
    }
}

fn index(at: &TopicPartition) -> usize {
    usize_of(at.partition.unsigned_abs().into())
}
