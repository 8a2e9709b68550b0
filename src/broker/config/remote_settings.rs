//! The settings of tiered storage, and those of Aiven's plugin for Kafka that cannot be obeyed.

use super::refusals::{Rule, unless};
use super::server_settings::setting;
use super::table::{LOCAL_RETENTION, Setting};
use super::value::Kind;
use crate::bucket::configured::{
    ENCRYPTION, ENDPOINT, INSTANCE_ROLE, KEYS, KEYS_FILE, PATH_STYLE, REGION,
};

pub(super) const LOCATION: &str = "uringlog.remote";
pub(super) const ENABLE: &str = "remote.log.storage.system.enable";
pub(super) const BUCKET: &str = "rsm.config.storage.s3.bucket.name";
pub(super) const PREFIX: &str = "rsm.config.key.prefix";
pub(super) const INTERVAL: &str = "remote.log.manager.task.interval.ms";
pub(super) const UPLOAD_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
pub(super) const DELETE_DELAY: &str = "uringlog.remote.delete.delay.ms";
pub(super) const MEMORY: &str = "uringlog.remote.memory.bytes.max";

/// The lowest limit on the upload rate. Object stores close the connection of a much slower upload.
const UPLOAD_BYTES_PER_SECOND_MIN: i64 = 100_000;
/// The memory that one upload and one reader need.
pub(super) const MEMORY_BYTES_MIN: i64 = 8 << 20;

pub(super) const REMOTE: &[Setting] = &[
    setting(
        LOCATION,
        Kind::Text,
        None,
        "The bucket for tiered topics, as `s3://BUCKET/PREFIX`. Same as `--remote`.",
    ),
    setting(
        "log.local.retention.ms",
        LOCAL_RETENTION,
        Some("-2"),
        "Default for a topic's `local.retention.ms`.",
    ),
    setting(
        "log.local.retention.bytes",
        LOCAL_RETENTION,
        Some("-2"),
        "Default for a topic's `local.retention.bytes`.",
    ),
    setting(
        INTERVAL,
        Kind::LONG_POSITIVE,
        Some("1000"),
        "Interval between checks for segments to upload, or to remove from the disk.",
    ),
    setting(
        UPLOAD_RATE,
        Kind::Long(UPLOAD_BYTES_PER_SECOND_MIN, i64::MAX),
        Some("9223372036854775807"),
        "Rate limit for all uploads of this server together.",
    ),
    setting(
        DELETE_DELAY,
        Kind::LONG_NOT_NEGATIVE,
        Some("86400000"),
        "Time for which objects stay in the bucket after their records were deleted.",
    ),
    setting(
        MEMORY,
        Kind::Long(MEMORY_BYTES_MIN, i64::MAX),
        Some("134217728"),
        "Memory for uploads and for reads from the bucket. The memory budget lowers the default.",
    ),
    setting(
        INSTANCE_ROLE,
        Kind::Boolean,
        Some("false"),
        "Gets keys from the EC2 instance metadata service if no other source has any.",
    ),
    setting(
        ENCRYPTION,
        Kind::Text,
        None,
        "Sends the header `x-amz-server-side-encryption` with each upload: `AES256`, `aws:kms` or \
         `aws:kms:dsse`.",
    ),
    setting(
        ENABLE,
        Kind::Boolean,
        Some("false"),
        "Kafka's switch for tiered storage, which `uringlog.remote` implies. In a cluster, the \
         controllers need it in their own files.",
    ),
    setting(
        BUCKET,
        Kind::Text,
        None,
        "The bucket, if `remote.log.storage.system.enable` is true and `uringlog.remote` is unset.",
    ),
    setting(PREFIX, Kind::Text, None, "The prefix in that bucket. A missing final slash is added."),
    setting(ENDPOINT, Kind::Text, None, "The URL of the S3 API. Overrides `AWS_ENDPOINT_URL`."),
    setting(REGION, Kind::Text, None, "The bucket's region. Overrides `AWS_REGION`."),
    setting(
        PATH_STYLE,
        Kind::Boolean,
        None,
        "Puts the bucket's name in the path of a URL instead of the host. If unset, this is done \
         for providers other than AWS.",
    ),
    setting(
        KEYS[0],
        Kind::Password,
        None,
        "The access key id. Overrides the AWS variables and files. Keys in the configuration file \
         are read again when the provider rejects them.",
    ),
    setting(KEYS[1], Kind::Password, None, "The secret access key."),
    setting(KEYS[2], Kind::Password, None, "The session token of temporary keys."),
    setting(
        KEYS_FILE,
        Kind::Text,
        None,
        "A file that sets those three keys, under the names of the settings or of the AWS \
         variables. A change of the file takes effect at once.",
    ),
];

const AS_THEY_ARE: &str = "segments are uploaded as they are; remove it, and have the producers \
                           or the topic's compression.type compress the records";

/// The settings of Aiven's plugin that are refused.
pub(super) const RULES: &[Rule] = &[
    unless("rsm.config.compression.enabled", &["false"], AS_THEY_ARE),
    unless(
        "rsm.config.encryption.enabled",
        &["false"],
        "uringlog does not encrypt objects; switch on the bucket's own encryption, and remove it",
    ),
    unless("rsm.config.segment.format", &["kafka"], "segments keep Kafka's format; remove it"),
    unless(
        "rsm.config.storage.backend.class",
        &["*.S3Storage"],
        "only stores with the S3 API are supported; remove it, and name a bucket with --remote",
    ),
    unless(
        "rsm.config.storage.aws.credentials.provider.class",
        &["*.DefaultCredentialsProvider", "*.EnvironmentVariable*", "*.WebIdentityTokenFile*"],
        "Java plugins can't be loaded; remove it to use the AWS variables and files, and for an \
         instance role set uringlog.remote.instance.role=true",
    ),
];
