//! Describes which brokers have the replicas of a partition, and why a replica is not in sync.
//! Nothing here does I/O.
//!
//! The server describes partitions from its metadata image and its leaderships, and `uringlog
//! cluster` from Kafka's protocol. Both use this module to count and name them, so they agree.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::format::names::TopicName;
use crate::monitor::listing::{and_more, highest};
use crate::replica::leader::OutOfSync;

/// A partition of a cluster.
#[derive(Clone, Debug)]
pub struct Placement<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's number.
    pub partition: i32,
    /// The leader's id, or `None` while the partition is offline.
    pub leader: Option<i32>,
    /// `min.insync.replicas`, where it is known.
    pub min_isr: Option<usize>,
    /// The replicas, beginning with the preferred leader.
    pub replicas: Vec<Replica>,
}

/// A replica of a partition.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    /// The id of the replica's broker.
    pub broker: i32,
    /// The reason for which the replica is out of sync, or `None` if it is in the ISR.
    pub why: Option<Why>,
    /// Whether the replica may lead without loss although it is not in the ISR. Kafka calls it an
    /// eligible leader replica (ELR).
    pub is_eligible: bool,
    /// Whether a reassignment adds the replica.
    pub is_adding: bool,
    /// Whether a reassignment removes the replica.
    pub is_removing: bool,
    /// The number of offsets by which the replica is behind the leader.
    pub lag: Option<u64>,
    /// The time since the replica's last fetch, which only the leader knows.
    pub fetched_ms_ago: Option<u64>,
}

/// Why a replica is not in the ISR.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Why {
    /// One of the reasons that a leader knows.
    #[error(transparent)]
    Seen(OutOfSync),
    /// The replica has nobody to fetch from.
    #[error("the partition has no leader")]
    NoLeader,
    /// The replica fetches at a limited rate.
    #[error("it is catching up under a throttle")]
    Throttled,
    /// Something keeps the replica from fetching. The fields are its short name and its
    /// description.
    #[error("{1}")]
    Hindered(&'static str, String),
    /// Neither the leader nor the replica's broker has given a reason.
    #[error("only its leader knows why; ask `uringlog cluster`")]
    Unknown,
}

/// The condition of a partition. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// The partition has no leader.
    Offline,
    /// Writes with acks=all are refused, and consumers get nothing new.
    UnderMinIsr,
    /// A replica that should be in sync is not. One that is being added does not count.
    UnderReplicated,
    /// Replicas are being added or removed.
    Reassigning,
    /// The partition is in none of the other conditions.
    Healthy,
}

/// A broker of a cluster.
#[derive(Clone, Debug)]
pub struct Node {
    /// The broker's id.
    pub id: i32,
    /// Host and port.
    pub address: Option<String>,
    /// The addresses of all listeners, which only a member of the cluster knows.
    pub advertised: Vec<String>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `up`, `fenced`, `shutting_down`, `unreachable`, or `stale` if it fetches no metadata.
    pub state: &'static str,
}

/// The replicas of one broker, in figures.
#[derive(Clone, Copy, Default)]
struct Load {
    leads: usize,
    replicas: usize,
    out_of_sync: usize,
    max_lag: Option<u64>,
}

impl Why {
    /// The name in metrics and JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Why::Seen(reason) => reason.name(),
            Why::NoLeader => "no_leader",
            Why::Throttled => "throttled",
            Why::Hindered(name, _) => name,
            Why::Unknown => "unknown",
        }
    }
}

impl Condition {
    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Condition::Offline => "offline",
            Condition::UnderMinIsr => "under_min_isr",
            Condition::UnderReplicated => "under_replicated",
            Condition::Reassigning => "reassigning",
            Condition::Healthy => "healthy",
        }
    }
}

impl Placement<'_> {
    /// Whether it is in this condition. It may be in several.
    /// Whether the partition is in this condition. It may be in several at once.
    pub fn is(&self, condition: Condition) -> bool {
        let replicas = &self.replicas;
        let has_leader = self.leader.is_some();
        let in_sync = replicas.iter().filter(|replica| replica.is_in_sync()).count();
        match condition {
            Condition::Offline => !has_leader,
            Condition::UnderMinIsr => {
                let Some(min_isr) = self.min_isr else { return false };
                has_leader && in_sync < min_isr.min(replicas.len())
            }
            Condition::UnderReplicated => has_leader && in_sync < self.expected_in_sync(),
            Condition::Reassigning => {
                replicas.iter().any(|replica| replica.is_adding || replica.is_removing)
            }
            Condition::Healthy => self.condition() == Condition::Healthy,
        }
    }

    /// The number of replicas that should be in sync, which excludes those that are being added.
    pub(super) fn expected_in_sync(&self) -> usize {
        self.replicas.iter().filter(|replica| !replica.is_adding).count()
    }

    /// The worst condition that the partition is in.
    pub fn condition(&self) -> Condition {
        TROUBLES.into_iter().find(|condition| self.is(*condition)).unwrap_or(Condition::Healthy)
    }

    /// Its row in `/status` and in `uringlog cluster --json`.
    /// The partition's row in `/status` and in `uringlog cluster --json`.
    pub fn json(&self) -> Value {
        let replicas: Value = self.replicas.iter().map(Replica::json).collect();
        json!({
            "topic": self.topic,
            "partition": self.partition,
            "leader": self.leader,
            "condition": self.condition().name(),
            "min_isr": self.min_isr,
            "replicas": replicas,
        })
    }

    /// What an operator has to know of it in this condition.
    /// The detail that an operator needs about the partition in this condition: the brokers that
    /// can lead an offline partition, and otherwise the reason for which a replica is out of sync.
    fn detail(&self, condition: Condition) -> String {
        if condition == Condition::Offline {
            let candidates: Vec<_> = self
                .replicas
                .iter()
                .filter(|replica| replica.is_eligible || replica.is_in_sync())
                .map(|replica| replica.broker.to_string())
                .collect();
            if candidates.is_empty() {
                return "no replica is known to be complete".to_owned();
            }
            return format!("broker {} can lead it without loss", candidates.join(" or "));
        }

        // A replica that is being added is named only if no other is out of sync.
        let out_of_sync = self.replicas.iter().filter(|replica| !replica.is_in_sync());
        if let Some(replica) = out_of_sync.min_by_key(|replica| replica.is_adding)
            && let Some(explanation) = replica.explanation()
        {
            return format!("broker {}: {explanation}", replica.broker);
        }
        String::new()
    }
}

impl Replica {
    /// Explains why the replica is not in sync, with the relevant figures. `None` if it is in sync.
    pub fn explanation(&self) -> Option<String> {
        let why = self.why.as_ref()?;
        let mut text = if self.is_adding { format!("being added; {why}") } else { why.to_string() };
        if *why == Why::Seen(OutOfSync::NotFetching)
            && let Some(ms) = self.fetched_ms_ago
        {
            text += &format!("; last fetch {} s ago", ms / 1_000);
        }
        if let Some(lag) = self.lag
            && lag != 0
        {
            text += &format!("; lag {lag}");
        }
        Some(text)
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.why.is_none()
    }

    fn json(&self) -> Value {
        json!({
            "broker": self.broker,
            "in_sync": self.is_in_sync(),
            "eligible": self.is_eligible,
            "adding": self.is_adding,
            "removing": self.is_removing,
            "lag": self.lag,
            "fetched_ms_ago": self.fetched_ms_ago,
            "reason": self.why.as_ref().map(Why::name),
            "cause": self.explanation(),
        })
    }
}

/// All conditions except `Healthy`. The worst comes first.
pub const TROUBLES: [Condition; 4] = [
    Condition::Offline,
    Condition::UnderMinIsr,
    Condition::UnderReplicated,
    Condition::Reassigning,
];

/// Whether `throttled`, the value of a topic's `*.replication.throttled.replicas`, names a replica.
/// The value is a list of `PARTITION:BROKER` or `*`.
pub fn lists(throttled: &str, partition: i64, broker: i32) -> bool {
    throttled.split(',').any(|entry| {
        if entry.trim() == "*" {
            return true;
        }
        let Some((number, id)) = entry.split_once(':') else { return false };
        number.trim().parse() == Ok(partition) && id.trim().parse() == Ok(broker)
    })
}

/// Describes the brokers with their load, and counts the partitions in each condition.
pub fn summary(nodes: &[Node], partitions: &[Placement<'_>]) -> Value {
    let mut loads = BTreeMap::<i32, Load>::new();
    for partition in partitions {
        for replica in &partition.replicas {
            let load = loads.entry(replica.broker).or_default();
            load.leads += usize::from(partition.leader == Some(replica.broker));
            load.replicas += 1;
            load.out_of_sync += usize::from(!replica.is_in_sync());
            load.max_lag = load.max_lag.max(replica.lag);
        }
    }

    let broker_json = |Node { id, address, rack, state, .. }: &Node| {
        let Load { leads, replicas, out_of_sync, max_lag } =
            loads.get(id).copied().unwrap_or_default();
        json!({
            "id": id, "address": address, "rack": rack, "state": state,
            "fenced": *state == "fenced",
            "leads": leads, "replicas": replicas, "out_of_sync": out_of_sync, "max_lag": max_lag,
        })
    };
    let brokers: Value = nodes.iter().map(broker_json).collect();
    let mut summary = json!({
        "brokers": brokers,
        "partition_count": partitions.len(),
    });
    for condition in TROUBLES {
        let count = partitions.iter().filter(|partition| partition.is(condition)).count();
        summary[condition.name()] = count.into();
    }
    summary
}

/// Returns at most `limit` partitions, and the number of the others. The worst conditions come
/// first, and within a condition the internal topics come last.
pub fn worst<'a, 'b>(
    partitions: impl IntoIterator<Item = &'a Placement<'b>>,
    limit: usize,
) -> (Vec<&'a Placement<'b>>, usize) {
    highest(partitions, limit, |partition| {
        let is_internal = TopicName::new(partition.topic).is_ok_and(|name| name.is_internal());
        std::cmp::Reverse((partition.condition(), is_internal))
    })
}

/// A sentence for each condition that needs an operator, with the first partition in it.
pub fn problems<'a>(partitions: impl Iterator<Item = &'a Placement<'a>> + Clone) -> Vec<String> {
    let kinds = [
        (
            Condition::Offline,
            "No leader",
            "Nobody can write or read; see docs/cluster-operations.md.",
        ),
        (
            Condition::UnderMinIsr,
            "Below min.insync.replicas",
            "Writes with acks=all are refused, and consumers get nothing new.",
        ),
        (
            Condition::UnderReplicated,
            "Under-replicated",
            "If another broker fails, these partitions may stop taking writes.",
        ),
    ];
    let mut sentences = Vec::new();
    for (condition, title, effect) in kinds {
        let affected = partitions.clone().filter(|partition| partition.condition() == condition);
        let (listed, omitted) = worst(affected, 1);
        let Some(first) = listed.first() else { continue };
        let Placement { topic, partition, .. } = first;
        let detail = first.detail(condition);
        let others = and_more(omitted);
        sentences.push(format!("{title}: {topic}-{partition} ({detail}){others}. {effect}"));
    }
    sentences
}
