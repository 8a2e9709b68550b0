//! Deletes old backups: first their lists, then the parts that no remaining list names.

use std::collections::{BTreeSet, HashSet};
use std::num::NonZeroUsize;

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
    mut parts: HashSet<String>,
) -> Result<Option<String>, BackupError> {
    let mut numbers = BTreeSet::from_iter([known, &repository.numbers()?].concat());
    let (mut kept, mut damaged) = (0, None);
    while kept < keep.get()
        && let Some(number) = numbers.pop_last()
    {
        let Some(list) = repository.read_list(number)? else {
            damaged = Some(repository.url(&list_key(number)));
            continue;
        };
        kept += 1;
        for part in list.parts() {
            parts.remove(&part.key);
        }
    }
    numbers.iter().try_for_each(|it| lease.delete(&list_key(*it)))?;
    if let Some(url) = damaged {
        return Ok(Some(format!(
            "{url} is damaged, so no space is freed until that backup expires or you delete that \
             object"
        )));
    }
    parallel::try_map(parts.iter(), THREADS, |it| lease.delete(it)).map(|_| None)
}
