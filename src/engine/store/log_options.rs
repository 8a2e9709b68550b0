//! The options of a log, and their form as Kafka's topic configs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::Error;
use crate::format::batch::Codec;
use crate::log::{CleanupPolicy, Durability, LogConfig};
use crate::units::ByteCount;

/// The largest value of a numeric config, which Kafka parses as a signed `long`.
const LONG_MAX: u64 = i64::MAX.unsigned_abs();
const SEGMENT_BYTES: RangeInclusive<u64> = (1 << 20)..=((1 << 31) - 1);
const BATCH_BYTES: RangeInclusive<u64> = (1 << 10)..=(128 << 20);

/// The value of `compression.type` for each codec.
const CODECS: [(Codec, &str); 5] = [
    (Codec::None, "producer"),
    (Codec::Gzip, "gzip"),
    (Codec::Snappy, "snappy"),
    (Codec::Lz4, "lz4"),
    (Codec::Zstd, "zstd"),
];

/// The options for a log's retention, segments and writes. They are stored with the log.
///
/// By default every append is durable and nothing is ever deleted. Retention and compaction work on
/// whole segments, so a record may stay until its segment is full or old.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct LogOptions {
    retention_ms: Option<u64>,
    retention_bytes: Option<u64>,
    pub(super) is_compacted: bool,
    segment_bytes: u64,
    segment_ms: u64,
    batch_bytes_max: u64,
    codec: Codec,
    durability: Durability,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        let kafka = LogConfig::defaults(Durability::Device);
        LogOptions {
            retention_ms: None,
            retention_bytes: None,
            is_compacted: false,
            segment_bytes: kafka.segment_bytes.0,
            segment_ms: kafka.segment_ms,
            batch_bytes_max: kafka.batch_bytes_max.0,
            codec: Codec::None,
            durability: Durability::Device,
        }
    }
}

impl LogOptions {
    /// The defaults.
    pub fn new() -> LogOptions {
        LogOptions::default()
    }

    /// Deletes a segment when its newest record is older than this. `None` has no limit.
    pub fn retention(self, age: impl Into<Option<Duration>>) -> LogOptions {
        LogOptions { retention_ms: age.into().map(millis), ..self }
    }

    /// Deletes the oldest segment as long as the other segments together have at least this many
    /// bytes. `None` has no limit.
    pub fn retention_bytes(self, bytes: impl Into<Option<u64>>) -> LogOptions {
        let retention_bytes = bytes.into().map(|limit| limit.min(LONG_MAX));
        LogOptions { retention_bytes, ..self }
    }

    /// Deletes records whose key has a newer record, and tombstones after a day. New records then
    /// need a key, and **earlier records without a key are deleted**.
    pub fn compact(self, is_compacted: bool) -> LogOptions {
        LogOptions { is_compacted, ..self }
    }

    /// Starts a new segment at this size: at least 1 MiB, below 2 GiB, and 1 GiB by default.
    pub fn segment_bytes(self, segment_bytes: u64) -> LogOptions {
        LogOptions { segment_bytes, ..self }
    }

    /// Starts a new segment for a record that is this much newer than the segment's first. The
    /// default is 7 days.
    pub fn segment_age(self, age: Duration) -> LogOptions {
        LogOptions { segment_ms: millis(age), ..self }
    }

    /// Limits the uncompressed size of one append: 1 KiB to 128 MiB, and about 1 MiB by default.
    pub fn max_batch_bytes(self, batch_bytes_max: u64) -> LogOptions {
        LogOptions { batch_bytes_max, ..self }
    }

    /// Compresses the records that are appended from now on.
    pub fn compression(self, codec: Codec) -> LogOptions {
        LogOptions { codec, ..self }
    }

    /// With [`Durability::PageCache`] an append returns before it is synced. Its records then
    /// survive a crash of the process, but not always a power cut.
    pub fn durability(self, durability: Durability) -> LogOptions {
        LogOptions { durability, ..self }
    }

    /// The size limit of one batch, which must also fit a segment.
    pub(super) fn batch_limit(&self) -> u64 {
        self.batch_bytes_max.min(self.segment_bytes)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        check_range("segment_bytes", self.segment_bytes, SEGMENT_BYTES)?;
        check_range("max_batch_bytes", self.batch_bytes_max, BATCH_BYTES)?;
        check_range("segment_age in ms", self.segment_ms, 1..=LONG_MAX)
    }

    pub(super) fn to_log_config(&self) -> LogConfig {
        LogConfig {
            retention_ms: self.retention_ms,
            retention_bytes: self.retention_bytes.map(ByteCount),
            cleanup_policy: CleanupPolicy {
                delete: self.has_delete_policy(),
                compact: self.is_compacted,
            },
            segment_bytes: ByteCount(self.segment_bytes),
            segment_ms: self.segment_ms,
            batch_bytes_max: ByteCount(self.batch_bytes_max),
            compression: if self.codec == Codec::None { None } else { Some(self.codec) },
            // Readers pin their files, so a deletion need not wait for them.
            file_delete_delay_ms: 0,
            // The program sets its own timestamps, so there is no client's clock to guard against.
            timestamp_after_max_ms: u64::MAX,
            ..LogConfig::defaults(self.durability)
        }
    }

    /// Lists every option explicitly, so that a server that takes the store over applies none of
    /// its own defaults.
    pub(super) fn to_topic_configs(&self) -> BTreeMap<String, String> {
        let policy = match (self.is_compacted, self.has_delete_policy()) {
            (false, _) => "delete",
            (true, false) => "compact",
            (true, true) => "compact,delete",
        };
        let flush_messages = LogConfig::defaults(self.durability).flush_messages.min(LONG_MAX);
        let configs = [
            ("cleanup.policy", policy.to_owned()),
            ("compression.type", codec_name(self.codec).to_owned()),
            ("flush.messages", flush_messages.to_string()),
            ("max.message.bytes", self.batch_bytes_max.to_string()),
            ("retention.bytes", format_limit(self.retention_bytes)),
            ("retention.ms", format_limit(self.retention_ms)),
            ("segment.bytes", self.segment_bytes.to_string()),
            ("segment.ms", self.segment_ms.to_string()),
        ];
        configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Parses stored configs. Returns `None` unless [`LogOptions::to_topic_configs`] could have
    /// written them.
    pub(super) fn from_topic_configs(configs: &BTreeMap<String, String>) -> Option<LogOptions> {
        let number = |name: &str| configs.get(name)?.parse::<u64>().ok();
        let options = LogOptions {
            // The value -1, for no limit, does not parse and so becomes `None`.
            retention_ms: number("retention.ms"),
            retention_bytes: number("retention.bytes"),
            is_compacted: configs.get("cleanup.policy")?.starts_with("compact"),
            segment_bytes: number("segment.bytes")?,
            segment_ms: number("segment.ms")?,
            batch_bytes_max: number("max.message.bytes")?,
            codec: parse_codec(configs.get("compression.type")?)?,
            durability: match number("flush.messages")? {
                1 => Durability::Device,
                _ => Durability::PageCache,
            },
        };

        options.check().ok()?;
        let round_trips = options.to_topic_configs() == *configs;
        round_trips.then_some(options)
    }

    /// Whether the cleanup policy includes `delete`. A log needs some policy, so one that is not
    /// compacted always has `delete`, which deletes nothing without a retention limit.
    fn has_delete_policy(&self) -> bool {
        !self.is_compacted || self.retention_ms.is_some() || self.retention_bytes.is_some()
    }
}

fn codec_name(codec: Codec) -> &'static str {
    let (_, name) =
        CODECS.into_iter().find(|&(listed, _)| listed == codec).expect("all codecs are listed");
    name
}

fn parse_codec(name: &str) -> Option<Codec> {
    let (codec, _) = CODECS.into_iter().find(|&(_, listed)| listed == name)?;
    Some(codec)
}

/// Kafka writes "no limit" as -1.
fn format_limit(limit: Option<u64>) -> String {
    match limit {
        Some(limit) => limit.to_string(),
        None => "-1".to_owned(),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).min(LONG_MAX)
}

fn check_range(name: &str, value: u64, range: RangeInclusive<u64>) -> Result<(), Error> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(Error::InvalidOption(format!("{name} is {value}, and must be {min} to {max}")))
}
