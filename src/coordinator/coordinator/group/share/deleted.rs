//! The last epochs of recently deleted share groups.
//!
//! A partition's leader is not told when a group is deleted, and still writes the group's state
//! when a record's lock expires. A new group with the same id continues the old group's epochs, so
//! that the share coordinator fences such writes.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The number of deletions that one coordinator remembers.
const DELETED_GROUPS_MAX: usize = 256;

#[derive(Debug)]
struct DeletedGroup {
    /// Ids may be long, so only their hashes are kept. A collision merely raises an epoch.
    id_hash: u64,
    epoch: i32,
}

#[derive(Default, Debug)]
pub struct DeletedEpochs {
    newest_first: VecDeque<DeletedGroup>,
}

impl DeletedEpochs {
    /// Remembers the last epoch of a deleted group. If the list is full, its oldest entry goes.
    pub fn insert(&mut self, id: &str, epoch: i32) {
        self.newest_first.truncate(DELETED_GROUPS_MAX - 1);
        self.newest_first.push_front(DeletedGroup { id_hash: hash_of(id), epoch });
    }

    /// The highest remembered epoch of a deleted group with this id.
    pub fn get(&self, id: &str) -> Option<i32> {
        let id_hash = hash_of(id);
        let matching = self.newest_first.iter().filter(|group| group.id_hash == id_hash);
        matching.map(|group| group.epoch).max()
    }
}

fn hash_of(id: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(id)
}
