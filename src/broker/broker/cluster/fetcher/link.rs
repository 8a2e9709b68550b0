//! One shard's connection to one leader, and the task that sends its requests.

use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, Sleep};

use super::{Driver, tasks};
use crate::broker::state::outage::Outage;
use crate::client::{ConnectionOptions, Peer};
use crate::config::HostPort;
use crate::format::kraft::BrokerRegistration;
use crate::logger;
use crate::replica::follower::{
    Ask, Bound, EpochEnd, Fetch, Key, LeaderLink, LeaderResponse, Lookup, Next, Row,
};
use crate::shard::runtime;
use crate::units::{BrokerId, Timestamp};
use crate::wire::cluster::{
    Call, FetchedPartition, LogEdge, ReplicaFetch, ReplicaListOffsets, WantedPartition,
};
use crate::wire::error::ErrorCode;

/// One run of a leader's process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Target {
    leader: BrokerId,
    broker_epoch: i64,
    address: String,
}

/// The handle of a link's task.
pub(super) struct Link(Rc<Control>);

/// What the handle and the task share.
struct Control {
    target: Target,
    woken: Notify,
    closed: Notify,
}

/// What the task owns.
struct Requester {
    driver: Rc<Driver>,
    link: Rc<Control>,
    peer: Option<Peer>,
    outage: Outage,
}

impl Target {
    pub fn of(leader: &BrokerRegistration, listener: &str) -> Option<Target> {
        let endpoint = leader.endpoint(listener)?;
        let address = HostPort { host: endpoint.host.clone(), port: endpoint.port }.to_string();
        Some(Target { leader: leader.id, broker_epoch: leader.epoch, address })
    }

    pub async fn connect(&self, driver: &Driver) -> Result<Peer, String> {
        let broker = &driver.broker;
        let client_id = format!("broker-{}-fetcher-{}", broker.shared.node, broker.shard);
        let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
        let security = &driver.membership.to_brokers;
        let peer = Peer::open(&self.address, &options, security).await;
        peer.map_err(|error| error.to_string())
    }
}

impl Link {
    pub fn open(driver: &Rc<Driver>, target: Target) -> Link {
        let link = Rc::new(Control { target, woken: Notify::new(), closed: Notify::new() });
        let driver = driver.clone();
        let own = link.clone();
        let requester =
            Requester { driver, link: link.clone(), peer: None, outage: Outage::default() };
        runtime::spawn(async move {
            tokio::select! {
                // Once it is closed, the follower must hear no more from it.
                biased;
                () = own.closed.notified() => {}
                () = requester.run() => {}
            }
        });
        Link(link)
    }
}

impl LeaderLink for Link {
    type Target = Target;

    fn target(&self) -> &Target {
        &self.0.target
    }

    fn wake(&mut self) {
        self.0.woken.notify_one();
    }

    fn close(self) {
        self.0.closed.notify_one();
    }
}

impl Requester {
    async fn run(mut self) {
        // Moving a timer to a later time is cheap. A new one in each round would wake the thread.
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let driver = self.driver.clone();
        let leader = self.link.target.leader;
        loop {
            let next = driver.follower.borrow_mut().next(leader, driver.moment(), &*driver);
            tasks::start_all(&driver);
            let outcome = match next {
                Next::Fetch(fetch) => self.fetch(&fetch).await,
                Next::Lookup(lookup) => self.look_up(&lookup).await,
                Next::Wait(until) => {
                    self.wait(until, timer.as_mut()).await;
                    continue;
                }
            };
            tasks::start_all(&driver);
            self.tell(outcome);
        }
    }

    async fn wait(&self, until: Option<Timestamp>, mut timer: Pin<&mut Sleep>) {
        if let Some(until) = until {
            let left_ms = u64::try_from(until.0 - self.driver.now().0).unwrap_or(0);
            timer.as_mut().reset(Instant::now() + Duration::from_millis(left_ms));
        }
        tokio::select! {
            biased;
            () = self.link.woken.notified() => {}
            () = timer, if until.is_some() => {}
        }
    }

    async fn fetch(&mut self, fetch: &Fetch) -> Result<(), String> {
        let config = self.driver.config.fetch;
        let wanted = fetch.partitions.iter().map(|it| wanted(*it, config.partition_bytes_max));
        let partitions = Vec::from_iter(wanted);
        let request = ReplicaFetch {
            metadata_version: Some(self.driver.metadata_version.get()),
            cluster_id: None,
            replica: self.driver.broker.shared.node,
            broker_epoch: fetch.broker_epoch,
            wait_max_ms: i32::try_from(fetch.wait_ms_max).unwrap_or(i32::MAX),
            bytes_min: config.bytes_min,
            bytes_max: i32::try_from(fetch.bytes_max.0).unwrap_or(i32::MAX),
            session_id: fetch.session_id,
            session_epoch: fetch.session_epoch,
            partitions: &partitions,
            forgotten: &fetch.forgotten,
        };
        let fetched = self.call(&request).await?;
        let driver = &*self.driver;
        let error = fetched.error;
        let session_id = fetched.session_id;
        let rows = fetched.partitions.into_iter().map(row);
        let response =
            LeaderResponse { request: fetch.id, error: error.to_wire(), session_id, rows };
        driver.follower.borrow_mut().fetched(response, driver.now(), driver);
        // An error of an increment only means that the leader has dropped the session.
        match error.is_none() || fetch.session_epoch != 0 {
            true => Ok(()),
            false => Err(format!("it answers with {}", error.name())),
        }
    }

    async fn look_up(&mut self, lookup: &Lookup) -> Result<(), String> {
        let image = self.driver.broker.image();
        let (topic, partition) = lookup.key;
        let listed = match image.topic_by_id(topic) {
            Some(topic) => {
                let request = ReplicaListOffsets {
                    replica: self.driver.broker.shared.node,
                    topic: topic.name.as_str(),
                    partition,
                    leader_epoch: lookup.leader_epoch,
                    edge: match lookup.bound {
                        Bound::Latest => LogEdge::End,
                        Bound::Earliest => LogEdge::Start,
                    },
                };
                self.call(&request).await?.map(|it| it.offset)
            }
            None => Err(ErrorCode::UnknownTopicId),
        };
        let driver = &*self.driver;
        let listed = listed.map_err(ErrorCode::to_wire);
        driver.follower.borrow_mut().listed(lookup.id, listed, driver.now(), driver);
        Ok(())
    }

    /// Tells the follower if the request is lost.
    async fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, String> {
        let outcome = self.exchange(request).await;
        if outcome.is_err() {
            self.driver.follower.borrow_mut().lost(self.link.target.leader, self.driver.now());
        }
        outcome
    }

    async fn exchange<C: Call>(&mut self, request: &C) -> Result<C::Response, String> {
        let limit = Duration::from_millis(self.driver.config.fetch.socket_timeout_ms);
        let peer = match self.peer.take().filter(|it| !it.is_closed()) {
            Some(peer) => peer,
            None => Box::pin(self.link.target.connect(&self.driver)).await?,
        };
        let response = peer.call(request, limit).await.map_err(|error| error.to_string())?;
        self.peer = Some(peer);
        Ok(response)
    }

    fn tell(&mut self, outcome: Result<(), String>) {
        let leader = self.link.target.leader;
        if let Err(why) = outcome {
            self.outage.fail(&format!("cannot fetch from broker {leader}: {why}"));
        } else if self.outage.end() {
            logger::info!("fetching from broker {leader} again");
        }
    }
}

fn wanted(((topic, partition), ask): (Key, Ask), bytes_max: i32) -> WantedPartition {
    WantedPartition {
        topic,
        partition,
        leader_epoch: ask.leader_epoch,
        offset: ask.offset,
        last_fetched_epoch: ask.last_epoch,
        log_start: Some(ask.log_start),
        bytes_max,
        directory: None,
        high_watermark: None,
    }
}

fn row(fetched: FetchedPartition) -> Row {
    Row {
        key: (fetched.topic, fetched.partition),
        error: fetched.error.to_wire(),
        high_watermark: fetched.high_watermark,
        log_start: fetched.log_start,
        diverging: fetched.diverging.map(|(epoch, end)| EpochEnd { epoch, end }),
        records: fetched.records,
    }
}
