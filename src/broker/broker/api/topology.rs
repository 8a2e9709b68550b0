//! The brokers and replicas as they are reported to a client (Kafka's `KRaftMetadataCache`).

use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::Shared;
use crate::format::kraft::BrokerRegistration;
use crate::units::BrokerId;
use crate::wire::error::ErrorCode;
use crate::wire::topics::NodeEndpoint;

/// The cluster as the clients of one listener see it.
#[derive(Clone, Copy)]
pub enum Topology<'a> {
    /// One broker, however many shards it has. It is the leader and only replica of each partition.
    Standalone(&'a NodeEndpoint),
    /// The brokers that have a listener of this name.
    Cluster { image: &'a Image, listener: &'a str, this_broker: BrokerId },
}

/// A broker that has the client's listener.
pub struct ListedBroker {
    pub endpoint: NodeEndpoint,
    pub is_fenced: bool,
}

/// The brokers that have a partition.
pub struct Replicas<'a> {
    /// The error is LEADER_NOT_AVAILABLE or LISTENER_NOT_FOUND.
    pub leader: Result<BrokerId, ErrorCode>,
    pub all: &'a [BrokerId],
    pub isr: &'a [BrokerId],
    pub offline: Vec<BrokerId>,
    pub eligible: &'a [BrokerId],
    pub last_known_eligible: &'a [BrokerId],
}

impl<'a> Topology<'a> {
    /// The topology for the listener with this number.
    pub fn of(shared: &'a Shared, image: &'a Image, listener: usize) -> Topology<'a> {
        if shared.cluster.is_none() {
            return Topology::Standalone(&shared.endpoints[listener]);
        }
        let listener = &shared.listeners.all[listener].name;
        Topology::Cluster { image, listener, this_broker: shared.node }
    }

    /// The brokers, in the order of their ids.
    pub fn brokers(self) -> Vec<ListedBroker> {
        match self {
            Topology::Standalone(endpoint) => {
                vec![ListedBroker { endpoint: endpoint.clone(), is_fenced: false }]
            }
            Topology::Cluster { image, listener, .. } => {
                let brokers = image.brokers().filter_map(|broker| {
                    let endpoint = endpoint_of(broker, listener)?;
                    Some(ListedBroker { endpoint, is_fenced: broker.is_fenced })
                });
                brokers.collect()
            }
        }
    }

    /// The address of a broker, unless that broker is fenced.
    pub fn live_endpoint(self, id: BrokerId) -> Option<NodeEndpoint> {
        match self {
            Topology::Standalone(endpoint) => (endpoint.id == id).then(|| endpoint.clone()),
            Topology::Cluster { image, listener, .. } => {
                let broker = image.broker(id)?;
                if broker.is_fenced { None } else { endpoint_of(broker, listener) }
            }
        }
    }

    /// The broker to which admin clients send their requests for the controller. If a response
    /// named none, they would wait until they time out. Every broker relays such requests, so
    /// this broker names itself while it is in service.
    pub fn controller_id(self) -> BrokerId {
        match self {
            Topology::Standalone(endpoint) => endpoint.id,
            Topology::Cluster { image, listener, this_broker } => {
                let mut candidates = image.broker(this_broker).into_iter().chain(image.brokers());
                let in_service = candidates.find(|broker| {
                    !broker.is_fenced
                        && !broker.is_shutting_down
                        && broker.endpoint(listener).is_some()
                });
                in_service.map_or(this_broker, |broker| broker.id)
            }
        }
    }

    pub fn replicas(self, partition: &'a Registration) -> Replicas<'a> {
        let (image, listener) = match self {
            Topology::Standalone(endpoint) => return Replicas::single(&endpoint.id),
            Topology::Cluster { image, listener, .. } => (image, listener),
        };
        let leader = match image.broker(partition.leader) {
            Some(broker) if broker.endpoint(listener).is_some() => Ok(broker.id),
            Some(_) => Err(ErrorCode::ListenerNotFound),
            None => Err(ErrorCode::LeaderNotAvailable),
        };

        let is_online = |id: BrokerId| {
            let Some(broker) = image.broker(id) else { return false };
            !broker.is_fenced
                && broker.endpoint(listener).is_some()
                && partition.directory_of(id).is_some_and(|directory| broker.has_online(directory))
        };
        let offline = partition.replicas().iter().copied().filter(|id| !is_online(*id)).collect();
        Replicas {
            leader,
            all: partition.replicas(),
            isr: partition.isr(),
            offline,
            eligible: partition.eligible(),
            last_known_eligible: partition.last_known_eligible(),
        }
    }
}

impl Replicas<'_> {
    fn single(broker: &BrokerId) -> Replicas<'_> {
        let replicas = std::slice::from_ref(broker);
        Replicas {
            leader: Ok(*broker),
            all: replicas,
            isr: replicas,
            offline: Vec::new(),
            eligible: &[],
            last_known_eligible: &[],
        }
    }
}

fn endpoint_of(broker: &BrokerRegistration, listener: &str) -> Option<NodeEndpoint> {
    let endpoint = broker.endpoint(listener)?;
    let rack = broker.rack.clone();
    Some(NodeEndpoint { id: broker.id, host: endpoint.host.clone(), port: endpoint.port, rack })
}
