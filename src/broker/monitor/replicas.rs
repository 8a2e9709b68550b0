//! What a shard of a cluster's member knows of its replicas, as follower and as leader.

use serde_json::{Value, json};

use crate::broker::metadata::registration::Registration;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::replica::follower::{Reason, Status};
use crate::replica::leader::FollowerStatus;

/// How a replica stands; the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaState {
    /// Its log has failed.
    Healing,
    OutOfSync,
    InSync,
}

/// One of this broker's replicas.
pub struct Replica {
    pub state: ReplicaState,
    /// Whether the image makes this broker the leader.
    pub is_leader: bool,
    /// Whether it leads, and its high watermark covers all that earlier leaders have committed.
    pub knows_end: bool,
    /// Empty unless it leads.
    pub followers: Vec<FollowerStatus>,
    /// Offsets that it was behind the leader's high watermark at the last response.
    pub lag: Option<u64>,
    /// Why it is not fetched.
    pub reason: Option<Reason>,
    /// Why it is healing.
    pub cause: Option<String>,
}

/// A counter's name after `uringlog_`, its key in `/status`, its help, and where a shard keeps it.
type Counter = (&'static str, &'static str, &'static str, fn(&BrokerShard) -> u64);

pub const COUNTERS: [Counter; 8] = [
    ("replica_truncations", "truncations", "Logs cut to match their leader's.", |it| {
        it.replication.truncations()
    }),
    (
        "replica_truncations_below_high_watermark",
        "truncations_below_high_watermark",
        "Those that dropped committed records, as after an unclean election.",
        |it| it.replication.truncations_below_high_watermark(),
    ),
    (
        "replica_refused_answers",
        "refused_answers",
        "Answers of leaders that were damaged or impossible.",
        |it| it.replication.refused_responses(),
    ),
    ("replica_healings", "healings", "Failed replicas that were made fit again.", |it| {
        it.replicas.healed()
    }),
    ("leader_elections", "elections", "Leaderships that this broker has begun.", |it| {
        it.replication.elections()
    }),
    ("isr_expands", "isr_expands", "ISRs that grew while it led.", |it| {
        it.replication.isr_expands()
    }),
    ("isr_shrinks", "isr_shrinks", "ISRs that shrank while it led.", |it| {
        it.replication.isr_shrinks()
    }),
    ("isr_failed_changes", "isr_failed_changes", "Changes that the controller refused.", |it| {
        it.replication.failed_isr_changes()
    }),
];

/// What a shard has counted since the start, in the order of [`COUNTERS`].
pub type Counts = [u64; COUNTERS.len()];

/// Runs on the shard.
pub fn counts(broker: &BrokerShard) -> Counts {
    COUNTERS.map(|(.., count)| count(broker))
}

/// How many of this broker's replicas are outside their ISR, on all shards.
pub fn out_of_sync(broker: &BrokerShard) -> usize {
    let image = broker.image();
    let node = broker.shared.node;
    let all = image.topics().filter(|_| image.is_of_cluster()).flat_map(|it| &it.registrations);
    all.filter(|it| it.replicas().contains(&node) && !it.isr().contains(&node)).count()
}

impl ReplicaState {
    pub const ALL: [ReplicaState; 3] =
        [ReplicaState::InSync, ReplicaState::OutOfSync, ReplicaState::Healing];

    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::Healing => "healing",
            ReplicaState::OutOfSync => "out_of_sync",
            ReplicaState::InSync => "in_sync",
        }
    }
}

impl Replica {
    /// Runs on the shard.
    pub fn of(
        broker: &BrokerShard,
        location: Location,
        partition: &Registration,
    ) -> Option<Replica> {
        let key = (location.topic, location.partition);
        let node = broker.shared.node;
        let state = match (broker.shared.cluster.as_ref()?.is_failed(key), partition.isr()) {
            (true, _) => ReplicaState::Healing,
            (_, isr) if isr.contains(&node) => ReplicaState::InSync,
            (_, _) => ReplicaState::OutOfSync,
        };
        let is_leader = partition.leader == node;
        let status = broker.replication.status(key).filter(|_| !is_leader);
        let Status { lag, reason } = status.unwrap_or(Status { lag: None, reason: None });
        let stored_end = broker.open_partition(key.0, key.1).map(|it| it.stored_end());
        let followers = stored_end.and_then(|end| {
            let now = broker.leader_now();
            broker.with_leadership(location, |it| Vec::from_iter(it.followers(end, now)))
        });
        Some(Replica {
            state,
            is_leader,
            knows_end: followers.is_some() && broker.check_latest_offset(location).is_ok(),
            lag: if followers.is_some() { Some(0) } else { lag },
            followers: followers.unwrap_or_default(),
            reason,
            cause: broker.replicas.cause(key),
        })
    }

    /// For a partition's row in `/status`.
    pub fn json(&self) -> Value {
        json!({
            "state": self.state.name(),
            "leads": self.is_leader,
            "lag": self.lag,
            "reason": self.reason.as_ref().map(Reason::name),
            "cause": self.why(),
        })
    }

    /// Whether an operator should look at it.
    pub fn is_troubled(&self) -> bool {
        self.state != ReplicaState::InSync
            || self.reason.is_some()
            || self.followers.iter().any(|it| it.out_of_sync.is_some())
    }

    pub fn why(&self) -> Option<String> {
        self.cause.clone().or_else(|| self.reason.as_ref().map(ToString::to_string))
    }
}
