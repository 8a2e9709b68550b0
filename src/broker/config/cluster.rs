//! The checked settings of a broker in an Apache Kafka cluster.

use std::str::FromStr;

use super::access::is_loopback;
use super::address::{self, AddressError, HostPort};
use super::cluster_security::{self, ClientSettings};
use super::cluster_settings::{
    BOOTSTRAP, CORDONED, FOLLOWER_RATE, IGNORE_ACLS, JOIN, LEADER_RATE, RACK, ROLES, SELECTOR,
    TRUNCATED_BYTES_MAX, VOTERS,
};
use super::source::Given;
use super::value::items;
use super::{ConfigFault, ServerConfig, listeners};
use crate::units::{BrokerId, ByteCount};

/// The limit on the length of `broker.rack`, which every Metadata response of the cluster repeats.
const RACK_BYTES_MAX: usize = 255;

/// A setting that only a standalone server can obey.
const FIRST_USER: &str = "uringlog.first.user";

/// The classes that Kafka itself has for `replica.selector.class`.
const BY_RACK: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const LEADER_ONLY: &str = "org.apache.kafka.common.replica.LeaderSelector";

/// The settings of a broker in a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterConfig {
    /// The addresses at which the broker looks for controllers. There is at least one.
    pub controllers: Vec<HostPort>,
    /// The controllers' node ids, as far as the settings name them.
    pub voters: Vec<BrokerId>,
    /// The addresses of the controllers that the settings name together with their ids.
    pub voter_addresses: Vec<(BrokerId, HostPort)>,
    /// The first of `controller.listener.names`, in upper case.
    pub controller_listener: String,
    /// The listener at which other brokers are reached, in upper case. This broker has it too.
    pub inter_broker_listener: String,
    /// TLS and SASL towards controllers.
    pub to_controllers: ClientSettings,
    /// TLS and SASL towards other brokers.
    pub to_leaders: ClientSettings,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout_ms: u64,
    /// The time that a shutdown waits for the controller; `None` without
    /// `controlled.shutdown.enable`.
    pub controlled_shutdown_ms: Option<u64>,
    /// `controller.quorum.*`.
    pub quorum: QuorumConfig,
    /// `replica.*`.
    pub fetch: ReplicaFetchConfig,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_ms_max: u64,
    /// Whether `replica.selector.class` sends consumers to a replica in their rack.
    pub selects_by_rack: bool,
    /// `request.timeout.ms`.
    pub request_timeout_ms: u64,
    /// `offsets.commit.timeout.ms`.
    pub commit_timeout_ms: u64,
    /// The values that this broker requests when it has a topic created.
    pub new_topics: NewTopicsConfig,
    /// [`ClusterConfig::IGNORE_ACLS`].
    pub ignores_acls: bool,
    /// [`ClusterConfig::TRUNCATED_BYTES_MAX`].
    pub truncated_bytes_max: ByteCount,
}

/// The settings for fetching the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumConfig {
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout_ms: u64,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout_ms: u64,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff_ms: u64,
    /// `controller.quorum.fetch.max.bytes`.
    pub fetch_bytes_max: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`.
    pub snapshot_bytes_max: i32,
}

/// The settings for a follower's fetches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaFetchConfig {
    /// `replica.fetch.wait.max.ms`.
    pub wait_ms_max: i32,
    /// `replica.fetch.min.bytes`.
    pub bytes_min: i32,
    /// `replica.fetch.max.bytes`.
    pub partition_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes_max: i32,
    /// `replica.fetch.backoff.ms`.
    pub backoff_ms: u64,
    /// `replica.socket.timeout.ms`; not below `wait_ms_max`.
    pub socket_timeout_ms: u64,
}

/// The partition and replica counts of topics that are created without a client's CreateTopics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewTopicsConfig {
    /// `num.partitions`; `None` leaves it to the controller.
    pub partitions: Option<i32>,
    /// `default.replication.factor`; `None` leaves it to the controller.
    pub replication_factor: Option<i16>,
    /// `offsets.topic.replication.factor`.
    pub offsets_replication_factor: i16,
    /// `transaction.state.log.replication.factor`.
    pub transactions_replication_factor: i16,
    /// `transaction.state.log.min.isr`.
    pub transactions_min_isr: i32,
    /// `share.coordinator.state.topic.replication.factor`.
    pub share_replication_factor: i16,
    /// `share.coordinator.state.topic.min.isr`.
    pub share_min_isr: i32,
}

/// An entry of a list of controllers.
struct Controller {
    id: Option<BrokerId>,
    address: HostPort,
}

/// A faulty entry in a list of controllers.
#[derive(Debug, thiserror::Error)]
enum ControllerError {
    #[error("{id:?} in {entry:?} is no node id")]
    InvalidId { id: String, entry: String },
    #[error(
        "write {entry:?} as HOST:PORT; the controllers' protocol comes from \
         listener.security.protocol.map"
    )]
    HasScheme { entry: String },
    #[error("{0}; name the controllers' own listeners, as in c1:9093,c2:9093")]
    InvalidAddress(#[from] AddressError),
    #[error("{address} is {why}; write where a controller is reached")]
    Unreachable { address: HostPort, why: &'static str },
}

impl ClusterConfig {
    /// The setting that lets a broker without an authorizer join a cluster that has ACLs.
    pub const IGNORE_ACLS: &str = IGNORE_ACLS;

    /// The setting that limits the copies of committed batches that followers have truncated.
    pub const TRUNCATED_BYTES_MAX: &str = TRUNCATED_BYTES_MAX;

    /// Reads and checks the cluster's settings. The listeners of `config` must be set already.
    pub(super) fn read(
        written: &[Given],
        config: &ServerConfig,
    ) -> Result<ClusterConfig, Vec<ConfigFault>> {
        let mut faults = contradictions(config);
        let controllers = controllers(config);
        let to_controllers = cluster_security::to_controllers(written, config);
        let to_leaders = cluster_security::to_leaders(config);
        faults.extend(controllers.as_ref().err().cloned());
        faults.extend(to_controllers.as_ref().err().cloned());
        faults.extend(to_leaders.as_ref().err().cloned());
        let Ok(controllers) = controllers else { return Err(faults) };
        let Ok(to_controllers) = to_controllers else { return Err(faults) };
        let Ok(to_leaders) = to_leaders else { return Err(faults) };
        if !faults.is_empty() {
            return Err(faults);
        }

        let has_controlled_shutdown: bool = config.parsed("controlled.shutdown.enable");
        Ok(ClusterConfig {
            voters: controllers.iter().filter_map(|controller| controller.id).collect(),
            voter_addresses: voter_addresses(config),
            controllers: controllers.into_iter().map(|controller| controller.address).collect(),
            controller_listener: listeners::controller_listener(written),
            inter_broker_listener: to_leaders.listener().to_owned(),
            to_controllers,
            to_leaders,
            rack: config.non_empty(RACK).map(str::to_owned),
            heartbeat_interval_ms: config.parsed("broker.heartbeat.interval.ms"),
            session_timeout_ms: config.parsed("broker.session.timeout.ms"),
            registration_timeout_ms: config.parsed("initial.broker.registration.timeout.ms"),
            controlled_shutdown_ms: has_controlled_shutdown
                .then(|| config.parsed("uringlog.controlled.shutdown.timeout.ms")),
            quorum: QuorumConfig::read(config),
            fetch: ReplicaFetchConfig::read(config),
            replica_lag_ms_max: config.parsed("replica.lag.time.max.ms"),
            selects_by_rack: config.value(SELECTOR) == Some(BY_RACK),
            request_timeout_ms: config.parsed("request.timeout.ms"),
            commit_timeout_ms: config.parsed("offsets.commit.timeout.ms"),
            new_topics: NewTopicsConfig::read(config),
            ignores_acls: config.parsed(IGNORE_ACLS),
            truncated_bytes_max: ByteCount(config.parsed(TRUNCATED_BYTES_MAX)),
        })
    }
}

impl QuorumConfig {
    fn read(config: &ServerConfig) -> QuorumConfig {
        QuorumConfig {
            request_timeout_ms: config.parsed("controller.quorum.request.timeout.ms"),
            fetch_timeout_ms: config.parsed("controller.quorum.fetch.timeout.ms"),
            retry_backoff_ms: config.parsed("controller.quorum.retry.backoff.ms"),
            fetch_bytes_max: config.parsed("controller.quorum.fetch.max.bytes"),
            snapshot_bytes_max: config.parsed("controller.quorum.fetch.snapshot.max.bytes"),
        }
    }
}

impl ReplicaFetchConfig {
    fn read(config: &ServerConfig) -> ReplicaFetchConfig {
        ReplicaFetchConfig {
            wait_ms_max: config.parsed("replica.fetch.wait.max.ms"),
            bytes_min: config.parsed("replica.fetch.min.bytes"),
            partition_bytes_max: config.parsed("replica.fetch.max.bytes"),
            response_bytes_max: config.parsed("replica.fetch.response.max.bytes"),
            backoff_ms: config.parsed("replica.fetch.backoff.ms"),
            socket_timeout_ms: config.parsed("replica.socket.timeout.ms"),
        }
    }
}

impl NewTopicsConfig {
    fn read(config: &ServerConfig) -> NewTopicsConfig {
        NewTopicsConfig {
            partitions: config.if_given("num.partitions"),
            replication_factor: config.if_given("default.replication.factor"),
            offsets_replication_factor: config.parsed("offsets.topic.replication.factor"),
            transactions_replication_factor: config
                .parsed("transaction.state.log.replication.factor"),
            transactions_min_isr: config.parsed("transaction.state.log.min.isr"),
            share_replication_factor: config
                .parsed("share.coordinator.state.topic.replication.factor"),
            share_min_isr: config.parsed("share.coordinator.state.topic.min.isr"),
        }
    }
}

impl ServerConfig {
    /// Whether the controllers must not choose this broker for new replicas. The broker has one
    /// data directory, so any entry of `cordoned.log.dirs` means that one. This may change at run
    /// time.
    pub fn is_cordoned(&self) -> bool {
        self.non_empty(CORDONED).is_some()
    }

    /// The limit on fetching throttled replicas, in bytes per second. It may change at run time.
    pub fn follower_throttle(&self) -> Option<u64> {
        self.rate(FOLLOWER_RATE)
    }

    /// The limit on sending throttled replicas, in bytes per second. It may change at run time.
    pub fn leader_throttle(&self) -> Option<u64> {
        self.rate(LEADER_RATE)
    }

    fn rate(&self, name: &str) -> Option<u64> {
        let rate: i64 = self.value(name)?.parse().ok()?;
        let is_unlimited = rate == i64::MAX;
        if is_unlimited { None } else { u64::try_from(rate).ok() }
    }

    /// A warning for each listener that advertises a loopback address in a cluster that seems to
    /// span hosts. This is no fault, because a controller's name may stand for this host.
    pub(super) fn loopback_warnings(&self) -> Vec<String> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let Some(remote) = cluster.controllers.iter().find(|address| !is_loopback(address)) else {
            return Vec::new();
        };

        let mut warnings = Vec::new();
        for listener in &self.listeners {
            let address = listener.advertised.as_ref().unwrap_or(&listener.address);
            if is_loopback(address) {
                warnings.push(format!(
                    "the cluster at {remote} will send clients to {address}, which other hosts \
                     can't reach; give this host's address with --listen HOST:PORT or --advertise"
                ));
            }
        }
        warnings
    }

    /// The value in force for a setting; `None` if it is unset or empty.
    pub(super) fn non_empty(&self, name: &str) -> Option<&str> {
        self.value(name).filter(|value| !value.is_empty())
    }

    fn if_given<T: FromStr>(&self, name: &str) -> Option<T> {
        self.given.contains_key(name).then(|| self.parsed(name))
    }

    fn parsed<T: FromStr>(&self, name: &str) -> T {
        let parsed = self.value(name).and_then(|value| value.parse().ok());
        parsed.expect("the setting has a default, and the value was checked against its range")
    }
}

/// The setting that makes this server join a cluster. A missing setting has no origin, so its fault
/// is reported at this one.
pub(super) fn join_setting(config: &ServerConfig) -> &'static str {
    if config.given.contains_key(JOIN) { JOIN } else { ROLES }
}

fn contradictions(config: &ServerConfig) -> Vec<ConfigFault> {
    let mut faults = Vec::new();
    if !config.given.contains_key("node.id") {
        let why = "a broker in a cluster needs an id that no other broker or controller has; give \
                   it with --node-id N (node.id)";
        faults.push(config.fault(join_setting(config), why));
    }
    if config.non_empty(ROLES).is_some_and(|roles| roles != "broker") {
        let why = "in a cluster this server is a broker and never a controller; write broker";
        faults.push(config.fault(ROLES, why));
    }
    if let Some(rack) = config.value(RACK)
        && (rack.len() > RACK_BYTES_MAX || rack.contains(char::is_control))
    {
        let why = format!("write at most {RACK_BYTES_MAX} bytes, without control characters");
        faults.push(config.fault(RACK, &why));
    }
    let wait = "replica.fetch.wait.max.ms";
    let timeout = "replica.socket.timeout.ms";
    if config.parsed::<u64>(timeout) < config.parsed::<u64>(wait) {
        let given = if config.given.contains_key(timeout) { timeout } else { wait };
        let why = format!("{wait} exceeds {timeout}, so every idle fetch would time out");
        faults.push(config.fault(given, &why));
    }
    if config.non_empty(SELECTOR).is_some_and(|class| class != BY_RACK && class != LEADER_ONLY) {
        let why = format!("Java plugins can't be loaded; write {BY_RACK}, or remove it");
        faults.push(config.fault(SELECTOR, &why));
    }
    if config.non_empty(FIRST_USER).is_some() {
        let why = "a cluster's users are kept by its controllers; remove it, and use \
             `uringlog user add NAME`";
        faults.push(config.fault(FIRST_USER, why));
    }
    faults
}

/// The controllers in the strongest setting that names any.
fn controllers(config: &ServerConfig) -> Result<Vec<Controller>, ConfigFault> {
    let strongest =
        [JOIN, BOOTSTRAP, VOTERS].into_iter().find(|name| config.non_empty(name).is_some());
    let Some(name) = strongest else {
        let why = format!("no controller is named; write --join HOST:PORT[,...] or {BOOTSTRAP}");
        return Err(config.fault(join_setting(config), &why));
    };

    let mut controllers = Vec::new();
    for entry in items(config.value(name).unwrap_or_default()) {
        let controller = parse_controller(entry, name)
            .map_err(|error| config.fault(name, &error.to_string()))?;
        controllers.push(controller);
    }

    let is_id_taken = controllers.iter().any(|controller| controller.id == Some(config.node_id));
    if is_id_taken && config.given.contains_key("node.id") {
        let why = format!("{} is a controller's id in {name}; choose another", config.node_id);
        return Err(config.fault("node.id", &why));
    }
    Ok(controllers)
}

/// As in Kafka, the voters' addresses count beside bootstrap servers too. `--join` replaces both.
fn voter_addresses(config: &ServerConfig) -> Vec<(BrokerId, HostPort)> {
    let name = if config.non_empty(JOIN).is_some() { JOIN } else { VOTERS };
    let mut addresses = Vec::new();
    for entry in items(config.value(name).unwrap_or_default()) {
        if let Ok(Controller { id: Some(id), address }) = parse_controller(entry, name) {
            addresses.push((id, address));
        }
    }
    addresses
}

/// Parses `[ID@]HOST:PORT`, which is an entry of the list in the named `setting`.
fn parse_controller(entry: &str, setting: &str) -> Result<Controller, ControllerError> {
    let (id, address) = match entry.split_once('@') {
        Some((id, address)) => (Some(id), address),
        None => (None, entry),
    };

    let address = match address.split_once("://") {
        // Kafka ignores the scheme. Whoever writes one after --join would expect its protocol.
        Some(_) if setting == JOIN => {
            return Err(ControllerError::HasScheme { entry: entry.to_owned() });
        }
        Some((_scheme, address)) => address,
        None => address,
    };
    let address = if setting == JOIN { HostPort::or_port(address)? } else { address.parse()? };
    if let Some(why) = address::unusable(&address.host) {
        return Err(ControllerError::Unreachable { address, why });
    }
    if address.port == 0 {
        return Err(ControllerError::Unreachable { address, why: "without a port" });
    }

    let Some(id) = id else { return Ok(Controller { id: None, address }) };
    match id.parse::<i32>() {
        Ok(number @ 0..) => Ok(Controller { id: Some(BrokerId(number)), address }),
        _ => Err(ControllerError::InvalidId { id: id.to_owned(), entry: entry.to_owned() }),
    }
}
