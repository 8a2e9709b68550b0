//! `uringlog-remote-owner.json`: the tokens that a directory has put into its bucket.
//!
//! A *token* is a random id in the prefix's owner object, and each renewal writes a new one. The
//! file *binds* the tokens to the inode and birth time of the directory, so they do not count in a
//! copy of that directory.

use std::os::unix::fs::MetadataExt;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{FileError, Root};
use crate::format::root_files::{BACKUP_MANIFEST, REMOTE_LOCATION, REMOTE_OWNER};
use crate::internals::fs;
use crate::tiered::document;
use crate::tiered::owner::Owner;

/// The number of tokens that stay valid. Earlier tokens count because a renewal may reach the store
/// late or never. This many last a day, so a prefix that was copied to another bucket within that
/// time needs no claim.
const TOKENS_MAX: usize = 144;

/// The file's content. The device number is left out, because it can change with each mount.
#[derive(Serialize, Deserialize)]
pub(super) struct Binding {
    inode: u64,
    /// The directory's birth time, unless the file system or the container hides it.
    birth_ns: Option<u64>,
    /// The valid tokens, oldest first.
    tokens: Vec<String>,
}

/// The relation between a directory and the file.
pub(super) enum Standing {
    /// The directory has never been served with a bucket.
    Fresh,
    /// This very directory has written the file.
    Bound(Binding),
    /// The directory needs a claim. The text gives the reason, as a clause for a message.
    Unbound(String),
}

impl Standing {
    pub fn read(root: Root<'_>) -> Result<Standing, FileError> {
        let has_file = |name| fs::exists(root.path.join(name));
        let reason = match root.read::<Binding>(REMOTE_OWNER)? {
            Some(Ok(binding)) => {
                let this_directory = Binding::new(root)?;
                if binding.is_of(&this_directory) {
                    return Ok(Standing::Bound(binding));
                }
                "this directory is a copy".to_owned()
            }
            Some(Err(unreadable)) => format!("{REMOTE_OWNER} {unreadable}"),
            None if has_file(BACKUP_MANIFEST) => "this directory comes from a backup".to_owned(),
            None if has_file(REMOTE_LOCATION) => format!("this directory lacks {REMOTE_OWNER}"),
            None => return Ok(Standing::Fresh),
        };
        Ok(Standing::Unbound(reason))
    }
}

impl Binding {
    /// Makes a binding to this directory, without any tokens.
    pub fn new(root: Root<'_>) -> Result<Binding, FileError> {
        let metadata =
            fs::metadata(root.path).map_err(|error| FileError::read(root.path, error))?;
        let birth_ns = metadata.created().ok().and_then(nanoseconds_of);
        Ok(Binding { inode: metadata.ino(), birth_ns, tokens: Vec::new() })
    }

    pub fn has_token_of(&self, owner: &Owner) -> bool {
        owner.token.as_ref().is_some_and(|token| self.tokens.contains(token))
    }

    /// Adds the token of `next`. The token of `current` stays, however many renewals fail.
    pub fn add(&mut self, next: &Owner, current: Option<&Owner>) {
        let current_token = current.and_then(|owner| owner.token.as_ref());
        if TOKENS_MAX <= self.tokens.len() {
            let oldest_unused = if self.tokens.first() == current_token { 1 } else { 0 };
            self.tokens.remove(oldest_unused);
        }
        if let Some(token) = &next.token {
            self.tokens.push(token.clone());
        }
    }

    /// Changes the file, and binds it to this directory if it is not bound yet.
    pub fn update(root: Root<'_>, change: impl FnOnce(&mut Binding)) -> Result<(), FileError> {
        let _lock = root.lock();
        let mut binding = match Standing::read(root)? {
            Standing::Bound(binding) => binding,
            Standing::Fresh | Standing::Unbound(_) => Binding::new(root)?,
        };
        change(&mut binding);
        root.write(REMOTE_OWNER, &document::encode(&binding))
    }

    /// Whether both bindings name the same directory. Birth times count only if both are known.
    fn is_of(&self, directory: &Binding) -> bool {
        let have_same_birth = match (self.birth_ns, directory.birth_ns) {
            (Some(stored), Some(actual)) => stored == actual,
            _ => true,
        };
        self.inode == directory.inode && have_same_birth
    }
}

/// The nanoseconds since the Unix epoch. Returns `None` for zero, which is how some file systems
/// report an unknown time.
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
    fn a_claim_and_a_renewal_at_the_same_time_keep_both_tokens() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::create(directory.path().join("meta.properties")).expect("it is writable");
        let root = Root { path: directory.path(), reserve: None };
        let add_tokens = || {
            for _ in 0..20 {
                Binding::update(root, |binding| binding.tokens.push("token".into()))
                    .expect("it is written");
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(add_tokens);
            add_tokens();
        });
        let Ok(Standing::Bound(binding)) = Standing::read(root) else { panic!("it is not bound") };
        assert_eq!(binding.tokens.len(), 40);
    }

    #[test]
    fn failed_renewals_never_displace_the_token_in_the_bucket() {
        let owner = |token: usize| Owner { cluster_id: "c".into(), token: Some(token.to_string()) };
        let mut binding = binding(2, None);
        for token in 0..200 {
            binding.add(&owner(token), Some(&owner(0)));
        }
        let kept = [0, 1, 199].map(|token| binding.has_token_of(&owner(token)));
        assert_eq!(kept, [true, false, true]);
        assert_eq!(binding.tokens.len(), TOKENS_MAX);
    }
}
