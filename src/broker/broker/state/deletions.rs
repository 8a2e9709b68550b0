//! The advances of log starts that a shard has yet to compare with the offsets of groups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::coordinator::group::overtaken::DeletedOffsets;
use crate::units::{Offset, PartitionId, TopicId};

/// One shard's state of [`overtaking`](crate::broker::overtaking).
#[derive(Default)]
pub(crate) struct Deletions {
    /// The deletions in this shard's partitions that the other shards don't know yet.
    pub unannounced: RefCell<BTreeMap<(TopicId, PartitionId), Range<Offset>>>,
    /// The deletions that wait for each of this shard's group coordinators to be loaded.
    pub waiting: RefCell<BTreeMap<PartitionId, DeletedOffsets>>,
}
