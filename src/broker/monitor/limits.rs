//! The limits that a healthy installation can grow into, and how near it is to each.
//!
//! Some hold for the broker, others for each partition, coordinator or group. The metrics show the
//! fullest of those, and the warnings name it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::acls::{ACLS_MAX, ACLS_TEXT_BYTES_MAX};
use crate::broker::metadata::memory;
use crate::broker::metadata::settings::{CREDENTIALS_MAX, QUOTAS_MAX, RESOURCES_MAX};
use crate::broker::state::BrokerShard;
use crate::config::MemoryUse;
use crate::log::producers::PRODUCERS_MAX;
use crate::logger;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::bounded;
use crate::monitor::survey::{Survey, Topics};
use crate::net::Scope;
use crate::units::{PartitionId, u64_of};

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::limits";

const WARN_PERCENT: u64 = 80;
/// A count has to fall below this before it is logged again, so that one that hovers is not.
const REARM_PERCENT: u64 = 75;
/// Places of one limit that the log has named and that are still near it.
const WARNED_MAX: usize = 100;
/// The descriptor limit up to which the cache of open files counts as usage. The cache takes half
/// of such a limit, and up to three quarters of a higher one.
const CACHE_COUNTS_UP_TO: u64 = 4096;

/// One limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    /// The value of the label `limit`.
    name: &'static str,
    /// What is counted.
    things: &'static str,
    remedy: &'static str,
}

const PRODUCER_IDS: Limit = Limit {
    name: "producer_ids",
    things: "producer ids",
    remedy: "Reuse producers, or lower producer.id.expiration.ms",
};
const SHARD_PRODUCER_IDS: Limit = Limit {
    name: "shard_producer_ids",
    things: "producer ids in its partitions",
    remedy: "Reuse producers, or give the server more memory",
};
const GROUPS: Limit = Limit {
    name: "groups",
    things: "groups",
    remedy: "Raise uringlog.groups.max, or give up offsets: delete unused groups, or lower \
             offsets.retention.minutes",
};
const GROUP_MEMBERS: Limit = Limit {
    name: "group_members",
    things: "members",
    remedy: "Raise group.max.size, or group.consumer.max.size for the consumer protocol",
};
const GROUP_OFFSETS: Limit = Limit {
    name: "group_offsets",
    things: "committed offsets",
    remedy: "Raise uringlog.group.offsets.max, or use `uringlog group delete-offsets`",
};
const SHARE_MEMBERS: Limit =
    Limit { name: "share_group_members", things: "members", remedy: "Raise group.share.max.size" };
const SHARE_SESSIONS: Limit = Limit {
    name: "share_sessions",
    things: "share sessions",
    remedy: "Raise group.share.max.share.sessions",
};
const SHARE_STATES: Limit = Limit {
    name: "share_states",
    things: "partitions of share groups",
    remedy: "Delete unused share groups, or give the server more memory",
};
const TRANSACTIONAL_IDS: Limit = Limit {
    name: "transactional_ids",
    things: "transactional ids",
    remedy: "Reuse ids, or lower transactional.id.expiration.ms",
};
const PARTITIONS: Limit = Limit {
    name: "partitions",
    things: "partitions",
    remedy: "Raise uringlog.partitions.max, or delete unused topics and their records",
};
const DESCRIPTORS: Limit = Limit {
    name: "descriptors",
    things: "file descriptors",
    remedy: "Raise LimitNOFILE= or ulimit -Hn, and restart",
};
const CONNECTIONS: Limit = Limit {
    name: "connections",
    things: "connections",
    remedy: "Look for clients that leak them, or raise max.connections and, if that is \
             higher already, LimitNOFILE= or ulimit -Hn",
};
const ADDRESS_CONNECTIONS: Limit = Limit {
    name: "connections_per_ip",
    things: "connections",
    remedy: "Look for clients that leak them, or raise max.connections.per.ip or its override",
};
const ACLS: Limit =
    Limit { name: "acls", things: "ACLs", remedy: "Delete unused ACLs, or use prefixed ones" };
const ACL_BYTES: Limit = Limit { name: "acl_bytes", things: "bytes of ACLs", ..ACLS };
const CREDENTIALS: Limit =
    Limit { name: "scram_credentials", things: "SCRAM credentials", remedy: "Delete unused users" };
const QUOTAS: Limit = Limit {
    name: "quotas",
    things: "users, clients and addresses with quotas",
    remedy: "Delete unused quotas, or use default ones",
};
const CONFIGS: Limit = Limit {
    name: "config_resources",
    things: "brokers, groups and subscriptions with configs",
    remedy: "Delete the configs of unused groups",
};

const SHARD_SEGMENTS: Limit = Limit {
    name: "shard_segments",
    things: "segments in its partitions",
    remedy: "Raise segment.ms or segment.bytes, or give the server more memory",
};
const METADATA_BYTES: Limit = Limit {
    name: "metadata_bytes",
    things: "bytes of memory for configs, ACLs, quotas and credentials",
    remedy: "Delete unused ones, or give the server more memory",
};
const GROUP_BYTES: Limit = Limit {
    name: "group_bytes",
    things: "bytes of memory for groups, members and offsets",
    remedy: Kind::Groups.memory_remedy(),
};
const TRANSACTION_BYTES: Limit = Limit {
    name: "transaction_bytes",
    things: "bytes of memory for transactional ids",
    remedy: Kind::Transactions.memory_remedy(),
};
const PROCESS_BYTES: Limit = Limit {
    name: "process_bytes",
    things: "bytes of memory in use for buffers and for groups, ids, topics and ACLs",
    remedy: "Give the server more memory",
};

/// The coordinators log these at once, without waiting for a survey.
const LOGGED_BY_COORDINATORS: [Limit; 2] = [GROUP_BYTES, TRANSACTION_BYTES];

/// What a limit holds for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Broker,
    Partition(String, PartitionId),
    Group(Arc<str>),
    /// A listener or an address, in words.
    Named(String),
}

/// How much of a limit one place uses.
#[derive(Clone)]
pub struct Usage {
    limit: Limit,
    place: Place,
    used: u64,
    max: u64,
}

/// The use of all limits at one moment.
#[derive(Default)]
pub struct Usages {
    fullest: BTreeMap<Limit, Usage>,
    /// Those from [`REARM_PERCENT`] on.
    near: Vec<Usage>,
}

/// Which places the log has named.
#[derive(Default)]
pub struct Warned(BTreeMap<Limit, BTreeSet<Place>>);

/// The limits that hold for each coordinator. Runs on the shard.
pub fn of_coordinators(broker: &BrokerShard) -> Vec<Usage> {
    let usage = |limit, (kind, number): (Kind, PartitionId), used, max| {
        let place = Place::Partition(kind.topic_name().to_owned(), number);
        Usage { limit, place, used: u64_of(used), max: u64_of(max) }
    };
    let store = &broker.coordinators.groups;
    let max = broker.config().coordinators.groups.groups_max;
    let groups = store.partitions().into_iter().filter_map(|number| {
        store.look(number, |it| usage(GROUPS, (Kind::Groups, number), it.count(), max))
    });
    let store = &broker.coordinators.transactions;
    let max = broker.config().transactional_ids_max();
    let ids = store.partitions().into_iter().filter_map(|number| {
        let place = (Kind::Transactions, number);
        store.look(number, |it| usage(TRANSACTIONAL_IDS, place, it.id_count(), max))
    });
    let store = &broker.coordinators.shares;
    let states = store.partitions().into_iter().filter_map(|number| {
        let (used, max) = store.look(number, |it| it.usage())?;
        Some(usage(SHARE_STATES, (Kind::ShareState, number), used, max))
    });
    groups.chain(ids).chain(states).collect()
}

impl Usages {
    pub fn of(survey: &Survey, topics: &Topics<'_>) -> Usages {
        let mut all = Usages::default();
        let settings = &survey.shared.config.coordinators.groups;
        // These have their series before there is a partition or a group.
        for (limit, max) in [
            (PRODUCER_IDS, PRODUCERS_MAX),
            (GROUPS, settings.groups_max),
            (GROUP_MEMBERS, settings.members_max),
            (GROUP_OFFSETS, settings.offsets_max),
            (TRANSACTIONAL_IDS, survey.shared.config.transactional_ids_max()),
        ] {
            all.count(limit, 0, max, || Place::Broker);
        }
        for row in topics.values().flatten() {
            let place = || Place::Partition(row.topic.name.to_string(), row.number);
            all.count(PRODUCER_IDS, row.figures.producers, PRODUCERS_MAX, place);
        }
        for (.., census) in survey.censuses() {
            for it in &census.usages {
                all.add(it.limit, it.used, it.max, || it.place.clone());
            }
            for it in &census.groups {
                let place = || Place::Group(it.group.clone());
                all.count(GROUP_MEMBERS, it.members, it.members_max, place);
                all.count(GROUP_OFFSETS, it.offsets, settings.offsets_max, place);
            }
        }
        all.add_share_groups(survey);
        all.add_shard_producers(survey);
        all.add_shard_segments(survey);
        all.add_memory(survey);
        all.add_metadata(survey);
        all.add_connections(survey);
        all.add_descriptors(survey);
        all
    }

    /// One sentence for each limit that is near.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        self.fullest.values().filter(|it| it.reaches(WARN_PERCENT)).map(|fullest| {
            let is_alike = |it: &&Usage| it.limit == fullest.limit && it.reaches(WARN_PERCENT);
            match self.near.iter().filter(is_alike).count() - 1 {
                0 => format!("{fullest}."),
                others => format!("{fullest}. The same goes for {others} more."),
            }
        })
    }

    pub fn write(&self, out: &mut Exposition) {
        let label = |it: &Usage| Labels::of("limit", it.limit.name);
        let series = Vec::from_iter(self.fullest.values().map(|it| (label(it), it)));
        let help = "What counts against a limit, in the fullest partition, group or address.";
        out.family("uringlog_limit_used", help, &series, |it| Some(it.used));
        out.family("uringlog_limit_max", "The limit there.", &series, |it| Some(it.max));
    }

    fn add_share_groups(&mut self, survey: &Survey) {
        let settings = &survey.shared.config.coordinators.shares;
        let sessions = survey.shared.share_sessions().count();
        self.count(SHARE_SESSIONS, sessions, settings.sessions_max, || Place::Broker);
        self.count(SHARE_MEMBERS, 0, settings.members_max, || Place::Broker);
        for (it, _) in &survey.share_groups {
            self.count(SHARE_MEMBERS, it.members, it.members_max, || {
                Place::Group(it.group.clone())
            });
        }
    }

    fn add_shard_producers(&mut self, survey: &Survey) {
        let Some(max) = survey.shared.config.memory.portion(MemoryUse::Producers) else { return };
        for (shard, _, census) in survey.censuses() {
            let used = census.partitions.iter().map(|(.., it)| u64_of(it.producers)).sum();
            self.add(SHARD_PRODUCER_IDS, used, max, || Place::Named(format!("shard {shard}")));
        }
    }

    fn add_shard_segments(&mut self, survey: &Survey) {
        let Some(max) = survey.shared.config.memory.portion(MemoryUse::Segments) else { return };
        for (shard, _, census) in survey.censuses() {
            let logs =
                census.partitions.iter().filter_map(|(.., figures)| figures.segments.as_ref());
            let used = logs.map(|segments| u64_of(segments.local_count())).sum();
            self.add(SHARD_SEGMENTS, used, max, || Place::Named(format!("shard {shard}")));
        }
    }

    fn add_memory(&mut self, survey: &Survey) {
        let pools = &survey.shared.coordinator_memory;
        for (limit, pool) in
            [(GROUP_BYTES, &pools.groups), (TRANSACTION_BYTES, &pools.transactions)]
        {
            self.count(limit, pool.used_bytes(), pool.bytes_max().unwrap_or(0), || Place::Broker);
        }
        let max = survey.shared.config.memory.growth_ends_at_bytes();
        if let Some((used, max)) = survey.host.anonymous_bytes.zip(max) {
            self.add(PROCESS_BYTES, used, max, || Place::Broker);
        }
    }

    fn add_metadata(&mut self, survey: &Survey) {
        let Some(image) = survey.newest().map(|census| &census.image) else { return };
        let config = &survey.shared.config;
        let replicas = image.replica_count(survey.shared.node);
        self.add(PARTITIONS, replicas, config.partitions_max.into(), || Place::Broker);
        if let Some(max) = config.memory.portion(MemoryUse::Metadata) {
            self.add(METADATA_BYTES, u64_of(memory::used_bytes(image)), max, || Place::Broker);
        }
        // In a cluster the controllers decide how many entries the metadata may hold.
        if image.is_of_cluster() {
            return;
        }
        let acls = image.acls();
        let settings = image.settings();
        for (limit, used, max) in [
            (ACLS, acls.count(), ACLS_MAX),
            (ACL_BYTES, acls.text_bytes(), ACLS_TEXT_BYTES_MAX),
            (CREDENTIALS, settings.credentials().len(), CREDENTIALS_MAX),
            (QUOTAS, settings.quotas().len(), QUOTAS_MAX),
            (CONFIGS, settings.resources().count(), RESOURCES_MAX),
        ] {
            self.count(limit, used, max, || Place::Broker);
        }
    }

    fn add_connections(&mut self, survey: &Survey) {
        let listener = |number: usize| &survey.shared.config.listeners[number].name;
        for (scope, used, max) in survey.shared.listeners.limits.usage() {
            let used = used.into();
            let max = max.into();
            match scope {
                Scope::Broker => self.add(CONNECTIONS, used, max, || Place::Broker),
                Scope::InterBroker => {
                    let place = || Place::Named("the inter-broker listener".to_owned());
                    self.add(CONNECTIONS, used, max, place);
                }
                Scope::Listener(number) => {
                    let place = || Place::Named(format!("listener {}", listener(number)));
                    self.add(CONNECTIONS, used, max, place);
                }
                Scope::Address(Some(it)) => {
                    self.add(ADDRESS_CONNECTIONS, used, max, || {
                        Place::Named(format!("address {it}"))
                    });
                }
                Scope::Address(None) => self.add(ADDRESS_CONNECTIONS, used, max, || Place::Broker),
            }
        }
    }

    /// The cache of open files fills its share on purpose, and refuses nothing when it is full.
    /// Where that share alone would come near the warning, only the other descriptors count.
    fn add_descriptors(&mut self, survey: &Survey) {
        let host = &survey.host;
        let Some((open, max)) = host.descriptors.zip(host.descriptors_max) else { return };
        let cached = match CACHE_COUNTS_UP_TO < max {
            true => u64_of(survey.censuses().map(|(.., it)| it.cached_descriptors).sum::<usize>()),
            false => 0,
        };
        let used = open.saturating_sub(cached);
        let max = max.saturating_sub(cached);
        self.add(DESCRIPTORS, used, max, || Place::Broker);
    }

    fn count(&mut self, limit: Limit, used: usize, max: usize, place: impl FnOnce() -> Place) {
        self.add(limit, u64_of(used), u64_of(max), place);
    }

    /// Most places are far from their limit, and are never named.
    fn add(&mut self, limit: Limit, used: u64, max: u64, place: impl FnOnce() -> Place) {
        // A limit of 0 shuts somebody out on purpose.
        if max == 0 {
            return;
        }
        let usage = Usage { limit, place: Place::Broker, used, max };
        let is_less = |it: &Usage| it.used.saturating_mul(max) < used.saturating_mul(it.max);
        let is_fullest = self.fullest.get(&limit).is_none_or(is_less);
        let is_near = usage.reaches(REARM_PERCENT);
        if is_fullest || is_near {
            let usage = Usage { place: place(), ..usage };
            self.near.extend(is_near.then(|| usage.clone()));
            self.fullest.extend(is_fullest.then_some((limit, usage)));
        }
    }
}

impl Warned {
    /// Logs those that have reached [`WARN_PERCENT`] since the last time.
    pub fn follow(&mut self, usages: &Usages) {
        let before = std::mem::take(&mut self.0);
        let was_warned =
            |it: &&Usage| before.get(&it.limit).is_some_and(|at| at.contains(&it.place));
        let (old, new): (Vec<_>, Vec<_>) = usages.near.iter().partition(was_warned);
        for usage in old {
            self.0.entry(usage.limit).or_default().insert(usage.place.clone());
        }
        for usage in new.into_iter().filter(|it| it.reaches(WARN_PERCENT)) {
            let places = self.0.entry(usage.limit).or_default();
            if places.len() < WARNED_MAX && !LOGGED_BY_COORDINATORS.contains(&usage.limit) {
                places.insert(usage.place.clone());
                logger::warn!(target: LOGGER, "{usage}");
            }
        }
    }
}

impl Usage {
    fn reaches(&self, percent: u64) -> bool {
        self.max.saturating_mul(percent) <= self.used.saturating_mul(100)
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Usage { limit: Limit { things, remedy, .. }, place, used, max } = self;
        let place = match place {
            Place::Broker => "the broker".to_owned(),
            Place::Partition(topic, number) => format!("partition {topic}-{number}"),
            Place::Group(name) => format!("group {:?}", bounded(name)),
            Place::Named(words) => words.clone(),
        };
        write!(
            f,
            "At {}% of a limit: {place} has {used} of {max} {things}, and further ones are refused \
             at the limit. {remedy}",
            used.saturating_mul(100) / max
        )
    }
}
