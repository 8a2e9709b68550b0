//! What a broker in an Apache Kafka cluster is configured with.

use std::net::IpAddr;
use std::str::FromStr;

use super::address::{self, HostPort};
use super::cluster_security::{self, ClientSettings};
use super::cluster_settings::{
    BOOTSTRAP, CORDONED, FOLLOWER_RATE, IGNORE_ACLS, JOIN, LEADER_RATE, RACK, ROLES, SELECTOR,
    TRUNCATED_BYTES_MAX, VOTERS,
};
use super::source::Given;
use super::value::items;
use super::{ConfigFault, ServerConfig, listeners};
use crate::units::{BrokerId, ByteCount};

/// Longest `broker.rack`. Every Metadata response of the cluster repeats it.
const RACK_BYTES_MAX: usize = 255;

/// Needs a standalone server.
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
    /// The addresses at which the settings say that this broker reaches certain controllers.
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
    /// The time that a stop waits for the controller; `None` without `controlled.shutdown.enable`.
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

/// The settings for fetching replicas from their leaders.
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

/// The shape of topics that are created without a client's CreateTopics.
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

impl ClusterConfig {
    /// The setting that lets a broker without an authorizer join a cluster that has ACLs.
    pub const IGNORE_ACLS: &str = IGNORE_ACLS;

    /// The setting that limits the copies of committed batches that followers have cut.
    pub const TRUNCATED_BYTES_MAX: &str = TRUNCATED_BYTES_MAX;

    /// `config` has its listeners already.
    pub(super) fn read(
        written: &[Given],
        config: &ServerConfig,
    ) -> Result<ClusterConfig, Vec<ConfigFault>> {
        let mut faults = contradictions(config);
        let controller_listener = listeners::of_controllers(written);
        let controllers = controllers(config).map_err(|fault| faults.push(fault));
        let to_controllers = cluster_security::to_controllers(written, config);
        let to_controllers = to_controllers.map_err(|fault| faults.push(fault));
        let to_leaders = cluster_security::to_leaders(config).map_err(|fault| faults.push(fault));
        let (Ok(controllers), Ok(to_controllers), Ok((inter_broker_listener, to_leaders)), []) =
            (controllers, to_controllers, to_leaders, faults.as_slice())
        else {
            return Err(faults);
        };
        let is_controlled: bool = config.parsed("controlled.shutdown.enable");
        Ok(ClusterConfig {
            voters: controllers.iter().filter_map(|controller| controller.id).collect(),
            voter_addresses: voter_addresses(config),
            controllers: controllers.into_iter().map(|controller| controller.address).collect(),
            controller_listener,
            inter_broker_listener,
            to_controllers,
            to_leaders,
            rack: config.non_empty(RACK).map(str::to_owned),
            heartbeat_interval_ms: config.parsed("broker.heartbeat.interval.ms"),
            session_timeout_ms: config.parsed("broker.session.timeout.ms"),
            registration_timeout_ms: config.parsed("initial.broker.registration.timeout.ms"),
            controlled_shutdown_ms: is_controlled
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
    /// Whether controllers are to place no new replicas here by themselves. With one data directory
    /// any entry of `cordoned.log.dirs` means that one. May change at run time.
    pub fn is_cordoned(&self) -> bool {
        self.non_empty(CORDONED).is_some()
    }

    /// Bytes per second that throttled replicas may be fetched with. May change at run time.
    pub fn follower_throttle(&self) -> Option<u64> {
        self.rate(FOLLOWER_RATE)
    }

    /// Bytes per second that they may be sent with. May change at run time.
    pub fn leader_throttle(&self) -> Option<u64> {
        self.rate(LEADER_RATE)
    }

    fn rate(&self, name: &str) -> Option<u64> {
        let rate: i64 = self.value(name)?.parse().ok()?;
        if rate == i64::MAX { None } else { u64::try_from(rate).ok() }
    }

    /// A warning for each listener that tells clients a loopback address in a cluster that seems to
    /// span hosts. No refusal: a controller's name may stand for this host.
    pub(super) fn loopback_warnings(&self) -> Vec<String> {
        let mut controllers = self.cluster.iter().flat_map(|cluster| &cluster.controllers);
        let Some(remote) = controllers.find(|controller| !is_loopback(controller)) else {
            return Vec::new();
        };
        let told = self
            .listeners
            .iter()
            .map(|listener| listener.advertised.as_ref().unwrap_or(&listener.address));
        let warning = |address: &HostPort| {
            format!(
                "the cluster at {remote} will send clients to {address}, which other hosts can't \
                 reach; give this host's address with --listen HOST:PORT or --advertise"
            )
        };
        told.filter(|advertised| is_loopback(advertised)).map(warning).collect()
    }

    pub(super) fn non_empty(&self, name: &str) -> Option<&str> {
        self.value(name).filter(|text| !text.is_empty())
    }

    fn if_given<T: FromStr>(&self, name: &str) -> Option<T> {
        self.given.contains_key(name).then(|| self.parsed(name))
    }

    fn parsed<T: FromStr>(&self, name: &str) -> T {
        let parsed = self.value(name).and_then(|text| text.parse().ok());
        parsed.expect("the setting has a default, and the value was checked against its range")
    }
}

/// The setting that makes this server join, where faults of absent settings are reported.
pub(super) fn joining(config: &ServerConfig) -> &'static str {
    if config.given.contains_key(JOIN) { JOIN } else { ROLES }
}

fn contradictions(config: &ServerConfig) -> Vec<ConfigFault> {
    let mut faults = Vec::new();
    if !config.given.contains_key("node.id") {
        let why = "a broker in a cluster needs an id that no other broker or controller has; give \
                   it with --node-id N (node.id)";
        faults.push(config.fault(joining(config), why));
    }
    if config.non_empty(ROLES).is_some_and(|roles| roles != "broker") {
        let why = "in a cluster this server is a broker and never a controller; write broker";
        faults.push(config.fault(ROLES, why));
    }
    let is_legible = |rack: &str| rack.len() <= RACK_BYTES_MAX && !rack.contains(char::is_control);
    if !config.value(RACK).is_none_or(is_legible) {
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
    if config
        .non_empty(SELECTOR)
        .is_some_and(|selector| ![BY_RACK, LEADER_ONLY].contains(&selector))
    {
        let why = format!("Java plugins can't be loaded; write {BY_RACK}, or remove it");
        faults.push(config.fault(SELECTOR, &why));
    }
    if config.non_empty(FIRST_USER).is_some() {
        let why =
            "a cluster's users are kept by its controllers; remove it, and use uringlog user add";
        faults.push(config.fault(FIRST_USER, why));
    }
    faults
}

fn controllers(config: &ServerConfig) -> Result<Vec<Controller>, ConfigFault> {
    let named =
        [JOIN, BOOTSTRAP, VOTERS].into_iter().find(|setting| config.non_empty(setting).is_some());
    let Some(name) = named else {
        let why = format!("no controller is named; write --join HOST:PORT[,...] or {BOOTSTRAP}");
        return Err(config.fault(joining(config), &why));
    };
    let entries = items(config.value(name).unwrap_or_default());
    let all = entries.map(|entry| controller(entry, name)).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|why| config.fault(name, &why.to_string()))?;
    if all.iter().any(|controller| controller.id == Some(config.node_id))
        && config.given.contains_key("node.id")
    {
        let why = format!("{} is a controller's id in {name}; choose another", config.node_id);
        return Err(config.fault("node.id", &why));
    }
    Ok(all)
}

/// As in Kafka, the voters' addresses count beside bootstrap servers too. `--join` replaces both.
fn voter_addresses(config: &ServerConfig) -> Vec<(BrokerId, HostPort)> {
    let name = if config.non_empty(JOIN).is_some() { JOIN } else { VOTERS };
    let entries = items(config.value(name).unwrap_or_default());
    let voters = entries.filter_map(|entry| controller(entry, name).ok());
    voters.filter_map(|voter| Some((voter.id?, voter.address))).collect()
}

/// The reason why an entry in a list of controllers is invalid.
#[derive(Debug, thiserror::Error)]
enum ControllerEntryError {
    #[error("{id:?} in {entry:?} is no node id")]
    Id { id: String, entry: String },
    #[error(
        "write {entry:?} as HOST:PORT; the controllers' protocol comes from \
         listener.security.protocol.map"
    )]
    Scheme { entry: String },
    #[error("{0}; name the controllers' own listeners, as in c1:9093,c2:9093")]
    Address(address::AddressError),
    #[error("{address} is {why}; write where a controller is reached")]
    Unusable { address: HostPort, why: &'static str },
}

/// Parses `[ID@]HOST:PORT`, an entry of the setting `name`.
fn controller(entry: &str, name: &str) -> Result<Controller, ControllerEntryError> {
    let (id, address) = match entry.split_once('@') {
        Some((id, address)) => (Some(id), address),
        None => (None, entry),
    };

    let address = match address.split_once("://") {
        // Kafka ignores the scheme. Whoever writes one after --join would expect its protocol.
        Some(_) if name == JOIN => {
            return Err(ControllerEntryError::Scheme { entry: entry.to_owned() });
        }
        Some((_, address)) => address,
        None => address,
    };
    let address = if name == JOIN { HostPort::or_port(address) } else { address.parse() };
    let address = address.map_err(ControllerEntryError::Address)?;
    if let Some(why) = address::unusable(&address.host) {
        return Err(ControllerEntryError::Unusable { address, why });
    }
    if address.port == 0 {
        return Err(ControllerEntryError::Unusable { address, why: "without a port" });
    }

    let Some(id) = id else { return Ok(Controller { id: None, address }) };
    match id.parse::<i32>() {
        Ok(number) if number >= 0 => Ok(Controller { id: Some(BrokerId(number)), address }),
        _ => Err(ControllerEntryError::Id { id: id.to_owned(), entry: entry.to_owned() }),
    }
}

fn is_loopback(address: &HostPort) -> bool {
    address.host.eq_ignore_ascii_case("localhost")
        || address.host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}
