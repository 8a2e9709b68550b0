//! Brokers and replicas as a client is told of them (Kafka's `KRaftMetadataCache`).

use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::Shared;
use crate::format::kraft::BrokerRegistration;
use crate::units::BrokerId;
use crate::wire::error::ErrorCode;
use crate::wire::topics::NodeEndpoint;

/// What the clients of one listener see.
#[derive(Clone, Copy)]
pub enum Topology<'a> {
    /// One broker, however many shards: the leader and only replica of every partition.
    Standalone(&'a NodeEndpoint),
    /// The brokers that have a listener of this name.
    Cluster { image: &'a Image, listener: &'a str, own: BrokerId },
}

/// Where a partition is.
pub struct Replicas<'a> {
    /// Or LEADER_NOT_AVAILABLE, or LISTENER_NOT_FOUND.
    pub leader: Result<BrokerId, ErrorCode>,
    pub all: &'a [BrokerId],
    pub isr: &'a [BrokerId],
    pub offline: Vec<BrokerId>,
    pub eligible: &'a [BrokerId],
    pub last_known_eligible: &'a [BrokerId],
}

impl<'a> Topology<'a> {
    /// For the listener with this number.
    pub fn of(shared: &'a Shared, image: &'a Image, listener: usize) -> Topology<'a> {
        if shared.cluster.is_none() {
            return Topology::Standalone(&shared.endpoints[listener]);
        }
        let listener = &shared.listeners.all[listener].name;
        Topology::Cluster { image, listener, own: shared.node }
    }

    /// The brokers by id, each with whether it is fenced.
    pub fn brokers(self) -> Vec<(NodeEndpoint, bool)> {
        match self {
            Topology::Standalone(own) => vec![(own.clone(), false)],
            Topology::Cluster { image, listener, .. } => {
                let with_fencing =
                    |it: &BrokerRegistration| Some((endpoint(it, listener)?, it.is_fenced));
                image.brokers().filter_map(with_fencing).collect()
            }
        }
    }

    /// Where a broker is reached, unless it is fenced.
    pub fn alive(self, id: BrokerId) -> Option<NodeEndpoint> {
        match self {
            Topology::Standalone(own) => (own.id == id).then(|| own.clone()),
            Topology::Cluster { image, listener, .. } => {
                endpoint(image.broker(id).filter(|it| !it.is_fenced)?, listener)
            }
        }
    }

    /// Where admin clients send what is for the controller; without one they wait until they time
    /// out. Every broker forwards, so it is this one while that is in service.
    pub fn controller_id(self) -> BrokerId {
        match self {
            Topology::Standalone(own) => own.id,
            Topology::Cluster { image, listener, own } => {
                let serves = |it: &&BrokerRegistration| {
                    !it.is_fenced && !it.is_shutting_down && it.endpoint(listener).is_some()
                };
                let mut candidates = image.broker(own).into_iter().chain(image.brokers());
                candidates.find(serves).map_or(own, |it| it.id)
            }
        }
    }

    pub fn replicas(self, partition: &'a Registration) -> Replicas<'a> {
        let (image, listener) = match self {
            Topology::Standalone(own) => return Replicas::only(&own.id),
            Topology::Cluster { image, listener, .. } => (image, listener),
        };
        let leader = match image.broker(partition.leader) {
            Some(it) if it.endpoint(listener).is_some() => Ok(it.id),
            Some(_) => Err(ErrorCode::ListenerNotFound),
            None => Err(ErrorCode::LeaderNotAvailable),
        };
        let is_online = |it: &BrokerRegistration| {
            !it.is_fenced
                && it.endpoint(listener).is_some()
                && partition.directory_of(it.id).is_some_and(|directory| it.has_online(directory))
        };
        let all = partition.replicas();
        Replicas {
            leader,
            all,
            isr: partition.isr(),
            offline: all
                .iter()
                .copied()
                .filter(|it| !image.broker(*it).is_some_and(is_online))
                .collect(),
            eligible: partition.eligible(),
            last_known_eligible: partition.last_known_eligible(),
        }
    }
}

impl Replicas<'_> {
    fn only(broker: &BrokerId) -> Replicas<'_> {
        let all = std::slice::from_ref(broker);
        let leader = Ok(*broker);
        let offline = Vec::new();
        Replicas { leader, all, isr: all, offline, eligible: &[], last_known_eligible: &[] }
    }
}

fn endpoint(broker: &BrokerRegistration, listener: &str) -> Option<NodeEndpoint> {
    let endpoint = broker.endpoint(listener)?;
    let rack = broker.rack.clone();
    Some(NodeEndpoint { id: broker.id, host: endpoint.host.clone(), port: endpoint.port, rack })
}
