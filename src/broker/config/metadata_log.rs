//! The settings of the metadata log and its snapshots.

use super::Values;
use super::server_settings::setting;
use super::table::Setting;
use super::value::Kind;
use crate::units::ByteCount;

const SNAPSHOT_BYTES: &str = "metadata.log.max.record.bytes.between.snapshots";
const SNAPSHOT_INTERVAL: &str = "metadata.log.max.snapshot.interval.ms";
const RETENTION_BYTES: &str = "metadata.max.retention.bytes";
const RETENTION_MS: &str = "metadata.max.retention.ms";

/// Kafka's defaults. One of them applies if only the other retention setting is given.
const KAFKA_RETENTION_BYTES: i64 = 100 << 20;
const KAFKA_RETENTION_MS: i64 = 604_800_000;

/// The settings, in the order of the documentation.
pub const METADATA_LOG: &[Setting] = &[
    setting(
        SNAPSHOT_BYTES,
        Kind::LONG_POSITIVE,
        None,
        "Volume of metadata changes that triggers a snapshot. On a standalone broker, the default \
         is the previous snapshot's size or 256 KiB, whichever is larger.",
    ),
    setting(
        SNAPSHOT_INTERVAL,
        Kind::LONG_NOT_NEGATIVE,
        Some("3600000"),
        "Maximum time between a metadata change and the next snapshot. `0` means no limit.",
    ),
    setting(
        "metadata.log.segment.bytes",
        Kind::INT_POSITIVE,
        Some("1073741824"),
        "Maximum size of a metadata segment. Values below 8 MiB are raised to 8 MiB.",
    ),
    setting(
        "metadata.log.segment.ms",
        Kind::LONG_POSITIVE,
        Some("604800000"),
        "Age at which a metadata segment is rolled.",
    ),
    setting(
        RETENTION_BYTES,
        Kind::LONG,
        None,
        "Amount of old metadata to keep after a snapshot. `-1` means no limit. If you set only \
         `metadata.max.retention.ms`, this setting defaults to 100 MiB.",
    ),
    setting(
        RETENTION_MS,
        Kind::LONG,
        None,
        "How long to keep old metadata after a snapshot. `-1` means no limit. If you set only \
         `metadata.max.retention.bytes`, this setting defaults to 7 days. If you set neither, old \
         metadata is deleted at once.",
    ),
];

/// The settings for snapshots, segments and retention of the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MetadataLogConfig {
    /// `metadata.log.max.record.bytes.between.snapshots`, when given.
    pub snapshot_bytes: Option<ByteCount>,
    /// `metadata.log.max.snapshot.interval.ms`, unless it is 0.
    pub snapshot_interval_ms: Option<u64>,
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: ByteCount,
    /// `metadata.log.segment.ms`.
    pub segment_ms: u64,
    /// `metadata.max.retention.bytes`; `None` has no limit.
    pub retention_bytes: Option<ByteCount>,
    /// `metadata.max.retention.ms`; `None` has no limit.
    pub retention_ms: Option<u64>,
}

impl MetadataLogConfig {
    pub(super) fn from_values(values: &Values<'_>) -> MetadataLogConfig {
        let (bytes, ms) = match (values.parsed(RETENTION_BYTES), values.parsed(RETENTION_MS)) {
            // If neither is given, no old metadata is kept.
            (None, None) => (0, -1),
            (bytes, ms) => {
                (bytes.unwrap_or(KAFKA_RETENTION_BYTES), ms.unwrap_or(KAFKA_RETENTION_MS))
            }
        };
        MetadataLogConfig {
            snapshot_bytes: values.parsed(SNAPSHOT_BYTES).map(ByteCount),
            snapshot_interval_ms: values
                .parsed(SNAPSHOT_INTERVAL)
                .filter(|&interval| interval != 0),
            segment_bytes: values.bytes("metadata.log.segment.bytes"),
            segment_ms: values.unsigned("metadata.log.segment.ms"),
            retention_bytes: u64::try_from(bytes).ok().map(ByteCount),
            retention_ms: u64::try_from(ms).ok(),
        }
    }
}
