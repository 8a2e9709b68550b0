//! The server's settings.

use super::coordinator_settings::COORDINATORS;
use super::forward_settings::FORWARD;
use super::metadata_log::METADATA_LOG;
use super::remote_settings::REMOTE;
use super::rest::REST;
use super::security_settings::SECURITY;
use super::share_settings::SHARES;
use super::table::{
    CLEANUP, COMPRESSION, INDEX_BYTES, LZ4_LEVEL, ONE, SEGMENT_BYTES, Setting, TIMESTAMP_TYPE,
    ZSTD_LEVEL,
};
use super::value::Kind;

const NEVER: Option<&str> = Some("9223372036854775807");
const DAY_MS: Option<&str> = Some("86400000");

pub(super) const fn setting(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    text: &'static str,
) -> Setting {
    Setting { name, kind, default, text }
}

const SETTING_COUNT: usize = BROKER.len()
    + METADATA_LOG.len()
    + COORDINATORS.len()
    + SHARES.len()
    + SECURITY.len()
    + REST.len()
    + REMOTE.len()
    + FORWARD.len();

/// The server's settings, in the order of the documentation.
pub const SERVER: &[Setting] = &concatenate_tables();

/// Joins the tables at compile time. A `const fn` can use neither iterators nor `for`.
const fn concatenate_tables() -> [Setting; SETTING_COUNT] {
    let tables = [BROKER, METADATA_LOG, COORDINATORS, SHARES, SECURITY, REST, REMOTE, FORWARD];
    let mut settings = [BROKER[0]; SETTING_COUNT];
    let mut filled = 0;
    let mut table = 0;
    while table < tables.len() {
        let mut row = 0;
        while row < tables[table].len() {
            settings[filled] = tables[table][row];
            filled += 1;
            row += 1;
        }
        table += 1;
    }
    settings
}

const BROKER: &[Setting] = &[
    setting(
        "node.id",
        Kind::INT_NOT_NEGATIVE,
        Some("1"),
        "The server's id. Required in a cluster.",
    ),
    setting(
        "log.dirs",
        Kind::List,
        None,
        "The data directory; only one is supported. If unset, the server uses `./data`.",
    ),
    setting("log.dir", Kind::Text, None, "The data directory, if `log.dirs` is not set."),
    setting(
        "num.partitions",
        Kind::INT_POSITIVE,
        Some("1"),
        "Default number of partitions for a new topic.",
    ),
    setting(
        "default.replication.factor",
        ONE,
        Some("1"),
        "Default number of replicas for a new topic.",
    ),
    setting(
        "authorizer.class.name",
        Kind::Text,
        Some(""),
        "Set to `org.apache.kafka.metadata.authorizer.StandardAuthorizer` to enforce ACLs. If \
         empty, every client has full access.",
    ),
    setting(
        "super.users",
        Kind::Text,
        None,
        "Principals that bypass ACLs, such as `User:admin;User:ops`.",
    ),
    setting(
        "allow.everyone.if.no.acl.found",
        Kind::Boolean,
        Some("false"),
        "Allows everyone to access resources that have no ACL.",
    ),
    setting(
        "auto.create.topics.enable",
        Kind::Boolean,
        Some("true"),
        "Creates a missing topic when a client requests its metadata.",
    ),
    // Sizes and limits of requests and connections.
    setting(
        "message.max.bytes",
        Kind::INT_NOT_NEGATIVE,
        Some("1048588"),
        "Maximum size of a record batch, after compression.",
    ),
    setting(
        "socket.request.max.bytes",
        Kind::INT_POSITIVE,
        Some("104857600"),
        "Maximum request size. A larger request closes the connection. A memory budget can lower \
         the default.",
    ),
    setting(
        "fetch.max.bytes",
        Kind::Int(1024, i32::MAX),
        Some("57671680"),
        "Maximum size of a Fetch response. The first batch is always returned, even if it is \
         larger.",
    ),
    setting(
        "max.connections",
        Kind::INT_NOT_NEGATIVE,
        Some("10000"),
        "Maximum number of client connections. A memory budget can lower the default, and the \
         limit on open files caps any value.",
    ),
    setting(
        "max.incremental.fetch.session.cache.slots",
        Kind::INT_NOT_NEGATIVE,
        Some("1000"),
        "Maximum number of fetch sessions per shard.",
    ),
    setting(
        "connections.max.idle.ms",
        Kind::LONG,
        Some("600000"),
        "Time after which an idle connection is closed. `-1` means never.",
    ),
    // Segments.
    setting(
        "log.segment.bytes",
        SEGMENT_BYTES,
        Some("1073741824"),
        "Segment size at which a new segment is started.",
    ),
    setting(
        "log.roll.ms",
        Kind::LONG_POSITIVE,
        None,
        "Segment age at which a new segment is started, measured by record timestamps.",
    ),
    setting(
        "log.roll.hours",
        Kind::INT_POSITIVE,
        Some("168"),
        "Segment age at which a new segment is started, if `log.roll.ms` is not set.",
    ),
    setting(
        "log.roll.jitter.ms",
        Kind::LONG_NOT_NEGATIVE,
        None,
        "Maximum random time subtracted from `log.roll.ms`, so that partitions roll at different \
         times.",
    ),
    setting(
        "log.roll.jitter.hours",
        Kind::INT_NOT_NEGATIVE,
        Some("0"),
        "Maximum random time subtracted from the roll time, if `log.roll.jitter.ms` is not set.",
    ),
    setting(
        "log.index.size.max.bytes",
        INDEX_BYTES,
        Some("10485760"),
        "Maximum size of a segment's index. A new segment is started when an index is full.",
    ),
    setting(
        "log.index.interval.bytes",
        Kind::INT_NOT_NEGATIVE,
        Some("4096"),
        "Bytes of records between two index entries.",
    ),
    setting(
        "log.preallocate",
        Kind::Boolean,
        Some("false"),
        "Creates each segment file at its full size.",
    ),
    setting(
        "log.segment.delete.delay.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("60000"),
        "Delay before a deleted segment's files are removed from the disk.",
    ),
    // Retention.
    setting(
        "log.retention.ms",
        Kind::LONG,
        None,
        "Age at which segments are deleted, measured by record timestamps. `-1` means never.",
    ),
    setting(
        "log.retention.minutes",
        Kind::INT,
        None,
        "Age at which segments are deleted, if `log.retention.ms` is not set.",
    ),
    setting(
        "log.retention.hours",
        Kind::INT,
        Some("168"),
        "Age at which segments are deleted, if neither `log.retention.ms` nor \
         `log.retention.minutes` is set.",
    ),
    setting(
        "log.retention.bytes",
        Kind::LONG,
        Some("-1"),
        "Partition size above which the oldest segments are deleted. `-1` means no limit.",
    ),
    setting(
        "log.retention.check.interval.ms",
        Kind::LONG_POSITIVE,
        Some("300000"),
        "Interval between retention checks.",
    ),
    setting(
        "log.initial.task.delay.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("30000"),
        "Delay between startup and the first retention check. A full disk shortens the delay.",
    ),
    setting(
        "log.cleanup.policy",
        CLEANUP,
        Some("delete"),
        "`delete` removes old segments. `compact` keeps the newest record for each key, and \
         rejects records without a key.",
    ),
    // Durability.
    setting(
        "log.flush.interval.messages",
        Kind::LONG_POSITIVE,
        Some("1"),
        "Number of records between syncs. `1` selects device mode, which syncs records before \
         acknowledging them. Larger values select page-cache mode.",
    ),
    setting(
        "log.flush.interval.ms",
        Kind::LONG_NOT_NEGATIVE,
        None,
        "Time after which records are synced in page-cache mode.",
    ),
    setting(
        "log.flush.scheduler.interval.ms",
        Kind::LONG_NOT_NEGATIVE,
        NEVER,
        "Default for a topic's `flush.ms`, if `log.flush.interval.ms` is not set.",
    ),
    setting(
        "log.flush.offset.checkpoint.interval.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("60000"),
        "Interval between checkpoints of recovery points.",
    ),
    setting(
        "log.flush.start.offset.checkpoint.interval.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("60000"),
        "Interval between checkpoints of log start offsets.",
    ),
    setting(
        "replica.high.watermark.checkpoint.interval.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("5000"),
        "Interval between checkpoints of high watermarks.",
    ),
    // Rules for batches.
    setting(
        "compression.type",
        COMPRESSION,
        Some("producer"),
        "Compression codec for stored batches. `producer` keeps the producer's codec.",
    ),
    setting("compression.gzip.level", Kind::GzipLevel, Some("-1"), "Compression level for gzip."),
    setting(
        "compression.lz4.level",
        LZ4_LEVEL,
        Some("9"),
        "Ignored, because the LZ4 encoder has only one level.",
    ),
    setting("compression.zstd.level", ZSTD_LEVEL, Some("3"), "Compression level for zstd."),
    setting(
        "log.message.timestamp.type",
        TIMESTAMP_TYPE,
        Some("CreateTime"),
        "Selects whether the producer or the server sets record timestamps.",
    ),
    setting(
        "log.message.timestamp.before.max.ms",
        Kind::LONG_NOT_NEGATIVE,
        NEVER,
        "How far in the past a record's timestamp may be.",
    ),
    setting(
        "log.message.timestamp.after.max.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("3600000"),
        "How far in the future a record's timestamp may be.",
    ),
    setting(
        "producer.id.expiration.ms",
        Kind::INT_POSITIVE,
        DAY_MS,
        "Idle time after which the server forgets an idempotent producer. Restarting the server \
         resets the timer.",
    ),
    setting(
        "min.insync.replicas",
        Kind::INT_POSITIVE,
        Some("1"),
        "Minimum number of in-sync replicas for a write with `acks=all`. A standalone server has \
         one replica, which satisfies any value.",
    ),
    setting(
        "unclean.leader.election.enable",
        Kind::Boolean,
        Some("false"),
        "Ignored on a broker, because the controllers elect leaders.",
    ),
    // Compaction.
    setting("log.cleaner.enable", Kind::Boolean, Some("true"), "Enables log compaction."),
    setting(
        "log.cleaner.threads",
        Kind::INT_NOT_NEGATIVE,
        Some("1"),
        "`0` disables compaction. Any other value runs one log cleaner per shard.",
    ),
    setting(
        "log.cleaner.dedupe.buffer.size",
        Kind::Long((1 << 20) + 1, i64::MAX),
        Some("134217728"),
        "Total memory for tracking keys during compaction, at 24 bytes per key. A memory budget \
         can lower the default.",
    ),
    setting(
        "log.cleaner.io.buffer.size",
        Kind::INT_NOT_NEGATIVE,
        Some("524288"),
        "Total size of the compaction I/O buffers. Each shard uses between 16 and 512 KiB.",
    ),
    setting(
        "log.cleaner.io.buffer.load.factor",
        Kind::Double(0.01, 1.0),
        Some("0.9"),
        "Fraction of `log.cleaner.dedupe.buffer.size` that may be filled.",
    ),
    setting(
        "log.cleaner.io.max.bytes.per.second",
        Kind::Double(1.0, f64::MAX),
        Some("1.7976931348623157E308"),
        "Maximum I/O rate of compaction, for the whole server.",
    ),
    setting(
        "log.cleaner.backoff.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("15000"),
        "Time that the log cleaner sleeps when nothing needs compaction.",
    ),
    setting(
        "log.cleaner.delete.retention.ms",
        Kind::LONG_NOT_NEGATIVE,
        DAY_MS,
        "How long compaction retains tombstones and obsolete transaction markers.",
    ),
    setting(
        "log.cleaner.min.compaction.lag.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("0"),
        "Minimum age of a record before it can be compacted.",
    ),
    setting(
        "log.cleaner.max.compaction.lag.ms",
        Kind::LONG_POSITIVE,
        NEVER,
        "Forces compaction when an uncompacted record reaches this age.",
    ),
    setting(
        "log.cleaner.min.cleanable.ratio",
        Kind::Double(0.0, 1.0),
        Some("0.5"),
        "Compaction starts when more than this fraction of the log is uncompacted.",
    ),
    // Settings that Kafka doesn't have.
    setting(
        "uringlog.listen",
        Kind::Address,
        Some(super::ADDRESS_DEFAULT),
        "Address on which the server accepts Kafka clients.",
    ),
    setting(
        "uringlog.advertise",
        Kind::Address,
        None,
        "Address that clients are told to connect to.",
    ),
    setting("uringlog.http", Kind::Address, None, "Address of the monitoring port."),
    setting(
        "uringlog.metrics.token.file",
        Kind::Text,
        None,
        "File containing the access token for the monitoring port.",
    ),
    setting(
        "uringlog.metrics.public",
        Kind::Boolean,
        Some("false"),
        "If the monitoring port has no token, `true` gives remote hosts full access.",
    ),
    setting(
        "uringlog.metrics.series.max",
        Kind::INT_NOT_NEGATIVE,
        Some("1000"),
        "Maximum number of series for each topic, partition or group metric.",
    ),
    setting(
        "uringlog.shards",
        Kind::Int(1, 256),
        None,
        "Number of shards, the threads that serve partitions.",
    ),
    setting(
        "uringlog.engine",
        Kind::OneOf(&["auto", "uring", "plain-file"]),
        Some("auto"),
        "The engine for file I/O. `uring` uses io_uring, and `plain-file` uses ordinary system \
         calls. `auto` prefers io_uring.",
    ),
    setting(
        "journal.enable",
        Kind::OneOf(&["auto", "true", "false"]),
        Some("auto"),
        "Enables the commit journal, which lets many partitions share one sync. With `auto`, a \
         disk speed test at startup decides.",
    ),
    setting(
        "journal.bytes",
        Kind::Long(1 << 20, 1 << 30),
        Some("67108864"),
        "Size of each shard's commit journal. A small disk lowers the default.",
    ),
    setting(
        "journal.plan.bytes.max",
        Kind::Long(4096, 1 << 20),
        Some("131072"),
        "Maximum size of an append in the commit journal. A larger append is written only to its \
         segment file, and synced there. Unless this is set, appends of up to 1 MiB also use the \
         journal while the device has bandwidth to spare.",
    ),
    setting(
        "uringlog.memory.bytes.max",
        Kind::Long(-1, i64::MAX),
        Some("-1"),
        "The memory budget, at least 32 MiB. `-1` uses the cgroup's memory limit. `0` disables \
         the budget.",
    ),
    setting(
        "uringlog.write.cache.bytes.max",
        Kind::Long(-1, i64::MAX),
        Some("-1"),
        "Total size of the write cache. `-1` means 256 MiB or an eighth of the memory budget, \
         whichever is less. `0` disables the cache.",
    ),
    setting(
        "uringlog.sync.interval.ms",
        Kind::Long(0, 86_400_000),
        Some("2000"),
        "Delay between an append and its background sync. `0` disables background syncs. If you \
         set no value, the delay can grow to 8 seconds under load.",
    ),
    setting(
        "uringlog.sync.bytes",
        Kind::LONG_NOT_NEGATIVE,
        Some("67108864"),
        "Amount of new data in a shard that triggers an early background sync. A memory budget \
         can lower the default.",
    ),
    setting(
        "uringlog.sync.per.second",
        Kind::Long(1, 1_000_000),
        Some("200"),
        "Maximum number of small background syncs per second and shard. The limit applies only \
         under load, and only to syncs of less than 256 KiB.",
    ),
    setting(
        "uringlog.unsynced.bytes.max",
        Kind::LONG_NOT_NEGATIVE,
        Some("1073741824"),
        "Maximum unsynced bytes per shard in page-cache mode. Throttling of producers begins at \
         half this value. `0` means no limit. A memory budget can lower the default.",
    ),
    setting(
        "uringlog.reserve.bytes",
        Kind::LONG_NOT_NEGATIVE,
        Some("16777216"),
        "Space reserved so that deletion, shutdown and recovery work on a full disk. The server \
         reserves at most 128 MiB more for the commit journals. `0` reserves nothing. A small \
         disk lowers the default.",
    ),
    setting(
        "uringlog.cache.bytes.max",
        Kind::LONG_NOT_NEGATIVE,
        Some("0"),
        "Approximate limit on record data in the page cache. `0` means no limit.",
    ),
    setting(
        "uringlog.scrub.bytes.per.second",
        Kind::LONG_NOT_NEGATIVE,
        Some("4194304"),
        "Read rate of the scrubber, which checks segments for corruption. `0` disables the \
         scrubber.",
    ),
    setting(
        "uringlog.scrub.interval.ms",
        Kind::Long(1, i64::MAX),
        Some("86400000"),
        "The scrubber starts a new pass at most once in this interval.",
    ),
    setting(
        super::holds::GROUPS,
        Kind::List,
        None,
        "Items `GROUP:TOPIC-PATTERN`. Retention and compaction wait until the group has committed \
         past a record. A hold stays in force until an empty value ends it.",
    ),
    setting(
        super::holds::DROP_TOPICS,
        Kind::List,
        None,
        "Held topics, by name or pattern, that delete unread records at `retention.bytes` instead \
         of refusing producers.",
    ),
    setting(
        "uringlog.metadata.loss.pause.ms",
        Kind::LONG_NOT_NEGATIVE,
        Some("86400000"),
        "If metadata is lost, the server pauses retention, compaction and metadata snapshots for \
         this long. `0` ends the pause.",
    ),
    setting(
        "uringlog.reads",
        Kind::OneOf(&["auto", "splice", "direct"]),
        Some("auto"),
        "How old records are read for the first time. `splice` loads them into the page cache, and \
         splices them to the socket. `direct` bypasses the page cache where the file system \
         allows it. `auto` selects `direct` while the device delivers several hundred MB/s. \
         Records that are read again always go through the page cache.",
    ),
    setting(
        "uringlog.splice.bytes.min",
        Kind::LONG_NOT_NEGATIVE,
        Some("131072"),
        "Minimum response size for zero-copy transfer with `splice`.",
    ),
    setting(
        "uringlog.cluster.id",
        Kind::Text,
        None,
        "Cluster id for a new data directory; random by default. A broker refuses to join a \
         cluster with a different id.",
    ),
    setting(
        "uringlog.frames.bytes.max",
        Kind::LONG_POSITIVE,
        Some("134217728"),
        "Memory for requests, per shard. If you set it, it must be at least \
         `socket.request.max.bytes`. The default is adjusted automatically.",
    ),
    setting(
        "uringlog.decompressed.bytes.max",
        Kind::LONG_POSITIVE,
        Some("134217728"),
        "Maximum size of a record batch after decompression. A memory budget can lower the \
         default.",
    ),
    setting(
        "uringlog.disk.timeout.ms",
        Kind::Int(1, 3_600_000),
        Some("20000"),
        "Time that a Produce request waits for a stalled disk, and a shutdown for a slow one.",
    ),
    setting(
        "uringlog.connection.pipeline.max",
        Kind::Int(1, 10_000),
        Some("1024"),
        "Maximum number of Produce requests in flight per connection.",
    ),
    setting(
        "uringlog.connection.follow.enable",
        Kind::Boolean,
        Some("true"),
        "If one shard serves nearly all of a connection's requests, the connection moves to that \
         shard.",
    ),
    setting(
        "uringlog.ring.entries",
        Kind::Int(64, 32_768),
        Some("1024"),
        "Size of each shard's io_uring submission queue.",
    ),
    setting(
        "uringlog.ring.files.max",
        Kind::Int(64, 1 << 20),
        Some("65536"),
        "Maximum number of open files per shard.",
    ),
    setting(
        "uringlog.ring.writes",
        Kind::OneOf(&["auto", "inline", "chains"]),
        Some("auto"),
        "How to write data that needs no sync. `inline` uses system calls, which can block the \
         shard. `chains` uses io_uring. `auto` selects `inline` on ext4, XFS and similar file \
         systems.",
    ),
    setting(
        "uringlog.plain.syncs",
        Kind::OneOf(&["inline", "pool"]),
        Some("inline"),
        "Where the plain-file engine runs a sync: on the shard's thread (`inline`) or in a thread \
         pool. If `--engine auto` selects this engine, the default changes to `pool`.",
    ),
    setting(
        "uringlog.plain.writes",
        Kind::OneOf(&["buffered", "direct"]),
        Some("buffered"),
        "Whether the plain-file engine uses buffered or direct I/O. If `--engine auto` selects \
         this engine, the default changes to `direct`.",
    ),
    setting(
        "uringlog.pipes.max",
        Kind::Int(1, 1024),
        Some("16"),
        "Maximum number of concurrent `splice` transfers per shard.",
    ),
    setting(
        "uringlog.workers.bounded.max",
        Kind::Int(1, 1024),
        Some("30"),
        "Maximum number of io_uring worker threads for file I/O, per shard. Under a low limit on \
         threads, the default goes down to 6.",
    ),
    setting(
        "uringlog.workers.unbounded.max",
        Kind::Int(1, 1024),
        Some("2"),
        "Maximum number of io_uring worker threads for other work than file I/O, per shard.",
    ),
    setting(
        "uringlog.partitions.max",
        Kind::Int(1, 1_000_000),
        Some("20000"),
        "Maximum number of partitions on the server. A memory budget can lower the default.",
    ),
];
