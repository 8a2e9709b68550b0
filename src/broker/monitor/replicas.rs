//! The state of a shard's replicas, as followers and as leaders, in a cluster.

use serde_json::{Value, json};

use crate::broker::metadata::registration::Registration;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::replica::follower::{Reason, Status};
use crate::replica::leader::FollowerStatus;

/// The state of a replica. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaState {
    /// The replica's log has failed, and is being restored from the leader.
    Healing,
    OutOfSync,
    InSync,
}

/// One of this broker's replicas.
pub struct Replica {
    pub state: ReplicaState,
    /// Whether the image makes this broker the leader.
    pub is_leader: bool,
    /// Whether the replica leads, and its high watermark covers all that earlier leaders have
    /// committed.
    pub knows_end: bool,
    /// The followers. The list is empty unless the replica leads.
    pub followers: Vec<FollowerStatus>,
    /// The number of offsets by which the replica was behind the leader's high watermark, at the
    /// leader's last response.
    pub lag: Option<u64>,
    /// The reason for which the replica does not fetch.
    pub reason: Option<Reason>,
    /// The failure from which the replica is healing.
    pub cause: Option<String>,
}

/// A counter of replication that each shard keeps.
pub struct Counter {
    /// The metric's name between `uringlog_` and `_total`.
    pub metric_name: &'static str,
    /// The key in `/status`.
    pub status_key: &'static str,
    pub help: &'static str,
    read: fn(&BrokerShard) -> u64,
}

pub const COUNTERS: [Counter; 8] = [
    Counter {
        metric_name: "replica_truncations",
        status_key: "truncations",
        help: "Logs cut to match their leader's.",
        read: |broker| broker.replication.truncations(),
    },
    Counter {
        metric_name: "replica_truncations_below_high_watermark",
        status_key: "truncations_below_high_watermark",
        help: "Truncations that dropped committed records, as after an unclean election.",
        read: |broker| broker.replication.truncations_below_high_watermark(),
    },
    Counter {
        metric_name: "replica_refused_answers",
        status_key: "refused_answers",
        help: "Answers of leaders that were damaged or impossible.",
        read: |broker| broker.replication.refused_responses(),
    },
    Counter {
        metric_name: "replica_healings",
        status_key: "healings",
        help: "Failed replicas that were repaired automatically.",
        read: |broker| broker.replicas.healed(),
    },
    Counter {
        metric_name: "leader_elections",
        status_key: "elections",
        help: "Leaderships that this broker has begun.",
        read: |broker| broker.replication.elections(),
    },
    Counter {
        metric_name: "isr_expands",
        status_key: "isr_expands",
        help: "ISRs that grew while this broker was the leader.",
        read: |broker| broker.replication.isr_expands(),
    },
    Counter {
        metric_name: "isr_shrinks",
        status_key: "isr_shrinks",
        help: "ISRs that shrank while this broker was the leader.",
        read: |broker| broker.replication.isr_shrinks(),
    },
    Counter {
        metric_name: "isr_failed_changes",
        status_key: "isr_failed_changes",
        help: "ISR changes that the controller refused.",
        read: |broker| broker.replication.failed_isr_changes(),
    },
];

/// The values of a shard's counters since the start, in the order of [`COUNTERS`].
pub type Counts = [u64; COUNTERS.len()];

/// Reads the counters. Runs on the shard.
pub fn counts(broker: &BrokerShard) -> Counts {
    COUNTERS.map(|counter| (counter.read)(broker))
}

/// Counts this broker's replicas that are outside their ISR, on all shards.
pub fn count_out_of_sync(broker: &BrokerShard) -> usize {
    let image = broker.image();
    if !image.is_of_cluster() {
        return 0;
    }
    let node = broker.shared.node;
    image
        .topics()
        .flat_map(|topic| &topic.registrations)
        .filter(|partition| {
            partition.replicas().contains(&node) && !partition.isr().contains(&node)
        })
        .count()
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
    /// Describes the replica, or returns `None` on a standalone server. Runs on the shard.
    pub fn of(
        broker: &BrokerShard,
        location: Location,
        partition: &Registration,
    ) -> Option<Replica> {
        let key = (location.topic, location.partition);
        let node = broker.shared.node;
        let state = if broker.shared.cluster.as_ref()?.is_failed(key) {
            ReplicaState::Healing
        } else if partition.isr().contains(&node) {
            ReplicaState::InSync
        } else {
            ReplicaState::OutOfSync
        };

        let is_leader = partition.leader == node;
        let follower_status = if is_leader { None } else { broker.replication.status(key) };
        let Status { lag, reason } = follower_status.unwrap_or(Status { lag: None, reason: None });

        // The followers are known only once the log is open and the leadership has begun.
        let stored_end =
            broker.open_partition(location.topic, location.partition).map(|open| open.stored_end());
        let followers: Option<Vec<_>> = stored_end.and_then(|end| {
            let now = broker.leader_now();
            broker.with_leadership(location, |leadership| leadership.followers(end, now).collect())
        });
        let has_leadership = followers.is_some();
        Some(Replica {
            state,
            is_leader,
            knows_end: has_leadership && broker.check_latest_offset(location).is_ok(),
            lag: if has_leadership { Some(0) } else { lag },
            followers: followers.unwrap_or_default(),
            reason,
            cause: broker.replicas.cause(key),
        })
    }

    /// Describes the replica for its partition's row in `/status`.
    pub fn json(&self) -> Value {
        json!({
            "state": self.state.name(),
            "leads": self.is_leader,
            "lag": self.lag,
            "reason": self.reason.as_ref().map(Reason::name),
            "cause": self.explanation(),
        })
    }

    /// Whether an operator should look at the replica.
    pub fn is_troubled(&self) -> bool {
        self.state != ReplicaState::InSync
            || self.reason.is_some()
            || self.followers.iter().any(|follower| follower.out_of_sync.is_some())
    }

    /// Explains why the replica is healing, or else why it does not fetch.
    pub fn explanation(&self) -> Option<String> {
        self.cause.clone().or_else(|| self.reason.as_ref().map(ToString::to_string))
    }
}
