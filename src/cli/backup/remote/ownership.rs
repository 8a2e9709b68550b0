//! Keeps a copy of a data directory from replacing the backups of the original.
//!
//! The original is the directory that owns the *tiered prefix*, the place in a bucket that has the
//! old segments of tiered topics. The comparison of two backups cannot recognize a copy: a topic
//! that the copy has deleted looks like one that the original has deleted.

use super::list::FileList;
use super::pinning::{Pinning, has_pins};
use super::repository::{Repository, open_bucket};
use crate::backup::BackupOptions;
use crate::backup::error::BackupError;
use crate::broker::files::remote::{self, is_owner};
use crate::bucket::{BucketError, Location};
use crate::format::properties::MetaProperties;
use crate::internals::shell::shell_word;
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
        let separate_tiered = tiered.filter(|bucket| bucket.location() != destination.location());
        for bucket in [destination].into_iter().chain(separate_tiered) {
            let Some(decoded) = Owner::read(bucket)? else { continue };
            let owner = decoded.as_ref().ok();
            // The same URL in another store may be the tiered prefix of an unrelated server.
            let is_unrelated = owner.is_some_and(|owner| owner.cluster_id != identity.cluster_id);
            if is_unrelated && bucket.location() != destination.location() {
                continue;
            }
            if !is_owner(&options.directory, &identity.cluster_id, owner) {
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

    /// Refuses a copy, unless the destination has no owner and is new or holds a copy's backups.
    /// The newest readable backup, `previous`, tells whose backups those are.
    pub fn admit(
        &self,
        options: &BackupOptions,
        destination: &Location,
        numbers: &[u64],
        previous: Option<&FileList>,
    ) -> Result<(), BackupError> {
        let Role::Copy { owned } = self else { return Ok(()) };
        let is_open_to_copies = numbers.is_empty() || previous.is_some_and(|list| list.is_of_copy);
        if is_open_to_copies && owned != destination {
            return Ok(());
        }
        Err(BackupError::NotOwner {
            directory: shell_word(&options.directory.to_string_lossy()),
            owned: shell_word(&owned.to_string()),
            destination: destination.to_string(),
        })
    }
}

/// Refuses the source if the newest backup, `previous`, names another tiered prefix than the source
/// does, and another directory owns that prefix. [`Role`] does not catch such a source, because the
/// source may own a copy of that prefix.
pub fn refuse_other_prefix(
    options: &BackupOptions,
    identity: &MetaProperties,
    repository: &Repository,
    previous: &FileList,
) -> Result<(), BackupError> {
    let destination = repository.bucket.location();
    let Some(backup_prefix) = previous.tiered_prefix() else { return Ok(()) };
    // `Role` has checked the owners of the source's prefix and of the destination.
    let source_prefix = remote::location(&options.directory);
    let is_checked = backup_prefix == *destination
        || source_prefix.is_some_and(|prefix| prefix == backup_prefix || prefix == *destination);
    if is_checked {
        return Ok(());
    }
    // The owner loses nothing if copied backups, or the backups of a copy, are replaced.
    let is_copied =
        previous.destination.as_ref().is_some_and(|url| *url != destination.to_string());
    if is_copied || previous.is_of_copy {
        return Ok(());
    }
    match is_of_other_owner(options, identity, &backup_prefix, destination, previous) {
        Ok(false) => Ok(()),
        Ok(true) => Err(BackupError::OtherPrefix {
            destination: destination.to_string(),
            owned: backup_prefix.to_string(),
        }),
        Err(error) if error.is_bucket_missing() || options.accepts_loss => Ok(()),
        Err(error) => Err(BackupError::UnknownOwner {
            destination: destination.to_string(),
            owned: backup_prefix.to_string(),
            error,
        }),
    }
}

/// Whether another directory of this cluster owns `backup_prefix`, and has its backups in
/// `destination`.
fn is_of_other_owner(
    options: &BackupOptions,
    identity: &MetaProperties,
    backup_prefix: &Location,
    destination: &Location,
    previous: &FileList,
) -> Result<bool, BucketError> {
    let tiered = open_bucket(backup_prefix, options.config.as_ref())?;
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
        // An older list lacks its destination. Only the pins then tell whether the list was written
        // to its present place or copied there.
        return has_pins(&tiered, destination);
    }
    Ok(has_other_owner)
}
