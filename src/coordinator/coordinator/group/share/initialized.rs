//! Tells whether a share group relies on the state that the share coordinator has for a partition.

use crate::coordinator::group::machine::GroupCoordinator;
use crate::coordinator::share::ShareKey;

impl GroupCoordinator {
    /// Whether the group has recorded that the partition's state exists, and is not deleting it.
    pub fn has_initialized(&self, key: &ShareKey) -> bool {
        let Some(group) = self.shares.by_id.get(&key.group) else { return false };
        let Some(topic) = group.topics.get(&key.topic) else { return false };
        topic.initialized.contains(&key.partition.0.cast_signed())
    }
}
