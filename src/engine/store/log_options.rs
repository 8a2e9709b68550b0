//! The options of a log, and their form as Kafka's topic configs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::Error;
use crate::format::batch::Codec;
use crate::format::store_files::StoredConfig;
use crate::log::{CleanupPolicy, Durability, LogConfig};
use crate::units::ByteCount;

/// The largest value of a numeric config, which Kafka parses as a signed `long`.
const LONG_MAX: u64 = i64::MAX.unsigned_abs();
const SEGMENT_BYTES: RangeInclusive<u64> = (1 << 20)..=((1 << 31) - 1);
const BATCH_BYTES: RangeInclusive<u64> = (1 << 10)..=(128 << 20);
/// Segments have this size and age unless they are set or derived.
const SEGMENT_BYTES_DEFAULT: u64 = 1 << 30;
const SEGMENT_MS_DEFAULT: u64 = 7 * 86_400_000;
/// A derived segment is this part of the log's limit, which the log exceeds by about one segment.
const SEGMENTS_PER_LIMIT: u64 = 4;
const DERIVED_MS_MIN: u64 = 1_000;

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
    pub(super) bytes_max: Option<u64>,
    pub(super) is_truncatable: bool,
    segment_bytes: Option<u64>,
    segment_ms: Option<u64>,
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
            bytes_max: None,
            is_truncatable: false,
            segment_bytes: None,
            segment_ms: None,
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
    ///
    /// Age is measured from the records' timestamps. A record that is dated in the future keeps its
    /// segment and all later ones from expiring by age, and the store warns of that once.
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
    ///
    /// Compaction runs in the background and leaves the newest segment alone. A key may therefore
    /// have several records, of which the last counts. Compaction leaves gaps in the offsets. A
    /// damaged log is not compacted until `uringlog repair` has run.
    pub fn compact(self, is_compacted: bool) -> LogOptions {
        LogOptions { is_compacted, ..self }
    }

    /// Refuses appends with [`Error::Full`] that would take the log's [size](crate::Log::size)
    /// beyond this. An empty log accepts any valid append. `None` has no limit.
    ///
    /// In a compacted log, an append at the bound waits for a compaction of the whole log, and
    /// fails only if the live records leave no room. Tombstones count as live for their day. Keep
    /// the bound at twice the live records or more. Otherwise appends wait often, and even a
    /// tombstone can be refused.
    pub fn max_bytes(self, bytes: impl Into<Option<u64>>) -> LogOptions {
        LogOptions { bytes_max: bytes.into(), ..self }
    }

    /// Allows [`truncate`](crate::Log::truncate) and [`restart_at`](crate::Log::restart_at). Each
    /// append is then a batch of its own, which costs 61 bytes. This option is fixed when the log
    /// is created, and excludes compaction.
    pub fn truncatable(self, is_truncatable: bool) -> LogOptions {
        LogOptions { is_truncatable, ..self }
    }

    /// Starts a new segment at this size: at least 1 MiB, and below 2 GiB. The default is a quarter
    /// of `retention_bytes` or `max_bytes`, whichever is lower, but at least `max_batch_bytes` and
    /// at most 1 GiB.
    ///
    /// While the disk has no room for two such segments, a log starts a new segment at a fifth of
    /// the log's size, and at least at 1 MiB. A large segment from before that time stays until all
    /// its records are deleted.
    pub fn segment_bytes(self, segment_bytes: u64) -> LogOptions {
        LogOptions { segment_bytes: Some(segment_bytes), ..self }
    }

    /// Starts a new segment for a record that is this much newer than the segment's first. The
    /// default is a quarter of the `retention`, from one second to 7 days.
    pub fn segment_age(self, age: Duration) -> LogOptions {
        LogOptions { segment_ms: Some(millis(age)), ..self }
    }

    /// Limits the uncompressed size of one append, including about 75 bytes of framing. The limit
    /// is 1 KiB to 128 MiB, and 1,048,588 bytes by default. An append must also fit a segment.
    pub fn max_batch_bytes(self, batch_bytes_max: u64) -> LogOptions {
        LogOptions { batch_bytes_max, ..self }
    }

    /// Compresses the records that are appended from now on. Reads decompress them. The default is
    /// no compression.
    pub fn compression(self, codec: Codec) -> LogOptions {
        LogOptions { codec, ..self }
    }

    /// With [`Durability::PageCache`] an append returns before it is synced. Its records then
    /// survive a crash of the process, but not always a power cut. A power cut can even take
    /// records that a follower has got, and their offsets are then given out again.
    pub fn durability(self, durability: Durability) -> LogOptions {
        LogOptions { durability, ..self }
    }

    /// The value of [`LogOptions::retention`].
    pub fn get_retention(&self) -> Option<Duration> {
        self.retention_ms.map(Duration::from_millis)
    }

    /// The value of [`LogOptions::retention_bytes`].
    pub fn get_retention_bytes(&self) -> Option<u64> {
        self.retention_bytes
    }

    /// The value of [`LogOptions::compact`].
    pub fn get_compact(&self) -> bool {
        self.is_compacted
    }

    /// The value of [`LogOptions::max_bytes`].
    pub fn get_max_bytes(&self) -> Option<u64> {
        self.bytes_max
    }

    /// The value of [`LogOptions::truncatable`].
    pub fn get_truncatable(&self) -> bool {
        self.is_truncatable
    }

    /// The value of [`LogOptions::segment_bytes`], or `None` for the default.
    pub fn get_segment_bytes(&self) -> Option<u64> {
        self.segment_bytes
    }

    /// The value of [`LogOptions::segment_age`], or `None` for the default.
    pub fn get_segment_age(&self) -> Option<Duration> {
        self.segment_ms.map(Duration::from_millis)
    }

    /// The value of [`LogOptions::max_batch_bytes`].
    pub fn get_max_batch_bytes(&self) -> u64 {
        self.batch_bytes_max
    }

    /// The value of [`LogOptions::compression`].
    pub fn get_compression(&self) -> Codec {
        self.codec
    }

    /// The value of [`LogOptions::durability`].
    pub fn get_durability(&self) -> Durability {
        self.durability
    }

    /// The size limit of one batch, which must also fit a segment.
    pub(super) fn batch_limit(&self) -> u64 {
        self.batch_bytes_max.min(self.segment_size())
    }

    /// Whether a failed append also fails those behind it.
    pub(super) fn forbids_holes(&self) -> bool {
        self.is_truncatable || self.bytes_max.is_some()
    }

    fn segment_size(&self) -> u64 {
        self.segment_bytes.unwrap_or(SEGMENT_BYTES_DEFAULT)
    }

    fn segment_span_ms(&self) -> u64 {
        self.segment_ms.unwrap_or(SEGMENT_MS_DEFAULT)
    }

    fn has_retention(&self) -> bool {
        self.retention_ms.is_some() || self.retention_bytes.is_some()
    }

    /// Writes these options into a log's config, and derives those that are not set.
    pub(super) fn store_in(&self, config: &mut StoredConfig) {
        // Smaller segments would make an older log's retention delete more than it did.
        let keeps_segments = config.extras.derived.is_none()
            && LogOptions::in_force(config).is_some_and(|old| old.has_retention());
        let derives = self.bytes_max.is_some() || (self.has_retention() && !keeps_segments);
        let in_force = if derives { self.with_derived_segments() } else { self.clone() };
        config.configs = in_force.to_topic_configs();
        config.was_compacted |= self.is_compacted;
        config.extras.derived =
            derives.then_some((self.segment_bytes.is_none(), self.segment_ms.is_none()));
        config.extras.bytes_max = self.bytes_max;
        config.extras.is_truncatable = self.is_truncatable;
    }

    fn with_derived_segments(&self) -> LogOptions {
        let bytes_min = self.batch_bytes_max.max(*SEGMENT_BYTES.start());
        let bytes_limit = self.retention_bytes.into_iter().chain(self.bytes_max).min();
        let bytes = bytes_limit
            .map(|limit| (limit / SEGMENTS_PER_LIMIT).clamp(bytes_min, SEGMENT_BYTES_DEFAULT));
        let ms = self
            .retention_ms
            .map(|limit| (limit / SEGMENTS_PER_LIMIT).clamp(DERIVED_MS_MIN, SEGMENT_MS_DEFAULT));
        LogOptions {
            segment_bytes: self.segment_bytes.or(bytes),
            segment_ms: self.segment_ms.or(ms),
            ..self.clone()
        }
    }

    /// The options of a config as the program gave them, without the derived values.
    pub(super) fn as_given(config: &StoredConfig) -> Option<LogOptions> {
        let mut options = LogOptions::in_force(config)?;
        let are_defaults = (
            options.segment_size() == SEGMENT_BYTES_DEFAULT,
            options.segment_span_ms() == SEGMENT_MS_DEFAULT,
        );
        let (is_size_unset, is_age_unset) = config.extras.derived.unwrap_or(are_defaults);
        if is_size_unset {
            options.segment_bytes = None;
        }
        if is_age_unset {
            options.segment_ms = None;
        }
        Some(options)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        if self.is_truncatable && self.is_compacted {
            let reason = "a truncatable log cannot be compacted, since a cut would then lose keys";
            return Err(Error::InvalidOption(reason.to_owned()));
        }
        check_range("segment_bytes", self.segment_size(), SEGMENT_BYTES)?;
        check_range("max_batch_bytes", self.batch_bytes_max, BATCH_BYTES)?;
        check_range("segment_age in ms", self.segment_span_ms(), 1..=LONG_MAX)
    }

    pub(super) fn to_log_config(&self) -> LogConfig {
        LogConfig {
            retention_ms: self.retention_ms,
            retention_bytes: self.retention_bytes.map(ByteCount),
            cleanup_policy: CleanupPolicy {
                delete: self.has_delete_policy(),
                compact: self.is_compacted,
            },
            segment_bytes: ByteCount(self.segment_size()),
            segment_ms: self.segment_span_ms(),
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
    fn to_topic_configs(&self) -> BTreeMap<String, String> {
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
            ("segment.bytes", self.segment_size().to_string()),
            ("segment.ms", self.segment_span_ms().to_string()),
        ];
        configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The options of a config, with the derived values. Returns `None` unless
    /// [`LogOptions::store_in`] could have written the config.
    pub(super) fn in_force(config: &StoredConfig) -> Option<LogOptions> {
        let configs = &config.configs;
        let number = |name: &str| configs.get(name)?.parse::<u64>().ok();
        let options = LogOptions {
            // The value -1, for no limit, does not parse and so becomes `None`.
            retention_ms: number("retention.ms"),
            retention_bytes: number("retention.bytes"),
            is_compacted: configs.get("cleanup.policy")?.starts_with("compact"),
            bytes_max: config.extras.bytes_max,
            is_truncatable: config.extras.is_truncatable,
            segment_bytes: number("segment.bytes"),
            segment_ms: number("segment.ms"),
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
        !self.is_compacted || self.has_retention()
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

pub(super) fn check_range(name: &str, value: u64, range: RangeInclusive<u64>) -> Result<(), Error> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(Error::InvalidOption(format!("{name} is {value}, and must be {min} to {max}")))
}
