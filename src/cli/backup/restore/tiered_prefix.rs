//! Decides which *tiered prefix*, the place in a bucket with the old segments of tiered topics, a
//! directory uses after a restore from a bucket.
//!
//! A backup names the tiered prefix of its server. If the backup was copied to another place
//! together with that prefix, the restored directory has to name the copy of the prefix. If the
//! backup was copied alone, the directory records that fact. `uringlog remote claim` would
//! otherwise take the original prefix from a server that may still run.

use std::path::Path;

use crate::backup::error::BackupError;
use crate::backup::remote::list::FileList;
use crate::backup::remote::pinning::has_pins;
use crate::backup::remote::repository::open_bucket;
use crate::broker::files::remote::{self, RestoredCopy};
use crate::bucket::{Bucket, BucketError, Location};
use crate::config::ServerConfig;
use crate::tiered::owner::Owner;

/// Records in the directory at `root` whether the backup `list` in `source` was copied there, and
/// whether its tiered prefix was copied too. Returns a warning if the store does not tell.
pub fn follow_copy(
    root: &Path,
    source: &Bucket,
    list: &FileList,
    config: Option<&ServerConfig>,
) -> Result<Option<String>, BackupError> {
    let Some(named_prefix) = remote::location(root) else { return Ok(None) };
    let backups = source.location();
    if named_prefix == *backups {
        return Ok(None);
    }

    let tiered = open_bucket(&named_prefix, config).ok();
    let is_pinned = tiered.as_ref().and_then(|tiered| has_pins(tiered, backups).ok());
    // A pin shows that the server itself writes its backups to `source`. Any tiered objects beside
    // the backups then date from before a change of buckets.
    if is_pinned == Some(true) {
        return Ok(None);
    }

    let mut warning = None;
    let copied_prefix = match is_tiered_prefix_of(root, source) {
        Ok(true) => Some(backups.clone()),
        Ok(false) => copy_in_bucket(root, &named_prefix, backups, config),
        Err(error) => {
            warning = Some(format!(
                "cannot tell whether {backups} has a copy of the tiered objects in {named_prefix}: \
                 {error}; name the right prefix with --remote when you claim it"
            ));
            None
        }
    };
    if let Some(prefix) = copied_prefix {
        RestoredCopy::WithTieredPrefix(prefix).record(root)?;
        return Ok(None);
    }

    let is_backup_copied = match &list.destination {
        Some(url) => *url != backups.to_string(),
        // An older list lacks its destination. But a backup leaves a pin whenever it finds the
        // tiered prefix in the same store, so a backup without a pin in that prefix was copied.
        None => {
            is_pinned == Some(false)
                && tiered.is_some_and(|tiered| is_tiered_prefix_of(root, &tiered) == Ok(true))
        }
    };
    if is_backup_copied {
        RestoredCopy::OnlyBackups(backups.clone()).record(root)?;
    }
    Ok(warning)
}

/// Whether the owner of the prefix `bucket` belongs to the cluster of the directory at `root`.
fn is_tiered_prefix_of(root: &Path, bucket: &Bucket) -> Result<bool, BucketError> {
    let Some(Ok(owner)) = Owner::read(bucket)? else { return Ok(false) };
    Ok(Some(owner.cluster_id) == remote::last_cluster_id(root))
}

/// Looks for a copy of the `named` prefix in the bucket of the backups, where a copy of a whole
/// bucket leaves one. A failed request is no error, since the credentials need not cover that
/// prefix.
fn copy_in_bucket(
    root: &Path,
    named: &Location,
    source: &Location,
    config: Option<&ServerConfig>,
) -> Option<Location> {
    if named.bucket() == source.bucket() {
        return None;
    }
    let bucket_url = |location: &Location| format!("s3://{}", location.bucket());
    let url = named.to_string().replacen(&bucket_url(named), &bucket_url(source), 1);
    let copy = Location::of(Path::new(&url)).ok()??;
    let bucket = open_bucket(&copy, config).ok()?;
    let is_copy = is_tiered_prefix_of(root, &bucket).ok()?;
    is_copy.then_some(copy)
}
