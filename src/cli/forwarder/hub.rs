//! The leaders of the hub's topics, and the forwarder's links to them.
//!
//! No method waits. A question that can't be answered yet is noted as *wanted*, and
//! [`Hub::start_attempts`] starts a task for it. So a broker that is away holds up only its own
//! partitions, and nothing is sent while nothing is wanted.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::link::Link;
use super::trouble::Trouble;
use crate::client::{ClientError, Cluster, Topic};
use crate::config::ForwardConfig;
use crate::format::names::TopicName;
use crate::forward::Retry;

/// The result of one of the hub's tasks.
pub(super) enum Event {
    LookedUp { topics: Vec<String>, result: Result<(Link, Cluster), Trouble> },
    Connected { address: String, result: Result<Link, Trouble> },
}

pub(super) struct Hub {
    config: Arc<ForwardConfig>,
    own_cluster_id: Arc<str>,
    tasks: JoinSet<Event>,
    /// Requests for metadata have a link of their own, so that they wait behind no batch.
    lookup_link: Option<Link>,
    lookup: Attempt,
    /// The addresses of the bootstrap servers and of the other brokers.
    addresses: Vec<String>,
    /// This is `None` until the first lookup has succeeded.
    cluster_id: Option<String>,
    /// The routes by the names of the local topics.
    routes: BTreeMap<String, Route>,
    brokers: BTreeMap<String, Broker>,
}

/// The state of something that is tried until it succeeds.
#[derive(Default)]
struct Attempt {
    retry: Retry,
    trouble: Option<Trouble>,
    is_running: bool,
    /// Whether a partition has asked for it since [`Hub::forget_wants`].
    is_wanted: bool,
}

#[derive(Default)]
struct Route {
    /// The address of each partition's leader. The list is empty while the topic is unknown.
    leaders: Vec<Option<String>>,
    looked_up_ms: u64,
    is_current: bool,
    lookup: Attempt,
}

#[derive(Default)]
struct Broker {
    link: Option<Link>,
    connect: Attempt,
    /// The end of the pause that the broker's quota has asked for.
    throttled_until_ms: u64,
}

/// A topic of the hub.
pub(super) struct HubTopic {
    /// The cluster id and the topic's name.
    pub full_name: String,
    pub partitions: i32,
    /// The time at which the hub has said so.
    pub looked_up_ms: u64,
}

impl Attempt {
    fn is_due(&self, now_ms: u64) -> bool {
        self.is_wanted && !self.is_running && self.retry.due_ms() <= now_ms
    }

    fn end(&mut self, trouble: Option<Trouble>, now_ms: u64) {
        match trouble {
            Some(_) => self.retry.fail(now_ms),
            None => self.retry = Retry::default(),
        }
        self.trouble = trouble;
        self.is_running = false;
    }

    fn lasting_trouble(&self) -> Option<&Trouble> {
        if self.is_wanted && self.retry.is_lasting() { self.trouble.as_ref() } else { None }
    }
}

impl Hub {
    pub fn new(config: Arc<ForwardConfig>, own_cluster_id: &str) -> Hub {
        Hub {
            addresses: config.bootstrap.clone(),
            config,
            own_cluster_id: own_cluster_id.into(),
            tasks: JoinSet::new(),
            lookup_link: None,
            lookup: Attempt::default(),
            cluster_id: None,
            routes: BTreeMap::new(),
            brokers: BTreeMap::new(),
        }
    }

    /// The name that a local topic has at the hub.
    pub fn name_of(&self, topic: &str) -> String {
        self.config.hub_name(topic)
    }

    /// Begins a round of questions. The first lookup is always wanted, so that a wrong setting
    /// shows before there are records.
    pub fn forget_wants(&mut self) {
        self.lookup.is_wanted = self.cluster_id.is_none();
        self.routes.values_mut().for_each(|route| route.lookup.is_wanted = false);
        self.brokers.values_mut().for_each(|broker| broker.connect.is_wanted = false);
    }

    /// Forgets the routes of the topics that are gone.
    pub fn retain_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.routes.retain(|topic, _| is_kept(topic));
    }

    /// The hub's topic for a local one.
    pub fn topic(&mut self, topic: &str) -> Option<HubTopic> {
        let route = self.routes.entry(topic.to_owned()).or_default();
        route.lookup.is_wanted |= !route.is_current;
        self.lookup.is_wanted |= !route.is_current;
        let partitions = i32::try_from(route.leaders.len()).ok().filter(|count| 0 < *count)?;
        let looked_up_ms = route.looked_up_ms;
        let full_name = format!("{}/{}", self.cluster_id.as_ref()?, self.name_of(topic));
        Some(HubTopic { full_name, partitions, looked_up_ms })
    }

    /// Asks for a new lookup of the topic. Its partitions go on meanwhile.
    pub fn refresh(&mut self, topic: &str) {
        let route = self.routes.entry(topic.to_owned()).or_default();
        route.is_current = false;
        route.lookup.is_wanted = true;
        self.lookup.is_wanted = true;
    }

    /// The link to the leader of one of the hub's partitions, if it takes requests now.
    pub fn leader(&mut self, topic: &str, partition: i32, now_ms: u64) -> Option<Link> {
        let route = self.routes.get(topic)?;
        let Some(address) = route.leaders.get(usize::try_from(partition).ok()?)? else {
            self.refresh(topic);
            return None;
        };
        let broker = self.brokers.entry(address.clone()).or_default();
        broker.link.take_if(|link| link.is_closed());
        broker.connect.is_wanted |= broker.link.is_none();
        if now_ms < broker.throttled_until_ms { None } else { broker.link.clone() }
    }

    /// Makes the partition wait for a lookup, because its leader may have moved.
    pub fn doubt_leader(&mut self, topic: &str, partition: i32) {
        if let Some(route) = self.routes.get_mut(topic)
            && let Some(leader) = route.leaders.get_mut(usize::try_from(partition).unwrap_or(0))
            && leader.take().is_some()
        {
            // The pause is that of another partition, which has no leader.
            route.lookup.retry = Retry::default();
        }
    }

    pub fn throttle(&mut self, link: &Link, until_ms: u64) {
        if let Some(broker) = self.brokers.get_mut(link.connection().address()) {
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
                broker.connect.is_running = true;
                let address = address.clone();
                let config = self.config.clone();
                let own_cluster_id = self.own_cluster_id.clone();
                self.tasks.spawn(async move {
                    let result = Link::open(&address, &config, &own_cluster_id).await;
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
    pub async fn next_event(&mut self) -> Option<Event> {
        Some(self.tasks.join_next().await?.expect("no task panics or is aborted"))
    }

    pub fn handle(&mut self, event: Event, now_ms: u64) {
        match event {
            Event::LookedUp { topics, result: Ok((link, cluster)) } => {
                self.lookup.end(None, now_ms);
                self.learn_brokers(link, &cluster);
                for topic in topics {
                    self.learn_route(&topic, &cluster, now_ms);
                }
            }
            Event::LookedUp { result: Err(trouble), .. } => self.lookup.end(Some(trouble), now_ms),
            Event::Connected { address, result } => self.connected(address, result, now_ms),
        }
    }

    /// The trouble that keeps the whole hub from being reached, if any.
    pub fn trouble(&self) -> Option<&Trouble> {
        self.lookup.lasting_trouble()
    }

    /// The troubles of single brokers, and of topics with their local names.
    pub fn lesser_troubles(&self) -> impl Iterator<Item = (Option<&str>, &Trouble)> {
        let brokers = self.brokers.values().filter_map(|broker| broker.connect.lasting_trouble());
        let topics = self.routes.iter().filter_map(|(topic, route)| {
            Some((Some(topic.as_str()), route.lookup.lasting_trouble()?))
        });
        brokers.map(|trouble| (None, trouble)).chain(topics)
    }

    fn start_lookup(&mut self, now_ms: u64) {
        let due = self.routes.iter().filter(|(_, route)| route.lookup.is_due(now_ms));
        let topics: Vec<String> = due.map(|(topic, _)| topic.clone()).collect();
        if topics.is_empty() && self.cluster_id.is_some() {
            return;
        }
        // A name that has become too long must not fail the request for the others.
        let mut names: Vec<String> = topics.iter().map(|topic| self.name_of(topic)).collect();
        names.retain(|name| TopicName::new(name).is_ok());

        self.lookup.is_running = true;
        let link = self.lookup_link.take().filter(|link| !link.is_closed());
        let addresses = self.addresses.clone();
        let config = self.config.clone();
        let own_cluster_id = self.own_cluster_id.clone();
        self.tasks.spawn(async move {
            let lookup = async {
                let link = match link {
                    Some(link) => link,
                    None => open_any(&addresses, &config, &own_cluster_id).await?,
                };
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                let cluster =
                    link.metadata(&names).await.map_err(|error| Trouble::at_hub(&error))?;
                Ok((link, cluster))
            };
            Event::LookedUp { topics, result: lookup.await }
        });
    }

    fn learn_brokers(&mut self, link: Link, cluster: &Cluster) {
        if self.cluster_id.as_ref() != Some(&link.cluster_id) {
            self.cluster_id = Some(link.cluster_id.clone());
            self.routes.values_mut().for_each(|route| *route = Route::default());
            self.brokers.values_mut().for_each(|broker| broker.link = None);
        }
        self.lookup_link = Some(link);
        self.addresses = self.config.bootstrap.clone();
        for broker in &cluster.brokers {
            if !self.addresses.contains(&broker.address) {
                self.addresses.push(broker.address.clone());
            }
        }
    }

    fn learn_route(&mut self, topic: &str, cluster: &Cluster, now_ms: u64) {
        let name = self.name_of(topic);
        let Some(route) = self.routes.get_mut(topic) else { return };
        let found = cluster.topics.iter().find(|found| found.name == name);
        route.leaders = found.map(|found| leaders(found, cluster)).unwrap_or_default();
        route.looked_up_ms = now_ms;
        route.is_current = !route.leaders.is_empty();
        route.lookup.end(trouble_of_topic(&name, found, cluster), now_ms);
    }

    fn connected(&mut self, address: String, result: Result<Link, Trouble>, now_ms: u64) {
        let result = result.and_then(|link| {
            if self.cluster_id.as_ref() == Some(&link.cluster_id) {
                return Ok(link);
            }
            // The hub may have been replaced, which only a new link for lookups can show.
            self.lookup_link = None;
            let cause = format!("{address} belongs to another cluster than the bootstrap server");
            Err(Trouble::new(cause, "check advertised.listeners of the hub's brokers"))
        });
        if result.is_err() {
            let is_affected = |route: &&mut Route| {
                route.leaders.iter().flatten().any(|leader| *leader == address)
            };
            self.routes.values_mut().filter(is_affected).for_each(|route| route.is_current = false);
        }
        let broker = self.brokers.entry(address).or_default();
        broker.connect.end(result.as_ref().err().cloned(), now_ms);
        broker.link = result.ok();
    }
}

/// Opens a link to the first of the addresses that answers, or returns the first one's trouble.
pub(super) async fn open_any(
    addresses: &[String],
    config: &ForwardConfig,
    own_cluster_id: &str,
) -> Result<Link, Trouble> {
    let mut first_trouble = None;
    for address in addresses {
        match Link::open(address, config, own_cluster_id).await {
            Ok(link) => return Ok(link),
            Err(trouble) => first_trouble = first_trouble.or(Some(trouble)),
        }
    }
    Err(first_trouble.expect("there is a bootstrap server"))
}

fn leaders(topic: &Topic, cluster: &Cluster) -> Vec<Option<String>> {
    let addresses = topic.partitions.iter().map(|partition| {
        let leader = cluster.brokers.iter().find(|broker| broker.id == partition.leader)?;
        Some(leader.address.clone())
    });
    addresses.collect()
}

/// The reason why the hub's topic `name`, or one of its partitions, takes no records.
pub(super) fn trouble_of_topic(
    name: &str,
    found: Option<&Topic>,
    cluster: &Cluster,
) -> Option<Trouble> {
    let Some(topic) = found else {
        let cause = format!("the hub can have no topic named {name:?}");
        return Some(Trouble::new(cause, "shorten uringlog.forward.topic.prefix"));
    };
    if let Err(error) = ClientError::check(topic.error_code, || format!("the hub's topic {name}")) {
        return Some(Trouble::at_hub(&error));
    }
    let leaders = leaders(topic, cluster);
    let index = if leaders.is_empty() { 0 } else { leaders.iter().position(Option::is_none)? };
    let partition = i32::try_from(index).unwrap_or(i32::MAX);
    Some(Trouble::at_hub(&ClientError::NoLeader { topic: name.to_owned(), partition }))
}
