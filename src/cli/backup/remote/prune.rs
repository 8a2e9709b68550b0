//! Deletes old backups: first their lists, then the parts that no remaining list names.

use std::collections::{BTreeSet, HashSet};
use std::num::NonZeroUsize;

use super::expiry::Expiry;
use super::lease::Lease;
use super::repository::{Repository, list_key};
use crate::backup::THREADS;
use crate::backup::error::BackupError;
use crate::internals::parallel;

/// Keeps the newest `keep` intact backups, and deletes those of `parts` that they do not need.
/// `known` has the backups that this run has seen or made, in case a listing omits one. Returns a
/// warning if a damaged list prevents the deletion of parts.
pub fn run(
    repository: &Repository,
    lease: &Lease<'_>,
    known: &[u64],
    keep: NonZeroUsize,
    parts: HashSet<String>,
) -> Result<Option<String>, BackupError> {
    let mut numbers = BTreeSet::from_iter(repository.numbers()?);
    numbers.extend(known);
    let expiry = Expiry::decide(numbers, parts, keep, &|number| {
        let list = repository.read_list(number)?;
        Ok(list.map(|list| list.parts().map(|part| part.key).collect()))
    })?;
    for number in expiry.backups {
        lease.delete(&list_key(number))?;
    }
    parallel::try_map(expiry.parts.iter(), THREADS, |key| lease.delete(key))?;
    Ok(expiry.damaged.map(|number| {
        format!(
            "{} is damaged, so no space is freed until that backup expires or you delete that \
             object",
            repository.url(&list_key(number))
        )
    }))
}
