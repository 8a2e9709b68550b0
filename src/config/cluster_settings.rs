//! The settings of a broker in a cluster. A standalone server ignores or refuses them.

use super::server_settings::of;
use super::table::Setting;
use super::value::Kind;

pub(super) const JOIN: &str = "uringlog.join";
pub(super) const ROLES: &str = "process.roles";
pub(super) const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const RACK: &str = "broker.rack";
pub(super) const INTER_BROKER_LISTENER: &str = "inter.broker.listener.name";
pub(super) const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
pub(super) const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
pub(super) const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
pub(super) const NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";
pub(super) const CORDONED: &str = "cordoned.log.dirs";
pub(super) const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
pub(super) const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub(super) const SELECTOR: &str = "replica.selector.class";
pub(super) const IGNORE_ACLS: &str = "uringlog.ignore.cluster.acls";
pub(super) const TRUNCATED_BYTES_MAX: &str = "uringlog.truncated.bytes.max";

/// The protocol has 16 bits for it.
const FACTOR: Kind = Kind::Int(1, 32_767);
const MEBIBYTE: &str = "1048576";

const fn positive(name: &'static str, default: &'static str, text: &'static str) -> Setting {
    of(name, Kind::INT_POSITIVE, Some(default), text)
}

const fn count(name: &'static str, default: &'static str, text: &'static str) -> Setting {
    of(name, Kind::INT_NOT_NEGATIVE, Some(default), text)
}

/// The settings, in the order of the documentation.
pub(super) const CLUSTER: &[Setting] = &[
    of(JOIN, Kind::List, None, "The controllers, as HOST:PORT: `--join`. It beats the next three."),
    of(ROLES, Kind::List, None, "`broker` joins the controllers that the next two name."),
    of(BOOTSTRAP, Kind::List, None, "The controllers, as HOST:PORT."),
    of(VOTERS, Kind::List, None, "The controllers, as ID@HOST:PORT, unless the previous is set."),
    of(RACK, Kind::Text, None, "This broker's rack or zone: `--rack`."),
    of(
        INTER_BROKER_LISTENER,
        Kind::Text,
        None,
        "The listener at which leaders are reached, with the protocol that it has here. Not set: \
         the only one, or PLAINTEXT.",
    ),
    of(INTER_BROKER_PROTOCOL, Kind::Text, None, "The same, for a listener named as its protocol."),
    of(INTER_BROKER_MECHANISM, Kind::Text, None, "SASL mechanism towards leaders. Kafka: GSSAPI."),
    of(CONTROLLER_MECHANISM, Kind::Text, None, "The same towards controllers. Kafka: GSSAPI."),
    of(
        NAME_CHECK,
        Kind::Text,
        Some("https"),
        "Empty: the certificates of controllers and leaders need not name their hosts.",
    ),
    of(
        "sasl.oauthbearer.token.endpoint.url",
        Kind::Text,
        None,
        "Where this broker gets its own tokens: an https, http or file URL.",
    ),
    of("sasl.oauthbearer.client.credentials.client.id", Kind::Text, None, "Its name there."),
    of("sasl.oauthbearer.client.credentials.client.secret", Kind::Password, None, "Its secret."),
    of("sasl.oauthbearer.scope", Kind::Text, None, "The scope that it asks for."),
    of(
        IGNORE_ACLS,
        Kind::Boolean,
        Some("false"),
        "Join a cluster that has ACLs without an authorizer: every client of this broker may then \
         read all of its replicas.",
    ),
    of(
        TRUNCATED_BYTES_MAX,
        Kind::LONG_NOT_NEGATIVE,
        Some("10737418240"),
        "The total size of the files that keep committed records which a leader lacks. A replica \
         whose records don't fit is not cut, and stays offline.",
    ),
    of(
        CORDONED,
        Kind::List,
        None,
        "Unless it is empty, controllers place no new replicas here by themselves, and those of \
         Kafka 4.4 none at all.",
    ),
    positive("broker.heartbeat.interval.ms", "2000", "Time between two heartbeats."),
    positive(
        "broker.session.timeout.ms",
        "9000",
        "Time without a heartbeat after which the controllers fence a broker; give their value.",
    ),
    positive(
        "initial.broker.registration.timeout.ms",
        "60000",
        "How long a start waits for a controller, and for its node id to be free.",
    ),
    of(
        "controlled.shutdown.enable",
        Kind::Boolean,
        Some("true"),
        "Whether a stop first has the controller elect other leaders, and shrink the ISRs.",
    ),
    positive(
        "uringlog.controlled.shutdown.timeout.ms",
        "15000",
        "How long it waits for that. Kafka: 5 minutes.",
    ),
    positive("controller.quorum.request.timeout.ms", "2000", "Time for a controller's answer."),
    positive(
        "controller.quorum.fetch.timeout.ms",
        "2000",
        "Time without metadata from the active controller after which the others are asked.",
    ),
    count("controller.quorum.retry.backoff.ms", "20", "Pause after a controller's error."),
    positive("controller.quorum.fetch.max.bytes", MEBIBYTE, "Metadata that one fetch asks for."),
    positive("controller.quorum.fetch.snapshot.max.bytes", MEBIBYTE, "The same of a snapshot."),
    count("replica.fetch.wait.max.ms", "500", "How long a leader may hold a fetch back."),
    count("replica.fetch.min.bytes", "1", "Bytes that it waits for meanwhile."),
    count("replica.fetch.max.bytes", MEBIBYTE, "Bytes asked for of one partition in a fetch."),
    count("replica.fetch.response.max.bytes", "10485760", "Bytes asked for in a whole fetch."),
    count("replica.fetch.backoff.ms", "1000", "Pause of a partition after a leader's error."),
    positive("replica.socket.timeout.ms", "30000", "Time for a leader's answer."),
    of(
        FOLLOWER_RATE,
        Kind::LONG_NOT_NEGATIVE,
        None,
        "Bytes per second for the replicas in follower.replication.throttled.replicas that are \
         not in sync.",
    ),
    of(
        LEADER_RATE,
        Kind::LONG_NOT_NEGATIVE,
        None,
        "The same for what a leader sends, by leader.replication.throttled.replicas.",
    ),
    of(
        "replica.lag.time.max.ms",
        Kind::LONG_POSITIVE,
        Some("30000"),
        "Time for which a follower may be behind before its leader takes it out of the ISR.",
    ),
    of(
        SELECTOR,
        Kind::Text,
        None,
        "Kafka's RackAwareReplicaSelector, by its full name, sends consumers to a replica in \
         their rack. Not set: they read at the leader.",
    ),
    positive(
        "request.timeout.ms",
        "30000",
        "Time for another broker's answer about a transaction.",
    ),
    positive(
        "offsets.commit.timeout.ms",
        "5000",
        "How long a write of a group's coordinator waits for the followers.",
    ),
    of(
        "default.replication.factor",
        FACTOR,
        Some("1"),
        "Of topics that a Metadata request creates. Not set: the controllers' value counts, as \
         for num.partitions.",
    ),
    positive(
        "min.insync.replicas",
        "1",
        "The default of topics. With eligible leader replicas on, the controllers set one for the \
         whole cluster, which beats this.",
    ),
    of(
        "offsets.topic.replication.factor",
        FACTOR,
        Some("3"),
        "Of `__consumer_offsets`, if it is created here. That waits for so many brokers.",
    ),
    of(
        "transaction.state.log.replication.factor",
        FACTOR,
        Some("3"),
        "The same of `__transaction_state`.",
    ),
    positive(
        "transaction.state.log.min.isr",
        "2",
        "Its min.insync.replicas, if it is created here.",
    ),
];
