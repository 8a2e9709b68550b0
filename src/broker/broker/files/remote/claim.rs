//! Makes a directory the owner of a prefix, on the operator's word.

use std::path::Path;

use super::binding::{Binding, Standing};
use super::ownership::{Claimant, OwnershipError};
use super::{FileError, Root, location};
use crate::broker::files::directory::{DirectoryError, read_identity};
use crate::broker::files::member;
use crate::bucket::{Bucket, BucketError};
use crate::format::remote::{MANIFEST_BYTES_MAX, Manifest, ObjectKind};
use crate::tiered::document::Unreadable;
use crate::tiered::owner::{self, Owner};

/// So many manifests are tried to tell this program's segments from those of Apache Kafka.
const MANIFESTS_MAX: usize = 3;

/// Why a directory has not become the owner.
#[derive(Debug, thiserror::Error)]
enum ClaimError {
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
/// One line with the cause and the remedy. The prefix of another cluster is refused.
pub fn claim(root: &Path, bucket: &Bucket) -> Result<String, String> {
    take_prefix(root, bucket).map_err(|error| error.to_string())
}

fn take_prefix(path: &Path, bucket: &Bucket) -> Result<String, ClaimError> {
    let name = path.display();
    let url = bucket.location();
    let Some((identity, _)) = read_identity(path)? else {
        return Err(ClaimError::NoIdentity { directory: name.to_string() });
    };
    let is_member = member::is_member(path);
    let root = Root { path, reserve: None };
    let claimant = Claimant { root, bucket, cluster_id: &identity.cluster_id, is_member };
    let found = match Owner::read(bucket)? {
        Some(Ok(found)) => {
            claimant.refuse_other_cluster(&found)?;
            Some(found)
        }
        Some(Err(Unreadable::Newer)) => {
            return Err(ClaimError::NewerOwner { url: url.to_string() });
        }
        Some(Err(Unreadable::Damaged)) | None => {
            check_unowned(claimant)?;
            None
        }
    };
    let mut binding = match Standing::read(root)? {
        Standing::Bound(binding) => binding,
        Standing::Fresh | Standing::Unbound(_) => Binding::new(root)?,
    };
    let own = claimant.new_owner();
    binding.add(&own, found.as_ref());
    binding.write(root)?;
    root.note_owned(bucket, &found.as_ref().unwrap_or(&own).cluster_id)?;
    own.write(bucket)?;
    Ok(match is_member {
        true => format!(
            "{name} now owns {url}, together with all other brokers that have its cluster id; if \
             the whole cluster is a copy, the original must not run"
        ),
        false => format!("{name} now owns {url}; any other server only reads from there"),
    })
}

/// Refuses a mistyped prefix, and that of Apache Kafka.
fn check_unowned(claimant: Claimant<'_>) -> Result<(), ClaimError> {
    let bucket = claimant.bucket;
    if location(claimant.root.path).as_ref() == Some(bucket.location()) {
        return Ok(());
    }
    let keys = owner::segment_keys(bucket)?;
    if keys.is_empty() {
        return Ok(claimant.refuse_empty_prefix()?);
    }
    let manifests = keys.iter().filter(|key| key.ends_with(ObjectKind::Manifest.extension()));
    for key in manifests.take(MANIFESTS_MAX) {
        let bytes = bucket.get(key, MANIFEST_BYTES_MAX)?;
        if bytes.is_some_and(|bytes| Manifest::decode(&bytes).is_some()) {
            return Ok(());
        }
    }
    Err(ClaimError::OtherProgram { url: bucket.location().to_string() })
}
