//! Decides which tiered prefix a directory uses after a restore from a bucket.
//!
//! A backup names the prefix of its server. If the backup was copied to another place together with
//! that prefix, the directory has to name the copy. If it was copied alone, the directory records
//! that. A claim would otherwise take the original prefix from a server that may still run.

use std::path::Path;

use crate::backup::error::BackupError;
use crate::backup::remote::list::FileList;
use crate::backup::remote::pinning::has_pins;
use crate::backup::remote::repository::open_bucket;
use crate::broker::files::remote::{self, RestoredCopy};
use crate::bucket::{Bucket, BucketError, Location};
use crate::config::ServerConfig;
use crate::tiered::owner::Owner;

/// Records in the directory at `root` whether `list` in `source` is a copy, and whether its tiered
/// prefix was copied too. Returns a warning if the store does not tell.
pub fn follow_copy(
    root: &Path,
    source: &Bucket,
    list: &FileList,
    config: Option<&ServerConfig>,
) -> Result<Option<String>, BackupError> {
    let Some(named) = remote::location(root) else { return Ok(None) };
    let backups = source.location();
    if named == *backups {
        return Ok(None);
    }
    let tiered = open_bucket(&named, config).ok();
    let is_pinned = tiered.as_ref().and_then(|tiered| has_pins(tiered, backups).ok());
    // The server writes its backups there itself, so any tiered objects beside them date from
    // before a change of buckets.
    if is_pinned == Some(true) {
        return Ok(None);
    }
    let mut doubt = None;
    let tiered_copy = match is_tiered_prefix_of(root, source) {
        Ok(true) => Some(backups.clone()),
        Ok(false) => copy_in_bucket(root, &named, backups, config),
        Err(error) => {
            doubt = Some(format!(
                "cannot tell whether {backups} has a copy of the tiered objects in {named}: \
                 {error}; name the right prefix with --remote when you claim it"
            ));
            None
        }
    };
    if let Some(copy) = tiered_copy {
        RestoredCopy::WithTieredPrefix(copy).record(root)?;
        return Ok(None);
    }
    let is_copied = match &list.destination {
        Some(url) => *url != backups.to_string(),
        // A run leaves a pin whenever it finds the tiered prefix in the store of its backups.
        None => {
            is_pinned == Some(false)
                && tiered.is_some_and(|tiered| is_tiered_prefix_of(root, &tiered) == Ok(true))
        }
    };
    if is_copied {
        RestoredCopy::OnlyBackups(backups.clone()).record(root)?;
    }
    Ok(doubt)
}

fn is_tiered_prefix_of(root: &Path, bucket: &Bucket) -> Result<bool, BucketError> {
    let Some(Ok(owner)) = Owner::read(bucket)? else { return Ok(false) };
    Ok(Some(owner.cluster_id) == remote::last_cluster_id(root))
}

/// Finds the named prefix in the bucket of the backups, as after a copy of a whole bucket. The keys
/// need not have access to that prefix.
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
    is_tiered_prefix_of(root, &bucket).ok()?.then_some(copy)
}
