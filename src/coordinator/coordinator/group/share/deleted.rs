//! The last epochs of recently deleted groups.
//!
//! A leader does not hear of a deletion, and still writes when a lock expires. A new group with the
//! same id continues the epochs, so that the share coordinator fences such writes.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The deletions that one coordinator remembers.
const DELETED_GROUPS_MAX: usize = 256;

/// Ids may be long, so only their hashes are kept. A collision merely raises an epoch.
#[derive(Default, Debug)]
pub struct DeletedEpochs(VecDeque<(u64, i32)>);

impl DeletedEpochs {
    pub fn insert(&mut self, id: &str, epoch: i32) {
        self.0.truncate(DELETED_GROUPS_MAX - 1);
        self.0.push_front((hash_of(id), epoch));
    }

    pub fn get(&self, id: &str) -> Option<i32> {
        let wanted = hash_of(id);
        self.0.iter().filter(|(hash, _)| *hash == wanted).map(|(_, epoch)| *epoch).max()
    }
}

fn hash_of(id: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(id)
}
