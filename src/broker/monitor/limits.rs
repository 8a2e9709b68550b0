//! The limits that a healthy installation can grow into, and how near it is to each.
//!
//! Some limits apply to the broker, and others to each partition, coordinator or group. The metrics
//! show the *place* that is nearest to each limit, and the warnings name that place.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::acls::{ACLS_MAX, ACLS_TEXT_BYTES_MAX};
use crate::broker::metadata::memory;
use crate::broker::metadata::settings::{CREDENTIALS_MAX, QUOTAS_MAX, RESOURCES_MAX};
use crate::broker::process_memory::StateSize;
use crate::broker::state::BrokerShard;
use crate::config::MemoryUse;
use crate::log::producers::PRODUCERS_MAX;
use crate::logger;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::bounded;
use crate::monitor::survey::{ShardCensus, ShareGroup, Survey, Topics};
use crate::net::Scope;
use crate::units::{PartitionId, u64_of};

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::limits";

const WARN_PERCENT: u64 = 80;
/// A usage has to fall below this percentage before it is logged again, so that a usage that hovers
/// around [`WARN_PERCENT`] is logged once.
const REARM_PERCENT: u64 = 75;
/// For each limit, the log names at most this many places that are near it at the same time.
const WARNED_MAX: usize = 100;
/// The descriptor limit up to which the cache of open files counts as usage. The cache takes half
/// of such a limit, and up to three quarters of a higher one.
const CACHE_COUNTS_UP_TO: u64 = 4096;

/// One limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    /// The value of the label `limit`.
    name: &'static str,
    /// The plural noun for the things that are counted.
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
    remedy: "Raise uringlog.group.offsets.max, or delete offsets that the group no longer uses",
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
const STATE_BYTES: Limit = Limit {
    name: "state_bytes",
    things: "bytes of memory for partitions, connections, producers, groups and other state",
    remedy: "Give the server more memory",
};
const PROCESS_BYTES: Limit = Limit {
    name: "process_bytes",
    things: "bytes of memory in use for buffers, connections and all state",
    remedy: "Give the server more memory",
};

/// The coordinators log these at once, without waiting for a survey.
const LOGGED_BY_COORDINATORS: [Limit; 2] = [GROUP_BYTES, TRANSACTION_BYTES];

/// The thing to which a limit applies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Broker,
    Partition(String, PartitionId),
    Group(Arc<str>),
    /// A shard, a listener or an address, in words.
    Named(String),
}

/// The part of a limit that one place uses.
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
    /// For each limit, the place that is nearest to it.
    fullest: BTreeMap<Limit, Usage>,
    /// The usages that have reached [`REARM_PERCENT`].
    near: Vec<Usage>,
}

/// For each limit, the places that the log has named and that are still near the limit.
#[derive(Default)]
pub struct LimitWarnings {
    logged: BTreeMap<Limit, BTreeSet<Place>>,
}

/// Returns the usages of the limits that apply to each coordinator. Runs on the shard.
pub fn of_coordinators(broker: &BrokerShard) -> Vec<Usage> {
    let mut usages = Vec::new();
    let mut add = |limit, kind: Kind, number, used, max| {
        let place = Place::Partition(kind.topic_name().to_owned(), number);
        usages.push(Usage { limit, place, used: u64_of(used), max: u64_of(max) });
    };

    let groups = &broker.coordinators.groups;
    let groups_max = broker.config().coordinators.groups.groups_max;
    for number in groups.partitions() {
        if let Some(used) = groups.look(number, |coordinator| coordinator.count()) {
            add(GROUPS, Kind::Groups, number, used, groups_max);
        }
    }

    let transactions = &broker.coordinators.transactions;
    let ids_max = broker.config().transactional_ids_max();
    for number in transactions.partitions() {
        if let Some(used) = transactions.look(number, |coordinator| coordinator.id_count()) {
            add(TRANSACTIONAL_IDS, Kind::Transactions, number, used, ids_max);
        }
    }

    let shares = &broker.coordinators.shares;
    for number in shares.partitions() {
        if let Some((used, max)) = shares.look(number, |coordinator| coordinator.usage()) {
            add(SHARE_STATES, Kind::ShareState, number, used, max);
        }
    }
    usages
}

impl Usages {
    pub fn of(survey: &Survey, topics: &Topics<'_>) -> Usages {
        let mut usages = Usages::default();
        let settings = &survey.shared.config.coordinators.groups;
        // These limits have a series in the metrics even before there is a partition or a group.
        for (limit, max) in [
            (PRODUCER_IDS, PRODUCERS_MAX),
            (GROUPS, settings.groups_max),
            (GROUP_MEMBERS, settings.members_max),
            (GROUP_OFFSETS, settings.offsets_max),
            (TRANSACTIONAL_IDS, survey.shared.config.transactional_ids_max()),
        ] {
            usages.add_count(limit, 0, max, || Place::Broker);
        }
        for row in topics.values().flatten() {
            let place = || Place::Partition(row.topic.name.to_string(), row.number);
            usages.add_count(PRODUCER_IDS, row.figures.producers, PRODUCERS_MAX, place);
        }
        for census in survey.censuses() {
            for usage in &census.usages {
                usages.add(usage.limit, usage.used, usage.max, || usage.place.clone());
            }
            for group in &census.groups {
                let place = || Place::Group(group.group.clone());
                usages.add_count(GROUP_MEMBERS, group.members, group.members_max, place);
                usages.add_count(GROUP_OFFSETS, group.offsets, settings.offsets_max, place);
            }
        }
        usages.add_share_groups(survey);
        usages.add_shard_producers(survey);
        usages.add_shard_segments(survey);
        usages.add_memory(survey);
        usages.add_metadata(survey);
        usages.add_connections(survey);
        usages.add_descriptors(survey);
        usages
    }

    /// One sentence for each limit that is near.
    /// One sentence for each limit that is near.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        self.fullest.values().filter(|fullest| fullest.reaches(WARN_PERCENT)).map(|fullest| {
            let places_near_limit = self
                .near
                .iter()
                .filter(|usage| usage.limit == fullest.limit && usage.reaches(WARN_PERCENT))
                .count();
            match places_near_limit - 1 {
                0 => format!("{fullest}."),
                others => format!("{fullest}. The same goes for {others} more."),
            }
        })
    }

    pub fn write(&self, out: &mut Exposition) {
        let series: Vec<_> = self
            .fullest
            .values()
            .map(|usage| (Labels::of("limit", usage.limit.name), usage))
            .collect();
        let help = "What counts against a limit, in the fullest partition, group or address.";
        out.family("uringlog_limit_used", help, &series, |usage| Some(usage.used));
        out.family("uringlog_limit_max", "The limit itself.", &series, |usage| Some(usage.max));
    }

    fn add_share_groups(&mut self, survey: &Survey) {
        let settings = &survey.shared.config.coordinators.shares;
        let sessions = survey.shared.share_sessions().count();
        self.add_count(SHARE_SESSIONS, sessions, settings.sessions_max, || Place::Broker);
        self.add_count(SHARE_MEMBERS, 0, settings.members_max, || Place::Broker);
        for ShareGroup { progress, .. } in &survey.share_groups {
            let place = || Place::Group(progress.group.clone());
            self.add_count(SHARE_MEMBERS, progress.members, progress.members_max, place);
        }
    }

    fn add_shard_producers(&mut self, survey: &Survey) {
        let Some(max) = survey.shared.config.memory.portion(MemoryUse::Producers) else { return };
        for ShardCensus { shard, census, .. } in survey.shard_censuses() {
            let used =
                census.partitions.iter().map(|partition| u64_of(partition.figures.producers)).sum();
            self.add(SHARD_PRODUCER_IDS, used, max, || Place::Named(format!("shard {shard}")));
        }
    }

    fn add_shard_segments(&mut self, survey: &Survey) {
        let Some(max) = survey.shared.config.memory.portion(MemoryUse::Segments) else { return };
        for ShardCensus { shard, census, .. } in survey.shard_censuses() {
            let logs = census
                .partitions
                .iter()
                .filter_map(|partition| partition.figures.segments.as_ref());
            let used = logs.map(|segments| u64_of(segments.local_count())).sum();
            self.add(SHARD_SEGMENTS, used, max, || Place::Named(format!("shard {shard}")));
        }
    }

    fn add_memory(&mut self, survey: &Survey) {
        let pools = &survey.shared.coordinator_memory;
        for (limit, pool) in
            [(GROUP_BYTES, &pools.groups), (TRANSACTION_BYTES, &pools.transactions)]
        {
            self.add_count(limit, pool.used_bytes(), pool.bytes_max().unwrap_or(0), || {
                Place::Broker
            });
        }
        if let Some(max) = survey.shared.config.memory.state_bytes_max() {
            self.add(STATE_BYTES, StateSize::of_process().bytes(), max, || Place::Broker);
        }
        let max = survey.shared.config.memory.growth_ends_at_bytes();
        if let Some((used, max)) = survey.host.unreclaimable_bytes.zip(max) {
            self.add(PROCESS_BYTES, used, max, || Place::Broker);
        }
    }

    fn add_metadata(&mut self, survey: &Survey) {
        let Some(image) = survey.newest_census().map(|census| &census.image) else { return };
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
            self.add_count(limit, used, max, || Place::Broker);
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
                Scope::Address(Some(address)) => {
                    self.add(ADDRESS_CONNECTIONS, used, max, || {
                        Place::Named(format!("address {address}"))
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
        let cached = if CACHE_COUNTS_UP_TO < max {
            u64_of(survey.censuses().map(|census| census.cached_descriptors).sum::<usize>())
        } else {
            0
        };
        let used = open.saturating_sub(cached);
        let max = max.saturating_sub(cached);
        self.add(DESCRIPTORS, used, max, || Place::Broker);
    }

    fn add_count(&mut self, limit: Limit, used: usize, max: usize, place: impl FnOnce() -> Place) {
        self.add(limit, u64_of(used), u64_of(max), place);
    }

    /// Most places are far from their limit, and are never named.
    /// Records a usage. `place` is a closure, because most places are far from their limit and are
    /// never named.
    fn add(&mut self, limit: Limit, used: u64, max: u64, place: impl FnOnce() -> Place) {
        // A limit of 0 shuts somebody out on purpose.
        if max == 0 {
            return;
        }
        // This compares the fractions `used / max` by cross-multiplying.
        let is_fullest = self.fullest.get(&limit).is_none_or(|fullest| {
            fullest.used.saturating_mul(max) < used.saturating_mul(fullest.max)
        });
        let is_near = reaches_percent(used, max, REARM_PERCENT);
        if !is_fullest && !is_near {
            return;
        }

        let usage = Usage { limit, place: place(), used, max };
        if is_near {
            self.near.push(usage.clone());
        }
        if is_fullest {
            self.fullest.insert(limit, usage);
        }
    }
}

impl LimitWarnings {
    /// Logs the usages that have reached [`WARN_PERCENT`] since the last call.
    pub fn update(&mut self, usages: &Usages) {
        // Only the places that are still near their limit are remembered.
        let logged_before = std::mem::take(&mut self.logged);
        let mut unlogged = Vec::new();
        for usage in &usages.near {
            let places = logged_before.get(&usage.limit);
            if places.is_some_and(|places| places.contains(&usage.place)) {
                self.logged.entry(usage.limit).or_default().insert(usage.place.clone());
            } else if usage.reaches(WARN_PERCENT) {
                unlogged.push(usage);
            }
        }

        for usage in unlogged {
            let places = self.logged.entry(usage.limit).or_default();
            if places.len() < WARNED_MAX && !LOGGED_BY_COORDINATORS.contains(&usage.limit) {
                places.insert(usage.place.clone());
                logger::warn!(target: LOGGER, "{usage}");
            }
        }
    }
}

impl Usage {
    fn reaches(&self, percent: u64) -> bool {
        reaches_percent(self.used, self.max, percent)
    }
}

fn reaches_percent(used: u64, max: u64, percent: u64) -> bool {
    max.saturating_mul(percent) <= used.saturating_mul(100)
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
        let condition = if [PRODUCER_IDS, SHARD_PRODUCER_IDS].contains(&self.limit) {
            " unless idle ones can be forgotten"
        } else {
            ""
        };
        write!(
            f,
            "At {}% of a limit: {place} has {used} of {max} {things}, and further ones are refused \
             at the limit{condition}. {remedy}",
            used.saturating_mul(100) / max
        )
    }
}
