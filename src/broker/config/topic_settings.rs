//! The configs of topics.

use super::table::{
    CLEANUP, COMPRESSION, INDEX_BYTES, LOCAL_RETENTION, LZ4_LEVEL, SEGMENT_BYTES, Synonym,
    TIMESTAMP_TYPE, TopicSetting, ZSTD_LEVEL,
};
use super::value::Kind;

const HOUR_MS: i64 = 3_600_000;
const MINUTE_MS: i64 = 60_000;

/// A server setting that has the same unit as its topic config.
const fn synonym(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

/// A config whose default comes from the server's settings.
const fn topic(
    name: &'static str,
    kind: Kind,
    synonyms: &'static [Synonym],
    text: &'static str,
) -> TopicSetting {
    TopicSetting { name, kind, synonyms, default: None, text, is_hidden: false }
}

/// A config that has no server setting, and so has a default of its own.
const fn topic_only(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    text: &'static str,
) -> TopicSetting {
    TopicSetting { name, kind, synonyms: &[], default, text, is_hidden: false }
}

/// The configs of topics.
pub const TOPIC: &[TopicSetting] = &[
    topic(
        "cleanup.policy",
        CLEANUP,
        &[synonym("log.cleanup.policy")],
        "`delete` removes old segments. `compact` keeps the newest record for each key, and \
         rejects records without a key.",
    ),
    topic(
        "compression.type",
        COMPRESSION,
        &[synonym("compression.type")],
        "Compression codec for stored batches. `producer` keeps the producer's codec.",
    ),
    topic(
        "compression.gzip.level",
        Kind::GzipLevel,
        &[synonym("compression.gzip.level")],
        "Compression level for gzip.",
    ),
    topic(
        "compression.lz4.level",
        LZ4_LEVEL,
        &[synonym("compression.lz4.level")],
        "Ignored, because the LZ4 encoder has only one level.",
    ),
    topic(
        "compression.zstd.level",
        ZSTD_LEVEL,
        &[synonym("compression.zstd.level")],
        "Compression level for zstd.",
    ),
    topic(
        "delete.retention.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[synonym("log.cleaner.delete.retention.ms")],
        "How long compaction retains tombstones and obsolete transaction markers.",
    ),
    topic(
        "file.delete.delay.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[synonym("log.segment.delete.delay.ms")],
        "Delay before a deleted segment's files are removed from the disk.",
    ),
    topic(
        "flush.messages",
        Kind::LONG_POSITIVE,
        &[synonym("log.flush.interval.messages")],
        "Number of records between syncs. `1` selects device mode, which syncs records before \
         acknowledging them. Larger values select page-cache mode.",
    ),
    topic(
        "flush.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[synonym("log.flush.interval.ms"), synonym("log.flush.scheduler.interval.ms")],
        "Time after which records are synced in page-cache mode.",
    ),
    topic(
        "index.interval.bytes",
        Kind::INT_NOT_NEGATIVE,
        &[synonym("log.index.interval.bytes")],
        "Bytes of records between two index entries.",
    ),
    topic(
        "max.message.bytes",
        Kind::INT_NOT_NEGATIVE,
        &[synonym("message.max.bytes")],
        "Maximum size of a record batch, after compression.",
    ),
    topic(
        "max.compaction.lag.ms",
        Kind::LONG_POSITIVE,
        &[synonym("log.cleaner.max.compaction.lag.ms")],
        "Forces compaction when an uncompacted record reaches this age.",
    ),
    topic(
        "min.compaction.lag.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[synonym("log.cleaner.min.compaction.lag.ms")],
        "Minimum age of a record before it can be compacted.",
    ),
    topic(
        "min.cleanable.dirty.ratio",
        Kind::Double(0.0, 1.0),
        &[synonym("log.cleaner.min.cleanable.ratio")],
        "Compaction starts when more than this fraction of the log is uncompacted.",
    ),
    topic(
        "message.timestamp.type",
        TIMESTAMP_TYPE,
        &[synonym("log.message.timestamp.type")],
        "Selects whether the producer or the server sets record timestamps.",
    ),
    topic(
        "message.timestamp.before.max.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[synonym("log.message.timestamp.before.max.ms")],
        "How far in the past a record's timestamp may be.",
    ),
    topic(
        "message.timestamp.after.max.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[synonym("log.message.timestamp.after.max.ms")],
        "How far in the future a record's timestamp may be.",
    ),
    topic(
        "min.insync.replicas",
        Kind::INT_POSITIVE,
        &[synonym("min.insync.replicas")],
        "Minimum number of in-sync replicas, capped at the replication factor. Below this number, \
         `acks=all` writes fail and consumers receive no new records.",
    ),
    topic(
        "preallocate",
        Kind::Boolean,
        &[synonym("log.preallocate")],
        "Creates each segment file at its full size.",
    ),
    topic(
        "retention.bytes",
        Kind::LONG,
        &[synonym("log.retention.bytes")],
        "Partition size above which the oldest segments are deleted. `-1` means no limit.",
    ),
    topic(
        "retention.ms",
        Kind::Long(-1, i64::MAX),
        &[
            synonym("log.retention.ms"),
            Synonym { name: "log.retention.minutes", factor: MINUTE_MS },
            Synonym { name: "log.retention.hours", factor: HOUR_MS },
        ],
        "Age at which segments are deleted, measured by record timestamps. `-1` means never.",
    ),
    topic(
        "segment.bytes",
        SEGMENT_BYTES,
        &[synonym("log.segment.bytes")],
        "Segment size at which a new segment is started.",
    ),
    topic(
        "segment.ms",
        Kind::LONG_POSITIVE,
        &[synonym("log.roll.ms"), Synonym { name: "log.roll.hours", factor: HOUR_MS }],
        "Segment age at which a new segment is started, measured by record timestamps.",
    ),
    topic(
        "segment.jitter.ms",
        Kind::LONG_NOT_NEGATIVE,
        &[
            synonym("log.roll.jitter.ms"),
            Synonym { name: "log.roll.jitter.hours", factor: HOUR_MS },
        ],
        "Maximum random time subtracted from `segment.ms`, so that partitions roll at different \
         times.",
    ),
    topic(
        "segment.index.bytes",
        INDEX_BYTES,
        &[synonym("log.index.size.max.bytes")],
        "Maximum size of a segment's index. A new segment is started when an index is full.",
    ),
    topic(
        "unclean.leader.election.enable",
        Kind::Boolean,
        &[synonym("unclean.leader.election.enable")],
        "Allows an out-of-sync replica to become the leader, which can lose committed records.",
    ),
    topic_only(
        "leader.replication.throttled.replicas",
        Kind::List,
        Some(""),
        "Replicas to throttle on the leader's side, as PARTITION:BROKER or `*`.",
    ),
    topic_only(
        "follower.replication.throttled.replicas",
        Kind::List,
        Some(""),
        "Replicas to throttle on the follower's side, as PARTITION:BROKER or `*`.",
    ),
    topic_only(
        "remote.storage.enable",
        Kind::Boolean,
        Some("false"),
        "Uploads sealed segments to the server's bucket. The topic must not be compacted.",
    ),
    topic_only(
        "remote.log.copy.disable",
        Kind::Boolean,
        Some("false"),
        "Stops the uploads of a tiered topic. Its records in the bucket stay readable.",
    ),
    topic_only(
        "remote.log.delete.on.disable",
        Kind::Boolean,
        Some("false"),
        "Allows switching `remote.storage.enable` off, which deletes the records in the bucket.",
    ),
    topic(
        "local.retention.ms",
        LOCAL_RETENTION,
        &[synonym("log.local.retention.ms")],
        "Age at which an uploaded segment leaves the disk. -2 means the same as `retention.ms`.",
    ),
    topic(
        "local.retention.bytes",
        LOCAL_RETENTION,
        &[synonym("log.local.retention.bytes")],
        "Size of a partition on the disk above which its oldest uploaded segments leave the disk. \
         -2 means the same as `retention.bytes`.",
    ),
    TopicSetting {
        name: "internal.segment.bytes",
        kind: Kind::INT_POSITIVE,
        synonyms: &[],
        default: None,
        text: "Overrides `segment.bytes` and allows smaller segments. Intended for tests.",
        is_hidden: true,
    },
];
