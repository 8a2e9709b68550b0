//! One shard's connection to one leader, and the task that sends its requests.

use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, Sleep};

use super::{Driver, tasks};
use crate::broker::state::outage::Outage;
use crate::client::{ClientError, ConnectionOptions, Peer};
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

/// The leader that a link connects to. It includes the broker epoch, so a leader that restarts is a
/// new target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Target {
    leader: BrokerId,
    broker_epoch: i64,
    address: String,
}

/// The handle of a link's task.
pub(super) struct Link(Rc<LinkState>);

/// The state that the handle and the task share.
struct LinkState {
    target: Target,
    woken: Notify,
    closed: Notify,
}

/// The state that only the task uses.
struct Requester {
    driver: Rc<Driver>,
    link: Rc<LinkState>,
    peer: Option<Peer>,
    outage: Outage,
}

/// The reason why a request to the leader has failed.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    NoResponse(#[from] ClientError),
    #[error("it answers with {}", .0.name())]
    Refused(ErrorCode),
}

impl Target {
    /// Builds the target for a leader, or returns `None` if the leader lacks the listener.
    pub fn of(leader: &BrokerRegistration, listener: &str) -> Option<Target> {
        let endpoint = leader.endpoint(listener)?;
        let address = HostPort { host: endpoint.host.clone(), port: endpoint.port }.to_string();
        Some(Target { leader: leader.id, broker_epoch: leader.epoch, address })
    }

    pub async fn connect(&self, driver: &Driver) -> Result<Peer, ClientError> {
        let broker = &driver.broker;
        let client_id = format!("broker-{}-fetcher-{}", broker.shared.node, broker.shard);
        let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
        Peer::open(&self.address, &options, &driver.membership.to_brokers).await
    }
}

impl Link {
    pub fn open(driver: &Rc<Driver>, target: Target) -> Link {
        let link = Rc::new(LinkState { target, woken: Notify::new(), closed: Notify::new() });
        let task_link = link.clone();
        let requester = Requester {
            driver: driver.clone(),
            link: link.clone(),
            peer: None,
            outage: Outage::default(),
        };
        runtime::spawn(async move {
            tokio::select! {
                // Once the link is closed, the follower must get no more responses from it.
                biased;
                () = task_link.closed.notified() => {}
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
        // All rounds share one timer. Moving it to a later time is cheap, whereas a new timer in
        // each round would wake the thread.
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
            self.log_outcome(outcome);
        }
    }

    /// Waits until the link is woken, or until the given time.
    async fn wait(&self, until: Option<Timestamp>, mut timer: Pin<&mut Sleep>) {
        if let Some(until) = until {
            let remaining_ms = u64::try_from(until.0 - self.driver.now().0).unwrap_or(0);
            timer.as_mut().reset(Instant::now() + Duration::from_millis(remaining_ms));
        }
        tokio::select! {
            biased;
            () = self.link.woken.notified() => {}
            () = timer, if until.is_some() => {}
        }
    }

    /// Sends a Fetch, and hands the response to the follower.
    async fn fetch(&mut self, fetch: &Fetch) -> Result<(), RequestError> {
        let config = self.driver.config.fetch;
        let partitions: Vec<_> = fetch
            .partitions
            .iter()
            .map(|&(key, ask)| wanted_partition(key, ask, config.partition_bytes_max))
            .collect();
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
        // An error for an incremental fetch only means that the leader has dropped the session.
        let is_incremental = fetch.session_epoch != 0;
        if error.is_none() || is_incremental { Ok(()) } else { Err(RequestError::Refused(error)) }
    }

    /// Asks the leader for the start or the end of a log, and hands the response to the follower.
    async fn look_up(&mut self, lookup: &Lookup) -> Result<(), RequestError> {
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
                self.call(&request).await?.map(|listed| listed.offset)
            }
            None => Err(ErrorCode::UnknownTopicId),
        };
        let driver = &*self.driver;
        let listed = listed.map_err(ErrorCode::to_wire);
        driver.follower.borrow_mut().listed(lookup.id, listed, driver.now(), driver);
        Ok(())
    }

    /// Sends a request, and tells the follower if no response comes.
    async fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, ClientError> {
        let outcome = self.exchange(request).await;
        if outcome.is_err() {
            self.driver.follower.borrow_mut().lost(self.link.target.leader, self.driver.now());
        }
        outcome
    }

    /// Sends a request, and connects first if necessary. The connection is kept only if the
    /// response arrives.
    async fn exchange<C: Call>(&mut self, request: &C) -> Result<C::Response, ClientError> {
        let limit = Duration::from_millis(self.driver.config.fetch.socket_timeout_ms);
        let peer = match self.peer.take().filter(|peer| !peer.is_closed()) {
            Some(peer) => peer,
            None => Box::pin(self.link.target.connect(&self.driver)).await?,
        };
        let response = peer.call(request, limit).await?;
        self.peer = Some(peer);
        Ok(response)
    }

    fn log_outcome(&mut self, outcome: Result<(), RequestError>) {
        let leader = self.link.target.leader;
        if let Err(error) = outcome {
            self.outage.fail(&format!("cannot fetch from broker {leader}: {error}"));
        } else if self.outage.end() {
            logger::info!("fetching from broker {leader} again");
        }
    }
}

fn wanted_partition((topic, partition): Key, ask: Ask, bytes_max: i32) -> WantedPartition {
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

/// Translates one partition of a Fetch response for the follower.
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
