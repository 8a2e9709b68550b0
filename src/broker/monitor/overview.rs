//! Describes all brokers and partitions of a cluster, from the metadata image and from the state of
//! this broker's replicas.

use std::collections::BTreeSet;

use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Registration;
use crate::client::join_address;
use crate::config::{ServerConfig, TopicConfigs};
use crate::format::kraft::BrokerRegistration;
use crate::monitor::placement::{self, Node, Placement, Why};
use crate::monitor::replicas::Replica;
use crate::monitor::survey::{Topics, row_of};
use crate::replica::leader::{FollowerStatus, OutOfSync};
use crate::units::{BrokerId, PartitionId};

/// The brokers in the order of their ids. A broker's main address is its endpoint for the first of
/// this broker's listeners that it also has.
pub fn nodes(image: &Image, config: &ServerConfig, unreachable: &BTreeSet<BrokerId>) -> Vec<Node> {
    let node_of = |broker: &BrokerRegistration| {
        let state = if broker.is_fenced {
            "fenced"
        } else if broker.is_shutting_down {
            "shutting_down"
        } else if unreachable.contains(&broker.id) {
            "unreachable"
        } else {
            "up"
        };
        let endpoint = config.listeners.iter().find_map(|listener| broker.endpoint(&listener.name));
        let address = endpoint.map(|endpoint| join_address(&endpoint.host, endpoint.port.into()));
        let advertised = broker
            .endpoints
            .iter()
            .map(|endpoint| join_address(&endpoint.host, endpoint.port.into()))
            .collect();
        Node { id: broker.id.0, address, advertised, rack: broker.rack.clone(), state }
    };
    image.brokers().map(node_of).collect()
}

/// All partitions of the cluster. `config` includes the settings that were changed at run time, and
/// `hosted` has this broker's replicas.
pub fn placements<'a>(
    image: &'a Image,
    config: &ServerConfig,
    hosted: &Topics<'_>,
) -> Vec<Placement<'a>> {
    let mut placements = Vec::new();
    for topic in image.topics() {
        let min_isr = Some(TopicConfigs::new(config).min_isr(&topic.overrides));
        let rows = hosted.get(topic.name.as_str());
        let partitions = topic.partitions().zip(&topic.registrations);
        for (wire_number, (number, registration)) in (0..).zip(partitions) {
            let row = rows.and_then(|rows| row_of(rows, number));
            let local_replica = row.and_then(|row| row.figures.replica.as_deref());
            let view = PartitionView {
                image,
                this_broker: config.node_id,
                topic,
                number,
                registration,
                local_replica,
            };
            let replicas = registration.replicas().iter().map(|&broker| view.replica_on(broker));
            placements.push(Placement {
                topic: topic.name.as_str(),
                partition: wire_number,
                leader: registration.leader().map(|leader| leader.0),
                min_isr,
                replicas: replicas.collect(),
            });
        }
    }
    placements
}

/// A partition as this broker sees it.
struct PartitionView<'a> {
    image: &'a Image,
    this_broker: BrokerId,
    topic: &'a Topic,
    number: PartitionId,
    registration: &'a Registration,
    /// This broker's replica, if it has one.
    local_replica: Option<&'a Replica>,
}

impl PartitionView<'_> {
    /// Describes the partition's replica on this or another broker.
    fn replica_on(&self, broker: BrokerId) -> placement::Replica {
        let follower = self.follower_status(broker);
        let local = self.local_replica_on(broker);
        let is_in_sync = self.registration.isr().contains(&broker);
        placement::Replica {
            broker: broker.0,
            why: if is_in_sync { None } else { Some(self.why_out_of_sync(broker)) },
            is_eligible: self.registration.eligible().contains(&broker),
            is_adding: self.registration.adding().contains(&broker),
            is_removing: self.registration.removing().contains(&broker),
            lag: follower.and_then(|follower| follower.lag).or(local.and_then(|local| local.lag)),
            fetched_ms_ago: follower.and_then(|follower| follower.fetched_ms_ago),
        }
    }

    /// The status of `broker` as a follower. This broker knows it only while it leads the
    /// partition.
    fn follower_status(&self, broker: BrokerId) -> Option<&FollowerStatus> {
        self.local_replica?.followers.iter().find(|follower| follower.broker == broker)
    }

    /// This broker's replica, if `broker` is this broker.
    fn local_replica_on(&self, broker: BrokerId) -> Option<&Replica> {
        if broker == self.this_broker { self.local_replica } else { None }
    }

    /// Takes the reason from the first source that has one: the image, the leader, or the replica
    /// itself.
    fn why_out_of_sync(&self, broker: BrokerId) -> Why {
        let why = self
            .why_by_image(broker)
            .or_else(|| self.follower_status(broker)?.out_of_sync.map(Why::Seen))
            .or_else(|| self.local_replica_on(broker).map(why_of_local_follower));
        match why {
            Some(Why::Seen(OutOfSync::CatchingUp)) if self.is_throttled(broker) => Why::Throttled,
            Some(why) => why,
            None => Why::Unknown,
        }
    }

    fn why_by_image(&self, broker: BrokerId) -> Option<Why> {
        let Some(registered) = self.image.broker(broker) else {
            return Some(Why::Seen(OutOfSync::Unregistered));
        };
        if registered.is_fenced {
            return Some(Why::Seen(OutOfSync::Fenced));
        }
        if registered.is_shutting_down {
            return Some(Why::Seen(OutOfSync::ShuttingDown));
        }
        if let Some(local) = self.local_replica_on(broker)
            && let Some(cause) = &local.cause
        {
            return Some(Why::Hindered(OutOfSync::Offline.name(), cause.clone()));
        }
        let directory = self.registration.directory_of(broker);
        if !directory.is_some_and(|directory| registered.has_online(directory)) {
            return Some(Why::Seen(OutOfSync::Offline));
        }
        self.registration.leader().is_none().then_some(Why::NoLeader)
    }

    fn is_throttled(&self, follower: BrokerId) -> bool {
        self.has_throttle("follower", follower)
            || self.has_throttle("leader", self.registration.leader)
    }

    /// Whether a broker limits this partition's replication on the given side. The image has the
    /// rates that were set at run time, whichever broker they are for.
    fn has_throttle(&self, side: &str, broker: BrokerId) -> bool {
        let rate_setting = format!("{side}.replication.throttled.rate");
        let (for_all_brokers, for_broker) = self.image.settings().of_brokers(broker);
        if !for_all_brokers.contains_key(&rate_setting) && !for_broker.contains_key(&rate_setting) {
            return false;
        }
        let replicas = self.topic.overrides.get(&format!("{side}.replication.throttled.replicas"));
        replicas.is_some_and(|replicas| placement::lists(replicas, self.number.0.into(), broker.0))
    }
}

/// The reason for which this broker's replica is out of sync while another broker leads.
fn why_of_local_follower(replica: &Replica) -> Why {
    match &replica.reason {
        Some(reason) => Why::Hindered(reason.name(), reason.to_string()),
        None if replica.lag == Some(0) => Why::Seen(OutOfSync::Joining),
        None => Why::Seen(OutOfSync::CatchingUp),
    }
}
