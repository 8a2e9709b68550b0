//! Keeps a copy of a data directory from replacing the backups of the directory that owns the
//! tiered prefix. The comparison of two backups cannot do that: a topic that the copy has deleted
//! looks like one that the original has deleted.

use super::list::FileList;
use super::pinning::Pinning;
use super::repository::Repository;
use crate::backup::BackupOptions;
use crate::backup::error::BackupError;
use crate::broker::files::remote::{self, is_owner};
use crate::bucket::Location;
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
