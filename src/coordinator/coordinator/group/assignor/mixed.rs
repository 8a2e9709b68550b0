//! The `uniform` assignor for members that subscribe to different topics (Kafka's
//! `UniformHeterogeneousAssignmentBuilder`).
//!
//! 1. Each member keeps its partitions in the topics that it still subscribes to.
//! 2. Each unassigned partition goes to the subscriber with the fewest partitions.
//! 3. Topic by topic, partitions move from the most loaded subscriber to the least loaded one,
//!    until nothing improves or the limit on rounds is reached.
//!
//! The topics with the most partitions per subscriber come first, because they leave the least
//! choice. A member is identified by its index in [`Subscribers::members`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Subscribers, partition_numbers};
use crate::coordinator::group::consumer::Partitions;
use crate::sorting::DynSort;
use crate::units::TopicId;

/// The limit on balancing rounds over all topics. Each round about halves the imbalance.
const ROUNDS_MAX: usize = 16;

/// Returns the partitions of each member, in the order of the members.
pub fn assign(subscribers: &Subscribers<'_>) -> Vec<Partitions> {
    let mut builder = Builder::new(subscribers);
    let topics = builder.topics_in_order(&subscribers.partition_counts);

    builder.keep_previous(subscribers);
    for &topic in &topics {
        builder.assign_free_partitions(topic, subscribers.partition_counts[&topic]);
    }
    for _ in 0..ROUNDS_MAX {
        let mut moves = 0;
        for &topic in &topics {
            moves += builder.balance(topic);
        }
        if moves == 0 {
            break;
        }
    }
    builder.assigned
}

/// An assignment in progress.
struct Builder {
    /// The partitions of each member.
    assigned: Vec<Partitions>,
    /// The number of partitions of each member.
    loads: Vec<usize>,
    /// The members that subscribe to each topic.
    members_by_topic: BTreeMap<TopicId, Vec<usize>>,
}

impl Builder {
    fn new(subscribers: &Subscribers<'_>) -> Builder {
        let mut members_by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (index, member) in subscribers.members.iter().enumerate() {
            for topic in &member.topics {
                members_by_topic.entry(*topic).or_default().push(index);
            }
        }
        let member_count = subscribers.members.len();
        Builder {
            assigned: vec![Partitions::new(); member_count],
            loads: vec![0; member_count],
            members_by_topic,
        }
    }

    /// Sorts the topics by descending partitions per subscriber, then by ascending number of
    /// subscribers, and then by id.
    fn topics_in_order(&self, partition_counts: &BTreeMap<TopicId, u32>) -> Vec<TopicId> {
        let partitions = |topic: &TopicId| u64::from(partition_counts[topic]);
        let members = |topic: &TopicId| {
            u64::try_from(self.members_by_topic[topic].len()).expect("a count fits 64 bits")
        };

        let mut topics: Vec<TopicId> = self.members_by_topic.keys().copied().collect();
        topics.dyn_sort_by(|left, right| {
            // The two fractions are multiplied by both denominators, which avoids a division.
            let left_ratio = partitions(left) * members(right);
            let right_ratio = partitions(right) * members(left);
            right_ratio
                .cmp(&left_ratio)
                .then(members(left).cmp(&members(right)))
                .then(left.cmp(right))
        });
        topics
    }

    /// Lets each member keep its partitions in the topics that it still subscribes to.
    fn keep_previous(&mut self, subscribers: &Subscribers<'_>) {
        for (index, member) in subscribers.members.iter().enumerate() {
            let Some(previous) = member.previous else { continue };
            for (topic, partitions) in previous {
                if member.topics.contains(topic) {
                    self.loads[index] += partitions.len();
                    self.assigned[index].insert(*topic, partitions.clone());
                }
            }
        }
    }

    /// The subscriber of the topic that has the fewest partitions in all topics.
    fn least_loaded(&self, topic: TopicId) -> usize {
        let members = self.members_by_topic[&topic].iter().copied();
        members
            .min_by_key(|&member| (self.loads[member], member))
            .expect("a topic here has a subscriber")
    }

    /// Returns the member with the most partitions in all topics, among those that have one of
    /// this.
    fn most_loaded(&self, topic: TopicId) -> Option<usize> {
        let members = self.members_by_topic[&topic].iter().copied();
        let owners = members.filter(|&member| self.assigned[member].contains_key(&topic));
        owners.max_by_key(|&member| (self.loads[member], Reverse(member)))
    }

    fn has_owner(&self, topic: TopicId, partition: i32) -> bool {
        self.members_by_topic[&topic]
            .iter()
            .filter_map(|&member| self.assigned[member].get(&topic))
            .any(|partitions| partitions.contains(&partition))
    }

    /// Gives each partition without an owner to the subscriber that is least loaded at that point.
    fn assign_free_partitions(&mut self, topic: TopicId, partition_count: u32) {
        for partition in partition_numbers(partition_count) {
            if !self.has_owner(topic, partition) {
                self.give(self.least_loaded(topic), topic, partition);
            }
        }
    }

    fn give(&mut self, member: usize, topic: TopicId, partition: i32) {
        self.assigned[member].entry(topic).or_default().insert(partition);
        self.loads[member] += 1;
    }

    /// Takes away the member's highest partition of the topic, and returns its number.
    fn take_last(&mut self, member: usize, topic: TopicId) -> i32 {
        let partitions =
            self.assigned[member].get_mut(&topic).expect("it has something of the topic");
        let partition = partitions.pop_last().expect("no topic is there without a partition");
        if partitions.is_empty() {
            self.assigned[member].remove(&topic);
        }
        self.loads[member] -= 1;
        partition
    }

    /// Moves partitions of a topic as long as that evens out the loads of its subscribers. Returns
    /// the number of moves.
    fn balance(&mut self, topic: TopicId) -> usize {
        let mut moves = 0;
        while let Some(giver) = self.most_loaded(topic) {
            let receiver = self.least_loaded(topic);
            if self.loads[giver] <= self.loads[receiver] + 1 {
                break;
            }
            let partition = self.take_last(giver, topic);
            self.give(receiver, topic, partition);
            moves += 1;
        }
        moves
    }
}
