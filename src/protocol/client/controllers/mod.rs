//! The controllers of a cluster, as its brokers reach them.
//!
//! [`Controllers`] holds the knowledge that the whole process shares. Each task that has requests
//! for the active controller owns a [`ControllerClient`], so that no task waits for another's
//! response.

mod client;
mod error;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

pub use client::ControllerClient;
pub use error::{ControllerError, ControllerFault};

use super::cluster::join_address;
use super::connection::ConnectionOptions;
use super::error::ClientError;
use super::peer::Peer;
use super::resolver;
use super::security::Security;
use crate::units::{BrokerId, LeaderEpoch};
use crate::wire::cluster::{
    BrokerHeartbeat, BrokerRegistration, Call, FetchSnapshot, ReplicaFetch, ReplicaFetched,
};
use crate::wire::topics::NodeEndpoint;
use crate::wire::versions::api;

/// The most addresses that are kept besides the bootstrap list. The oldest is dropped first.
const LEARNT_ADDRESSES_MAX: usize = 16;

/// The versions that a controller speaks: the API's number, lowest and highest version.
pub type ControllerApis = Arc<[(i16, i16, i16)]>;

/// The controllers' addresses, the credentials for them, and the active controller.
#[derive(Debug)]
pub struct Controllers {
    bootstrap: Vec<String>,
    /// The addresses that the settings give to node ids. All are in `bootstrap` too.
    voters: BTreeMap<BrokerId, String>,
    security: Security,
    options: ConnectionOptions,
    active: watch::Sender<Option<ActiveController>>,
    learnt: Mutex<Learnt>,
    cluster_id: OnceLock<String>,
}

/// The leader of the controllers' quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ActiveController {
    /// Its node id.
    pub id: BrokerId,
    /// The quorum's epoch.
    pub epoch: LeaderEpoch,
    /// Host and port.
    pub address: String,
}

#[derive(Default, Debug)]
struct Learnt {
    addresses: Vec<(BrokerId, String)>,
    /// The voters whose last connection at the address in the settings has not succeeded.
    unreached: BTreeSet<BrokerId>,
    apis: Option<ControllerApis>,
}

impl Controllers {
    /// `bootstrap` has `host:port` of one controller or more. `request_timeout` limits connecting,
    /// and the wait for one response.
    pub fn new(
        bootstrap: Vec<String>,
        security: Security,
        node: BrokerId,
        request_timeout: Duration,
    ) -> Controllers {
        let options = ConnectionOptions {
            client_id: format!("uringlog-{node}"),
            in_flight_max: 1,
            connect_timeout: request_timeout,
        };
        let active = watch::Sender::new(None);
        let learnt = Mutex::default();
        let voters = BTreeMap::new();
        let cluster_id = OnceLock::new();
        Controllers { bootstrap, voters, security, options, active, learnt, cluster_id }
    }

    /// Prefers these addresses to those that the controllers advertise, which may be of a network
    /// that brokers cannot reach.
    #[must_use]
    pub fn with_voters(mut self, voters: BTreeMap<BrokerId, String>) -> Controllers {
        for address in voters.values() {
            if !self.bootstrap.contains(address) {
                self.bootstrap.push(address.clone());
            }
        }
        Controllers { voters, ..self }
    }

    /// The configured addresses, followed by those that controllers have advertised. Each address
    /// may cost a timeout during an election, so the advertised address of a standby is left out if
    /// its configured address works.
    pub fn addresses(&self) -> Vec<String> {
        let active = self.active.borrow().as_ref().map(|controller| controller.id);
        let learnt = self.learnt();
        let named = learnt.addresses.iter().filter(|(id, _)| {
            !self.voters.contains_key(id) || learnt.unreached.contains(id) || active == Some(*id)
        });
        self.bootstrap.iter().chain(named.map(|(_, address)| address)).cloned().collect()
    }

    /// The time that a controller may take to accept a connection, or to respond.
    pub fn request_timeout(&self) -> Duration {
        self.options.connect_timeout
    }

    /// The newest active controller that has been heard of. It may have failed since.
    pub fn active(&self) -> Option<ActiveController> {
        self.active.borrow().clone()
    }

    /// The API versions of the active controller, once one has responded.
    pub fn apis(&self) -> Option<ControllerApis> {
        self.learnt().apis.clone()
    }

    /// From now on a [`ControllerClient`] sends nothing to a controller of another cluster.
    pub fn note_cluster_id(&self, id: &str) {
        self.cluster_id.get_or_init(|| id.to_owned());
    }

    /// Notes that the active controller has answered on this connection.
    pub fn note_apis(&self, peer: &Peer) {
        let mut learnt = self.learnt();
        if learnt.apis.as_deref() != Some(peer.spoken()) {
            learnt.apis = Some(peer.spoken().into());
        }
    }

    /// Notes the active controller that a response to a Fetch of the metadata log names, if any.
    pub fn note_leader(&self, response: &ReplicaFetched) -> Option<ActiveController> {
        let leader = response.partitions.first()?.leader?;
        let node = response.nodes.iter().find(|node| node.id == leader.id);
        let advertised = node.map(|node| self.note_endpoint(node));
        let address = self.voters.get(&leader.id).cloned().or(advertised)?;
        let named = ActiveController { id: leader.id, epoch: leader.epoch, address };
        self.active.send_if_modified(|active| {
            let is_newer = active.as_ref().is_none_or(|known| known.epoch < named.epoch);
            if is_newer {
                *active = Some(named.clone());
            }
            is_newer
        });
        Some(named)
    }

    /// Notes an address at which the leader of `epoch` has served the metadata log. New connections
    /// try it first. No waiting request is woken, since it would reach the same controller twice.
    pub fn note_serving(&self, epoch: LeaderEpoch, address: &str) {
        self.active.send_if_modified(|active| {
            if let Some(active) = active
                && active.epoch == epoch
            {
                address.clone_into(&mut active.address);
            }
            false
        });
    }

    /// Notes where a controller is, for the time when those of the bootstrap list are down.
    pub fn note_endpoint(&self, node: &NodeEndpoint) -> String {
        let address = join_address(&node.host, node.port.into());
        let addresses = &mut self.learnt().addresses;
        if !self.bootstrap.contains(&address)
            && addresses.iter().all(|(_, known)| *known != address)
        {
            if addresses.len() == LEARNT_ADDRESSES_MAX {
                addresses.remove(0);
            }
            addresses.push((node.id, address.clone()));
        }
        address
    }

    /// Connects to one controller, active or not.
    ///
    /// # Errors
    /// [`ControllerError`], also if the node is no controller that a broker can work with.
    pub async fn connect(&self, address: &str) -> Result<Peer, ControllerError> {
        let voter =
            self.voters.iter().find(|(_, configured)| *configured == address).map(|(id, _)| *id);
        // The voter counts as unreached until the end, because this call may be cancelled.
        if let Some(id) = voter {
            self.learnt().unreached.insert(id);
        }
        self.look_up(address).await?;
        let peer = Peer::open(address, &self.options, &self.security).await?;
        let speaks = |key| peer.spoken().iter().any(|(spoken_key, _, _)| *spoken_key == key);
        if speaks(api::PRODUCE) && !speaks(BrokerRegistration::API.key) {
            let text = format!(
                "{address} is a broker, not a controller: name the port of the controllers' \
                 listener (controller.listener.names)"
            );
            return Err(ControllerError::new(ControllerFault::NotAController, text));
        }
        for needed in
            [BrokerRegistration::API, BrokerHeartbeat::API, ReplicaFetch::API, FetchSnapshot::API]
        {
            peer.version(&needed)?;
        }
        self.learnt().unreached.retain(|id| Some(*id) != voter);
        Ok(peer)
    }

    /// All names are looked up at once, so that a search waits for a slow name service only once.
    /// The wait is shorter than any call, whose error then names the lookup.
    async fn look_up(&self, address: &str) -> Result<(), ClientError> {
        for controller in self.addresses() {
            resolver::prefetch(&controller);
        }
        let found = resolver::resolve(address, self.request_timeout() / 4).await;
        found.map(drop).map_err(|source| ClientError::Connect { address: address.into(), source })
    }

    fn learnt(&self) -> MutexGuard<'_, Learnt> {
        self.learnt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
