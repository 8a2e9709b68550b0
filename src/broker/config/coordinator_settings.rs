//! The settings of groups and transactions.

use super::server_settings::setting;
use super::table::{ONE, SEGMENT_BYTES, Setting};
use super::value::Kind;

/// The settings of groups and transactions, in the order of the documentation.
pub const COORDINATORS: &[Setting] = &[
    setting(
        "offsets.topic.num.partitions",
        Kind::Int(1, 10_000),
        Some("50"),
        "Number of partitions in `__consumer_offsets`. Do not change it once the topic exists.",
    ),
    setting(
        "offsets.topic.segment.bytes",
        SEGMENT_BYTES,
        Some("104857600"),
        "Segment size of `__consumer_offsets`.",
    ),
    setting(
        "offsets.topic.replication.factor",
        ONE,
        Some("1"),
        "Replication factor of `__consumer_offsets`.",
    ),
    setting(
        "offset.metadata.max.bytes",
        Kind::INT,
        Some("4096"),
        "Maximum length of a committed offset's metadata, in UTF-16 code units.",
    ),
    setting(
        "offsets.retention.minutes",
        Kind::INT_POSITIVE,
        Some("10080"),
        "How long offsets are kept after their group becomes empty or unsubscribes from the \
         topic. With `group.protocol=consumer`, the time runs from the last commit, as in Kafka.",
    ),
    setting(
        "offsets.retention.check.interval.ms",
        Kind::LONG_POSITIVE,
        Some("600000"),
        "Interval between checks for expired offsets.",
    ),
    setting(
        "group.min.session.timeout.ms",
        Kind::INT,
        Some("6000"),
        "Minimum session timeout in a classic group.",
    ),
    setting(
        "group.max.session.timeout.ms",
        Kind::INT,
        Some("1800000"),
        "Maximum session timeout in a classic group.",
    ),
    setting(
        "group.initial.rebalance.delay.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("3000"),
        "How long a new or empty group waits for more members before rebalancing.",
    ),
    setting(
        "group.max.size",
        Kind::INT_POSITIVE,
        Some("10000"),
        "Maximum number of members in a classic group.",
    ),
    setting(
        "group.consumer.session.timeout.ms",
        Kind::INT_POSITIVE,
        Some("45000"),
        "Session timeout in groups that use the consumer protocol (KIP-848).",
    ),
    setting(
        "group.consumer.min.session.timeout.ms",
        Kind::INT_POSITIVE,
        Some("45000"),
        "Minimum session timeout with the consumer protocol.",
    ),
    setting(
        "group.consumer.max.session.timeout.ms",
        Kind::INT_POSITIVE,
        Some("60000"),
        "Maximum session timeout with the consumer protocol.",
    ),
    setting(
        "group.consumer.heartbeat.interval.ms",
        Kind::INT_POSITIVE,
        Some("5000"),
        "Heartbeat interval with the consumer protocol.",
    ),
    setting(
        "group.consumer.min.heartbeat.interval.ms",
        Kind::INT_POSITIVE,
        Some("5000"),
        "Minimum heartbeat interval with the consumer protocol.",
    ),
    setting(
        "group.consumer.max.heartbeat.interval.ms",
        Kind::INT_POSITIVE,
        Some("15000"),
        "Maximum heartbeat interval with the consumer protocol.",
    ),
    setting(
        "group.consumer.max.size",
        Kind::INT_POSITIVE,
        Some("10000"),
        "Maximum group size with the consumer protocol.",
    ),
    setting(
        "group.consumer.assignors",
        Kind::AnyOf(&["uniform", "range"]),
        Some("uniform,range"),
        "Available partition assignors. The first is the default.",
    ),
    setting(
        "group.consumer.migration.policy",
        Kind::OneOf(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        Some("bidirectional"),
        "Allows a running group to switch to the consumer protocol (`upgrade`), to the classic \
         protocol (`downgrade`), or both.",
    ),
    setting(
        "group.consumer.assignment.interval.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("1000"),
        "Minimum interval between partition assignments with the consumer protocol.",
    ),
    setting(
        "group.consumer.min.assignment.interval.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("0"),
        "Lower bound for the assignment interval.",
    ),
    setting(
        "group.consumer.max.assignment.interval.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("15000"),
        "Upper bound for the assignment interval.",
    ),
    setting(
        "group.consumer.regex.refresh.interval.ms",
        Kind::INT_POSITIVE,
        Some("600000"),
        "Interval between refreshes of regular expression subscriptions.",
    ),
    setting(
        "uringlog.groups.max",
        Kind::INT_POSITIVE,
        Some("100000"),
        "Maximum number of groups per partition of `__consumer_offsets`. A memory budget can \
         lower the default.",
    ),
    setting(
        "uringlog.group.offsets.max",
        Kind::INT_POSITIVE,
        Some("100000"),
        "Maximum number of committed offsets per group.",
    ),
    setting(
        "transaction.state.log.num.partitions",
        Kind::Int(1, 10_000),
        Some("50"),
        "Number of partitions in `__transaction_state`. Do not change it once the topic exists.",
    ),
    setting(
        "transaction.state.log.segment.bytes",
        SEGMENT_BYTES,
        Some("104857600"),
        "Segment size of `__transaction_state`.",
    ),
    setting(
        "transaction.state.log.replication.factor",
        ONE,
        Some("1"),
        "Replication factor of `__transaction_state`.",
    ),
    setting(
        "transaction.state.log.min.isr",
        ONE,
        Some("1"),
        "Minimum number of in-sync replicas for `__transaction_state`.",
    ),
    setting(
        "transaction.max.timeout.ms",
        Kind::INT_POSITIVE,
        Some("900000"),
        "Maximum transaction timeout that a producer may request.",
    ),
    setting(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        Kind::INT_POSITIVE,
        Some("10000"),
        "Interval between checks for timed-out transactions.",
    ),
    setting(
        "transactional.id.expiration.ms",
        Kind::INT_POSITIVE,
        Some("604800000"),
        "Time after which an unused transactional id expires.",
    ),
    setting(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Kind::INT_POSITIVE,
        Some("3600000"),
        "Interval between checks for expired transactional ids.",
    ),
    setting(
        "transaction.partition.verification.enable",
        Kind::Boolean,
        Some("true"),
        "Prevents hanging transactions by checking that each transactional batch from an older \
         client belongs to an open transaction.",
    ),
    setting(
        "add.partitions.to.txn.retry.backoff.max.ms",
        Kind::INT_NOT_NEGATIVE,
        Some("100"),
        "How long a Produce request may wait for the producer's previous transaction to finish.",
    ),
    setting(
        "add.partitions.to.txn.retry.backoff.ms",
        Kind::INT_POSITIVE,
        Some("20"),
        "Interval between checks of whether a producer's previous transaction has finished.",
    ),
];
