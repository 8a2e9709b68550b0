//! Tells a command whether a stopped directory may write to a prefix.

use std::path::Path;

use super::Root;
use super::binding::Standing;
use crate::broker::files::member;
use crate::bucket::{Bucket, BucketError};
use crate::tiered::owner::Owner;

/// Whether the directory at `root`, which has this cluster id, owns the prefix. Changes nothing.
///
/// # Errors
/// The store did not answer.
pub fn may_write(root: &Path, cluster_id: &str, bucket: &Bucket) -> Result<bool, BucketError> {
    let Some(Ok(owner)) = Owner::read(bucket)? else { return Ok(false) };
    let Ok(Standing::Bound(binding)) = Standing::read(Root { path: root, reserve: None }) else {
        return Ok(false);
    };
    Ok(match owner.token {
        Some(_) => binding.has_token_of(&owner),
        None => member::is_member(root) && owner.cluster_id == cluster_id,
    })
}
