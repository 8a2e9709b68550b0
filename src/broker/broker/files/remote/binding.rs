//! `uringlog-remote-owner.json`: the tokens that a directory has put into its bucket. They count
//! only in the directory that wrote them, so a copy of the file is worthless.

use std::os::unix::fs::MetadataExt;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{FileError, Root};
use crate::format::root_files::{BACKUP_MANIFEST, REMOTE_LOCATION, REMOTE_OWNER};
use crate::internals::fs;
use crate::tiered::document;
use crate::tiered::owner::Owner;

/// Earlier tokens stay valid, because a renewal may not reach the store, or reach it late. These
/// last a day, so a prefix that was copied to another bucket in that time needs no claim.
const TOKENS_MAX: usize = 144;

/// The device number is left out, because it can change with each mount.
#[derive(Serialize, Deserialize, Clone)]
pub(super) struct Binding {
    inode: u64,
    /// `None` if the file system or the container does not tell.
    birth_ns: Option<u64>,
    /// Oldest first.
    tokens: Vec<String>,
}

/// How a directory relates to the file.
pub(super) enum Standing {
    /// It has never been served with a bucket.
    Fresh,
    /// It has written the file.
    Bound(Binding),
    /// It needs a claim, for the reason in this clause.
    Unbound(String),
}

impl Standing {
    pub fn read(root: Root<'_>) -> Result<Standing, FileError> {
        let has = |name| fs::exists(root.path.join(name));
        let why = match root.read::<Binding>(REMOTE_OWNER)? {
            Some(Ok(binding)) if binding.is_of(&Binding::new(root)?) => {
                return Ok(Standing::Bound(binding));
            }
            Some(Ok(_)) => "this directory is a copy".to_owned(),
            Some(Err(why)) => format!("{REMOTE_OWNER} {why}"),
            None if has(BACKUP_MANIFEST) => "this directory comes from a backup".to_owned(),
            None if has(REMOTE_LOCATION) => format!("this directory lacks {REMOTE_OWNER}"),
            None => return Ok(Standing::Fresh),
        };
        Ok(Standing::Unbound(why))
    }
}

impl Binding {
    pub fn new(root: Root<'_>) -> Result<Binding, FileError> {
        let found = fs::metadata(root.path).map_err(|error| FileError::read(root.path, error))?;
        let birth_ns = found.created().ok().and_then(nanoseconds_of);
        Ok(Binding { inode: found.ino(), birth_ns, tokens: Vec::new() })
    }

    pub fn has_token_of(&self, owner: &Owner) -> bool {
        owner.token.as_ref().is_some_and(|token| self.tokens.contains(token))
    }

    /// Adds the token of `next`. The token of `current` stays, however many renewals fail.
    pub fn add(&mut self, next: &Owner, current: Option<&Owner>) {
        let current = current.and_then(|owner| owner.token.as_ref());
        if TOKENS_MAX <= self.tokens.len() {
            let is_oldest_current = self.tokens.first() == current;
            self.tokens.remove(usize::from(is_oldest_current));
        }
        self.tokens.extend(next.token.clone());
    }

    pub fn write(&self, root: Root<'_>) -> Result<(), FileError> {
        root.write(REMOTE_OWNER, &document::encode(self))
    }

    fn is_of(&self, directory: &Binding) -> bool {
        let births = self.birth_ns.zip(directory.birth_ns);
        self.inode == directory.inode && births.is_none_or(|(one, other)| one == other)
    }
}

/// Some file systems report an unknown time as zero.
fn nanoseconds_of(time: SystemTime) -> Option<u64> {
    let since_epoch = time.duration_since(UNIX_EPOCH).ok()?;
    let nanoseconds = u64::try_from(since_epoch.as_nanos()).ok()?;
    (0 < nanoseconds).then_some(nanoseconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(inode: u64, birth_ns: Option<u64>) -> Binding {
        Binding { inode, birth_ns, tokens: Vec::new() }
    }

    #[test]
    fn the_birth_time_counts_where_it_is_known() {
        let directories = [(2, Some(7)), (2, None), (2, Some(8)), (3, Some(7)), (3, None)];
        let found =
            directories.map(|(inode, birth)| binding(2, Some(7)).is_of(&binding(inode, birth)));
        assert_eq!(found, [true, true, false, false, false]);
    }

    #[test]
    fn failed_renewals_never_displace_the_token_in_the_bucket() {
        let owner = |token: usize| Owner { cluster_id: "c".into(), token: Some(token.to_string()) };
        let mut binding = binding(2, None);
        (0..200).for_each(|token| binding.add(&owner(token), Some(&owner(0))));
        let kept = [0, 1, 199].map(|token| binding.has_token_of(&owner(token)));
        assert_eq!(kept, [true, false, true]);
        assert_eq!(binding.tokens.len(), TOKENS_MAX);
    }
}
