//! The settings of tiered storage.

use super::server_settings::of;
use super::table::{LOCAL_RETENTION, Setting};
use super::value::Kind;

pub(super) const LOCATION: &str = "uringlog.remote";
pub(super) const INTERVAL: &str = "remote.log.manager.task.interval.ms";
pub(super) const UPLOAD_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
pub(super) const DELETE_DELAY: &str = "uringlog.remote.delete.delay.ms";
pub(super) const MEMORY: &str = "uringlog.remote.memory.bytes.max";

/// Stores close the connection of an upload that is much slower.
const UPLOAD_BYTES_PER_SECOND_MIN: i64 = 100_000;
/// One upload and one reader need this much.
pub(super) const MEMORY_BYTES_MIN: i64 = 8 << 20;

pub(super) const REMOTE: &[Setting] = &[
    of(
        LOCATION,
        Kind::Text,
        None,
        "The bucket for tiered topics, as `s3://BUCKET/PREFIX`. Same as `--remote`.",
    ),
    of(
        "log.local.retention.ms",
        LOCAL_RETENTION,
        Some("-2"),
        "Default for a topic's `local.retention.ms`.",
    ),
    of(
        "log.local.retention.bytes",
        LOCAL_RETENTION,
        Some("-2"),
        "Default for a topic's `local.retention.bytes`.",
    ),
    of(
        INTERVAL,
        Kind::LONG_POSITIVE,
        Some("1000"),
        "Interval between checks for segments to upload, or to remove from the disk.",
    ),
    of(
        UPLOAD_RATE,
        Kind::Long(UPLOAD_BYTES_PER_SECOND_MIN, i64::MAX),
        Some("9223372036854775807"),
        "Rate limit for all uploads of this broker together.",
    ),
    of(
        DELETE_DELAY,
        Kind::LONG_NOT_NEGATIVE,
        Some("86400000"),
        "Time for which objects stay in the bucket after their records were deleted.",
    ),
    of(
        MEMORY,
        Kind::Long(MEMORY_BYTES_MIN, i64::MAX),
        Some("134217728"),
        "Memory for uploads and for reads from the bucket. The memory budget lowers the default.",
    ),
];
