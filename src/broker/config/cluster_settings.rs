//! The settings of a broker in a cluster. A standalone server ignores or refuses them.

use super::server_settings::setting;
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

/// The range of a replication factor, for which the protocol has 16 bits.
const REPLICATION_FACTOR: Kind = Kind::Int(1, 32_767);
const MEBIBYTE: &str = "1048576";

const fn positive(name: &'static str, default: &'static str, text: &'static str) -> Setting {
    setting(name, Kind::INT_POSITIVE, Some(default), text)
}

const fn not_negative(name: &'static str, default: &'static str, text: &'static str) -> Setting {
    setting(name, Kind::INT_NOT_NEGATIVE, Some(default), text)
}

/// The settings, in the order of the documentation.
pub(super) const CLUSTER: &[Setting] = &[
    setting(
        JOIN,
        Kind::List,
        None,
        "Controllers of the cluster to join, as HOST:PORT. This list overrides all other settings \
         that name controllers.",
    ),
    setting(
        ROLES,
        Kind::List,
        None,
        "Set to `broker` to join a cluster. List the controllers in \
         `controller.quorum.bootstrap.servers` or `controller.quorum.voters`.",
    ),
    setting(BOOTSTRAP, Kind::List, None, "Controller addresses, as HOST:PORT."),
    setting(
        VOTERS,
        Kind::List,
        None,
        "Controller addresses, as ID@HOST:PORT. Used if `controller.quorum.bootstrap.servers` is \
         not set.",
    ),
    setting(RACK, Kind::Text, None, "The broker's rack or availability zone."),
    setting(
        INTER_BROKER_LISTENER,
        Kind::Text,
        None,
        "Listener for traffic between brokers. If there are several listeners, the default is the \
         one named PLAINTEXT.",
    ),
    setting(
        INTER_BROKER_PROTOCOL,
        Kind::Text,
        None,
        "Security protocol between brokers. For example, `SSL` selects the listener named SSL.",
    ),
    setting(
        INTER_BROKER_MECHANISM,
        Kind::Text,
        None,
        "SASL mechanism for connections to other brokers.",
    ),
    setting(
        CONTROLLER_MECHANISM,
        Kind::Text,
        None,
        "SASL mechanism for connections to controllers.",
    ),
    setting(
        NAME_CHECK,
        Kind::Text,
        Some("https"),
        "An empty value disables host name verification for connections to controllers and \
         brokers.",
    ),
    setting(
        "sasl.oauthbearer.token.endpoint.url",
        Kind::Text,
        None,
        "URL from which the broker obtains its own OAuth tokens (https, http or file).",
    ),
    setting(
        "sasl.oauthbearer.client.credentials.client.id",
        Kind::Text,
        None,
        "The broker's OAuth client id.",
    ),
    setting(
        "sasl.oauthbearer.client.credentials.client.secret",
        Kind::Password,
        None,
        "The broker's OAuth client secret.",
    ),
    setting(
        "sasl.oauthbearer.scope",
        Kind::Text,
        None,
        "The OAuth scope that the broker requests.",
    ),
    setting(
        IGNORE_ACLS,
        Kind::Boolean,
        Some("false"),
        "Lets a broker without an authorizer join a cluster that has ACLs. Any client can then \
         read all data on that broker.",
    ),
    setting(
        TRUNCATED_BYTES_MAX,
        Kind::LONG_NOT_NEGATIVE,
        Some("10737418240"),
        "Before a follower truncates committed records, it saves a copy. This setting limits the \
         total size of the copies. If a copy does not fit, the replica stays offline.",
    ),
    setting(
        CORDONED,
        Kind::List,
        None,
        "If not empty, the controllers stop placing new replicas on this broker. Kafka 4.4 \
         controllers also reject manual assignments to this broker.",
    ),
    positive(
        "broker.heartbeat.interval.ms",
        "2000",
        "Interval between heartbeats to the controller.",
    ),
    positive(
        "broker.session.timeout.ms",
        "9000",
        "Time without a heartbeat after which a broker is fenced. Use the same value as on the \
         controllers.",
    ),
    positive(
        "initial.broker.registration.timeout.ms",
        "60000",
        "Timeout for registering with the controller at startup.",
    ),
    setting(
        "controlled.shutdown.enable",
        Kind::Boolean,
        Some("true"),
        "Moves partition leadership to other brokers before shutdown.",
    ),
    positive(
        "uringlog.controlled.shutdown.timeout.ms",
        "15000",
        "Timeout for moving leadership before shutdown.",
    ),
    positive(
        "controller.quorum.request.timeout.ms",
        "2000",
        "Timeout for a request to a controller.",
    ),
    positive(
        "controller.quorum.fetch.timeout.ms",
        "2000",
        "How long the broker waits for metadata before trying another controller.",
    ),
    not_negative(
        "controller.quorum.retry.backoff.ms",
        "20",
        "Delay before retrying a failed request to a controller.",
    ),
    positive("controller.quorum.fetch.max.bytes", MEBIBYTE, "Maximum size of a metadata fetch."),
    positive(
        "controller.quorum.fetch.snapshot.max.bytes",
        MEBIBYTE,
        "Maximum size of one fetch from a metadata snapshot.",
    ),
    not_negative(
        "replica.fetch.wait.max.ms",
        "500",
        "Maximum time that a follower's fetch waits for new records.",
    ),
    not_negative(
        "replica.fetch.min.bytes",
        "1",
        "Minimum amount of data that a follower's fetch waits for.",
    ),
    not_negative(
        "replica.fetch.max.bytes",
        MEBIBYTE,
        "Maximum size of a follower's fetch, per partition.",
    ),
    not_negative(
        "replica.fetch.response.max.bytes",
        "10485760",
        "Maximum total size of a follower's fetch.",
    ),
    not_negative(
        "replica.fetch.backoff.ms",
        "1000",
        "Delay before a follower retries a failed fetch.",
    ),
    positive("replica.socket.timeout.ms", "30000", "Timeout for a follower's request to a leader."),
    setting(
        FOLLOWER_RATE,
        Kind::LONG_NOT_NEGATIVE,
        None,
        "Maximum bytes per second fetched for throttled replicas that are out of sync.",
    ),
    setting(
        LEADER_RATE,
        Kind::LONG_NOT_NEGATIVE,
        None,
        "Maximum bytes per second sent to throttled replicas that are out of sync.",
    ),
    setting(
        "replica.lag.time.max.ms",
        Kind::LONG_POSITIVE,
        Some("30000"),
        "Time after which a lagging follower is removed from the in-sync replicas.",
    ),
    setting(
        SELECTOR,
        Kind::Text,
        None,
        "Set to `org.apache.kafka.common.replica.RackAwareReplicaSelector` to let consumers read \
         from a replica in their own rack.",
    ),
    positive("request.timeout.ms", "30000", "Timeout for transaction requests to other brokers."),
    positive(
        "offsets.commit.timeout.ms",
        "5000",
        "How long a group coordinator waits for a write to be replicated.",
    ),
    setting(
        "default.replication.factor",
        REPLICATION_FACTOR,
        Some("1"),
        "Replication factor of automatically created topics. You can also set it on the \
         controllers instead of the brokers.",
    ),
    positive(
        "min.insync.replicas",
        "1",
        "Default minimum number of in-sync replicas. If the cluster uses eligible leader replicas \
         (KIP-966), the cluster-wide value applies instead.",
    ),
    setting(
        "offsets.topic.replication.factor",
        REPLICATION_FACTOR,
        Some("3"),
        "Replication factor of `__consumer_offsets`. The topic is not created until this many \
         brokers are running.",
    ),
    setting(
        "transaction.state.log.replication.factor",
        REPLICATION_FACTOR,
        Some("3"),
        "Replication factor of `__transaction_state`.",
    ),
    positive(
        "transaction.state.log.min.isr",
        "2",
        "Minimum number of in-sync replicas for `__transaction_state`.",
    ),
    setting(
        "share.coordinator.state.topic.replication.factor",
        REPLICATION_FACTOR,
        Some("3"),
        "Replication factor of `__share_group_state`.",
    ),
    setting(
        "share.coordinator.state.topic.min.isr",
        REPLICATION_FACTOR,
        Some("2"),
        "Minimum number of in-sync replicas for `__share_group_state`.",
    ),
];
