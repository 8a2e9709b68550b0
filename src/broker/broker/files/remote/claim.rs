//! `uringlog remote claim`: makes a data directory the owner of a prefix in a bucket, because the
//! operator says so.

use std::path::Path;

use super::binding::Binding;
use super::ownership::{Claimant, OwnershipError};
use super::{FileError, Root, location};
use crate::broker::files::directory::{DirectoryError, read_identity};
use crate::broker::files::member;
use crate::bucket::{Bucket, BucketError};
use crate::format::remote::{MANIFEST_BYTES_MAX, Manifest, ObjectKind};
use crate::tiered::document::Unreadable;
use crate::tiered::owner::{self, Owner};

/// The most manifests that are read to tell this program's segments from those of Apache Kafka.
const MANIFESTS_MAX: usize = 3;

/// Why a directory has not become the owner. The message is one line with the cause and the remedy.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ClaimError(Cause);

/// The causes of a [`ClaimError`]. They are private, because some of their types are.
#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error(transparent)]
    Write(#[from] owner::WriteError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error("{directory} is no data directory: it has no meta.properties")]
    NoIdentity { directory: String },
    #[error("{url}/{} {}; use that release", owner::KEY, Unreadable::Newer)]
    NewerOwner { url: String },
    #[error(
        "{url} has the tiered segments of another program, such as Apache Kafka; name another \
         prefix with --remote"
    )]
    OtherProgram { url: String },
}

/// Claims the prefix, and returns a line for the user. The directory's server may be running.
///
/// # Errors
/// The prefix belongs to another cluster or program, or the directory or the store can't be used.
pub fn claim(root: &Path, bucket: &Bucket) -> Result<String, ClaimError> {
    take_prefix(root, bucket).map_err(ClaimError)
}

fn take_prefix(path: &Path, bucket: &Bucket) -> Result<String, Cause> {
    let directory = path.display();
    let url = bucket.location();
    let Some((identity, _)) = read_identity(path)? else {
        return Err(Cause::NoIdentity { directory: directory.to_string() });
    };
    let is_member = member::is_member(path);
    let root = Root { path, reserve: None };
    let claimant = Claimant { root, bucket, cluster_id: &identity.cluster_id, is_member };

    let old_owner = match Owner::read(bucket)? {
        Some(Ok(owner)) => {
            claimant.refuse_other_cluster(&owner)?;
            Some(owner)
        }
        Some(Err(Unreadable::Newer)) => return Err(Cause::NewerOwner { url: url.to_string() }),
        Some(Err(Unreadable::Damaged)) | None => {
            check_unowned(claimant)?;
            None
        }
    };

    // The new token is durable in the directory before it goes into the bucket.
    let new_owner = claimant.new_owner();
    Binding::update(root, |binding| binding.add(&new_owner, old_owner.as_ref()))?;
    let current_owner = old_owner.as_ref().unwrap_or(&new_owner);
    root.note_owned(bucket, &current_owner.cluster_id)?;
    new_owner.write(bucket)?;

    if is_member {
        Ok(format!(
            "{directory} now owns {url}, together with all other brokers that have its cluster id; \
             if the whole cluster is a copy, the original must not run"
        ))
    } else {
        Ok(format!("{directory} now owns {url}; any other server only reads from there"))
    }
}

/// Checks a prefix that has no readable owner. Refuses one that seems mistyped, and one with the
/// segments of Apache Kafka.
fn check_unowned(claimant: Claimant<'_>) -> Result<(), Cause> {
    let bucket = claimant.bucket;
    let last_owned = location(claimant.root.path);
    if last_owned.as_ref() == Some(bucket.location()) {
        return Ok(());
    }

    let keys = owner::segment_keys(bucket)?;
    if keys.is_empty() {
        claimant.refuse_empty_prefix()?;
        return Ok(());
    }

    let manifests = keys.iter().filter(|key| key.ends_with(ObjectKind::Manifest.extension()));
    for key in manifests.take(MANIFESTS_MAX) {
        let bytes = bucket.get(key, MANIFEST_BYTES_MAX)?;
        if bytes.is_some_and(|bytes| Manifest::decode(&bytes).is_some()) {
            return Ok(());
        }
    }
    Err(Cause::OtherProgram { url: bucket.location().to_string() })
}
