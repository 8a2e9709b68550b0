//! Makes a directory the owner of a prefix, on the operator's word.

use std::path::Path;

use super::binding::{Binding, Standing};
use super::ownership::Claimant;
use super::{Root, location};
use crate::broker::files::directory::read_identity;
use crate::broker::files::member;
use crate::bucket::Bucket;
use crate::format::remote::{MANIFEST_BYTES_MAX, Manifest, ObjectKind};
use crate::tiered::document::Unreadable;
use crate::tiered::owner::{self, Owner};

/// So many manifests are tried to tell this program's segments from those of Apache Kafka.
const MANIFESTS_MAX: usize = 3;

/// Claims the prefix, and returns a line for the user. The directory's server may be running.
///
/// # Errors
/// One line with the cause and the remedy. The prefix of another cluster is refused.
pub fn claim(root: &Path, bucket: &Bucket) -> Result<String, String> {
    let (name, url) = (root.display(), bucket.location());
    let (identity, _) = read_identity(root)
        .map_err(|it| it.to_string())?
        .ok_or_else(|| format!("{name} is no data directory: it has no meta.properties"))?;
    let (is_member, root) = (member::is_member(root), Root { path: root, reserve: None });
    let claimant = Claimant { root, bucket, cluster_id: &identity.cluster_id, is_member };
    let found = match Owner::read(bucket).map_err(|it| it.to_string())? {
        Some(Ok(found)) => claimant.refuse_other_cluster(&found).map(|()| Some(found))?,
        Some(Err(why @ Unreadable::Newer)) => {
            return Err(format!("{url}/{} {why}; use that release", owner::KEY));
        }
        Some(Err(Unreadable::Damaged)) | None => check_unowned(claimant).map(|()| None)?,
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
fn check_unowned(claimant: Claimant<'_>) -> Result<(), String> {
    let bucket = claimant.bucket;
    if location(claimant.root.path).as_ref() == Some(bucket.location()) {
        return Ok(());
    }
    let keys = owner::segment_keys(bucket).map_err(|it| it.to_string())?;
    if keys.is_empty() {
        return claimant.refuse_empty_prefix();
    }
    let manifests = keys.iter().filter(|it| it.ends_with(ObjectKind::Manifest.extension()));
    for key in manifests.take(MANIFESTS_MAX) {
        let bytes = bucket.get(key, MANIFEST_BYTES_MAX).map_err(|it| it.to_string())?;
        if bytes.is_some_and(|it| Manifest::decode(&it).is_some()) {
            return Ok(());
        }
    }
    Err(format!(
        "{} has the tiered segments of another program, such as Apache Kafka; name another prefix \
         with --remote",
        bucket.location()
    ))
}
