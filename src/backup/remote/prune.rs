//! Deletes old backups: first their lists, then the parts that no remaining list names.

use std::collections::HashSet;
use std::num::NonZeroUsize;

use super::lease::Lease;
use super::repository::{Repository, list_key};
use crate::backup::THREADS;
use crate::backup::error::BackupError;
use crate::disk::parallel;

/// Keeps the newest `keep` backups, of which `newest` was just written. `parts` has the keys of all
/// parts. Returns a warning if none of them could be deleted.
pub fn old_backups(
    repository: &Repository,
    lease: &Lease<'_>,
    (newest, keep): (u64, NonZeroUsize),
    parts: HashSet<String>,
) -> Result<Option<String>, BackupError> {
    let numbers = repository.numbers()?;
    if numbers.last() != Some(&newest) {
        return Ok(Some(format!(
            "the store does not list backup {newest} as the newest, so nothing is deleted"
        )));
    }
    let (old, kept) = numbers.split_at(numbers.len().saturating_sub(keep.get()));
    old.iter().try_for_each(|it| lease.delete(&list_key(*it)))?;
    unlisted_parts(repository, lease, kept, parts)
}

/// Deletes those of `parts` that none of the `kept` backups needs.
pub fn unlisted_parts(
    repository: &Repository,
    lease: &Lease<'_>,
    kept: &[u64],
    mut parts: HashSet<String>,
) -> Result<Option<String>, BackupError> {
    for number in kept {
        let Some(list) = repository.read_list(*number)? else {
            return Ok(Some(format!(
                "{} is damaged, so no space is freed until that backup expires or you delete that \
                 object",
                repository.url(&list_key(*number))
            )));
        };
        for part in list.parts() {
            parts.remove(&part.key);
        }
    }
    parallel::try_map(parts.iter(), THREADS, |it| lease.delete(it)).map(|_| None)
}
