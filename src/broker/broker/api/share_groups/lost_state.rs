//! Marks the partitions of a DescribeShareGroupOffsets answer whose stored state is lost.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use crate::broker::share_state::lost;
use crate::broker::state::BrokerShard;
use crate::coordinator::share::ShareKey;
use crate::units::{PartitionId, TopicId};
use crate::wire::share_offsets::GroupOffsets;

/// Only the partitions without a start offset cost further calls.
pub(super) async fn mark(broker: &Rc<BrokerShard>, offsets: &mut GroupOffsets) {
    let Ok(topics) = &mut offsets.topics else { return };
    let group: Arc<str> = offsets.group.as_str().into();
    let key_of = |topic: TopicId, index: i32| ShareKey {
        group: group.clone(),
        topic,
        partition: PartitionId(index.cast_unsigned()),
    };
    let mut suspects = BTreeSet::new();
    for topic in topics.iter() {
        let without_start = topic.partitions.iter().filter(|entry| entry.start.is_none());
        suspects.extend(without_start.map(|entry| key_of(topic.id, entry.index)));
    }
    let lost = lost::among(broker, Vec::from_iter(suspects)).await;
    for topic in topics {
        for entry in &mut topic.partitions {
            entry.is_lost = lost.binary_search(&key_of(topic.id, entry.index)).is_ok();
        }
    }
}
