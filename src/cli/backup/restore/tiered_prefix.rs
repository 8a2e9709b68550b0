//! Decides which tiered prefix a directory uses after a restore from a bucket.
//!
//! A backup names the prefix of its server. If the backup was copied to another place together with
//! that prefix, the directory has to name the copy. A claim would otherwise take the original
//! prefix from a server that may still run.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::backup::error::{BackupError, failed};
use crate::backup::remote::list::hash_of;
use crate::backup::remote::repository::open_bucket;
use crate::broker::files::directory::replace;
use crate::broker::files::remote;
use crate::bucket::{Bucket, BucketError, Location};
use crate::config::ServerConfig;
use crate::format::root_files::REMOTE_LOCATION;
use crate::tiered::owner::Owner;
use crate::tiered::{document, pins};

/// Makes the directory at `root` name the copy of its prefix that lies with the backups in
/// `source`, if there is one. Returns a warning if the store does not tell.
pub fn follow_copy(
    root: &Path,
    source: &Bucket,
    config: Option<&ServerConfig>,
) -> Result<Option<String>, BackupError> {
    let Some(named) = remote::location(root) else { return Ok(None) };
    if named == *source.location() {
        return Ok(None);
    }
    let copy = match is_tiered_prefix_of(root, source) {
        Ok(true) => Some(source.location().clone()),
        Ok(false) => copy_in_bucket(root, &named, source.location(), config),
        Err(error) => {
            return Ok(Some(format!(
                "cannot tell whether {} has a copy of the tiered objects in {named}: {error}; name \
                 the right prefix with --remote when you claim it",
                source.location()
            )));
        }
    };
    if let Some(copy) = copy
        && !has_pins_of(&named, source.location(), config)
    {
        write_location(root, &copy)?;
    }
    Ok(None)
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

/// Whether the server of the `named` prefix writes its backups to `source` itself. They are no copy
/// then, and tiered objects beside them date from before a change of buckets.
fn has_pins_of(named: &Location, source: &Location, config: Option<&ServerConfig>) -> bool {
    let hash = hash_of(source.to_string().as_bytes());
    let stem = format!("{}{hash:016x}-", pins::PREFIX);
    let listed = open_bucket(named, config).and_then(|bucket| bucket.list_first(&stem, 1));
    listed.is_ok_and(|pins| !pins.is_empty())
}

fn write_location(root: &Path, location: &Location) -> Result<(), BackupError> {
    let path = root.join(REMOTE_LOCATION);
    let bytes = fs::read(&path).map_err(failed("read", &path))?;
    let mut content: Value = document::decode(&bytes).expect("the file has just named a prefix");
    content["url"] = location.to_string().into();
    Ok(replace(&path, &document::encode(&content))?)
}
