//! The `range` assignor (Kafka's `RangeAssignor`).
//!
//! Each topic is cut into one range of consecutive partitions for each of its subscribers. If the
//! partitions do not divide evenly, the first subscribers get one more. Static members come first,
//! ordered by instance id, so that their ranges stay when they come back with another member id.

use std::collections::{BTreeMap, BTreeSet};

use super::{Subscribers, partition_numbers};
use crate::coordinator::group::consumer::Partitions;
use crate::sorting::DynSort;
use crate::units::{TopicId, usize_of};

/// Returns the partitions of each member, in the order of the members.
pub fn assign(subscribers: &Subscribers<'_>) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); subscribers.members.len()];
    for (topic, members) in members_by_topic(subscribers) {
        let partition_count = subscribers.partition_counts[&topic];
        let total = usize_of(u64::from(partition_count));
        let base_len = total / members.len();
        let longer_ranges = total % members.len();

        let mut unassigned = partition_numbers(partition_count);
        for (rank, member) in members.into_iter().enumerate() {
            let len = if rank < longer_ranges { base_len + 1 } else { base_len };
            let range: BTreeSet<i32> = unassigned.by_ref().take(len).collect();
            if !range.is_empty() {
                assigned[member].insert(topic, range);
            }
        }
    }
    assigned
}

/// The indexes of the members that subscribe to each topic, in the order of their ranges.
fn members_by_topic(subscribers: &Subscribers<'_>) -> BTreeMap<TopicId, Vec<usize>> {
    let members = &subscribers.members;
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.dyn_sort_by_key(|index| {
        let member = &members[*index];
        let is_dynamic = member.instance.is_none();
        (is_dynamic, member.instance.unwrap_or(member.id))
    });

    let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for index in order {
        for topic in &members[index].topics {
            by_topic.entry(*topic).or_default().push(index);
        }
    }
    by_topic
}
