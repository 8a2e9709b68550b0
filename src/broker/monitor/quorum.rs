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
/// The leader holds a fetch for up to 500 ms, and may date it anew when it answers. So a node
/// seems to fetch for that long after its death.
const HELD_FETCH_MS: i64 = 600;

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
    /// `None` if the controller is too old to tell times.
    fetched_ms_min: Option<i64>,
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
    /// Offsets that its log is behind the active controller's.
    pub lag: Option<u64>,
    /// The time since its last fetch.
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
    pub fn controllers(&self, brokers: &[Node]) -> Vec<Controller> {
        let Quorum::Led(progress) = self else { return Vec::new() };
        let DescribedQuorum { voters, observers, .. } = &progress.response;
        let mut all =
            Vec::from_iter(voters.iter().map(|it| progress.controller(it, progress.state(it))));
        for it in observers.iter().filter(|it| progress.is_fetching(it)) {
            if brokers.iter().all(|broker| broker.id != it.id.0) {
                all.push(progress.controller(it, ControllerState::Observer));
            }
        }
        all.dyn_sort_by_key(|it| (!it.is_voter(), it.id));
        all
    }

    /// Whether there is an active controller from which a majority fetches, if that is known.
    pub fn is_up(&self) -> Option<bool> {
        match self {
            Quorum::Led(progress) => {
                let voters = &progress.response.voters;
                Some(voters.len() / 2 < voters.iter().filter(|it| progress.is_fetching(it)).count())
            }
            Quorum::Silent(_) => Some(false),
            Quorum::Denied | Quorum::Unknown => None,
        }
    }

    /// For `/status` and the commands.
    pub fn json(&self, brokers: &[Node]) -> Value {
        let all = self.controllers(brokers);
        let listed = |is_voter: bool| {
            Value::from_iter(
                all.iter().filter(|it| it.is_voter() == is_voter).map(Controller::json),
            )
        };
        json!({"up": self.is_up(), "voters": listed(true), "observers": listed(false)})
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
        let fetched_ms_min = now_ms(&self.response).map(|now| now.saturating_add(HELD_FETCH_MS));
        Progress { response, fetched_ms_min, end_min: leader(&self.response).and_then(|it| it.end) }
    }

    /// The id of the active controller.
    pub fn leader(&self) -> i32 {
        self.response.leader.0
    }

    /// The ids of the voters that fetch.
    pub fn fetching_voters(&self) -> impl Iterator<Item = i32> {
        self.response.voters.iter().filter(|it| self.is_fetching(it)).map(|it| it.id.0)
    }

    /// Whether this broker or controller fetches, and has the metadata of the earlier response.
    pub fn is_current(&self, node: i32) -> bool {
        let mut all = self.response.voters.iter().chain(&self.response.observers);
        self.fetched_ms_min.is_none()
            || all.any(|it| it.id.0 == node && self.is_fetching(it) && self.end_min <= it.end)
    }

    fn is_fetching(&self, replica: &QuorumReplica) -> bool {
        Some(replica) == leader(&self.response) || self.fetched_ms_min <= replica.fetched_ms
    }

    fn state(&self, voter: &QuorumReplica) -> ControllerState {
        let is_successor = |it: &QuorumReplica| {
            it.id == voter.id && voter.fetched_ms < it.fetched_ms && self.is_fetching(it)
        };
        let caught_up_ms_min = now_ms(&self.response).map(|now| now - VOTER_SILENCE_MS_MAX);
        match () {
            () if voter.id == self.response.leader => ControllerState::Leader,
            () if self.response.observers.iter().any(is_successor) => ControllerState::Wiped,
            () if !self.is_fetching(voter) => ControllerState::Down,
            () if voter.caught_up_ms < caught_up_ms_min => ControllerState::Lagging,
            () => ControllerState::Follower,
        }
    }

    fn controller(&self, replica: &QuorumReplica, state: ControllerState) -> Controller {
        let endpoint = self.response.endpoints.iter().find(|it| it.id == replica.id);
        let endpoint = endpoint.filter(|_| state != ControllerState::Observer);
        let ends = leader(&self.response).and_then(|it| it.end).zip(replica.end);
        let times = now_ms(&self.response).zip(replica.fetched_ms);
        Controller {
            id: replica.id.0,
            address: endpoint.map(|it| join_address(&it.host, it.port.into())),
            directory: replica.directory,
            state,
            lag: ends.map(|(leader, own)| leader.0.saturating_sub(own.0)),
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
            "directory_id": self.directory.map(|it| it.to_string()),
            "state": self.state.name(),
            "lag": self.lag,
            "fetched_ms_ago": self.fetched_ms_ago,
        })
    }
}

impl ControllerState {
    /// For tables and JSON.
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
    response.voters.iter().find(|it| it.id == response.leader)
}

fn now_ms(response: &DescribedQuorum) -> Option<i64> {
    leader(response)?.fetched_ms
}
