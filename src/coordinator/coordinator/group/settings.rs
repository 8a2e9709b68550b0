//! The settings of group coordinators.

use std::sync::Arc;

pub use crate::coordinator::group::assignor::Assignor;
use crate::coordinator::group::share::ShareLimits;
use crate::coordinator::group::topics::Topics;
use crate::coordinator::{BatchSize, Record};

/// The settings of one group coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSettings {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_delay_ms: i32,
    /// `group.max.size`, which limits the members of a classic group. It also limits, separately,
    /// the member ids that the group has given out to clients which have not joined with them yet.
    pub members_max: usize,
    /// The largest number of groups in one partition of `__consumer_offsets`.
    pub groups_max: usize,
    /// The largest number of offsets that one group may have.
    pub offsets_max: usize,
    /// `offset.metadata.max.bytes`, in UTF-16 units.
    pub metadata_max: i32,
    /// `offsets.retention.minutes` in milliseconds.
    pub retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_ms: i64,
    /// The settings of the consumer protocol.
    pub consumer: ConsumerSettings,
    /// The size of the largest batch that may be written. The topic's `max.message.bytes` replaces
    /// this value as soon as the partition exists.
    pub write_bytes_max: usize,
}

impl GroupSettings {
    /// Whether a batch with only this record is small enough to be written.
    pub fn fits(&self, record: &Record) -> bool {
        BatchSize::default().with(record) <= self.write_bytes_max
    }
}

/// The minimum and the maximum of a setting. The minimum is never above the maximum.
pub type Bounds = (i32, i32);

/// The settings of groups with the consumer protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerSettings {
    /// `group.consumer.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// The bounds of a session timeout that is set for a single group.
    pub session_timeout_bounds: Bounds,
    /// `group.consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// The bounds of a heartbeat interval that is set for a single group.
    pub heartbeat_interval_bounds: Bounds,
    /// `group.consumer.max.size`.
    pub members_max: usize,
    /// `group.consumer.assignors`. The list is never empty, and its first entry is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// The bounds of an assignment interval that is set for a single group.
    pub assignment_interval_bounds: Bounds,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_ms: i32,
    /// Whether a classic group is converted when a member with the consumer protocol joins.
    pub can_upgrade: bool,
    /// Whether a group becomes a classic one when its last member with the consumer protocol
    /// leaves.
    pub can_downgrade: bool,
}

/// The group config that overrides `group.consumer.session.timeout.ms` for one group.
pub const OWN_SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// The group config that overrides `group.consumer.heartbeat.interval.ms` for one group.
pub const OWN_HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
/// The group config that overrides `group.consumer.assignment.interval.ms` for one group.
pub const OWN_ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";

/// Everything that a group coordinator is given from outside.
#[derive(Clone, Debug)]
pub struct GroupContext {
    /// The settings.
    pub settings: GroupSettings,
    /// The existing topics, and the configs of single groups.
    pub topics: Arc<dyn Topics>,
    /// The limits of share groups.
    pub share_limits: ShareLimits,
    /// Whether the ids of streams groups, which this broker does not serve, stay reserved.
    pub keeps_unserved: bool,
    /// The server's own group. Neither the memory nor the limits on groups, offsets and metadata
    /// refuse its commits, because other groups could use them up. The number of partitions bounds
    /// its size.
    pub unlimited_group: Option<&'static str>,
}

/// The time in which a new member of a classic group has to complete its first join, whatever its
/// session timeout (Kafka's `CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`).
pub const NEW_MEMBER_TIMEOUT_MS: i64 = 5 * 60 * 1000;

#[cfg(test)]
impl GroupSettings {
    /// Kafka's defaults, with small limits.
    pub(crate) fn for_tests() -> GroupSettings {
        GroupSettings {
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            initial_delay_ms: 3_000,
            members_max: 5,
            groups_max: 20,
            offsets_max: 50,
            metadata_max: 4096,
            retention_ms: 7 * 86_400_000,
            retention_check_ms: 600_000,
            consumer: ConsumerSettings {
                session_timeout_ms: 45_000,
                session_timeout_bounds: (45_000, 60_000),
                heartbeat_interval_ms: 5_000,
                heartbeat_interval_bounds: (5_000, 15_000),
                members_max: 6,
                assignors: vec![Assignor::Uniform, Assignor::Range],
                assignment_interval_ms: 0,
                assignment_interval_bounds: (0, 15_000),
                regex_refresh_ms: 600_000,
                can_upgrade: true,
                can_downgrade: true,
            },
            write_bytes_max: 1 << 20,
        }
    }
}
