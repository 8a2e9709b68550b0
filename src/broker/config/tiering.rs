//! The topic configs of tiered storage: their meaning, and Kafka's rules for them (KIP-405 and
//! KIP-950).

use std::collections::BTreeMap;

use super::topic::{Resolved, TopicConfigs};
use crate::log::LocalRetention;
use crate::units::ByteCount;

const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
/// The configs that the rules for a tiered topic concern. The rules are checked when one changes.
const CHECKED_CONFIGS: [&str; 6] = [
    COPY_DISABLE,
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "local.retention.ms",
    "local.retention.bytes",
];
/// The local retention that stands for the total retention.
const AS_TOTAL: i64 = -2;

type Overrides = BTreeMap<String, String>;

/// A topic's use of the server's bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tiering {
    /// The topic is not tiered. If it once was, its records in the bucket stay readable.
    Off,
    /// The topic's sealed segments are uploaded, and leave the disk.
    On(LocalRetention),
    /// `remote.log.copy.disable`: nothing is uploaded or evicted.
    ReadOnly,
    /// Tiering was switched off with `remote.log.delete.on.disable`, which gives up the remote
    /// records.
    Deleted,
}

/// A rule of tiered storage that a topic's configs break.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TieringError {
    /// The server has no bucket.
    #[error(
        "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with \
         remote log storage. Start the server with --remote s3://BUCKET/PREFIX."
    )]
    NoBucket,
    /// The topic is one of the server's own.
    #[error("An internal topic cannot be tiered; leave out remote.storage.enable")]
    Internal,
    /// The topic is compacted, perhaps by the broker's default.
    #[error(
        "A compacted topic cannot be tiered; do without remote.storage.enable=true, or set \
         cleanup.policy=delete together with retention.ms=-1 and retention.bytes=-1, since \
         retention would otherwise delete what compaction has kept"
    )]
    Compacted,
    /// The disk would keep more than the whole log.
    #[error(
        "Invalid value {local} for configuration local.{name}: it allows more than {name}, which \
         is {total} and limits the records in the bucket too; set {name}=-1 for no limit there, or \
         raise it"
    )]
    LocalExceedsTotal {
        /// The config of the total retention.
        name: &'static str,
        /// The local retention.
        local: i64,
        /// The total retention.
        total: i64,
    },
    /// The local retention of this name could not be obeyed without uploads.
    #[error(
        "With remote.log.copy.disable=true segments stay on the disk until they expire; also set \
         local.{0} to -2, or to the value of {0}"
    )]
    LocalWithoutCopy(&'static str),
    /// Tiering is switched off without consent to the loss of the records in the bucket.
    #[error(
        "Switching remote.storage.enable off deletes the records that are only in the bucket. To \
         keep them, run `uringlog remote download DIR` on the stopped server; or set \
         remote.log.copy.disable=true and both local.retention configs to -2, which only stops \
         the uploads. To delete them, also set remote.log.delete.on.disable=true"
    )]
    SwitchedOff,
}

impl TopicConfigs<'_> {
    /// The use that a topic with these configs makes of the bucket.
    pub fn tiering(&self, overrides: &Overrides) -> Tiering {
        if !overrides.keys().any(|name| name.starts_with("remote.")) {
            return Tiering::Off;
        }
        let resolved = self.resolved(overrides);
        if !resolved.flag(ENABLE) {
            return if resolved.flag(DELETE_ON_DISABLE) { Tiering::Deleted } else { Tiering::Off };
        }
        if resolved.flag(COPY_DISABLE) || resolved.cleanup_policy().compact {
            return Tiering::ReadOnly;
        }
        // With -2 the total retention is the only limit.
        let limit = |name| u64::try_from(resolved.number(name)).ok();
        let bytes = limit("local.retention.bytes").map(ByteCount);
        Tiering::On(LocalRetention { ms: limit("local.retention.ms"), bytes })
    }

    /// Whether a topic has `remote.storage.enable=true`.
    pub fn is_tiered(&self, overrides: &Overrides) -> bool {
        overrides.contains_key(ENABLE) && self.resolved(overrides).flag(ENABLE)
    }

    /// Whether a topic is both tiered and compacted, which a broker's default can bring about.
    pub fn is_tiered_and_compacted(&self, overrides: &Overrides) -> bool {
        self.is_tiered(overrides) && self.resolved(overrides).cleanup_policy().compact
    }

    /// Checks a change of a topic's configs. A new topic has none `before`.
    ///
    /// # Errors
    /// The first rule that the change breaks.
    pub fn validate_tiering(
        &self,
        is_internal: bool,
        before: &Overrides,
        after: &Overrides,
    ) -> Result<(), TieringError> {
        let resolved = self.resolved(after);
        let has_bucket = self.server.remote().is_some();
        let was_tiered = self.is_tiered(before);

        if !self.is_tiered(after) {
            // A server without a bucket deletes nothing there, and its catalogs stay.
            if was_tiered && has_bucket && !resolved.flag(DELETE_ON_DISABLE) {
                return Err(TieringError::SwitchedOff);
            }
            return Ok(());
        }

        if was_tiered {
            if CHECKED_CONFIGS.iter().all(|name| before.get(*name) == after.get(*name)) {
                return Ok(());
            }
        } else if !has_bucket {
            return Err(TieringError::NoBucket);
        } else if is_internal {
            return Err(TieringError::Internal);
        }

        if resolved.cleanup_policy().compact {
            return Err(TieringError::Compacted);
        }
        check_retention(&resolved)
    }
}

fn check_retention(resolved: &Resolved<'_>) -> Result<(), TieringError> {
    for name in ["retention.bytes", "retention.ms"] {
        let local = resolved.number(&format!("local.{name}"));
        let total = resolved.number(name);
        // A value of -1 means no limit.
        if total >= 0 && (local == -1 || local > total) {
            return Err(TieringError::LocalExceedsTotal { name, local, total });
        }
        if resolved.flag(COPY_DISABLE) && local != AS_TOTAL && local != total {
            return Err(TieringError::LocalWithoutCopy(name));
        }
    }
    Ok(())
}
