//! Decides which backups and which parts a pruning deletes.

use std::collections::{BTreeSet, HashSet};
use std::num::NonZeroUsize;

use crate::backup::error::BackupError;

/// The keys of the parts that a backup needs, or `None` if its list is damaged.
type Needed = Result<Option<Vec<String>>, BackupError>;

/// The objects to delete.
pub struct Expiry {
    /// The numbers of the backups that are older than all kept ones.
    pub backups: BTreeSet<u64>,
    /// The keys of the parts that no remaining backup needs.
    pub parts: HashSet<String>,
    /// A remaining backup whose list is damaged. It may need any part.
    pub damaged: Option<u64>,
}

impl Expiry {
    /// Keeps the newest `keep` intact ones of `backups`.
    pub fn decide(
        backups: BTreeSet<u64>,
        parts: HashSet<String>,
        keep: NonZeroUsize,
        needed_by: &dyn Fn(u64) -> Needed,
    ) -> Result<Expiry, BackupError> {
        let mut expiry = Expiry { backups, parts, damaged: None };
        let mut kept = 0;
        while kept < keep.get()
            && let Some(number) = expiry.backups.pop_last()
        {
            let Some(needed) = needed_by(number)? else {
                expiry.damaged = Some(number);
                continue;
            };
            kept += 1;
            for key in &needed {
                expiry.parts.remove(key);
            }
        }
        if expiry.damaged.is_some() {
            expiry.parts.clear();
        }
        Ok(expiry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps two of four backups. Each needs the part with its number, and a shared one.
    fn decide(damaged: Option<u64>) -> Expiry {
        let parts = ["1", "2", "3", "4", "shared"].map(str::to_owned);
        let keep = NonZeroUsize::new(2).expect("it is not zero");
        let needed_by = |number: u64| -> Needed {
            let is_intact = Some(number) != damaged;
            Ok(is_intact.then(|| vec![number.to_string(), "shared".to_owned()]))
        };
        let decided = Expiry::decide(BTreeSet::from([1, 2, 3, 4]), parts.into(), keep, &needed_by);
        decided.expect("no reading fails")
    }

    #[test]
    fn the_newest_backups_stay_with_all_their_parts() {
        let expiry = decide(None);
        assert_eq!(expiry.backups, BTreeSet::from([1, 2]));
        assert_eq!(expiry.parts, HashSet::from(["1", "2"].map(str::to_owned)));
    }

    #[test]
    fn a_damaged_backup_does_not_count_and_keeps_all_parts() {
        let expiry = decide(Some(3));
        assert_eq!(expiry.backups, BTreeSet::from([1]));
        assert_eq!(expiry.parts, HashSet::new());
        assert_eq!(expiry.damaged, Some(3));
    }
}
