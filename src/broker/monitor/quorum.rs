//! The state of each controller, derived from the active controller's answer. Nothing here does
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
    /// The first answer is still to come, or the cluster has no KRaft controllers.
    #[default]
    Unknown,
}

/// An answer of the active controller, with the progress that a running node must show in it.
#[derive(Clone, Debug)]
pub struct Progress {
    answer: DescribedQuorum,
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
        let DescribedQuorum { voters, observers, .. } = &progress.answer;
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
                let voters = &progress.answer.voters;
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
    /// Judges by one answer, in which a node that has just died still looks alive.
    pub fn of(answer: DescribedQuorum) -> Progress {
        let fetched_ms_min = now_ms(&answer).map(|now| now - VOTER_SILENCE_MS_MAX);
        Progress { answer, fetched_ms_min, end_min: None }
    }

    /// Judges a later answer of the same leader: a node must have fetched since this answer.
    pub fn followed_by(&self, answer: DescribedQuorum) -> Progress {
        let fetched_ms_min = now_ms(&self.answer).map(|now| now.saturating_add(HELD_FETCH_MS));
        Progress { answer, fetched_ms_min, end_min: leader(&self.answer).and_then(|it| it.end) }
    }

    /// The id of the active controller.
    pub fn leader(&self) -> i32 {
        self.answer.leader.0
    }

    /// The ids of the voters that fetch.
    pub fn fetching_voters(&self) -> impl Iterator<Item = i32> {
        self.answer.voters.iter().filter(|it| self.is_fetching(it)).map(|it| it.id.0)
    }

    /// Whether this broker or controller fetches, and has the metadata of the earlier answer.
    pub fn is_current(&self, node: i32) -> bool {
        let mut all = self.answer.voters.iter().chain(&self.answer.observers);
        self.fetched_ms_min.is_none()
            || all.any(|it| it.id.0 == node && self.is_fetching(it) && self.end_min <= it.end)
    }

    fn is_fetching(&self, replica: &QuorumReplica) -> bool {
        Some(replica) == leader(&self.answer) || self.fetched_ms_min <= replica.fetched_ms
    }

    fn state(&self, voter: &QuorumReplica) -> ControllerState {
        let is_successor = |it: &QuorumReplica| {
            it.id == voter.id && voter.fetched_ms < it.fetched_ms && self.is_fetching(it)
        };
        let caught_up_ms_min = now_ms(&self.answer).map(|now| now - VOTER_SILENCE_MS_MAX);
        match () {
            () if voter.id == self.answer.leader => ControllerState::Leader,
            () if self.answer.observers.iter().any(is_successor) => ControllerState::Wiped,
            () if !self.is_fetching(voter) => ControllerState::Down,
            () if voter.caught_up_ms < caught_up_ms_min => ControllerState::Lagging,
            () => ControllerState::Follower,
        }
    }

    fn controller(&self, replica: &QuorumReplica, state: ControllerState) -> Controller {
        let endpoint = self.answer.endpoints.iter().find(|it| it.id == replica.id);
        let endpoint = endpoint.filter(|_| state != ControllerState::Observer);
        let ends = leader(&self.answer).and_then(|it| it.end).zip(replica.end);
        let times = now_ms(&self.answer).zip(replica.fetched_ms);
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

fn leader(answer: &DescribedQuorum) -> Option<&QuorumReplica> {
    answer.voters.iter().find(|it| it.id == answer.leader)
}

fn now_ms(answer: &DescribedQuorum) -> Option<i64> {
    leader(answer)?.fetched_ms
}
