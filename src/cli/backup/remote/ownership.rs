//! Keeps a copy of a data directory from replacing the backups of the directory that owns the
//! tiered prefix. The comparison of two backups cannot do that: a topic that the copy has deleted
//! looks like one that the original has deleted.

use super::list::FileList;
use super::pinning::{Pinning, has_pins};
use super::repository::{Repository, open_bucket};
use crate::backup::BackupOptions;
use crate::backup::error::BackupError;
use crate::broker::files::remote::{self, is_owner};
use crate::bucket::{BucketError, Location};
use crate::coordinator::group::beyond_end::shell_word;
use crate::format::properties::MetaProperties;
use crate::tiered::owner::Owner;

/// The source's relation to the tiered prefix.
pub enum Role {
    /// The source owns the prefix, or no owner is known.
    Original,
    /// Another directory owns the destination, or the tiered prefix that the source names.
    Copy { owned: Location },
}

impl Role {
    pub fn find(
        options: &BackupOptions,
        identity: &MetaProperties,
        repository: &Repository,
        pinning: Option<&Pinning>,
    ) -> Result<Role, BackupError> {
        let destination = &repository.bucket;
        let tiered = pinning.map(Pinning::bucket);
        let apart = tiered.filter(|bucket| bucket.location() != destination.location());
        for bucket in [destination].into_iter().chain(apart) {
            let Some(found) = Owner::read(bucket)? else { continue };
            // The same URL in another store may be the tiered prefix of an unrelated server.
            let is_unrelated =
                found.as_ref().is_ok_and(|owner| owner.cluster_id != identity.cluster_id);
            if is_unrelated && bucket.location() != destination.location() {
                continue;
            }
            if !is_owner(&options.directory, &identity.cluster_id, found.as_ref().ok()) {
                return Ok(Role::Copy { owned: bucket.location().clone() });
            }
        }
        // Where the tiered prefix is out of reach, the directory itself may show that it is a copy.
        if pinning.is_none()
            && let Some(owned) = remote::location(&options.directory)
            && !is_owner(&options.directory, &identity.cluster_id, None)
        {
            return Ok(Role::Copy { owned });
        }
        Ok(Role::Original)
    }

    pub fn is_copy(&self) -> bool {
        matches!(self, Role::Copy { .. })
    }

    /// A copy may back up only to a prefix without an owner that is new, or whose newest readable
    /// backup, `previous`, is that of a copy too.
    pub fn admit(
        &self,
        options: &BackupOptions,
        destination: &Location,
        numbers: &[u64],
        previous: Option<&FileList>,
    ) -> Result<(), BackupError> {
        let Role::Copy { owned } = self else { return Ok(()) };
        let is_free = numbers.is_empty() || previous.is_some_and(|list| list.is_of_copy);
        if is_free && owned != destination {
            return Ok(());
        }
        Err(BackupError::NotOwner {
            directory: shell_word(&options.directory.to_string_lossy()),
            owned: shell_word(&owned.to_string()),
            destination: destination.to_string(),
        })
    }
}

/// Refuses a source with another tiered prefix than that of the newest backup, `previous`, while
/// the backup's prefix has another owner. Such a source may well own a copy of that prefix.
pub fn refuse_other_prefix(
    options: &BackupOptions,
    identity: &MetaProperties,
    repository: &Repository,
    previous: &FileList,
) -> Result<(), BackupError> {
    let destination = repository.bucket.location();
    let Some(named) = previous.tiered_prefix() else { return Ok(()) };
    // `Role` has checked the owners of the source's prefix and of the destination.
    let own = remote::location(&options.directory);
    if own.is_some_and(|own| own == named || own == *destination) || named == *destination {
        return Ok(());
    }
    // The owner loses nothing if copied backups, or the backups of a copy, are replaced.
    let is_copied =
        previous.destination.as_ref().is_some_and(|url| *url != destination.to_string());
    if is_copied || previous.is_of_copy {
        return Ok(());
    }
    match is_of_other_owner(options, identity, &named, destination, previous) {
        Ok(false) => Ok(()),
        Ok(true) => Err(BackupError::OtherPrefix {
            destination: destination.to_string(),
            owned: named.to_string(),
        }),
        Err(error) if error.is_bucket_missing() || options.accepts_loss => Ok(()),
        Err(error) => Err(BackupError::UnknownOwner {
            destination: destination.to_string(),
            owned: named.to_string(),
            error,
        }),
    }
}

/// Whether another directory of this cluster owns `named`, and has its backups in `destination`.
fn is_of_other_owner(
    options: &BackupOptions,
    identity: &MetaProperties,
    named: &Location,
    destination: &Location,
    previous: &FileList,
) -> Result<bool, BucketError> {
    let tiered = open_bucket(named, options.config.as_ref())?;
    let has_other_owner = match Owner::read(&tiered)? {
        None => false,
        // An unreadable object does not show that the source is the owner.
        Some(Err(_)) => true,
        Some(Ok(owner)) => {
            owner.cluster_id == identity.cluster_id
                && !is_owner(&options.directory, &identity.cluster_id, Some(&owner))
        }
    };
    if has_other_owner && previous.destination.is_none() {
        // Only the pins tell whether such a list was written to its place, or copied there.
        return has_pins(&tiered, destination);
    }
    Ok(has_other_owner)
}
