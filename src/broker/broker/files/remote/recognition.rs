//! Tells a command whether a directory owns a prefix. Nothing here writes.

use std::path::Path;

use super::Root;
use super::binding::Standing;
use crate::broker::files::member;
use crate::bucket::{Bucket, BucketError};
use crate::tiered::owner::Owner;

/// Whether the directory at `root`, which has this cluster id, owns the prefix.
///
/// # Errors
/// The store did not respond.
pub fn may_write(root: &Path, cluster_id: &str, bucket: &Bucket) -> Result<bool, BucketError> {
    let Some(Ok(owner)) = Owner::read(bucket)? else { return Ok(false) };
    Ok(is_owner(root, cluster_id, Some(&owner)))
}

/// Whether the directory is the owner that the prefix's owner object describes. If that object is
/// unreadable, `owner` is `None`. Any directory then counts as the owner if it has been served with
/// a bucket and is no copy.
///
/// A renewal writes the directory's file before the object, so the object must be read first.
pub fn is_owner(root: &Path, cluster_id: &str, owner: Option<&Owner>) -> bool {
    let is_of_owning_cluster = member::is_member(root)
        && owner.is_some_and(|owner| owner.token.is_none() && owner.cluster_id == cluster_id);
    match Standing::read(Root { path: root, reserve: None }) {
        Ok(Standing::Bound(binding)) => {
            is_of_owning_cluster || owner.is_none_or(|owner| binding.has_token_of(owner))
        }
        Ok(Standing::Fresh) => is_of_owning_cluster,
        Ok(Standing::Unbound(_)) | Err(_) => false,
    }
}
