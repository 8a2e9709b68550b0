//! Spreads partitions over members that all subscribe to them, and moves few of them.
//!
//! Every partition gets the same number of readers: the smallest that leaves no member idle. The
//! members' quotas differ by at most one. A member keeps its partitions as far as both rules allow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::coordinator::share::NamedPartition;
use crate::units::TopicId;

/// A member before the assignment.
pub struct Subscriber {
    /// The partitions that the member had. Some of them may no longer exist.
    pub previous: Vec<NamedPartition>,
    /// The number of partitions that the member has got in other topics.
    pub load_elsewhere: usize,
}

/// Returns the partitions of each subscriber. `partitions` must be in ascending order.
pub fn balance(
    partitions: &[NamedPartition],
    subscribers: &[Subscriber],
) -> Vec<BTreeSet<NamedPartition>> {
    if partitions.is_empty() || subscribers.is_empty() {
        return vec![BTreeSet::new(); subscribers.len()];
    }
    let mut balance = Balance::new(partitions, subscribers);
    balance.drop_extra_readers();
    balance.release_beyond_quotas();
    balance.add_missing_readers();
    balance.members.into_iter().map(|member| member.partitions).collect()
}

struct Member {
    partitions: BTreeSet<NamedPartition>,
    /// The number of partitions that the member has in the end.
    quota: usize,
}

impl Member {
    /// The number of partitions above the quota. It is negative while the member has room.
    fn surplus(&self) -> isize {
        self.partitions.len().cast_signed() - self.quota.cast_signed()
    }
}

struct Balance<'a> {
    partitions: &'a [NamedPartition],
    readers_per_partition: usize,
    members: Vec<Member>,
}

impl<'a> Balance<'a> {
    fn new(partitions: &'a [NamedPartition], subscribers: &[Subscriber]) -> Self {
        let readers_per_partition = subscribers.len().div_ceil(partitions.len());
        let total = readers_per_partition * partitions.len();
        let quota = total / subscribers.len();
        let mut members = Vec::new();
        for subscriber in subscribers {
            let previous = subscriber.previous.iter().copied();
            let existing = previous.filter(|name| partitions.binary_search(name).is_ok());
            members.push(Member { partitions: existing.collect(), quota });
        }

        // The remainder goes to the members with the least other work, and among those to the
        // ones that would otherwise give a partition up.
        let mut order: Vec<usize> = (0..members.len()).collect();
        order.sort_by_key(|&member| {
            (subscribers[member].load_elsewhere, Reverse(members[member].partitions.len()))
        });
        for &member in &order[..total % subscribers.len()] {
            members[member].quota += 1;
        }
        Balance { partitions, readers_per_partition, members }
    }

    /// The members that have each partition. A partition without any is left out.
    fn readers(&self) -> BTreeMap<NamedPartition, Vec<usize>> {
        let mut readers = BTreeMap::<NamedPartition, Vec<usize>>::new();
        for (position, member) in self.members.iter().enumerate() {
            for &name in &member.partitions {
                readers.entry(name).or_default().push(position);
            }
        }
        readers
    }

    /// Takes a partition with too many readers from those that are furthest above their quota.
    fn drop_extra_readers(&mut self) {
        for (name, mut readers) in self.readers() {
            readers.sort_by_key(|&reader| self.members[reader].surplus());
            for &reader in readers.iter().skip(self.readers_per_partition) {
                self.members[reader].partitions.remove(&name);
            }
        }
    }

    /// Each member releases first in the topics of which it has more than an even part, because
    /// one topic is often busier than the others.
    fn release_beyond_quotas(&mut self) {
        let mut readers_by_topic = BTreeMap::<TopicId, usize>::new();
        for &(topic, _) in self.partitions {
            *readers_by_topic.entry(topic).or_default() += self.readers_per_partition;
        }
        let member_count = self.members.len();
        let mut released_by_topic = BTreeMap::<TopicId, usize>::new();
        for member in &mut self.members {
            let Ok(surplus @ 1..) = usize::try_from(member.surplus()) else { continue };
            let mut held_by_topic = BTreeMap::<TopicId, usize>::new();
            let mut candidates = Vec::new();
            for &name @ (topic, _) in &member.partitions {
                let held = held_by_topic.entry(topic).or_default();
                *held += 1;
                // Both terms are multiplied by the number of members, which avoids fractions.
                let even_part = readers_by_topic[&topic].cast_signed();
                let excess = (*held * member_count).cast_signed() - even_part;
                let released = released_by_topic.get(&topic).copied().unwrap_or(0);
                candidates.push((Reverse(excess), released, name));
            }
            candidates.sort_unstable();
            for &(_, _, name @ (topic, _)) in &candidates[..surplus] {
                member.partitions.remove(&name);
                *released_by_topic.entry(topic).or_default() += 1;
            }
        }
    }

    /// Gives the partitions that lack readers to the members with room, in turn. Neighbouring
    /// partitions thus go to different members, which spreads each topic.
    fn add_missing_readers(&mut self) {
        let readers = self.readers();
        let positions = 0..self.members.len();
        let mut with_room: VecDeque<usize> =
            positions.filter(|&member| self.members[member].surplus() < 0).collect();
        for &name in self.partitions {
            let reader_count = readers.get(&name).map_or(0, Vec::len);
            for _ in reader_count..self.readers_per_partition {
                let lacks_it = |&member: &usize| !self.members[member].partitions.contains(&name);
                let turn = with_room.iter().position(lacks_it).unwrap_or(0);
                let member = with_room.remove(turn).expect("the quotas add up to the readers");
                if !self.members[member].partitions.insert(name) {
                    self.add_by_exchange(member, name);
                }
                if self.members[member].surplus() < 0 {
                    with_room.push_back(member);
                }
            }
        }
    }

    /// Adds a reader to a partition that all members with room already have: a full member takes
    /// it, and passes one of its own on to `receiver`.
    fn add_by_exchange(&mut self, receiver: usize, name: NamedPartition) {
        let giver = self.members.iter().position(|member| !member.partitions.contains(&name));
        let giver = giver.expect("a partition has no more readers than there are members");
        let own = &self.members[giver].partitions;
        let passed = own.difference(&self.members[receiver].partitions).next().copied();
        let passed = passed.expect("a full member has no fewer partitions than one with room");
        self.members[giver].partitions.remove(&passed);
        self.members[giver].partitions.insert(name);
        self.members[receiver].partitions.insert(passed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    type Assignment = Vec<BTreeSet<NamedPartition>>;

    fn partitions_of(topic_sizes: &[i32]) -> Vec<NamedPartition> {
        let mut partitions = Vec::new();
        for (number, &size) in (1u8..).zip(topic_sizes) {
            let topic = TopicId([number; 16]);
            partitions.extend((0..size).map(|index| (topic, index)));
        }
        partitions
    }

    fn rebalance(partitions: &[NamedPartition], before: &Assignment) -> Assignment {
        let subscriber = |own: &BTreeSet<NamedPartition>| Subscriber {
            previous: own.iter().copied().collect(),
            load_elsewhere: 0,
        };
        let subscribers: Vec<Subscriber> = before.iter().map(subscriber).collect();
        balance(partitions, &subscribers)
    }

    fn after_a_join(partitions: &[NamedPartition], before: &Assignment) -> Assignment {
        let mut members = before.clone();
        members.push(BTreeSet::new());
        rebalance(partitions, &members)
    }

    #[test]
    fn members_that_join_one_by_one_share_every_topic() {
        let partitions = partitions_of(&[100, 4, 8]);
        let mut assignment = Assignment::new();
        for _ in 0..4 {
            assignment = after_a_join(&partitions, &assignment);
        }
        for own in assignment {
            let own: Vec<NamedPartition> = own.into_iter().collect();
            let by_topic = own.chunk_by(|left, right| left.0 == right.0);
            let counts: Vec<usize> = by_topic.map(<[_]>::len).collect();
            assert_eq!(counts, [25, 1, 2]);
        }
    }

    proptest! {
        #[test]
        fn any_assignment_becomes_even_and_then_stays(
            topic_sizes in vec(1..6, 1..4),
            picks in vec(vec(0..20usize, 0..8), 1..24),
        ) {
            let partitions = partitions_of(&topic_sizes);
            let known = partitions_of(&[5, 5, 5, 5]);
            let pick = |own: &Vec<usize>| own.iter().map(|&index| known[index]).collect();
            let assignment = rebalance(&partitions, &picks.iter().map(pick).collect());

            let readers_wanted = picks.len().div_ceil(partitions.len());
            for name in &partitions {
                let readers = assignment.iter().filter(|own| own.contains(name));
                prop_assert_eq!(readers.count(), readers_wanted);
            }
            let total = readers_wanted * partitions.len();
            let even = total / picks.len()..=total.div_ceil(picks.len());
            prop_assert!(assignment.iter().all(|own| even.contains(&own.len())));
            prop_assert_eq!(assignment.iter().map(BTreeSet::len).sum::<usize>(), total);
            prop_assert_eq!(&rebalance(&partitions, &assignment), &assignment);
        }

        #[test]
        fn a_join_moves_only_the_partitions_of_the_new_member(topic_sizes in vec(1..12, 1..6)) {
            let partitions = partitions_of(&topic_sizes);
            let mut before = Assignment::new();
            for _ in &partitions {
                let after = after_a_join(&partitions, &before);
                prop_assert!(after.iter().zip(&before).all(|(new, old)| new.is_subset(old)));
                before = after;
            }
        }
    }
}
