//! Who has the replicas of a partition, and why one is not in sync. Nothing here does I/O.
//!
//! The server describes partitions from its image and its leaderships, and `uringlog cluster` from
//! Kafka's protocol. Both count and name them here, so they agree.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::format::names::TopicName;
use crate::monitor::listing::highest;
use crate::replica::leader::OutOfSync;

/// A partition of a cluster.
#[derive(Clone, Debug)]
pub struct Placement<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// Its number.
    pub partition: i32,
    /// `None` while it is offline.
    pub leader: Option<i32>,
    /// `min.insync.replicas`, where it is known.
    pub min_isr: Option<usize>,
    /// The preferred leader first.
    pub replicas: Vec<Replica>,
}

/// One of its replicas.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    /// Its broker.
    pub broker: i32,
    /// `None` if it is in the ISR.
    pub why: Option<Why>,
    /// Whether it may lead without loss although it is not in the ISR (ELR).
    pub is_eligible: bool,
    /// Whether a reassignment adds it.
    pub is_adding: bool,
    /// Whether a reassignment removes it.
    pub is_removing: bool,
    /// Offsets that its log is behind the leader's.
    pub lag: Option<u64>,
    /// The time since its last fetch, which only the leader knows.
    pub fetched_ms_ago: Option<u64>,
}

/// Why a replica is not in the ISR.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Why {
    /// One of the reasons that a leader knows.
    #[error(transparent)]
    Seen(OutOfSync),
    /// It has nobody to fetch from.
    #[error("the partition has no leader")]
    NoLeader,
    /// It fetches at a limited rate.
    #[error("it is catching up under a throttle")]
    Throttled,
    /// What keeps it from fetching, with a short name.
    #[error("{1}")]
    Hindered(&'static str, String),
    /// Neither its leader nor its broker has said.
    #[error("only its leader knows why; ask `uringlog cluster`")]
    Unknown,
}

/// How a partition stands; the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// It has no leader.
    Offline,
    /// Writes with acks=all are refused, and consumers get nothing new.
    UnderMinIsr,
    /// A replica that should be in sync is not. One that is being added does not count.
    UnderReplicated,
    /// Replicas are being added or removed.
    Reassigning,
    /// None of these.
    Healthy,
}

/// A broker of a cluster.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its id.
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

/// What one broker holds.
#[derive(Clone, Copy, Default)]
struct Load {
    leads: usize,
    replicas: usize,
    out_of_sync: usize,
    max_lag: Option<u64>,
}

impl Why {
    /// For metrics and JSON.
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
    /// For metrics and JSON.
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
    pub fn is(&self, condition: Condition) -> bool {
        let all = &self.replicas;
        let is_led = self.leader.is_some();
        let in_sync = all.iter().filter(|it| it.why.is_none()).count();
        match condition {
            Condition::Offline => !is_led,
            Condition::UnderMinIsr => {
                is_led && self.min_isr.is_some_and(|it| in_sync < it.min(all.len()))
            }
            Condition::UnderReplicated => {
                is_led && in_sync < all.iter().filter(|it| !it.is_adding).count()
            }
            Condition::Reassigning => all.iter().any(|it| it.is_adding || it.is_removing),
            Condition::Healthy => self.condition() == Condition::Healthy,
        }
    }

    /// The worst that it is in.
    pub fn condition(&self) -> Condition {
        TROUBLES.into_iter().find(|it| self.is(*it)).unwrap_or(Condition::Healthy)
    }

    /// Its row in `/status` and in `uringlog cluster --json`.
    pub fn json(&self) -> Value {
        let replica = |it: &Replica| {
            json!({
                "broker": it.broker,
                "in_sync": it.why.is_none(),
                "eligible": it.is_eligible,
                "adding": it.is_adding,
                "removing": it.is_removing,
                "lag": it.lag,
                "fetched_ms_ago": it.fetched_ms_ago,
                "reason": it.why.as_ref().map(Why::name),
                "cause": it.explanation(),
            })
        };
        json!({
            "topic": self.topic,
            "partition": self.partition,
            "leader": self.leader,
            "condition": self.condition().name(),
            "min_isr": self.min_isr,
            "replicas": Value::from_iter(self.replicas.iter().map(replica)),
        })
    }

    /// What an operator has to know of it in this condition.
    fn detail(&self, condition: Condition) -> String {
        let brokers = |is_wanted: fn(&Replica) -> bool| {
            let wanted = self.replicas.iter().filter(|it| is_wanted(it));
            Vec::from_iter(wanted.map(|it| it.broker.to_string())).join(" or ")
        };
        if condition == Condition::Offline {
            return match brokers(|it| it.is_eligible || it.why.is_none()) {
                none if none.is_empty() => "no replica is known to be complete".to_owned(),
                complete => format!("broker {complete} can lead it without loss"),
            };
        }
        let behind = self.replicas.iter().filter(|it| it.why.is_some());
        let named = behind.min_by_key(|it| it.is_adding);
        let said = |it: &Replica| Some(format!("broker {}: {}", it.broker, it.explanation()?));
        named.and_then(said).unwrap_or_default()
    }
}

impl Replica {
    /// Why it is not in sync, with the figures that belong to that.
    pub fn explanation(&self) -> Option<String> {
        let why = self.why.as_ref()?;
        let mut text = if self.is_adding { format!("being added; {why}") } else { why.to_string() };
        if let Some(ms) = self.fetched_ms_ago.filter(|_| *why == Why::Seen(OutOfSync::NotFetching))
        {
            text += &format!("; last fetch {} s ago", ms / 1_000);
        }
        if let Some(lag @ 1..) = self.lag {
            text += &format!("; lag {lag}");
        }
        Some(text)
    }
}

/// All conditions but the healthy one; the worst first.
pub const TROUBLES: [Condition; 4] = [
    Condition::Offline,
    Condition::UnderMinIsr,
    Condition::UnderReplicated,
    Condition::Reassigning,
];

/// Whether a topic's `*.replication.throttled.replicas` names a replica.
pub fn lists(throttled: &str, partition: i64, broker: i32) -> bool {
    let is_it = |(number, id): (&str, &str)| {
        number.trim().parse() == Ok(partition) && id.trim().parse() == Ok(broker)
    };
    throttled.split(',').any(|it| it.trim() == "*" || it.split_once(':').is_some_and(is_it))
}

/// The brokers with what they hold, and how many partitions are in which condition.
pub fn summary(nodes: &[Node], all: &[Placement<'_>]) -> Value {
    let mut loads = BTreeMap::<i32, Load>::new();
    for partition in all {
        for replica in &partition.replicas {
            let load = loads.entry(replica.broker).or_default();
            load.leads += usize::from(partition.leader == Some(replica.broker));
            load.replicas += 1;
            load.out_of_sync += usize::from(replica.why.is_some());
            load.max_lag = load.max_lag.max(replica.lag);
        }
    }
    let broker = |Node { id, address, rack, state, .. }: &Node| {
        let Load { leads, replicas, out_of_sync, max_lag } =
            loads.get(id).copied().unwrap_or_default();
        json!({
            "id": id, "address": address, "rack": rack, "state": state,
            "fenced": *state == "fenced",
            "leads": leads, "replicas": replicas, "out_of_sync": out_of_sync, "max_lag": max_lag,
        })
    };
    let mut summary = json!({
        "brokers": Value::from_iter(nodes.iter().map(broker)),
        "partition_count": all.len(),
    });
    for condition in TROUBLES {
        summary[condition.name()] = all.iter().filter(|it| it.is(condition)).count().into();
    }
    summary
}

/// At most so many, and the number of the others. The worst come first, and internal topics last.
pub fn worst<'a, 'b>(
    all: impl IntoIterator<Item = &'a Placement<'b>>,
    limit: usize,
) -> (Vec<&'a Placement<'b>>, usize) {
    highest(all, limit, |it| {
        let is_internal = TopicName::new(it.topic).is_ok_and(|it| it.is_internal());
        std::cmp::Reverse((it.condition(), is_internal))
    })
}

/// A sentence for each condition that needs an operator, with the first partition in it.
pub fn problems<'a>(all: impl Iterator<Item = &'a Placement<'a>> + Clone) -> Vec<String> {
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
    let sentence = |(condition, title, effect): (Condition, &str, &str)| {
        let (first, more) = worst(all.clone().filter(|it| it.condition() == condition), 1);
        let first = first.first()?;
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        let topic = first.topic;
        let number = first.partition;
        let detail = first.detail(condition);
        Some(format!("{title}: {topic}-{number} ({detail}){more}. {effect}"))
    };
    kinds.into_iter().filter_map(sentence).collect()
}
