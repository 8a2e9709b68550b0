//! Marks the partitions of a DescribeShareGroupOffsets response whose stored state is lost.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use crate::broker::share_state::lost;
use crate::broker::state::BrokerShard;
use crate::coordinator::share::ShareKey;
use crate::units::{PartitionId, TopicId};
use crate::wire::share_offsets::GroupOffsets;

/// Sets `is_lost` in a group's partitions. Only those without a start offset can be lost, so only
/// they cost further calls.
pub(super) async fn mark(broker: &Rc<BrokerShard>, offsets: &mut GroupOffsets) {
    let Ok(topics) = &mut offsets.topics else { return };
    let group: Arc<str> = offsets.group.as_str().into();
    let key_of = |topic: TopicId, index: i32| ShareKey {
        group: group.clone(),
        topic,
        partition: PartitionId(index.cast_unsigned()),
    };

    let mut candidates = BTreeSet::new();
    for topic in topics.iter() {
        let without_start = topic.partitions.iter().filter(|entry| entry.start.is_none());
        candidates.extend(without_start.map(|entry| key_of(topic.id, entry.index)));
    }

    let lost_keys = lost::among(broker, candidates.into_iter().collect()).await;
    for topic in topics {
        for entry in &mut topic.partitions {
            entry.is_lost = lost_keys.binary_search(&key_of(topic.id, entry.index)).is_ok();
        }
    }
}
