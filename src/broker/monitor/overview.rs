//! All brokers and partitions of a cluster, by the image and by what this broker's replicas know.

use std::collections::BTreeSet;

use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Registration;
use crate::client::join_address;
use crate::config::{ServerConfig, TopicConfigs};
use crate::format::kraft::BrokerRegistration;
use crate::monitor::placement::{self, Node, Placement, Why};
use crate::monitor::replicas::Replica;
use crate::monitor::survey::{Topics, row_of};
use crate::replica::leader::OutOfSync;
use crate::units::{BrokerId, PartitionId};

/// By id, with the addresses of this broker's first listener.
pub fn nodes(image: &Image, config: &ServerConfig, unreachable: &BTreeSet<BrokerId>) -> Vec<Node> {
    let node = |it: &BrokerRegistration| {
        let endpoint = config.listeners.iter().find_map(|own| it.endpoint(&own.name));
        let state = match (it.is_fenced, it.is_shutting_down) {
            (true, _) => "fenced",
            (_, true) => "shutting_down",
            (_, _) if unreachable.contains(&it.id) => "unreachable",
            (_, _) => "up",
        };
        let address = endpoint.map(|it| join_address(&it.host, it.port.into()));
        let advertised =
            it.endpoints.iter().map(|it| join_address(&it.host, it.port.into())).collect();
        Node { id: it.id.0, address, advertised, rack: it.rack.clone(), state }
    };
    image.brokers().map(node).collect()
}

/// `config` has what was set at run time, and `held` this broker's replicas.
pub fn placements<'a>(
    image: &'a Image,
    config: &ServerConfig,
    held: &Topics<'_>,
) -> Vec<Placement<'a>> {
    let mut all = Vec::new();
    for topic in image.topics() {
        let min_isr = Some(TopicConfigs::new(config).min_isr(&topic.overrides));
        let rows = held.get(topic.name.as_str()).map_or(&[][..], Vec::as_slice);
        for ((number, registration), partition) in
            topic.partitions().zip(&topic.registrations).zip(0..)
        {
            let own = row_of(rows, number).and_then(|it| it.figures.replica.as_deref());
            let seen = Seen { image, node: config.node_id, topic, number, registration, own };
            all.push(Placement {
                topic: topic.name.as_str(),
                partition,
                leader: registration.leader().map(|it| it.0),
                min_isr,
                replicas: registration.replicas().iter().map(|it| seen.replica(*it)).collect(),
            });
        }
    }
    all
}

/// A partition as this broker sees it.
struct Seen<'a> {
    image: &'a Image,
    node: BrokerId,
    topic: &'a Topic,
    number: PartitionId,
    registration: &'a Registration,
    own: Option<&'a Replica>,
}

impl Seen<'_> {
    fn replica(&self, broker: BrokerId) -> placement::Replica {
        let partition = self.registration;
        let followed = self.own.and_then(|it| it.followers.iter().find(|it| it.broker == broker));
        let own = self.own.filter(|_| broker == self.node);
        let why = || {
            let told = followed.and_then(|it| it.out_of_sync).map(Why::Seen);
            match self.why_by_image(broker, own).or(told).or_else(|| own.map(why_of_own)) {
                Some(Why::Seen(OutOfSync::CatchingUp)) if self.is_throttled(broker) => {
                    Why::Throttled
                }
                why => why.unwrap_or(Why::Unknown),
            }
        };
        placement::Replica {
            broker: broker.0,
            why: (!partition.isr().contains(&broker)).then(why),
            is_eligible: partition.eligible().contains(&broker),
            is_adding: partition.adding().contains(&broker),
            is_removing: partition.removing().contains(&broker),
            lag: followed.and_then(|it| it.lag).or(own.and_then(|it| it.lag)),
            fetched_ms_ago: followed.and_then(|it| it.fetched_ms_ago),
        }
    }

    fn why_by_image(&self, broker: BrokerId, own: Option<&Replica>) -> Option<Why> {
        let Some(found) = self.image.broker(broker) else {
            return Some(Why::Seen(OutOfSync::Unregistered));
        };
        let is_online =
            self.registration.directory_of(broker).is_some_and(|it| found.has_online(it));
        match own.and_then(|it| it.cause.clone()) {
            _ if found.is_fenced => Some(Why::Seen(OutOfSync::Fenced)),
            _ if found.is_shutting_down => Some(Why::Seen(OutOfSync::ShuttingDown)),
            Some(cause) => Some(Why::Hindered(OutOfSync::Offline.name(), cause)),
            None if !is_online => Some(Why::Seen(OutOfSync::Offline)),
            None => self.registration.leader().is_none().then_some(Why::NoLeader),
        }
    }

    /// Rates that were set at run time are in the image, whichever broker they are for.
    fn is_throttled(&self, follower: BrokerId) -> bool {
        [("follower", follower), ("leader", self.registration.leader)].iter().any(
            |(side, broker)| {
                let rate = format!("{side}.replication.throttled.rate");
                let (all, own) = self.image.settings().of_brokers(*broker);
                let list =
                    self.topic.overrides.get(&format!("{side}.replication.throttled.replicas"));
                (all.contains_key(&rate) || own.contains_key(&rate))
                    && list.is_some_and(|it| placement::lists(it, self.number.0.into(), broker.0))
            },
        )
    }
}

/// Why this broker's replica is out of sync, while another broker leads.
fn why_of_own(own: &Replica) -> Why {
    match &own.reason {
        Some(reason) => Why::Hindered(reason.name(), reason.to_string()),
        None if own.lag == Some(0) => Why::Seen(OutOfSync::Joining),
        None => Why::Seen(OutOfSync::CatchingUp),
    }
}
