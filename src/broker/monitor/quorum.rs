//! The state of each controller, derived from the active controller's response. Nothing here does
//! I/O, and all times are by that controller's clock.

use serde_json::{Value, json};

use crate::client::join_address;
use crate::format::properties::DirectoryId;
use crate::monitor::placement::Node;
use crate::sorting::DynSort;
use crate::units::Offset;
use crate::wire::cluster::{DescribedQuorum, QuorumReplica};

/// A controller fetches twice a second. One that has been silent for longer than this is down.
const VOTER_SILENCE_MS_MAX: i64 = 5_000;
/// The leader holds a fetch for up to 500 ms, and may update the fetch's time when it responds. So
/// a node seems to fetch for that long after its death.
const PARKED_FETCH_MS: i64 = 600;

/// The outcome of asking for the controllers' quorum.
#[derive(Clone, Debug, Default)]
pub enum Quorum {
    /// The active controller has answered.
    Led(Progress),
    /// No active controller answers, for this reason.
    Silent(String),
    /// The principal lacks Describe on the cluster.
    Denied,
    /// The first response is still to come, or the cluster has no KRaft controllers.
    #[default]
    Unknown,
}

/// A response of the active controller, with the progress that a running node must show in it.
#[derive(Clone, Debug)]
pub struct Progress {
    response: DescribedQuorum,
    /// A node counts as running if it has fetched at or after this time. It is `None` if the
    /// controller's release is too old to report times.
    fetched_ms_min: Option<i64>,
    /// The leader's log end in an earlier response, which a current node must have reached.
    end_min: Option<Offset>,
}

/// A voter, or a running controller that does not vote.
#[derive(Clone, Debug)]
pub struct Controller {
    /// The node id.
    pub id: i32,
    /// Host and port; known only for voters.
    pub address: Option<String>,
    /// The id of the metadata directory, which together with the node id identifies a voter.
    pub directory: Option<DirectoryId>,
    /// The controller's part in the quorum.
    pub state: ControllerState,
    /// The number of offsets by which this controller's log is behind the active controller's.
    pub lag: Option<u64>,
    /// The time since the controller's last fetch.
    pub fetched_ms_ago: Option<i64>,
}

/// A controller's part in the quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ControllerState {
    /// The active controller.
    Leader,
    /// A voter that keeps up.
    Follower,
    /// A voter that fetches, and has not caught up.
    Lagging,
    /// A voter that does not fetch.
    Down,
    /// A voter whose node now runs on another directory, and therefore has no vote.
    Wiped,
    /// A controller that runs and is no voter.
    Observer,
}

impl Quorum {
    /// The voters by id, then the observers that are none of these brokers.
    /// Returns the voters by id, and then the observers that fetch and are not among `brokers`.
    pub fn controllers(&self, brokers: &[Node]) -> Vec<Controller> {
        let Quorum::Led(progress) = self else { return Vec::new() };
        let mut controllers = Vec::new();
        for voter in &progress.response.voters {
            controllers.push(progress.controller(voter, progress.voter_state(voter)));
        }
        for observer in &progress.response.observers {
            let is_broker = || brokers.iter().any(|broker| broker.id == observer.id.0);
            if progress.is_fetching(observer) && !is_broker() {
                controllers.push(progress.controller(observer, ControllerState::Observer));
            }
        }
        controllers.dyn_sort_by_key(|controller| (!controller.is_voter(), controller.id));
        controllers
    }

    /// Whether there is an active controller from which a majority fetches, if that is known.
    pub fn is_up(&self) -> Option<bool> {
        match self {
            Quorum::Led(progress) => {
                let majority = progress.response.voters.len() / 2 + 1;
                Some(majority <= progress.fetching_voters().count())
            }
            Quorum::Silent(_) => Some(false),
            Quorum::Denied | Quorum::Unknown => None,
        }
    }

    /// For `/status` and the commands.
    /// Describes the quorum for `/status` and the commands.
    pub fn json(&self, brokers: &[Node]) -> Value {
        let mut voters = Vec::new();
        let mut observers = Vec::new();
        for controller in self.controllers(brokers) {
            if controller.is_voter() {
                voters.push(controller.json());
            } else {
                observers.push(controller.json());
            }
        }
        json!({"up": self.is_up(), "voters": voters, "observers": observers})
    }
}

impl Progress {
    /// Judges by one response, in which a node that has just died still looks alive.
    pub fn of(response: DescribedQuorum) -> Progress {
        let fetched_ms_min = now_ms(&response).map(|now| now - VOTER_SILENCE_MS_MAX);
        Progress { response, fetched_ms_min, end_min: None }
    }

    /// Judges a later response of the same leader: a node must have fetched since this response.
    pub fn followed_by(&self, response: DescribedQuorum) -> Progress {
        let fetched_ms_min = now_ms(&self.response).map(|now| now.saturating_add(PARKED_FETCH_MS));
        let end_min = leader_end(&self.response);
        Progress { response, fetched_ms_min, end_min }
    }

    /// The id of the active controller.
    pub fn leader(&self) -> i32 {
        self.response.leader.0
    }

    /// The ids of the voters that fetch.
    pub fn fetching_voters(&self) -> impl Iterator<Item = i32> {
        self.response.voters.iter().filter(|voter| self.is_fetching(voter)).map(|voter| voter.id.0)
    }

    /// Whether this broker or controller fetches, and has the metadata of the earlier response.
    /// Whether this broker or controller fetches, and has the metadata of the earlier response.
    /// Every node counts as current if the controller reports no times.
    pub fn is_current(&self, node: i32) -> bool {
        if self.fetched_ms_min.is_none() {
            return true;
        }
        let mut replicas = self.response.voters.iter().chain(&self.response.observers);
        replicas.any(|replica| {
            replica.id.0 == node && self.is_fetching(replica) && self.end_min <= replica.end
        })
    }

    fn is_fetching(&self, replica: &QuorumReplica) -> bool {
        Some(replica) == leader(&self.response) || self.fetched_ms_min <= replica.fetched_ms
    }

    fn voter_state(&self, voter: &QuorumReplica) -> ControllerState {
        // A node that has lost its directory comes back as an observer with the same id.
        let replaces_voter = |observer: &QuorumReplica| {
            observer.id == voter.id
                && voter.fetched_ms < observer.fetched_ms
                && self.is_fetching(observer)
        };
        let caught_up_ms_min = now_ms(&self.response).map(|now| now - VOTER_SILENCE_MS_MAX);
        if voter.id == self.response.leader {
            ControllerState::Leader
        } else if self.response.observers.iter().any(replaces_voter) {
            ControllerState::Wiped
        } else if !self.is_fetching(voter) {
            ControllerState::Down
        } else if voter.caught_up_ms < caught_up_ms_min {
            ControllerState::Lagging
        } else {
            ControllerState::Follower
        }
    }

    fn controller(&self, replica: &QuorumReplica, state: ControllerState) -> Controller {
        let endpoint = if state == ControllerState::Observer {
            None
        } else {
            self.response.endpoints.iter().find(|endpoint| endpoint.id == replica.id)
        };
        let ends = leader_end(&self.response).zip(replica.end);
        let times = now_ms(&self.response).zip(replica.fetched_ms);
        Controller {
            id: replica.id.0,
            address: endpoint.map(|endpoint| join_address(&endpoint.host, endpoint.port.into())),
            directory: replica.directory,
            state,
            lag: ends.map(|(leader_end, replica_end)| leader_end.0.saturating_sub(replica_end.0)),
            fetched_ms_ago: times.map(|(now, fetched)| (now - fetched).max(0)),
        }
    }
}

impl Controller {
    /// Whether the controller is in the set of voters, running or not.
    pub fn is_voter(&self) -> bool {
        self.state != ControllerState::Observer
    }

    /// Whether the controller votes and keeps up.
    pub fn is_up(&self) -> bool {
        matches!(self.state, ControllerState::Leader | ControllerState::Follower)
    }

    fn json(&self) -> Value {
        json!({
            "id": self.id,
            "address": self.address,
            "directory_id": self.directory.map(|id| id.to_string()),
            "state": self.state.name(),
            "lag": self.lag,
            "fetched_ms_ago": self.fetched_ms_ago,
        })
    }
}

impl ControllerState {
    /// The name in tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            ControllerState::Leader => "leader",
            ControllerState::Follower => "follower",
            ControllerState::Lagging => "lagging",
            ControllerState::Down => "down",
            ControllerState::Wiped => "wiped",
            ControllerState::Observer => "observer",
        }
    }
}

fn leader(response: &DescribedQuorum) -> Option<&QuorumReplica> {
    response.voters.iter().find(|voter| voter.id == response.leader)
}

fn leader_end(response: &DescribedQuorum) -> Option<Offset> {
    leader(response)?.end
}

/// The time of the response, which the leader reports as the time of its own last fetch.
fn now_ms(response: &DescribedQuorum) -> Option<i64> {
    leader(response)?.fetched_ms
}
