//! A member of a cluster seen from outside: its state with the controllers, and its replicas.
//!
//! A standalone server shows nothing of this.

use serde_json::{Value, json};

use crate::broker::metadata::registration::Registration;
use crate::broker::monitor::exposition::{Exposition, Labels};
use crate::broker::monitor::survey::{Row, Survey, Topics};
use crate::broker::state::BrokerShard;
use crate::broker::state::membership::Membership;
use crate::format::properties::DirectoryId;
use crate::replica::follower::{Reason, Status};
use crate::units::{BrokerId, PartitionId, TopicId};

/// How a replica stands; the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaState {
    /// Its log has failed, and is fetched again once another broker leads.
    Healing,
    /// It was elected, or is sound again, and no other broker leads yet.
    GivenUp,
    OutOfSync,
    InSync,
}

/// What a shard knows of one of its replicas.
pub struct Replica {
    pub state: ReplicaState,
    /// Offsets that it was behind the leader's high watermark at the last answer.
    pub lag: Option<u64>,
    /// Why it is not fetched.
    pub reason: Option<Reason>,
    /// Why it is healing.
    pub cause: Option<String>,
}

/// What a shard has counted since the start.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    truncations: u64,
    truncations_below_high_watermark: u64,
    refused_answers: u64,
    healed: u64,
}

type Count = fn(Counts) -> u64;

const COUNTS: [(&str, &str, Count); 4] = [
    ("truncations", "Logs cut to match their leader's.", |it| it.truncations),
    (
        "truncations_below_high_watermark",
        "Those that dropped committed records, as after an unclean election.",
        |it| it.truncations_below_high_watermark,
    ),
    ("refused_answers", "Answers of leaders that were damaged or impossible.", |it| {
        it.refused_answers
    }),
    ("healings", "Failed replicas that were made ready to be fetched again.", |it| it.healed),
];

impl ReplicaState {
    const ALL: [ReplicaState; 4] = [
        ReplicaState::InSync,
        ReplicaState::OutOfSync,
        ReplicaState::GivenUp,
        ReplicaState::Healing,
    ];

    fn name(self) -> &'static str {
        match self {
            ReplicaState::Healing => "healing",
            ReplicaState::GivenUp => "given_up",
            ReplicaState::OutOfSync => "out_of_sync",
            ReplicaState::InSync => "in_sync",
        }
    }

    fn of(partition: &Registration, node: BrokerId, is_failed: bool) -> ReplicaState {
        let is_lost = partition.directory_of(node) == Some(DirectoryId::LOST);
        match (is_failed, is_lost || partition.leader == node, partition.isr().contains(&node)) {
            (true, ..) => ReplicaState::Healing,
            (_, true, _) => ReplicaState::GivenUp,
            (.., true) => ReplicaState::InSync,
            (.., false) => ReplicaState::OutOfSync,
        }
    }
}

impl Replica {
    /// Runs on the shard.
    pub fn of(
        broker: &BrokerShard,
        key: (TopicId, PartitionId),
        partition: &Registration,
    ) -> Option<Replica> {
        let is_failed = broker.shared.cluster.as_ref()?.is_failed(key);
        let status = broker.replication.status(key);
        let Status { lag, reason } = status.unwrap_or(Status { lag: None, reason: None });
        let state = ReplicaState::of(partition, broker.shared.node, is_failed);
        Some(Replica { state, lag, reason, cause: broker.replicas.cause(key) })
    }

    /// For a partition's row in `/status`.
    pub fn json(&self) -> Value {
        json!({
            "state": self.state.name(),
            "lag": self.lag,
            "reason": self.reason.as_ref().map(Reason::name),
            "cause": self.why(),
        })
    }

    /// Whether an operator should look at it.
    pub fn is_troubled(&self) -> bool {
        self.state != ReplicaState::InSync || self.reason.is_some()
    }

    fn why(&self) -> Option<String> {
        self.cause.clone().or_else(|| self.reason.as_ref().map(ToString::to_string))
    }
}

impl Counts {
    /// Runs on the shard.
    pub fn of(broker: &BrokerShard) -> Counts {
        let replication = &broker.replication;
        Counts {
            truncations: replication.truncations(),
            truncations_below_high_watermark: replication.truncations_below_high_watermark(),
            refused_answers: replication.refused_answers(),
            healed: broker.replicas.healed(),
        }
    }
}

pub(super) fn write(out: &mut Exposition, survey: &Survey, topics: &Topics<'_>) {
    let Some(membership) = &survey.shared.cluster else { return };
    let status = membership.status().clone();
    let help = "1 unless the controller's last answer said that this broker is unfenced.";
    out.single("uringlog_cluster_fenced", help, Some(u8::from(!status.is_unfenced)));
    let help = "The epoch of this broker's registration.";
    out.single("uringlog_cluster_broker_epoch", help, Some(membership.broker_epoch()));
    let help = "The offset after the last metadata record that is applied.";
    out.single("uringlog_cluster_metadata_offset", help, Some(status.applied_end));
    let help = "Time since a controller last accepted a heartbeat.";
    out.single("uringlog_cluster_heartbeat_age_seconds", help, heartbeat_age(membership));
    let states = ReplicaState::ALL.map(|it| (Labels::of("state", it.name()), it));
    out.family(("uringlog_replicas", "Replicas on this broker, by state."), &states, |it| {
        Some(in_state(topics, *it).count())
    });
    let help = "The largest lag of any replica behind its leader's high watermark.";
    out.single("uringlog_max_replica_lag_records", help, Some(largest_lag(topics)));
    for (name, help, count) in COUNTS {
        out.single(&format!("uringlog_replica_{name}_total"), help, Some(total(survey, count)));
    }
}

/// For `/status`.
pub(super) fn json(survey: &Survey, topics: &Topics<'_>) -> Option<Value> {
    let membership = survey.shared.cluster.as_ref()?;
    let status = membership.status().clone();
    let replicas = ReplicaState::ALL.map(|it| (it.name(), in_state(topics, it).count()));
    let mut json = json!({
        "fenced": !status.is_unfenced,
        "broker_epoch": membership.broker_epoch(),
        "metadata_offset": status.applied_end.0,
        "controller": membership.controllers.active().map(|it| it.address),
        "heartbeat_age_seconds": heartbeat_age(membership),
        "replica_count": replicas.iter().map(|it| it.1).sum::<usize>(),
        "replicas": Value::from_iter(replicas),
        "max_replica_lag": largest_lag(topics),
    });
    for (name, _, count) in COUNTS {
        json[name] = total(survey, count).into();
    }
    Some(json)
}

/// A sentence for each kind of problem, with its remedy.
pub(super) fn problems(survey: &Survey, topics: &Topics<'_>) -> Vec<String> {
    let Some(membership) = &survey.shared.cluster else { return Vec::new() };
    let status = membership.status().clone();
    let mut problems = Vec::from_iter(status.heartbeat_failure.map(|why| {
        format!("Heartbeats fail ({why}). The controllers fence a broker that they don't hear.")
    }));
    if !status.is_unfenced {
        let text = "Fenced: this broker joins no ISR, and clients are not told of it.";
        problems.push(text.to_owned());
    }
    for (state, word, remedy) in [
        (ReplicaState::Healing, "Healing", "It is fetched again once another broker leads."),
        (
            ReplicaState::GivenUp,
            "Given up",
            "uringlog does not lead, so the partition needs an Apache Kafka broker that is in \
             sync; see docs/cluster.md.",
        ),
        (ReplicaState::OutOfSync, "Not in sync", "It joins the ISR when it has caught up."),
    ] {
        let named = first_of(in_state(topics, state));
        problems.extend(named.map(|it| format!("{word}: {it}. {remedy}")));
    }
    let stalled = in_state(topics, ReplicaState::InSync).filter(|(_, it)| it.reason.is_some());
    problems.extend(first_of(stalled).map(|it| format!("Not being fetched: {it}.")));
    problems
}

/// The first by its name and what it waits for, and how many more there are.
fn first_of<'a>(mut all: impl Iterator<Item = (&'a Row<'a>, &'a Replica)>) -> Option<String> {
    let (Row { topic, number, .. }, replica) = all.next()?;
    let behind = || replica.lag.map(|lag| format!("{lag} records behind"));
    let why = replica.why().or_else(behind).map_or(String::new(), |why| format!(" ({why})"));
    Some(match all.count() {
        0 => format!("{}-{number}{why}", topic.name),
        more => format!("{}-{number}{why} and {more} more", topic.name),
    })
}

fn replicas<'a>(topics: &'a Topics<'a>) -> impl Iterator<Item = (&'a Row<'a>, &'a Replica)> {
    topics.values().flatten().filter_map(|row| Some((row, row.figures.replica.as_deref()?)))
}

fn in_state<'a>(
    topics: &'a Topics<'a>,
    state: ReplicaState,
) -> impl Iterator<Item = (&'a Row<'a>, &'a Replica)> {
    replicas(topics).filter(move |(_, it)| it.state == state)
}

fn largest_lag(topics: &Topics<'_>) -> u64 {
    replicas(topics).filter_map(|(_, it)| it.lag).max().unwrap_or(0)
}

fn total(survey: &Survey, count: Count) -> u64 {
    survey.censuses().map(|(.., it)| count(it.replication)).sum()
}

fn heartbeat_age(membership: &Membership) -> Option<f64> {
    membership.status().heartbeat_at.map(|at| at.elapsed().as_secs_f64())
}
