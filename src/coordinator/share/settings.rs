//! The settings of share groups.

/// The settings that apply to one group: its own within the broker's bounds, or else the broker's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareGroupConfig {
    /// `share.record.lock.duration.ms`.
    pub lock_duration_ms: i32,
    /// `share.delivery.count.limit`.
    pub delivery_count_max: i16,
    /// `share.partition.max.record.locks`: the span from the start offset that is handed out.
    pub locks_max: u32,
    /// `share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `share.auto.offset.reset`.
    pub reset: OffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether the group names a dead-letter topic, which this broker cannot write.
    pub has_dead_letters: bool,
}

/// The place at which a share-partition without a start offset begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    /// The log start.
    Earliest,
    /// The high watermark.
    Latest,
    /// The first record that is at most so many milliseconds old.
    ByDuration(i64),
}

impl Default for ShareGroupConfig {
    fn default() -> ShareGroupConfig {
        ShareGroupConfig {
            lock_duration_ms: 30_000,
            delivery_count_max: 5,
            locks_max: 2000,
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5000,
            reset: OffsetReset::Latest,
            is_committed: false,
            may_renew: true,
            has_dead_letters: false,
        }
    }
}
