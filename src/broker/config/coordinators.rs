//! The checked settings of the group, transaction and share coordinators.

use super::{SettingFault, Values, share_settings};
use crate::config::value::items;
use crate::coordinator::group::GroupSettings;
use crate::coordinator::group::settings::{Assignor, ConsumerSettings};
use crate::coordinator::share::ShareSettings;
use crate::units::usize_of;

const MINUTE_MS: i64 = 60_000;

/// The settings of an internal topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InternalTopicConfig {
    /// The number of partitions that the topic is created with.
    pub partitions: u32,
    /// `segment.bytes` of the topic.
    pub segment_bytes: u32,
}

/// The settings of groups and transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoordinatorConfig {
    /// `__consumer_offsets`.
    pub offsets_topic: InternalTopicConfig,
    /// `__transaction_state`.
    pub transaction_topic: InternalTopicConfig,
    /// `__share_group_state`.
    pub share_topic: InternalTopicConfig,
    /// The settings of share groups and the share coordinator.
    pub shares: ShareSettings,
    /// The settings of consumer groups.
    pub groups: GroupSettings,
    /// The settings of transactions.
    pub transactions: TransactionConfig,
}

/// The settings of transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionConfig {
    /// The longest timeout that a producer may ask for.
    pub timeout_ms_max: i32,
    /// The time after which an unused transactional id expires.
    pub id_expiration_ms: u64,
    /// The interval between checks for transactions that have timed out.
    pub abort_interval_ms: u64,
    /// The interval between checks for expired transactional ids.
    pub expiration_interval_ms: u64,
    /// The longest time that a batch waits for the end of its producer's previous transaction.
    pub add_wait_ms_max: u64,
    /// The interval between two attempts during that wait.
    pub add_again_after_ms: u64,
}

impl CoordinatorConfig {
    pub(super) fn from_values(values: &Values<'_>) -> CoordinatorConfig {
        CoordinatorConfig {
            offsets_topic: InternalTopicConfig {
                partitions: values.count("offsets.topic.num.partitions"),
                segment_bytes: values.count("offsets.topic.segment.bytes"),
            },
            transaction_topic: InternalTopicConfig {
                partitions: values.count("transaction.state.log.num.partitions"),
                segment_bytes: values.count("transaction.state.log.segment.bytes"),
            },
            share_topic: InternalTopicConfig {
                partitions: values.count("share.coordinator.state.topic.num.partitions"),
                segment_bytes: values.count("share.coordinator.state.topic.segment.bytes"),
            },
            shares: share_settings::read(values),
            groups: group_settings(values),
            transactions: TransactionConfig::from_values(values),
        }
    }

    /// The settings of the consumer protocol that contradict each other, by the rules of Kafka's
    /// `GroupCoordinatorConfig`.
    pub(super) fn contradictions(&self) -> Vec<SettingFault> {
        let consumer = &self.groups.consumer;
        let bounded_settings = [
            ("session.timeout.ms", consumer.session_timeout_ms, consumer.session_timeout_bounds),
            (
                "heartbeat.interval.ms",
                consumer.heartbeat_interval_ms,
                consumer.heartbeat_interval_bounds,
            ),
            (
                "assignment.interval.ms",
                consumer.assignment_interval_ms,
                consumer.assignment_interval_bounds,
            ),
        ];
        let too_small = |name: &str, lower_name: &str| SettingFault {
            name: name.to_owned(),
            text: format!("{name} must be greater than or equal to {lower_name}"),
        };

        let mut faults = Vec::new();
        for (suffix, value, (min, max)) in bounded_settings {
            let name = format!("group.consumer.{suffix}");
            let min_name = format!("group.consumer.min.{suffix}");
            let max_name = format!("group.consumer.max.{suffix}");
            if max < min {
                faults.push(too_small(&max_name, &min_name));
            }
            if value < min {
                faults.push(too_small(&name, &min_name));
            }
            if max < value {
                faults.push(too_small(&max_name, &name));
            }
        }

        if consumer.session_timeout_ms <= consumer.heartbeat_interval_ms {
            let name = "group.consumer.heartbeat.interval.ms";
            let text = format!("{name} must be less than group.consumer.session.timeout.ms");
            faults.push(SettingFault { name: name.to_owned(), text });
        }
        faults
    }
}

impl TransactionConfig {
    fn from_values(values: &Values<'_>) -> TransactionConfig {
        let ms = |name| u64::from(values.count(name));
        TransactionConfig {
            timeout_ms_max: values.int("transaction.max.timeout.ms"),
            id_expiration_ms: ms("transactional.id.expiration.ms"),
            abort_interval_ms: ms("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            expiration_interval_ms: ms(
                "transaction.remove.expired.transaction.cleanup.interval.ms",
            ),
            add_wait_ms_max: ms("add.partitions.to.txn.retry.backoff.max.ms"),
            add_again_after_ms: ms("add.partitions.to.txn.retry.backoff.ms"),
        }
    }
}

fn group_settings(values: &Values<'_>) -> GroupSettings {
    let count = |name| usize_of(u64::from(values.count(name)));
    GroupSettings {
        session_timeout_min_ms: values.int("group.min.session.timeout.ms"),
        session_timeout_max_ms: values.int("group.max.session.timeout.ms"),
        initial_delay_ms: values.int("group.initial.rebalance.delay.ms"),
        members_max: count("group.max.size"),
        groups_max: count("uringlog.groups.max"),
        offsets_max: count("uringlog.group.offsets.max"),
        metadata_max: values.int("offset.metadata.max.bytes"),
        retention_ms: values.number("offsets.retention.minutes").saturating_mul(MINUTE_MS),
        retention_check_ms: values.number("offsets.retention.check.interval.ms"),
        consumer: consumer_settings(values),
        write_bytes_max: usize_of(values.unsigned("message.max.bytes")),
    }
}

fn consumer_settings(values: &Values<'_>) -> ConsumerSettings {
    let policy = values.text("group.consumer.migration.policy");
    let mut assignors: Vec<Assignor> = items(values.text("group.consumer.assignors"))
        .map(|name| Assignor::named(name).expect("the value was checked"))
        .collect();
    if assignors.is_empty() {
        // Groups need an assignor, so an empty list counts as the default.
        assignors = vec![Assignor::Uniform, Assignor::Range];
    }
    let bounds = |name: &str| {
        let bound = |which: &str| values.int(&format!("group.consumer.{which}.{name}"));
        (bound("min"), bound("max"))
    };
    ConsumerSettings {
        session_timeout_ms: values.int("group.consumer.session.timeout.ms"),
        session_timeout_bounds: bounds("session.timeout.ms"),
        heartbeat_interval_ms: values.int("group.consumer.heartbeat.interval.ms"),
        heartbeat_interval_bounds: bounds("heartbeat.interval.ms"),
        members_max: usize_of(u64::from(values.count("group.consumer.max.size"))),
        assignors,
        assignment_interval_ms: values.int("group.consumer.assignment.interval.ms"),
        assignment_interval_bounds: bounds("assignment.interval.ms"),
        regex_refresh_ms: values.int("group.consumer.regex.refresh.interval.ms"),
        can_upgrade: matches!(policy, "bidirectional" | "upgrade"),
        can_downgrade: matches!(policy, "bidirectional" | "downgrade"),
    }
}
