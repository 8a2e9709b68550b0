//! The leaders of the hub's topics, and the forwarder's links to them.
//!
//! No method waits. A question that can't be answered yet is noted as *wanted*, and
//! [`Hub::start_attempts`] starts a task for it. So a broker that is away holds up only its own
//! partitions, and nothing is sent while nothing is wanted.

mod attempt;

mod route;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use tokio::task::JoinSet;

use self::attempt::{Attempt, SILENCE_MS_MAX};
pub(super) use self::route::{Route, trouble_of_topic};
use super::link::Link;
use super::sides::{Channel, Description, Wanted};
use super::trouble::{Trouble, ends_connection};
use crate::broker::state::circles::Circles;
use crate::client::{Broker as Member, ClientError};
use crate::config::ForwardConfig;
use crate::format::names::TopicName;
use crate::units::TopicId;

/// The result of one of the hub's tasks.
pub(super) enum Event<C> {
    LookedUp { topics: Vec<String>, result: Result<(Rc<Link<C>>, Description), ClientError> },
    Connected { address: String, result: Result<Rc<Link<C>>, ClientError> },
}

pub(super) struct Hub<C: Channel> {
    config: Arc<ForwardConfig>,
    network: C::Network,
    circles: Arc<Circles>,
    tasks: JoinSet<Event<C>>,
    /// Requests for metadata have a link of their own, so that they wait behind no batch.
    lookup_link: Option<Rc<Link<C>>>,
    lookup: Attempt,
    /// The next link for lookups begins so far down the list of addresses.
    rotation: usize,
    /// This is `None` until the first lookup has succeeded.
    cluster_id: Option<String>,
    /// The brokers that the last lookup has named.
    members: Vec<Member>,
    /// The routes by the names of the local topics.
    routes: BTreeMap<String, Route>,
    brokers: BTreeMap<String, Broker<C>>,
    /// The number of the newest link to a leader.
    links: u64,
}

/// A link to a leader. Each has a higher number than those before it.
pub(super) struct Leader<C> {
    pub link: Rc<Link<C>>,
    pub number: u64,
}

struct Broker<C> {
    leader: Option<Leader<C>>,
    connect: Attempt,
    /// The end of the pause that the broker's quota has asked for.
    throttled_until_ms: u64,
}

impl<C> Default for Broker<C> {
    fn default() -> Broker<C> {
        Broker { leader: None, connect: Attempt::default(), throttled_until_ms: 0 }
    }
}

impl<C: Channel> Hub<C> {
    pub fn new(config: Arc<ForwardConfig>, network: C::Network, circles: Arc<Circles>) -> Hub<C> {
        Hub {
            config,
            network,
            circles,
            tasks: JoinSet::new(),
            lookup_link: None,
            lookup: Attempt::default(),
            rotation: 0,
            cluster_id: None,
            members: Vec::new(),
            routes: BTreeMap::new(),
            brokers: BTreeMap::new(),
            links: 0,
        }
    }

    pub fn network(&self) -> &C::Network {
        &self.network
    }

    /// The addresses of the brokers, other than this one.
    pub fn others(&self, address: &str) -> Vec<String> {
        let others = self.members.iter().filter(|member| member.address != address);
        others.map(|member| member.address.clone()).collect()
    }

    /// Begins a round of questions. The first lookup is always wanted, so that a wrong setting
    /// shows before there are records.
    pub fn forget_wants(&mut self) {
        self.lookup.is_wanted = self.cluster_id.is_none();
        self.routes.values_mut().for_each(Route::forget_wants);
        self.brokers.values_mut().for_each(|broker| broker.connect.is_wanted = false);
    }

    /// Forgets the routes of the local topics that are gone, given by name and id.
    pub fn retain_topics(&mut self, is_kept: impl Fn(&str, TopicId) -> bool) {
        self.routes.retain(|topic, route| is_kept(topic, route.local_id));
    }

    /// The route of a local topic. Only a topic that `has_records` is created at the hub.
    pub fn route(&mut self, topic: &str, local_id: TopicId, has_records: bool) -> &Route {
        let route = self.routes.entry(topic.to_owned()).or_insert_with(|| Route::new(local_id));
        if has_records {
            route.allow_creation();
        }
        if !route.is_current || !route.is_announced(&self.circles) {
            route.lookup.is_wanted = true;
            self.lookup.is_wanted = true;
        }
        route
    }

    /// Whether the hub knows all topics that the records of this one have passed through.
    pub fn is_announced(&self, topic: &str) -> bool {
        self.routes.get(topic).is_some_and(|route| route.is_announced(&self.circles))
    }

    /// Asks for a new lookup of the topic. Its partitions go on meanwhile.
    pub fn refresh(&mut self, topic: &str) {
        if let Some(route) = self.routes.get_mut(topic) {
            route.is_current = false;
            route.lookup.is_wanted = true;
            self.lookup.is_wanted = true;
        }
    }

    /// The link to the leader of one of the hub's partitions, if it takes requests now.
    pub fn leader(&mut self, topic: &str, partition: i32, now_ms: u64) -> Option<Leader<C>> {
        let route = self.routes.get(topic)?;
        let Some(address) = route.leader(partition) else {
            self.refresh(topic);
            return None;
        };
        let broker = self.brokers.entry(address.to_owned()).or_default();
        broker.leader.take_if(|leader| leader.link.channel.is_closed());
        broker.connect.is_wanted |= broker.leader.is_none();
        let Leader { link, number } = broker.leader.as_ref()?;
        // The hub may have been replaced since a lookup that is older than the link.
        if route.looked_up.links < *number {
            self.refresh(topic);
            return None;
        }
        (broker.throttled_until_ms <= now_ms)
            .then(|| Leader { link: link.clone(), number: *number })
    }

    /// The number of the open link to that leader, if there is one. This wants nothing.
    pub fn open_link(&self, topic: &str, partition: i32) -> Option<u64> {
        let address = self.routes.get(topic)?.leader(partition)?;
        let leader = self.brokers.get(address)?.leader.as_ref()?;
        (!leader.link.channel.is_closed()).then_some(leader.number)
    }

    /// Makes the partition wait for a lookup, because its leader may have moved.
    pub fn doubt_leader(&mut self, topic: &str, partition: i32) {
        if self.routes.get_mut(topic).is_some_and(|route| route.forget_leader(partition)) {
            self.ask_elsewhere();
        }
    }

    /// Sends the next lookup to another broker. One that has lost its controllers goes on serving
    /// its last metadata.
    pub fn ask_elsewhere(&mut self) {
        if 1 < self.members.len() && self.lookup_link.take().is_some() {
            self.rotation += 1;
        }
    }

    /// Notes a failed request. What has silenced one connection, such as a NAT that has forgotten
    /// it, may have silenced the idle ones too, and each would cost a timeout of its own.
    pub fn note_error(&mut self, error: &ClientError) {
        if ends_connection(error) {
            self.lookup_link = None;
            for broker in self.brokers.values_mut() {
                broker.leader.take_if(|leader| leader.link.is_idle());
            }
        }
    }

    pub fn throttle(&mut self, address: &str, until_ms: u64) {
        if let Some(broker) = self.brokers.get_mut(address) {
            broker.throttled_until_ms = broker.throttled_until_ms.max(until_ms);
        }
    }

    /// Starts the lookup and the connections that are wanted and due.
    pub fn start_attempts(&mut self, now_ms: u64) {
        if self.lookup.is_due(now_ms) {
            self.start_lookup(now_ms);
        }
        for (address, broker) in &mut self.brokers {
            if broker.connect.is_due(now_ms) {
                broker.connect.begin(now_ms);
                let address = address.clone();
                let network = self.network.clone();
                self.tasks.spawn_local(async move {
                    let result = Link::open(&network, &address).await;
                    Event::Connected { address, result }
                });
            }
        }
    }

    /// The times at which a pause ends. Some may be past.
    pub fn pauses_ms(&self) -> impl Iterator<Item = u64> {
        let routes = self.routes.values().map(|route| route.lookup.retry.due_ms());
        let brokers = self.brokers.values();
        let brokers =
            brokers.flat_map(|broker| [broker.connect.retry.due_ms(), broker.throttled_until_ms]);
        routes.chain(brokers).chain([self.lookup.retry.due_ms()])
    }

    /// Waits for the next task to end. Returns `None` at once if none runs.
    pub async fn next_event(&mut self) -> Option<Event<C>> {
        Some(self.tasks.join_next().await?.expect("no task panics or is aborted"))
    }

    pub fn handle(&mut self, event: Event<C>, now_ms: u64) {
        match event {
            Event::LookedUp { topics, result: Ok((link, description)) } => {
                self.lookup.end(None, now_ms);
                self.learn(link, &topics, &description, now_ms);
            }
            Event::LookedUp { result: Err(error), .. } => {
                self.note_error(&error);
                self.lookup.end(Some(Trouble::at_hub(&error)), now_ms);
            }
            Event::Connected { address, result } => self.connected(address, result, now_ms),
        }
    }

    /// The trouble that keeps the whole hub from being reached, if any.
    pub fn trouble(&self, now_ms: u64) -> Option<Trouble> {
        self.lookup.lasting_trouble("the hub", now_ms)
    }

    /// The troubles of single brokers, and of topics with their local names.
    pub fn lesser_troubles(&self, now_ms: u64) -> impl Iterator<Item = (Option<&str>, Trouble)> {
        let brokers = self.brokers.iter().filter_map(move |(address, broker)| {
            let silence = broker.leader.as_ref().map(|leader| leader.link.silence().as_millis());
            if silence.is_some_and(|ms| u128::from(SILENCE_MS_MAX) <= ms) {
                return Some(Trouble::of_silence(address, SILENCE_MS_MAX));
            }
            if now_ms + SILENCE_MS_MAX <= broker.throttled_until_ms {
                let seconds = (broker.throttled_until_ms - now_ms) / 1000;
                let cause = format!("a quota at {address} asks for a pause of {seconds} s more");
                let remedy = "raise this gateway's quota at the hub, and restart the gateway to \
                              end the pause";
                return Some(Trouble::new(cause, remedy));
            }
            broker.connect.lasting_trouble(address, now_ms)
        });
        let topics = self.routes.iter().filter_map(move |(topic, route)| {
            Some((Some(topic.as_str()), route.lookup.lasting_trouble("the hub", now_ms)?))
        });
        brokers.map(|trouble| (None, trouble)).chain(topics)
    }

    fn start_lookup(&mut self, now_ms: u64) {
        let mut due: Vec<_> = self.routes.iter_mut().collect();
        due.retain(|(_, route)| route.lookup.is_due(now_ms));
        if due.is_empty() && self.cluster_id.is_some() {
            return;
        }
        // A request lets the hub create all of its topics or none, so the others get the next one.
        let may_create = due.iter().any(|(_, route)| route.may_create);
        due.retain(|(_, route)| route.may_create == may_create);
        let mut topics = Vec::new();
        let mut wanted = Vec::new();
        for (topic, route) in due {
            let path = self.circles.path(route.local_id);
            route.begin_lookup(self.links, path.len());
            topics.push(topic.clone());
            wanted.push(Wanted { name: self.config.hub_name(topic), path });
        }
        // A name that has become too long must not fail the request for the others.
        wanted.retain(|topic| TopicName::new(&topic.name).is_ok());

        self.lookup.begin(now_ms);
        let link = self.lookup_link.take().filter(|link| !link.channel.is_closed());
        let addresses = self.addresses();
        let network = self.network.clone();
        self.tasks.spawn_local(async move {
            let lookup = async {
                let link = match link {
                    Some(link) => link,
                    None => Link::open_any(&network, &addresses).await?,
                };
                let description = link.describe(&wanted, may_create).await?;
                Ok((link, description))
            };
            Event::LookedUp { topics, result: lookup.await }
        });
    }

    /// The bootstrap servers and the other brokers, in the order in which they are tried.
    fn addresses(&self) -> Vec<String> {
        let mut addresses = self.config.bootstrap.clone();
        let members = self.members.iter().map(|member| member.address.clone());
        addresses.extend(members.filter(|address| !self.config.bootstrap.contains(address)));
        let first = self.rotation % addresses.len();
        addresses.rotate_left(first);
        addresses
    }

    fn learn(&mut self, link: Rc<Link<C>>, topics: &[String], found: &Description, now_ms: u64) {
        if self.cluster_id.as_ref() != Some(&link.cluster_id) {
            self.cluster_id = Some(link.cluster_id.clone());
            self.routes.values_mut().for_each(Route::forget_topic);
            self.brokers.values_mut().for_each(|broker| broker.leader = None);
        }
        self.members = found.cluster.brokers.clone();
        let mut is_complete = true;
        for topic in topics {
            if let Some(route) = self.routes.get_mut(topic) {
                let name = self.config.hub_name(topic);
                is_complete &= route.learn(&link.cluster_id, &name, found, now_ms);
            }
        }
        self.lookup_link = Some(link);
        if !is_complete {
            self.ask_elsewhere();
        }
    }

    fn connected(
        &mut self,
        address: String,
        result: Result<Rc<Link<C>>, ClientError>,
        now_ms: u64,
    ) {
        let result = result.map_err(|error| Trouble::at_hub(&error)).and_then(|link| {
            if self.cluster_id.as_ref() == Some(&link.cluster_id) {
                return Ok(link);
            }
            // The hub may have been replaced, which only a new link for lookups can show.
            self.lookup_link = None;
            let cause = format!("{address} belongs to another cluster than the bootstrap server");
            Err(Trouble::new(cause, "check advertised.listeners of the hub's brokers"))
        });
        if result.is_err() {
            let affected = self.routes.values_mut().filter(|route| route.has_leader(&address));
            affected.for_each(|route| route.is_current = false);
            self.ask_elsewhere();
        }
        self.links += 1;
        let broker = self.brokers.entry(address).or_default();
        broker.connect.end(result.as_ref().err().cloned(), now_ms);
        broker.leader = result.ok().map(|link| Leader { link, number: self.links });
    }
}
