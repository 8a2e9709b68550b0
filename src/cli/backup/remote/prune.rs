//! Deletes old backups: first their lists, then the parts that no remaining list names.

use std::collections::{BTreeSet, HashSet};
use std::num::NonZeroUsize;

use super::lease::Exclusion;
use super::repository::{Repository, list_key};
use crate::backup::THREADS;
use crate::backup::error::BackupError;
use crate::internals::parallel;

pub struct Pruned {
    /// The number of backups that were deleted.
    pub backups: usize,
    /// The number of parts that were deleted.
    pub parts: usize,
    /// Set if a damaged list has prevented the deletion of parts.
    pub warning: Option<String>,
}

/// The objects that the kept backups do not need.
#[derive(PartialEq, Eq, Debug)]
struct Unneeded {
    backups: BTreeSet<u64>,
    parts: HashSet<String>,
    /// A kept backup whose list is damaged. It may need any part.
    damaged: Option<u64>,
}

/// Returns the keys of a backup's parts, or `None` if its list is damaged.
type ReadParts<'a> = &'a dyn Fn(u64) -> Result<Option<Vec<String>>, BackupError>;

/// Keeps the newest `keep` intact backups, and deletes those of `parts` that they do not need.
/// `known` has the backups that this run has seen or made, in case a listing omits one.
pub fn run(
    repository: &Repository,
    exclusion: &dyn Exclusion,
    known: &[u64],
    keep: NonZeroUsize,
    parts: HashSet<String>,
) -> Result<Pruned, BackupError> {
    let mut numbers: BTreeSet<u64> = repository.numbers()?.into_iter().collect();
    numbers.extend(known);
    let read_parts = |number| -> Result<Option<Vec<String>>, BackupError> {
        let Some(list) = repository.read_list(number)? else { return Ok(None) };
        Ok(Some(list.parts().map(|part| part.key).collect()))
    };
    let Unneeded { backups, parts, damaged } = unneeded(numbers, parts, keep, &read_parts)?;

    let delete = |key: &String| -> Result<(), BackupError> {
        exclusion.check()?;
        Ok(repository.bucket.delete(key)?)
    };
    for number in &backups {
        delete(&list_key(*number))?;
    }
    parallel::try_map(parts.iter(), THREADS, delete)?;

    let warning = damaged.map(|number| {
        format!(
            "{} is damaged, so no space is freed until that backup expires or you delete that \
             object",
            repository.url(&list_key(number))
        )
    });
    Ok(Pruned { backups: backups.len(), parts: parts.len(), warning })
}

/// Removes the newest `keep` intact backups and their parts from the two sets, and returns the
/// rest.
fn unneeded(
    mut backups: BTreeSet<u64>,
    mut parts: HashSet<String>,
    keep: NonZeroUsize,
    read_parts: ReadParts<'_>,
) -> Result<Unneeded, BackupError> {
    let mut kept = 0;
    let mut damaged = None;
    while kept < keep.get()
        && let Some(number) = backups.pop_last()
    {
        let Some(needed) = read_parts(number)? else {
            damaged = Some(number);
            continue;
        };
        kept += 1;
        for key in needed {
            parts.remove(&key);
        }
    }
    if damaged.is_some() {
        parts.clear();
    }
    Ok(Unneeded { backups, parts, damaged })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps two of the backups 1 to 4. Each has a shared part, and one with its number as the key.
    #[track_caller]
    fn check(damaged: Option<u64>, backups: &[u64], parts: &[&str]) {
        let read_parts = |number: u64| -> Result<Option<Vec<String>>, BackupError> {
            if damaged == Some(number) {
                return Ok(None);
            }
            Ok(Some(vec!["shared".to_owned(), number.to_string()]))
        };
        let stored = HashSet::from(["shared", "unnamed", "1", "2", "3", "4"].map(str::to_owned));
        let keep = NonZeroUsize::new(2).expect("it is not zero");
        let outcome = unneeded(BTreeSet::from([1, 2, 3, 4]), stored, keep, &read_parts);
        let expected = Unneeded {
            backups: backups.iter().copied().collect(),
            parts: parts.iter().copied().map(str::to_owned).collect(),
            damaged,
        };
        assert_eq!(outcome.expect("no read fails"), expected);
    }

    #[test]
    fn the_newest_backups_keep_their_parts() {
        check(None, &[1, 2], &["unnamed", "1", "2"]);
    }

    #[test]
    fn a_damaged_list_does_not_count_and_keeps_all_parts() {
        check(Some(4), &[1], &[]);
    }
}
